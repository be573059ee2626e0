"""Commands for cluster operators: membership and placement, health checks, backups, asynchronous replication, access
tokens, certificates, recovery from quorum loss and benchmarks. Start reading at ``cluster``."""
