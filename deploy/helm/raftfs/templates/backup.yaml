{{- /* After `helm upgrade --reuse-values`, the defaults of values.yaml can be absent, so they are repeated here. */}}
{{- $values := .Values.backup | default dict }}
{{- if or $values.enabled $values.restorePod }}
{{- $name := include "raftfs.name" . }}
{{- $claim := required "backup.claimName is required: create a claim on storage outside the cluster (docs/operations/kubernetes-maintenance.md#schedule-backups)" $values.claimName }}
{{- if regexMatch "[:/]" (toString $claim) }}
{{- fail (printf "backup.claimName: %s is not the name of a PersistentVolumeClaim. Backups are written to a volume, not to a URL or a remote location. To copy them to a bucket, set backup.offsite" $claim) }}
{{- end }}
{{- with lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim }}
{{- if eq (dig "metadata" "annotations" "volume.kubernetes.io/storage-provisioner" "" .) $.Values.csi.driverName }}
{{- fail (printf "backup.claimName: %s is a volume of the store that it would back up. Use storage outside the cluster" $claim) }}
{{- end }}
{{- end }}
{{- if $values.enabled }}
{{- if not (.Values.members.config | default dict).backup_recipients }}
{{- fail "backup.enabled requires members.config.backup_recipients, or the backups would fail for lack of the tokens and S3 keys. Create a key with `raftfs backup keygen FILE`" }}
{{- end }}
{{- $keep := dict "last" 7 "daily" 14 "weekly" 8 "monthly" 12 }}
{{- range $rule, $count := $values.keep }}
{{- $_ := set $keep $rule (int $count) }}
{{- end }}
{{- $offsite := $values.offsite | default dict }}
{{- if and (or $offsite.image $offsite.secretName $offsite.script) (not (trim ($offsite.script | default ""))) }}
{{- fail "backup.offsite.script is required, or no backup would be copied off site (docs/operations/off-site-backup.md)" }}
{{- end }}
{{- /* An installation in another namespace, such as a rehearsal, must not add its backups to these. */}}
{{- $directory := printf "/backups/%s.%s" $name .Release.Namespace }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "raftfs.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ $values.schedule | default "30 2 * * *" | quote }}
  timeZone: {{ $values.timeZone | default "Etc/UTC" | quote }}
  suspend: {{ $values.suspend | default false }}
  # The directory's lock also excludes Jobs that were created by hand.
  concurrencyPolicy: Forbid
  failedJobsHistoryLimit: 3
  jobTemplate:
    metadata:
      labels:
        {{- include "raftfs.labels" (list . "backup") | nindent 8 }}
    spec:
      # A pod that hangs or cannot start would otherwise block all later runs without ever failing.
      activeDeadlineSeconds: {{ mul ($values.timeoutHours | default 23) 3600 }}
      backoffLimit: 2
      # After a drain, the next pod resumes the backup.
      podFailurePolicy:
        rules:
          - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
      template:
        metadata:
          labels:
            {{- include "raftfs.podLabels" (list . "backup" $values) | nindent 12 }}
          annotations: {{ toJson ($values.podAnnotations | default dict) }}
        spec:
          {{- include "raftfs.podSpec" (list . "backup" $values) | nindent 10 }}
          {{- include "raftfs.serviceAccount" . | nindent 10 }}
          restartPolicy: Never
          terminationGracePeriodSeconds: 1
          # The dashboard lists backups by host name and directory.
          hostname: {{ $name }}-backup
          # With an off-site step, three containers run one after another, and the last reports the backup to the cluster.
          {{ if $offsite.script }}initContainers{{ else }}containers{{ end }}:
            - name: raftfs
              {{- include "raftfs.backupContainer" (list . $values $directory) | nindent 14 }}
              # Old backups are pruned only after the new one is verified.
              command:
                - sh
                - -ec
                - |
                  raftfs backup create --quiet "$DIRECTORY"{{ if $offsite.script }} --defer-report /tmp/report.json{{ end }}
                  raftfs backup verify "$DIRECTORY"
                  raftfs backup prune "$DIRECTORY" --keep={{ $keep.last }} --keep-daily={{ $keep.daily }} --keep-weekly={{ $keep.weekly }} --keep-monthly={{ $keep.monthly }}
          {{- if $offsite.script }}
            - name: offsite
              image: {{ required "backup.offsite.image is required: name an image that has the programs of the script" $offsite.image | quote }}
              {{- omit (include "raftfs.container" (list . $values) | fromYaml) "image" "imagePullPolicy" | toYaml | nindent 14 }}
              {{- /* Kubernetes would expand $(NAME), and turn $$ into $. */}}
              command: [sh, -euc, {{ $offsite.script | replace "$" "$$" | toJson }}]
              {{- with $offsite.secretName }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              env:
                - {name: BACKUP_DIR, value: {{ $directory }}}
                - {name: HOME, value: /tmp}
              volumeMounts:
                - {name: backups, mountPath: /backups, readOnly: true}
                - {name: offsite-tmp, mountPath: /tmp}
          containers:
            - name: report
              {{- include "raftfs.backupContainer" (list . $values $directory) | nindent 14 }}
              command: [raftfs, backup, report, /tmp/report.json]
          {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ quote $claim }}}
            - name: credentials
              projected:
                defaultMode: 288 # 0440
                sources:
                  - secret:
                      name: {{ include "raftfs.secretName" . | quote }}
                      items: [{key: backup.token, path: token}]
                  - secret:
                      name: {{ include "raftfs.tlsSecretName" (list . "members") }}
                      items: [{key: ca.crt, path: ca.crt}]
            - name: tmp
              emptyDir: {}
            {{- if $offsite.script }}
            - name: offsite-tmp
              emptyDir: {}
            {{- end }}
{{- if .Values.prometheus.enabled }}
{{- $cronJob := printf "{namespace=%q, cronjob=\"%s-backup\"}" .Release.Namespace $name }}
{{- $succeeded := printf "(kube_cronjob_status_last_successful_time%s or kube_cronjob_created%s)" $cronJob $cronJob }}
---
# These metrics come from kube-state-metrics.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "raftfs.metadata" (list . "backup" (dict "labels" .Values.prometheus.labels)) | nindent 2 }}
spec:
  groups:
    - name: raftfs-backup
      rules:
        - alert: RaftfsBackupFailed
          expr: >-
            kube_cronjob_status_last_schedule_time{{ $cronJob }} > {{ $succeeded }}
            unless kube_cronjob_status_active{{ $cronJob }} > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: The last scheduled backup of {{ .Release.Namespace }}/{{ $name }} failed
            description: Read the log of the container that failed in the newest Job of the CronJob {{ $name }}-backup.
        - alert: RaftfsBackupOld
          expr: time() - {{ $succeeded }} > {{ $values.alertAfterHours | default 30 | int }} * 3600
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: No recent backup of {{ .Release.Namespace }}/{{ $name }} has succeeded
            description: Check whether the CronJob {{ $name }}-backup is suspended, or its pod cannot start.
{{- end }}
{{- end }}
{{- if $values.restorePod }}
{{- $component := list . "restore" }}
---
# It only waits for `kubectl exec`, so the private key of the backups is never stored in Kubernetes.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "raftfs.metadata" $component | nindent 2 }}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "raftfs.selectorLabels" $component | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "raftfs.podLabels" (list . "restore" $values) | nindent 8 }}
      annotations: {{ toJson ($values.podAnnotations | default dict) }}
    spec:
      {{- include "raftfs.podSpec" (list . "restore" $values) | nindent 6 }}
      {{- include "raftfs.serviceAccount" . | nindent 6 }}
      terminationGracePeriodSeconds: 1
      containers:
        - name: raftfs
          {{- include "raftfs.container" (list . $values) | nindent 10 }}
          command: [sleep, infinity]
          env:
            - {name: RAFTFS_ENDPOINTS, value: {{ include "raftfs.endpoints" . | quote }}}
            {{- include "raftfs.memberCredentials" . | nindent 12 }}
          volumeMounts:
            - {name: backups, mountPath: /backups}
            {{- include "raftfs.volumeMounts" . | nindent 12 }}
      volumes:
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote $claim }}}
        {{- include "raftfs.volumes" (list . "members") | nindent 8 }}
{{- end }}
{{- end }}
