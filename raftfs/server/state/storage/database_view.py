"""Reads the database of a node in another process, as of one commit, without a lock and without writing anything.

A second SQLite connection to the real files would write to the WAL index, and its transactions would block checkpoints
for as long as its process is frozen. It also could not verify pages, whose newest checksums are in the writer's memory.
SQLite therefore gets a virtual file instead, which is assembled from the database and the writer's ``WalPosition``.

Nothing keeps the writer from overwriting those pages meanwhile. Results count only if ``is_intact`` holds afterwards.
"""

import logging
import os
import sqlite3
import struct
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from typing import Final, TypeAlias

from raftfs.common.disk import portability
from raftfs.errors import CorruptData
from raftfs.limits import STATE_READER_CACHE_BYTES
from raftfs.server.state.storage.packs import PackReader, StateConnection
from raftfs.server.state.storage.page_checksums import (
    INDEX_HEADER,
    PAGE_BYTES,
    page_checksum,
    read_stored_checksum,
    sidecar_path,
)
from raftfs.server.state.storage.read_hooks import VirtualFile, hookable_vfs, record_opened_files
from raftfs.server.state.storage.wal_checksums import WalPosition, frame_page_offset

_log = logging.getLogger(__name__)

_ReadAt: TypeAlias = Callable[[int, int, int], bytes]

# https://www.sqlite.org/walformat.html: the number of frames that a checkpoint has begun to copy
_BACKFILL_ATTEMPTED: Final = struct.Struct("=I")
_BACKFILL_ATTEMPTED_OFFSET: Final = 128
_UNSET_SALTS: Final = bytes(8)
# https://www.sqlite.org/fileformat2.html#the_database_header
_JOURNAL_MODE: Final = slice(18, 20)
_ROLLBACK_JOURNAL: Final = b"\1\1"
_CHANGE_COUNTER: Final = slice(24, 28)
_PREFETCH_BYTES: Final = 128 * 1024


def _read_without_waiting(file: int, size: int, start: int) -> bytes:
    """Read from the page cache, or start loading the bytes for later reads and raise BlockingIOError."""
    with suppress(BlockingIOError):
        if len(data := portability.read_from_page_cache(file, size, start)) == size:
            return data
    portability.prefetch_file(file, start - start % _PREFETCH_BYTES, size + _PREFETCH_BYTES)
    raise BlockingIOError("the data is not in the page cache")


def _choose_read_function(cached_file: int) -> _ReadAt:
    """Avoid waiting for the disk if the file system allows it, because the caller is an event loop."""
    if portability.can_read_without_waiting(cached_file):
        return _read_without_waiting
    _log_blocking_reads_once()
    return portability.read_at


@cache
def _log_blocking_reads_once() -> None:
    _log.info("local reads cannot use non-blocking reads (RWF_NOWAIT), so an uncached one delays other requests")


class DatabaseView:
    """One database, as of the last position passed to ``advance``. Use it for only one run of the writer.

    Never create one in the writer's process: closing its descriptors would drop SQLite's locks. Raises OSError.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._index_path = str(sidecar_path(path, "-shm"))
        with ExitStack() as files:

            def open_file(suffix: str) -> int:
                fd = portability.open_without_atime(sidecar_path(path, suffix), os.O_RDONLY)
                files.callback(os.close, fd)
                return fd

            self._index = open_file("-shm")
            self._index_inode = os.fstat(self._index).st_ino
            self._database = open_file("")
            self._inode = os.fstat(self._database).st_ino
            self._wal = open_file("-wal")
            self._checksums = open_file("-sums")
            self._read_at = _choose_read_function(self._index)
            self._files = files.pop_all()
        self._database_pages = 0
        self._opened_mtime_ns = 0
        self._newest_frames: dict[int, tuple[int, int]] = {}  # page → (offset in the WAL, checksum)
        self.salts = b""
        self.frame_count = 0  # of the WAL with ``salts``; ``_newest_frames`` covers exactly these
        self.generation = 0  # grows whenever the view changes
        self.corrupt_page: int | None = None  # did not match its checksum, which proves nothing unless ``is_intact``

    def close(self) -> None:
        """Close the connections first."""
        with suppress(OSError):  # from a failed disk; all descriptors are closed anyway, and nothing was written
            self._files.close()

    def owns(self, position: WalPosition) -> bool:
        """Return True if the position describes this database, and not another one or a copy."""
        return position.inode == self._inode

    def is_at(self, position: WalPosition) -> bool:
        return (position.salts, position.frame_count) == (self.salts, self.frame_count)

    def advance(self, position: WalPosition) -> None:
        """Add frames that start at ``frame_count``, or those of a new WAL. No transaction may be open."""
        if position.salts != self.salts:
            self.salts = position.salts
            self.frame_count = 0
            self._newest_frames = {}
        assert position.first_frame == self.frame_count, "the frames have no gap"
        for number, (page, checksum) in enumerate(position.frames, position.first_frame):
            self._newest_frames[page] = frame_page_offset(number), checksum
        self.frame_count += len(position.frames)
        self._database_pages = position.database_pages
        self._opened_mtime_ns = position.opened_mtime_ns
        self.generation += 1

    def is_intact(self) -> bool:
        """Return True if no page of this view has been overwritten or replaced so far. The test is that of SQLite's own
        snapshots: the WAL was not reused, and no checkpoint has begun to copy a later frame."""
        try:
            # In this order, because reusing the WAL changes the salts and then resets the counter.
            attempted = os.pread(self._index, _BACKFILL_ATTEMPTED.size, _BACKFILL_ATTEMPTED_OFFSET)
            _, salts = INDEX_HEADER.unpack(os.pread(self._index, INDEX_HEADER.size, 0))
            if salts != self.salts or _BACKFILL_ATTEMPTED.unpack(attempted)[0] > self.frame_count:
                return False
            # Every start with an empty WAL has these salts, so they do not rule out checkpoints in between.
            if salts == _UNSET_SALTS and os.fstat(self._database).st_mtime_ns != self._opened_mtime_ns:
                return False
            return os.stat(self._index_path).st_ino == self._index_inode
        except OSError, struct.error:
            return False

    def connect[ConnectionT: StateConnection](self, kind: type[ConnectionT]) -> ConnectionT:
        """Return a connection to the view. A page that is unavailable for any reason fails a query with SQLITE_IOERR.
        Raises CorruptData for that, and HooksUnavailable."""
        with record_opened_files() as files:
            db = sqlite3.connect(
                f"file:{os.devnull}?mode=ro&nolock=1&vfs={hookable_vfs()}",
                uri=True,
                isolation_level=None,
                factory=kind,
            )
        db.packs = PackReader(self.path, self._read_at)
        try:
            db.execute("PRAGMA mmap_size = 0")
            db.hooks = (VirtualFile(files.database, self._read_page, lambda: self._database_pages),)
            db.execute(f"PRAGMA cache_size = -{STATE_READER_CACHE_BYTES // 1024}")
        except sqlite3.DatabaseError as error:
            db.close()
            raise self.translate_error(error) from error
        return db

    def translate_error(self, error: Exception) -> CorruptData:
        """Unlike ``translate_error_or_abort``, this neither probes the disk with a write nor ends the process."""
        return CorruptData(f"cannot read {self.path}: {error}")

    def _read_page(self, offset: int) -> bytes | None:
        page = offset // PAGE_BYTES + 1
        try:
            if (frame := self._newest_frames.get(page)) is not None:
                frame_offset, checksum = frame
                data = self._read_at(self._wal, PAGE_BYTES, frame_offset)
            else:
                checksum = read_stored_checksum(self._checksums, page, self._read_at)
                data = self._read_at(self._database, PAGE_BYTES, offset)
        except OSError:
            return None
        if len(data) != PAGE_BYTES or page_checksum(page, data) != checksum:
            self.corrupt_page = page
            return None
        return with_virtual_header(data, self.generation) if page == 1 else data


def with_virtual_header(first_page: bytes, generation: int) -> bytes:
    """Hide the WAL from SQLite, and make it drop its cache whenever ``generation`` has changed."""
    page = bytearray(first_page)
    page[_JOURNAL_MODE] = _ROLLBACK_JOURNAL
    page[_CHANGE_COUNTER] = (generation % 2**32).to_bytes(4, "big")
    return bytes(page)
