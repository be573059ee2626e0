apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: raftfs, namespace: argocd}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc", namespace: storage}
  source:
    repoURL: https://git.example.org/infrastructure.git
    path: charts/raftfs
    helm:
      releaseName: raftfs
      valuesObject:
        image: {repository: registry.example.org/raftfs}
        secretName: raftfs
        apply:
          directories: [{path: /uploads}]
          keys: [{id: app, grants: ["writer:/uploads"]}]
  syncPolicy:
    automated: {prune: true, selfHeal: true}
