"""Chunk replication counters for the metrics."""

import msgspec


class ReplicationCounters(msgspec.Struct):
    """Chunk counts since the process started."""

    sent: int = 0  # replicas that peers have stored
    skipped: int = 0  # replicas beyond the write quorum that were left to backfill
    relayed: int = 0  # new chunks that this node has stored after pulling them from another follower
    fetched: int = 0  # chunks fetched from a peer
    fetched_bytes: int = 0
    corrupt: int = 0  # local replicas found corrupt or missing
    repaired: int = 0
