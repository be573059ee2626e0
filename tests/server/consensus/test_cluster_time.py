"""No single wrong clock moves the cluster time, and it keeps advancing whatever the clocks do."""

from __future__ import annotations

import math
from pathlib import Path

import pytest

from raftfs.limits import CLOCK_PROVED_S, CLOCK_WRONG_MS
from raftfs.server.consensus import Clocks
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import RaftState
from tests.server.consensus.harness.members import members

NOW_MS = 1_800_000_000_000
DAY_MS = 86_400_000


class Member:
    """A member whose monotonic clock and wall clock are controlled by the test."""

    def __init__(self, others: str = "", *, ahead_ms: int = 0, time_ms: int = 0, leads: bool = True) -> None:
        self.state = RaftState("a", frozenset(others), term=1, is_leader=leads, leader_id="a" if leads else None)
        self.now_s, self.ahead_ms = 50.0, ahead_ms
        self.clocks = Clocks(self.state, lambda: self.now_s, self.wall_ms, time_ms)

    def true_ms(self) -> int:
        return NOW_MS + round((self.now_s - 50) * 1000)

    def wall_ms(self) -> int:
        return self.true_ms() + self.ahead_ms

    def hears(self, **ahead_ms: int | None) -> None:
        """Receive acknowledgements with clocks that are ``ahead_ms`` ahead; None stands for a release that sends
        none."""
        for peer, ahead in ahead_ms.items():
            told = None if ahead is None else self.true_ms() + ahead
            self.clocks.hear(peer, m.AppendAck(1, 1, 1, False, clock_ms=told))

    @property
    def error_ms(self) -> int:
        """How far the cluster time is ahead of the true time."""
        return self.clocks.time_ms() - self.true_ms()


@pytest.mark.parametrize("wrong_ms", [60 * DAY_MS, -60 * DAY_MS, 3_600_000, -3_600_000])
@pytest.mark.parametrize("others", ["bc", "bcde"])
def test_a_leader_whose_clock_is_wrong_does_not_move_the_time(others: str, wrong_ms: int) -> None:
    leader = Member(others, ahead_ms=wrong_ms, time_ms=NOW_MS - 1000)
    leader.hears(**dict.fromkeys(others, 0))
    assert leader.error_ms == 0
    assert leader.clocks.ahead_ms() == wrong_ms
    assert leader.clocks.right() == set(others)


@pytest.mark.parametrize("wrong_ms", [60 * DAY_MS, -60 * DAY_MS])
def test_nor_does_a_follower_whose_clock_is_wrong(wrong_ms: int) -> None:
    leader = Member("bc")
    leader.hears(b=wrong_ms, c=0)
    assert leader.error_ms == 0
    assert leader.clocks.right() == {"c"}


@pytest.mark.parametrize("wrong_ms", [60 * DAY_MS, -60 * DAY_MS])
@pytest.mark.parametrize("is_mine", [True, False])
def test_of_two_clocks_that_differ_none_moves_a_time_that_is_known(wrong_ms: int, is_mine: bool) -> None:
    leader = Member("b", ahead_ms=wrong_ms if is_mine else 0, time_ms=NOW_MS)
    leader.hears(b=0 if is_mine else wrong_ms)
    assert leader.error_ms == 0
    leader.now_s += 3600
    assert leader.error_ms == 0


def test_a_leader_that_has_heard_too_few_clocks_guesses_nothing() -> None:
    leader = Member("bc", ahead_ms=60 * DAY_MS, time_ms=NOW_MS)
    assert leader.clocks.bounds() == (-math.inf, math.inf)
    leader.now_s += 5
    assert leader.error_ms == 0


def test_time_goes_on_while_members_are_silent() -> None:
    leader = Member("bc", ahead_ms=60 * DAY_MS)
    leader.hears(b=0, c=0)
    leader.now_s += 7200
    assert leader.error_ms == 0


def test_the_clocks_of_older_releases_are_left_out() -> None:
    leader = Member("bc")
    leader.hears(b=None, c=None)
    assert leader.error_ms == 0
    leader.hears(b=0, c=DAY_MS)  # upgraded
    assert leader.error_ms == 0


def test_clocks_that_are_near_to_each_other_leave_the_leader_its_own() -> None:
    leader = Member("bc", ahead_ms=300)
    leader.hears(b=0, c=10)
    assert leader.error_ms == 300


def test_a_time_of_the_state_that_is_ahead_of_the_clocks_is_not_carried_on() -> None:
    leader = Member("bc", time_ms=NOW_MS + 60 * DAY_MS)
    leader.hears(b=0, c=0)
    assert leader.error_ms == 0


def test_the_others_go_by_what_the_leader_tells() -> None:
    follower = Member("bc", ahead_ms=60 * DAY_MS, leads=False)
    follower.state.leader_id = "b"
    follower.clocks.hear("b", m.Append(1, 1, 0, 0, 0, [], time_ms=follower.true_ms()))
    follower.clocks.hear("c", m.Append(0, 1, 0, 0, 0, [], time_ms=5))  # from an older term
    follower.now_s += 100
    assert follower.error_ms == 0
    follower.clocks.hear("b", m.Append(1, 2, 0, 0, 0, []))  # an older release sends no time: use the local clock
    assert follower.error_ms == 60 * DAY_MS


def test_members_tell_their_clocks_and_the_leader_the_time() -> None:
    leader = Member("bc", ahead_ms=DAY_MS)
    leader.hears(b=0, c=0)
    assert leader.error_ms == 0
    assert leader.clocks.stamped(m.Append(1, 1, 0, 0, 0, [])) == m.Append(1, 1, 0, 0, 0, [], NOW_MS)
    assert leader.clocks.stamped(m.VoteGrant(1)) == m.VoteGrant(1, NOW_MS + DAY_MS)
    assert leader.clocks.stamped(m.AppendAck(1, 1, 1, False)) == m.AppendAck(1, 1, 1, False, True, NOW_MS + DAY_MS)
    assert leader.clocks.stamped(m.Probe(1, 1)) == m.Probe(1, 1)


def test_the_time_of_commands_goes_on_between_two_looks_at_the_clocks() -> None:
    leader = Member()
    assert leader.clocks.recent_ms() == leader.true_ms()
    leader.now_s += 0.005
    assert leader.clocks.recent_ms() == leader.true_ms()
    leader.ahead_ms = 1000
    leader.now_s += 0.01
    assert leader.clocks.recent_ms() == leader.true_ms() + 1000


def test_ages_are_not_told_by_a_time_that_has_just_jumped() -> None:
    alone = Member(time_ms=NOW_MS - 60 * DAY_MS)
    alone.clocks.time_ms()
    assert not alone.clocks.is_proved
    alone.now_s += CLOCK_PROVED_S
    assert alone.clocks.is_proved
    alone.ahead_ms = 20_000  # distrusted for as long as the step was
    alone.clocks.time_ms()
    assert not alone.clocks.is_proved
    alone.now_s += 20
    assert alone.clocks.is_proved


def test_the_state_is_told_of_a_leap_unless_the_clock_is_mended_before() -> None:
    alone = Member(time_ms=NOW_MS)
    alone.ahead_ms = DAY_MS
    alone.clocks.time_ms()
    assert alone.clocks.leap == (NOW_MS, DAY_MS)
    alone.ahead_ms = 2 * DAY_MS
    alone.clocks.time_ms()
    assert alone.clocks.leap == (NOW_MS, 2 * DAY_MS)
    alone.ahead_ms = 0
    alone.clocks.time_ms()
    assert alone.clocks.leap is None


def test_a_new_cluster_and_a_short_rest_are_no_jumps() -> None:
    for time_ms in (0, NOW_MS - CLOCK_WRONG_MS):
        alone = Member(time_ms=time_ms)
        assert alone.error_ms == 0
        assert alone.clocks.is_proved


async def test_the_first_message_of_a_new_leader_tells_the_right_time(tmp_path: Path) -> None:
    """The vote that elects the leader also brings the clock that it needs to determine the time."""
    async with members(tmp_path) as group:
        await group.propose(b"x")
        for node in group.nodes.values():
            assert node.clocks.is_proved
            assert abs(node.clocks.ahead_ms()) < CLOCK_WRONG_MS
