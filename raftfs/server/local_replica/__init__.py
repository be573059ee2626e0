"""Reads a running node's files from another process, for an S3 gateway. Start reading at ``replica``.

Lookups, permissions and verification are the node's own code. This package must never write to or lock a file, or
respond without a read barrier. It repairs nothing: whatever is unusual falls back to a request to the leader.
"""

from raftfs.server.local_replica.replica import LocalReplica

__all__ = ["LocalReplica"]
