"""Prunes expendable history, oldest first, while a member is short of disk space (docs/design/storage.md).

A chunk is deleted only a grace period after its last reference. The leader therefore starts early enough to cover the
writes of that period, and counts what is awaiting collection as free, or it would prune everything in the meantime.
"""

from __future__ import annotations

import asyncio
import logging
import math
import sqlite3
from collections import deque
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from raftfs import limits
from raftfs.compatibility.formats import Since
from raftfs.errors import RaftfsError
from raftfs.server.service.cluster.disk_capacity import FullDiskPolicy
from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.collector import RevisionHoldPublisher
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state.bucket_history import Candidate, find_oldest_candidates
from raftfs.server.state.commands import NominatedVersion, Placement, PruneExpendable
from raftfs.server.state.history.expendable import count_names, find_expendable_version
from raftfs.server.state.history.protection import Deletion, Protections
from raftfs.server.state.storage.released_chunks import ChunkTurnover
from raftfs.server.state.storage.repacking import count_reclaimable_bytes
from raftfs.server.state.storage.schema import load_meta
from raftfs.server.state.tables.contents import has_unreferenced_contents

_log = logging.getLogger(__name__)


class _Sample(NamedTuple):
    at_s: float
    applied_index: int
    turnover: ChunkTurnover  # small files count as added too


def shortfall_bytes(status: NodeStatus, share: float, recent: ChunkTurnover) -> int:
    """Return how much more a member should free. It stores this ``share`` of all chunks. ``recent``: the turnover
    within the time that garbage stays on the disk."""
    if status.free_bytes is None or status.total_bytes is None:
        return 0
    margin = max(status.total_bytes * limits.EXPENDABLE_FREE_PERCENTS_MIN // 100, limits.ROOM_BYTES_MIN)
    wanted = margin + share * recent.added_bytes
    usable = status.free_bytes - (status.reserve_bytes or 0)
    if status.full:  # its inodes or a quota can run out before its bytes
        usable = min(usable, 0)
    expected = usable + share * recent.released_bytes
    return max(0, math.ceil(wanted - expected))


def _share_of_chunks(table: Placement, member: str) -> float:
    if not table.slots:
        return 1.0
    return sum(member in owners for owners in table.slots) / len(table.slots)


class ExpendableHistoryPruner:
    """``thread`` is used for nothing else, because a search can take minutes."""

    def __init__(
        self,
        context: ServiceContext,
        proposer: Proposer,
        capacity: FullDiskPolicy,
        holds: RevisionHoldPublisher,
        thread: DatabaseReaderThread,
    ) -> None:
        self._context = context
        self._proposer = proposer
        self._capacity = capacity
        self._holds = holds
        self._thread = thread
        self._samples = deque[_Sample]()  # the first one precedes the collection delay, unless the node is younger
        self._candidates = deque[Candidate]()  # oldest first
        self._search_after: NominatedVersion | None = None  # set while the last search has not reached the end
        self._searched_index = 0  # of the state in which the last search from the oldest version began
        self._next_search_s = 0.0
        self._candidates_expire_s = 0.0
        self._holds_expire_s = 0.0
        self._next_log_s = 0.0

    async def run_round(self) -> None:
        if self._context.reader.applied_position().format < Since.EXPENDABLE_HISTORY:
            return
        while shortfall := await self._measure_shortfall():
            if not self._candidates and not await self._search():
                return
            try:
                await self._prune(self._take_batch(shortfall))
            except RaftfsError:
                self._restart_search()  # or newer versions would be pruned before those of the batch
                raise
        # Older versions become expendable when a snapshot is deleted or a setting changes.
        if self._context.clock.monotonic() >= self._candidates_expire_s:
            self._restart_search()

    def _restart_search(self) -> None:
        self._candidates.clear()
        self._search_after = None
        self._searched_index = 0

    async def _measure_shortfall(self) -> int:
        """Return the largest shortfall of a member that stores chunks; 0 unless this node is the leader."""
        recent = await self._measure_recent_turnover()  # also on a follower, which may lead next
        if not self._context.consensus.is_leader:
            return 0
        table = self._context.reader.placement()
        largest = 0
        for member, status in self._capacity.polled_statuses.items():
            share = _share_of_chunks(table, member)
            if share and member in self._context.consensus.configuration.voters:
                largest = max(largest, shortfall_bytes(status, share, recent))
        if largest:  # all members have the same small files
            largest -= await self._thread.call(lambda reader: reader.run_query(count_reclaimable_bytes))
        return max(0, largest)

    async def _measure_recent_turnover(self) -> ChunkTurnover:
        consensus = self._context.consensus
        samples = self._samples
        now_s = self._context.clock.monotonic()
        applied_index = consensus.applied_index
        if not samples or samples[-1].applied_index != applied_index:
            turnover = await consensus.run_between_entries(attrgetter("chunk_turnover"))
            added_bytes = turnover.added_bytes + self._capacity.accepted_inline_bytes
            samples.append(_Sample(now_s, applied_index, turnover._replace(added_bytes=added_bytes)))
        start_s = now_s - self._collection_delay_s()
        while len(samples) > 1 and samples[1].at_s <= start_s:
            samples.popleft()
        return samples[-1].turnover.since(samples[0].turnover)

    def _collection_delay_s(self) -> float:
        """One round of the collector starts the grace period, another deletes the chunk, and a poll reports that."""
        config = self._context.config
        grace_s = max([config.chunk_grace_s, *(one.chunk_grace_s for one in self._capacity.polled_statuses.values())])
        return grace_s + 2 * config.collect_period_s + limits.SPACE_POLL_S

    async def _search(self) -> bool:
        """Find the next candidates. Return False if there are none, or if it is too early to look again."""
        started_s = self._context.clock.monotonic()
        applied_index = self._context.consensus.applied_index
        starts_over = self._search_after is None
        if starts_over and (started_s < self._next_search_s or applied_index == self._searched_index):
            return False
        limit = limits.EXPENDABLE_CANDIDATES_MAX
        found = await self._thread.call(partial(find_oldest_candidates, after=self._search_after, limit=limit))
        if starts_over:  # only now, so that a failed search is repeated although a full cluster applies nothing
            self._searched_index = applied_index
        self._search_after = found[-1].version if len(found) == limit else None
        self._candidates.extend(found)
        self._holds_expire_s = 0.0  # some of these were current, and being read, a moment ago
        now_s = self._context.clock.monotonic()
        self._next_search_s = now_s + max(limits.SPACE_POLL_S / 2, limits.EXPENDABLE_REST_TIMES * (now_s - started_s))
        self._candidates_expire_s = self._next_search_s + limits.EXPENDABLE_REST_TIMES * (now_s - started_s)
        return bool(found)

    def _take_batch(self, shortfall: int) -> list[NominatedVersion]:
        batch: list[NominatedVersion] = []
        names = 0
        while self._candidates and shortfall > 0:
            if len(batch) >= limits.EXPENDABLE_BATCH_VERSIONS_MAX or names >= limits.EXPENDABLE_BATCH_NAMES_MAX:
                break
            version, size = self._candidates.popleft()
            if _fits_in_command(version):
                batch.append(version)
                names += count_names(version)
                shortfall -= size
        return batch

    async def _prune(self, batch: list[NominatedVersion]) -> None:
        started_s = self._context.clock.monotonic()
        # What a snapshot keeps is found again by every search, and must not cost log entries on a full disk.
        versions = await self._thread.call(lambda reader: reader.run_query(_select_expendable, batch))
        if versions:
            self._log_pruning()
            await self._publish_holds()
            started_s = self._context.clock.monotonic()  # waiting for a silent member needs no pause
            await self._proposer.propose(PruneExpendable(versions))
            while self._context.reader.run_query(has_unreferenced_contents):
                await self._rest_after(started_s)
                started_s = self._context.clock.monotonic()
                await self._proposer.propose(PruneExpendable([]))
        await self._rest_after(started_s)

    async def _rest_after(self, started_s: float) -> None:
        """Give other requests equal time. The longer pauses of ordinary pruning would let writers outrun this."""
        await asyncio.sleep(self._context.clock.monotonic() - started_s)

    async def _publish_holds(self) -> None:
        if self._context.clock.monotonic() >= self._holds_expire_s:
            await self._holds.update_hold_snapshots(will_prune=True)
            self._holds_expire_s = self._context.clock.monotonic() + limits.SPACE_POLL_S

    def _log_pruning(self) -> None:
        now_s = self._context.clock.monotonic()
        if now_s >= self._next_log_s:
            self._next_log_s = now_s + limits.EXPENDABLE_LOG_PERIOD_S
            _log.warning("disk space is low: pruning the oldest history of the buckets in which it is expendable")


def _fits_in_command(nominated: NominatedVersion) -> bool:
    """A move can make a path longer than a command allows."""
    if count_names(nominated) > limits.EXPENDABLE_BATCH_NAMES_MAX:
        return False
    return all(len(path.encode()) <= limits.PATH_BYTES_MAX for path in nominated.paths)


def _select_expendable(db: sqlite3.Connection, batch: list[NominatedVersion]) -> list[NominatedVersion]:
    protections = Protections(db, load_meta(db), Deletion.EXPENDABLE)
    return [one for one in batch if find_expendable_version(db, one, protections) is not None]
