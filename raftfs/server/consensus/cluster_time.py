"""Cluster time, derived from the wall clocks of all voters so that no single wrong clock can move it. Sans-IO.

Each member sends its wall clock with acknowledgements and votes, so a new leader knows a majority of the clocks before
its first entry. Between messages, the receiver extrapolates each clock with its own monotonic clock, so a silent member
blocks nothing. The leader timestamps commands within ``ClusterTimeBounds``; if the number of clocks is odd and all are
known, both bounds equal the median. Followers adopt the cluster time from the leader's appends.
"""

import math
import time
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from raftfs.limits import CLOCK_PROVED_S, CLOCK_WRONG_MS, CLOCKS_APART_MS_MAX
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import RaftState

_COMPARE_INTERVAL_S: Final = 0.01  # how long a leader extrapolates before it compares all clocks again


def wall_ms() -> int:
    return time.time_ns() // 1_000_000


class ClusterTimeBounds(NamedTuple):
    """Bounds on the current time in Unix milliseconds: a majority of clocks shows at least ``earliest``, and a majority
    at most ``latest``. Infinite while fewer than a majority of the clocks are known."""

    earliest: float
    latest: float


class ClusterClock:
    """Tracks the members' wall clocks and derives the cluster time from them. ``clock`` returns monotonic seconds.
    ``time_ms`` is the timestamp of the newest applied command at startup, or 0 if nothing was written yet."""

    def __init__(
        self, state: RaftState, clock: Callable[[], float], wall_ms: Callable[[], int], time_ms: int = 0
    ) -> None:
        self._state, self._clock, self._wall_ms = state, clock, wall_ms
        self._peer_offsets_ms: dict[str, float] = {}
        """member → its wall clock minus this node's monotonic clock, in ms"""
        self._time_ms, self._time_set_at_s = float(time_ms), clock()  # cluster time, and when it was set (monotonic)
        self._compared_s = -math.inf  # when this node last compared the clocks as leader
        self._has_leader_time = False  # whether a leader has sent the cluster's time since this node started
        self._stepped_at_s, self._trusted_from_s = clock(), -math.inf  # last clock step; end of the distrust after it
        self.pending_step: tuple[int, int] | None = None
        """(time before the step, size of the step) in ms, if the cluster time stepped while this node was the leader
        and the state machine has not recorded that yet."""

    def __repr__(self) -> str:
        return f"<ClusterClock of {sorted(self._peer_offsets_ms)}, time {self._time_ms:.0f} ms>"

    # --- messages ------------------------------------------------------------------------------------------------

    def add_timestamp(self, message: m.Message) -> m.Message:
        """Return the message with the cluster time added to an append, or this node's wall clock added to an
        acknowledgement or vote. Other messages are returned unchanged."""
        match message:
            case m.Append():
                return msgspec.structs.replace(message, time_ms=max(0, self.cached_time_ms()))
            case m.AppendAck() | m.VoteGrant():
                return msgspec.structs.replace(message, clock_ms=max(0, self._wall_ms()))
        return message

    def record_timestamp(self, peer: str, message: m.Message) -> None:
        """Record the timestamp in a message from ``peer``. Call this before ``Raft.step`` for an acknowledgement or
        vote (the peer's clock), and after ``Raft.step`` for an append (the cluster time)."""
        match message:
            case m.AppendAck() | m.VoteGrant() if message.clock_ms is not None:
                self._peer_offsets_ms[peer] = message.clock_ms - self._clock() * 1000
            case m.Append(time_ms=int(time_ms)) if peer == self._state.leader_id and message.term == self._state.term:
                self._has_leader_time = True
                self._set_time(time_ms)

    # --- cluster time --------------------------------------------------------------------------------------------

    def time_ms(self) -> int:
        """Return the cluster time in Unix milliseconds."""
        if self._state.peers and not self._state.is_leader:
            passed_ms = self._extrapolated_time_ms()
            return int(passed_ms if self._has_leader_time else max(passed_ms, self._wall_ms()))
        own_ms, bounds = self._wall_ms(), self.bounds()
        if math.isinf(bounds.earliest):
            return int(self._extrapolated_time_ms())
        # Prefer the leader's own clock if it is close to the others: it advances more evenly than a median.
        candidate_ms = (
            max(own_ms, bounds.earliest) if own_ms <= bounds.earliest + CLOCKS_APART_MS_MAX else bounds.earliest
        )
        self._set_time(max(candidate_ms, min(self._extrapolated_time_ms(), bounds.latest)))
        self._compared_s = self._time_set_at_s
        return int(self._time_ms)

    def cached_time_ms(self) -> int:
        """Return the cluster time cheaply: unlike ``time_ms``, do not compare all members' clocks on every call."""
        now_s = self._clock()
        if now_s - self._compared_s < _COMPARE_INTERVAL_S:
            return int(self._time_ms + (now_s - self._time_set_at_s) * 1000)
        return self.time_ms()

    def bounds(self) -> ClusterTimeBounds:
        """Return the bounds that a majority of the voters' clocks agrees on."""
        now_ms = self._clock() * 1000
        peers = self._state.peers
        clocks = [self._peer_offsets_ms[peer] + now_ms for peer in peers if peer in self._peer_offsets_ms]
        clocks = sorted([*clocks, self._wall_ms()])
        majority = (len(peers) + 1) // 2 + 1
        if len(clocks) < majority:
            return ClusterTimeBounds(-math.inf, math.inf)
        return ClusterTimeBounds(clocks[-majority], clocks[majority - 1])

    def local_clock_ahead_ms(self) -> int:
        """Return how far this node's wall clock is ahead of the cluster time; negative if it is behind."""
        return self._wall_ms() - self.time_ms()

    @property
    def is_safe_for_expiry(self) -> bool:
        """Whether the cluster time may be used to delete data by age. False for a while after a clock step: clocks that
        are wrong after a power failure are usually corrected soon, but data deleted meanwhile would be lost."""
        return self._clock() >= self._trusted_from_s

    @property
    def since_last_clock_step_s(self) -> float:
        """Seconds since the cluster time last jumped, or since this node started."""
        return self._clock() - self._stepped_at_s

    def _extrapolated_time_ms(self) -> float:
        """Return the last known cluster time, advanced by the monotonic clock."""
        return self._time_ms + (self._clock() - self._time_set_at_s) * 1000

    def _set_time(self, time_ms: float) -> None:
        now_s = self._clock()
        jump_ms = time_ms - self._extrapolated_time_ms()
        if abs(jump_ms) > CLOCK_WRONG_MS and self._time_ms > 0:
            self._stepped_at_s = now_s
            self._trusted_from_s = max(self._trusted_from_s, now_s + min(abs(jump_ms) / 1000, CLOCK_PROVED_S))
            if self._state.is_leader or not self._state.peers:
                self._record_clock_step(jump_ms)
        self._time_ms, self._time_set_at_s = time_ms, now_s

    def _record_clock_step(self, jump_ms: float) -> None:
        """Add a clock jump to ``pending_step`` for the state machine to record. A jump back cancels a pending one."""
        from_ms, before_ms = self.pending_step or (math.ceil(self._extrapolated_time_ms()), 0)
        length_ms = before_ms + int(jump_ms)
        self.pending_step = (from_ms, length_ms) if length_ms > CLOCK_WRONG_MS else None
