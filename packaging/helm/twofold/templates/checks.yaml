{{- /* Checks that values.schema.json cannot express. This file renders nothing. */}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" .Release.Name) }}
  {{- fail "the release name must start with a letter and have at most 40 letters, digits and hyphens" }}
{{- end }}

{{- range $path, $minimum := dict "mgm.memory" 48 "api.memory" 96 "data.dataMemory" 16 "data.redoBytes" 256 "data.changeRetention" 64 }}
  {{- $keys := splitList "." $path }}
  {{- $size := index $.Values (first $keys) (last $keys) }}
  {{- if lt (include "twofold.mib" $size | int) $minimum }}
    {{- fail (printf "%s is %s, but must be at least %dMi" $path $size $minimum) }}
  {{- end }}
{{- end }}

{{- with .Values.settings }}
  {{- if or (lt (int .lease_ms) (mul 3 .heartbeat_ms)) (lt (int .failure_ms) (int .lease_ms)) }}
    {{- fail "settings.lease_ms must be at least 3 times heartbeat_ms, and at most failure_ms" }}
  {{- end }}
{{- end }}

{{- /* The memory formulas are those of docs/operating/resources.md. */}}
{{- with .Values.api }}
  {{- if gt (include "twofold.mib" .queryMemory | mul 4) (include "twofold.mib" .memory | int) }}
    {{- fail (printf "api.queryMemory is %s, but must be at most a quarter of api.memory (%s)" .queryMemory .memory) }}
  {{- end }}
{{- end }}

{{- with .Values.data }}
  {{- $rows := include "twofold.mib" .dataMemory }}
  {{- $extra := max (include "twofold.mib" .transactionMemory | mul 3) (include "twofold.mib" .snapshotMemory | mul 4) }}
  {{- $full := add $rows (div (add $rows 7) 8) 96 (mul 8 .workers) (min $rows 128) }}
  {{- $memory := add $full $extra }}
  {{- if include "twofold.isCombined" $ }}
    {{- if lt (int .replicas) 2 }}
      {{- fail "combined.enabled needs data.replicas of at least 2: each node group must keep a replica without frontends, or a request that crashes them would lose commits" }}
    {{- end }}
    {{- /* The frontends get half of what the full data node leaves. */}}
    {{- $memory = add $full (max $extra (include "twofold.mib" $.Values.api.memory) | mul 2) }}
    {{- if lt (include "twofold.mib" $.Values.combined.memory | int) $memory }}
      {{- fail (printf "combined.memory is %s, but dataMemory, transactionMemory, snapshotMemory, workers and api.memory need %dMi" $.Values.combined.memory $memory) }}
    {{- end }}
  {{- else if lt (include "twofold.mib" .memory | int) $memory }}
    {{- fail (printf "data.memory is %s, but dataMemory, transactionMemory, snapshotMemory and workers need %dMi" .memory $memory) }}
  {{- end }}
  {{- /* Checkpoints take up to 2.5 times the rows; see docs/operating/sizing.md. */}}
  {{- $disk := add (div (add (mul 5 $rows) 1) 2) (include "twofold.mib" .redoBytes) (include "twofold.mib" .changeRetention) }}
  {{- /* Only at installation: the claims may have been expanded since. */}}
  {{- $installed := lookup "v1" "ConfigMap" $.Release.Namespace (printf "%s-topology" $.Release.Name) }}
  {{- if and (not $installed) (lt (include "twofold.mib" .storage | int) $disk) }}
    {{- fail (printf "data.storage is %s, but checkpoints, redoBytes and changeRetention need at least %dMi" .storage $disk) }}
  {{- end }}
{{- end }}
