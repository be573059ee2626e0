"""Checksums of the frames in the write-ahead log (WAL), computed right after each commit and kept in memory.

SQLite verifies a frame only when it recovers the WAL at startup, not when a query reads it or a checkpoint copies it.
Its own checksum takes too long to compute in Python.
"""

import mmap
import os
import struct
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypeAlias

import google_crc32c
import msgspec

from raftfs.common.disk import fsync, portability
from raftfs.common.disk.read_errors import read_at
from raftfs.errors import CorruptData
from raftfs.server.state.storage.page_checksums import (
    FRAME_BYTES,
    FRAME_HEADER,
    FRAMES_PER_READ,
    INDEX_HEADER,
    PAGE_BYTES,
    WAL_HEADER_BYTES,
    CorruptPage,
    WalState,
    find_flipped_bit,
    page_checksum,
    sidecar_path,
)
from raftfs.server.state.storage.resident_pages import ResidentPages

LOCAL_READ_FRAMES_MAX: Final = 8192  # checksums of WAL frames in the response to one barrier

_FRAME: Final = struct.Struct(f"{FRAME_HEADER.format}{PAGE_BYTES}s")
# https://www.sqlite.org/walformat.html: the number of frames that checkpoints have copied
_BACKFILL: Final = struct.Struct("=96xI")

PageSource: TypeAlias = Callable[[int, int, int, int], bytes]
"""Returns a page, given its file descriptor, offset, number and checksum. The caller verifies it."""


class WalPosition(msgspec.Struct, frozen=True, array_like=True):
    """A commit of the database with this ``inode``: the first ``frame_count`` frames of the WAL with these ``salts``.
    ``frames`` has (page, checksum) for those from ``first_frame`` on, and may end before ``frame_count``.
    ``opened_mtime_ns``: the modification time of the database when the writer opened it."""

    inode: int
    opened_mtime_ns: int
    salts: bytes
    database_pages: int
    frame_count: int
    first_frame: int
    frames: list[tuple[int, int]]


class WalChecksums:
    """The checksums of one database's committed WAL frames. Thread-safe. The writer's connection must be open from
    before this object's creation until ``close``. ``database_pages``: the size of the database without the WAL.
    ``report`` is called for corruption that a query meets."""

    def __init__(self, database: Path, database_pages: int, report: Callable[[CorruptData], None]) -> None:
        self._path = sidecar_path(database, "-wal")
        self._report = report
        self.resident = ResidentPages()
        self._lock = threading.RLock()
        self._salts = b""
        self._frames: list[tuple[int, int]] = []  # (page, checksum), in the order of the file
        self._committed_frames = 0  # the length of ``_frames``, unless an ``update`` has failed halfway
        self._opened = database.stat()
        self._versions: set[tuple[int, int]] = set()  # the first ``_indexed_frames`` of them, for lookups
        self._indexed_frames = 0
        self._verified_frames = 0  # see ``verify_new_frames``
        self.database_pages = database_pages
        """The size of the database after the last frame."""
        # Not closed before ``close``, because closing a descriptor drops SQLite's locks on that file.
        self._index_fd = os.open(sidecar_path(database, "-shm"), os.O_RDONLY)
        self._index = mmap.mmap(self._index_fd, INDEX_HEADER.size, access=mmap.ACCESS_READ)
        self.fd = portability.open_without_atime(self._path, os.O_RDWR)
        self.update()

    def close(self) -> None:
        self._index.close()
        os.close(self._index_fd)
        os.close(self.fd)

    def update(self) -> int:
        """Compute the checksums of the frames that were committed since the last call, and return the number of all
        frames. Only for the writer, and for a reader that is using the WAL, because no other can be sure that the WAL
        is not reused meanwhile. This runs for every write, so it avoids calls and temporary objects."""
        with self._lock:
            header: tuple[int, bytes] = INDEX_HEADER.unpack(self._index)
            count, salts = header  # during a commit, the old or the new count
            if salts != self._salts:
                self._frames = []
                self._versions = set()
                self._indexed_frames = self._verified_frames = 0
                self._salts = salts
            frames = self._frames
            if count < len(frames):
                raise CorruptData(f"{self._path} has lost its frames from offset {frame_page_offset(count)} on")
            while (first := len(frames)) < count:
                size = min(FRAMES_PER_READ, count - first) * FRAME_BYTES
                block = read_at(self._path, self.fd, size, WAL_HEADER_BYTES + first * FRAME_BYTES)
                if len(block) < size:
                    raise CorruptData(f"{self._path} is truncated after offset {frame_page_offset(first)}")
                for page, database_pages, data in _FRAME.iter_unpack(block):
                    if page in self.resident.scanned:
                        self.resident.add_version(page, data)
                    frames.append((page, google_crc32c.value(data) ^ page))
                    if database_pages:  # the last frame of a commit
                        self.database_pages = database_pages
            self._committed_frames = count
            return count

    def position(self, known_salts: bytes | None, known_frames: int) -> WalPosition | None:
        """Describe the last commit to a reader in another process that knows some frames already. Return None if the
        WAL is corrupt."""
        with self._lock:
            count = len(self._frames)
            if count != self._committed_frames:
                return None
            first = min(known_frames, count) if known_salts == self._salts else 0
            frames = self._frames[first : first + LOCAL_READ_FRAMES_MAX]
            opened = self._opened
            return WalPosition(
                opened.st_ino, opened.st_mtime_ns, self._salts, self.database_pages, count, first, frames
            )

    @contextmanager
    def frozen_frames(self) -> Iterator[list[tuple[int, int]]]:
        """Yield (page, checksum) of each committed frame. The writer's next commit waits for the end of the block."""
        with self._lock:
            yield self._frames[: self._committed_frames]

    def state(self) -> WalState:
        """Return the WAL's salts and number of frames, after an ``update``. Only for the writer."""
        count = self.update()
        return WalState(self._salts, count)

    def last_commit(self) -> WalState:
        """Like ``state``, as of the last ``update``."""
        return WalState(self._salts, self._committed_frames)

    def pages_of_frames(self, start: int, stop: int) -> list[int]:
        return [page for page, _ in self._frames[start:stop]]

    def count_copied_frames(self) -> int:
        count: int = _BACKFILL.unpack(os.pread(self._index_fd, _BACKFILL.size, 0))[0]
        return count

    def file_bytes(self) -> int:
        return os.lseek(self.fd, 0, os.SEEK_END)  # much cheaper than ``stat``

    def has_version(self, page: int, checksum: int) -> bool:
        """Return True if some frame holds ``page`` with this checksum."""
        with self._lock:
            self._versions.update(self._frames[self._indexed_frames :])
            self._indexed_frames = len(self._frames)
            return (page, checksum) in self._versions

    def newest_checksums(self) -> dict[int, int]:
        """Return the checksum that each page in the WAL will have after a complete checkpoint."""
        with self._lock:
            return dict(self._frames)

    def read_if_intact(self, source: PageSource, offset: int) -> bytes | None:
        try:
            position = offset // FRAME_BYTES
            if position >= len(self._frames):  # just committed; SQLite's own read would update the access time
                self.update()
            page, checksum = self._frames[position]
            data = source(self.fd, offset, page, checksum)
        except IndexError, OSError, CorruptData:
            return None
        return data if google_crc32c.value(data) ^ page == checksum else None

    def can_read_without_waiting(self) -> bool:
        """Return True if the file system can tell what is cached. The index is, so this does not wait."""
        return portability.can_read_without_waiting(self._index_fd)

    def recheck(self, read: Callable[[], bytes], offset: int) -> bool:
        position = offset // FRAME_BYTES
        data = read()
        try:
            if position >= self.update():
                return True  # only the writer reads an uncommitted frame: its transaction has outgrown its cache
            page, checksum = self._frames[position]
            if page_checksum(page, data) == checksum:
                return True
            self._report(self._corrupt_frame_error(position))
        except CorruptData as error:
            self._report(error)
        return False

    def verify_new_frames(self) -> list[int]:
        """Verify the newest frame of each page that changed since the last call, and return those pages. Only for the
        writer, which may try to checkpoint after every entry while a reader prevents that. Raises CorruptData."""
        count = self.update()
        positions = {self._frames[position][0]: position for position in range(self._verified_frames, count)}
        for position in self._find_corrupt_frames(self._frames, positions.values()):
            raise self._corrupt_frame_error(position)
        self._verified_frames = count
        return [*positions]

    def verify_on_disk(self) -> None:
        """Verify the newest frame of each page, bypassing the page cache. Raises CorruptData."""
        portability.drop_page_cache(self.fd)
        with self._lock:
            salts = self._salts
            frames = self._frames.copy()
        positions = {page: position for position, (page, _) in enumerate(frames)}
        for position in self._find_corrupt_frames(frames, positions.values()):
            with self._lock:
                _, current_salts = INDEX_HEADER.unpack(self._index)
                if current_salts == salts:  # otherwise the WAL was reused in the meantime
                    raise self._corrupt_frame_error(position)
            return

    def correct_bit_flips(self) -> list[int]:
        """Durably correct every frame that has a single flipped bit, and return their page numbers. Only for the
        writer. Raises CorruptPage at the first frame with other corruption."""
        corrected = []
        count = self.update()
        for position in self._find_corrupt_frames(self._frames, range(count)):
            page, checksum = self._frames[position]
            flip = find_flipped_bit(page, self._read_page(position), checksum)
            if flip is None:
                raise self._corrupt_frame_error(position)
            with fsync.guard_write(self._path):
                os.pwrite(self.fd, flip.correct_byte, frame_page_offset(position) + flip.offset)
            fsync.sync_data(self.fd, self._path)
            corrected.append(page)
        return corrected

    def _find_corrupt_frames(self, frames: list[tuple[int, int]], positions: Iterable[int]) -> Iterable[int]:
        for position in positions:
            page, checksum = frames[position]
            if page_checksum(page, self._read_page(position)) != checksum:
                yield position

    def _read_page(self, position: int) -> bytes:
        return read_at(self._path, self.fd, PAGE_BYTES, frame_page_offset(position))

    def _corrupt_frame_error(self, position: int) -> CorruptPage:
        page, _ = self._frames[position]
        return CorruptPage.at_offset(self._path, page, frame_page_offset(position))


def frame_page_offset(position: int) -> int:
    return WAL_HEADER_BYTES + position * FRAME_BYTES + FRAME_HEADER.size
