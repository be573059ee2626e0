"""Replication of chunks, which bypasses the Raft log. The leader pushes a new chunk to a write quorum before the log
references it. Each node fetches its missing or corrupt replicas from its peers, for reads and in the background
(backfill). Start reading at ``replicas``, then ``write_quorum``, ``peers`` and ``push``."""
