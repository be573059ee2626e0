"""Sends the pages of a scattered checkpoint to the disk in steps (docs/design/state.md#checkpoints).

Nothing but speed depends on this. The WAL keeps all frames until an ordinary checkpoint has synced the database.
"""

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.common.disk import fsync, portability
from raftfs.common.latency_window import LatencyWindow
from raftfs.server.state.storage.page_checksums import region_of_page
from raftfs.server.state.storage.wal_checksums import WalChecksums

_STEPS_PER_WINDOW: Final = 8  # an fsync of the log is several writes, each of which waits for a step


class PendingRegions:
    """The regions of the database file that the next checkpoint must write. Only for the writer."""

    def __init__(self, wal: WalChecksums) -> None:
        self._wal = wal
        self._salts = b""
        self._first_frame = 0  # the pages of earlier frames are on the disk, or on their way
        self._next_frame = 0
        self._regions: set[int] = set()  # of the frames between those two

    def count(self) -> int:
        salts, frames = self._wal.last_commit()
        if salts != self._salts:
            self._salts = salts
            self._restart_at(0)
        self._regions |= self._regions_of_frames(self._next_frame, frames)
        self._next_frame = frames
        return len(self._regions)

    def take_copied(self) -> list[int]:
        """Return the regions of the frames that have been copied since the last call, and stop counting them."""
        self.count()
        copied = self._wal.count_copied_frames()
        regions = self._regions_of_frames(self._first_frame, copied)
        self._restart_at(copied)
        return sorted(regions)

    def _restart_at(self, frame: int) -> None:
        self._first_frame = frame
        self._next_frame = frame
        self._regions = set()

    def _regions_of_frames(self, start: int, stop: int) -> set[int]:
        return {region_of_page(page) for page in self._wal.pages_of_frames(start, stop)}


class WriteBack:
    """Writes modified regions of the database in a thread. Call ``close`` before ``fd`` is closed.
    ``window``: the regions that a checkpoint may write at once. It belongs to the thread while that runs."""

    def __init__(self, path: Path, fd: int, window: LatencyWindow) -> None:
        self._window = window
        self._path = path
        self._fd = fd
        self._thread: threading.Thread | None = None
        self._is_closed = False

    @property
    def is_running(self) -> bool:
        return self._thread is not None and self._thread.is_alive()

    def start(self, regions: list[int], clock: Callable[[], float]) -> None:
        assert not self.is_running
        self._thread = threading.Thread(target=self._run, args=(regions, clock), name="raftfs-write-back", daemon=True)
        self._thread.start()

    def wait(self, timeout_s: float | None) -> None:
        if self._thread is not None:
            self._thread.join(timeout_s)

    def close(self) -> None:
        self._is_closed = True
        self.wait(None)

    def _run(self, regions: list[int], clock: Callable[[], float]) -> None:
        started_s = clock()
        regions_per_step = self._window.size // _STEPS_PER_WINDOW
        for first in range(0, len(regions), regions_per_step):
            if self._is_closed:
                return
            step = regions[first : first + regions_per_step]
            start = step[0] * limits.STATE_REGION_BYTES
            stop = (step[-1] + 1) * limits.STATE_REGION_BYTES
            try:
                portability.write_back(self._fd, start, stop - start)
            except OSError as error:  # the kernel now counts these pages as clean, and only a restart copies them again
                fsync.exit_on_failure(self._path, error, "writing")
        self._window.record(len(regions), clock() - started_s)
