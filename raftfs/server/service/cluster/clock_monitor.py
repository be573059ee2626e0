"""Clock checks. A leader with a wrong clock transfers the leadership. If wrong clocks have moved the time stored in the
state into the future, the leader sets it back."""

import logging
from datetime import timedelta
from typing import Final

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.server.data_directory import made_ms
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.cluster.successors import Handicap, Succession
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.proposals import Proposer, StateTimeAnchor
from raftfs.server.state.clock import find_nearest_change_times
from raftfs.server.state.commands import SetClock, Transaction
from raftfs.server.state.tables.steady_time import is_anything_locked

log = logging.getLogger(__name__)

CLOCK_LOOKS: Final = 5  # after this many, a clock counts as wrong, or as correct again
CLOCK_LEAP_MS_MIN: Final = 24 * 3600 * 1000  # a machine that mistakes local time for UTC is wrong by less
CLOCK_MS_MIN: Final = 1_577_836_800_000  # the year 2020; a clock with an earlier time was never set
CLOCK_HAND_OVER_S_MAX: Final = 2.0  # to transfer leadership to a member with a correct clock; writes wait meanwhile
CLOCK_HAND_OVER_PAUSE_S: Final = 10.0  # after a failed leadership transfer
CLOCK_SURE_S: Final = 24 * 3600.0  # how long clocks must agree if all may be behind; an operator corrects them by then


class ClockMonitor:
    def __init__(
        self, context: ServiceContext, cluster: ClusterView, proposer: Proposer, succession: Succession
    ) -> None:
        self._succession = succession
        self._consensus, self._cluster, self._clock = context.consensus, cluster, context.clock
        self._reader, self._housekeeping, self._proposer = context.reader, context.housekeeping, proposer
        self._data_dir = context.config.data_dir
        self._workers = context.workers
        # Consecutive rounds in which the local clock was wrong, and in which the state's time was ahead.
        self._wrong_clock_rounds = self._state_ahead_rounds = 0
        self._required_steady_s = 0.0
        self._next_transfer_s = 0.0  # monotonic time before which no leadership transfer is retried

    async def run_round(self) -> None:
        await self._report_clock_step()
        await self._handle_wrong_local_clock()
        await self._correct_state_time_if_ahead()

    async def _report_clock_step(self) -> None:
        """Propose an empty command that carries a pending step. The next leader would not know of the step, and would
        count part of it as steady time. A step often makes the leader's own clock wrong, and so changes the leader."""
        if (
            self._consensus.is_leader
            and self._consensus.clocks.pending_step
            and await when_cached(self._reader.run_query, is_anything_locked)
        ):
            await self._proposer.propose(Transaction([], []), timeout_s=CLOCK_HAND_OVER_S_MAX)

    async def _handle_wrong_local_clock(self) -> None:
        """Log a wrong local clock. On the leader, also transfer the leadership to a member with a correct clock."""
        ahead_ms = self._consensus.clocks.local_clock_ahead_ms()
        if abs(ahead_ms) <= limits.CLOCK_WRONG_MS:
            if self._wrong_clock_rounds >= CLOCK_LOOKS:
                log.info("this node's clock agrees with the cluster's time again")
            self._wrong_clock_rounds = 0
            return
        self._wrong_clock_rounds += 1
        if self._wrong_clock_rounds == CLOCK_LOOKS:
            side = "ahead of" if ahead_ms > 0 else "behind"
            offset = timedelta(seconds=abs(ahead_ms) // 1000)
            log.error(
                "this node's clock is %s %s the cluster's time: check its time synchronization (NTP)", offset, side
            )
        due = self._wrong_clock_rounds >= CLOCK_LOOKS and self._clock.monotonic() >= self._next_transfer_s
        if due and self._consensus.is_leader and (to := await self._choose_next_leader()) is not None:
            log.warning("transferring the leadership to %s, whose clock is correct", to)
            if not await self._consensus.leadership.transfer_leadership(timeout_s=CLOCK_HAND_OVER_S_MAX, to=to):
                self._next_transfer_s = self._clock.monotonic() + CLOCK_HAND_OVER_PAUSE_S

    async def _choose_next_leader(self) -> str | None:
        await self._cluster.query_peer_statuses()
        return next(iter(self._succession.choose(worst=Handicap.PARTITIONED)), None)

    async def _correct_state_time_if_ahead(self) -> None:
        """If the time in the state is ahead of the cluster time, keep it advancing so that leases expire, and set it
        back once the members' clocks have been stable for long enough."""
        if not self._consensus.is_leader or not self._cluster.state_time_ahead_ms:
            self._state_ahead_rounds, self._proposer.time_anchor = 0, None
            return
        # Another leader may just have set the time back.
        await self._consensus.barrier(timeout_s=CLOCK_HAND_OVER_S_MAX)
        ahead_ms, time_ms = self._cluster.state_time_ahead_ms, self._consensus.clocks.time_ms()
        if not ahead_ms:
            return
        ahead = timedelta(seconds=ahead_ms // 1000)
        self._state_ahead_rounds += 1
        if self._proposer.time_anchor is None or self._proposer.time_anchor.term != self._consensus.term:
            self._proposer.time_anchor = StateTimeAnchor(
                self._consensus.term, time_ms + ahead_ms, self._clock.monotonic()
            )
        if self._state_ahead_rounds == CLOCK_LOOKS:
            log.error(
                "the cluster's stored time is %s ahead of the members' clocks: age-based expiry is paused until this "
                "is corrected",
                ahead,
            )
            self._required_steady_s = await self._stable_period_before_rewind_s(time_ms, ahead_ms)
        if (
            time_ms >= CLOCK_MS_MIN
            and self._state_ahead_rounds >= CLOCK_LOOKS
            and self._consensus.clocks.since_last_clock_step_s >= self._required_steady_s
        ):
            log.warning("setting the cluster's stored time back by %s", ahead)
            self._proposer.time_anchor = None
            await self._proposer.propose(SetClock(self._consensus.clocks.time_ms()))

    async def _stable_period_before_rewind_s(self, time_ms: int, ahead_ms: int) -> float:
        """Return for how many seconds the clocks must have run without a step before the state's time is set back.

        The state's time is ``ahead_ms`` ahead of the cluster time ``time_ms``. Either the clocks once jumped forward,
        which leaves a gap in the file timestamps, or they are slow now, between boot and the first NTP correction. Slow
        clocks call for a longer wait. They are suspected if file timestamps cover the whole interval up to the state's
        time, or if the clocks have never been correct since the data directory was created.
        """
        last, following = await self._housekeeping.call(
            lambda reader: reader.run_query(find_nearest_change_times, time_ms)
        )
        created_ms = await self._workers.run(made_ms, self._data_dir)
        if created_ms <= time_ms:
            last = max(last, created_ms)
        if following and (not last or following - last <= time_ms + ahead_ms - following):
            return CLOCK_SURE_S
        return 0.0 if ahead_ms >= CLOCK_LEAP_MS_MIN else limits.CLOCK_PROVED_S
