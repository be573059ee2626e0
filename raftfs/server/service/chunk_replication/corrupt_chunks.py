"""Tracking of local chunk replicas that were found corrupt or missing, until they are repaired."""

import asyncio
import logging
from collections.abc import Callable

from cachetools import FIFOCache

from raftfs import limits
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.chunk_replication.counters import ReplicationCounters

_log = logging.getLogger(__name__)


class CorruptChunkTracker:
    """Records the corrupt chunks that the chunk store reports. Must be created on the event loop."""

    def __init__(self, store: ChunkStore, me: str) -> None:
        self.counters = ReplicationCounters()
        self._unrepaired_digests: set[bytes] = set()
        self.recent_corruptions = FIFOCache[bytes, str | None](limits.DAMAGES_SHOWN_MAX)
        """The latest corrupt chunks: digest → member from which it was repaired, or None if not repaired yet."""
        self.on_corruption: Callable[[bytes], None] = lambda digest: None  # receives the chunk's digest
        loop = asyncio.get_running_loop()

        def report_from_thread(digest: bytes) -> None:
            loop.call_soon_threadsafe(self.record_corruption, digest)

        def report_repair_from_thread(digest: bytes) -> None:
            loop.call_soon_threadsafe(self._record_local_repair, digest, me)

        store.on_corruption = report_from_thread
        store.on_repair = report_repair_from_thread

    def __repr__(self) -> str:
        return f"<CorruptChunkTracker, {len(self._unrepaired_digests)} not repaired>"

    def record_corruption(self, digest: bytes) -> None:
        self._track(digest)
        self.on_corruption(digest)

    def _record_local_repair(self, digest: bytes, me: str) -> None:
        if digest not in self._unrepaired_digests:
            self._track(digest)
        self.resolve_corruption(digest, me)

    def _track(self, digest: bytes) -> None:
        self.counters.corrupt += 1
        self._unrepaired_digests.add(digest)
        self.recent_corruptions[digest] = None

    def resolve_corruption(self, digest: bytes, source: str | None) -> None:
        """Mark a corrupt chunk as repaired from ``source``, or as no longer needed if ``source`` is None."""
        if digest not in self._unrepaired_digests:
            return
        self._unrepaired_digests.remove(digest)
        if source is None:
            self.recent_corruptions.pop(digest, None)
        else:
            self.recent_corruptions[digest] = source
            self.counters.repaired += 1
            _log.warning("repaired the corrupt chunk %s from %s", digest.hex(), source)
