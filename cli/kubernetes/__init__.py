"""Creates the Secrets of the Helm chart in deploy/helm/raftfs, and implements its Jobs; see docs/design/kubernetes.md.
Nothing here may change the members of a cluster, or overwrite a CA or a token file."""
