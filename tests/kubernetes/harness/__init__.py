"""Starts a Kubernetes, builds the images for it, and runs its command-line clients."""
