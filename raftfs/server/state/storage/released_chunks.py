"""The chunks that have lost a reference, which the state machine reports to its node's garbage collector.

The list is kept in memory and is no part of the replicated state, so it works with every data format and needs no disk
space. It may name chunks that are still referenced, by another content or because the transaction was rolled back.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftfs import limits


class ChunkTurnover(NamedTuple):
    """The size of the chunks that have entered and left the ``chunk`` table since the database was opened. A rollback
    does not lower them."""

    added_bytes: int
    released_bytes: int

    def since(self, earlier: ChunkTurnover) -> ChunkTurnover:
        """The counters restart when a state snapshot is installed."""
        added_bytes = max(0, self.added_bytes - earlier.added_bytes)
        released_bytes = max(0, self.released_bytes - earlier.released_bytes)
        return ChunkTurnover(added_bytes, released_bytes)


class ReleasedChunks:
    """Invariant: each chunk that has left the ``chunk`` table is in ``digests``, or its first byte is in ``slots``."""

    def __init__(self, capacity: int = limits.UNNEEDED_CHUNKS_MAX) -> None:
        self._capacity = capacity
        self.digests: list[bytes] = []
        self.slots: set[int] = set()

    def add(self, digests: Iterable[bytes]) -> None:
        for digest in digests:
            if len(self.digests) < self._capacity:
                self.digests.append(digest)
            else:
                self.slots.add(digest[0])
