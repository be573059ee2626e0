"""Writes and reads the journal in its thread, and tells Raft what has become durable."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from raftfs.common.contexts import fresh_context
from raftfs.common.disk.space import is_out_of_space
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.disk_space import DiskSpace
from raftfs.server.consensus.log.journal import Journal, PendingWriteBatch, StoredEntries
from raftfs.server.consensus.log.worker_thread import WorkerThread
from raftfs.server.consensus.log.write_latency import WriteLatency
from raftfs.server.consensus.steady_state import SteadyState


class LogWriter:
    def __init__(
        self,
        *,
        raft: Raft,
        journal: Journal,
        thread: WorkerThread,
        latency: WriteLatency,
        space: DiskSpace,
        steady: SteadyState,
        clock: Callable[[], float],
        request_tick: Callable[[], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._raft = raft
        self._journal = journal
        self._thread = thread
        self._latency = latency
        self._space = space
        self._steady = steady
        self._clock = clock
        self._request_tick = request_tick
        self._fail = fail
        self._hard_state = journal.hard_state
        self._writing: asyncio.Future[Any] | None = None  # the last journal write, or the delay before its retry
        self._writing_hard_state: asyncio.Task[None] | None = None

    def start_writes(self) -> bool:
        """Start to write the term, the vote and the entries that are not durable yet. Return True if a write of entries
        has started."""
        if not self._hard_state.is_durable and self._writing_hard_state is None:
            self._writing_hard_state = asyncio.create_task(
                self._write_hard_state(), name="raft-hard-state", context=fresh_context()
            )
        flush = self._journal.take()
        if flush is None:
            return False
        self._start_journal_write(flush)
        return True

    def _start_journal_write(self, flush: PendingWriteBatch) -> None:
        """Start a journal write. A callback handles the result: a task would add loop iterations on every member."""
        # Linux AIO would save two thread switches, at most a tenth of a lone commit. But it syncs only what the event
        # loop has written itself, and that write blocks on a frozen file system.
        self._writing = self._thread.call(self._write_journal, flush)
        self._writing.add_done_callback(partial(self._on_journal_written, flush))

    def _write_journal(self, flush: PendingWriteBatch) -> tuple[float, float]:
        """Return when the write started and ended. Measured on the loop, a busy leader's disk would look slow."""
        started_s = self._clock()
        self._journal.write(flush)
        return started_s, self._clock()

    def _on_journal_written(self, flush: PendingWriteBatch, writing: asyncio.Future[tuple[float, float]]) -> None:
        """Acknowledge the written entries, or retry the write later if the disk is full."""
        if writing.cancelled():
            return
        error = writing.exception()
        if isinstance(error, OSError) and is_out_of_space(error):
            self._writing = asyncio.create_task(
                self._retry_journal_write(flush, error), name="raft-journal", context=fresh_context()
            )
            return
        try:
            started_s, ended_s = writing.result()  # raises any other error
            self._latency.record(started_s, ended_s)
            self._space.on_written("log")
            # Only a successful fsync may release the acknowledgements that wait for it (rule 1).
            self._journal.mark_durable(flush)
            self._raft.flush_deferred_acks()
        except Exception as failure:
            return self._fail(failure)
        self._steady.schedule_entry_processing()

    async def _retry_journal_write(self, flush: PendingWriteBatch, error: OSError) -> None:
        await self._space.reclaim_or_wait("log", self._thread, error)
        self._start_journal_write(flush)

    async def _write_hard_state(self) -> None:
        try:
            while (write := self._hard_state.take()) is not None:
                started_s = self._clock()
                await self._thread.call(write)
                self._raft.on_hard_state_written(self._clock() - started_s)
        except Exception as error:
            return self._fail(error)
        self._writing_hard_state = None
        self._request_tick()

    def read_entries(self, stored: StoredEntries, on_read: Callable[[list[bytes]], None]) -> None:
        def deliver(reading: asyncio.Future[list[bytes]]) -> None:
            try:
                on_read(reading.result())
            except Exception as error:
                self._fail(error)

        # This thread also deletes segments, so a later compaction cannot overtake the read.
        self._thread.call(self._journal.read, stored).add_done_callback(deliver)

    async def finish_writes(self) -> None:
        """Wait for the writes that have started, except for one that is waiting for disk space."""
        while self._writing is not None and not self._writing.done():  # a write to a full disk may be retried
            if self._space.is_full:
                self._writing.cancel()
            await asyncio.gather(self._writing, return_exceptions=True)
        if self._writing_hard_state is not None:
            await self._writing_hard_state
