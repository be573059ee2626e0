"""Lets a leader respond to small writes before their state transaction is committed (docs/design/consensus.md).

The Raft log is the durable record of a write, so its response need not wait for the state database. The leader applies
such entries on the event loop, in memory, and the apply thread commits them later, all at once.

An entry counts as *applied* only after that commit. Read barriers, compaction and garbage collection all rely on the
applied index, so none of them depends on this module. If the commit fails, the entries are simply still unapplied.
"""

import asyncio
import threading
from collections.abc import Callable, Sequence
from typing import Any, Final

from raftfs.common.disk.cached_reads import NotCached
from raftfs.config import RaftTimes
from raftfs.server.consensus.interfaces import StateMachineApplier
from raftfs.server.consensus.log.worker_thread import WorkerThread
from raftfs.server.consensus.log.write_latency import WriteLatency

_COMMIT_DELAY_S: Final = 0.025
_SUSPENSION_HEARTBEATS: Final = 100  # after a slow call, all entries go to the apply thread for this long


class DeferredCommit:
    """The event loop and ``thread`` take turns with the state machine: the loop uses it only while the thread is idle,
    and only the loop gives the thread work."""

    def __init__(
        self,
        applier: StateMachineApplier,
        thread: WorkerThread,
        clock: Callable[[], float],
        times: RaftTimes,
        latency: WriteLatency,
    ) -> None:
        self._applier = applier
        self._thread = thread
        self._clock = clock
        self._latency = latency
        self._slow_call_s = times.heartbeat_ms / 1000
        self._suspension_s = _SUSPENSION_HEARTBEATS * times.heartbeat_ms / 1000
        self._wait_s_max = times.election_timeout_ms_min / 2000  # the followers keep their leader meanwhile
        self._loop: asyncio.AbstractEventLoop  # set before the first transaction begins
        self._loop_thread = 0
        self.due_s = float("inf")
        """When the newest transaction should be committed."""
        self._suspended_until_s = float("-inf")
        self._overdue: threading.Event | None = None  # a commit for which a reader has waited in vain

    def try_apply(self, index: int, term: int, commands: Sequence[bytes]) -> list[Any] | None:
        """Apply a committed entry on the event loop and return its results. None leaves it to the apply thread."""
        if not self._latency.is_fast:
            return None  # a thread switch costs nothing compared with such an fsync, or with reading a page
        started_s = self._clock()
        if started_s < self._suspended_until_s or not self._thread.is_idle:
            return None
        if self._applier.pending_commit is None:
            self._loop = asyncio.get_running_loop()
            self._loop_thread = threading.get_ident()
            self.due_s = min(self.due_s, started_s + _COMMIT_DELAY_S)
        try:
            results = self._applier.try_apply_deferred(index, term, commands)
        except NotCached:
            self._thread.call(self._applier.commit_deferred)
            self._suspend()  # the next entries and their commits would probably need the disk too
            return None
        if self._clock() - started_s > self._slow_call_s:  # it has probably read from a slow disk
            self._suspend()
        return results

    def on_all_applied(self) -> None:
        """Call this when every entry that ``try_apply`` has taken counts as applied."""
        self.due_s = float("inf")

    def wait(self) -> None:
        """Have the open transaction committed, if there is one, and block until then. Thread-safe.

        Every read transaction calls this first, so that even a read without a barrier sees what this node has
        acknowledged. If the disk is too slow, such a read sees the last committed state instead, as on a follower:
        heartbeats matter more.
        """
        pending = self._applier.pending_commit
        if pending is None or pending is self._overdue:
            return
        started_s = self._clock()
        is_on_loop = threading.get_ident() == self._loop_thread
        if is_on_loop:
            self.start_commit()
        else:
            self._loop.call_soon_threadsafe(self.start_commit)
        if not pending.wait(self._wait_s_max):
            self._overdue = pending
            self._suspend()
        elif is_on_loop and self._clock() - started_s > self._slow_call_s:
            self._suspend()

    def start_commit(self) -> None:
        """Have the apply thread commit the open transaction, if there is one."""
        if self._applier.pending_commit is not None:
            self._thread.call(self._applier.commit_deferred)

    def _suspend(self) -> None:
        self._suspended_until_s = self._clock() + self._suspension_s
