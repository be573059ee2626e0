"""Prunes expendable history on the leader: gathers the evidence for ``shortage_policy``, and carries out its cuts.

Single disks, chunk disks and metadata disks are judged separately, each by the bytes that such a disk stores.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.server.service.cluster.disk_capacity import FullDiskPolicy
from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection import shortage_policy
from raftfs.server.service.garbage_collection.collector import RetentionEnforcer
from raftfs.server.service.garbage_collection.disk_trends import DiskTrends
from raftfs.server.service.garbage_collection.hold_publisher import RecentHolds
from raftfs.server.service.garbage_collection.shortage_policy import Amount, Cut, Disk, History, Timing
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Reader
from raftfs.server.state.bucket_history import Candidate, find_oldest_candidates, pruning_order, select_prunable
from raftfs.server.state.commands import NominatedVersion, Placement, PruneExpendable
from raftfs.server.state.history.expendable import count_names
from raftfs.server.state.queries.protection import read_window_s
from raftfs.server.state.rules import RULES
from raftfs.server.state.space_usage import DiskContent, measure_expendable_histories
from raftfs.server.state.storage.released_chunks import ChunkTurnover
from raftfs.server.state.storage.repacking import count_reclaimable_bytes
from raftfs.server.state.tables.contents import has_unreferenced_contents

_log = logging.getLogger(__name__)

EXPENDABLE_CANDIDATES_MAX: Final = 100_000  # the oldest expendable versions that one search finds
EXPENDABLE_REST_TIMES: Final = 10  # the pause after a search, as a multiple of its duration
EXPENDABLE_WARNING_S: Final = 3600.0  # the warning about a bucket continues for this long after its pruning


class _PrunedData(NamedTuple):
    """Pruned history, which still counts toward the growth of its bucket."""

    bucket: str
    ended_ms: int
    size: int


def _share_of_chunks(table: Placement, member: str) -> float:
    if not table.slots:
        return 1.0
    return sum(member in owners for owners in table.slots) / len(table.slots)


def _select_disks(statuses: Mapping[str, NodeStatus], content: DiskContent) -> dict[str, NodeStatus]:
    """Return the members that have a disk with this content, each with the figures of that disk."""
    if content is DiskContent.ALL:
        return {name: one for name, one in statuses.items() if not one.disks}
    if content is DiskContent.INLINE:
        return {name: one.for_disk("metadata") for name, one in statuses.items() if one.disks}
    # A node outlives its chunk disk, on which pruning then frees nothing.
    return {name: one.for_disk("chunk") for name, one in statuses.items() if one.disks and not one.storage_fault}


def _is_stored_on(content: DiskContent, file_bytes: int) -> bool:
    """Return True if a file of this size usually has its data on such a disk."""
    usual = DiskContent.INLINE if file_bytes <= limits.INLINE_FILE_BYTES_MAX else DiskContent.CHUNKS
    return content in (usual, DiskContent.ALL)


class ExpendableHistoryPruner:
    """``thread`` is used for nothing else, because a search can take minutes."""

    def __init__(
        self,
        context: ServiceContext,
        proposer: Proposer,
        capacity: FullDiskPolicy,
        retention: RetentionEnforcer,
        thread: DatabaseReaderThread,
    ) -> None:
        self._context = context
        self._proposer = proposer
        self._capacity = capacity
        self._retention = retention
        self._thread = thread
        self._trends = {content: DiskTrends() for content in DiskContent}
        self._observed_index = -1
        self._pruned = {content: deque[_PrunedData](maxlen=EXPENDABLE_CANDIDATES_MAX) for content in DiskContent}
        self._at_risk: dict[DiskContent, set[str]] = {}
        self._warn_until_s: dict[str, float] = {}  # by the name of a bucket that was pruned
        self._next_round_s = 0.0

    def list_buckets_at_risk(self) -> list[str]:
        """Return the buckets whose history this node is about to prune, or has been pruning."""
        return sorted(set(self._warn_until_s).union(*self._at_risk.values()))

    async def observe(self) -> None:
        """Runs separately from ``run_round``, so that a long search leaves no gap in the evidence."""
        now_s = self._context.clock.monotonic()
        self._warn_until_s = {name: until_s for name, until_s in self._warn_until_s.items() if until_s > now_s}
        for content, trends in self._trends.items():
            trends.record_space(now_s, _select_disks(self._capacity.polled_statuses, content), self._timing)
        await self._observe_turnover()  # also on a follower, which may lead next

    async def _observe_turnover(self) -> None:
        consensus = self._context.consensus
        applied_index = consensus.applied_index
        if applied_index == self._observed_index:
            return
        counters = await consensus.run_between_entries(lambda machine: machine.space.chunk_turnover)
        for content, trends in self._trends.items():
            added = content.select(chunk_bytes=counters.added_bytes, inline_bytes=self._capacity.accepted_inline_bytes)
            released = content.select(chunk_bytes=counters.released_bytes, inline_bytes=0)
            trends.record_turnover(self._context.clock.monotonic(), ChunkTurnover(added, released), self._timing)
        self._observed_index = applied_index

    @property
    def _chunk_grace_s(self) -> float:
        reported = [one.chunk_grace_s for one in self._capacity.polled_statuses.values()]
        return max([self._context.config.chunk_grace_s, *reported])

    @property
    def _timing(self) -> Timing:
        # One round of the collector starts the grace period, another deletes the chunk, and a poll reports that.
        return Timing(self._chunk_grace_s + 2 * self._context.config.collect_period_s + limits.SPACE_POLL_S)

    async def run_round(self) -> None:
        context = self._context
        if not context.consensus.is_leader:
            self._at_risk = {}
            return
        started_s = context.clock.monotonic()
        if started_s < self._next_round_s:
            return
        self._next_round_s = started_s + context.config.collect_period_s
        for content in DiskContent:
            if _select_disks(self._capacity.polled_statuses, content):
                await self._relieve_disks(content)
            else:
                self._at_risk[content] = set()

    async def _relieve_disks(self, content: DiskContent) -> None:
        context = self._context
        started_s = context.clock.monotonic()
        written = self._trends[content].list_writes(started_s)
        growth_bytes_max = shortage_policy.forecast_writes(written, self._timing)
        if not shortage_policy.may_be_at_risk(await self._describe_disks(content), growth_bytes_max):
            self._at_risk[content] = set()
            return
        started_ms = context.consensus.clocks.time_ms()
        samples = await self._thread.call(partial(measure_expendable_histories, disk=content))
        histories = await context.workers.run(
            partial(self._summarize, content, samples, written, started_ms, self._timing)
        )
        duration_s = context.clock.monotonic() - started_s
        disks = await self._describe_disks(content)
        self._at_risk[content] = shortage_policy.find_buckets_at_risk(disks, histories)
        cuts = shortage_policy.plan_cuts(disks, histories)
        rest_s = EXPENDABLE_REST_TIMES * duration_s
        if any(disk.forecast_shortfall(2 * growth_bytes_max) for disk in disks):  # writers could outrun a long pause
            rest_s = duration_s
        self._next_round_s = max(self._next_round_s, context.clock.monotonic() + rest_s)
        for bucket in dict.fromkeys(cut.bucket for cut in cuts):
            choices = [self._select_oldest(samples[bucket], cut) for cut in cuts if cut.bucket == bucket]
            if oldest := max(choices, key=len):
                await self._prune_bucket(content, bucket, oldest, histories)

    async def _describe_disks(self, content: DiskContent) -> list[Disk]:
        await self._observe_turnover()
        table = self._context.reader.placement()
        statuses = _select_disks(self._capacity.polled_statuses, content)
        responding = statuses.keys() & self._context.consensus.configuration.voters
        shares = {member: _share_of_chunks(table, member) for member in responding}
        # All members have the same small files.
        if content is DiskContent.INLINE:
            shares = {member: 1.0 for member, share in shares.items() if share}
        in_packs = await self._thread.call(lambda reader: reader.run_query(count_reclaimable_bytes))
        in_packs = content.select(chunk_bytes=0, inline_bytes=in_packs)
        disks = self._trends[content].describe_disks(self._context.clock.monotonic(), shares, self._timing)
        return [disk._replace(garbage_bytes=disk.garbage_bytes + in_packs) for disk in disks]

    def _summarize(
        self,
        content: DiskContent,
        samples: Mapping[str, list[Candidate]],
        written: list[Amount],
        now_ms: int,
        timing: Timing,
    ) -> dict[str, History]:
        def to_amount(one: Candidate | _PrunedData) -> Amount:
            return Amount((now_ms - one.ended_ms) / 1000, one.size)

        ended = {bucket: list(map(to_amount, sample)) for bucket, sample in samples.items()}
        for pruned in self._pruned[content]:
            if pruned.bucket in ended:
                ended[pruned.bucket].append(to_amount(pruned))
        growth = shortage_policy.forecast_growths(ended, written, timing)
        return {bucket: History(sum(one.size for one in sample), growth[bucket]) for bucket, sample in samples.items()}

    def _select_oldest(self, sample: list[Candidate], cut: Cut) -> list[Candidate]:
        """Return the beginning of ``sample`` that covers the cut, as far as the read window allows."""
        reader = self._context.reader
        rules = RULES[reader.applied_position().format]
        grace_s = self._chunk_grace_s if cut.is_urgent else math.inf
        window_s = reader.run_query(read_window_s, rules, chunk_grace_s=grace_s)
        latest_ms = self._context.consensus.clocks.time_ms() - window_s * 1000
        selected = []
        remaining = cut.size
        for one in sample:
            if remaining <= 0 or one.ended_ms > latest_ms:
                break
            selected.append(one)
            remaining -= one.size
        return selected

    async def _prune_bucket(
        self, content: DiskContent, bucket: str, sample: list[Candidate], histories: Mapping[str, History]
    ) -> None:
        """Prune the bucket's history up to the end of ``sample``, unless the need passes. Versions whose data is on
        another disk stay."""
        sampled = {pruning_order(one.version) for one in sample}
        unpruned = deque(sample)
        after = None
        holds = self._retention.holds.start_run()
        plan_cuts = partial(self._plan_cuts, content, histories)
        while unpruned:
            found = await self._thread.call(partial(_find_versions, bucket=bucket, after=after, last=sample[-1]))
            if not found:
                return
            after = found[-1].version
            versions = [
                one.version
                for one in found
                if _is_stored_on(content, one.size) or pruning_order(one.version) in sampled
            ]
            for batch in _split_into_batches(versions):
                if not await self._prune(bucket, batch, holds, plan_cuts):
                    return
                while unpruned and pruning_order(unpruned[0].version) <= pruning_order(batch[-1]):
                    one = unpruned.popleft()
                    self._pruned[content].append(_PrunedData(bucket, one.ended_ms, one.size))

    async def _plan_cuts(self, content: DiskContent, histories: Mapping[str, History]) -> list[Cut]:
        return shortage_policy.plan_cuts(await self._describe_disks(content), histories)

    async def _prune(
        self,
        bucket: str,
        batch: list[NominatedVersion],
        holds: RecentHolds,
        plan_cuts: Callable[[], Awaitable[list[Cut]]],
    ) -> bool:
        """Return False, without pruning, if that is no longer needed or allowed."""
        cuts = await plan_cuts()
        if not cuts or not self._retention.may_delete_by_age:
            return False
        is_urgent = any(cut.is_urgent for cut in cuts)

        async def is_still_needed() -> bool:
            # An urgent command shortens the read window, which a milder shortage does not justify.
            return any(cut.is_urgent or not is_urgent for cut in await plan_cuts())

        await holds.refresh()
        started_s = self._context.clock.monotonic()
        # What a snapshot keeps is found again by every search, and must not cost log entries on a full disk.
        versions = await self._thread.call(lambda reader: reader.run_query(select_prunable, batch))
        if versions:
            grace_ms = None
            if is_urgent:
                grace_ms = int(1000 * min(self._chunk_grace_s, limits.HISTORY_READ_S))
            command = PruneExpendable(versions, grace_ms)
            if not await self._retention.prepare_deletion(command, holds, is_still_needed):
                return False
            self._warn(bucket)
            await self._proposer.propose(command)
            while await when_cached(self._context.reader.run_query, has_unreferenced_contents):
                await self._rest_after(started_s)
                started_s = self._context.clock.monotonic()
                await self._proposer.prefetch(PruneExpendable([]))
                await self._proposer.propose(PruneExpendable([]))
        await self._rest_after(started_s)
        return True

    async def _rest_after(self, started_s: float) -> None:
        """Give other requests equal time. The longer pauses of ordinary pruning would let writers outrun this."""
        await asyncio.sleep(self._context.clock.monotonic() - started_s)

    def _warn(self, bucket: str) -> None:
        if bucket not in self._warn_until_s:
            _log.warning("disk space is running out: pruning the oldest history of the bucket %r", bucket)
        self._warn_until_s[bucket] = self._context.clock.monotonic() + EXPENDABLE_WARNING_S


def _find_versions(reader: Reader, bucket: str, after: NominatedVersion | None, last: Candidate) -> list[Candidate]:
    """Return the next versions up to ``last``. After a clock was set back, an earlier one can have a later time."""
    found = find_oldest_candidates(reader, after, EXPENDABLE_CANDIDATES_MAX, bucket)
    end = pruning_order(last.version)
    return [one for one in found if pruning_order(one.version) <= end and one.ended_ms <= last.ended_ms]


def _split_into_batches(versions: Iterable[NominatedVersion]) -> Iterator[list[NominatedVersion]]:
    batch: list[NominatedVersion] = []
    names = 0
    for version in versions:
        batch.append(version)
        names += count_names(version)
        if len(batch) >= limits.EXPENDABLE_BATCH_VERSIONS_MAX or names >= limits.EXPENDABLE_BATCH_NAMES_MAX:
            yield batch
            batch = []
            names = 0
    if batch:
        yield batch
