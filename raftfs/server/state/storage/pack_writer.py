"""Appends small contents to pack files as part of each entry's transaction; see ``packs``."""

import os
import sqlite3
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import google_crc32c

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import block_start, find_unreadable_block
from raftfs.common.disk.space import is_out_of_space
from raftfs.common.disk.write_tracking import WriteTracker, probe_directory
from raftfs.compatibility.formats import Since
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.state.storage.packs import (
    PACK_BYTES_LIMIT,
    PACK_NUMBER_LIMIT,
    PACKED_LENGTH_MAX,
    CorruptContent,
    PackLocation,
    PackReader,
    delete_pack,
    encode_pack_location,
    encode_record,
    iter_pack_blocks,
    load_pack_rows,
    padded_record_size,
    truncate_pack,
)
from raftfs.server.state.storage.schema import StateMeta

PACK_BYTES_MAX: Final = 64 * 1024 * 1024


class PackSizeLimits(NamedTuple):
    """Contents smaller than ``content_bytes_min`` stay in their rows. A pack holds at most ``pack_bytes_max``."""

    content_bytes_min: int = limits.PACKED_BYTES_MIN
    pack_bytes_max: int = PACK_BYTES_MAX


@dataclass(slots=True)
class _PendingPack:
    """A pack that the current log entry appends to. ``size``, ``synced`` and ``crc`` mirror its row in the ``pack``
    table. ``end`` is the pack's size once the buffered ``records`` are written."""

    number: int
    size: int = 0
    synced: int = 0
    crc: int = 0
    end: int = 0
    records: list[bytes] = field(default_factory=list)  # several parts per record


class PackWriter(PackReader):
    """The state machine's writable view of the packs. Call ``flush`` before a commit, and ``discard`` on rollback.

    Once part of the WAL has been copied into the database, the WAL can no longer be dropped after a power failure, so
    it must not reference unsynced pack bytes. Until the WAL is emptied, new contents therefore stay in their rows.
    So they do while the newest pack cannot be opened for writing, until ``probe`` succeeds.
    """

    def __init__(self, database: Path, db: sqlite3.Connection, meta: StateMeta, sizes: PackSizeLimits) -> None:
        super().__init__(database)
        assert sizes.pack_bytes_max <= PACK_BYTES_LIMIT
        self._db, self._meta, self.sizes = db, meta, sizes
        self.is_wal_droppable = False
        """Whether the WAL was emptied after the last sync, so that it may reference unsynced pack bytes."""
        self._unwritten: dict[int, bytes] = {}  # location → bytes that are not in the pack file yet
        self._live_deltas = Counter[int]()  # pack number → change in its live bytes
        self._unsynced_paths = set[Path]()
        self._needs_directory_sync = True
        self._has_unrecorded_sync = False  # a sync is not yet recorded in the table
        self._packs_to_shrink: set[int] | None = None  # files may be longer than the table says; None: all
        self._output_fd = self._output_number = -1  # the pack that is open for writing
        self._output_path = self.directory
        self.first_unpacked: int | None = 0
        """The lowest id of a content that may be in its row although it belongs in a pack; None if there is none."""
        self._has_rewritten_tails = False
        self.corrupt_contents: dict[int, CorruptContent] = {}
        """The corruption that entries and repacking have found, by content id."""
        self.writes = WriteTracker()
        self._unwritable_pack: Path | None = None
        self._pack_with_unreadable_end: int | None = None
        self._load_newest_pack()
        self.start_new_pack_if_incomplete()

    def _load_newest_pack(self) -> None:
        known = load_pack_rows(self._db)
        number, size, synced, crc = known[-1] if known else (1, 0, 0, 0)
        is_usable = number != self._pack_with_unreadable_end and not self.is_missing_or_truncated(number, size)
        self._packs = [_PendingPack(number, size, synced, crc, size) if is_usable else _PendingPack(number + 1)]

    def start_new_pack_if_incomplete(self) -> None:
        """Start a new pack if the newest one is missing or truncated, or if an append would meet an unreadable block.
        No records may be pending."""
        pack = self._packs[-1]
        if self.is_missing_or_truncated(pack.number, pack.size):
            self._load_newest_pack()
        elif pack.size and find_unreadable_block(self.path(pack.number), block_start(pack.size)) is not None:
            self._pack_with_unreadable_end = pack.number
            self._load_newest_pack()

    def on_corruption(self, error: CorruptContent) -> None:
        if len(self.corrupt_contents) < limits.UNREPAIRED_CONTENTS_MAX:
            self.corrupt_contents[error.content] = error.without_traceback()

    def probe(self, *, write: bool) -> None:
        """See ``TrackedStorage``."""
        probe_directory(self.directory if self.directory.exists() else self.directory.parent, write=write)
        if (path := self._unwritable_pack) is not None:
            with suppress(FileNotFoundError):
                os.close(os.open(path, os.O_RDWR))
            self._unwritable_pack = None

    # --- within an entry -----------------------------------------------------------------------------------------

    @property
    def can_append_to_pack(self) -> bool:
        if self._unwritable_pack is not None:
            return False
        return self.is_wal_droppable and self._meta.format >= Since.PACKS and self._packs[-1].number < PACK_NUMBER_LIMIT

    def add(self, content: int, data: bytes) -> bytes | int:
        """Append a content to the newest pack and return its location. Return ``data`` if it must stay in its row."""
        if not self.sizes.content_bytes_min <= (length := len(data)) <= PACKED_LENGTH_MAX:
            return data
        pack, size = self._packs[-1], padded_record_size(length)
        is_pack_full = pack.end + size > self.sizes.pack_bytes_max
        needs_open = is_pack_full or not (pack.records or pack.number == self._output_number)
        number = pack.number + 1 if is_pack_full else pack.number
        if not self.can_append_to_pack or (needs_open and not self._can_open(number)):
            self.first_unpacked = content if self.first_unpacked is None else min(self.first_unpacked, content)
            return data
        if is_pack_full:
            self.start_new_pack()
            pack = self._packs[-1]
        location = encode_pack_location(pack.number, pack.end, length)
        pack.records += encode_record(content, data)
        pack.end += size
        self._unwritten[location] = data
        self._live_deltas[pack.number] += size
        return location

    def would_open_file(self, lengths: Sequence[int]) -> bool:
        """Return True if ``add`` may have to open a pack for contents of these lengths, which can block."""
        size = sum(padded_record_size(length) for length in lengths if length >= self.sizes.content_bytes_min)
        if not size or not self.can_append_to_pack:
            return False
        pack = self._packs[-1]
        return pack.number != self._output_number or pack.end + size > self.sizes.pack_bytes_max

    def _can_open(self, number: int) -> bool:
        """Create a pack's file ahead of ``flush``, where any error but a full disk would stop the node."""
        try:
            with self.writes:
                if not self.directory.exists():
                    fsync.make_directory(self.directory)
                os.close(os.open(self.path(number), os.O_RDWR | os.O_CREAT, 0o600))
        except OSError as error:
            if not is_out_of_space(error):
                self._unwritable_pack = self.path(number)
                return False
        return True

    @property
    def newest_pack_number(self) -> int:
        """The number of the pack that new contents are appended to."""
        return self._packs[-1].number

    def start_new_pack(self) -> int:
        self._packs.append(_PendingPack(self._packs[-1].number + 1))
        return self._packs[-1].number

    def seal_newest_pack(self) -> None:
        """Stop appending to the newest pack, even after a later rollback."""
        self._db.execute("INSERT INTO pack VALUES (?, 0, 0, 0, 0)", (self.start_new_pack(),))

    def savepoint(self) -> Counter[int]:
        return self._live_deltas.copy()

    def roll_back_to(self, savepoint: Counter[int]) -> None:
        """Restore the packs' live byte counts to ``savepoint``. Records appended since then become dead bytes."""
        self._live_deltas = Counter({**dict.fromkeys(self._live_deltas, 0), **savepoint})

    def mark_record_dead(self, stored: bytes | int) -> None:
        """Count the bytes at this location as dead, because no row references them any more."""
        if isinstance(stored, int):
            location = PackLocation.decode(stored)
            self._live_deltas[location.number] -= padded_record_size(location.length)

    def read(self, content: int, stored: bytes | int) -> bytes:
        unwritten = self._unwritten.get(stored) if isinstance(stored, int) else None
        return super().read(content, stored) if unwritten is None else unwritten

    def flush(self) -> None:
        """Write the pending records and update the ``pack`` table. Raises StorageFull."""
        if self._has_unrecorded_sync and self._meta.format >= Since.PACKS:
            self._has_unrecorded_sync = False
            self._db.execute("UPDATE pack SET synced = size, crc = 0 WHERE synced < size")
            self._packs[0].synced, self._packs[0].crc = self._packs[0].size, 0
        if not self._live_deltas and len(self._packs) == 1:
            return
        for pack in self._packs:
            if pack.records:
                self._append_to_pack_file(pack, b"".join(pack.records))
                self._db.execute(
                    "INSERT INTO pack VALUES (?, ?, ?, ?, ?) ON CONFLICT (number) DO UPDATE SET"
                    " size = excluded.size, synced = excluded.synced, crc = excluded.crc, live = live + excluded.live",
                    (pack.number, pack.size, pack.synced, pack.crc, self._live_deltas.pop(pack.number, 0)),
                )
        if self._live_deltas:
            changes = [(change, number) for number, change in self._live_deltas.items()]
            self._db.executemany("UPDATE pack SET live = live + ? WHERE number = ?", changes)
        del self._packs[:-1]
        self._unwritten.clear()
        self._live_deltas.clear()

    def _append_to_pack_file(self, pack: _PendingPack, data: bytes) -> None:
        self._open_for_writing(pack)
        self._write_at(self._output_path, self._output_fd, data, pack.size)
        pack.size += len(data)
        pack.crc = google_crc32c.extend(pack.crc, data)
        pack.records.clear()

    def _write_at(self, path: Path, file: int, data: bytes, offset: int) -> None:
        self._unsynced_paths.add(path)
        try:
            with self.writes, fsync.guard_write(path):
                fsync.write_all(file, data, offset)
        except OSError as error:
            if is_out_of_space(error):
                raise StorageFull(f"no space left for {path}", outcome="unknown") from error
            raise

    def _open_for_writing(self, pack: _PendingPack) -> None:
        """Open a pack's file. A new pack is truncated, because a rolled-back entry may have left data in it."""
        if self._output_number != pack.number or pack.size == 0:
            self._close_output_file()
            if not self.directory.exists():
                fsync.make_directory(self.directory)
            flags = os.O_RDWR | os.O_CREAT | (0 if pack.size else os.O_TRUNC)
            self._output_path = self.path(pack.number)
            self._output_fd, self._output_number = os.open(self._output_path, flags, 0o600), pack.number
            self._needs_directory_sync = True

    def discard(self) -> None:
        """Discard the buffered records and live byte count changes, because the log entry was rolled back."""
        self._unwritten.clear()
        self._live_deltas.clear()
        self.first_unpacked, self._packs_to_shrink = 0, None
        self._load_newest_pack()

    def drop_packs(self, numbers: set[int]) -> None:
        """Delete unreferenced packs from the table. Their files are deleted once that change is durable."""
        if numbers:
            # Keep the newest number in the table: a dropped number must not be reused before its file is deleted.
            self._db.execute("INSERT OR IGNORE INTO pack VALUES (?, 0, 0, 0, 0)", (self._packs[-1].number,))
            self._db.executemany("DELETE FROM pack WHERE number = ?", [(number,) for number in numbers])
            self._schedule_shrink(numbers)

    def truncate(self, number: int, size: int) -> None:
        """Shorten a pack other than the newest, whose bytes from ``size`` on are unreferenced. The table is updated
        now, and the file once that change is durable."""
        synced = min(size, self._db.execute("SELECT synced FROM pack WHERE number = ?", (number,)).fetchone()[0])
        crc = 0
        with suppress(FileNotFoundError, CorruptData):  # a later read reports the corruption
            for _, part in iter_pack_blocks(self.path(number), synced, size):
                crc = google_crc32c.extend(crc, part)
        self._db.execute("UPDATE pack SET size = ?, synced = ?, crc = ? WHERE number = ?", (size, synced, crc, number))
        self._schedule_shrink({number})

    def _schedule_shrink(self, numbers: set[int]) -> None:
        if self._packs_to_shrink is not None:
            self._packs_to_shrink |= numbers

    # --- between entries -----------------------------------------------------------------------------------------

    @property
    def unsynced_bytes(self) -> int:
        """The approximate number of bytes that the next sync has to write."""
        return self._packs[-1].size - self._packs[-1].synced

    @property
    def has_pending_shrink(self) -> bool:
        """Whether pack files may be deleted or truncated when the WAL is next emptied."""
        return self._packs_to_shrink is None or bool(self._packs_to_shrink)

    def _rewrite_unsynced_tails(self) -> None:
        """Rewrite the pack bytes that an earlier process may have left unsynced. If its fsync failed, the kernel has
        marked them clean, and the next fsync would succeed without writing them."""
        for number, size, synced, _ in load_pack_rows(self._db):
            if synced < size:
                path = self.path(number)
                with suppress(FileNotFoundError, CorruptData), path.open("r+b") as file:  # reads report corruption
                    for offset, part in iter_pack_blocks(path, synced, size):
                        self._write_at(path, file.fileno(), part, offset)
        self._has_rewritten_tails = True

    def sync(self) -> None:
        self.is_wal_droppable = False
        if not self._has_rewritten_tails:
            self._rewrite_unsynced_tails()
        for path in sorted(self._unsynced_paths):
            try:
                file = os.open(path, os.O_RDONLY)
            except FileNotFoundError:  # deleted while the node is running; its contents will be repaired
                self.start_new_pack_if_incomplete()
                continue
            try:
                with self.writes:
                    fsync.sync_data(file, path)
            finally:
                os.close(file)
        if self._needs_directory_sync and self.directory.exists():
            fsync.sync_directory(self.directory)
        self._needs_directory_sync = False
        self._unsynced_paths.clear()
        self._has_unrecorded_sync = True

    def on_wal_emptied(self) -> None:
        self.is_wal_droppable = True
        if not self.has_pending_shrink:
            return
        sizes = {self.path(self.newest_pack_number): 0} | {
            self.path(number): size for number, size, _, _ in load_pack_rows(self._db)
        }
        for path in (
            self.directory.glob("*.pack") if self._packs_to_shrink is None else map(self.path, self._packs_to_shrink)
        ):
            try:
                if path in sizes:
                    truncate_pack(path, sizes[path])
                else:
                    delete_pack(path)
            except OSError as error:
                if is_out_of_space(error):  # truncation needs space on a copy-on-write file system
                    raise StorageFull(f"no space left to truncate {path}", outcome="unknown") from error
                raise
        self._packs_to_shrink = set()

    def close(self) -> None:
        super().close()
        self._close_output_file()

    def _close_output_file(self) -> None:
        if self._output_fd >= 0:
            os.close(self._output_fd)
        self._output_fd = self._output_number = -1
