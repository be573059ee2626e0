"""A member sleeps until an event occurs or a deadline is due, and misses nothing by sleeping."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from raftfs.config import RaftTimes
from raftfs.fault_injection.simulation.environment.event_loop import Process, SimulatedWorker, VirtualLoop
from raftfs.net.overload import Lateness
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.elections import Elections
from raftfs.server.consensus.core.engine import engine_time
from raftfs.server.consensus.interfaces import Environment
from raftfs.server.consensus.raft_state import Context, RaftState
from raftfs.server.consensus.tick_scheduler import TickScheduler
from tests.server.consensus.harness.members import QUICK, members

TIMES = RaftTimes(heartbeat_ms=100, election_timeout_ms_min=300, election_timeout_ms_max=1000)
NEVER = float("inf")


def follower() -> RaftState:
    return RaftState("a", frozenset("bc"), term=1, leader_id="b", leader_heard_s=0.0, last_term=1, last_index=1)


def elections(
    state: RaftState, now: list[float], sent: list[m.Message], begin: Callable[[], None] = lambda: None
) -> Elections:
    clock = lambda: now[0]  # noqa: E731
    context = Context(
        state, TIMES, lambda _peer, message: sent.append(message), clock, random.Random(1), Lateness(clock)
    )
    return Elections(context, begin)


def test_an_election_is_not_due_before_it_is_and_not_later() -> None:
    now, sent = [0.0], list[m.Message]()
    one = elections(follower(), now, sent)
    due_s = one.due_s
    assert 0.3 <= due_s <= 1.0
    now[0] = due_s - 1e-6
    one.tick()
    assert not sent
    now[0] = due_s + 1e-6
    one.tick()
    assert [type(message) for message in sent] == [m.PreVote, m.PreVote]
    assert one.due_s > due_s


def test_a_leader_that_often_falls_silent_gets_more_time() -> None:
    now, sent = [0.0], list[m.Message]()
    one = elections(follower(), now, sent)
    usual_s = one.due_s
    now[0] = 0.29
    one.heard_leader("b", 1)
    late_s = now[0] + usual_s
    assert one.due_s > late_s
    now[0] = late_s + 1e-6
    one.tick()
    assert not sent
    now[0] = one.due_s + 1e-6
    one.tick()
    assert [type(message) for message in sent] == [m.PreVote, m.PreVote]


def test_the_silence_before_a_new_leader_is_not_held_against_it() -> None:
    now = [0.0]
    one = elections(follower(), now, [])
    usual_s, now[0] = one.due_s, 0.29
    one.heard_leader("c", 2)
    assert one.due_s == now[0] + usual_s


def test_who_votes_alone_stands_at_once() -> None:
    now, stood = [1.0], list[float]()

    one = elections(RaftState("a", frozenset()), now, [], lambda: stood.append(now[0]))
    assert one.due_s == 1.0
    now[0] = 1.001
    one.tick()
    assert stood == [1.001]


def test_what_was_put_off_is_due_when_the_leader_has_been_silent_for_the_shortest_timeout() -> None:
    now, sent = [0.0], list[m.Message]()
    one = elections(follower(), now, sent)
    one.receive_pre_vote("c", m.PreVote(2, 1, 1))
    assert one.due_s == 0.3
    now[0] = 0.3
    one.tick()
    assert sent == [m.PreVoteGrant(2)]


def test_a_lost_leader_makes_it_due_soon_and_a_leader_has_nothing_due() -> None:
    now, state = [0.0], follower()
    one = elections(state, now, [])
    one.lost("b")
    assert one.due_s < 0.01
    state.is_leader = True
    assert one.due_s == NEVER


def run(turns_due_s: list[float], seconds: float) -> list[float]:
    """Return the times of all ticks if each one schedules the next of ``ticks_due_s``, in seconds from the start."""
    loop = VirtualLoop()
    came: list[float] = []
    due = list(turns_due_s)

    def turn() -> None:
        came.append(round(loop.time() - 1000, 6))
        if due:
            scheduler.schedule(1000 + due.pop(0))

    scheduler = TickScheduler(turn, loop.time)

    async def main() -> None:
        scheduler.request_turn()
        scheduler.request_turn()
        await asyncio.sleep(seconds)
        scheduler.stop()
        scheduler.request_turn()
        await asyncio.sleep(seconds)

    try:
        loop.run_until_complete(main())
    finally:
        loop.close()
    return came


def test_turns_come_when_they_are_due_and_none_after_the_end() -> None:
    assert run([0.5, 0.6], 1.0) == [0.0, 0.5, 0.6]


def test_who_asks_for_work_alone_gets_no_more_unless_somebody_else_does() -> None:
    loop = VirtualLoop()
    done: list[str] = []

    async def main() -> None:
        scheduler = TickScheduler(lambda: done.append("turn"), loop.time, lambda: done.append("work"))
        scheduler.request_work()
        scheduler.request_work()
        await asyncio.sleep(1)
        scheduler.request_work()
        scheduler.request_turn()
        scheduler.request_work()
        await asyncio.sleep(1)
        scheduler.schedule(loop.time() + 0.5)
        await asyncio.sleep(1)

    try:
        loop.run_until_complete(main())
    finally:
        loop.close()
    assert done == ["work", "turn", "turn"]


def test_a_write_alone_is_a_message_to_each_follower_and_one_back(tmp_path: Path) -> None:
    """The commit index is piggybacked on the next write. Virtual time keeps a slow machine from adding heartbeats."""
    loop, writes = VirtualLoop(), 50
    loop.stalls = 0.0
    process = Process(loop, "all three", random.Random(1), started_s=1.0, rate=1.0)

    async def write() -> tuple[Counter[str], float]:
        async with members(tmp_path, environment=Environment(loop.time, worker=SimulatedWorker)) as group:
            leader = await group.propose(b"first")
            for wire in group.wires.values():
                wire.sent.clear()
            begun_s = loop.time()
            for number in range(writes):
                await group.nodes[leader].propose(b"%d" % number, timeout_s=10)
            return sum((wire.sent for wire in group.wires.values()), Counter()), loop.time() - begun_s

    try:
        with engine_time(process.clock):
            sent, took_s = loop.run_until_complete(process.spawn(write()))
    finally:
        loop.close()
    heartbeats = 2 * took_s * 1000 / QUICK.heartbeat_ms
    assert 2 * writes <= sent["Append"] <= 2 * writes + heartbeats
    assert sent["AppendAck"] <= sent["Append"]
    assert set(sent) == {"Append", "AppendAck"}


def test_a_deadline_that_moved_away_costs_a_turn_and_one_that_came_closer_is_kept() -> None:
    loop = VirtualLoop()
    came: list[float] = []

    async def main() -> None:
        scheduler = TickScheduler(lambda: came.append(round(loop.time() - 1000, 6)), loop.time)
        scheduler.schedule(1000.5)
        scheduler.schedule(1000.9)
        scheduler.schedule(1000.2)
        await asyncio.sleep(1)
        scheduler.schedule(loop.time() - 5)  # overdue: fires soon, but not in a busy loop
        await asyncio.sleep(1)

    try:
        loop.run_until_complete(main())
    finally:
        loop.close()
    assert came == [0.2, 1.001]
