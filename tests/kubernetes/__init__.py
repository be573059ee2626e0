"""The Kubernetes test: the Helm chart and the CSI driver on a real Kubernetes (docs/design/fault-injection.md)."""
