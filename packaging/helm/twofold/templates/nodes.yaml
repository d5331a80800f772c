{{- range include "twofold.sets" .Values | fromYamlArray }}
{{- $values := index $.Values .role }}
{{- $labels := merge (dict "app.kubernetes.io/component" .role "twofold/set" .name) (include "twofold.labels" $ | fromYaml) }}
{{- /* A StatefulSet has one template, so the buddies of a combined node get its resources and volumes too. */}}
{{- $combined := and (eq .role "data") (include "twofold.isCombined" $) }}
{{- $hasFrontends := or $combined (eq .role "api") }}
{{- $size := $values }}
{{- $podLabels := $labels }}
{{- if $combined }}
{{- $size = $.Values.combined }}
{{- $podLabels = merge (dict "twofold/layout" "combined") $labels }}
{{- end }}
{{- $id := printf "$((%d + POD_INDEX))" (int .firstId) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ .name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  # One node at a time, and never the only one.
  minAvailable: {{ max 1 (sub .count 1) }}
  selector:
    matchLabels: {{ toJson $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ .name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  serviceName: {{ $.Release.Name }}-{{ .role }}
  replicas: {{ .count }}
  # A cluster start needs all nodes at once. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $podLabels }}
      {{- $annotations := deepCopy $.Values.podAnnotations }}
      {{- /* Only management nodes read the file. The others receive settings without a restart. */}}
      {{- if eq .role "mgm" }}
      {{- $_ := set $annotations "checksum/config" (include "twofold.config" $ | sha256sum) }}
      {{- end }}
      annotations: {{ toJson $annotations }}
    spec:
      automountServiceAccountToken: false
      # A Service named twofold-sql, for example, would set TWOFOLD_SQL_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ eq .role "data" | ternary 300 60 }}
      {{- with $.Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      nodeSelector: {{ toJson $values.nodeSelector }}
      tolerations: {{ toJson $values.tolerations }}
      {{- if $.Values.spreadOverZones }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          labelSelector: {matchLabels: {{ toJson $labels }}}
          {{- if eq .role "api" }}
          whenUnsatisfiable: ScheduleAnyway
          {{- else }}
          whenUnsatisfiable: DoNotSchedule
          minDomains: 3
          {{- end }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" $.Values.topologyKey "labelSelector" (dict "matchLabels" $labels) }}
          {{- if eq .role "api" }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ toJson $term }}
          {{- else }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ toJson $term }}
          {{- if $combined }}
          # An API node on the same host would fail together with the combined node.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 50
              podAffinityTerm:
                topologyKey: {{ quote $.Values.topologyKey }}
                labelSelector:
                  matchLabels: {{- include "twofold.labels" $ | nindent 20 }}
                    app.kubernetes.io/component: api
          {{- end }}
        # Anti-affinity has no effect on hosts that lack the label.
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions: [{key: {{ quote $.Values.topologyKey }}, operator: Exists}]
          {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- if ne .role "api" }}
      # A node that joins while its peers still resolve its previous address stalls writes.
      initContainers:
        - name: wait-for-dns
          image: {{ quote $.Values.image }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          command: [sleep, {{ quote $.Values.dnsDelaySeconds }}]
          resources:
            requests: {cpu: {{ quote $size.cpu }}}
            limits: {memory: {{ $size.memory }}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      {{- end }}
      containers:
        - name: twofold
          image: {{ required "image is required: build packaging/Dockerfile and push it to your registry" $.Values.image | quote }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          {{- if $combined }}
          {{- $frontends := include "twofold.frontendArgs" (dict "root" $ "service" (print $.Release.Name "-combined")) | fromYamlArray }}
          command:
            - sh
            - -c
            - |
              [ "$POD_INDEX" = 0 ] || exec twofold-datanode --id {{ $id }} "$@"
              exec twofold-apinode --id {{ .apiId }} --data-node {{ .firstId }} --data-node-tls="$TWOFOLD_TLS" {{ join " " $frontends }} "$@"
            - sh
          {{- else }}
          command: [sh, -c, 'exec twofold-{{ .role }}node --id {{ $id }} "$@"', sh]
          {{- end }}
          args:
            - --log={{ $.Values.logLevel }}
            - --log-format={{ $.Values.logFormat }}
            {{- if eq .role "mgm" }}
            - --dir=/var/lib/twofold/node
            - --config=/etc/twofold/config/twofold.toml
            {{- else if eq .role "data" }}
            - --dir=/var/lib/twofold/node
            - --workers={{ $values.workers }}
            {{- else }}
            {{- include "twofold.frontendArgs" (dict "root" $ "service" $.Release.Name) | nindent 12 }}
            {{- end }}
          env:
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            {{- if $.Values.spreadOverZones }}
            - name: TWOFOLD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
            - {name: TWOFOLD_MGM, value: {{ include "twofold.mgmHosts" $ | quote }}}
            - {name: TWOFOLD_API, value: {{ $.Release.Name }}.{{ include "twofold.domain" $ }}}
            - {name: TWOFOLD_TLS, value: /etc/twofold/tls}
          ports:
            {{- range $name, $port := get (include "twofold.ports" $ | fromYaml) .role }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
            {{- $apiPorts := (include "twofold.ports" $ | fromYaml).api }}
            {{- if $combined }}
            {{- range $name, $port := $apiPorts }}
            - {name: {{ eq $name "metrics" | ternary "api-metrics" $name }}, containerPort: {{ $port }}}
            {{- end }}
            {{- end }}
          # The metrics port opens before recovery, so these two probes do not limit its duration.
          startupProbe:
            tcpSocket: {port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            tcpSocket: {port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            # httpGet cannot present the client certificate that /health requires.
            exec:
              command:
                - sh
                - -c
                {{- if $combined }}
                - |
                  twofold show | grep -E "^[^ ]+ +{{ $id }} +data +[0-9]+ +up " || exit
                  [ "$POD_INDEX" != 0 ] || twofold probe "{{ $.Release.Name }}-{{ .name }}-0.{{ $.Release.Name }}-data.{{ include "twofold.domain" $ }}:{{ $apiPorts.metrics }}"
                {{- else if eq .role "data" }}
                - twofold show | grep -E "^[^ ]+ +{{ $id }} +data +[0-9]+ +up "
                {{- else }}
                {{- $port := index (include "twofold.ports" $ | fromYaml) .role "metrics" }}
                - twofold probe "{{ $.Release.Name }}-{{ .name }}-$POD_INDEX.{{ $.Release.Name }}-{{ .role }}.{{ include "twofold.domain" $ }}:{{ $port }}"
                {{- end }}
            periodSeconds: 5
            timeoutSeconds: 15
            failureThreshold: {{ eq .role "api" | ternary 2 1 }}
          {{- if $hasFrontends }}
          # Keep accepting connections until the Service has stopped sending them.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          # No CPU limit: a throttled node misses heartbeats.
          resources:
            requests:
              cpu: {{ quote $size.cpu }}
              memory: {{ $size.memory }}
              {{- if $hasFrontends }}
              ephemeral-storage: {{ $.Values.api.spillLimit }}
              {{- end }}
            limits:
              memory: {{ $size.memory }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tls, mountPath: /etc/twofold/tls, readOnly: true}
            {{- if eq .role "mgm" }}
            - {name: config, mountPath: /etc/twofold/config, readOnly: true}
            {{- end }}
            {{- if $hasFrontends }}
            - {name: root, mountPath: /etc/twofold/root, readOnly: true}
            - {name: spill, mountPath: /var/tmp}
            {{- end }}
            {{- if ne .role "api" }}
            - {name: state, mountPath: /var/lib/twofold}
            {{- end }}
      volumes:
        {{- include "twofold.tlsVolume" $ | nindent 8 }}
        {{- if eq .role "mgm" }}
        - name: config
          configMap: {name: {{ $.Release.Name }}-config}
        {{- else if $hasFrontends }}
        - name: root
          secret:
            secretName: {{ required "rootPasswordSecret is required: name a Secret with the key password" $.Values.rootPasswordSecret | quote }}
            defaultMode: 0440
            items: [{key: password, path: password}]
        - name: spill
          emptyDir: {}
        {{- end }}
  {{- if ne .role "api" }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $values.storage }}}
  {{- end }}
{{- end }}
