"""The HTTP routes for operating a cluster: status, health checks and Prometheus metrics, membership changes and
leadership transfer, chunk placement, and the replication status of a standby. Start reading at ``status``."""
