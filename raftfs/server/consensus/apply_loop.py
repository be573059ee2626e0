"""Applies committed entries to the state machine, and delivers their results."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Any, Final

from raftfs.errors import StorageFull, Unavailable
from raftfs.server.consensus.core.proposals import ProposalQueue
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.deferred_commit import DeferredCommit
from raftfs.server.consensus.disk_space import DiskSpace
from raftfs.server.consensus.interfaces import (
    StateMachineApplier,
)
from raftfs.server.consensus.log.entries import CommittedEntry, load_entries
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.worker_thread import WorkerThread
from raftfs.server.consensus.read_barrier import ReadBarrier
from raftfs.server.consensus.retained_log import RetainedLog
from raftfs.server.consensus.steady_state import SteadyState

log = logging.getLogger("raftfs.server.consensus.member")  # log filters select all parts of a member by this name

_FOLLOWER_APPLY_INTERVAL_S: Final = 0.1  # a follower collects entries for this long, unless a read needs them
_WATCHED_APPLY_INTERVAL_S: Final = 0.025  # the same while it has watches, on which the caches of mounts depend
_LOOP_COMMANDS_MAX: Final = 64  # applied in one iteration of the event loop, which takes a few milliseconds


class ApplyLoop:
    """A leader applies small entries on the event loop (``apply_small_entries``). Every entry, including those, then
    passes through ``run``, and only there does it come to count as applied. ``needed`` wakes ``run``."""

    def __init__(
        self,
        *,
        raft: Raft,
        journal: Journal,
        applier: StateMachineApplier,
        thread: WorkerThread,
        needed: asyncio.Event,
        deferred: DeferredCommit,
        proposals: ProposalQueue,
        read_barrier: ReadBarrier,
        retention: RetainedLog,
        space: DiskSpace,
        steady: SteadyState,
        clock: Callable[[], float],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._raft = raft
        self._journal = journal
        self._applier = applier
        self._thread = thread
        self._needed = needed
        self._deferred = deferred
        self._proposals = proposals
        self._read_barrier = read_barrier
        self._retention = retention
        self._space = space
        self._steady = steady
        self._clock = clock
        self._fail = fail
        self._follower_apply_interval_s = _FOLLOWER_APPLY_INTERVAL_S
        self._apply_started_s = float("-inf")  # when this node last started to apply entries
        self.applied_index = applier.applied_index
        """the last entry whose changes the state database has committed"""
        self.answered_index = self.applied_index
        """the last entry whose results were delivered; ahead of ``applied_index`` while a commit is deferred"""

    def apply_small_entries(self) -> None:
        """Apply committed entries without a thread switch, as far as their commit can be deferred."""
        budget = _LOOP_COMMANDS_MAX
        for index in range(self.answered_index + 1, self._raft.max_applicable_index + 1):
            term = self._journal.term(index)
            commands = self._proposals.deferrable_commands(index, term)
            if commands is None or len(commands) > budget:
                return
            results = self._deferred.try_apply(index, term, commands)
            if results is None:
                return
            budget -= len(commands)
            # ``applied_index`` stays: barriers and compaction must not rely on an open transaction.
            self.answered_index = index
            self._proposals.on_applied(index, term, results)

    def wake_if_due(self, now_s: float) -> float:
        """Wake ``run`` if committed entries are due. Return when to call this again; infinity if there is no need."""
        if self._raft.max_applicable_index > self.applied_index:
            due_s = self._apply_due_s()
            if now_s < due_s:
                return due_s
            self._needed.set()
        return float("inf")

    def hasten_deferred_commit(self) -> None:
        if self.answered_index > self.applied_index:
            self._needed.set()

    def _apply_due_s(self) -> float:
        """Return when the apply task should take the committed entries that are not applied yet."""
        if self._read_barrier.awaits_entries or not self._steady.was_entered:
            return float("-inf")
        if not self._raft.state.is_leader:
            return self._apply_started_s + self._follower_apply_interval_s
        if self._raft.max_applicable_index > self.answered_index:
            return float("-inf")
        return self._deferred.due_s

    def set_watched(self, is_watched: bool) -> None:
        """While clients watch this node for changes, it applies entries sooner as a follower."""
        self._follower_apply_interval_s = _WATCHED_APPLY_INTERVAL_S if is_watched else _FOLLOWER_APPLY_INTERVAL_S

    async def run(self) -> None:
        """Apply committed entries and compact the log until the member stops."""
        while True:
            await self._needed.wait()
            self._needed.clear()
            try:
                await self._retention.compact(self.applied_index)
                goal = self._raft.max_applicable_index
                while self.applied_index < min(goal, self._raft.max_applicable_index):
                    self._apply_started_s = self._clock()
                    entries = await load_entries(
                        self._journal, self.applied_index + 1, self._raft.max_applicable_index, self._thread
                    )
                    try:
                        results = await self._thread.call(self._applier.apply, entries)
                    except StorageFull as error:
                        await self._space.reclaim_or_wait("state", self._thread, error)
                        await self._retention.compact(self.applied_index)
                        continue
                    self._on_entries_applied(entries[: len(results)], results)
                    if self._applier.needs_maintenance:
                        await self._thread.call(self._applier.run_maintenance)
                    await self._retention.compact(self.applied_index)
            except Unavailable as error:  # the state is corrupt; this member keeps voting until it is repaired
                log.error("cannot apply the entries after index %d: %s", self.applied_index, error.detail)
                self._read_barrier.on_applying_halted(error.detail)
                return self.invalidate_state(self._raft.rejoin.invalid_state_reason or error.detail)
            except Exception as error:
                return self._fail(error)

    def _on_entries_applied(self, entries: Sequence[CommittedEntry], results: Sequence[Sequence[Any]]) -> None:
        self._space.on_written("state")
        for entry, entry_results in zip(entries, results, strict=True):
            self.applied_index = entry.index
            self._proposals.on_applied(
                entry.index, entry.term, entry_results if entry.configuration is None else [None]
            )
        if self.applied_index >= self.answered_index:
            self.answered_index = self.applied_index
            self._deferred.on_all_applied()
        # Only now are the entries committed in SQLite, so that the reads that this releases see them.
        self._read_barrier.on_applied(self.applied_index)
        if not self._steady.was_entered or self._proposals.has_queued_proposals:
            self._steady.schedule_entry_processing()

    def invalidate_state(self, reason: str) -> None:
        """Stop using this node's corrupt state until the next start: reject reads with ``reason``, propose nothing, and
        fail pending proposals with UnknownOutcome."""
        self._raft.rejoin.invalid_state_reason = reason
        self._proposals.fail_in_flight_as_unknown("this node's state database was found to be invalid")
