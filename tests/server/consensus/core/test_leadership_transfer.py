"""A leadership transfer pauses writes as briefly as possible, and not at all while the successor is not ready."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.config import RaftTimes
from raftfs.errors import NotLeader
from raftfs.server.consensus.core.leadership_transfer import LeadershipTransfer
from raftfs.server.consensus.raft_state import RaftContext, RaftState
from tests.server.consensus.harness.members import running_members

ATTEMPT_TIMEOUT_S = RaftTimes().election_timeout_ms_min / 1000


class FakeLeader:
    """A leader's log, and the match index of each follower."""

    def __init__(self, last: int, commit: int, **others: int) -> None:
        self.state = RaftState("a", frozenset(others), last_index=last, commit_index=commit)
        self.others = others
        self.notified: list[str] = []
        self.ranks = dict.fromkeys(others, 0)

    def successors(self, index: int) -> list[str]:
        return [name for name, match in self.others.items() if match >= index]


def start_transfer(leader: FakeLeader, now: list[float], to: str | None = None) -> LeadershipTransfer:
    context = RaftContext(
        leader.state, RaftTimes(), lambda _peer, _message: None, lambda: now[0], Random(1), AdaptiveTimeout(lambda: 0.0)
    )
    return LeadershipTransfer(context, leader.successors, leader.notified.append, to, leader.ranks.__getitem__)


def test_proposals_pause_only_once_the_successor_has_all_committed_entries() -> None:
    leader, now = FakeLeader(9, 8, b=8, c=3), [0.0]
    one = start_transfer(leader, now, "c")
    one.tick()
    assert not one.is_pausing_proposals
    leader.others["c"] = 8
    one.tick()
    assert one.is_pausing_proposals
    assert not leader.notified
    leader.state.commit_index = leader.others["c"] = 9
    one.tick()
    one.tick()
    assert one.is_pausing_proposals
    assert leader.notified == ["c"]


@pytest.mark.parametrize(("catches_up", "successor"), [(True, "c"), (False, "b")])
def test_best_ranked_voter_may_catch_up_briefly_while_proposals_continue(catches_up: bool, successor: str) -> None:
    leader, now = FakeLeader(9, 9, b=9, c=8), [0.0]
    leader.ranks["b"] = 1
    one = start_transfer(leader, now)
    one.tick()
    assert not one.is_pausing_proposals
    if catches_up:
        leader.others["c"] = 9
    else:
        now[0] = ATTEMPT_TIMEOUT_S
    one.tick()
    assert leader.notified == [successor]


def test_proposals_resume_and_another_voter_is_tried_if_nobody_takes_over() -> None:
    leader, now = FakeLeader(9, 9, b=9, c=9), [0.0]
    one = start_transfer(leader, now)
    one.tick()
    now[0] = ATTEMPT_TIMEOUT_S
    one.tick()
    assert not one.is_pausing_proposals
    assert leader.notified == ["b"]
    now[0] = 2 * ATTEMPT_TIMEOUT_S
    one.tick()
    assert one.is_pausing_proposals
    assert leader.notified == ["b", "c"]


async def test_writes_continue_while_the_chosen_successor_is_disconnected(tmp_path: Path) -> None:
    async with running_members(tmp_path) as group:
        first = await group.propose(b"before")
        target, _ = sorted(set("abc") - {first})
        group.transports[target].set_isolated(True)
        transfer = asyncio.create_task(group.nodes[first].leadership.transfer_leadership(timeout_s=30, to=target))
        for number in range(3):
            assert await group.nodes[first].propose(b"%d" % number, timeout_s=30) == b"%d" % number
        group.transports[target].set_isolated(False)
        assert await transfer
        assert await group.leader() == target


async def test_write_during_a_transfer_is_rejected_and_succeeds_on_the_successor(tmp_path: Path) -> None:
    async with running_members(tmp_path) as group:
        first = await group.propose(b"before")
        transfer = asyncio.create_task(group.nodes[first].leadership.transfer_leadership(timeout_s=30))
        late = asyncio.create_task(group.nodes[first].propose(b"late", timeout_s=30))
        with pytest.raises(NotLeader) as rejection:
            await late
        assert rejection.value.outcome == "not_applied"
        assert await transfer
        successor = await group.propose(b"late")
        assert successor != first
        assert group.states[successor].commands == [b"before", b"late"]
