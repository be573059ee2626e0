{{- if .Values.prometheus.enabled }}
{{- $name := include "raftfs.name" . }}
{{- $cluster := printf "%s/%s" .Release.Namespace $name }}
{{- $alerts := .Files.Get "files/alerts.yml" | fromYaml }}
{{- /* A deleted or unscheduled pod has no `up` series. One rule covers both cases, so that the alert never resolves between them. */}}
{{- $up := printf "up{job=\"raftfs-nodes\",cluster=%q}" $cluster }}
{{- range (first $alerts.groups).rules }}
{{- if eq .alert "RaftfsNoNodeAnswers" }}
{{- $_ := set . "expr" (printf "sum by (cluster) (%s) == 0 or sum by (cluster) (absent(%s))" $up $up) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "raftfs.metadata" (list . "alerts" (dict "name" $name "labels" .Values.prometheus.labels)) | nindent 2 }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- range $kind, $job := dict "members" "raftfs-nodes" "frontend" "raftfs-frontends" "s3" "raftfs-gateways" "webdav" "raftfs-gateways" }}
{{- $isMembers := eq $kind "members" }}
{{- $values := get $.Values $kind }}
{{- if or $isMembers $values.enabled }}
{{- $scheme := ternary "https" "http" (or $isMembers $values.tls) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "raftfs.metadata" (list $ $kind (dict "labels" $.Values.prometheus.labels)) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "raftfs.selectorLabels" (list $ $kind) | nindent 6 }}
  podMetricsEndpoints:
    - port: {{ $scheme }}
      scheme: {{ $scheme }}
      {{- if eq $job "raftfs-gateways" }}
      path: /
      params: {metrics: [""]}
      {{- end }}
      authorization:
        credentials: {name: {{ include "raftfs.secretName" $ | quote }}, key: prometheus.token}
      tlsConfig:
        serverName: {{ ternary (printf "%s-0" $name) (printf "%s-%s" $name $kind) $isMembers }}
        ca:
          secret: {name: {{ include "raftfs.tlsSecretName" (list $ $kind) }}, key: ca.crt}
      # The alerts depend on these labels.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: cluster, replacement: {{ $cluster }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- end }}
