"""Periodic deletion of unreferenced chunks, expired uploads and old history."""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Set
from functools import partial
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.chunks import ChunkStore, GarbageCollectionReport
from raftfs.server.chunks.garbage_queue import QueueContents
from raftfs.server.service.cluster.disk_capacity import FullDiskPolicy
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.hold_publisher import HoldPublisher, RecentHolds
from raftfs.server.service.garbage_collection.saved_queue import queue_released_chunks
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.workers import paced
from raftfs.server.state import Reader
from raftfs.server.state.commands import Command, Prune, UploadExpire
from raftfs.server.state.erasure.batches import load_erasure_log_indexes
from raftfs.server.state.reads.chunks import chunks_in_slot, is_chunk_referenced
from raftfs.server.state.reads.housekeeping import has_expired_uploads, needs_pruning

_log = logging.getLogger(__name__)

COMPARED_CHUNKS_PER_ROUND: Final = 10_000  # chunk files that a collection searches for garbage after a crash
SUSPECT_CHUNKS_PER_READ: Final = 500  # looked up in one read transaction


async def run_periodically(period_s: float, work: Callable[[], Awaitable[object]], name: str) -> None:
    """Call ``work`` once per period, forever; immediately if the last call overran. Log errors and continue."""
    loop = asyncio.get_running_loop()
    due_s = loop.time()
    while True:
        due_s += period_s  # without drift, tasks with the same period keep sharing one wake-up of an idle node
        try:
            await work()
        except RaftfsError as error:
            _log.info("%s: %s", name, error.detail)
        except Exception:
            _log.exception("background task '%s' failed and will be retried", name)
        due_s = max(due_s, loop.time())
        await asyncio.sleep(due_s - loop.time())


def undecided_chunks(statuses: Mapping[str, NodeStatus | None]) -> set[bytes]:
    """Return the chunks that must not be deleted because a proposal that references them may yet be committed."""
    return {digest for status in statuses.values() if status is not None for digest in status.undecided_chunks}


class _PendingErasureSeal(NamedTuple):
    log_index: int
    queued_s: float


class GarbageCollector:
    """Deletes chunks that have been unreferenced for a grace period, during which lagging members may still fetch them.
    Each round starts with a read barrier, because a command not yet applied here may reference a chunk that this node
    has acknowledged. The longest grace period configured on any member applies to all, because the leader relies on its
    own value and expects the others to retain a write's chunks until the log references them.

    A round looks only at the chunks in the store's ``GarbageQueue``. All its steps run in the housekeeping thread, so
    the steps of concurrent rounds never overlap."""

    def __init__(self, context: ServiceContext, store: ChunkStore, cluster: ClusterView) -> None:
        self._store, self._reader, self._consensus = store, context.housekeeping, context.consensus
        self._cluster, self._timeout_s = cluster, context.config.request_deadline_s
        self._verify_pages = context.verify_pages
        self._loop_reader = context.reader
        self.collected_index = 0
        """The latest erasure seal (see ``erasure``) whose unreferenced chunks have all been deleted."""
        # Later seals, oldest first. Invariant: each chunk that was unreferenced at a seal was waiting by its time.
        self._pending_erasure_seals: deque[_PendingErasureSeal] = deque()
        self._occupied_slots: set[int] = set()  # once found so; comparing one that has become empty is harmless

    async def run_round(self) -> GarbageCollectionReport:
        """Run one collection. Raises Unavailable or DeadlineExceeded if the read barrier fails, the local state is
        corrupt, or the leader does not respond."""
        # Before the barrier: a chunk is due only if its grace period had ended by now, so the barrier covers every
        # command that was committed within that period.
        started_s = self._store.clock()
        await self._consensus.barrier(timeout_s=self._timeout_s)
        statuses = await self._cluster.query_statuses()
        # Only the leader knows which proposals are undecided, so nothing is deleted without its response.
        if statuses.get(self._consensus.leader_id or "") is None:
            raise Unavailable(
                "cannot delete unreferenced chunks: the leader did not report its grace period (chunk_grace_s)"
            )
        undecided = undecided_chunks(statuses)
        # A proposal that was decided since the first barrier is no longer reported, and may not be applied here yet.
        await self._consensus.barrier(timeout_s=self._timeout_s)
        due_s = started_s - max(status.chunk_grace_s for status in statuses.values() if status is not None)
        # In a corrupt, diverged or rolled-back state, a referenced chunk can look like garbage.
        if self._consensus.rejoin_reason is not None:
            raise Unavailable(
                f"this member cannot determine which chunks are still referenced: {self._consensus.rejoin_reason}"
            )
        # First, so that all releases before the seal are queued.
        sealed = self._loop_reader.run_query(load_erasure_log_indexes).sealed
        await self._queue_released_chunks()
        await self._reader.call(self._check_suspects)
        await self._compare_slots(is_urgent=sealed > self.collected_index or self._store.evicted.is_low_on_space)
        return await self._reader.call(lambda reader: self._collect(reader, due_s, undecided, sealed))

    async def _queue_released_chunks(self) -> None:
        await self._consensus.run_between_entries(partial(queue_released_chunks, self._store))

    def _check_suspects(self, reader: Reader) -> None:
        """Start the grace period of the chunks that were stored or released since the last round and are garbage."""
        with self._store.garbage.checking_suspects() as suspects:
            for first in range(0, len(suspects), SUSPECT_CHUNKS_PER_READ):
                batch = suspects[first : first + SUSPECT_CHUNKS_PER_READ]
                with reader.transaction():
                    unreferenced = [digest for digest in batch if not reader.run_query(is_chunk_referenced, digest)]
                self._store.report_unreferenced(unreferenced)

    async def _compare_slots(self, *, is_urgent: bool) -> None:
        """Search the slots whose garbage may be missing from the queue, as far as one round's budget allows."""
        garbage = self._store.garbage
        if not garbage.slots_to_compare():
            return
        budget = limits.COMPARED_CHUNKS_PER_URGENT_ROUND if is_urgent else COMPARED_CHUNKS_PER_ROUND
        for slot in await self._reader.call(lambda _: self._skip_empty_slots()):
            if budget <= 0 or not garbage.has_capacity:
                return
            budget -= await self._reader.call(partial(self._compare_slot, slot))

    def _skip_empty_slots(self) -> list[int]:
        """Count the empty slots as compared, which needs no query. Return the slots that remain."""
        garbage = self._store.garbage
        unknown = [slot for slot in garbage.slots_to_compare() if slot not in self._occupied_slots]
        with garbage.comparing(unknown):
            occupied = self._store.occupied_slots(unknown)
            garbage.add(QueueContents([], occupied))
        self._occupied_slots.update(occupied)
        return garbage.slots_to_compare()

    def _compare_slot(self, slot: int, reader: Reader) -> int:
        """Start the grace period of a slot's unreferenced chunks. Return the number of files or rows read."""
        with self._store.garbage.comparing([slot]):
            # This includes new chunks whose commands are not applied yet. ``collect`` finds them referenced.
            stored = self._store.digests_in_slot(slot)
            referenced = reader.run_query(chunks_in_slot, slot)
            self._store.report_unreferenced(stored - referenced.keys())
        return max(len(stored), len(referenced))

    def _collect(self, reader: Reader, due_s: float, undecided: Set[bytes], sealed: int) -> GarbageCollectionReport:
        if not reader.verifies_pages and self._store.garbage.oldest_waiting_s() <= due_s:
            self._verify_database()  # or a corrupt page could make a chunk look unreferenced
        report = self._store.collect(
            lambda digest: reader.run_query(is_chunk_referenced, digest), due_s, undecided.__contains__
        )
        self._advance_collected_index(sealed)
        return report

    def _advance_collected_index(self, sealed: int) -> None:
        garbage, seals = self._store.garbage, self._pending_erasure_seals
        newest = seals[-1].log_index if seals else self.collected_index
        # While a slot remains to be compared, it may hold erased chunks that are not waiting yet.
        if sealed > newest and not garbage.slots_to_compare():
            seals.append(_PendingErasureSeal(sealed, self._store.clock()))
        while seals and seals[0].queued_s < garbage.oldest_waiting_s():
            self.collected_index = seals.popleft().log_index

    def _verify_database(self) -> None:
        first = 1
        while self._verify_pages(first, limits.SCRUB_PAGES):
            first += limits.SCRUB_PAGES


class RetentionEnforcer:
    """Expires uploads and prunes history, on the leader, and only while the cluster time is reliable."""

    def __init__(self, context: ServiceContext, proposer: Proposer, cluster: ClusterView) -> None:
        self._proposer, self._reader, self._cluster = proposer, context.reader, cluster
        self._consensus, self._clock, self._clocks = context.consensus, context.clock, context.consensus.clocks
        self.holds = HoldPublisher(context, proposer, cluster)
        self._prune_lock = asyncio.Lock()

    @property
    def may_delete_by_age(self) -> bool:
        return self._consensus.is_leader and self._clocks.is_safe_for_expiry and not self._cluster.state_time_ahead_ms

    async def prepare_deletion(
        self, command: Command, holds: RecentHolds | None, is_needed: Callable[[], Awaitable[bool]] | None = None
    ) -> bool:
        """Prefetch a command that deletes by age, and return True if the caller may propose it right now.
        ``holds`` is None only if it deletes no history."""
        await self._proposer.prefetch(command)
        # That can take a minute, so whatever justifies the deletion is checked afterwards.
        if is_needed is not None and not await is_needed():
            return False
        if holds is not None:
            await holds.refresh()
        return self.may_delete_by_age

    async def expire_uploads(self) -> None:
        while self.may_delete_by_age and self._reader.run_query(has_expired_uploads, self._clocks.time_ms()):
            if await self.prepare_deletion(UploadExpire(), holds=None):
                await paced(self._clock.monotonic, self._proposer.propose(UploadExpire()))

    async def prune_history(self) -> None:
        """Delete all history that is past its retention, in bounded steps with pauses for other requests."""
        async with self._prune_lock:
            await self._prune()

    async def prune_if_disk_full(self, capacity: FullDiskPolicy) -> None:
        if self._consensus.is_leader and capacity.has_full_member:
            await self.prune_history()

    def _may_prune(self) -> bool:
        return self.may_delete_by_age and self._reader.run_query(needs_pruning, self._clocks.time_ms())

    async def _prune(self) -> None:
        if self.may_delete_by_age and not await when_cached(self._may_prune):
            await self.holds.publish(will_prune=False)
        holds = self.holds.start_run()
        while await when_cached(self._may_prune) and await self.prepare_deletion(Prune(), holds):
            await paced(self._clock.monotonic, self._proposer.propose(Prune()))
