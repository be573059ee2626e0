"""How many whole copies each chunk must have, if a table says which members hold which chunks.

A chunk is promised ``copies_min`` copies when the log refers to it, and from then on as many as it had at any time, up
to ``copies``. A copy counts wherever it is, as long as its node is a member: a copy may only be given up when enough
others are left. What the simulator takes away is taken off the promise.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from typing import TYPE_CHECKING

from raftfs.server.state import Placement

if TYPE_CHECKING:
    from raftfs.fault_injection.simulation.environment.node import Node


class Promises:
    """The promised number of copies of each chunk that the log refers to."""

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._copies: dict[bytes, int] = {}
        self._members: frozenset[str] = frozenset()
        self.asleep: set[str] = set()
        """Nodes that slept so long that they may not go by earlier answers of others."""

    def _whole(self, digest: bytes) -> set[str]:
        return {name for name in self._members if self._nodes[name].machine.disk.chunks.holds(digest)}

    def is_asked_for(self, digest: bytes) -> bool:
        """Return True if a node may be about to give up its copy, as others have said that they have theirs."""
        awake = (node for name, node in self._nodes.items() if node.up and name not in self.asleep)
        return any(digest in node.service.replicas.store._asked_for for node in awake)

    def take(self, name: str, digests: Collection[bytes]) -> None:
        """Take a copy off the promise of each chunk that this node has lost."""
        for digest in self._copies.keys() & digests:
            left = len(self._whole(digest) - {name})
            if self.is_asked_for(digest):
                left = min(left, self._copies[digest] - 1)
            self._copies[digest] = min(self._copies[digest], left)

    def check(
        self, table: Placement, members: frozenset[str], taken: Mapping[bytes, int], referenced: Set[bytes]
    ) -> dict[bytes, tuple[set[str], int]]:
        """Return the chunks that have too few copies, with the members that have one and the promised number.
        ``taken``: how many copies were taken from a chunk that may be new to the log."""
        fewer, self._members = members != self._members, members
        self._copies = {digest: copies for digest, copies in self._copies.items() if digest in referenced}
        broken = {}
        for digest in referenced:
            whole = self._whole(digest)
            promised = self._copies.get(digest, table.copies_min - taken.get(digest, 0))
            if fewer:  # a member that went may have had one more copy of a chunk that came last
                promised = min(promised, max(len(whole), table.copies_min))
            if len(whole) < promised:
                broken[digest] = whole, promised
            elif not self.is_asked_for(digest):
                promised = max(promised, min(len(whole), table.copies))
            self._copies[digest] = promised
        return broken
