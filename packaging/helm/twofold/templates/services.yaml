{{- $ports := include "twofold.ports" . | fromYaml }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "twofold.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "twofold.labels" . | nindent 4 }}
    app.kubernetes.io/component: api
  ports:
    {{- range $name, $port := omit $ports.api "metrics" }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
{{- if include "twofold.isCombined" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-combined
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "twofold.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.combined.service.annotations }}
spec:
  type: {{ .Values.combined.service.type }}
  # A pod that a rolling update has not replaced yet lacks the layout label.
  selector: {{- include "twofold.labels" . | nindent 4 }}
    twofold/layout: combined
    apps.kubernetes.io/pod-index: "0"
  ports:
    {{- range $name, $port := omit $ports.api "metrics" }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
{{- end }}
{{- range $role, $rolePorts := $ports }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "twofold.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "twofold.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
  ports:
    {{- range $name, $port := $rolePorts }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
{{- end }}
