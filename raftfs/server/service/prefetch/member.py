"""A member's part in prefetching: it rehearses its own commands, and those that the leader announces."""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.prefetch.database_disk import DatabaseDisk
from raftfs.server.service.workers import WorkerPool
from raftfs.server.state.rehearsal import Rehearser
from raftfs.server.state.writer_priority import LowPriorityWork, WriterActivity

_log = logging.getLogger(__name__)

REHEARSAL_REQUEST: Final = "rehearse"


class MemberPrefetcher:
    def __init__(
        self, context: ServiceContext, disk: DatabaseDisk, rehearser: Rehearser, writer: WriterActivity
    ) -> None:
        self._context = context
        self._rehearser = rehearser
        self._disk = disk
        self._writer = writer
        self._rehearsal_threads = WorkerPool(limits.PREFETCH_THREADS, "raftfs-rehearsal")
        self._hinted_rehearsals: set[asyncio.Task[None]] = set()
        self._is_closed = False
        context.transport.set_handler(REHEARSAL_REQUEST, self._on_rehearsal)

    async def rehearse(self, envelope: bytes) -> None:
        """Raises Unavailable or DeadlineExceeded if this member is not up to date."""
        now_s = self._context.clock.monotonic
        deadline_s = now_s() + limits.PREFETCH_S_MAX
        work = LowPriorityWork(self._writer, now_s)

        def should_stop() -> bool:
            work.yield_to_writer()  # the kernel prefers reads, so they would stretch a checkpoint to seconds
            return self._is_closed or now_s() > deadline_s

        # In an older state, a step of pruning would read the pages of the previous step.
        await self._context.consensus.barrier(timeout_s=limits.PREFETCH_S_MAX)
        if self._is_closed:
            return
        try:
            await self._rehearsal_threads.run(self._rehearser.rehearse, envelope, should_stop)
        except (RaftfsError, OSError) as error:  # the state machine meets it too, and handles it
            _log.debug("cannot rehearse a command: %s", error)
        await self._disk.finish_checkpoint(deadline_s)

    async def _on_rehearsal(self, _peer: str, payload: memoryview) -> bytes:
        """The request is only a hint that the command will follow: the leader does not wait for the rehearsal."""
        if len(self._hinted_rehearsals) < limits.PREFETCH_JOBS_MAX:
            task = self._context.background.spawn(self._rehearse_if_cold(bytes(payload)), "prefetch")
            self._hinted_rehearsals.add(task)
            task.add_done_callback(self._hinted_rehearsals.discard)
        return b""

    async def _rehearse_if_cold(self, envelope: bytes) -> None:
        if await self._disk.is_cold():
            with suppress(RaftfsError):  # it reads the pages when it applies the command
                await self.rehearse(envelope)

    async def close(self) -> None:
        self._is_closed = True
        await self._rehearsal_threads.close()
