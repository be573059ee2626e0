"""A leadership transfer pauses writes as briefly as possible, and not at all while the successor is not ready."""

from __future__ import annotations

import asyncio
from pathlib import Path
from random import Random

import pytest

from raftfs.config import RaftTimes
from raftfs.errors import NotLeader
from raftfs.net.overload import Lateness
from raftfs.server.consensus.core.leadership_transfer import HandOver
from raftfs.server.consensus.raft_state import Context, RaftState
from tests.server.consensus.harness.members import members

PATIENCE_S = RaftTimes().election_timeout_ms_min / 1000


class Leader:
    """A leader's log, and the match index of each follower."""

    def __init__(self, last: int, commit: int, **others: int) -> None:
        self.state = RaftState("a", frozenset(others), last_index=last, commit_index=commit)
        self.others = others
        self.asked: list[str] = []

    def successors(self, index: int) -> list[str]:
        return [name for name, match in self.others.items() if match >= index]


def begin(leader: Leader, now: list[float], to: str | None = None) -> HandOver:
    context = Context(
        leader.state, RaftTimes(), lambda _peer, _message: None, lambda: now[0], Random(1), Lateness(lambda: 0.0)
    )
    return HandOver(context, leader.successors, leader.asked.append, to)


def test_proposals_go_on_until_the_successor_lacks_only_what_is_on_its_way() -> None:
    leader, now = Leader(9, 8, b=8, c=3), [0.0]
    one = begin(leader, now, "c")
    one.tick()
    assert not one.pauses_proposals
    leader.others["c"] = 8
    one.tick()
    assert one.pauses_proposals
    assert not leader.asked
    leader.state.commit_index = leader.others["c"] = 9
    one.tick()
    one.tick()
    assert one.pauses_proposals
    assert leader.asked == ["c"]


def test_proposals_go_on_when_nobody_takes_over_and_another_one_is_asked_then() -> None:
    leader, now = Leader(9, 9, b=9, c=9), [0.0]
    one = begin(leader, now)
    one.tick()
    now[0] = PATIENCE_S
    one.tick()
    assert not one.pauses_proposals
    assert leader.asked == ["b"]
    now[0] = 2 * PATIENCE_S
    one.tick()
    assert one.pauses_proposals
    assert leader.asked == ["b", "c"]


async def test_writes_go_on_while_the_wanted_successor_is_away(tmp_path: Path) -> None:
    async with members(tmp_path) as group:
        first = await group.propose(b"before")
        wanted, _ = sorted(set("abc") - {first})
        group.wires[wanted].set_cut(True)
        giving = asyncio.create_task(group.nodes[first].transfer(timeout_s=30, to=wanted))
        for number in range(3):
            assert await group.nodes[first].propose(b"%d" % number, timeout_s=30) == b"%d" % number
        group.wires[wanted].set_cut(False)
        assert await giving
        assert await group.leader() == wanted


async def test_what_comes_during_a_hand_over_is_left_to_the_successor(tmp_path: Path) -> None:
    async with members(tmp_path) as group:
        first = await group.propose(b"before")
        giving = asyncio.create_task(group.nodes[first].transfer(timeout_s=30))
        late = asyncio.create_task(group.nodes[first].propose(b"late", timeout_s=30))
        with pytest.raises(NotLeader) as refused:
            await late
        assert refused.value.outcome == "not_applied"
        assert await giving
        successor = await group.propose(b"late")
        assert successor != first
        assert group.states[successor].commands == [b"before", b"late"]
