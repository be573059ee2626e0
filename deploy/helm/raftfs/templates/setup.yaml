{{- $name := include "raftfs.name" . }}
{{- $component := list . "setup" }}
{{- $hash := list .Values .Chart.Version .Chart.AppVersion .Release.Revision | toJson | sha256sum | trunc 8 }}
{{- $witness := include "raftfs.witness" . }}
{{- $tokens := include "raftfs.tokens" . | fromYaml }}
{{- $apply := deepCopy (.Values.apply | default dict) }}
{{- $secrets := list }}
{{- $credentials := list }}
{{- range list "keys" "users" "service_accounts" "tokens" }}
{{- $credentials = concat $credentials (get $apply . | default list) }}
{{- end }}
{{- range $n, $key := $credentials }}
{{- $source := $key.secretKeyRef | default (dict "name" (include "raftfs.secretName" $) "key" (printf "%s.secret" $key.id)) }}
{{- $secrets = append $secrets (dict "name" (printf "KEY_%d" $n) "valueFrom" (dict "secretKeyRef" $source)) }}
{{- $_ := set (unset $key "secretKeyRef") "secret_env" (printf "KEY_%d" $n) }}
{{- end }}
# The setup Job records the cluster's identity here. From then on, members with empty volumes never form a new cluster.
# It also records the digests of registered tokens. Like the volumes, the ConfigMap outlives the release.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raftfs.metadata" (list . "formed" (dict "annotations" (include "raftfs.keep" . | fromYaml))) | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "raftfs.metadata" $component | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "raftfs.metadata" $component | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-formed]
    verbs: [patch]
  {{- if $witness }}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}, {{ $name }}-witness], verbs: [get]}
  - {apiGroups: [""], resources: [pods], resourceNames: [{{ $witness }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: [{{ $witness }}], verbs: [create]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "raftfs.metadata" $component | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-setup}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-setup, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- /* Argo CD does not sync for a change to a hook alone. */}}
  {{- include "raftfs.metadata" (list . "setup" (dict "annotations" (dict "checksum/job" $hash))) | nindent 2 }}
data:
  store.toml: {{ include "raftfs.toml" $apply | toJson }}
---
# Not a hook for Helm, which would skip it after a timeout or with --no-hooks. A Job is immutable, so its name changes
# with everything that it depends on. Argo CD always renders revision 1, so there it is a hook that runs in each sync.
apiVersion: batch/v1
kind: Job
metadata:
  {{- $annotations := dict "argocd.argoproj.io/hook" "Sync" "argocd.argoproj.io/hook-delete-policy" "BeforeHookCreation,HookSucceeded" }}
  {{- include "raftfs.metadata" (list . "setup" (dict "name" (printf "%s-setup-%s" $name $hash) "annotations" $annotations)) | nindent 2 }}
spec:
  backoffLimit: 3
  template:
    metadata:
      labels:
        {{- include "raftfs.podLabels" (list . "setup" .Values.jobs) | nindent 8 }}
      annotations: {{ toJson .Values.jobs.podAnnotations }}
    spec:
      {{- include "raftfs.podSpec" (list . "setup" .Values.jobs) | nindent 6 }}
      serviceAccountName: {{ $name }}-setup
      restartPolicy: Never
      initContainers:
        - name: prepare
          {{- include "raftfs.container" (list . .Values.jobs) | nindent 10 }}
          command:
            - raftfs
            - kubernetes
            - prepare
            - --namespace={{ .Release.Namespace }}
            - --config-map={{ $name }}-formed
            {{- if $witness }}
            - --witness={{ $witness }}
            {{- end }}
            {{- include "raftfs.existingDirectoryArguments" . | nindent 12 }}
            {{- range $token, $grant := $tokens }}
            - /etc/raftfs/tokens/{{ $token }}.token={{ $grant }}
            {{- end }}
          env:
            - {name: RAFTFS_ENDPOINTS, value: {{ include "raftfs.endpoints" . | quote }}}
            {{- include "raftfs.memberCredentials" . | nindent 12 }}
          volumeMounts:
            - {name: tokens, mountPath: /etc/raftfs/tokens, readOnly: true}
            {{- include "raftfs.volumeMounts" . | nindent 12 }}
      containers:
        - name: apply
          {{- include "raftfs.container" (list . .Values.jobs) | nindent 10 }}
          command: [raftfs, apply, /etc/raftfs/config/store.toml, --wait=600]
          env:
            - {name: RAFTFS_ENDPOINTS, value: {{ include "raftfs.endpoints" . | quote }}}
            {{- include "raftfs.memberCredentials" . | nindent 12 }}
            {{- range $secrets }}
            - {{ toJson . }}
            {{- end }}
          volumeMounts:
            - {name: config, mountPath: /etc/raftfs/config, readOnly: true}
            {{- include "raftfs.volumeMounts" . | nindent 12 }}
        {{- if $witness }}
        - name: update-witness
          {{- include "raftfs.container" (list . .Values.jobs) | nindent 10 }}
          command:
            - raftfs
            - kubernetes
            - update-witness
            - --namespace={{ .Release.Namespace }}
            - --members={{ $name }}
            - --witness={{ $name }}-witness
          env:
            - {name: RAFTFS_ENDPOINTS, value: {{ include "raftfs.endpoints" . | quote }}}
            {{- include "raftfs.memberCredentials" . | nindent 12 }}
          volumeMounts:
            {{- include "raftfs.volumeMounts" . | nindent 12 }}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-setup}
        - name: tokens
          secret:
            secretName: {{ include "raftfs.secretName" . | quote }}
            defaultMode: 288 # 0440
        {{- include "raftfs.volumes" (list . "members") | nindent 8 }}
