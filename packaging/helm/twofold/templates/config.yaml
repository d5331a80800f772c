apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "twofold.labels" . | nindent 4 }}
data:
  twofold.toml: | {{- include "twofold.config" . | nindent 4 }}
