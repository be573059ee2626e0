"""Finds the leader of a cluster and forwards requests to it and to the other nodes: in the frontend process, and inside
every node.

Writes go to the leader, reads to any node, and the answers come back unchanged. A small body is kept and sent again
when the leader changes, under an idempotency key, so that the client does not notice. If a write is cut off and cannot
be repeated, the answer says whether it was applied, or that this is unknown.

This must never happen here: a whole large body in memory, a write that is tried twice without a key, a request that
outlives its deadline, or a guess about an outcome. The package stores nothing and imports nothing of a node.
"""

from raftfs.server.frontend.app import Frontend, FrontendApp
from raftfs.server.frontend.forward import Forwarder
from raftfs.server.frontend.node_directory import NodeDirectory
from raftfs.server.frontend.write_forwarding import LocalWriter

__all__ = ["Forwarder", "Frontend", "FrontendApp", "LocalWriter", "NodeDirectory"]
