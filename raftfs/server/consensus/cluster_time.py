"""The cluster's time, derived from the wall clocks of all voting members, so that no single wrong clock moves it.

Each member sends its wall clock with its acknowledgements and votes. Until the next message, the receiver advances that
clock with its own monotonic one, so a member that falls silent holds up nothing. A leader has the votes of a majority,
and so their clocks, before its first entry. It dates its commands with a time between two bounds: a majority of the
clocks has reached ``earliest``, and a majority has not passed ``latest``. Of an odd number of clocks that are all
known, both bounds are the median. The leader sends the cluster's time with its entries, and the followers adopt it.
Sans-IO.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from raftfs.limits import CLOCK_PROVED_S, CLOCK_WRONG_MS, CLOCKS_APART_MS_MAX
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import RaftState

_FRESH_S: Final = 0.01  # a leader goes on by its monotonic clock for this long before it compares all clocks again


def wall_ms() -> int:
    """The machine's wall clock, in milliseconds since 1970."""
    return time.time_ns() // 1_000_000


class Bounds(NamedTuple):
    """The range of the present time, in ms since 1970: a majority of the clocks shows at least ``earliest``, and a
    majority shows at most ``latest``. Infinite while fewer clocks than a majority are known."""

    earliest: float
    latest: float


class Clocks:
    """The wall clocks of the members as this node knows them, and the cluster's time that follows from them.

    ``clock``: monotonic seconds; ``wall_ms``: this node's wall clock; ``time_ms``: the time of the newest command in
    the state when the node starts, 0 if nothing was written yet.
    """

    def __init__(
        self, state: RaftState, clock: Callable[[], float], wall_ms: Callable[[], int], time_ms: int = 0
    ) -> None:
        self._state, self._clock, self._wall_ms = state, clock, wall_ms
        self._others: dict[str, float] = {}
        """member → its wall clock minus this node's monotonic clock, in ms"""
        self._without_clock: set[str] = set()  # members that run an older release, which sends no clock
        self._time_ms, self._at_s = float(time_ms), clock()  # the cluster's time, and the monotonic time it belongs to
        self._compared_s = -math.inf  # when this node last determined that time as the leader
        self._has_leader_time = False  # whether a leader has sent the cluster's time since this node started
        self._jumped_at_s, self._proved_at_s = clock(), -math.inf  # last jump; end of the distrust that it caused
        self.leap: tuple[int, int] | None = None
        """A jump of the cluster's time while this node led: the time before it and its length, both in ms. None if
        there was none, or once the state machine has recorded it."""

    def __repr__(self) -> str:
        return f"<Clocks of {sorted(self._others)}, time {self._time_ms:.0f} ms>"

    # --- messages ------------------------------------------------------------------------------------------------

    def stamped(self, message: m.Message) -> m.Message:
        """Return the message with a time added: the cluster's in a leader's append, this node's wall clock in an
        acknowledgement or a vote. Other messages stay as they are."""
        match message:
            case m.Append():
                return msgspec.structs.replace(message, time_ms=max(0, self.recent_ms()))
            case m.AppendAck() | m.VoteGrant():
                return msgspec.structs.replace(message, clock_ms=max(0, self._wall_ms()))
        return message

    def hear(self, peer: str, message: m.Message) -> None:
        """Note the time in a message from ``peer``: its clock in an acknowledgement or a vote, before ``Raft.step`` has
        processed the message; the cluster's time in an append, after that."""
        match message:
            case m.AppendAck() | m.VoteGrant():
                if message.clock_ms is None:
                    self._without_clock.add(peer)
                else:
                    self._without_clock.discard(peer)
                    self._others[peer] = message.clock_ms - self._clock() * 1000
            case m.Append() if peer == self._state.leader_id and message.term == self._state.term:
                self._has_leader_time = True
                self._set_time(self._wall_ms() if message.time_ms is None else message.time_ms)

    # --- the time ------------------------------------------------------------------------------------------------

    def time_ms(self) -> int:
        """The cluster's time, in milliseconds since 1970."""
        if self._state.peers and not self._state.is_leader:
            passed_ms = self._passed_ms()
            return int(passed_ms if self._has_leader_time else max(passed_ms, self._wall_ms()))
        own_ms, bounds = self._wall_ms(), self.bounds()
        if math.isinf(bounds.earliest):
            return int(self._passed_ms())
        # If the leader's clock is this near to the others', it is right, and it runs more evenly than a median of many.
        told_ms = max(own_ms, bounds.earliest) if own_ms <= bounds.earliest + CLOCKS_APART_MS_MAX else bounds.earliest
        self._set_time(max(told_ms, min(self._passed_ms(), bounds.latest)))
        self._compared_s = self._at_s
        return int(self._time_ms)

    def recent_ms(self) -> int:
        """The cluster's time for commands and messages, of which there may be thousands in a second: the clocks are not
        compared for each of them."""
        now_s = self._clock()
        if now_s - self._compared_s < _FRESH_S:
            return int(self._time_ms + (now_s - self._at_s) * 1000)
        return self.time_ms()

    def bounds(self) -> Bounds:
        """Return the range in which the present time lies by the clocks of a majority of the voting members. Members
        that send no clock do not count."""
        now_ms, telling = self._clock() * 1000, self._state.peers - self._without_clock
        clocks = [self._others[peer] + now_ms for peer in telling if peer in self._others]
        clocks = sorted([*clocks, self._wall_ms()])
        majority = (len(telling) + 1) // 2 + 1
        if len(clocks) < majority:
            return Bounds(-math.inf, math.inf)
        return Bounds(clocks[-majority], clocks[majority - 1])

    def ahead_ms(self) -> int:
        """Milliseconds by which this node's clock is ahead of the cluster's time; negative if it is behind."""
        return self._wall_ms() - self.time_ms()

    def right(self) -> set[str]:
        """The other voting members whose wall clock is known and at most ``CLOCK_WRONG_MS`` off the cluster's time."""
        time_ms = self.time_ms() - self._clock() * 1000
        return {peer for peer in self._state.peers - self._without_clock if self._is_right(peer, time_ms)}

    def _is_right(self, peer: str, time_ms: float) -> bool:
        return abs(self._others.get(peer, math.inf) - time_ms) <= CLOCK_WRONG_MS

    @property
    def is_proved(self) -> bool:
        """True if the cluster's time may be used to decide that something is old enough to delete. False right after it
        has jumped: clocks that a power cut set wrong are usually corrected soon, and data deleted by then would be
        lost."""
        return self._clock() >= self._proved_at_s

    @property
    def steady_s(self) -> float:
        """Seconds since the cluster's time last jumped, or since this node started."""
        return self._clock() - self._jumped_at_s

    def _passed_ms(self) -> float:
        """The cluster's time as last determined, plus the time that has passed since by the monotonic clock."""
        return self._time_ms + (self._clock() - self._at_s) * 1000

    def _set_time(self, time_ms: float) -> None:
        now_s = self._clock()
        jump_ms = time_ms - self._passed_ms()
        if abs(jump_ms) > CLOCK_WRONG_MS and self._time_ms > 0:
            self._jumped_at_s = now_s
            self._proved_at_s = max(self._proved_at_s, now_s + min(abs(jump_ms) / 1000, CLOCK_PROVED_S))
            if self._state.is_leader or not self._state.peers:
                self._note_leap(jump_ms)
        self._time_ms, self._at_s = time_ms, now_s

    def _note_leap(self, jump_ms: float) -> None:
        """Add a jump to ``leap``. If the clocks are corrected before the state machine has recorded the first jump, the
        two cancel out."""
        begun_ms, before_ms = self.leap or (math.ceil(self._passed_ms()), 0)
        length_ms = before_ms + int(jump_ms)
        self.leap = (begun_ms, length_ms) if length_ms > CLOCK_WRONG_MS else None
