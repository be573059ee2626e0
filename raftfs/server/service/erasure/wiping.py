"""A member's part of erasure: once the leader has sealed a batch of forgotten versions (``coordinator``), the member
removes their bytes from its log, its state files and its chunks.

It wipes everything that was deleted before the seal, without knowing the versions. One pass therefore covers any number
of batches, including those sealed while the member was down, and an interrupted pass simply starts over.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.common.disk import fsync
from raftfs.common.disk.space import is_out_of_space
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.cluster.erasure_status import WAITING_FOR_DELETION
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.collector import GarbageCollector
from raftfs.server.state.erasure.batches import ErasureProgress, load_erasure_log_indexes, load_erasure_progress
from raftfs.server.state.reads.chunks import is_chunk_referenced
from raftfs.server.state.wiping import wipe_deleted_data

_log = logging.getLogger(__name__)

ERASURE_LOG_RETENTION_S_MIN: Final = 5.0  # for an offline member; half of ``chunk_grace_s`` if that is longer
WIPES_PER_GRACE_MAX: Final = 5  # passes over the database and the packs within ``chunk_grace_s``

WIPED_INDEX_FILE: Final = "wiped"
"""The file in the data directory that records the last fully wiped seal. Losing it only costs another pass."""


class _PendingLogTruncation(NamedTuple):
    """A pending deletion of the log entries before index ``seal``, which has been waiting since ``since_s``."""

    seal: int
    since_s: float


class ErasureWiper:
    """Wipes the log, the state and the chunks, each at its own pace. A *seal* is the log entry that closes a batch of
    forgotten versions; the batch is finished when all three are wiped up to that entry."""

    def __init__(
        self,
        context: ServiceContext,
        cluster: ClusterView,
        collector: GarbageCollector,
        store: ChunkStore,
        on_corruption: Callable[[], None],
    ) -> None:
        self._on_corruption = on_corruption
        self._consensus, self._reader, self._housekeeping = context.consensus, context.reader, context.housekeeping
        self._clock, self._space, self._workers = context.clock, context.space, context.workers
        self._cluster, self._collector, self._store, self._status = cluster, collector, store, cluster.erasure
        self._data_dir, self._grace_s = context.config.data_dir, context.config.chunk_grace_s
        self._finished_index = self._state_index = self._chunks_index = self._load_wiped_log_index()
        collector.collected_index = self._finished_index
        self._covered_indexes: dict[int, int] = {}  # seal → log index up to which the seal covers forgotten versions
        self._progress: ErasureProgress | None = None
        self._log_truncation: _PendingLogTruncation | None = None
        self._next_state_s = float("-inf")
        self._problem: str | None = None  # why the state could not be wiped
        self._leftover_directories: list[str] = []  # as of the last round in which only they could delay the erasure
        if self._finished_index:
            self._update_status(self._reader.run_query(load_erasure_progress))

    def _load_wiped_log_index(self) -> int:
        """Return the log index of the last fully wiped seal, from WIPED_INDEX_FILE. Return 0 if the log or state has
        since been replaced, which may have restored the erased bytes."""
        path = self._data_dir / WIPED_INDEX_FILE
        with suppress(OSError, ValueError):
            index = int(path.read_bytes())
            is_valid = index <= min(
                self._reader.run_query(load_erasure_log_indexes).sealed,
                self._consensus.retention.log_retained_from_index,
            )
            if is_valid and self._consensus.rejoin_reason is None:
                return index
            path.unlink()
        return 0

    async def run_round(self) -> None:
        if not any(self._reader.run_query(load_erasure_log_indexes)):
            return
        if self._consensus.rejoin_reason is not None:
            self._status.activity = "waiting until it has rejoined the cluster"
            return
        progress = await self._current_progress()
        sealed = progress.sealed
        if sealed > self._finished_index:
            self._covered_indexes[sealed] = progress.covered
            self._update_status(progress)
            await self._truncate_log(sealed)
            await self._wipe_database_and_packs(sealed)
            await self._purge_evicted_and_quarantined()
            await self._record_wiped_log_index()
        self._update_status(progress)

    async def _current_progress(self) -> ErasureProgress:
        """Scan the erasure queue only if the state has changed. Snapshots can keep many versions in that queue."""
        if self._progress is None or self._progress.applied != self._consensus.applied_index:
            self._progress = await self._housekeeping.call(lambda reader: reader.run_query(load_erasure_progress))
        return self._progress

    async def _truncate_log(self, sealed: int) -> None:
        """Close the current log segment, and delete it and all older ones once every member has their entries. A member
        that still lacks them after a timeout will need a state snapshot."""
        consensus, goal = self._consensus, self._log_truncation
        if goal is None or consensus.retention.log_retained_from_index >= goal.seal:
            goal = self._log_truncation = _PendingLogTruncation(sealed, self._clock.monotonic())
        first_retained = (
            None
            if consensus.retention.log_retained_from_index >= goal.seal
            else consensus.retention.seal_log_segment_containing(goal.seal)
        )
        self._status.needs_entry = first_retained is None and consensus.retention.log_retained_from_index < goal.seal
        if first_retained is None or consensus.applied_index < first_retained:
            return
        if consensus.retention.retained_index is not None and consensus.retention.retained_index < first_retained:
            # A member is fetching a state snapshot. Give it time to install it, or it would keep needing a newer one.
            self._log_truncation = _PendingLogTruncation(goal.seal, self._clock.monotonic())
            return
        timeout_s = max(self._grace_s / 2, ERASURE_LOG_RETENTION_S_MIN)
        if self._clock.monotonic() - goal.since_s < timeout_s:
            statuses = await self._cluster.query_statuses()
            if any(status is None or status.applied_index < first_retained for status in statuses.values()):
                return
        # Compaction makes the state durable before it deletes the segments.
        consensus.retention.schedule_log_expiry(first_retained)

    async def _wipe_database_and_packs(self, sealed: int) -> None:
        if self._state_index >= sealed or self._clock.monotonic() < self._next_state_s:
            return
        steps = await self._consensus.run_between_entries(wipe_deleted_data)
        try:
            await self._run_steps_between_entries(steps)
        except (StorageFull, CorruptData, OSError) as error:
            self._problem = f"cannot wipe its database and packs: {error}"
            _log.warning("erasure of permanently deleted versions: %s", self._problem)
            if isinstance(error, CorruptData):
                self._on_corruption()
        else:
            self._state_index, self._problem = sealed, None
        self._next_state_s = self._clock.monotonic() + self._grace_s / WIPES_PER_GRACE_MAX

    async def _run_steps_between_entries(self, steps: Iterator[bool]) -> None:
        backoff = Backoff(limits.RECLAIM_RETRY_S, limits.SPACE_POLL_S)
        activity = self._status.activity
        while True:
            started_s = self._clock.monotonic()
            result = await self._consensus.run_between_entries(lambda _: next(steps, None))
            if result is None:
                return
            if result:
                backoff.reset()
                self._status.activity = activity
                await asyncio.sleep(limits.PRUNE_REST_TIMES * (self._clock.monotonic() - started_s))
            else:
                self._status.activity = "waiting for a long read of its state database, or for a full or slow disk"
                await backoff.sleep()

    async def _purge_evicted_and_quarantined(self) -> None:
        """Delete unreferenced quarantined and evicted replicas, once garbage collection has passed another seal."""
        index = max((seal for seal in self._covered_indexes if seal <= self._collector.collected_index), default=0)
        if index > self._chunks_index:
            await self._housekeeping.call(
                lambda reader: self._store.purge_evicted_and_quarantined(
                    lambda digest: reader.run_query(is_chunk_referenced, digest)
                )
            )
            self._chunks_index = index

    async def _record_wiped_log_index(self) -> None:
        # Erasure is reported only as far as the log, the state and the chunks have all been wiped.
        reached = min(self._consensus.retention.log_retained_from_index, self._state_index, self._chunks_index)
        index = max((seal for seal in self._covered_indexes if seal <= reached), default=0)
        if index <= self._finished_index:
            return
        self._leftover_directories = await self._workers.run(self._find_leftover_directories)
        if self._leftover_directories:
            return
        try:
            await self._workers.run(fsync.write_durably, self._data_dir / WIPED_INDEX_FILE, b"%d\n" % index)
        except OSError as error:
            if not is_out_of_space(error):
                raise
        self._finished_index, self._status.erased_index = index, self._covered_indexes[index]
        self._covered_indexes = {seal: covered for seal, covered in self._covered_indexes.items() if seal > index}
        _log.info("erased the versions that were permanently deleted up to log index %d", self._status.erased_index)

    def _find_leftover_directories(self) -> list[str]:
        """Return the directories left by repairs and recoveries. Only the operator deletes them, because they may hold
        the last copy of some data."""
        return sorted(str(path) for name in ("damaged-*", "former-*", "survey") for path in self._data_dir.glob(name))

    def _update_status(self, progress: ErasureProgress) -> None:
        status, sealed = self._status, progress.sealed
        status.versions_in_snapshots, status.wipe_problem = progress.in_snapshots, self._problem
        if sealed <= self._finished_index:
            status.erased_index, status.activity = progress.covered, WAITING_FOR_DELETION
        elif self._state_index < sealed:
            status.activity = "wiping its database and packs"
        elif self._consensus.retention.log_retained_from_index < sealed:
            status.activity = (
                "waiting to compact its Raft log until the other members have the entries or a state snapshot"
            )
        elif self._chunks_index < sealed:
            status.activity = "waiting for the grace period of unreferenced chunks (chunk_grace_s)"
        elif directories := self._leftover_directories:
            status.wipe_problem = (
                f"{', '.join(directories)} may still contain permanently deleted data: delete it manually to finish "
                "the erasure"
            )
