apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: raftfs, namespace: storage}
spec:
  interval: 1m
  timeout: 30m
  chart:
    spec:
      chart: charts/raftfs
      sourceRef: {kind: GitRepository, name: flux-system, namespace: flux-system}
  driftDetection: {mode: enabled}
  values:
    image: {repository: registry.example.org/raftfs}
    secretName: raftfs
  valuesFrom:
    - {kind: Secret, name: raftfs, valuesKey: checksum, targetPath: jobs.podAnnotations.checksum}
