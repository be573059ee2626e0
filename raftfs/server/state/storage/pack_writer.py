"""Adds the bytes of small contents to packs, within the transaction of each entry; see ``packs``."""

from __future__ import annotations

import os
import sqlite3
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import google_crc32c

from raftfs import limits
from raftfs.disk import fsync
from raftfs.disk.space import no_room
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.state.storage.packs import (
    PACK_BYTES_LIMIT,
    PACKS_LIMIT,
    PACKS_SINCE,
    PLACE_BYTES_MAX,
    ContentDamaged,
    Packs,
    Place,
    delete_pack,
    encode_place,
    read_parts,
    record_bytes,
    to_record,
    truncate_pack,
    unsynced,
)
from raftfs.server.state.storage.schema import Meta


class PackSizes(NamedTuple):
    """``least``: contents with fewer bytes stay in their rows. ``most``: the size of a pack."""

    least: int = limits.PACKED_BYTES_MIN
    most: int = limits.PACK_BYTES_MAX


@dataclass(slots=True)
class _Pack:
    """A pack as it will be after this entry. ``size``, ``synced`` and ``crc`` are what the table says of it; ``end``
    includes ``records``, which are still to be written."""

    number: int
    size: int = 0
    synced: int = 0
    crc: int = 0
    end: int = 0
    records: list[bytes] = field(default_factory=list)  # in pieces


class PackWriter(Packs):
    """The packs of the state machine. ``write`` has to be called at the end of each entry, and ``discard`` when it is
    undone.

    While the database has a part of the write-ahead log, this log cannot be dropped after a power cut. So it must not
    refer to bytes that might be lost then: until it is emptied, new contents stay in their rows.
    """

    def __init__(self, database: Path, db: sqlite3.Connection, meta: Meta, sizes: PackSizes) -> None:
        super().__init__(database)
        assert sizes.most <= PACK_BYTES_LIMIT
        self._db, self._meta, self.sizes = db, meta, sizes
        self.may_refer = False
        """Whether the log may refer to bytes that are not synced: it was emptied after the last sync."""
        self._waiting: dict[int, bytes] = {}  # place → bytes that are not in the pack's file yet
        self._live = Counter[int]()  # number → change of the live bytes in it
        self._unsynced = set[Path]()  # the packs that were written to since the last sync
        self._has_new_names = True
        self._is_synced = False  # whether that is still to be noted in the table
        self._unused: set[int] | None = None  # packs whose files may be longer than the table says; None: any
        self._output = self._output_number = -1  # the file that is written to
        self._output_path = self.folder
        self.stayed: int | None = 0
        """The first content whose bytes may be in its row, and should be in a pack; None if there is none."""
        self._has_written_again = False
        self.damages: dict[int, ContentDamaged] = {}
        """The damage that entries and repacking have found, by content."""
        self._load()

    def _load(self) -> None:
        known = unsynced(self._db)
        number, size, synced, crc = known[-1] if known else (1, 0, 0, 0)
        is_usable = not self.is_incomplete(number, size)
        self._packs = [_Pack(number, size, synced, crc, size) if is_usable else _Pack(number + 1)]

    def leave_incomplete_pack(self) -> None:
        """Continue with a new pack if the newest one is missing or truncated. Nothing may be waiting to be written."""
        if self.is_incomplete(self.newest, self._packs[-1].size):
            self._load()

    def note_damage(self, damage: ContentDamaged) -> None:
        if len(self.damages) < limits.UNREPAIRED_CONTENTS_MAX:
            self.damages[damage.content] = damage.detached()

    # --- within an entry -----------------------------------------------------------------------------------------

    @property
    def accepts(self) -> bool:
        """Return True if contents can be added now."""
        return self.may_refer and self._meta.version >= PACKS_SINCE and self._packs[-1].number < PACKS_LIMIT

    def add(self, content: int, data: bytes) -> bytes | int:
        """Return what the row of a content holds: the place of its bytes, which are added to the newest pack, or the
        bytes themselves."""
        if not self.sizes.least <= (length := len(data)) <= PLACE_BYTES_MAX:
            return data
        if not self.accepts:
            self.stayed = content if self.stayed is None else min(self.stayed, content)
            return data
        pack, size = self._packs[-1], record_bytes(length)
        if pack.end + size > self.sizes.most:
            self.begin_next()
            pack = self._packs[-1]
        place = encode_place(pack.number, pack.end, length)
        pack.records += to_record(content, data)
        pack.end += size
        self._waiting[place] = data
        self._live[pack.number] += size
        return place

    @property
    def newest(self) -> int:
        """The number of the pack to which contents are added."""
        return self._packs[-1].number

    def begin_next(self) -> int:
        """Add what follows to a new pack. Return its number."""
        self._packs.append(_Pack(self._packs[-1].number + 1))
        return self._packs[-1].number

    def seal(self) -> None:
        """Add nothing more to the newest pack, also after a later rollback."""
        self._db.execute("INSERT INTO pack VALUES (?, 0, 0, 0, 0)", (self.begin_next(),))

    def savepoint(self) -> Counter[int]:
        """Return the argument for ``roll_back_to``."""
        return self._live.copy()

    def roll_back_to(self, savepoint: Counter[int]) -> None:
        """Count the bytes that were added since ``savepoint`` as dead, and those that were released as live."""
        self._live = Counter({**dict.fromkeys(self._live, 0), **savepoint})

    def release(self, stored: bytes | int) -> None:
        """Count that no row has this place any more."""
        if isinstance(stored, int):
            place = Place.decode(stored)
            self._live[place.number] -= record_bytes(place.length)

    def read(self, content: int, stored: bytes | int) -> bytes:
        waiting = self._waiting.get(stored) if isinstance(stored, int) else None
        return super().read(content, stored) if waiting is None else waiting

    def write(self) -> None:
        """Write what was added, and note it in the table. Raises StorageFull."""
        if self._is_synced and self._meta.version >= PACKS_SINCE:
            self._is_synced = False
            self._db.execute("UPDATE pack SET synced = size, crc = 0 WHERE synced < size")
            self._packs[0].synced, self._packs[0].crc = self._packs[0].size, 0
        if not self._live and len(self._packs) == 1:
            return
        for pack in self._packs:
            if pack.records:
                self._append(pack, b"".join(pack.records))
                self._db.execute(
                    "INSERT INTO pack VALUES (?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET"
                    " size = excluded.size, synced = excluded.synced, crc = excluded.crc, live = live + excluded.live",
                    (pack.number, pack.size, pack.synced, pack.crc, self._live.pop(pack.number, 0)),
                )
        if self._live:
            changes = [(change, number) for number, change in self._live.items()]
            self._db.executemany("UPDATE pack SET live = live + ? WHERE number = ?", changes)
        del self._packs[:-1]
        self._waiting.clear()
        self._live.clear()

    def _append(self, pack: _Pack, data: bytes) -> None:
        self._open(pack)
        self._write_out(self._output_path, self._output, data, pack.size)
        pack.size += len(data)
        pack.crc = google_crc32c.extend(pack.crc, data)
        pack.records.clear()

    def _write_out(self, path: Path, file: int, data: bytes, offset: int) -> None:
        self._unsynced.add(path)
        try:
            with fsync.writing(path):
                fsync.write_all(file, data, offset)
        except OSError as error:
            if no_room(error):
                raise StorageFull(f"no space left for {path}", outcome="unknown") from error
            raise

    def _open(self, pack: _Pack) -> None:
        """Open the file of a pack for writing. That of a new one is emptied, as it may be left from an undone entry."""
        if self._output_number != pack.number or pack.size == 0:
            self._close_file()
            if not self.folder.exists():
                fsync.make_directory(self.folder)
            flags = os.O_RDWR | os.O_CREAT | (0 if pack.size else os.O_TRUNC)
            self._output_path = self.path(pack.number)
            self._output, self._output_number = os.open(self._output_path, flags, 0o600), pack.number
            self._has_new_names = True

    def discard(self) -> None:
        """Forget what was added and released, as the entry was undone."""
        self._waiting.clear()
        self._live.clear()
        self.stayed, self._unused = 0, None
        self._load()

    def drop(self, numbers: set[int]) -> None:
        """Delete packs to which no row refers: now from the table, and their files when the database is durable without
        them."""
        if numbers:
            # The newest number has to stay known, as a dropped one must not be used again before that.
            self._db.execute("INSERT OR IGNORE INTO pack VALUES (?, 0, 0, 0, 0)", (self._packs[-1].number,))
            self._db.executemany("DELETE FROM pack WHERE number = ?", [(number,) for number in numbers])
            self._note_unused(numbers)

    def truncate(self, number: int, size: int) -> None:
        """Shorten a pack other than the newest, to whose bytes from ``size`` on no row refers: now in the table, and
        its file when the database is durable without them."""
        synced = min(size, self._db.execute("SELECT synced FROM pack WHERE number = ?", (number,)).fetchone()[0])
        crc = 0
        with suppress(FileNotFoundError, CorruptData):  # reads report that
            for _, part in read_parts(self.path(number), synced, size):
                crc = google_crc32c.extend(crc, part)
        self._db.execute("UPDATE pack SET size = ?, synced = ?, crc = ? WHERE number = ?", (size, synced, crc, number))
        self._note_unused({number})

    def _note_unused(self, numbers: set[int]) -> None:
        if self._unused is not None:
            self._unused |= numbers

    # --- between entries -----------------------------------------------------------------------------------------

    @property
    def unsynced_bytes(self) -> int:
        """How many bytes the next sync has to write, approximately."""
        return self._packs[-1].size - self._packs[-1].synced

    @property
    def has_unused_bytes(self) -> bool:
        """Return True if files may be deleted or truncated when the log is emptied."""
        return self._unused is None or bool(self._unused)

    def _write_again(self) -> None:
        """Write the bytes of an earlier process again that may not be durable: if a sync failed there, the kernel takes
        them for written, and the next sync would succeed without them."""
        for number, size, synced, _ in unsynced(self._db):
            if synced < size:
                path = self.path(number)
                with suppress(FileNotFoundError, CorruptData), path.open("r+b") as file:  # reads report damage
                    for offset, part in read_parts(path, synced, size):
                        self._write_out(path, file.fileno(), part, offset)
        self._has_written_again = True

    def sync(self) -> None:
        self.may_refer = False
        if not self._has_written_again:
            self._write_again()
        for path in sorted(self._unsynced):
            try:
                file = os.open(path, os.O_RDONLY)
            except FileNotFoundError:  # deleted under the running node; its contents are repaired
                self.leave_incomplete_pack()
                continue
            try:
                fsync.sync_data(file, path)
            finally:
                os.close(file)
        if self._has_new_names and self.folder.exists():
            fsync.sync_directory(self.folder)
        self._has_new_names = False
        self._unsynced.clear()
        self._is_synced = True

    def log_emptied(self) -> None:
        self.may_refer = True
        if not self.has_unused_bytes:
            return
        sizes = {self.path(self.newest): 0} | {self.path(number): size for number, size, _, _ in unsynced(self._db)}
        for path in self.folder.glob("*.pack") if self._unused is None else map(self.path, self._unused):
            try:
                if path in sizes:
                    truncate_pack(path, sizes[path])
                else:
                    delete_pack(path)
            except OSError as error:
                if no_room(error):  # a file system with copy-on-write needs space for that
                    raise StorageFull(f"no space left to truncate {path}", outcome="unknown") from error
                raise
        self._unused = set()

    def close(self) -> None:
        super().close()
        self._close_file()

    def _close_file(self) -> None:
        if self._output >= 0:
            os.close(self._output)
        self._output = self._output_number = -1
