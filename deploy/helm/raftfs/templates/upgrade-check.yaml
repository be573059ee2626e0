{{- /*
Rejects an upgrade that has an invalid configuration, would delete the pod of a member, would restart one member while
another is down, or cannot roll because the data format is too old.
A rollback is checked only for deleted pods: it may follow a rejected upgrade automatically, and stays
pending in Helm if it fails. Argo CD runs the upgrade check before its first sync too, so it must need no other object.
*/}}
{{- if ne (toString .Values.checkUpgrade) "false" }}
{{- range $operation := list "upgrade" "rollback" }}
{{- $component := list $ (printf "%s-check" $operation) }}
{{- $configs := dict }}
{{- if eq $operation "upgrade" }}
{{- $_ := set $configs "members.config" (include "raftfs.nodeConfig" $) }}
{{- if $.Values.frontend.enabled }}
{{- $_ := set $configs "frontend.config" (include "raftfs.frontendConfig" $) }}
{{- end }}
{{- end }}
{{- $podAnnotations := deepCopy $.Values.jobs.podAnnotations }}
{{- range $file, $text := $configs }}
{{- $_ := set $podAnnotations (printf "raftfs/%s" $file) $text }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- $annotations := dict
    "helm.sh/hook" (printf "pre-%s" $operation)
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
    "helm.sh/hook-output-log-policy" "hook-failed"
  }}
  {{- if eq $operation "upgrade" }}
  {{- /* Argo CD documents that it ignores Helm's hooks once it finds one of its own, such as the setup Job. */}}
  {{- $_ := set $annotations "argocd.argoproj.io/hook" "PreSync" }}
  {{- $_ := set $annotations "argocd.argoproj.io/hook-delete-policy" "BeforeHookCreation,HookSucceeded" }}
  {{- end }}
  {{- include "raftfs.metadata" (append $component (dict "annotations" $annotations)) | nindent 2 }}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "raftfs.podLabels" (list $ (last $component) $.Values.jobs) | nindent 8 }}
      annotations: {{ toJson $podAnnotations }}
    spec:
      {{- include "raftfs.podSpec" (append $component $.Values.jobs) | nindent 6 }}
      {{- include "raftfs.hookServiceAccount" $ | trim | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "raftfs.container" (list $ $.Values.jobs) | nindent 10 }}
          command:
            - raftfs
            - kubernetes
            - check-upgrade
            {{- if eq $operation "rollback" }}
            - --members-only
            {{- end }}
            - --endpoint={{ include "raftfs.endpoints" $ }}
            {{- with include "raftfs.witness" $ }}
            - --witness={{ . }}
            {{- end }}
            {{- range $n := until (int $.Values.members.replicas) }}
            - {{ include "raftfs.name" $ }}-{{ $n }}
            {{- end }}
          env:
            {{- include "raftfs.memberCredentials" $ | nindent 12 }}
            {{- /* Variables instead of options, which an older image would reject. */}}
            {{- if hasKey $configs "members.config" }}
            - {name: RAFTFS_CHECK_NODE_CONFIG, value: /etc/raftfs/config/members.config}
            {{- end }}
            {{- if hasKey $configs "frontend.config" }}
            - {name: RAFTFS_CHECK_FRONTEND_CONFIG, value: /etc/raftfs/config/frontend.config}
            {{- end }}
          volumeMounts:
            {{- include "raftfs.volumeMounts" $ | nindent 12 }}
            {{- if $configs }}
            - {name: config, mountPath: /etc/raftfs/config, readOnly: true}
            {{- end }}
      volumes:
        {{- range include "raftfs.volumes" (list $ "members") | fromYamlArray }}
        {{- if .secret }}
        {{- $_ := set .secret "optional" true }}
        {{- end }}
        - {{ toJson . }}
        {{- end }}
        {{- if $configs }}
        - name: config
          {{- include "raftfs.filesFromAnnotations" (keys $configs | sortAlpha) | nindent 10 }}
        {{- end }}
{{- end }}
{{- end }}
