"""What uses each member's disk. A member measures its own disk when it is asked; ``disk_advice`` says what to do.

A byte with several holders counts for the one that comes first in ``_USE_OF_HOLDER``. The figure of a later use is thus
space that no earlier one needs: deleting a snapshot, for example, releases exactly the bytes of "snapshots".
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from pydantic import ValidationError

from raftfs import limits
from raftfs.common import paths
from raftfs.common.disk.space import Space
from raftfs.errors import CorruptData, RaftfsError
from raftfs.models import PrunedHistory
from raftfs.models.monitoring import BucketHistory, DiskUse, MemberUsage
from raftfs.server.chunks import ChunkStore
from raftfs.server.chunks.reader import FOLDERS
from raftfs.server.service.cluster import disk_advice
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Reader
from raftfs.server.state.reads.chunks import chunks_in_slot
from raftfs.server.state.reads.housekeeping import read_cluster_settings
from raftfs.server.state.space_usage import DiskContent, HistoryBytes, Holder, count_dead_pack_bytes, measure_held_bytes
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.version_tables.pruned_histories import load_pruned_histories

DOCTOR_HISTORY_DISK_PERCENTS_MIN: Final = 10  # the growth of a smaller history is not reported
EXPENDABLE_NOTICE_S: Final = 24 * 3600  # the doctor reports a pruned history for this long

_UNCACHED_CPU_S_MAX: Final = 0.25  # a cheaper measurement of the disk usage is repeated for every request
_REST_TIMES: Final = 100  # a costlier one is reused for this many times its duration
_REST_TIMES_WHEN_LOW: Final = 5  # an operator who is freeing space needs current figures
_USE_OF_HOLDER: Final = {
    Holder.FILE: "files",
    Holder.LOCK: "locked",
    Holder.POLICY: "kept",
    Holder.WITHHELD: "withheld",
    Holder.SNAPSHOT: "snapshots",
    Holder.READER: "readers",
    Holder.HISTORY: "history",
    Holder.UPLOAD: "uploads",
}
_LABELS: Final = {
    "files": "files",
    "history": "history and trash",
    "snapshots": "snapshots",
    "kept": "versions kept by policies",
    "locked": "locked versions and snapshots",
    "withheld": "withheld versions",
    "readers": "old versions of open files",
    "uploads": "unfinished uploads",
    "garbage": "garbage awaiting collection",
    "metadata": "database and Raft log",
    "other": "other data on the disk",
}
_ADVICE_PREFIXES: Final = {
    DiskContent.ALL: "",
    DiskContent.CHUNKS: "on the chunk disk, ",
    DiskContent.INLINE: "on the metadata disk, ",
}


class _DiskUses(NamedTuple):
    sizes: Counter[str]  # by the keys of _LABELS
    shared_files: disk_advice.SharedFiles


class _Measurement(NamedTuple):
    disks: dict[DiskContent, _DiskUses]
    histories: dict[str, HistoryBytes]
    is_estimate: bool
    started_s: float
    cost_s: float  # its duration; 0 if it is cheap enough to repeat for every request


class DiskUsageMeter:
    """``thread`` is used for nothing else, because a measurement can take minutes."""

    def __init__(
        self,
        context: ServiceContext,
        cluster: ClusterView,
        store: ChunkStore,
        thread: DatabaseReaderThread,
        list_buckets_at_risk: Callable[[], list[str]],
    ) -> None:
        self._context = context
        if context.chunk_space is context.space:
            self._spaces = {DiskContent.ALL: context.space}
        else:
            self._spaces = {DiskContent.INLINE: context.space, DiskContent.CHUNKS: context.chunk_space}
        self._cluster = cluster
        self._store = store
        self._thread = thread
        self._list_buckets_at_risk = list_buckets_at_risk
        self._latest: _Measurement | None = None
        self._running: asyncio.Task[None] | None = None
        context.transport.set_handler("usage", self._on_usage_request)

    async def collect_member_reports(self, wait_s: float) -> list[MemberUsage]:
        """Return every member's usage. A member that needs longer than ``wait_s`` reports its previous measurement."""
        statuses = await self._cluster.query_peer_statuses()
        silent = [MemberUsage(id=name, unknown="it does not respond") for name, one in statuses.items() if one is None]
        requests = [self._request_report(name, wait_s) for name, one in statuses.items() if one is not None]
        reports = await asyncio.gather(self._report(wait_s), *requests)
        return sorted([*reports, *silent], key=lambda report: report.id)

    async def measure_histories(self, wait_s: float) -> Counter[str] | None:
        """Return the size of each bucket's ordinary history, as ``collect_member_reports`` would; None if unknown."""
        report = await self._report(wait_s)
        if report.unknown is not None or self._latest is None:
            return None
        return Counter({name: history.total for name, history in self._latest.histories.items()})

    async def _request_report(self, peer: str, wait_s: float) -> MemberUsage:
        try:
            timeout_s = wait_s + 2 * limits.STATUS_S_MAX
            response = await self._context.transport.request(peer, "usage", str(wait_s).encode(), timeout_s=timeout_s)
            return MemberUsage.model_validate_json(bytes(response))
        except RaftfsError, ValidationError:
            return MemberUsage(id=peer, unknown="it did not report it")

    async def _on_usage_request(self, peer: str, payload: memoryview) -> bytes:
        report = await self._report(float(bytes(payload)))
        return report.model_dump_json().encode()

    async def _report(self, wait_s: float) -> MemberUsage:
        report = await self._report_measurement(wait_s)
        report.histories_at_risk = self._list_buckets_at_risk()[: limits.USAGE_BUCKETS_MAX]
        try:
            pruned = self._context.reader.run_query(load_pruned_histories, paths.ROOT)
        except CorruptData as error:  # the other members' reports are still of use
            return MemberUsage(id=report.id, unknown=f"the measurement failed: {error}")
        start_ms = self._context.consensus.clocks.time_ms() - EXPENDABLE_NOTICE_S * 1000
        report.pruned_histories = [PrunedHistory(**one._asdict()) for one in pruned if one.pruned_ms > start_ms]
        return report

    async def _report_measurement(self, wait_s: float) -> MemberUsage:
        me = self._cluster.node_id
        if self._running is None and self._is_measurement_due():
            self._running = self._context.background.spawn(self._measure(), "disk usage")
        if (running := self._running) is not None:
            await asyncio.wait([running], timeout=wait_s)
            if running.done() and (error := running.exception()) is not None:
                return MemberUsage(id=me, unknown=f"the measurement failed: {error}")
        latest = self._latest
        if latest is None:
            return MemberUsage(id=me, unknown="it is still measuring; ask again in a minute")
        sizes = sum((uses.sizes for uses in latest.disks.values()), Counter[str]())
        metadata_space = self._spaces.get(DiskContent.INLINE)
        return MemberUsage(
            id=me,
            uses=[DiskUse(kind=kind, label=label, bytes=sizes[kind]) for kind, label in _LABELS.items()],
            histories=self._report_histories(latest, list(self._spaces)),
            free_bytes=self._context.chunk_space.free_bytes,
            metadata_free_bytes=None if metadata_space is None else metadata_space.free_bytes,
            is_estimate=latest.is_estimate,
            age_s=round(self._context.clock.monotonic() - latest.started_s),
            advice=[step for disk in self._spaces for step in self._advise(latest, disk)],
        )

    def _advise(self, latest: _Measurement, disk: DiskContent) -> list[str]:
        if not _is_low(self._spaces[disk]):
            return []
        config = self._context.config
        collection_s = config.chunk_grace_s + config.collect_period_s
        uses = latest.disks[disk]
        steps = disk_advice.advise(uses.sizes, uses.shared_files, collection_s, self._report_histories(latest, [disk]))
        return [_ADVICE_PREFIXES[disk] + step for step in steps]

    def _report_histories(self, latest: _Measurement, disks: Sequence[DiskContent]) -> list[BucketHistory]:
        largest = sorted(latest.histories.items(), key=lambda item: -item[1].stored)[: limits.USAGE_BUCKETS_MAX]
        return [
            BucketHistory(
                bucket=name,
                bytes=one.stored,
                is_expendable=one.is_expendable,
                will_fill_disk=any(self._will_fill_disk(one, disk) for disk in disks),
            )
            for name, one in largest
        ]

    def _will_fill_disk(self, history: HistoryBytes, disk: DiskContent) -> bool:
        context = self._context
        space = self._spaces[disk]
        stored = disk.select(chunk_bytes=history.stored - history.inline, inline_bytes=history.inline)
        is_small = stored * 100 < space.total_bytes * DOCTOR_HISTORY_DISK_PERCENTS_MIN
        if history.is_expendable or is_small:
            return False
        # Deletions continue at their rate so far, and the history grows until the first of them expires.
        age_ms = max(1, context.consensus.clocks.time_ms() - history.first_deletion_ms)
        remaining_ms = context.reader.run_query(read_cluster_settings)["history_age_s"] * 1000 - age_ms
        deleted = history.stored_deleted * stored // max(1, history.stored)
        growth = deleted * remaining_ms // age_ms
        return max(growth, stored) > space.free_bytes - space.reserve_bytes

    def _is_measurement_due(self) -> bool:
        if self._latest is None:
            return True
        times = _REST_TIMES_WHEN_LOW if any(map(_is_low, self._spaces.values())) else _REST_TIMES
        return self._context.clock.monotonic() >= self._latest.started_s + times * self._latest.cost_s

    async def _measure(self) -> None:
        try:
            segments = [path for path, _ in self._context.consensus.retention.durable_log_segments]
            self._latest = await self._thread.call(partial(self._measure_in_thread, segments))
        finally:
            self._running = None

    def _measure_in_thread(self, log_segments: Sequence[Path], reader: Reader) -> _Measurement:
        context = self._context
        started_s = context.clock.monotonic()
        started_cpu_s = time.thread_time()
        held = measure_held_bytes(reader, self._store.has)
        dead_chunk_bytes = self._measure_unreferenced_chunks(reader, held.chunk_stride)
        dead_pack_bytes = reader.run_query(count_dead_pack_bytes)
        state_files = [*context.config.data_dir.glob("state.db*"), *context.config.data_dir.glob("state.db-packs/*")]
        state_bytes = _total_size(state_files) - held.inline.total() - dead_pack_bytes
        metadata_bytes = max(0, state_bytes) + _total_size(log_segments)

        disks = {}
        for disk, space in self._spaces.items():
            by_holders = Counter[Holder]()
            sizes = Counter[str]()
            for holders in held.chunks + held.inline:
                by_holders[holders] = disk.select(chunk_bytes=held.chunks[holders], inline_bytes=held.inline[holders])
                sizes[_use_of(holders)] += by_holders[holders]
            sizes["garbage"] += disk.select(chunk_bytes=dead_chunk_bytes, inline_bytes=dead_pack_bytes)
            sizes["metadata"] = disk.select(chunk_bytes=0, inline_bytes=metadata_bytes)
            space.refresh()
            sizes["other"] = max(0, space.total_bytes - space.free_bytes - sizes.total())
            disks[disk] = _DiskUses(sizes, _find_shared_files(by_holders))
        is_cheap = time.thread_time() - started_cpu_s < _UNCACHED_CPU_S_MAX
        return _Measurement(
            disks,
            held.histories,
            is_estimate=max(held.chunk_stride, held.inline_stride) > 1,
            started_s=started_s,
            cost_s=0.0 if is_cheap else context.clock.monotonic() - started_s,
        )

    def _measure_unreferenced_chunks(self, reader: Reader, stride: int) -> int:
        """Compare every ``stride``-th directory with the state, because the collector's queue lags by a round."""
        stride = min(stride, FOLDERS)
        total = 0
        for slot in range(0, FOLDERS, stride):
            raise_if_read_cancelled()
            if stored := self._store.digests_in_slot(slot):
                total += sum(map(self._store.stored_bytes, stored - reader.run_query(chunks_in_slot, slot).keys()))
        return total * stride


def _is_low(space: Space) -> bool:
    return space.full or space.free_bytes * 100 < space.total_bytes * limits.DOCTOR_DISK_FREE_PERCENTS_MIN


def _use_of(holders: Holder) -> str:
    return next((use for holder, use in _USE_OF_HOLDER.items() if holder in holders), "garbage")


def _find_shared_files(by_holders: Counter[Holder]) -> disk_advice.SharedFiles:
    files = {holders: size for holders, size in by_holders.items() if Holder.FILE in holders}
    return disk_advice.SharedFiles(
        locked_bytes=sum(size for holders, size in files.items() if Holder.LOCK in holders),
        snapshot_bytes=sum(size for holders, size in files.items() if Holder.SNAPSHOT in holders),
    )


def _total_size(files: Iterable[Path]) -> int:
    total = 0
    for file in files:
        with suppress(FileNotFoundError):
            total += file.stat().st_size
    return total
