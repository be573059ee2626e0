"""Tracks how many intact replicas each chunk must have when a placement table is in use.

A chunk is guaranteed ``copies_min`` replicas once the log refers to it, and from then on as many as it has ever had, up
to ``copies``. A replica on any member counts, because it may only be evicted when enough others remain. Replicas that
the simulator destroys lower the guaranteed count.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from typing import TYPE_CHECKING

from raftfs.server.state import Placement

if TYPE_CHECKING:
    from raftfs.fault_injection.simulation.environment.node import Node


class Promises:
    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._copies: dict[bytes, int] = {}
        self._members: frozenset[str] = frozenset()
        self.asleep: set[str] = set()
        """Nodes that were suspended for so long that they must not rely on earlier confirmations from other nodes."""

    def _whole(self, digest: bytes) -> set[str]:
        return {name for name in self._members if self._nodes[name].machine.disk.chunks.holds(digest)}

    def is_asked_for(self, digest: bytes) -> bool:
        """Return True if some node may be about to evict its replica because others have confirmed theirs."""
        awake = (node for name, node in self._nodes.items() if node.up and name not in self.asleep)
        return any(digest in node.service.replicas.store._asked_for for node in awake)

    def take(self, name: str, digests: Collection[bytes]) -> None:
        """Lower the guaranteed replica count of each chunk that this node has lost."""
        for digest in self._copies.keys() & digests:
            left = len(self._whole(digest) - {name})
            if self.is_asked_for(digest):
                left = min(left, self._copies[digest] - 1)
            self._copies[digest] = min(self._copies[digest], left)

    def check(
        self, table: Placement, members: frozenset[str], taken: Mapping[bytes, int], referenced: Set[bytes]
    ) -> dict[bytes, tuple[set[str], int]]:
        """Return the under-replicated chunks, each with the members that store it and its guaranteed replica count.
        ``destroyed`` counts the replicas that the simulator destroyed, for chunks that are new to the log."""
        fewer, self._members = members != self._members, members
        self._copies = {digest: copies for digest, copies in self._copies.items() if digest in referenced}
        broken = {}
        for digest in referenced:
            whole = self._whole(digest)
            promised = self._copies.get(digest, table.copies_min - taken.get(digest, 0))
            if fewer:  # a removed member may have held an extra replica of a recent chunk
                promised = min(promised, max(len(whole), table.copies_min))
            if len(whole) < promised:
                broken[digest] = whole, promised
            elif not self.is_asked_for(digest):
                promised = max(promised, min(len(whole), table.copies))
            self._copies[digest] = promised
        return broken
