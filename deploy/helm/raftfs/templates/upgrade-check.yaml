{{- $component := list . "upgrade-check" }}
# Rejects an upgrade that would delete the pod of a member, or restart one member while another is down.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "raftfs.metadata" $component | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "raftfs.podLabels" (list . "upgrade-check" .Values.jobs) | nindent 8 }}
      annotations: {{ toJson .Values.jobs.podAnnotations }}
    spec:
      {{- include "raftfs.podSpec" (list . .Values.jobs) | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: check
          {{- include "raftfs.container" (list . .Values.jobs) | nindent 10 }}
          command:
            - raftfs
            - kubernetes
            - check-upgrade
            - --endpoint={{ include "raftfs.endpoints" . }}
            {{- range $n := until (int .Values.members.replicas) }}
            - {{ include "raftfs.name" $ }}-{{ $n }}
            {{- end }}
          env:
            {{- include "raftfs.memberCredentials" . | nindent 12 }}
          volumeMounts:
            {{- include "raftfs.volumeMounts" . | nindent 12 }}
      volumes:
        {{- include "raftfs.volumes" (list . "members") | nindent 8 }}
