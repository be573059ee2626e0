"""Finds out whether a bulk command would have to wait for the disk of this member's database."""

import asyncio
import math
from contextlib import suppress
from typing import Final

from raftfs.common.disk.cache_probe import measure_read_s, sample_uncached_pages
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.workers import WorkerPool
from raftfs.server.state import StateMachine

PREFETCH_SLOW_READ_S: Final = 0.004  # half a rotation of a hard disk; a cloud volume needs about a millisecond

_MEASUREMENT_S_MAX: Final = 0.1
_PROBE_VALID_TIMES: Final = 30  # a probe is valid for this multiple of its duration, so that probing costs little
_PROBE_VALID_S_MIN: Final = 0.25
_PROBE_VALID_S_MAX: Final = 5.0
_BACKLOG_POLL_S: Final = 0.05


class DatabaseDisk:
    def __init__(self, context: ServiceContext, state: StateMachine) -> None:
        self._context = context
        self._pacer = state.pacer
        self._files = state.descriptors
        self._probe_threads = WorkerPool(2, "raftfs-cache-probe")  # at most one of them waits for the disk
        self._measurement: asyncio.Task[float] | None = None
        self._probe: asyncio.Task[bool] | None = None
        self._probe_expires_s = -math.inf  # infinite while it runs
        self._is_closed = False

    @property
    def regions_per_checkpoint(self) -> int:
        return self._pacer.regions_per_checkpoint

    @property
    def has_slow_writes(self) -> bool:
        return self._context.consensus.log_latency.is_like_hard_disk

    async def is_cold(self) -> bool:
        """Return True if a slow disk has to read uncached parts of the database, or is still writing changed ones."""
        if self._is_closed:
            return False
        if self._pacer.write_back.is_running and self.has_slow_writes:
            return True
        if self._probe is None or self._probe_expires_s <= self._context.clock.monotonic():
            self._probe_expires_s = math.inf
            self._probe = self._context.background.spawn(self._run_probe(), "cache probe")
        return await asyncio.shield(self._probe)

    async def _run_probe(self) -> bool:
        now_s = self._context.clock.monotonic
        started_s = now_s()
        try:
            return await self._has_slow_reads()
        finally:
            valid_s = _PROBE_VALID_TIMES * (now_s() - started_s)
            self._probe_expires_s = now_s() + min(max(valid_s, _PROBE_VALID_S_MIN), _PROBE_VALID_S_MAX)

    async def _has_slow_reads(self) -> bool:
        pages = await self._probe_threads.run(sample_uncached_pages, self._files)
        if not pages:
            return False
        if self._measurement is None or self._measurement.done():
            reads = self._probe_threads.run(measure_read_s, pages)
            self._measurement = self._context.background.spawn(reads, "read latency")
        with suppress(TimeoutError, OSError):
            latency_s = await asyncio.wait_for(asyncio.shield(self._measurement), _MEASUREMENT_S_MAX)
            return latency_s >= PREFETCH_SLOW_READ_S
        return True

    async def finish_checkpoint(self, deadline_s: float) -> None:
        """Without this wait, a series of commands would change pages faster than the disk writes them."""
        while not self._is_closed and self._context.clock.monotonic() <= deadline_s:
            if await self._context.consensus.run_between_entries(lambda machine: machine.pacer.work_off_backlog()):
                return
            await asyncio.sleep(_BACKLOG_POLL_S)

    async def close(self) -> None:
        self._is_closed = True
        await self._probe_threads.close()
