"""Chunks whose copy on this node was found damaged or gone, until they are repaired."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from raftfs import limits
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.chunk_replication.counters import Counters
from raftfs.server.service.lru import remember

_log = logging.getLogger(__name__)


class Damages:
    """Knows the damaged chunks of this node. It has to be made on the loop, and hears of damage from the store."""

    def __init__(self, store: ChunkStore) -> None:
        self.counters = Counters()
        self._damaged: set[bytes] = set()  # digests of damaged chunks that are not repaired yet
        self.damages: dict[bytes, str | None] = {}
        """The chunks that were found damaged last, and the member from which each was repaired (None: not yet)."""
        self.on_damage: Callable[[bytes], None] = lambda digest: None  # called with the digest of a damaged chunk
        loop = asyncio.get_running_loop()

        def found(digest: bytes) -> None:
            loop.call_soon_threadsafe(self.note_damage, digest)

        store.on_damage = found

    def __repr__(self) -> str:
        return f"<Damages, {len(self._damaged)} not repaired>"

    def note_damage(self, digest: bytes) -> None:
        """Note that the copy of a chunk on this node is damaged or gone, so that it will be fetched from a peer."""
        self.counters.damaged += 1
        self._damaged.add(digest)
        remember(self.damages, digest, None, limits.DAMAGES_SHOWN_MAX)
        self.on_damage(digest)

    def resolve_damage(self, digest: bytes, source: str | None) -> None:
        """Note that a chunk came from ``source``, or (None) that nothing refers to it any more. If its copy here was
        damaged, it is repaired with that."""
        if digest not in self._damaged:
            return
        self._damaged.remove(digest)
        if source is None:
            self.damages.pop(digest, None)
        else:
            self.damages[digest] = source
            self.counters.repaired += 1
            _log.warning("repaired the corrupt chunk %s from %s", digest.hex(), source)
