"""Forwards writes to the leader and reads to any node, and relays the responses. Runs in frontends and in every node.

Writes are retried under an idempotency key, which hides leader changes. This package stores nothing and imports nothing
from a node. It must never buffer a whole large body, retry a write that may have been applied without a key, let a
request outlive its deadline, or guess an outcome: an unknown outcome is reported as unknown. Start reading at
``forward``.
"""

from raftfs.server.frontend.app import Frontend, FrontendApp
from raftfs.server.frontend.forward import Forwarder
from raftfs.server.frontend.node_directory import NodeDirectory
from raftfs.server.frontend.write_forwarding import LocalWriter

__all__ = ["Forwarder", "Frontend", "FrontendApp", "LocalWriter", "NodeDirectory"]
