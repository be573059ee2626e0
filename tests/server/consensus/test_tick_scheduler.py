"""A member sleeps until an event occurs or a deadline is due, and misses nothing by sleeping."""

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.config import RaftTimes
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.elections import ElectionTimer
from raftfs.server.consensus.core.engine import patch_engine_clock
from raftfs.server.consensus.interfaces import MemberEnvironment
from raftfs.server.consensus.raft_state import RaftContext, RaftState
from raftfs.server.consensus.tick_scheduler import TickScheduler
from tests.fault_injection.simulation.environment.event_loop import SimLoop, SimProcess, SimWorker
from tests.server.consensus.harness.members import FAST_TIMES, running_members

TIMES = RaftTimes(heartbeat_ms=100, election_timeout_ms_min=300, election_timeout_ms_max=1000)
NEVER = float("inf")


def follower_state() -> RaftState:
    return RaftState("a", frozenset("bc"), term=1, leader_id="b", leader_heard_s=0.0, last_term=1, last_index=1)


def make_elections(
    state: RaftState, now: list[float], sent: list[m.Message], start_election: Callable[[], None] = lambda: None
) -> ElectionTimer:
    clock = lambda: now[0]  # noqa: E731
    context = RaftContext(
        state, TIMES, lambda _peer, message: sent.append(message), clock, random.Random(1), AdaptiveTimeout(clock)
    )
    return ElectionTimer(context, start_election)


def test_pre_vote_starts_exactly_at_the_due_time() -> None:
    now, sent = [0.0], list[m.Message]()
    one = make_elections(follower_state(), now, sent)
    due_s = one.next_deadline_s
    assert 0.3 <= due_s <= 1.0
    now[0] = due_s - 1e-6
    one.tick()
    assert not sent
    now[0] = due_s + 1e-6
    one.tick()
    assert [type(message) for message in sent] == [m.PreVote, m.PreVote]
    assert one.next_deadline_s > due_s


def test_election_timeout_grows_after_late_heartbeats() -> None:
    now, sent = [0.0], list[m.Message]()
    one = make_elections(follower_state(), now, sent)
    usual_s = one.next_deadline_s
    now[0] = 0.29
    one.record_leader_contact("b", 1)
    late_s = now[0] + usual_s
    assert one.next_deadline_s > late_s
    now[0] = late_s + 1e-6
    one.tick()
    assert not sent
    now[0] = one.next_deadline_s + 1e-6
    one.tick()
    assert [type(message) for message in sent] == [m.PreVote, m.PreVote]


def test_silence_before_a_new_leader_does_not_extend_the_timeout() -> None:
    now = [0.0]
    one = make_elections(follower_state(), now, [])
    usual_s, now[0] = one.next_deadline_s, 0.29
    one.record_leader_contact("c", 2)
    assert one.next_deadline_s == now[0] + usual_s


def test_sole_voter_campaigns_immediately() -> None:
    now, started = [1.0], list[float]()

    one = make_elections(RaftState("a", frozenset()), now, [], lambda: started.append(now[0]))
    assert one.next_deadline_s == 1.0
    now[0] = 1.001
    one.tick()
    assert started == [1.001]


def test_postponed_pre_vote_is_granted_after_the_minimum_election_timeout() -> None:
    now, sent = [0.0], list[m.Message]()
    one = make_elections(follower_state(), now, sent)
    one.receive_pre_vote("c", m.PreVote(2, 1, 1))
    assert one.next_deadline_s == 0.3
    now[0] = 0.3
    one.tick()
    assert sent == [m.PreVoteGrant(2)]


def test_election_is_due_soon_after_losing_the_leader_and_never_on_a_leader() -> None:
    now, state = [0.0], follower_state()
    one = make_elections(state, now, [])
    one.on_connection_lost("b")
    assert one.next_deadline_s < 0.01
    state.is_leader = True
    assert one.next_deadline_s == NEVER


def run_ticks(ticks_due_s: list[float], seconds: float) -> list[float]:
    """Return the times of all ticks if each one schedules the next of ``ticks_due_s``, in seconds from the start."""
    loop = SimLoop()
    tick_times: list[float] = []
    due = list(ticks_due_s)

    def tick() -> None:
        tick_times.append(round(loop.time() - 1000, 6))
        if due:
            scheduler.schedule(1000 + due.pop(0))

    scheduler = TickScheduler(tick, loop.time)

    async def main() -> None:
        scheduler.request_tick()
        scheduler.request_tick()
        await asyncio.sleep(seconds)
        scheduler.stop()
        scheduler.request_tick()
        await asyncio.sleep(seconds)

    try:
        loop.run_until_complete(main())
    finally:
        loop.close()
    return tick_times


def test_ticks_run_when_due_and_not_after_stop() -> None:
    assert run_ticks([0.5, 0.6], 1.0) == [0.0, 0.5, 0.6]


def test_work_request_runs_a_full_tick_only_if_one_is_also_requested() -> None:
    loop = SimLoop()
    done: list[str] = []

    async def main() -> None:
        scheduler = TickScheduler(lambda: done.append("turn"), loop.time, lambda: done.append("work"))
        scheduler.request_partial_tick()
        scheduler.request_partial_tick()
        await asyncio.sleep(1)
        scheduler.request_partial_tick()
        scheduler.request_tick()
        scheduler.request_partial_tick()
        await asyncio.sleep(1)
        scheduler.schedule(loop.time() + 0.5)
        await asyncio.sleep(1)

    try:
        loop.run_until_complete(main())
    finally:
        loop.close()
    assert done == ["work", "turn", "turn"]


def test_single_write_costs_one_round_trip_per_follower(tmp_path: Path) -> None:
    """The commit index is piggybacked on the next write. Virtual time keeps a slow machine from adding heartbeats."""
    loop, writes = SimLoop(), 50
    loop.stall_probability = 0.0
    process = SimProcess(loop, "all three", random.Random(1), started_s=1.0, rate=1.0)

    async def write() -> tuple[Counter[str], float]:
        async with running_members(tmp_path, environment=MemberEnvironment(loop.time, worker=SimWorker)) as group:
            leader = await group.propose(b"first")
            for wire in group.transports.values():
                wire.sent.clear()
            started_s = loop.time()
            for number in range(writes):
                await group.nodes[leader].propose(b"%d" % number, timeout_s=10)
            return sum((wire.sent for wire in group.transports.values()), Counter()), loop.time() - started_s

    try:
        with patch_engine_clock(process.clock):
            sent, took_s = loop.run_until_complete(process.spawn(write()))
    finally:
        loop.close()
    heartbeats = 2 * took_s * 1000 / FAST_TIMES.heartbeat_ms
    assert 2 * writes <= sent["Append"] <= 2 * writes + heartbeats
    assert sent["AppendAck"] <= sent["Append"]
    assert set(sent) == {"Append", "AppendAck"}


def test_earliest_deadline_wins_and_an_overdue_one_fires_soon() -> None:
    loop = SimLoop()
    tick_times: list[float] = []

    async def main() -> None:
        scheduler = TickScheduler(lambda: tick_times.append(round(loop.time() - 1000, 6)), loop.time)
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
    assert tick_times == [0.2, 1.001]
