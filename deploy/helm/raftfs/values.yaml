# docs/operations/kubernetes.md shows how to install and operate this chart.

image:
  # Required. No image is published: build deploy/containers/Containerfile, and push it to your own registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with the registry's credentials.
  pullSecrets: []

# Required. The Secret with the access tokens and the secrets of S3 keys. The certificates are in the Secrets
# NAME-members-tls, NAME-frontend-tls, NAME-s3-tls and NAME-webdav-tls. `raftfs kubernetes secrets` prints them all.
secretName: ""
# Fail at once if a Secret is missing. Disable this if the Secrets are created together with the release.
checkSecrets: true

# Listen on IPv6 instead of IPv4, for a Kubernetes whose Services use IPv6.
ipv6: false

# Buckets, credentials, bindings and settings: the content of an apply file (docs/how-to/apply.md) as YAML. The secret
# of a key, user or service account is the entry ID.secret of the Secret above, unless it has
# `secretKeyRef: {name: ..., key: ...}`. A token always needs a secretKeyRef.
apply: {}

members:
  # 1, 3 or 5. After raising it, add the new pods with `raftfs cluster add`. Before lowering it, remove them.
  replicas: 3
  # required: each member needs a machine of its own. preferred: members share a machine if there are too few.
  spread: required
  # The label of Kubernetes nodes that defines a failure domain, such as topology.kubernetes.io/zone.
  topologyKey: kubernetes.io/hostname
  # Kubernetes does not allow changes to these values after the installation.
  storage:
    size: 20Gi
    # Default: the cluster's default StorageClass. Local disks are best, because raftfs replicates by itself.
    className: ""
  # Further keys of the node configuration (docs/reference/configuration.md), such as `times` or `auth.providers`.
  config: {}
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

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
  service: {type: ClusterIP, port: 7400, annotations: {}}
  # `tlsSecretName` holds the ingress controller's certificate for `host`. The default annotations are for ingress-nginx.
  ingress: {enabled: false, className: "", host: "", tlsSecretName: "", annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

s3:
  enabled: true
  replicas: 2
  workers: 0
  tls: true
  # Further options of `raftfs s3 run`, such as --region=eu-central-1.
  extraArgs: []
  service: {type: ClusterIP, port: 7410, annotations: {}}
  ingress: {enabled: false, className: "", host: "", tlsSecretName: "", annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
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
  service: {type: ClusterIP, port: 7420, annotations: {}}
  ingress: {enabled: false, className: "", host: "", tlsSecretName: "", annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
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
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}

# Lets `kubectl drain` evict only one member at a time.
podDisruptionBudget:
  enabled: true

# PodMonitors and a PrometheusRule with deploy/prometheus/alerts.yml. Requires the Prometheus Operator.
prometheus:
  enabled: false
  # The labels by which your Prometheus selects these objects.
  labels: {}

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
  provisioner:
    replicas: 1
    resources:
      requests: {cpu: 10m, memory: 96Mi}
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
    resources:
      requests: {cpu: 10m, memory: 96Mi}
    # REPOSITORY:TAG. By default, the mounter keeps the image that it was installed with; see "Upgrade the mounter" in
    # docs/how-to/kubernetes-volumes.md.
    mounterImage: ""
    # Set no memory limit: exceeding it would kill all mounts of the node.
    mounterResources:
      requests: {cpu: 100m, memory: 256Mi}
    nodeSelector: {kubernetes.io/os: linux}
    tolerations: [{operator: Exists}]
    priorityClassName: system-node-critical
