"""Moves the leadership away from a member whose disk is lastingly slower than the others'.

Every write waits for the leader's disk, but only for the fastest majority of the rest. A transfer therefore helps only
if a majority without the leader is faster, by more than its distance costs, and if the slowness does not come from
leading. An operator who names a leader accepts its disk as it is then.
"""

import logging
import math
import resource
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.cluster.successors import Handicap, Succession
from raftfs.server.service.context import ServiceContext

log = logging.getLogger(__name__)

SLOW_LEADER_TIMES: Final = 3  # a member is faster if the leader's log writes take this many times as long
SLOW_LEADER_DIFFERENCE_S: Final = 0.04  # and at least this much longer
SLOW_LEADER_PAUSE_S: Final = 3600.0  # in which no other member gives up the leadership for that reason

_ROUND_EVIDENCE_S_MAX: Final = 4.0  # a write says little about the idle time before it
_BUSY_READ_BYTES_PER_S: Final = 256 * 1024  # as small files, this occupies half of a hard disk
_BLOCK_BYTES: Final = 512


def _count_disk_read_bytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_inblock * _BLOCK_BYTES


class PeerLatency(NamedTuple):
    log_write_s: float
    round_trip_s: float  # from the current leader


def estimate_write_s(successor: str, peers: Mapping[str, PeerLatency], majority: int) -> float:
    """Return how long a write would take if ``successor`` led, and a majority of ``peers`` stored it.

    Clients are assumed to be near the current leader. Two peers are assumed to be as far apart as the more distant one
    is from that leader, which holds for one remote member, and for members at equal distances."""
    own = peers[successor]
    acknowledged_s = sorted(
        max(own.round_trip_s, peer.round_trip_s) + peer.log_write_s for name, peer in peers.items() if name != successor
    )
    needed_s = acknowledged_s[: majority - 1]
    return own.round_trip_s + max([own.log_write_s, *needed_s])


class SlowLeaderMonitor:
    def __init__(self, context: ServiceContext, cluster: ClusterView, succession: Succession) -> None:
        self._consensus = context.consensus
        self._transport = context.transport
        self._clock = context.clock
        self._cluster = cluster
        self._succession = succession
        self._count_read_bytes = _count_disk_read_bytes
        self._chosen_term: int | None = None  # in which an operator made this node the leader
        self._accepted_write_s = 0.0  # the latency of its log at that time
        self._evidence_s: dict[str, float] = {}  # possible successor → for how long it has been faster
        self._transferred_s = -math.inf
        # As of the last round in which the log had been written.
        self._measured_s = self._clock.monotonic()
        self._write_count = 0
        self._read_bytes = self._count_read_bytes()
        context.transport.set_handler("leader.chosen", self._on_chosen)

    async def announce_choice(self, leader: str) -> None:
        """Tell ``leader`` that an operator has chosen it."""
        if leader == self._cluster.node_id:
            await self._accept_disk()
            return
        try:
            await self._transport.request(leader, "leader.chosen", b"", timeout_s=limits.SPACE_HAND_OVER_S_MAX)
        except RaftfsError as error:  # the transfer itself has succeeded
            log.info("%s leads now, but may give that up if its disk is slow: notifying it failed: %s", leader, error)

    async def _on_chosen(self, peer: str, payload: memoryview) -> bytes:
        await self._accept_disk()
        return b""

    async def _accept_disk(self) -> None:
        # The first entry of the new term measures the disk, even in an idle cluster.
        with suppress(RaftfsError):
            await self._consensus.barrier(timeout_s=limits.SPACE_HAND_OVER_S_MAX)
        latency = self._consensus.log_latency
        self._chosen_term = self._consensus.term
        self._accepted_write_s = max(latency.latest_s, latency.median_s or 0.0)

    async def run_round(self) -> None:
        if self._clock.monotonic() - self._transferred_s > SLOW_LEADER_PAUSE_S:
            self._cluster.slow_leader_notice = None
        observed_s = self._take_observed_time_s()
        own_s = self._consensus.log_latency.median_s
        if not self._consensus.is_leader or own_s is None or self._is_acceptable(own_s):
            self._evidence_s = {}
            return
        if not observed_s:
            return
        successors = self._find_successors(own_s, await self._cluster.query_peer_statuses())
        self._evidence_s = {name: self._evidence_s.get(name, 0.0) + observed_s for name in successors}
        proven = [name for name in successors if self._evidence_s[name] >= limits.SLOW_LEADER_EVIDENCE_S]
        if proven and self._consensus.is_leader:
            fastest = min(proven, key=lambda name: successors[name].log_write_s + successors[name].round_trip_s)
            await self._transfer_leadership(fastest, own_s, successors[fastest].log_write_s)

    def _is_acceptable(self, own_s: float) -> bool:
        if self._consensus.term == self._chosen_term and own_s < SLOW_LEADER_TIMES * self._accepted_write_s:
            return True
        return own_s < SLOW_LEADER_DIFFERENCE_S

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

    def _find_successors(self, own_s: float, statuses: Mapping[str, NodeStatus | None]) -> dict[str, PeerLatency]:
        """Return the members under which writes would be much faster."""
        voters = self._consensus.configuration.voters
        limit_s = min(own_s / SLOW_LEADER_TIMES, own_s - SLOW_LEADER_DIFFERENCE_S)
        faster = {}
        for name, status in statuses.items():
            if status is None or name not in voters:
                continue
            if status.was_slow_leader:
                return {}  # the slowness has followed the leadership, and would do so again
            if status.can_store_data and status.log_write_s is not None and status.log_write_s <= limit_s:
                faster[name] = PeerLatency(status.log_write_s, self._cluster.round_trip_s(name))
        majority = len(voters) // 2 + 1
        if len(faster) < majority:
            return {}
        fit = self._succession.choose(worst=Handicap.NONE)
        write_s_max = own_s - SLOW_LEADER_DIFFERENCE_S
        return {
            name: latency
            for name, latency in faster.items()
            if name in fit and estimate_write_s(name, faster, majority) <= write_s_max
        }

    async def _transfer_leadership(self, to: str, own_s: float, theirs_s: float) -> None:
        self._evidence_s = {}
        reason = f"a write to the Raft log took {own_s * 1000:.0f} ms, compared with {theirs_s * 1000:.0f} ms on {to}"
        log.warning("this node's disk is slow (%s): transferring the leadership to %s", reason, to)
        if await self._consensus.leadership.transfer_leadership(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=to):
            self._transferred_s = self._clock.monotonic()
            self._cluster.slow_leader_notice = f"gave up the leadership because its disk was slow: {reason}"
