"""Remembers the members' free space and the cluster's writes, as evidence for ``shortage_policy``."""

from collections import defaultdict, deque
from collections.abc import Mapping
from itertools import takewhile
from typing import NamedTuple

from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.garbage_collection.shortage_policy import Amount, Disk, Timing
from raftfs.server.state.storage.released_chunks import ChunkTurnover


class _SpaceSample(NamedTuple):
    at_s: float
    usable_bytes: int
    total_bytes: int
    reserve_bytes: int


class _Change(NamedTuple):
    at_s: float
    turnover: ChunkTurnover


class DiskTrends:
    """Times are those of the monotonic clock."""

    def __init__(self) -> None:
        # By member. Only the first sample can be older than ``lasting_s``.
        self._space = defaultdict[str, deque[_SpaceSample]](deque)
        self._changes = deque[_Change]()
        self._counters: ChunkTurnover | None = None

    def record_space(self, now_s: float, statuses: Mapping[str, NodeStatus], timing: Timing) -> None:
        for member, samples in list(self._space.items()):
            if now_s - samples[-1].at_s > timing.lasting_s / 2:  # the shortage may have ended in between
                del self._space[member]
        for member, status in statuses.items():
            if status.free_bytes is None or status.total_bytes is None:
                continue
            reserve_bytes = status.reserve_bytes
            # Its inodes or a quota can run out before its bytes.
            usable_bytes = 0 if status.full else max(0, status.free_bytes - reserve_bytes)
            samples = self._space[member]
            samples.append(_SpaceSample(now_s, usable_bytes, status.total_bytes, reserve_bytes))
            while len(samples) > 1 and samples[1].at_s <= now_s - timing.lasting_s:
                samples.popleft()

    def record_turnover(self, now_s: float, counters: ChunkTurnover, timing: Timing) -> None:
        if self._counters is not None and counters != self._counters:
            self._changes.append(_Change(now_s, counters.since(self._counters)))
        self._counters = counters
        while self._changes and self._changes[0].at_s < now_s - timing.memory_s:
            self._changes.popleft()

    def list_writes(self, now_s: float) -> list[Amount]:
        return [Amount(now_s - one.at_s, one.turnover.added_bytes) for one in self._changes]

    def describe_disks(self, now_s: float, shares: Mapping[str, float], timing: Timing) -> list[Disk]:
        """Describe the members that store a share of the chunks."""
        released_bytes = self._turnover_since(now_s - timing.collection_delay_s).released_bytes
        added_bytes = self._turnover_since(now_s - timing.lasting_s).added_bytes
        return [
            Disk(
                total_bytes=samples[-1].total_bytes,
                reserve_bytes=samples[-1].reserve_bytes,
                share=share,
                usable_bytes=samples[-1].usable_bytes,
                best_usable_bytes=max(one.usable_bytes for one in samples),
                is_observed=samples[-1].at_s - samples[0].at_s >= timing.lasting_s,
                written_bytes=int(share * added_bytes),
                garbage_bytes=int(share * released_bytes),
            )
            for member, samples in self._space.items()
            if (share := shares.get(member))
        ]

    def _turnover_since(self, start_s: float) -> ChunkTurnover:
        recent = [one.turnover for one in takewhile(lambda one: one.at_s > start_s, reversed(self._changes))]
        return ChunkTurnover(sum(one.added_bytes for one in recent), sum(one.released_bytes for one in recent))
