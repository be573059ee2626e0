"""Checksums of the database's pages, in a separate file. SQLite has none, and would return corrupt data.

The database file changes only at checkpoints, which copy pages into it from the write-ahead log (WAL). After each
complete checkpoint, the checksums of the copied pages are written durably before the WAL may be reused. So at startup
each page matches its checksum, or was replaced or removed in the WAL, whose frames SQLite verifies. Any other page is
corrupt, and is reported with its offset.

The file has two headers, written alternately, and then four bytes per page. A header identifies the WAL (by its two
salts) and the number of its frames that the checksums cover. A WAL with fewer frames has been truncated, and SQLite
would mix its old pages with newer ones from the database. The database has all pages of such a WAL, so it is deleted.
"""

import os
import struct
import sys
from array import array
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import google_crc32c

from raftfs import limits
from raftfs.common.disk import fsync, portability
from raftfs.common.disk.folios import round_up_to_folio
from raftfs.common.disk.read_errors import find_unreadable_block, open_checked, read_at
from raftfs.errors import CorruptData

PAGE_BYTES: Final = 4096
LOCK_PAGE: Final = 2**30 // PAGE_BYTES + 1
"""The page that SQLite reserves for file locks and never writes. It appears in no WAL and has no checksum."""
_HEADER: Final = struct.Struct("<8sQ8sIII")  # magic, generation, salts, frames, pages, crc of the fields before it
_MAGIC: Final = b"RFSPAGE1"
_HEADER_SLOT_BYTES: Final = 512
_CHECKSUMS_OFFSET: Final = 4096
_CHECKSUM: Final = struct.Struct("<I")
_CHECKSUMS_PER_BLOCK: Final = 4096 // _CHECKSUM.size

# https://www.sqlite.org/walformat.html and https://www.sqlite.org/fileformat2.html#the_write_ahead_log
WAL_HEADER_BYTES: Final = 32
FRAME_HEADER: Final = struct.Struct(">II16x")  # page number; database size in pages if this is a commit frame
FRAME_BYTES: Final = FRAME_HEADER.size + PAGE_BYTES
_WHOLE_FRAME: Final = struct.Struct(f"{FRAME_HEADER.format}{PAGE_BYTES}x")
FRAMES_PER_READ: Final = 24  # a larger buffer would need fresh memory for each read
_FRAME_SALTS: Final = slice(8, 16)
_WAL_SALTS: Final = slice(16, 24)
INDEX_HEADER: Final = struct.Struct("=16xI12x8s8x")  # number of frames, salts
_PAGES_PER_READ: Final = 256


class CorruptPage(CorruptData):
    page = 0

    @classmethod
    def at_offset(cls, file: Path, page: int, offset: int) -> CorruptPage:
        error = cls(f"{file}: page {page}, at offset {offset}, is corrupt")
        error.page = page
        return error


class FlippedBit(NamedTuple):
    """The ``offset`` within a page of the byte that has a flipped bit, and that byte without the flip."""

    offset: int
    correct_byte: bytes


class WalState(NamedTuple):
    """The WAL as SQLite has opened it: the ``salts`` that identify it, and its number of complete ``frames``."""

    salts: bytes
    frames: int


class _ChecksumFileHeader(NamedTuple):
    """A header of the checksum file. ``generation`` counts the writes. The checksums cover ``pages`` pages, and include
    the first ``frames`` of the WAL with these ``salts``."""

    generation: int
    salts: bytes
    frames: int
    pages: int


_EMPTY_HEADER: Final = _ChecksumFileHeader(0, bytes(8), 0, 0)


def sidecar_path(database: Path, suffix: str) -> Path:
    """Return the path of one of the database's companion files, with a ``suffix`` such as "-wal", "-shm" or "-sums"."""
    return database.with_name(database.name + suffix)


def remove_unreadable_wal_index(database: Path) -> None:
    """SQLite rebuilds the index when it opens a database that is not in use, but fails on an unreadable block of it."""
    index = sidecar_path(database, "-shm")
    if find_unreadable_block(index) is not None:
        index.unlink()


def read_wal_state(database: Path) -> WalState:
    """Return the WAL's salts and its number of valid frames. Some connection must be in a read transaction."""
    wal = sidecar_path(database, "-wal")
    if not wal.exists() or wal.stat().st_size == 0:
        return WalState(b"", 0)
    index = sidecar_path(database, "-shm").read_bytes()
    if len(index) < INDEX_HEADER.size:
        raise RuntimeError(f"{wal} has no index")
    frames, salts = INDEX_HEADER.unpack_from(index)
    return WalState(salts, frames)


class PageChecksums:
    """The checksum file of one database. All methods block, and only one thread may write."""

    def __init__(self, database: Path) -> None:
        self._database = database
        self.path = sidecar_path(database, "-sums")

    def has_no_checkpointed_pages(self) -> bool:
        """Return True if no page was checkpointed yet, so the database file may not be valid. Raises CorruptData."""
        with open_checked(self.path) as file:
            return self._newest_header(file.read(_CHECKSUMS_OFFSET)).pages == 0

    def verify_offline(self, wal: WalState, pages_max: int | None = None) -> bool:
        """Verify all pages of the database, to which this process must have no open connection. Return False if the WAL
        is truncated and must be deleted; the database has all its pages. Raises CorruptData with file and offset.

        ``pages_max``: unless the WAL is truncated, verify only this many pages from the start, and the last page, which
        shows whether the database or this file is truncated.
        """
        with open_checked(self.path) as file:
            header = self._newest_header(file.read(_CHECKSUMS_OFFSET))
        lost = wal.salts == header.salts and wal.frames < header.frames
        skipped = set() if lost else _superseded_pages(self._valid_frame_headers(wal.frames), header.pages)
        skipped.add(LOCK_PAGE)
        if lost or pages_max is None or pages_max >= header.pages:
            self._verify_range(1, header.pages, skipped)
        else:
            self._verify_range(1, pages_max, skipped)
            self._verify_range(header.pages, header.pages, skipped)
        return not lost

    def verify_first_page(self) -> None:
        """Raise CorruptData if the page with SQLite's header has a checksum and does not match it. This drops SQLite's
        locks, so this process must not go on using the database."""
        try:
            if self.has_no_checkpointed_pages():
                return
        except OSError, CorruptData:  # a newer release may store its checksums differently
            return
        self._verify_range(1, 1, skipped=_superseded_pages(self._written_frame_headers(), 1))

    def _verify_range(self, start: int, last: int, skipped: set[int]) -> None:
        for first, found in self._compute_checksums(start, last):
            stored = self.read(first, len(found))
            for page, (checksum, expected) in enumerate(zip(found, stored, strict=True), first):
                if checksum != expected and page not in skipped:
                    raise CorruptData(
                        f"{self._database}: page {page}, at offset {(page - 1) * PAGE_BYTES}, is corrupt: it does not "
                        f"match the checksum at offset {_checksum_offset(page)} of {self.path.name}"
                    )

    def verify_online(self, fd: int, first: int, count: int) -> int:
        """Verify up to ``count`` pages of an open database, starting at page ``first``, and return the number verified.

        Successive calls from page 1 on bypass the page cache. No checkpoint may run meanwhile. ``fd``: an open
        descriptor of the database, because opening and closing one here would drop SQLite's locks. Raises CorruptData
        with file and offset.
        """
        with open_checked(self.path) as file:
            if first == 1:
                portability.drop_page_cache(file.fileno())
            count = min(count, self._newest_header(file.read(_CHECKSUMS_OFFSET)).pages - first + 1)
            if count <= 0:
                return 0
            sums = _read_checksums(file, first, count)
        block = _read_uncached(self._database, fd, (first - 1) * PAGE_BYTES, count * PAGE_BYTES)
        mismatched = [
            first + at
            for at in range(count)
            if page_checksum(first + at, block[at * PAGE_BYTES : (at + 1) * PAGE_BYTES]) != sums[at]
        ]
        # After a checkpoint that a reader cut short, some pages are newer than their checksums, but still in the WAL.
        corrupt = set(mismatched) - {LOCK_PAGE}
        if corrupt:
            corrupt -= _superseded_pages(self._written_frame_headers(), max(corrupt))
        if corrupt:
            page = min(corrupt)
            raise CorruptPage.at_offset(self._database, page, (page - 1) * PAGE_BYTES)
        return count

    def correct_bit_flips(self, fd: int) -> list[int]:
        """Durably correct every page that has a single flipped bit, and return their numbers. Raises CorruptData at the
        first page with other corruption. ``fd``: as for ``verify_online``, but writable.

        A page's CRC32C locates one flipped bit, and never mistakes two for one. It mistakes arbitrary corruption for
        one flipped bit once in 130,000 cases, so a copy from another member is preferable.
        """
        corrected, first = list[int](), 1
        while True:
            try:
                if not self.verify_online(fd, first, _PAGES_PER_READ):
                    return corrected
                first += _PAGES_PER_READ
            except CorruptPage as corruption:
                if corruption.page in corrected or not self._correct_page(fd, corruption.page):
                    raise
                corrected.append(corruption.page)

    def _correct_page(self, fd: int, page: int) -> bool:
        with open_checked(self.path) as file:
            header, (stored,) = self._newest_header(file.read(_CHECKSUMS_OFFSET)), _read_checksums(file, page, 1)
        offset = (page - 1) * PAGE_BYTES
        data = _read_uncached(self._database, fd, offset, PAGE_BYTES)
        if ((found := page_checksum(page, data)) ^ stored).bit_count() == 1:  # the bit is in the checksum
            self._write_checksums_and_header(header, [(page, _CHECKSUM.pack(found))])
            return True
        flip = find_flipped_bit(page, data, stored)
        if flip is None:
            return False
        with fsync.guard_write(self._database):
            os.pwrite(fd, flip.correct_byte, offset + flip.offset)
        fsync.sync_data(fd, self._database)
        return True

    def load(self) -> array[int]:
        """Return the checksums of all pages. Raises CorruptData."""
        with open_checked(self.path) as file:
            checksums = array("I", [0]) * self._newest_header(file.read(_CHECKSUMS_OFFSET)).pages
            file.readinto(checksums)  # the rest stays 0; see ``_read_checksums``
        if sys.byteorder == "big":
            checksums.byteswap()
        return checksums

    def read(self, first: int, count: int) -> tuple[int, ...]:
        with open_checked(self.path) as file:
            return _read_checksums(file, first, count)

    def _written_frame_headers(self) -> Iterator[tuple[int, int]]:
        """Yield the ``FRAME_HEADER`` of each frame that was written since the WAL was last reused."""
        with suppress(FileNotFoundError), open_checked(sidecar_path(self._database, "-wal")) as file:
            salts = file.read(WAL_HEADER_BYTES)[_WAL_SALTS]
            while len(frame := file.read(FRAME_HEADER.size)) == FRAME_HEADER.size and frame[_FRAME_SALTS] == salts:
                yield FRAME_HEADER.unpack(frame)
                file.seek(PAGE_BYTES, os.SEEK_CUR)

    def create(self) -> None:
        """Create the checksum file for the database in its current state; the database need not exist yet. The WAL must
        be empty, and this process must have no open connection."""
        pages = self._database.stat().st_size // PAGE_BYTES if self._database.exists() else 0
        sums = b"".join(_encode_checksums(found) for _, found in self._compute_checksums(1, pages))
        fsync.write_durably(self.path, _encode_new_headers(pages) + sums)

    def create_without_checksums(self, pages: int) -> None:
        """Create the checksum file for a database of ``pages`` pages that does not exist yet; see ``store``."""
        fsync.write_durably(self.path, _encode_new_headers(pages))

    def store(self, first: int, data: bytes) -> None:
        """Write the checksums of the pages in ``data``, which start at page ``first``, without an fsync. Only for a
        database that is not in use."""
        with self.path.open("r+b") as file:
            sums = _encode_checksums(_checksums_of_pages(first, data, len(data) // PAGE_BYTES))
            fsync.write_all(file.fileno(), sums, _checksum_offset(first))

    def reserve(self, pages: int) -> None:
        """Extend the file to hold ``pages`` checksums. Raises OSError, changing nothing, if the disk is full, and
        UnreadableData for a block that a checkpoint would fail to update."""
        fd = os.open(self.path, os.O_RDWR)
        try:
            size, needed = os.fstat(fd).st_size, _CHECKSUMS_OFFSET + pages * _CHECKSUM.size
            for offset in (0, min(size, needed) - 1):  # the blocks that are written in part
                read_at(self.path, fd, 1, max(offset, 0))
            if size < needed:
                with fsync.guard_write(self.path):
                    os.pwrite(fd, bytes(needed - size), size)
        finally:
            os.close(fd)

    def record_checkpoint(self, wal: WalState, checksums: array[int], changed: Iterable[int]) -> None:
        """Durably store the ``checksums`` of all pages, of which only the pages in the WAL have ``changed``. These must
        include the pages from earlier checkpoints of the same WAL, because a crash may have preserved the earlier
        header but not its checksums."""
        with open_checked(self.path) as file:
            old = self._newest_header(file.read(_CHECKSUMS_OFFSET))
        header = _ChecksumFileHeader(old.generation + 1, wal.salts, wal.frames, len(checksums))
        self._write_checksums_and_header(header, _encode_changed_blocks(checksums, changed))

    def _newest_header(self, raw: bytes) -> _ChecksumFileHeader:
        """Return the newer of the two headers. Both must be valid, because a crash never tears a single sector."""
        return max(self._decode_header(raw, at) for at in (0, _HEADER_SLOT_BYTES))

    def _decode_header(self, raw: bytes, at: int) -> _ChecksumFileHeader:
        part = raw[at : at + _HEADER.size]
        if len(part) == _HEADER.size:
            header = _ChecksumFileHeader(*_HEADER.unpack(part)[1:-1])
            if _encode_header(header) == part:
                return header
        raise CorruptData(f"{self.path} is corrupt at offset {at}")

    def _write_checksums_and_header(self, header: _ChecksumFileHeader, runs: Iterable[tuple[int, bytes]]) -> None:
        fd = os.open(self.path, os.O_RDWR)
        try:
            # A crash may persist only part of this write. The WAL still has every affected page.
            with fsync.guard_write(self.path):
                for first, run in runs:
                    os.pwrite(fd, run, _checksum_offset(first))
                os.pwrite(fd, _encode_header(header), header.generation % 2 * _HEADER_SLOT_BYTES)
            fsync.sync_data(fd, self.path)
        finally:
            os.close(fd)

    def _valid_frame_headers(self, frames: int) -> Iterator[tuple[int, int]]:
        """Yield the ``FRAME_HEADER`` of each of the first ``frames`` of the WAL."""
        if not frames:
            return
        wal = sidecar_path(self._database, "-wal")
        with open_checked(wal) as file:
            for first in range(0, frames, FRAMES_PER_READ):
                size = min(FRAMES_PER_READ, frames - first) * FRAME_BYTES
                block = read_at(wal, file.fileno(), size, WAL_HEADER_BYTES + first * FRAME_BYTES)
                yield from _WHOLE_FRAME.iter_unpack(block)

    def _compute_checksums(self, start: int, last: int) -> Iterator[tuple[int, list[int]]]:
        """Yield (first page, checksums) in batches for the pages from ``start`` to ``last`` of the database file."""
        if last < start:
            return
        with open_checked(self._database) as file:
            file.seek((start - 1) * PAGE_BYTES)
            for first in range(start, last + 1, _PAGES_PER_READ):
                count = min(_PAGES_PER_READ, last + 1 - first)
                yield first, _checksums_of_pages(first, file.read(count * PAGE_BYTES), count)


def _checksums_of_pages(first: int, data: bytes, count: int) -> list[int]:
    """Return the checksums of ``count`` consecutive pages. Those past the end of ``data`` are empty."""
    return [page_checksum(first + at, data[at * PAGE_BYTES : (at + 1) * PAGE_BYTES]) for at in range(count)]


def _encode_checksums(checksums: list[int]) -> bytes:
    return struct.pack(f"<{len(checksums)}I", *checksums)


def _checksum_offset(page: int) -> int:
    return _CHECKSUMS_OFFSET + (page - 1) * _CHECKSUM.size


def _encode_new_headers(pages: int) -> bytes:
    headers = (_EMPTY_HEADER._replace(generation=generation, pages=pages) for generation in (0, 1))
    slots = b"".join(_encode_header(header).ljust(_HEADER_SLOT_BYTES, b"\0") for header in headers)
    return slots.ljust(_CHECKSUMS_OFFSET, b"\0")


def _superseded_pages(frame_headers: Iterable[tuple[int, int]], last_page: int) -> set[int]:
    """Return the pages that a checkpoint may have overwritten or cut off before it stored their checksums: those in the
    WAL, and those up to ``last_page`` that one of its commits removed from the end of the database."""
    pages = set()
    remaining = last_page
    for page, database_pages in frame_headers:
        pages.add(page)
        if database_pages:
            remaining = min(remaining, database_pages)
    return pages.union(range(remaining + 1, last_page + 1))


def _encode_header(header: _ChecksumFileHeader) -> bytes:
    head = _HEADER.pack(_MAGIC, *header, 0)[: -_CHECKSUM.size]
    return head + _CHECKSUM.pack(google_crc32c.value(head))


def region_of_page(page: int) -> int:
    """A hard disk needs about one seek for all pages of a region."""
    return (page - 1) * PAGE_BYTES // limits.STATE_REGION_BYTES


def page_checksum(page: int, data: bytes) -> int:
    """Return the CRC32C of a page combined with its number, so that a misplaced page is detected too."""
    return int(google_crc32c.value(data)) ^ page


def find_flipped_bit(page: int, data: bytes, checksum: int) -> FlippedBit | None:
    """Return the bit whose flip explains why a page does not have this ``checksum``, or None if no single bit does."""
    candidate = bytearray(data)
    for at, bit in product(range(len(data)), range(8)):
        candidate[at] ^= 1 << bit
        if page_checksum(page, bytes(candidate)) == checksum:
            return FlippedBit(at, bytes([candidate[at]]))
        candidate[at] ^= 1 << bit
    return None


def _read_checksums(file: BinaryIO, first: int, count: int) -> tuple[int, ...]:
    """Return the checksums of ``count`` pages from ``first`` on. Those past the end of the file read as 0: a crash may
    have preserved the header but not the file's new length, and the WAL still has these pages."""
    file.seek(_checksum_offset(first))
    return struct.unpack(f"<{count}I", file.read(count * _CHECKSUM.size).ljust(count * _CHECKSUM.size, b"\0"))


def read_stored_checksum(fd: int, page: int, pread: Callable[[int, int, int], bytes]) -> int:
    """Return the checksum of a page from the open checksum file; 0 past its end. Raises OSError."""
    return int.from_bytes(pread(fd, _CHECKSUM.size, _checksum_offset(page)), "little")


def _read_uncached(path: Path, fd: int, offset: int, size: int) -> bytes:
    """A folio that begins before ``offset`` stays cached: the preceding call has just read it from the disk."""
    portability.drop_page_cache(fd, offset, round_up_to_folio(offset + size) - offset)
    return read_at(path, fd, size, offset)


def _encode_changed_blocks(checksums: array[int], changed: Iterable[int]) -> Iterator[tuple[int, bytes]]:
    """Yield (first page, encoded checksums) for each block of the file that covers a ``changed`` page. The kernel
    writes whole blocks anyway, and this takes far fewer system calls than writing each checksum."""
    for number in sorted({(page - 1) // _CHECKSUMS_PER_BLOCK for page in changed}):
        start = number * _CHECKSUMS_PER_BLOCK
        block = checksums[start : start + _CHECKSUMS_PER_BLOCK]
        if sys.byteorder == "big":
            block.byteswap()
        yield start + 1, block.tobytes()
