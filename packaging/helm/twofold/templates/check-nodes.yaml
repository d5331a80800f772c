{{- $record := include "twofold.record" . | fromYaml }}
{{- $checkVersion := include "twofold.isCombined" . | empty | ternary "" (.Files.Get "files/check-version.sh") }}
# Only the running cluster knows whether a node group may be deleted, so a hook asks it.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-check-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "twofold.labels" . | nindent 4 }}
    app.kubernetes.io/component: check
  annotations:
    # Other upgrades must be able to repair a cluster that is down. A rollback renders nothing, so it cannot compare counts.
    helm.sh/hook: pre-rollback{{ if not (deepEqual $record.current $record.wanted) }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  nodeSelector: {{ toJson .Values.mgm.nodeSelector }}
  tolerations: {{ toJson .Values.mgm.tolerations }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 999
    runAsGroup: 999
    fsGroup: 999
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: check
      image: {{ quote .Values.image }}
      imagePullPolicy: {{ .Values.imagePullPolicy }}
      command: [sh, -c, {{ print $checkVersion (.Files.Get "files/check-nodes.sh") | quote }}, sh]
      args:
        {{- range $set := include "twofold.sets" .Values | fromYamlArray }}
        {{- if ne .role "mgm" }}
        {{- range until (int .count) }}
        - {{ $set.role }}/{{ add $set.firstId . }}/{{ $.Release.Name }}-{{ $set.name }}-{{ . }}.{{ $.Release.Name }}-{{ $set.role }}.{{ include "twofold.domain" $ }}
        {{- end }}
        {{- end }}
        {{- if and .apiId (include "twofold.isCombined" $) }}
        - api/{{ .apiId }}/{{ $.Release.Name }}-{{ .name }}-0.{{ $.Release.Name }}-data.{{ include "twofold.domain" $ }}
        {{- end }}
        {{- end }}
      env:
        - {name: TWOFOLD_MGM, value: {{ include "twofold.mgmHosts" . | quote }}}
        - {name: TWOFOLD_TLS, value: /etc/twofold/tls}
      resources:
        requests: {cpu: {{ quote .Values.mgm.cpu }}}
        limits: {memory: {{ .Values.mgm.memory }}}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: tls, mountPath: /etc/twofold/tls, readOnly: true}
  volumes: {{- include "twofold.tlsVolume" . | nindent 4 }}
