"""The Kubernetes test: the Helm chart and the CSI driver on a real Kubernetes (tests/README.md)."""
