{{/* Converts a size such as 2Gi to a number of MiB. */}}
{{- define "twofold.mib" -}}
{{ mul (regexFind "^[0-9]+" .) (get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (trunc -2 .)) }}
{{- end }}

{{- define "twofold.labels" -}}
app.kubernetes.io/name: twofold
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "twofold.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/*
The StatefulSets. A node's ID is firstId plus its pod's ordinal. Groups are formed in ID order,
so IDs 11 to 200 are reserved for data nodes: appending a group renumbers no node.
*/}}
{{- define "twofold.sets" -}}
- {role: mgm, name: mgm, firstId: 1, count: {{ .Values.mgm.count }}}
{{- $replicas := .Values.data.replicas }}
{{- range until (int .Values.data.groups) }}
- {role: data, name: data-g{{ . }}, firstId: {{ add 11 (mul . $replicas) }}, count: {{ $replicas }}}
{{- end }}
- {role: api, name: api, firstId: 201, count: {{ .Values.api.count }}}
{{- end }}

{{/* The default ports of each role. A data node has one port for everything. */}}
{{- define "twofold.ports" -}}
mgm: {mgm: 1186, metrics: 1188}
data: {metrics: 2202}
api: {sql: 3306, grpc: 50051, memcached: 11211, metrics: 9464}
{{- end }}

{{- define "twofold.mgmHosts" -}}
{{- range until (int .Values.mgm.count) -}}
{{ if . }},{{ end }}{{ $.Release.Name }}-mgm-{{ . }}.{{ $.Release.Name }}-mgm.{{ include "twofold.domain" $ }}
{{- end }}
{{- end }}

{{- define "twofold.config" -}}
[cluster]
name = "{{ .Release.Name }}"
replicas = {{ .Values.data.replicas }}
{{- range list "dataMemory" "transactionMemory" "snapshotMemory" "redoBytes" "changeRetention" }}
{{ snakecase . }} = "{{ include "twofold.mib" (get $.Values.data .) }}MiB"
{{- end }}
{{- range $key, $value := .Values.settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- range $set := include "twofold.sets" . | fromYamlArray }}
{{- range until (int $set.count) }}

[[{{ $set.role }}]]
id = {{ add $set.firstId . }}
host = "{{ $.Release.Name }}-{{ $set.name }}-{{ . }}.{{ $.Release.Name }}-{{ $set.role }}.{{ include "twofold.domain" $ }}"
{{- if eq $set.role "data" }}
port = 2202
{{- end }}
{{- end }}
{{- end }}
{{- end }}
