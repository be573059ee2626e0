"""What the Helm chart in deploy/helm/raftfs needs besides the servers: its Secrets, and the work of its Jobs. See
docs/design/kubernetes.md. Nothing here may change the members of a cluster, or overwrite a CA or a token file."""
