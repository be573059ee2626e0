{{/* The prefix of all names. It is part of the members' IDs and certificates; see cli/kubernetes/secrets.py. */}}
{{- define "raftfs.name" -}}
{{- $suffix := .Values.nameOverride | default "raftfs" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $suffix) (contains $suffix .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$" $name) -}}
{{- fail (printf "the name %s must be at most 40 letters, digits and hyphens, starting with a letter: change the release name or fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Selects all pods of the release. */}}
{{- define "raftfs.releaseLabels" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "raftfs" | quote }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{/* Takes (list $ COMPONENT). Selectors are immutable, so they never include commonLabels. */}}
{{- define "raftfs.selectorLabels" -}}
{{ include "raftfs.releaseLabels" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* Takes (list $ COMPONENT), and gives the labels that no value overrides. */}}
{{- define "raftfs.fixedLabels" -}}
{{ include "raftfs.selectorLabels" . }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end -}}

{{/* Takes (list $ COMPONENT) or (list $ COMPONENT LABELS). */}}
{{- define "raftfs.labels" -}}
{{- $own := ternary (last .) dict (eq (len .) 3) | default dict -}}
{{- $common := (first .).Values.commonLabels | default dict -}}
{{- toYaml (merge (include "raftfs.fixedLabels" (slice . 0 2) | fromYaml) $own $common) -}}
{{- end -}}

{{/*
Takes (list $ COMPONENT) or (list $ COMPONENT OPTIONS), and gives the whole metadata of an object. OPTIONS may have
name (default: NAME-COMPONENT), namespace (empty for an object of the whole cluster), labels and annotations.
*/}}
{{- define "raftfs.metadata" -}}
{{- $root := first . -}}
{{- $component := index . 1 -}}
{{- $options := ternary (last .) dict (eq (len .) 3) -}}
name: {{ $options.name | default (printf "%s-%s" (include "raftfs.name" $root) $component) | quote }}
{{- with dig "namespace" $root.Release.Namespace $options }}
namespace: {{ quote . }}
{{- end }}
labels:
  {{- include "raftfs.labels" (list $root $component $options.labels) | nindent 2 }}
{{- with merge dict ($options.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The annotations of an object that outlives the release. */}}
{{- define "raftfs.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Delete=false,Prune=false
{{- end -}}

{{- define "raftfs.image" -}}
{{- $repository := required "image.repository is required: build deploy/containers/Containerfile, push the image to your registry, and pass --set image.repository=REGISTRY/raftfs" .Values.image.repository -}}
{{- printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- with .Values.image.digest }}@{{ . }}{{ end -}}
{{- end -}}

{{- define "raftfs.secretName" -}}
{{- required (printf "secretName is required, because the chart generates no secrets. Create them with `%s`, and pass --set secretName=%s" (include "raftfs.secretsCommand" .) .Release.Name) .Values.secretName -}}
{{- end -}}

{{- define "raftfs.secretsCommand" -}}
raftfs kubernetes secrets DIR --release {{ .Release.Name }} --namespace {{ .Release.Namespace }}
{{- if or .Values.nameOverride .Values.fullnameOverride }} --fullname {{ include "raftfs.name" . }}{{ end }} | kubectl apply --server-side -f -
{{- end -}}

{{/* Takes (list $ COMPONENT). The Secret has tls.crt, tls.key and ca.crt. */}}
{{- define "raftfs.tlsSecretName" -}}
{{ include "raftfs.secretName" (first .) }}-{{ last . }}-tls
{{- end -}}

{{/* A member's host name is ID.DOMAIN. */}}
{{- define "raftfs.membersDomain" -}}
{{ include "raftfs.name" . }}-members.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* The members' URLs, separated by commas, for RAFTFS_ENDPOINTS. */}}
{{- define "raftfs.endpoints" -}}
{{- range $n := until (int .Values.members.replicas) -}}
{{ if $n }},{{ end }}https://{{ include "raftfs.name" $ }}-{{ $n }}.{{ include "raftfs.membersDomain" $ }}:7401
{{- end -}}
{{- end -}}

{{/* The access tokens that the setup Job registers, with their permissions. Each is NAME.token in the Secret. */}}
{{- define "raftfs.tokens" -}}
admin: admin:/
{{- if .Values.s3.enabled }}
s3: admin:/
{{- end }}
{{- if .Values.webdav.enabled }}
webdav: reader:/
{{- end }}
{{- if .Values.csi.enabled }}
csi: admin:{{ .Values.csi.root }}
{{- end }}
{{- if .Values.prometheus.enabled }}
prometheus: ""
{{- end }}
{{- if (.Values.backup | default dict).enabled }}
backup: reader:/
{{- end }}
{{- end -}}

{{/*
Takes VALUES, and gives the value of RAFTFS_WORKERS. With 0, the server follows its limits. Without any, it would size
itself for the whole machine, and far exceed its requests.
*/}}
{{- define "raftfs.workers" -}}
{{- $limits := (.resources | default dict).limits | default dict -}}
{{- $requests := (.resources | default dict).requests | default dict -}}
{{- if or .workers $limits.cpu $limits.memory -}}
value: {{ .workers | default 0 | quote }}
{{- else if $requests.cpu -}}
valueFrom: {resourceFieldRef: {resource: requests.cpu, divisor: "1"}}
{{- else -}}
value: "1"
{{- end -}}
{{- end -}}

{{/* Takes (list $ COMPONENT), and gives the volumes "tls", for /etc/raftfs/tls, and "tmp". */}}
{{- define "raftfs.volumes" -}}
- name: tls
  secret:
    secretName: {{ include "raftfs.tlsSecretName" . }}
    defaultMode: 288 # 0440
- name: tmp
  emptyDir: {}
{{- end -}}

{{- define "raftfs.volumeMounts" -}}
- {name: tls, mountPath: /etc/raftfs/tls, readOnly: true}
- {name: tmp, mountPath: /tmp}
{{- end -}}

{{/* Makes the raftfs command authenticate with the members' certificate, which has all permissions. */}}
{{- define "raftfs.memberCredentials" -}}
- {name: RAFTFS_CA, value: /etc/raftfs/tls/ca.crt}
- {name: RAFTFS_CERT, value: /etc/raftfs/tls/tls.crt}
- {name: RAFTFS_KEY, value: /etc/raftfs/tls/tls.key}
{{- end -}}

{{/* Takes (list $ VALUES DIRECTORY), and gives a container of the backup Job that can read the store. */}}
{{- define "raftfs.backupContainer" -}}
{{ include "raftfs.container" (slice . 0 2) }}
env:
  - {name: DIRECTORY, value: {{ last . }}}
  - {name: RAFTFS_ENDPOINTS, value: {{ include "raftfs.endpoints" (first .) | quote }}}
  - {name: RAFTFS_CA, value: /etc/raftfs/ca.crt}
  - {name: RAFTFS_TOKEN, value: "@/etc/raftfs/token"}
volumeMounts:
  - {name: backups, mountPath: /backups}
  - {name: credentials, mountPath: /etc/raftfs, readOnly: true}
  - {name: tmp, mountPath: /tmp}
{{- end -}}

{{/* A map as a TOML file. Helm's own toToml turns the integers of a values file into floats. */}}
{{- define "raftfs.toml" -}}
{{- range $key, $value := . -}}
{{- if not (kindIs "invalid" $value) -}}
{{ include "raftfs.tomlKey" $key }} = {{ include "raftfs.tomlValue" $value }}
{{ end -}}
{{- end -}}
{{- end -}}

{{- define "raftfs.tomlKey" -}}
{{ ternary . (toJson .) (regexMatch "^[A-Za-z0-9_-]+$" .) }}
{{- end -}}

{{- define "raftfs.tomlValue" -}}
{{- $items := list -}}
{{- if kindIs "map" . -}}
{{- range $key, $value := . -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $items = append $items (printf "%s = %s" (include "raftfs.tomlKey" $key) (include "raftfs.tomlValue" $value)) -}}
{{- end -}}
{{- end -}}
{{ printf "{%s}" (join ", " $items) }}
{{- else if kindIs "slice" . -}}
{{- range . -}}
{{- $items = append $items (include "raftfs.tomlValue" .) -}}
{{- end -}}
[{{ join ", " $items }}]
{{- else -}}
{{ toJson . }}
{{- end -}}
{{- end -}}

{{- define "raftfs.listenHost" -}}
{{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}
{{- end -}}
