"""Checkpoints the database's write-ahead log (WAL), and bounds its size."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.latency_window import LatencyWindow
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.page_checksums import sidecar_path
from raftfs.server.state.storage.schema import checkpoint_wal
from raftfs.server.state.storage.wal_checksums import WalPosition
from raftfs.server.state.upkeep.write_back import PendingRegions, WriteBack, copy_wal_to_page_cache

_REGIONS_MAX: Final = 2**20
_GRADUAL_WINDOWS: Final = 2  # a checkpoint of this many windows is spread over time
_BLOCKED_PAUSE_S: Final = 0.1


class WriteAheadLog:
    def __init__(self, path: Path, db: StateConnection, packs: PackWriter) -> None:
        self._path = path
        self._db = db
        self._packs = packs
        self._bytes_max = limits.STATE_WAL_BYTES
        self._window = LatencyWindow(
            limits.STATE_CHECKPOINT_S,
            least=limits.STATE_WAL_CALM_BYTES,
            initial=limits.STATE_WAL_BYTES,
            most=limits.STATE_WAL_BYTES,
        )
        self._region_window = LatencyWindow(
            limits.STATE_CHECKPOINT_S,
            least=limits.STATE_CHECKPOINT_REGIONS_MIN,
            initial=_REGIONS_MAX,
            most=_REGIONS_MAX,
        )
        self._regions = PendingRegions(db.verifier.wal)
        self.write_back = WriteBack(path, db.verifier.fd, self._region_window)
        self._next_copy_s = 0.0
        self._is_gradual = False  # a part of this WAL was written back, so its checkpoint says nothing about the disk
        self._clock: Callable[[], float] = lambda: 0.0
        self._emptying_s = 0.0  # readers can make it take several attempts, of which the first does most of the work
        self.checkpoint_lock = threading.Lock()  # also held while the database file is verified or wiped
        self.last_entry_bytes = 0
        self.needs_emptying = False  # whether ``empty_if_too_large`` should be called
        self.is_shrink_pending = False  # the database file will shrink when the WAL is emptied

    def adapt_to_disk(self, clock: Callable[[], float]) -> None:
        """Size the WAL by the duration of its checkpoints, because the Raft log's fsync waits behind their writes."""
        self._clock = clock
        self._window.size = limits.STATE_WAL_CALM_BYTES
        self._region_window.size = limits.STATE_CHECKPOINT_REGIONS_MIN

    def start_step(self) -> Callable[[], bool]:
        """Return a function that tells when other work between two entries should end, to leave time for its fsync."""
        deadline_s = self._clock() + limits.STATE_CHECKPOINT_S / 2
        return lambda: self._clock() > deadline_s

    def limit_size(self, bytes_max: int) -> None:
        """Set the size that the free disk space allows."""
        self._bytes_max = bytes_max

    @property
    def is_disk_nearly_full(self) -> bool:
        return self._bytes_max < limits.STATE_WAL_CALM_BYTES

    @property
    def regions_per_checkpoint(self) -> int:
        """How many scattered regions of the database the disk writes in STATE_CHECKPOINT_S."""
        return self._region_window.size

    def is_empty(self) -> bool:
        return sidecar_path(self._path, "-wal").stat().st_size == 0

    def is_too_large(self) -> bool:
        """Return True if the WAL should be emptied, which delays the next entry in proportion to the WAL's size. The
        threshold is low for small entries (latency), and high while many writers fill the entries (throughput)."""
        if self._is_scattered():
            return True
        is_calm = self.last_entry_bytes <= limits.STATE_ENTRY_CALM_BYTES
        bytes_max = limits.STATE_WAL_CALM_BYTES if is_calm else self._window.size
        return self._unsynced_bytes() >= min(bytes_max, self._bytes_max)

    def _is_scattered(self, windows: int = 1) -> bool:
        regions = windows * self._region_window.size
        return self._db.verifier.wal.last_commit().frames >= regions and self._regions.count() >= regions

    def _unsynced_bytes(self) -> int:
        return self._db.verifier.wal.file_bytes() + self._packs.unsynced_bytes

    def checksum_new_frames(self) -> None:
        """Call this right after each commit, while its frames are still in the kernel's cache."""
        try:
            self._db.verifier.wal.update()
        except CorruptData as error:
            raise self._db.verifier.report_and_wrap(error) from error

    def checkpoint(self) -> None:
        """Make all applied entries durable: copy the WAL into the database and fsync both, because readers, a full
        disk or a write-back may prevent copying part of the WAL. Raises StorageFull, CorruptData."""
        self._packs.sync()
        if not self.write_back.is_running and not self._is_scattered(_GRADUAL_WINDOWS):
            with suppress(StorageFull), self.checkpoint_lock:
                checkpoint_wal(self._db, self._path, wait=True)
        # Open only the WAL: closing a descriptor of the database would drop SQLite's locks on it.
        wal_path = os.fspath(sidecar_path(self._path, "-wal"))
        fd = os.open(wal_path, os.O_RDONLY)
        try:
            fsync.sync_data(fd, wal_path)
        finally:
            os.close(fd)
        fsync.sync_directory(self._path.parent)

    def empty_if_too_large(self) -> None:
        """Empty the WAL if it is too large. Call this when an entry has set ``needs_emptying``, after dispatching
        the entry's results. Raises CorruptData."""
        if self.write_back.is_running and self._is_scattered():
            self.write_back.wait(limits.STATE_CHECKPOINT_S)  # slows down writers that would outrun the disk
        if self.is_too_large():
            with suppress(StorageFull):  # the next call tries again
                self._empty_and_adapt()
        self.needs_emptying = False

    def _empty_and_adapt(self) -> None:
        size = self._unsynced_bytes()
        regions = self._regions.count()
        is_representative = not self._is_gradual
        started_s = self._clock()
        self.empty_gradually()
        if self._is_gradual or not is_representative:
            self._emptying_s = 0.0
            return
        self._emptying_s += self._clock() - started_s
        if not self.is_too_large():
            self._window.record(size, self._emptying_s)
            self._region_window.record(regions, self._emptying_s)
            self._emptying_s = 0.0

    def empty_gradually(self) -> bool:
        """Like ``empty``, but if that would take long, have a thread write the pages, and return False until it has."""
        if self._unsynced_bytes() >= min(self._bytes_max, limits.STATE_WAL_BYTES_MAX):
            return self.empty()
        if self.write_back.is_running:
            return False
        if not self._is_scattered(_GRADUAL_WINDOWS):
            return self.empty()
        if self._clock() >= self._next_copy_s:
            self._start_write_back()
        return False

    def _start_write_back(self) -> None:
        self._is_gradual = True
        with self.checkpoint_lock:
            copy_wal_to_page_cache(self._db, self._path)
        if regions := self._regions.take_copied():
            self.write_back.start(regions, self._clock)
        else:  # a reader needs the old pages
            self._next_copy_s = self._clock() + _BLOCKED_PAUSE_S

    def work_off_backlog(self) -> bool:
        """Continue a gradual checkpoint. Return True if the disk is ready for the pages of another bulk command."""
        if self._is_gradual and not self.write_back.is_running:
            self.empty_gradually()
        return not self.write_back.is_running

    def try_empty(self) -> bool:
        """Copy the WAL into the database, and free its disk space and that of dropped and truncated packs. Return False
        if the disk has no space for the copy, or a reader still needs the WAL."""
        with suppress(StorageFull):  # the next call tries again
            return self.empty()
        return False

    def empty(self) -> bool:
        """Like ``try_empty``, but raises StorageFull."""
        with self.checkpoint_lock:
            if checkpoint_wal(self._db, self._path, wait=False):
                self._regions.take_copied()
                self._is_gradual = False
        self.is_shrink_pending = self.is_shrink_pending and not self._packs.is_wal_droppable
        return self._packs.is_wal_droppable

    def position(self, known_salts: bytes | None, known_frames: int) -> WalPosition | None:
        """Describe the last commit for a ``DatabaseView``; None if the database is corrupt. Thread-safe."""
        verifier = self._db.verifier
        return None if verifier.corruption.done() else verifier.wal.position(known_salts, known_frames)
