"""Checksums of the database's pages, in a file beside it. SQLite has none, and would return damaged data.

In WAL mode, the database's file changes only at checkpoints, when pages are copied into it from the write-ahead log
(here: the log). After each checkpoint that copied the whole log, the checksums of these pages are written, durably,
before the log may be used again. So when the database is opened, each page either has its stored checksum, or there is
a newer copy in the log, whose frames have checksums that SQLite checks. Any other page is damaged, and is reported with
its offset.

The file has two headers, which are written in turn, and then four bytes for each page. A header says which log (by its
two salts), and which of its frames, the checksums include. If the log ends before the last of these frames, it has lost
its end. SQLite would then return old pages from it together with newer ones of the database. But the database has all
pages of that log, so the log can be deleted.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from itertools import groupby, product
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import google_crc32c

from raftfs.disk import fsync, portability
from raftfs.errors import CorruptData

PAGE_BYTES: Final = 4096
LOCK_PAGE: Final = 2**30 // PAGE_BYTES + 1
"""SQLite never writes this page, as it locks bytes of it. So it is in no log, and gets no checksum."""
_HEADER: Final = struct.Struct("<8sQ8sIII")  # magic, generation, salts, frames, pages, crc of the fields before it
_MAGIC: Final = b"RFSPAGE1"
_SLOT_BYTES: Final = 512
_SUMS_AT: Final = 4096
_SUM: Final = struct.Struct("<I")

# https://www.sqlite.org/walformat.html and https://www.sqlite.org/fileformat2.html#the_write_ahead_log
_LOG_HEADER_BYTES: Final = 32
_FRAME: Final = struct.Struct(">II16x")  # page, size of the database in pages if a transaction ends here
_FRAME_BYTES: Final = _FRAME.size + PAGE_BYTES
_WHOLE_FRAME: Final = struct.Struct(f"{_FRAME.format}{PAGE_BYTES}x")
_READ_FRAMES: Final = 24  # a larger buffer would be new memory each time
_FRAME_SALTS: Final = slice(8, 16)
_SALTS: Final = slice(16, 24)
_INDEX_FRAMES: Final = struct.Struct("=I")
_INDEX_FRAMES_AT: Final = 16
_INDEX_SALTS: Final = slice(32, 40)
_INDEX_HEADER_BYTES: Final = 48
_READ_PAGES: Final = 256


class PageDamaged(CorruptData):
    """A page of the database in use does not have its checksum."""

    page = 0


class Log(NamedTuple):
    """The write-ahead log as SQLite has opened it. ``salts`` identify it; ``frames``: how many complete ones it has."""

    salts: bytes
    frames: int


class _Header(NamedTuple):
    """The header of the file with the checksums. ``generation`` counts the writes. The checksums are those of ``pages``
    pages, and include the first ``frames`` of the log with these ``salts``."""

    generation: int
    salts: bytes
    frames: int
    pages: int


_NONE: Final = _Header(0, bytes(8), 0, 0)


def beside(database: Path, suffix: str) -> Path:
    """Return the path of a file that belongs to the database. ``suffix``: "-wal", "-shm" or "-sums"."""
    return database.with_name(database.name + suffix)


def read_log(database: Path) -> Log:
    """Return how much of the log SQLite accepted when it opened it. A connection has to be in a read transaction."""
    log = beside(database, "-wal")
    if not log.exists() or log.stat().st_size == 0:
        return Log(b"", 0)
    index = beside(database, "-shm").read_bytes()[:_INDEX_HEADER_BYTES]
    if len(index) < _INDEX_HEADER_BYTES:
        raise RuntimeError(f"{log} has no index")
    return Log(index[_INDEX_SALTS], _INDEX_FRAMES.unpack_from(index, _INDEX_FRAMES_AT)[0])


class PageSums:
    """The checksums of one database. All methods block; only one thread may write."""

    def __init__(self, database: Path) -> None:
        self._database = database
        self.path = beside(database, "-sums")

    def is_empty(self) -> bool:
        """Return True if no page was copied into the database yet, so that its file may not even be valid. Raises
        CorruptData."""
        with self.path.open("rb") as file:
            return self._header(file.read(_SUMS_AT)).pages == 0

    def check(self, log: Log) -> bool:
        """Read the whole database and compare its pages with their checksums. Return False if the log has lost its end
        and has to be deleted; the database has all its pages. Raises CorruptData with file and offset. No connection of
        this process may be open."""
        with self.path.open("rb") as file:
            header = self._header(file.read(_SUMS_AT))
            sums = _read_sums(file, 1, header.pages)
        lost = log.salts == header.salts and log.frames < header.frames
        newer = set() if lost else self._scan_log(log.frames)[0].keys()
        for page, data in self._pages(header.pages):
            if page not in newer and page != LOCK_PAGE and page_checksum(page, data) != sums[page - 1]:
                raise CorruptData(
                    f"{self._database}: page {page}, at offset {(page - 1) * PAGE_BYTES}, is corrupt: it does not "
                    f"match the checksum at offset {_SUMS_AT + (page - 1) * _SUM.size} of {self.path.name}"
                )
        return not lost

    def verify(self, fd: int, first: int, count: int) -> int:
        """Compare ``count`` pages of a database in use with their checksums, from page ``first`` on. Return how many
        there were.

        They are read from the disk, not from the page cache. The log must not be copied meanwhile. ``fd``: an open
        descriptor of the database; to open and close one here would drop SQLite's locks. Raises CorruptData with file
        and offset.
        """
        with self.path.open("rb") as file:
            count = min(count, self._header(file.read(_SUMS_AT)).pages - first + 1)
            if count <= 0:
                return 0
            sums = _read_sums(file, first, count)
        block = _read_disk(self._database, fd, (first - 1) * PAGE_BYTES, count * PAGE_BYTES)
        odd = [
            first + at
            for at in range(count)
            if page_checksum(first + at, block[at * PAGE_BYTES : (at + 1) * PAGE_BYTES]) != sums[at]
        ]
        # If a reader kept a part of the log from being copied, pages are newer than their checksums, and in the log.
        if damaged := set(odd) - {LOCK_PAGE} - (self._logged() if odd else set()):
            page = min(damaged)
            error = PageDamaged(f"{self._database}: page {page}, at offset {(page - 1) * PAGE_BYTES}, is corrupt")
            error.page = page
            raise error
        return count

    def correct(self, fd: int) -> list[int]:
        """Correct every page in which a single bit has flipped, durably, and return these pages. Raises CorruptData at
        the first page with other damage. ``fd``: as for ``verify``, but writable.

        A CRC32C over a page locates one flipped bit, and never mistakes two for one. It mistakes arbitrary damage for
        one flipped bit once in 130,000 cases, so a copy from another member is preferable.
        """
        corrected, first = list[int](), 1
        while True:
            try:
                if not self.verify(fd, first, _READ_PAGES):
                    return corrected
                first += _READ_PAGES
            except PageDamaged as damage:
                if damage.page in corrected or not self._correct_page(fd, damage.page):
                    raise
                corrected.append(damage.page)

    def _correct_page(self, fd: int, page: int) -> bool:
        with self.path.open("rb") as file:
            header, (stored,) = self._header(file.read(_SUMS_AT)), _read_sums(file, page, 1)
        offset = (page - 1) * PAGE_BYTES
        data = bytearray(_read_disk(self._database, fd, offset, PAGE_BYTES))
        if ((found := page_checksum(page, bytes(data))) ^ stored).bit_count() == 1:  # the bit is in the checksum
            self._write(header, {page: found})
            return True
        for at, bit in product(range(len(data)), range(8)):
            data[at] ^= 1 << bit
            if page_checksum(page, bytes(data)) == stored:
                with fsync.writing(self._database):
                    os.pwrite(fd, data[at : at + 1], offset + at)
                fsync.sync_data(fd, self._database)
                return True
            data[at] ^= 1 << bit
        return False

    def read(self, first: int, count: int) -> tuple[int, ...]:
        """Return the stored checksums of ``count`` pages, from page ``first`` on."""
        with self.path.open("rb") as file:
            return _read_sums(file, first, count)

    def _logged(self) -> set[int]:
        """Return the numbers of all pages that are in the log now."""
        pages = set()
        with suppress(FileNotFoundError), beside(self._database, "-wal").open("rb") as file:
            salts = file.read(_LOG_HEADER_BYTES)[_SALTS]
            while len(frame := file.read(_FRAME.size)) == _FRAME.size and frame[_FRAME_SALTS] == salts:
                pages.add(_FRAME.unpack(frame)[0])
                file.seek(PAGE_BYTES, os.SEEK_CUR)
        return pages

    def begin(self) -> None:
        """Create the file with the checksums of the database as it is now, which may not exist yet. Its log must be
        empty, and no connection of this process may be open."""
        pages = self._database.stat().st_size // PAGE_BYTES if self._database.exists() else 0
        sums = b"".join(_SUM.pack(page_checksum(page, data)) for page, data in self._pages(pages))
        head = b"".join(_encode(_NONE._replace(generation=n, pages=pages)).ljust(_SLOT_BYTES, b"\0") for n in (0, 1))
        fsync.write_durably(self.path, head.ljust(_SUMS_AT, b"\0") + sums)

    def reserve(self, pages: int) -> None:
        """Extend the file for the checksums of ``pages`` pages. Raises OSError if the disk has no room; nothing has
        changed then."""
        fd = os.open(self.path, os.O_RDWR)
        try:
            size, needed = os.fstat(fd).st_size, _SUMS_AT + pages * _SUM.size
            if size < needed:
                with fsync.writing(self.path):
                    os.pwrite(fd, bytes(needed - size), size)
        finally:
            os.close(fd)

    def record(self, frames: int) -> None:
        """Store the checksums of the pages in the first ``frames`` of the log, all of which were copied into the
        database; durable on return. The log must not be used again before that.

        Pages whose checksums were stored after an earlier checkpoint of the same log are included again: a crash may
        have kept the header of that time, but not the checksums.
        """
        with beside(self._database, "-wal").open("rb") as file:
            salts = file.read(_LOG_HEADER_BYTES)[_SALTS]
        with self.path.open("rb") as file:
            old = self._header(file.read(_SUMS_AT))
        newest, pages = self._scan_log(frames)
        with beside(self._database, "-wal").open("rb", buffering=0) as file:
            sums = {page: page_checksum(page, os.pread(file.fileno(), PAGE_BYTES, at)) for page, at in newest.items()}
        self._write(_Header(old.generation + 1, salts, frames, pages or old.pages), sums)

    def _header(self, raw: bytes) -> _Header:
        """Return the newer of the two headers. Both must be valid, as a crash damages no single sector."""
        return max(self._slot(raw, at) for at in (0, _SLOT_BYTES))

    def _slot(self, raw: bytes, at: int) -> _Header:
        part = raw[at : at + _HEADER.size]
        if len(part) == _HEADER.size:
            header = _Header(*_HEADER.unpack(part)[1:-1])
            if _encode(header) == part:
                return header
        raise CorruptData(f"{self.path} is corrupt at offset {at}")

    def _write(self, header: _Header, sums: dict[int, int]) -> None:
        fd = os.open(self.path, os.O_RDWR)
        try:
            # A crash may leave only a part of this on the disk. The log still has every page that is concerned.
            with fsync.writing(self.path):
                for first, run in _runs(sums):
                    os.pwrite(fd, run, _SUMS_AT + (first - 1) * _SUM.size)
                os.pwrite(fd, _encode(header), header.generation % 2 * _SLOT_BYTES)
            fsync.sync_data(fd, self.path)
        finally:
            os.close(fd)

    def _scan_log(self, frames: int) -> tuple[dict[int, int], int]:
        """Return the pages in the log's first ``frames``, with the offset of the newest copy of each, and the size of
        the database in pages after them (0 if no transaction ends there)."""
        newest, pages = dict[int, int](), 0
        if not frames:
            return newest, pages
        with beside(self._database, "-wal").open("rb", buffering=0) as file:
            at = _LOG_HEADER_BYTES
            for first in range(0, frames, _READ_FRAMES):
                block = os.pread(file.fileno(), min(_READ_FRAMES, frames - first) * _FRAME_BYTES, at)
                for page, size in _WHOLE_FRAME.iter_unpack(block):
                    newest[page] = at + _FRAME.size
                    pages = size or pages
                    at += _FRAME_BYTES
        return newest, pages

    def _pages(self, pages: int) -> Iterator[tuple[int, bytes]]:
        """Yield number and bytes of the first ``pages`` pages of the database; those after its end are empty."""
        if not pages:
            return
        with self._database.open("rb") as file:
            for first in range(0, pages, _READ_PAGES):
                block = file.read(min(_READ_PAGES, pages - first) * PAGE_BYTES)
                for at in range(min(_READ_PAGES, pages - first)):
                    yield first + at + 1, block[at * PAGE_BYTES : (at + 1) * PAGE_BYTES]


def _encode(header: _Header) -> bytes:
    head = _HEADER.pack(_MAGIC, *header, 0)[: -_SUM.size]
    return head + _SUM.pack(google_crc32c.value(head))


def page_checksum(page: int, data: bytes) -> int:
    """Return the CRC32C of a page, combined with its number, so that a page in the wrong place is noticed, too."""
    return int(google_crc32c.value(data)) ^ page


def _read_sums(file: BinaryIO, first: int, count: int) -> tuple[int, ...]:
    """Return the checksums of ``count`` pages from ``first`` on. Those after the file's end count as 0: a crash may
    have kept the header, but not the longer file; the log has these pages."""
    file.seek(_SUMS_AT + (first - 1) * _SUM.size)
    return struct.unpack(f"<{count}I", file.read(count * _SUM.size).ljust(count * _SUM.size, b"\0"))


def _read_disk(path: Path, fd: int, offset: int, size: int) -> bytes:
    portability.forget_pages(fd, offset, size)
    with fsync.reading(path, offset):
        return os.pread(fd, size, offset)


def _runs(sums: dict[int, int]) -> Iterator[tuple[int, bytes]]:
    """Yield the checksums in runs of adjacent pages: the first page of each, and its encoded checksums."""
    for _, group in groupby(enumerate(sorted(sums)), key=lambda place: place[1] - place[0]):
        pages = [page for _, page in group]
        yield pages[0], b"".join(_SUM.pack(sums[page]) for page in pages)
