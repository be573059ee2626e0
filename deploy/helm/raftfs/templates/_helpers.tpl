{{/* The prefix of all names. It is part of the members' IDs and certificates; see cli/kubernetes/secrets.py. */}}
{{- define "raftfs.name" -}}
{{- $name := ternary .Release.Name (printf "%s-raftfs" .Release.Name) (contains "raftfs" .Release.Name) -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$" $name) -}}
{{- fail (printf "the release name is too long or invalid: %s must be at most 40 letters, digits and hyphens, starting with a letter" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Takes (list $ COMPONENT), as does raftfs.labels. */}}
{{- define "raftfs.selectorLabels" -}}
app.kubernetes.io/name: raftfs
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "raftfs.labels" -}}
{{ include "raftfs.selectorLabels" . }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end -}}

{{/* Takes (list $ COMPONENT). The object is named NAME-COMPONENT. */}}
{{- define "raftfs.metadata" -}}
name: {{ include "raftfs.name" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "raftfs.labels" . | nindent 2 }}
{{- end -}}

{{- define "raftfs.image" -}}
{{- $repository := required "image.repository is required: build deploy/containers/Containerfile, push the image to your registry, and pass --set image.repository=REGISTRY/raftfs" .Values.image.repository -}}
{{- printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- end -}}

{{- define "raftfs.secretName" -}}
{{- required (printf "secretName is required, because the chart generates no secrets. Create them with `%s`, and pass --set secretName=%s" (include "raftfs.secretsCommand" .) (include "raftfs.name" .)) .Values.secretName -}}
{{- end -}}

{{- define "raftfs.secretsCommand" -}}
raftfs kubernetes secrets DIR --release {{ .Release.Name }} --namespace {{ .Release.Namespace }} | kubectl apply --server-side -f -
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
{{- end -}}

{{/* Takes (list $ COMPONENT VALUES), and gives the labels of a pod. */}}
{{- define "raftfs.podLabels" -}}
{{- toYaml (merge (include "raftfs.labels" (initial .) | fromYaml) ((last .).podLabels | default dict)) -}}
{{- end -}}

{{/* Takes (list $ VALUES), and gives the settings that all pods without root share. */}}
{{- define "raftfs.podSpec" -}}
# Variables such as RAFTFS_S3_PORT would look like settings of raftfs.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 7400
  runAsGroup: 7400
  fsGroup: 7400
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with (first .).Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick (last .) "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Takes (list $ VALUES), and gives the settings that all containers without root share. */}}
{{- define "raftfs.container" -}}
image: {{ include "raftfs.image" (first .) | quote }}
imagePullPolicy: {{ (first .).Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{ toJson ((last .).resources | default dict) }}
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
