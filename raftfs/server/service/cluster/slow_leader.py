"""Moves the leadership away from a member whose disk is lastingly slower than the others'.

Every write waits for the leader's disk, but only for the fastest majority of the rest. A transfer therefore helps only
if a majority without the leader is faster, and if the slowness does not come from leading.
"""

from __future__ import annotations

import logging
import math
import resource
from collections.abc import Callable, Mapping
from typing import Final

from raftfs import limits
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.cluster.witness_role import fit_data_nodes
from raftfs.server.service.context import ServiceContext

log = logging.getLogger(__name__)

_ROUND_EVIDENCE_S_MAX: Final = 4.0  # a write says little about the idle time before it
_BUSY_READ_BYTES_PER_S: Final = 256 * 1024  # as small files, this occupies half of a hard disk
_BLOCK_BYTES: Final = 512


def _count_disk_read_bytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_inblock * _BLOCK_BYTES


class SlowLeaderMonitor:
    """``count_read_bytes`` returns how much this process has read from disks."""

    def __init__(
        self,
        context: ServiceContext,
        cluster: ClusterView,
        count_read_bytes: Callable[[], int] = _count_disk_read_bytes,
    ) -> None:
        self._consensus = context.consensus
        self._reader = context.reader
        self._clock = context.clock
        self._cluster = cluster
        self._count_read_bytes = count_read_bytes
        self._evidence_s: dict[str, float] = {}  # possible successor → for how long it has been faster
        self._transferred_s = -math.inf
        # As of the last round in which the log had been written.
        self._measured_s = self._clock.monotonic()
        self._write_count = 0
        self._read_bytes = count_read_bytes()

    async def run_round(self) -> None:
        if self._clock.monotonic() - self._transferred_s > limits.SLOW_LEADER_PAUSE_S:
            self._cluster.slow_leader_notice = None
        observed_s = self._take_observed_time_s()
        own_s = self._consensus.log_latency.median_s
        if not self._consensus.is_leader or own_s is None or own_s < limits.SLOW_LEADER_DIFFERENCE_S:
            self._evidence_s = {}
            return
        if not observed_s:
            return
        successors = self._find_successors(own_s, await self._cluster.query_peer_statuses())
        self._evidence_s = {name: self._evidence_s.get(name, 0.0) + observed_s for name in successors}
        proven = [name for name in successors if self._evidence_s[name] >= limits.SLOW_LEADER_EVIDENCE_S]
        if proven and self._consensus.is_leader:
            fastest = min(proven, key=lambda name: successors[name])
            await self._transfer_leadership(fastest, own_s, successors[fastest])

    def _take_observed_time_s(self) -> float:
        """Return the time for which the writes since the last call show the speed of the disk. That excludes times of
        many disk reads: the clients that cause them would follow the leadership."""
        write_count = self._consensus.log_latency.write_count
        if write_count == self._write_count:
            return 0.0
        now_s = self._clock.monotonic()
        read_bytes = self._count_read_bytes()
        elapsed_s = now_s - self._measured_s
        was_reading = read_bytes - self._read_bytes > _BUSY_READ_BYTES_PER_S * elapsed_s
        self._measured_s = now_s
        self._write_count = write_count
        self._read_bytes = read_bytes
        return 0.0 if was_reading else min(elapsed_s, _ROUND_EVIDENCE_S_MAX)

    def _find_successors(self, own_s: float, statuses: Mapping[str, NodeStatus | None]) -> dict[str, float]:
        """Return the members under which writes would be much faster, each with the latency of its log."""
        voters = self._consensus.configuration.voters
        limit_s = min(own_s / limits.SLOW_LEADER_TIMES, own_s - limits.SLOW_LEADER_DIFFERENCE_S)
        faster = {}
        for name, status in statuses.items():
            if status is None or name not in voters:
                continue
            if status.was_slow_leader:
                return {}  # the slowness has followed the leadership, and would do so again
            if status.can_store_data and status.log_write_s is not None and status.log_write_s <= limit_s:
                faster[name] = status.log_write_s
        if 2 * len(faster) <= len(voters):
            return {}
        fit = fit_data_nodes(self._reader.placement(), voters, statuses)
        return {name: faster[name] for name in fit if name in faster}

    async def _transfer_leadership(self, to: str, own_s: float, theirs_s: float) -> None:
        self._evidence_s = {}
        reason = f"a write to the Raft log took {own_s * 1000:.0f} ms, compared with {theirs_s * 1000:.0f} ms on {to}"
        log.warning("this node's disk is slow (%s): transferring the leadership to %s", reason, to)
        if await self._consensus.transfer_leadership(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=to):
            self._transferred_s = self._clock.monotonic()
            self._cluster.slow_leader_notice = f"gave up the leadership because its disk was slow: {reason}"
