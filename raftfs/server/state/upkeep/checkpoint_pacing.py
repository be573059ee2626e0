"""Decides when the WAL is emptied, and whether at once or gradually (docs/design/state.md#checkpoints).

**A mistake here costs time or disk space, never data.** The pacer has no connection to the database. It changes the
files only through ``WriteAheadLog``, whose calls are safe in any order, and never decides whether something is synced.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.common.latency_window import LatencyWindow
from raftfs.errors import StorageFull
from raftfs.server.state.storage.wal_checksums import WalChecksums
from raftfs.server.state.upkeep.wal import WriteAheadLog
from raftfs.server.state.upkeep.write_back import PendingRegions, WriteBack

# Between two checkpoints while entries are small, as a client waits for each.
STATE_WAL_CALM_BYTES: Final = 4 * 1024 * 1024
STATE_ENTRY_CALM_BYTES: Final = 32 * 1024  # entries up to this size are small

_REGIONS_MAX: Final = 2**20
_GRADUAL_WINDOWS: Final = 2  # a checkpoint of this many windows is spread over time
_BLOCKED_PAUSE_S: Final = 0.1


class CheckpointPacer:
    def __init__(self, path: Path, wal: WriteAheadLog, frames: WalChecksums, database_fd: int) -> None:
        self._wal = wal
        self._frames = frames
        self._bytes_max = limits.STATE_WAL_BYTES
        self._window = LatencyWindow(
            limits.STATE_CHECKPOINT_S,
            least=STATE_WAL_CALM_BYTES,
            initial=limits.STATE_WAL_BYTES,
            most=limits.STATE_WAL_BYTES,
        )
        self._region_window = LatencyWindow(
            limits.STATE_CHECKPOINT_S,
            least=limits.STATE_CHECKPOINT_REGIONS_MIN,
            initial=_REGIONS_MAX,
            most=_REGIONS_MAX,
        )
        self._regions = PendingRegions(frames)
        self.write_back = WriteBack(path, database_fd, self._region_window)
        self._next_copy_s = 0.0
        self._is_gradual = False  # a part of this WAL was written back, so its checkpoint says nothing about the disk
        self.clock: Callable[[], float] = lambda: 0.0  # stands still until ``adapt_to_disk``
        self._emptying_s = 0.0  # readers can make it take several attempts, of which the first does most of the work
        self.last_entry_bytes = 0
        self.needs_emptying = False  # whether ``empty_if_too_large`` should be called
        wal.on_copied = self._on_copied

    def adapt_to_disk(self, clock: Callable[[], float]) -> None:
        """Size the WAL by the duration of its checkpoints, because the Raft log's fsync waits behind their writes."""
        self.clock = clock
        self._window.size = STATE_WAL_CALM_BYTES
        self._region_window.size = limits.STATE_CHECKPOINT_REGIONS_MIN

    def limit_size(self, bytes_max: int) -> None:
        """Set the size that the free disk space allows."""
        self._bytes_max = bytes_max

    @property
    def is_disk_nearly_full(self) -> bool:
        return self._bytes_max < STATE_WAL_CALM_BYTES

    @property
    def regions_per_checkpoint(self) -> int:
        """How many scattered regions of the database the disk writes in STATE_CHECKPOINT_S."""
        return self._region_window.size

    def is_too_large(self) -> bool:
        """Return True if the WAL should be emptied, which delays the next entry in proportion to the WAL's size. The
        threshold is low for small entries (latency), and high while many writers fill the entries (throughput)."""
        if self._is_scattered():
            return True
        is_calm = self.last_entry_bytes <= STATE_ENTRY_CALM_BYTES
        bytes_max = STATE_WAL_CALM_BYTES if is_calm else self._window.size
        return self._wal.unsynced_bytes() >= min(bytes_max, self._bytes_max)

    def _is_scattered(self, windows: int = 1) -> bool:
        regions = windows * self._region_window.size
        return self._frames.last_commit().frames >= regions and self._regions.count() >= regions

    def can_copy_at_once(self) -> bool:
        """Return True if copying the whole WAL into the database would not take long."""
        return not self.write_back.is_running and not self._is_scattered(_GRADUAL_WINDOWS)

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
        size = self._wal.unsynced_bytes()
        regions = self._regions.count()
        is_representative = not self._is_gradual
        started_s = self.clock()
        self.empty_gradually()
        if self._is_gradual or not is_representative:
            self._emptying_s = 0.0
            return
        self._emptying_s += self.clock() - started_s
        if not self.is_too_large():
            self._window.record(size, self._emptying_s)
            self._region_window.record(regions, self._emptying_s)
            self._emptying_s = 0.0

    def empty_gradually(self) -> bool:
        """Like ``WriteAheadLog.empty``, but if that would take long, have a thread write the pages, and return False
        until it has."""
        if self._wal.unsynced_bytes() >= min(self._bytes_max, limits.STATE_WAL_BYTES_MAX):
            return self._wal.empty()
        if self.write_back.is_running:
            return False
        if not self._is_scattered(_GRADUAL_WINDOWS):
            return self._wal.empty()
        if self.clock() >= self._next_copy_s:
            self._start_write_back()
        return False

    def _start_write_back(self) -> None:
        self._is_gradual = True
        self._wal.copy_to_page_cache()
        if regions := self._regions.take_copied():
            self.write_back.start(regions, self.clock)
        else:  # a reader needs the old pages
            self._next_copy_s = self.clock() + _BLOCKED_PAUSE_S

    def work_off_backlog(self) -> bool:
        """Continue a gradual checkpoint. Return True if the disk is ready for the pages of another bulk command."""
        if self._is_gradual and not self.write_back.is_running:
            self.empty_gradually()
        return not self.write_back.is_running

    def _on_copied(self) -> None:
        self._regions.take_copied()
        self._is_gradual = False
