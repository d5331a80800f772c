{{- /* Records the fixed values. Like the volumes, this record outlives `helm uninstall`. */}}
{{- $name := printf "%s-topology" .Release.Name }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace $name }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "twofold.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
{{- range $path := list "mgm.count" "data.groups" "data.replicas" "api.count" "clusterDomain" "mgm.storage" "mgm.storageClass" "data.storage" "data.storageClass" }}
  {{- $value := $.Values }}
  {{- range splitList "." $path }}{{ $value = index $value . }}{{ end }}
  {{- if and $installed (ne (get $installed.data $path) (toString $value)) }}
    {{- fail (printf "%s cannot be changed from %q to %q: the set of nodes and their volume templates are fixed at installation (ConfigMap %s). Keep the old value, or restore a backup into a new release" $path (get $installed.data $path) (toString $value) $name) }}
  {{- end }}
  {{ $path }}: {{ quote $value }}
{{- end }}
