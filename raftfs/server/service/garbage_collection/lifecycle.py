"""Runs the passes of lifecycle rules on the leader. The schedule is in the replicated state, so a new leader only
repeats the passes that were in progress."""

import logging
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Final

from raftfs import limits
from raftfs.errors import Overloaded, PreconditionFailed, StorageFull, Unavailable
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.collector import RetentionEnforcer
from raftfs.server.service.garbage_collection.hold_publisher import RecentHolds
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.workers import paced
from raftfs.server.state.commands import Expire, Result, SourceFile
from raftfs.server.state.lifecycle.scan import scan_stored_rules
from raftfs.server.state.lifecycle.table import list_due_passes
from raftfs.server.state.lifecycle_records import PassTotals

_log = logging.getLogger(__name__)

LIFECYCLE_RETRY_S: Final = 10.0  # before a pass is repeated that full disks have blocked
LIFECYCLE_PASSES_MAX: Final = 100  # in progress at a time
LIFECYCLE_BATCH_FILES: Final = 32  # expired by one command, during which no node applies other writes
LIFECYCLE_BATCH_HISTORY_ROWS: Final = 64  # read by one command that deletes versions, which takes about as long
LIFECYCLE_BATCH_LATENCY_S: Final = 0.010  # where commands take n times this long, batches are n times as large
LIFECYCLE_BATCH_TIMES_MAX: Final = 8  # the largest such n


@dataclass
class _Pass:
    """A pass in progress. ``after``: the position that it has reached. ``totals``: by field of ``PassTotals``.
    ``blocked``: why some expired files could not be deleted. ``resume_s``: the monotonic end of a pause."""

    path: str
    version: int
    after: str = ""
    totals: Counter[str] = field(default_factory=Counter)
    blocked: str = ""
    resume_s: float = 0.0


class LifecycleWorker:
    def __init__(self, context: ServiceContext, proposer: Proposer, retention: RetentionEnforcer) -> None:
        self._reader, self._housekeeping, self._proposer = context.reader, context.housekeeping, proposer
        self._clock, self._clocks, self._retention = context.clock, context.consensus.clocks, retention
        self._passes: list[_Pass] = []
        self._latencies_s = deque([0.0], maxlen=3)  # of the last commands

    async def run_round(self) -> None:
        """Advance the due passes in turn, so that a large directory does not hold up the others. After an error, a
        later round repeats the page."""
        while passes := self._runnable_passes():
            for one in passes:
                try:
                    await self._run_page(one)
                except PreconditionFailed:  # the rules have changed, so the pass is no longer due
                    pass
                except Exception:  # the next round belongs to the other directories
                    one.resume_s = self._clock.monotonic() + 2 * limits.LIFECYCLE_ROUND_S
                    raise

    def _runnable_passes(self) -> list[_Pass]:
        due = []
        if self._retention.may_delete_by_age:
            due = self._reader.run_query(list_due_passes, self._clocks.time_ms(), LIFECYCLE_PASSES_MAX)
        known = {one.version: one for one in self._passes}
        self._passes = [known.get(version) or _Pass(path, version) for path, version in due]
        return [one for one in self._passes if one.resume_s <= self._clock.monotonic()]

    async def _run_page(self, one: _Pass) -> None:
        if not self._retention.may_delete_by_age:
            return
        arguments = (one.path, one.after, self._clocks.time_ms())
        page = await paced(
            self._clock.monotonic,
            self._housekeeping.call(lambda reader: reader.run_query(scan_stored_rules, *arguments)),
        )
        await self._delete_versions(one, page.histories, page.history_rows)
        await self._expire_files(one, page.files)
        one.totals["locked"] += page.locked
        one.after = page.next or ""
        if page.next is not None:
            return
        if one.blocked:  # the pass stays due, and so becomes overdue
            _log.warning("cannot delete the expired files in %s: %s", one.path, one.blocked)
            one.blocked, one.resume_s = "", self._clock.monotonic() + LIFECYCLE_RETRY_S
            del one.totals["locked"]
            return
        self._passes.remove(one)
        # This costs no more than one put, and a pause after it would delay the passes of many small directories.
        await self._proposer.propose(Expire(one.path, one.version, totals=PassTotals(**one.totals)))

    async def _delete_versions(self, one: _Pass, histories: list[str], rows: int) -> None:
        if not histories:
            return
        holds = self._retention.holds.start_run()
        paths_per_row = len(histories) / rows
        while histories:
            count = max(1, int(self._scaled(LIFECYCLE_BATCH_HISTORY_ROWS) * paths_per_row))
            result = await self._propose(Expire(one.path, one.version, histories=histories[:count]), holds)
            one.totals.update(
                versions=len(result.operations), version_bytes=sum(each.size for each in result.operations)
            )
            histories = histories[result.pruned :]

    async def _expire_files(self, one: _Pass, files: list[SourceFile]) -> None:
        while files:
            count = self._scaled(LIFECYCLE_BATCH_FILES)
            command, files = Expire(one.path, one.version, files[:count]), files[count:]
            try:
                result = await self._propose(command, holds=None)
            except (StorageFull, Overloaded) as error:  # continue with the versions, whose deletion frees space
                one.blocked = error.detail
                return
            one.totals.update(files=len(result.operations), file_bytes=sum(each.size for each in result.operations))

    def _scaled(self, batch: int) -> int:
        """Enlarge a batch if commits are slow. It then still adds little to other writes, and passes keep up."""
        scale = min(self._latencies_s) / LIFECYCLE_BATCH_LATENCY_S
        return int(batch * min(max(1, scale), LIFECYCLE_BATCH_TIMES_MAX))

    async def _propose(self, command: Expire, holds: RecentHolds | None) -> Result:
        async def commit() -> Result:
            started_s = self._clock.monotonic()
            result = await self._proposer.propose(command)
            self._latencies_s.append(self._clock.monotonic() - started_s)
            return result

        if not await self._retention.prepare_deletion(command, holds):
            raise Unavailable("paused, because the leader or the cluster time has changed", outcome="not_applied")
        return await paced(self._clock.monotonic, commit())
