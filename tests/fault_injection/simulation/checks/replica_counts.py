"""Tracks how many intact replicas each chunk must have when a placement table is in use.

A chunk is guaranteed ``copies_min`` replicas once the log refers to it, and from then on as many as it has ever had, up
to ``copies``. A replica on any member counts, because it may only be evicted when enough others remain. Replicas that
the simulator destroys lower the guaranteed count.
"""

from collections.abc import Collection, Mapping, Set

from raftfs.server.state.commands import Placement
lazy from tests.fault_injection.simulation.environment.node import SimNode


class ReplicaCountChecker:
    def __init__(self, nodes: Mapping[str, SimNode]) -> None:
        self._nodes = nodes
        self._required_counts: dict[bytes, int] = {}
        self._members: frozenset[str] = frozenset()
        self.suspended_nodes: set[str] = set()
        """Nodes that were suspended for so long that they must not rely on earlier confirmations from other nodes."""

    def _members_with_replica(self, digest: bytes) -> set[str]:
        return {name for name in self._members if self._nodes[name].machine.disk.chunks.is_durable(digest)}

    def is_eviction_pending(self, digest: bytes) -> bool:
        """Return True if some node may be about to evict its replica because others have confirmed theirs."""
        awake = (node for name, node in self._nodes.items() if node.up and name not in self.suspended_nodes)
        return any(digest in node.service.replicas.store._eviction_candidates for node in awake)

    def record_replica_loss(self, name: str, digests: Collection[bytes]) -> None:
        """Lower the guaranteed replica count of each chunk that this node has lost."""
        for digest in self._required_counts.keys() & digests:
            remaining = len(self._members_with_replica(digest) - {name})
            if self.is_eviction_pending(digest):
                remaining = min(remaining, self._required_counts[digest] - 1)
            self._required_counts[digest] = min(self._required_counts[digest], remaining)

    def find_under_replicated(
        self, table: Placement, members: frozenset[str], destroyed: Mapping[bytes, int], referenced: Set[bytes]
    ) -> dict[bytes, tuple[set[str], int]]:
        """Return the under-replicated chunks, each with the members that store it and its guaranteed replica count.
        ``destroyed`` counts the replicas that the simulator destroyed, for chunks that are new to the log."""
        members_changed, self._members = members != self._members, members
        self._required_counts = {
            digest: copies for digest, copies in self._required_counts.items() if digest in referenced
        }
        under_replicated = {}
        for digest in referenced:
            intact = self._members_with_replica(digest)
            required = self._required_counts.get(digest, table.write_quorum - destroyed.get(digest, 0))
            if members_changed:  # a removed member may have held an extra replica of a recent chunk
                required = min(required, max(len(intact), table.write_quorum))
            if len(intact) < required:
                under_replicated[digest] = intact, required
            elif not self.is_eviction_pending(digest):
                required = max(required, min(len(intact), table.replicas))
            self._required_counts[digest] = required
        return under_replicated
