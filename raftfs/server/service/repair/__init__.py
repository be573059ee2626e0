"""Detection and repair of corrupt or diverged data on a running node. The scrub reads all local data, corrupt small
contents are fetched from peers, and a corrupt, diverged or far lagging state database is replaced by a state snapshot.
Chunks are repaired by ``chunk_replication``. Start reading at ``scrub`` or ``state_transfer``."""
