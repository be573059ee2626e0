"""Two special ways for a connection to get its pages: without waiting for the disk, and keeping a copy of each."""

import os
from traceback import clear_frames
from typing import Final

from raftfs.common.disk.cached_reads import ByteRange, CachedReads, NotCached
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.page_checksums import PAGE_BYTES
from raftfs.server.state.storage.page_verifier import PageVerifier
from raftfs.server.state.storage.resident_pages import ResidentPages

RESIDENT_BYTES_MAX: Final = 16 * 1024 * 1024  # of the tables that a node keeps in memory


class MemoryPageSource:
    """For the event loop: the page cache, then the resident pages, and only then the disk."""

    def __init__(self, reads: CachedReads, resident: ResidentPages) -> None:
        self._reads = reads
        self._resident = resident
        self._missing: ByteRange | None = None

    def read(self, fd: int, offset: int, page: int, checksum: int) -> bytes:
        data = self._reads.try_read(fd, PAGE_BYTES, offset)
        if data is None:
            data = self._resident.find(page, checksum)
        if data is not None:
            return data
        missing = ByteRange(fd, PAGE_BYTES, offset)
        try:
            return self._reads.read_uncached(fd, missing)
        except NotCached:
            self._missing = missing  # SQLite reports only an I/O error
            raise

    def raise_if_missed(self, error: BaseException) -> None:
        """Raise NotCached if that is why a query has just failed with ``error``."""
        missing = self._missing
        self._missing = None
        if missing is not None:
            clear_frames(error.__traceback__)  # ends the query's other cursors
            raise NotCached(self._reads, missing)


def can_avoid_disk_waits(db: StateConnection, verifier: PageVerifier) -> bool:
    """Return True if the file system and this build of Python support a ``MemoryPageSource``."""
    return bool(db.hooks) and verifier.wal.can_read_without_waiting()


class RecordingPageSource:
    def __init__(self) -> None:
        self.pages: dict[int, bytes] = {}

    def read(self, fd: int, offset: int, page: int, checksum: int) -> bytes:
        data = os.pread(fd, PAGE_BYTES, offset)
        if len(self.pages) < RESIDENT_BYTES_MAX // PAGE_BYTES:
            self.pages[page] = data
        return data
