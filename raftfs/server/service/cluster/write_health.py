"""Decides whether one kind of storage (chunks or packs) has a *storage fault*: its writes fail or stall.

Writes only raise a suspicion; a probe in a thread of its own confirms it, and later shows that the cause is gone. A
disk on which any write or probe finishes is slow, not stalled. Time is counted in rounds, so that a process that was
stopped or starved of CPU time does not blame its disk.
"""

import asyncio
from typing import Final

from raftfs.common.disk.space import is_out_of_space
from raftfs.common.disk.write_tracking import TrackedStorage, describe_error
from raftfs.common.thread_pool import to_thread
from raftfs.server.consensus.log.worker_thread import WorkerThread

STORAGE_IDLE_PROBE_ROUNDS: Final = 5  # between two checks of the directories while no write fails or waits
STORAGE_FAILED_ROUNDS: Final = 2  # errors in this many rounds are a fault
STORAGE_STALL_ROUNDS: Final = 4  # so is a probe that takes this long while no write finishes
STORAGE_WRITE_ROUNDS_MAX: Final = 30  # and this long without a finished write, even if probes pass
STORAGE_RECOVERY_PROBES: Final = 3  # a fault ends after this many probes have passed


class WriteHealth:
    """``kind`` names the storage in messages."""

    def __init__(self, kind: str, storage: TrackedStorage) -> None:
        self.kind = kind
        self._subject = f"{kind} writes in {storage.directory}"
        self._storage = storage
        self._thread = WorkerThread(f"raftfs-{kind}-probe")
        self._probe: asyncio.Future[str | None] | None = None
        self.fault: str | None = None
        self.is_stalled = False
        # The tracker's counters at the last round.
        self._finished_writes = 0
        self._failed_writes = 0
        # Consecutive rounds in which no write finished while a write, or the probe, was pending.
        self._write_wait_rounds = 0
        self._probe_wait_rounds = 0
        self._failed_rounds = 0  # since the storage was last healthy
        self._passed_probes = 0  # since the last failed round
        self._rounds_since_probe = 0

    @property
    def is_failing(self) -> bool:
        """True if there is a fault, and no probe has passed since it last showed."""
        return self.fault is not None and not self._passed_probes

    @property
    def is_probing(self) -> bool:
        return self._probe is not None and not self._probe.done()

    def run_round(self, *, is_disk_full: bool, has_disk_progress: bool = False) -> None:
        """Update ``fault``, and start a probe if one is due. Never waits for the disk. ``has_disk_progress``: the Raft
        log was synced on the same file system since the last round."""
        writes = self._storage.writes
        finished = writes.finished
        failed = writes.failed
        has_progress = finished != self._finished_writes
        error = writes.last_error if failed != self._failed_writes else None
        self._finished_writes = finished
        self._failed_writes = failed

        has_probed = False
        if self._probe is not None and self._probe.done():
            probe, self._probe = self._probe, None
            error = probe.result() or error
            has_probed = True
        self._write_wait_rounds = self._write_wait_rounds + 1 if writes.pending and not has_progress else 0
        if self._probe is None or has_progress or has_disk_progress:
            self._probe_wait_rounds = 0
        else:
            self._probe_wait_rounds += 1
        self._update_fault(error, has_probed)

        self._rounds_since_probe += 1
        is_suspect = bool(self._failed_rounds or self._write_wait_rounds)
        if self._probe is None and (is_suspect or self._rounds_since_probe >= STORAGE_IDLE_PROBE_ROUNDS):
            self._rounds_since_probe = 0
            self._probe = self.start_probe(write=is_suspect and not is_disk_full)

    def _update_fault(self, error: str | None, has_probed: bool) -> None:
        self.is_stalled = (
            self._probe_wait_rounds >= STORAGE_STALL_ROUNDS or self._write_wait_rounds >= STORAGE_WRITE_ROUNDS_MAX
        )
        if self.is_stalled or error is not None:
            self._failed_rounds += 1
            self._passed_probes = 0
            if self.is_stalled:
                self.fault = f"{self._subject} have stalled: the disk hangs, or its file system is frozen"
            elif self._failed_rounds >= STORAGE_FAILED_ROUNDS:
                self.fault = f"{self._subject} fail: {error}"
        elif has_probed and self._failed_rounds:
            self._passed_probes += 1
            if self._passed_probes >= STORAGE_RECOVERY_PROBES:
                self._failed_rounds = 0
                self.fault = None

    def start_probe(self, *, write: bool) -> asyncio.Future[str | None]:
        """Return a future for the reason why a write would fail now, or None."""
        return self._thread.call(self._run_probe, write)

    def _run_probe(self, write: bool) -> str | None:
        try:
            self._storage.probe(write=write)
        except OSError as error:
            if not is_out_of_space(error):
                return describe_error(error)
        return None

    async def close(self) -> None:
        await to_thread(self._thread.close)
