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

{{- define "twofold.tlsVolume" -}}
- name: tls
  secret:
    secretName: {{ required "tlsSecret is required: name a Secret with ca.crt, tls.crt and tls.key" $.Values.tlsSecret | quote }}
    defaultMode: 0440
    items:
      - {key: ca.crt, path: ca.pem}
      - {key: tls.crt, path: cert.pem}
      - {key: tls.key, path: key.pem}
{{- end }}

{{/* Not empty with combined nodes. After --reuse-values, an older release has no such section. */}}
{{- define "twofold.isCombined" -}}
{{ if (.Values.combined).enabled }}true{{ end }}
{{- end }}

{{/* The values that topology.yaml records, as strings by path: at the first installation, now, and as requested. */}}
{{- define "twofold.record" -}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-topology" .Release.Name) }}
{{- $record := dict "initial" dict "current" dict "wanted" dict }}
{{- range $path := list "mgm.count" "data.groups" "data.replicas" "api.count" "clusterDomain" "mgm.storage" "mgm.storageClass" "data.storage" "data.storageClass" }}
  {{- $value := $.Values }}
  {{- range splitList "." $path }}{{ $value = index $value . }}{{ end }}
  {{- $initial := dig "data" $path (toString $value) $installed }}
  {{- $_ := set $record.initial $path $initial }}
  {{- $_ := set $record.current $path (dig "metadata" "annotations" (print "twofold/" $path) $initial $installed) }}
  {{- $_ := set $record.wanted $path (toString $value) }}
{{- end }}
{{- /* A record without this value is that of a release without combined nodes. */}}
{{- $wanted := toString (include "twofold.isCombined" . | empty | not) }}
{{- $initial := dig "data" "combined.enabled" (empty $installed | ternary $wanted "false") $installed }}
{{- $_ := set $record.initial "combined.enabled" $initial }}
{{- $_ := set $record.current "combined.enabled" (dig "metadata" "annotations" "twofold/combined.enabled" $initial $installed) }}
{{- $_ := set $record.wanted "combined.enabled" $wanted }}
{{- toYaml $record }}
{{- end }}

{{/*
The StatefulSets for the given values. A node's ID is firstId plus its pod's ordinal. Groups are formed in ID order,
so IDs 11 to 150 are reserved for data nodes: appending a group renumbers no node. If a group's first pod is combined,
its API node has the ID apiId.
*/}}
{{- define "twofold.sets" -}}
- {role: mgm, name: mgm, firstId: 1, count: {{ .mgm.count }}}
{{- $replicas := .data.replicas }}
{{- range until (int .data.groups) }}
- {role: data, name: data-g{{ . }}, firstId: {{ add 11 (mul . $replicas) }}, count: {{ $replicas }}, apiId: {{ add 151 . }}}
{{- end }}
- {role: api, name: api, firstId: 201, count: {{ .api.count }}}
{{- end }}

{{/* The default ports of each role. A data node has one port for everything. */}}
{{- define "twofold.ports" -}}
mgm: {mgm: 1186, metrics: 1188}
data: {metrics: 2202}
api: {sql: 3306, grpc: 50051, memcached: 11211, metrics: 9464{{ if .Values.api.redis }}, redis: 6379{{ end }}{{ if .Values.api.http }}, http: 4406{{ end }}}
{{- end }}

{{/* The options of the frontends behind the Service .service. None needs quoting in a shell. */}}
{{- define "twofold.frontendArgs" -}}
{{- $values := .root.Values.api -}}
- --threads={{ $values.threads }}
- --query-memory={{ include "twofold.mib" $values.queryMemory }}MiB
- --spill-dir=/var/tmp
- --spill-limit={{ include "twofold.mib" $values.spillLimit }}MiB
- --sql-password-file=/etc/twofold/root/password
{{- range $protocol, $level := $values.durability }}
- --{{ $protocol }}-durability={{ $level }}
{{- end }}
{{- if $values.requireTls }}
- --require-tls
{{- end }}
{{- if $values.redis }}
- --redis-port=6379
{{- end }}
{{- if $values.http }}
{{- $service := printf "%s.%s" .service .root.Release.Namespace }}
- --http-port=4406
- --http-hosts={{ .service }},{{ $service }},{{ $service }}.svc,{{ .service }}.{{ include "twofold.domain" .root }}
{{- range $values.httpHosts }}
- --http-hosts={{ . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "twofold.mgmHosts" -}}
{{- range until (int .Values.mgm.count) -}}
{{ if . }},{{ end }}{{ $.Release.Name }}-mgm-{{ . }}.{{ $.Release.Name }}-mgm.{{ include "twofold.domain" $ }}
{{- end }}
{{- end }}

{{/*
The file keeps the nodes of the first installation. The metadata store has the later changes and overrides it,
so scaling neither restarts the management nodes nor changes the node lists behind the cluster's back.
*/}}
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
{{- $initial := (include "twofold.record" . | fromYaml).initial }}
{{- $data := dict "groups" (get $initial "data.groups") "replicas" .Values.data.replicas }}
{{- $counts := dict "mgm" .Values.mgm "data" $data "api" (dict "count" (get $initial "api.count")) }}
{{- range $set := include "twofold.sets" $counts | fromYamlArray }}
{{- range until (int $set.count) }}

[[{{ $set.role }}]]
id = {{ add $set.firstId . }}
host = "{{ $.Release.Name }}-{{ $set.name }}-{{ . }}.{{ $.Release.Name }}-{{ $set.role }}.{{ include "twofold.domain" $ }}"
{{- if eq $set.role "data" }}
port = 2202
{{- end }}
{{- end }}
{{- if and $set.apiId (eq (get $initial "combined.enabled") "true") }}

[[api]]
id = {{ $set.apiId }}
host = "{{ $.Release.Name }}-{{ $set.name }}-0.{{ $.Release.Name }}-data.{{ include "twofold.domain" $ }}"
{{- end }}
{{- end }}
{{- end }}
