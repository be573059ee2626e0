# docs/operations/kubernetes.md shows how to install this chart, and kubernetes-maintenance.md how to operate it.

image:
  # Required. No image is published: build deploy/containers/Containerfile, and push it to your own registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  # Such as sha256:0123... It takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with the registry's credentials.
  pullSecrets: []

# Required. The Secret with the access tokens and the secrets of S3 keys. The certificates are in the Secrets
# NAME-members-tls, NAME-frontend-tls, NAME-s3-tls and NAME-webdav-tls. `raftfs kubernetes secrets` prints them all.
secretName: ""
# Fail at once if a Secret is missing or is for another name. Disable this if the Secrets are created together with the release.
checkSecrets: true
# Reject an upgrade that has an invalid members.config or frontend.config, deletes a member's pod, or could cost the
# quorum. false is the same as Helm's --no-hooks: use it for one upgrade that repairs a member.
checkUpgrade: true

# All names start with NAME: fullnameOverride, or else RELEASE-raftfs, or RELEASE if that contains "raftfs".
# nameOverride replaces "raftfs" in this rule and in the label app.kubernetes.io/name. NAME is part of the members' IDs
# and certificates: pass it to `raftfs kubernetes secrets --fullname`, and never change these two values afterwards.
nameOverride: ""
fullnameOverride: ""

# For all objects, and for all pods except the CSI mounter's, which no upgrade replaces.
commonLabels: {}
# For all objects. Pods have podAnnotations.
commonAnnotations: {}

# The account of the members and gateways, which need no permissions. The setup Job and the CSI driver have their own.
serviceAccount:
  create: false
  # Default: NAME with `create`, and otherwise the namespace's default account.
  name: ""
  annotations: {}

# Set this on OpenShift. It omits runAsUser, runAsGroup and fsGroup, which are otherwise 7400.
assignedUserIds: false
# Fields that replace those of the chart's security contexts, which meet the `restricted` Pod Security Standard; null
# removes one. Any user works, if the pod has an fsGroup. These do not apply to the CSI driver's privileged pods.
podSecurityContext: {}
containerSecurityContext: {}

# Listen on IPv6 instead of IPv4, for a Kubernetes whose Services use IPv6.
ipv6: false

# Buckets, credentials, bindings and settings: the content of an apply file (docs/how-to/apply.md) as YAML. The secret
# of a key, user or service account is the entry ID.secret of the Secret above, unless it has
# `secretKeyRef: {name: ..., key: ...}`. A token always needs a secretKeyRef.
apply: {}

members:
  # 1, 3 or 5, or 2 with a witness. After raising it, add the new pods with `raftfs cluster add`. Before lowering it,
  # remove them.
  replicas: 3
  # required: each member needs a machine of its own. preferred: members share a machine if there are too few.
  spread: required
  # The label of Kubernetes nodes that defines a failure domain, such as topology.kubernetes.io/zone.
  topologyKey: kubernetes.io/hostname
  # To change these values, follow "Enlarge the volumes" in docs/operations/kubernetes-maintenance.md.
  storage:
    size: 20Gi
    # Default: the cluster's default StorageClass. Local disks are best, because raftfs replicates by itself.
    className: ""
  # Further keys of the node configuration (docs/reference/configuration.md), such as `times` or `auth.providers`.
  config: {}
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  # Adds to the anti-affinity of `spread`.
  affinity: {}
  # Here and below, a constraint without a labelSelector applies to the component's own pods.
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# A third member with a small volume, for `members.replicas: 2` (docs/operations/kubernetes.md). Choose this at
# the installation. The witness takes all values that are not listed here from `members`.
witness:
  enabled: false
  # It holds the metadata, the small files, and the large files that are written while a data member is down.
  storage:
    size: 5Gi
    className: ""
  # It applies every write, like a data member.
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  # Adds to the anti-affinity of `members.spread`.
  affinity: {}
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []

# The HTTP API and the dashboard.
frontend:
  enabled: true
  replicas: 2
  # Worker processes in each pod. With 0, the number follows the CPU and memory limits in `resources`; without limits,
  # there is one for each requested core. Each further worker needs about 128Mi.
  workers: 0
  # With false, clients connect over plain HTTP. Connections to the members always use TLS.
  tls: true
  # Further keys of the frontend configuration, such as `trusted_proxies`.
  config: {}
  # Also accepts nodePort, and these fields of a Service: clusterIP, externalIPs, externalTrafficPolicy,
  # internalTrafficPolicy, ipFamilies, ipFamilyPolicy, loadBalancerClass, loadBalancerIP, loadBalancerSourceRanges,
  # sessionAffinity and trafficDistribution.
  service: {type: ClusterIP, port: 7400, labels: {}, annotations: {}}
  ingress:
    enabled: false
    className: ""
    host: ""
    extraHosts: []
    # With false, the Ingress has no `tls` section.
    tls: true
    # The ingress controller's certificate for all hosts.
    tlsSecretName: ""
    labels: {}
    # They add to the defaults, which are for ingress-nginx.
    annotations: {}
  # A route of the Gateway API.
  httpRoute:
    enabled: false
    # Required, such as [{name: public, namespace: gateways}] and [files.example.org].
    parentRefs: []
    hostnames: []
    # Required unless `tls` is false: a ConfigMap with ca.crt, for the BackendTLSPolicy (Gateway API 1.4 or newer).
    caConfigMap: ""
    # 0s sets no limit, which large files need. With "", the Gateway's default applies.
    requestTimeout: 0s
    labels: {}
    annotations: {}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  affinity: {}
  # Default: prefer different machines.
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# `service`, `ingress` and `httpRoute` accept the same keys as for the frontend, here and for WebDAV.
s3:
  enabled: true
  replicas: 2
  workers: 0
  tls: true
  # Further options of `raftfs s3 run`, such as --region=eu-central-1.
  extraArgs: []
  service: {type: ClusterIP, port: 7410, labels: {}, annotations: {}}
  ingress: {enabled: false, className: "", host: "", tlsSecretName: "", annotations: {}}
  httpRoute: {enabled: false, parentRefs: [], hostnames: [], caConfigMap: ""}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  affinity: {}
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

webdav:
  enabled: false
  replicas: 2
  workers: 0
  tls: true
  # Further options of `raftfs webdav run`.
  extraArgs: []
  service: {type: ClusterIP, port: 7420, labels: {}, annotations: {}}
  ingress: {enabled: false, className: "", host: "", tlsSecretName: "", annotations: {}}
  httpRoute: {enabled: false, parentRefs: [], hostnames: [], caConfigMap: ""}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  affinity: {}
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The Job that sets up the store, and the check before an upgrade.
jobs:
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  affinity: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}

# Lets `kubectl drain` evict only one member at a time.
podDisruptionBudget:
  enabled: true
  # The same for the pods of the frontend and of each gateway. A single replica can always be evicted. Disable this to
  # drain a cluster's only machine, or if you have your own budgets: Kubernetes evicts no pod that has two.
  gateways: true

# Restricts connections to the release's pods, which can always reach the members. Egress is not restricted. Each list
# has the format of `from` in a NetworkPolicy, such as [{namespaceSelector: {matchLabels: {team: a}}}].
networkPolicy:
  enabled: false
  # Who may connect to the frontend and the gateways, including your ingress controller. Default: everyone.
  clients: []
  # Who else may connect directly to the members' client port.
  memberClients: []
  # Who scrapes the metrics. With prometheus.enabled, the default is the pods of any namespace that have the label
  # app.kubernetes.io/name=prometheus.
  scrapers: []

# PodMonitors and a PrometheusRule with deploy/prometheus/alerts.yml. Requires the Prometheus Operator.
prometheus:
  enabled: false
  # The labels by which your Prometheus selects these objects.
  labels: {}

# A CronJob that creates, verifies and prunes complete backups (docs/operations/kubernetes-maintenance.md). It requires
# members.config.backup_recipients.
backup:
  enabled: false
  # Your claim on storage outside the cluster. The chart neither creates nor deletes it.
  claimName: ""
  schedule: "30 2 * * *"
  timeZone: Etc/UTC
  suspend: false
  # Keep this many of the newest backups, and one for each of this many days, weeks and months.
  keep: {last: 7, daily: 14, weekly: 8, monthly: 12}
  # A run fails after this time, and the next one reuses its data. Each run reads all backups to verify them.
  timeoutHours: 23
  # With prometheus.enabled, RaftfsBackupOld fires this long after the last successful run.
  alertAfterHours: 30
  # A last step that copies $BACKUP_DIR off site (docs/operations/off-site-backup.md): sh runs the script in this image,
  # with the keys of this Secret as environment variables. If it fails, the backup counts as failed.
  offsite: {script: "", image: "", secretName: ""}
  # An idle pod with the claim at /backups and all permissions, for `kubectl exec`. The values below apply to it too.
  restorePod: false
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  affinity: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}

# ReadWriteMany volumes (docs/how-to/kubernetes-volumes.md). The namespace must admit privileged pods.
csi:
  enabled: false
  # Do not change these two while volumes exist. Each release in a Kubernetes cluster needs its own driver name.
  driverName: csi.raftfs
  root: /volumes
  # With an empty name, the chart creates none. Kubernetes does not allow changes to the policy and the parameters.
  storageClass:
    name: raftfs
    reclaimPolicy: Delete
    # uid, gid and mode of each volume's top directory, such as {gid: 2000, mode: "2770"}.
    parameters: {}
    mountOptions: []
  # The directories and buckets outside `root` that PersistentVolumes may name, including their subdirectories, such as
  # [{name: uploads, path: /uploads, readOnly: true}]. Each entry gets a token with only that permission, in the Secret
  # directory-NAME of the namespace csi-raftfs-tokens (named after the driver). Removing an entry revokes its token.
  existingDirectories: []
  provisioner:
    replicas: 1
    resources:
      requests: {cpu: 10m, memory: 96Mi}
    affinity: {}
    topologySpreadConstraints: []
    nodeSelector: {}
    tolerations: []
    priorityClassName: ""
    podAnnotations: {}
    podLabels: {}
  # The two privileged DaemonSets: the node plugin, and the mounter, which runs one mount process per volume.
  node:
    # k0s uses /var/lib/k0s/kubelet, and MicroK8s /var/snap/microk8s/common/var/lib/kubelet.
    kubeletDir: /var/lib/kubelet
    # The directory on each node for files that could not be saved.
    unsavedDir: /var/lib/raftfs-csi
    # The most volumes in use on one node, which the scheduler respects; 0 is no limit.
    maxVolumes: 0
    # What one volume may use of a node; see docs/how-to/kubernetes-volumes.md. Sizes are in Mi or Gi.
    limits:
      # Of its mount process, at least 256Mi. A mount that exceeds it is restarted, and its pods are evicted.
      memory: 512Mi
      # For deleted files that are still open, and at most as much again for cached names.
      tempSize: 1Gi
      # For the copies in unsavedDir: of one volume, and of all together. Only copies of writes that failed with an
      # error are deleted to stay within these limits, or after unsavedExpiry (in s, min, h or d).
      unsavedSize: 100Mi
      unsavedTotalSize: 2Gi
      unsavedExpiry: 7d
    resources:
      requests: {cpu: 10m, memory: 96Mi}
    # REPOSITORY:TAG. By default, the mounter keeps the image that it was installed with; see "Upgrade the mounter" in
    # docs/how-to/kubernetes-volumes.md.
    mounterImage: ""
    # To reserve enough memory for any workload, request maxVolumes times limits.memory. Set no memory limit: exceeding
    # it would kill all mounts of the node.
    mounterResources:
      requests: {cpu: 100m, memory: 256Mi}
    nodeSelector: {kubernetes.io/os: linux}
    tolerations: [{operator: Exists}]
    priorityClassName: system-node-critical
