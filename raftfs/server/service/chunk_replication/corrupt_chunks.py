"""Tracking of local chunk replicas that were found corrupt or missing, until they are repaired."""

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
    """Records the corrupt chunks that the chunk store reports. Must be created on the event loop."""

    def __init__(self, store: ChunkStore) -> None:
        self.counters = Counters()
        self._damaged: set[bytes] = set()
        self.damages: dict[bytes, str | None] = {}
        """The latest corrupt chunks: digest → member from which it was repaired, or None if not repaired yet."""
        self.on_damage: Callable[[bytes], None] = lambda digest: None  # receives the chunk's digest
        loop = asyncio.get_running_loop()

        def found(digest: bytes) -> None:
            loop.call_soon_threadsafe(self.note_damage, digest)

        store.on_damage = found

    def __repr__(self) -> str:
        return f"<Damages, {len(self._damaged)} not repaired>"

    def note_damage(self, digest: bytes) -> None:
        """Record that a local replica is corrupt or missing, so that it is fetched from a peer."""
        self.counters.damaged += 1
        self._damaged.add(digest)
        remember(self.damages, digest, None, limits.DAMAGES_SHOWN_MAX)
        self.on_damage(digest)

    def resolve_damage(self, digest: bytes, source: str | None) -> None:
        """Mark a corrupt chunk as repaired from ``source``, or as no longer needed if ``source`` is None."""
        if digest not in self._damaged:
            return
        self._damaged.remove(digest)
        if source is None:
            self.damages.pop(digest, None)
        else:
            self.damages[digest] = source
            self.counters.repaired += 1
            _log.warning("repaired the corrupt chunk %s from %s", digest.hex(), source)
