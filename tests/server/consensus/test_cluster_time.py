"""No single wrong clock moves the cluster time, and it keeps advancing whatever the clocks do."""

import math
from pathlib import Path

import pytest

from raftfs.limits import CLOCK_PROVED_S, CLOCK_WRONG_MS
from raftfs.server.consensus import ClusterClock
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import RaftState
from tests.server.consensus.harness.members import running_members

NOW_MS = 1_800_000_000_000
DAY_MS = 86_400_000


class FakeMember:
    """A member whose monotonic clock and wall clock are controlled by the test."""

    def __init__(self, others: str = "", *, ahead_ms: int = 0, time_ms: int = 0, leads: bool = True) -> None:
        self.state = RaftState("a", frozenset(others), term=1, is_leader=leads, leader_id="a" if leads else None)
        self.now_s, self.ahead_ms = 50.0, ahead_ms
        self.clocks = ClusterClock(self.state, lambda: self.now_s, self.wall_ms, time_ms)

    def true_ms(self) -> int:
        return NOW_MS + round((self.now_s - 50) * 1000)

    def wall_ms(self) -> int:
        return self.true_ms() + self.ahead_ms

    def receive_clocks(self, **ahead_ms: int) -> None:
        """Receive acknowledgements with clocks that are ``ahead_ms`` ahead."""
        for peer, ahead in ahead_ms.items():
            self.clocks.record_timestamp(peer, m.AppendAck(1, 1, 1, False, clock_ms=self.true_ms() + ahead))

    @property
    def error_ms(self) -> int:
        """How far the cluster time is ahead of the true time."""
        return self.clocks.time_ms() - self.true_ms()


@pytest.mark.parametrize("wrong_ms", [60 * DAY_MS, -60 * DAY_MS, 3_600_000, -3_600_000])
@pytest.mark.parametrize("others", ["bc", "bcde"])
def test_wrong_leader_clock_does_not_move_the_cluster_time(others: str, wrong_ms: int) -> None:
    leader = FakeMember(others, ahead_ms=wrong_ms, time_ms=NOW_MS - 1000)
    leader.receive_clocks(**dict.fromkeys(others, 0))
    assert leader.error_ms == 0
    assert leader.clocks.local_clock_ahead_ms() == wrong_ms


@pytest.mark.parametrize("wrong_ms", [60 * DAY_MS, -60 * DAY_MS])
def test_wrong_follower_clock_does_not_move_the_cluster_time(wrong_ms: int) -> None:
    leader = FakeMember("bc")
    leader.receive_clocks(b=wrong_ms, c=0)
    assert leader.error_ms == 0


@pytest.mark.parametrize("wrong_ms", [60 * DAY_MS, -60 * DAY_MS])
@pytest.mark.parametrize("is_mine", [True, False])
def test_two_disagreeing_clocks_do_not_move_a_known_cluster_time(wrong_ms: int, is_mine: bool) -> None:
    leader = FakeMember("b", ahead_ms=wrong_ms if is_mine else 0, time_ms=NOW_MS)
    leader.receive_clocks(b=0 if is_mine else wrong_ms)
    assert leader.error_ms == 0
    leader.now_s += 3600
    assert leader.error_ms == 0


def test_leader_extrapolates_while_it_knows_too_few_clocks() -> None:
    leader = FakeMember("bc", ahead_ms=60 * DAY_MS, time_ms=NOW_MS)
    assert leader.clocks.bounds() == (-math.inf, math.inf)
    leader.now_s += 5
    assert leader.error_ms == 0


def test_cluster_time_advances_while_members_are_silent() -> None:
    leader = FakeMember("bc", ahead_ms=60 * DAY_MS)
    leader.receive_clocks(b=0, c=0)
    leader.now_s += 7200
    assert leader.error_ms == 0


def test_leader_uses_its_own_clock_if_it_is_close_to_the_others() -> None:
    leader = FakeMember("bc", ahead_ms=300)
    leader.receive_clocks(b=0, c=10)
    assert leader.error_ms == 300


def test_stored_time_that_is_ahead_of_the_clocks_is_discarded() -> None:
    leader = FakeMember("bc", time_ms=NOW_MS + 60 * DAY_MS)
    leader.receive_clocks(b=0, c=0)
    assert leader.error_ms == 0


def test_followers_adopt_the_leaders_time() -> None:
    follower = FakeMember("bc", ahead_ms=60 * DAY_MS, leads=False)
    follower.state.leader_id = "b"
    follower.clocks.record_timestamp("b", m.Append(1, 1, 0, 0, 0, [], time_ms=follower.true_ms()))
    follower.clocks.record_timestamp("c", m.Append(0, 1, 0, 0, 0, [], time_ms=5))  # from an older term
    follower.now_s += 100
    assert follower.error_ms == 0


def test_acks_and_votes_carry_the_clock_and_appends_the_cluster_time() -> None:
    leader = FakeMember("bc", ahead_ms=DAY_MS)
    leader.receive_clocks(b=0, c=0)
    assert leader.error_ms == 0
    assert leader.clocks.add_timestamp(m.Append(1, 1, 0, 0, 0, [])) == m.Append(1, 1, 0, 0, 0, [], NOW_MS)
    assert leader.clocks.add_timestamp(m.VoteGrant(1)) == m.VoteGrant(1, NOW_MS + DAY_MS)
    assert leader.clocks.add_timestamp(m.AppendAck(1, 1, 1, False)) == m.AppendAck(
        1, 1, 1, False, True, NOW_MS + DAY_MS
    )
    assert leader.clocks.add_timestamp(m.Probe(1, 1)) == m.Probe(1, 1)


def test_cached_time_advances_between_clock_comparisons() -> None:
    leader = FakeMember()
    assert leader.clocks.cached_time_ms() == leader.true_ms()
    leader.now_s += 0.005
    assert leader.clocks.cached_time_ms() == leader.true_ms()
    leader.ahead_ms = 1000
    leader.now_s += 0.01
    assert leader.clocks.cached_time_ms() == leader.true_ms() + 1000


def test_cluster_time_is_not_trusted_right_after_a_clock_step() -> None:
    alone = FakeMember(time_ms=NOW_MS - 60 * DAY_MS)
    alone.clocks.time_ms()
    assert not alone.clocks.is_safe_for_expiry
    alone.now_s += CLOCK_PROVED_S
    assert alone.clocks.is_safe_for_expiry
    alone.ahead_ms = 20_000  # distrusted for as long as the step was
    alone.clocks.time_ms()
    assert not alone.clocks.is_safe_for_expiry
    alone.now_s += 20
    assert alone.clocks.is_safe_for_expiry


def test_clock_step_stays_pending_until_the_clock_is_corrected() -> None:
    alone = FakeMember(time_ms=NOW_MS)
    alone.ahead_ms = DAY_MS
    alone.clocks.time_ms()
    assert alone.clocks.pending_step == (NOW_MS, DAY_MS)
    alone.ahead_ms = 2 * DAY_MS
    alone.clocks.time_ms()
    assert alone.clocks.pending_step == (NOW_MS, 2 * DAY_MS)
    alone.ahead_ms = 0
    alone.clocks.time_ms()
    assert alone.clocks.pending_step is None


def test_new_cluster_and_short_downtime_are_not_clock_steps() -> None:
    for time_ms in (0, NOW_MS - CLOCK_WRONG_MS):
        alone = FakeMember(time_ms=time_ms)
        assert alone.error_ms == 0
        assert alone.clocks.is_safe_for_expiry


async def test_first_message_of_a_new_leader_carries_the_correct_time(tmp_path: Path) -> None:
    """The vote that elects the leader also brings the clock that it needs to determine the time."""
    async with running_members(tmp_path) as group:
        await group.propose(b"x")
        for node in group.nodes.values():
            assert node.clocks.is_safe_for_expiry
            assert abs(node.clocks.local_clock_ahead_ms()) < CLOCK_WRONG_MS
