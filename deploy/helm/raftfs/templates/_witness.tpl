{{/* The witness's pod, which is also its ID, or nothing if there is no witness. See cli/kubernetes/secrets.py. */}}
{{- define "raftfs.witness" -}}
{{- $replicas := int .Values.members.replicas -}}
{{- if (.Values.witness).enabled -}}
{{- if not (has $replicas (list 2 3)) -}}
{{- fail "witness.enabled needs members.replicas=2, or 3 while you change to three data members; see docs/operations/kubernetes.md#install-with-a-witness" -}}
{{- end -}}
{{ include "raftfs.name" . }}-witness-0
{{- else if eq $replicas 2 -}}
{{- fail "members.replicas=2 needs witness.enabled=true, because two members stop when either fails; see docs/operations/kubernetes.md#install-with-a-witness" -}}
{{- end -}}
{{- end -}}

{{/* The IDs of all members, separated by spaces. */}}
{{- define "raftfs.memberIds" -}}
{{- $ids := list -}}
{{- range $n := until (int .Values.members.replicas) -}}
{{- $ids = append $ids (printf "%s-%d" (include "raftfs.name" $) $n) -}}
{{- end -}}
{{- append $ids (include "raftfs.witness" .) | compact | join " " -}}
{{- end -}}

{{/* The values of the witness's StatefulSet: those of the members, except for its size and placement. */}}
{{- define "raftfs.witnessValues" -}}
{{- $values := deepCopy .Values.members -}}
{{- range $key := list "storage" "resources" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" -}}
{{- $_ := set $values $key (index $.Values.witness $key) -}}
{{- end -}}
{{- $_ := required "witness.storage.size is required" ($values.storage).size -}}
{{- toYaml (set $values "replicas" 1) -}}
{{- end -}}
