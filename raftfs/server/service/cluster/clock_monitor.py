"""Clock checks. A leader with a wrong clock transfers the leadership. If wrong clocks have moved the time stored in the
state into the future, the leader sets it back."""

from __future__ import annotations

import logging
from datetime import timedelta

from raftfs import limits
from raftfs.server.data_directory import made_ms
from raftfs.server.service.cluster.status import Cluster
from raftfs.server.service.context import Context
from raftfs.server.service.proposals import AheadTime, Proposer
from raftfs.server.state.clock import CLOCKS_SINCE
from raftfs.server.state.commands import SetClock

log = logging.getLogger(__name__)


class ClockWatch:
    """Periodically compares the local clock and, on the leader, the state's time with the cluster time."""

    def __init__(self, context: Context, cluster: Cluster, proposer: Proposer) -> None:
        self._consensus, self._cluster, self._clock = context.consensus, cluster, context.clock
        self._reader, self._housekeeping, self._proposer = context.reader, context.housekeeping, proposer
        self._data_dir = context.config.data_dir
        # Consecutive rounds in which the local clock was wrong, and in which the state's time was ahead.
        self._rounds_wrong = self._rounds_ahead = 0
        self._needed_steady_s = 0.0
        self._pause_until_s = 0.0  # monotonic time before which no leadership transfer is retried

    async def round(self) -> None:
        await self._check_clock()
        await self._check_state_time()

    async def _check_clock(self) -> None:
        """Log a wrong local clock. On the leader, also transfer the leadership to a member with a correct clock."""
        ahead_ms = self._consensus.clocks.ahead_ms()
        if abs(ahead_ms) <= limits.CLOCK_WRONG_MS:
            if self._rounds_wrong >= limits.CLOCK_LOOKS:
                log.info("this node's clock agrees with the cluster's time again")
            self._rounds_wrong = 0
            return
        self._rounds_wrong += 1
        if self._rounds_wrong == limits.CLOCK_LOOKS:
            side = "ahead of" if ahead_ms > 0 else "behind"
            log.error(
                "this node's clock is %s %s the cluster's time: check its time synchronization (NTP)",
                timedelta(seconds=abs(ahead_ms) // 1000),
                side,
            )
        due = self._rounds_wrong >= limits.CLOCK_LOOKS and self._clock.monotonic() >= self._pause_until_s
        if due and self._consensus.is_leader and (to := await self._successor()) is not None:
            log.warning("transferring the leadership to %s, whose clock is correct", to)
            if not await self._consensus.transfer(timeout_s=limits.CLOCK_HAND_OVER_S_MAX, to=to):
                self._pause_until_s = self._clock.monotonic() + limits.CLOCK_HAND_OVER_PAUSE_S

    async def _successor(self) -> str | None:
        """Return the voter with the newest log among those with a correct clock, free space and intact data, if any."""
        if not (right := self._consensus.clocks.right()):
            return None
        answers, peers = await self._cluster.ask_all(), self._consensus.status().peers
        able = {
            name: peers[name].match_index or 0
            for name in sorted(right & peers.keys())
            if (said := answers.get(name)) is not None and not said.full and said.rejoining is None
        }
        return max(able, key=lambda name: able[name], default=None)

    async def _check_state_time(self) -> None:
        """If the state's time is ahead, keep it advancing so that leases expire, and set it back when certain."""
        if not self._consensus.is_leader or not self._cluster.time_ahead_ms:
            self._rounds_ahead, self._proposer.ahead_time = 0, None
            return
        # Another leader may just have set the time back.
        await self._consensus.barrier(timeout_s=limits.CLOCK_HAND_OVER_S_MAX)
        ahead_ms, time_ms = self._cluster.time_ahead_ms, self._consensus.clocks.time_ms()
        if not ahead_ms:
            return
        ahead = timedelta(seconds=ahead_ms // 1000)
        self._rounds_ahead += 1
        if self._proposer.ahead_time is None or self._proposer.ahead_time.term != self._consensus.term:
            self._proposer.ahead_time = AheadTime(self._consensus.term, time_ms + ahead_ms, self._clock.monotonic())
        if self._rounds_ahead == limits.CLOCK_LOOKS:
            log.error(
                "the cluster's stored time is %s ahead of the members' clocks: age-based expiry is paused until this "
                "is corrected",
                ahead,
            )
            self._needed_steady_s = await self._find_steady_s(time_ms, ahead_ms)
        can = self._reader.applied().version >= CLOCKS_SINCE and time_ms >= limits.CLOCK_MS_MIN
        if (
            can
            and self._rounds_ahead >= limits.CLOCK_LOOKS
            and self._consensus.clocks.steady_s >= self._needed_steady_s
        ):
            log.warning("setting the cluster's stored time back by %s", ahead)
            self._proposer.ahead_time = None
            await self._proposer.propose(SetClock(self._consensus.clocks.time_ms()))

    async def _find_steady_s(self, time_ms: int, ahead_ms: int) -> float:
        """Return how long the clocks must have been steady before the state's time is set back.

        The clocks themselves may be slow, between boot and the first NTP correction. Then file timestamps cover the
        whole interval up to the state's time, or the clocks have never been correct since the data directory was
        created. A forward clock step leaves a gap in the timestamps instead.
        """
        last, following = await self._housekeeping.call(lambda reader: reader.dates_around(time_ms))
        if (born_ms := made_ms(self._data_dir)) <= time_ms:
            last = max(last, born_ms)
        if following and (not last or following - last <= time_ms + ahead_ms - following):
            return limits.CLOCK_SURE_S
        return 0.0 if ahead_ms >= limits.CLOCK_LEAP_MS_MIN else limits.CLOCK_PROVED_S
