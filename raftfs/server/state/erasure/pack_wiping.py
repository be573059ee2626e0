"""Overwrites the dead bytes of packs with zeros, in place, which needs no free space and moves no live content.

All unreferenced bytes are wiped, not only those of forgotten versions, because a content may have left copies behind
when it was moved, repaired or converted to a chunk. A dead range stays dead: bytes are only appended to the newest
pack, which is never truncated.
"""

import json
import os
import sqlite3
from array import array
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import BLOCK_BYTES, UnreadableData, block_start, is_unreadable, read_at
from raftfs.server.state.storage.packs import PACK_NUMBER_SQL, PackLocation, PackReader, padded_record_size

WIPE_STEP_BYTES_MAX: Final = 4 * 1024 * 1024  # bytes of a pack per step

_OFFSET_BITS: Final = 32
_SELECT_LOCATIONS: Final = (
    f"SELECT data FROM content WHERE id > ? AND id <= ? AND typeof(data) = 'integer'"
    f" AND {PACK_NUMBER_SQL} IN (SELECT value FROM json_each(?))"
)


class _LiveRanges:
    """The referenced ranges of a pack. Adjacent ranges are merged, so memory use grows with the number of gaps."""

    def __init__(self, size: int, live: int) -> None:
        self.size, self.live = size, live
        self._ranges = array("Q")  # start and stop packed into one integer

    def add(self, start: int, stop: int) -> None:
        if self._ranges and self._ranges[-1] % 2**_OFFSET_BITS == start:
            self._ranges[-1] += stop - start
        else:
            self._ranges.append(start << _OFFSET_BITS | stop)

    def dead_ranges(self) -> Iterator[tuple[int, int]]:
        """Yield (start, stop) of the pack's unreferenced ranges, split so that each can be wiped in one step."""
        at = 0
        for packed in (*sorted(self._ranges), self.size << _OFFSET_BITS):
            start, stop = divmod(packed, 2**_OFFSET_BITS)
            end = min(start, self.size)
            for first in range(at, end, WIPE_STEP_BYTES_MAX):
                yield first, min(first + WIPE_STEP_BYTES_MAX, end)
            at = max(at, stop)


class PackWiper:
    """Wipes the packs of one database. Both generators yield after each bounded step, and log entries may be applied
    between steps. Packs that have not changed since they were wiped are skipped."""

    def __init__(self, db: sqlite3.Connection, packs: PackReader) -> None:
        self._db, self._packs = db, packs
        self._wiped: dict[int, tuple[int, int]] = {}  # number → size and live bytes when it was wiped
        self._to_wipe: dict[int, _LiveRanges] = {}

    def scan(self) -> Iterator[None]:
        """Find the unreferenced ranges of each pack. Skip unsynced tails, whose checksums wiping would break."""
        rows = self._db.execute("SELECT number, synced, live FROM pack WHERE live != size").fetchall()
        self._to_wipe = {number: _LiveRanges(*rest) for number, *rest in rows if self._wiped.get(number) != tuple(rest)}
        self._wiped = {number: self._wiped[number] for number, _, _ in rows if number in self._wiped}
        after, last = 0, self._db.execute("SELECT last_content FROM meta").fetchone()[0]
        while self._to_wipe and after < last:
            query = "SELECT id FROM content WHERE id > ? ORDER BY id LIMIT 1 OFFSET ?"
            (stop,) = self._db.execute(query, (after, limits.ERASURE_SCAN_ROWS)).fetchone() or (last,)
            for (stored,) in self._db.execute(
                _SELECT_LOCATIONS, (after, stop, json.dumps([*self._to_wipe]))
            ).fetchall():
                number, offset, length = PackLocation.decode(stored)
                self._to_wipe[number].add(offset, offset + padded_record_size(length))
            after = stop
            yield

    def wipe(self) -> Iterator[None]:
        """Overwrite the ranges that ``scan`` found. The write-ahead log must have been emptied since the scan, so that
        neither a reader nor the state after a power loss can reference those bytes. Raises OSError."""
        while self._to_wipe:
            number, ranges = self._to_wipe.popitem()
            gaps = ranges.dead_ranges()
            while _wipe_next_gaps(self._packs.path(number), gaps):
                yield
            self._wiped[number] = ranges.size, ranges.live
            yield


def _wipe_next_gaps(path: Path, gaps: Iterator[tuple[int, int]]) -> bool:
    """Durably overwrite the next gaps of a pack, which may have been truncated or deleted. Return False at the end."""
    try:
        file = os.open(path, os.O_RDWR)
    except FileNotFoundError:
        return False
    try:
        size, budget, has_written = os.fstat(file).st_size, WIPE_STEP_BYTES_MAX, False
        for start, stop in gaps:
            has_written |= _wipe_gap(path, file, start, min(stop, size))
            budget -= max(stop - start, WIPE_STEP_BYTES_MAX // limits.WIPE_STEP_PAGES_MAX)
            if budget <= 0:
                break
        if has_written:
            fsync.sync_data(file, path)
        return budget <= 0
    finally:
        os.close(file)


def _wipe_gap(path: Path, file: int, start: int, stop: int) -> bool:
    """Overwrite a range with zeros. Return False if it has only zeros already."""
    if stop <= start:
        return False
    try:
        if read_at(path, file, stop - start, start).count(0) == stop - start:
            return False
    except UnreadableData:
        # Such a block can only be overwritten as a whole. The other contents in it are corrupt already.
        if is_unreadable(path, start):
            start = block_start(start)
        if is_unreadable(path, stop - 1):
            stop = block_start(stop - 1) + BLOCK_BYTES
    with fsync.guard_write(path):
        fsync.write_all(file, bytes(stop - start), start)
    return True
