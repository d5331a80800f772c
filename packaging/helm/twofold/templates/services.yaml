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
