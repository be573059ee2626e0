"""Provokes each critical alert on a real cluster, under a real Prometheus."""
