"""Overwrites the unused space in the database file, in place.

``secure_delete`` clears a deleted row, but not the copies that SQLite leaves behind when it moves rows between pages,
nor rows that older releases deleted without it. VACUUM would need free space for a full copy. This module therefore
clears free pages and the unused parts of B-tree pages itself (https://www.sqlite.org/fileformat2.html).

Each range is cleared sector by sector, ending with four bytes that preserve the CRC32C. A page's stored checksum thus
stays valid no matter which of its sectors reach the disk, and a crash needs no recovery.
"""

import struct
from array import array
from collections.abc import Callable, Iterator
from itertools import groupby
from pathlib import Path
from typing import Final

import google_crc32c

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import read_at
from raftfs.server.state.storage.page_checksums import (
    LOCK_PAGE,
    PAGE_BYTES,
    CorruptPage,
    PageChecksums,
    page_checksum,
    region_of_page,
)

_SECTOR_BYTES: Final = 512
_CRC_BYTES: Final = 4
_FILE_HEADER: Final = struct.Struct(">20xB7xII16xI")  # reserved bytes, pages, first free-list trunk, largest root page
_FILE_HEADER_BYTES: Final = 100
_TREE_HEADER: Final = struct.Struct(">BHHH")  # type, first free block, number of cells, offset of the cells
_TREE_HEADER_BYTES: Final = {2: 12, 5: 12, 10: 8, 13: 8}  # by type
_FREE_BLOCK: Final = struct.Struct(">HH")  # next block, size
_TRUNK: Final = struct.Struct(">II")  # next trunk, number of leaves
_MAP_ENTRY_BYTES: Final = 5
_ROOT, _FREE, _TREE = 1, 2, 5  # kinds of pages in a pointer map
_COMPARED_PAGES: Final = 65536


class PageWiper:
    """Wipes the database that is open as ``fd``, skipping pages that have not changed since they were last wiped."""

    def __init__(self, database: Path, fd: int) -> None:
        self._database, self._fd = database, fd
        self._wiped_checksums = array("I")  # per page, as of its last wipe

    def step(self, last: int | None, regions_max: int, is_overdue: Callable[[], bool]) -> int:
        """Durably wipe a bounded number of pages, downwards from page ``last`` (None: from the end), because SQLite
        moves pages towards the start. Return the page at which to resume, or 0 when done. The write-ahead log must be
        empty, and the writer must drop its page cache afterwards. Raises CorruptData or OSError.
        ``regions_max`` limits the seeks, and ``is_overdue`` the time that they take on a busy disk."""
        file = _DatabaseFile(self._database, self._fd)
        last = file.pages if last is None else min(last, file.pages)
        first = max(1, last - _COMPARED_PAGES + 1)
        sums = PageChecksums(self._database).read(first, last - first + 1)
        self._wiped_checksums.extend([0] * (last - len(self._wiped_checksums)))
        changed = [page for page in range(last, first - 1, -1) if sums[page - first] != self._wiped_checksums[page - 1]]
        wiped: list[int] = []
        needs_sync = False
        for number, (_, region) in enumerate(groupby(changed[: limits.WIPE_STEP_PAGES_MAX], region_of_page), start=1):
            for page in sorted(region):  # a disk reads faster forwards
                needs_sync |= file.wipe_page(page)
                wiped.append(page)
            if number >= regions_max or is_overdue():
                break
        if needs_sync:
            fsync.sync_data(self._fd, self._database)
        for page in wiped:
            self._wiped_checksums[page - 1] = sums[page - first]
        if len(wiped) < len(changed):
            return min(wiped) - 1
        return first - 1


class _DatabaseFile:
    """Raw page access to the database file. Valid for one wiping step, during which SQLite does not write to it."""

    def __init__(self, database: Path, fd: int) -> None:
        self._database, self._fd, self._sums = database, fd, PageChecksums(database)
        reserved, self.pages, self._first_trunk, largest_root = _FILE_HEADER.unpack_from(self._read_verified_page(1))
        assert largest_root, "every state database has pointer maps, for incremental vacuum"
        self._usable_bytes = PAGE_BYTES - reserved
        self._pointer_map = (0, b"")  # the one read last, with its page number
        self._trunks: dict[int, int] | None = None

    def wipe_page(self, page: int) -> bool:
        """Clear the unused parts of a page. Return False if they were already clear."""
        kind = self._page_kind(page)
        if kind not in (_ROOT, _TREE, _FREE):
            return False
        data = self._read_verified_page(page)
        cleared = bytearray(data)
        for start, stop in (
            self._unused_ranges_of_free_page(page) if kind == _FREE else self._unused_ranges_of_btree_page(page, data)
        ):
            _clear_preserving_crc(cleared, start, stop)
        if cleared == data:
            return False
        assert page_checksum(page, bytes(cleared)) == page_checksum(page, data)
        with fsync.guard_write(self._database):
            fsync.write_all(self._fd, bytes(cleared), (page - 1) * PAGE_BYTES)
        return True

    def _read_verified_page(self, page: int) -> bytes:
        """Read a page and verify its checksum: corruption must not make used bytes look unused."""
        offset = (page - 1) * PAGE_BYTES
        data = read_at(self._database, self._fd, PAGE_BYTES, offset)
        if page_checksum(page, data) != self._sums.read(page, 1)[0]:
            raise CorruptPage.at_offset(self._database, page, offset)
        return data

    def _page_kind(self, page: int) -> int | None:
        """Return the kind of a page according to its pointer map; None for pages that have no entry."""
        if page == 1:
            return _ROOT
        span = self._usable_bytes // _MAP_ENTRY_BYTES + 1
        number = (page - 2) // span * span + 2
        number += number == LOCK_PAGE
        if page <= number or page == LOCK_PAGE:
            return None
        if self._pointer_map[0] != number:
            self._pointer_map = number, self._read_verified_page(number)
        return int(self._pointer_map[1][(page - number - 1) * _MAP_ENTRY_BYTES])

    def _unused_ranges_of_free_page(self, page: int) -> Iterator[tuple[int, int]]:
        if self._trunks is None:
            self._trunks, trunk = {}, self._first_trunk
            while trunk:
                following, leaves = _TRUNK.unpack_from(self._read_verified_page(trunk))
                self._trunks[trunk], trunk = _TRUNK.size + 4 * leaves, following
        yield self._trunks.get(page, 0), self._usable_bytes

    def _unused_ranges_of_btree_page(self, page: int, data: bytes) -> Iterator[tuple[int, int]]:
        header = _FILE_HEADER_BYTES if page == 1 else 0
        kind, block, cells, cells_start = _TREE_HEADER.unpack_from(data, header)
        yield header + _TREE_HEADER_BYTES[kind] + 2 * cells, cells_start
        while block:
            following, size = _FREE_BLOCK.unpack_from(data, block)
            yield block + _FREE_BLOCK.size, block + size
            block = following


def _clear_preserving_crc(page: bytearray, start: int, stop: int) -> None:
    """Overwrite the bytes [start, stop) without changing the CRC32C of any sector."""
    if page.count(0, start, stop) >= stop - start:
        return
    for sector in range(start - start % _SECTOR_BYTES, stop, _SECTOR_BYTES):
        first, end = max(start, sector), min(stop, sector + _SECTOR_BYTES) - _CRC_BYTES
        if first < end:
            # The CRC register is XORed with the next four bytes, so they can compensate for the cleared bytes.
            zeros = bytes(end - first)
            difference = google_crc32c.value(bytes(page[first:end])) ^ google_crc32c.value(zeros)
            last = int.from_bytes(page[end : end + _CRC_BYTES], "little") ^ difference
            page[first : end + _CRC_BYTES] = zeros + last.to_bytes(_CRC_BYTES, "little")
