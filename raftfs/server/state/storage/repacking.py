"""Repacking: moves contents from packs with many dead bytes, and from rows, into the newest pack, in bounded steps.

A pack is evacuated from its end and truncated progressively, so a step frees at least as much space as it uses, however
large the pack is. Records do not store their content id, so a round starts with one scan of the ``content`` table for
all packs that it will evacuate. These packs cannot grow afterwards, because none of them is the newest.
"""

import json
import sqlite3
from array import array
from collections.abc import Callable
from contextlib import AbstractContextManager
from enum import Enum, auto
from typing import Final, NamedTuple

from raftfs.errors import CorruptData
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import PACK_NUMBER_SQL, PACKED_LENGTH_MAX, PackLocation, padded_record_size
from raftfs.server.state.storage.schema import StateMeta

REPACK_LOW_DEAD_PERCENTS: Final = 20  # dead bytes at which a pack is repacked on a nearly full disk; normally 50
REPACK_FULL_DEAD_PERCENTS: Final = 3  # the same on a full disk
REPACK_URGENT_PACK_PARTS: Final = 1024  # in both cases, the dead bytes must be at least 1/N of the maximum pack size
REPACK_SCANNED_ROWS_MAX: Final = 50_000  # contents that one step of repacking scans
REPACK_FOUND_ROWS_MAX: Final = 10_000  # contents that one step records or looks up
REPACK_PLANNED_ROWS_MAX: Final = 1_000_000  # contents that are moved after one scan; each takes 16 bytes of memory
REPACK_CORRUPT_ROUNDS: Final = 60  # a pack with an unreadable content is skipped for this many rounds

_IN_PACKS_SQL: Final = (
    f"SELECT id, data, {PACK_NUMBER_SQL} FROM content WHERE id > ? AND id <= ? AND typeof(data) = 'integer'"
    f" AND {PACK_NUMBER_SQL} IN (SELECT value FROM json_each(?)) ORDER BY id LIMIT ?"
)
_IN_ROWS_SQL: Final = (
    "SELECT id, data FROM content WHERE id > ? AND id <= ? AND typeof(data) = 'blob'"
    f" AND length(data) BETWEEN ? AND {PACKED_LENGTH_MAX} ORDER BY id LIMIT ?"
)


class DiskPressure(Enum):
    NONE = auto()
    LOW = auto()
    FULL = auto()


_DEAD_PERCENTS_MIN: Final = {
    DiskPressure.LOW: REPACK_LOW_DEAD_PERCENTS,
    DiskPressure.FULL: REPACK_FULL_DEAD_PERCENTS,
}


class ReclaimStepBudget(NamedTuple):
    """The limits of one reclamation step: the bytes that it may copy, and the rows or pages that it may change."""

    size: int
    rows: int


def count_reclaimable_bytes(db: sqlite3.Connection) -> int:
    """Return the dead bytes of the packs that are worth repacking even without pressure."""
    return int(db.execute("SELECT total(size - live) FROM pack WHERE (size - live) * 2 > size").fetchone()[0])


class _PackRecords:
    """The locations and ids of the contents that the scan found in one pack."""

    def __init__(self) -> None:
        self.locations, self.contents = array("q"), array("q")

    def sort(self) -> None:
        order = sorted(range(len(self.locations)), key=self.locations.__getitem__)
        self.locations = array("q", map(self.locations.__getitem__, order))
        self.contents = array("q", map(self.contents.__getitem__, order))


class Repacker:
    """Runs rounds of repacking between entries. ``transaction``: see ``StateMachine.node_local_transaction``. A step
    that raises has changed nothing and can be retried."""

    def __init__(
        self,
        db: sqlite3.Connection,
        meta: StateMeta,
        packs: PackWriter,
        transaction: Callable[[], AbstractContextManager[object]],
    ) -> None:
        self._db, self._meta, self._packs, self._transaction = db, meta, packs, transaction
        self._planned_packs: dict[int, _PackRecords] = {}  # the packs of this round, emptiest first
        self._scanned = self._scan_stop = 0  # the last content id scanned, and the last one to scan
        self._current_pack: int | None = None  # the pack being evacuated; its records are sorted
        self._corrupt_packs: dict[int, int] = {}  # pack number → rounds for which it is still skipped
        self._idle_at: tuple[int, DiskPressure] | None = None  # changed rows and pressure when no pack was chosen

    def step(self, budget: ReclaimStepBudget, pressure: DiskPressure) -> bool:
        """Run one step of repacking. Return False if there is nothing to do. Under ``pressure``, packs with fewer dead
        bytes are repacked too, and contents are not moved out of rows, which frees no space."""
        if not self._packs.can_append_to_pack:
            return False
        if not self._planned_packs and not self._plan_repack_round(pressure):
            return pressure is DiskPressure.NONE and self._pack_inline_contents(budget)
        if self._scanned < self._scan_stop:
            self._scan_planned_pack_contents()
        else:
            self._evacuate_emptiest_pack(budget, pressure)
        return True

    def _is_worth_repacking(self, size: int, live: int, pressure: DiskPressure) -> bool:
        dead = size - live
        if pressure is not DiskPressure.NONE and dead >= self._packs.sizes.pack_bytes_max // REPACK_URGENT_PACK_PARTS:
            return dead * 100 >= size * _DEAD_PERCENTS_MIN[pressure]
        return dead * 2 > size

    def _packs_emptiest_first(self) -> list[tuple[int, int, int]]:
        """Return (number, size, live bytes) for each pack."""
        return self._db.execute("SELECT number, size, live FROM pack ORDER BY 1.0 * live / size, number").fetchall()

    def _plan_repack_round(self, pressure: DiskPressure) -> bool:
        """Choose the packs for a new round. Return False if none is worth repacking."""
        now = (self._db.total_changes, pressure)
        if now == self._idle_at:  # spare an idle node from sorting all packs every second
            return False
        self._corrupt_packs = {number: rounds - 1 for number, rounds in self._corrupt_packs.items() if rounds}
        newest, size_max = self._packs.newest_pack_number, self._packs.sizes.pack_bytes_max
        newest_min = size_max // (4 if pressure is DiskPressure.NONE else REPACK_URGENT_PACK_PARTS)
        chosen = [
            number
            for number, size, live in self._packs_emptiest_first()
            if self._is_worth_repacking(size, live, pressure) or (size == 0 and number != newest)
            if number not in self._corrupt_packs and (number != newest or size >= newest_min)
        ]
        if newest in chosen:
            with self._transaction():
                self._packs.seal_newest_pack()
        self._planned_packs = {number: _PackRecords() for number in chosen}
        self._scanned, self._scan_stop, self._current_pack = 0, self._meta.last_content, None
        self._idle_at = None if chosen or self._corrupt_packs else now
        return bool(chosen)

    def _last_id_of_next_scan(self, after: int) -> int:
        """Return the content id at which the next scan step ends. It is found by counting rows, as ids have gaps."""
        query = "SELECT id FROM content WHERE id > ? ORDER BY id LIMIT 1 OFFSET ?"
        found = self._db.execute(query, (after, REPACK_SCANNED_ROWS_MAX)).fetchone()
        return self._meta.last_content if found is None else int(found[0])

    def _scan_planned_pack_contents(self) -> None:
        stop, limit = self._last_id_of_next_scan(self._scanned), REPACK_FOUND_ROWS_MAX
        rows = self._db.execute(
            _IN_PACKS_SQL, (self._scanned, stop, json.dumps([*self._planned_packs]), limit)
        ).fetchall()
        for content, location, number in rows:
            records = self._planned_packs[number]
            records.locations.append(location)
            records.contents.append(content)
        self._scanned = rows[-1][0] if len(rows) == limit else stop
        count = sum(len(records.locations) for records in self._planned_packs.values())
        while count > REPACK_PLANNED_ROWS_MAX and len(self._planned_packs) > 1:  # defer the fullest to the next round
            count -= len(self._planned_packs.popitem()[1].locations)

    def _evacuate_emptiest_pack(self, budget: ReclaimStepBudget, pressure: DiskPressure) -> None:
        """Move the last contents of the emptiest pack, then truncate or drop the pack."""
        if self._current_pack is None:
            known = [number for number, _, _ in self._packs_emptiest_first() if number in self._planned_packs]
            self._planned_packs = {number: self._planned_packs[number] for number in known}
            if not known:
                return
            self._current_pack = known[0]
            self._planned_packs[self._current_pack].sort()
        number, records = self._current_pack, self._planned_packs[self._current_pack]
        with self._transaction():
            left = self._relocate_pack_tail(number, records, budget, pressure)
        if left:
            del records.locations[left:], records.contents[left:]
        else:
            del self._planned_packs[number]
            self._current_pack = None

    def _relocate_pack_tail(
        self, number: int, records: _PackRecords, budget: ReclaimStepBudget, pressure: DiskPressure
    ) -> int:
        """Move contents from the end of a pack, and return the number of records left for later steps."""
        size, live = self._db.execute("SELECT size, live FROM pack WHERE number = ?", (number,)).fetchone() or (0, 0)
        # Stop once the dead bytes are gone. A small remainder is moved anyway, so that small packs do not accumulate.
        if size >= self._packs.sizes.pack_bytes_max // 4 and not self._is_worth_repacking(size, live, pressure):
            return 0
        left, moved, rows = len(records.locations), 0, 0
        for _ in range(min(left, REPACK_FOUND_ROWS_MAX)):
            content, location = records.contents[left - 1], records.locations[left - 1]
            if self._db.execute("SELECT 1 FROM content WHERE id = ? AND data = ?", (content, location)).fetchone():
                if moved >= budget.size or rows >= budget.rows:
                    break
                try:
                    data = self._packs.read(content, location)
                except CorruptData:  # the scrub reports it
                    self._corrupt_packs[number] = REPACK_CORRUPT_ROUNDS
                    break
                self._db.execute("UPDATE content SET data = ? WHERE id = ?", (self._packs.add(content, data), content))
                self._packs.mark_record_dead(location)
                moved, rows = moved + len(data), rows + 1
            left -= 1
        if left:
            last = PackLocation.decode(records.locations[left - 1])
            self._packs.truncate(number, last.offset + padded_record_size(last.length))
        else:
            self._packs.drop_packs({number})
        return 0 if number in self._corrupt_packs else left

    def _pack_inline_contents(self, budget: ReclaimStepBudget) -> bool:
        """Move contents that were stored in rows, while no pack was writable, into a pack. False if there are none."""
        if self._packs.first_unpacked is None:
            return False
        after = max(self._packs.first_unpacked - 1, 0)
        stop, found, size = self._last_id_of_next_scan(after), [], 0
        rows = self._db.execute(_IN_ROWS_SQL, (after, stop, self._packs.sizes.content_bytes_min, budget.rows))
        for content, data in rows:
            found.append((content, data))
            size += len(data)
            if size >= budget.size or len(found) == budget.rows:
                stop = content
                break
        rows.close()
        if found:
            with self._transaction():
                for content, data in found:
                    location = self._packs.add(content, data)
                    self._db.execute("UPDATE content SET data = ? WHERE id = ?", (location, content))
        self._packs.first_unpacked = stop + 1 if stop < self._meta.last_content else None
        return True
