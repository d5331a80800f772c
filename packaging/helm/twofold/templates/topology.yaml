{{- /*
Records the values of the first installation, and the current node counts and layout as annotations, which stay mutable.
Like the volumes, this record outlives `helm uninstall`.
*/}}
{{- $name := printf "%s-topology" .Release.Name }}
{{- $record := include "twofold.record" . | fromYaml }}
{{- $scalable := list "data.groups" "api.count" "combined.enabled" }}
{{- range $path, $value := $record.wanted }}
  {{- $current := get $record.current $path }}
  {{- if and (ne $value $current) (not (has $path $scalable)) }}
    {{- fail (printf "%s cannot be changed from %q to %q: it is fixed at installation (ConfigMap %s). Keep the old value, or restore a backup into a new release" $path $current $value $name) }}
  {{- else if and (ne $value $current) $.Release.IsInstall }}
    {{- fail (printf "%s cannot be changed from %q to %q while reinstalling (ConfigMap %s). Install with the old value, and scale afterwards" $path $current $value $name) }}
  {{- end }}
{{- end }}
{{- range $group := untilStep (get $record.current "data.groups" | int) (int .Values.data.groups) 1 }}
  {{- range until (int $.Values.data.replicas) }}
    {{- $claim := printf "state-%s-data-g%d-%d" $.Release.Name $group . }}
    {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
      {{- fail (printf "a new node group needs empty volumes, but the PersistentVolumeClaim %s exists. If its group was removed with `twofold group remove`, delete the claim" $claim) }}
    {{- end }}
  {{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "twofold.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    {{- range $scalable }}
    {{- if or (ne (get $record.wanted .) "false") (ne (get $record.initial .) "false") }}
    twofold/{{ . }}: {{ get $record.wanted . | quote }}
    {{- end }}
    {{- end }}
immutable: true
{{- /* Older releases lack this key, and cannot get it. */}}
{{- if eq (get $record.initial "combined.enabled") "false" }}
{{- $_ := unset $record.initial "combined.enabled" }}
{{- end }}
data: {{- toYaml $record.initial | nindent 2 }}
