"""A real leader with a real state machine, which responds before it commits its state transaction."""

import asyncio
import sqlite3
import threading
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs.server.consensus import Consensus
from raftfs.server.consensus.log.write_latency import WriteLatency
from raftfs.server.state import Reader
from raftfs.server.state.commands import Code, CommitFile, Envelope, encode
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state_applier import StateApplier
from tests.fault_injection.overrides import override
from tests.server.consensus.harness.members import MemberGroup, running_members
from tests.server.state.driver import open_test_machine


class Leader(NamedTuple):
    group: MemberGroup
    node: Consensus
    applier: StateApplier
    db: sqlite3.Connection
    reader: Reader

    async def put(self, path: str) -> None:
        command = encode(Envelope(CommitFile(path, 0, data=b""), 1))
        assert (await self.node.propose_nowait(command, timeout_s=30)).code is Code.CREATED

    async def put_deferred(self, name: str) -> str:
        """Write files until the commit of one is deferred and has not begun. Return its path."""
        for number in range(1000):
            await self.put(path := f"/{name}-{number}")
            if self.applier.pending_commit is not None and self.node._apply_thread.is_idle:
                return path
        pytest.fail("no commit was deferred")


@pytest.fixture
async def leader(tmp_path: Path) -> AsyncIterator[Leader]:
    path = tmp_path / "state.db"
    with closing(open_test_machine(path)) as machine:
        applier = StateApplier(machine)
        async with running_members(tmp_path, "a", create_state=lambda _name: applier) as group:
            node = group.nodes[await group.leader()]
            override(node._deferred, _suspension_s=0)  # a busy machine makes calls slow
            override(node._deferred, _latency=WriteLatency())
            node._deferred._latency.record(0, 0)  # fast, whatever disk this machine has
            with closing(Reader(path, before_read=node.wait_for_commit)) as reader:
                yield Leader(group, node, applier, machine._db, reader)


async def test_entry_counts_as_applied_only_after_its_commit_which_needs_no_reader(leader: Leader) -> None:
    await leader.put_deferred("f")
    index = leader.node.commit_index
    assert leader.node.applied_index < index
    await leader.group.until(lambda: leader.node.applied_index == index)
    assert leader.applier.applied_index == index


async def test_barrier_waits_for_the_commit(leader: Leader) -> None:
    await leader.put_deferred("f")
    index = leader.node.commit_index
    await leader.node.barrier(timeout_s=30)
    assert leader.applier.applied_index == index


async def test_readers_without_a_barrier_see_acknowledged_writes(leader: Leader, tmp_path: Path) -> None:
    override(leader.node._deferred, _wait_s_max=30)
    assert leader.reader.run_query(stat_path, await leader.put_deferred("loop")) is not None

    def stat_in_thread(path: str) -> object:
        with closing(Reader(tmp_path / "state.db", before_read=leader.node.wait_for_commit)) as own:
            return own.run_query(stat_path, path)

    assert await asyncio.to_thread(stat_in_thread, await leader.put_deferred("thread")) is not None


async def test_hints_and_the_placement_force_no_commit(leader: Leader) -> None:
    path = await leader.put_deferred("f")
    leader.reader.placement()
    with leader.reader.transaction_without_waiting():
        assert leader.reader.run_query(stat_path, path) is None


async def test_stopping_commits(leader: Leader) -> None:
    path = await leader.put_deferred("f")
    await leader.node.stop()
    assert leader.applier.pending_commit is None
    assert leader.reader.run_query(stat_path, path) is not None


async def loop_survives_hung_commit(leader: Leader, hang_s_max: float) -> bool:
    """Let the disk hang in a deferred commit. Return True if the leader's log advances meanwhile."""
    released = threading.Event()
    timed_out = threading.Event()

    def hang_in_commit(statement: str) -> None:
        if statement == "COMMIT" and not released.wait(hang_s_max):
            timed_out.set()
            released.set()

    path = await leader.put_deferred("f")
    leader.db.set_trace_callback(hang_in_commit)
    try:
        seen = leader.reader.run_query(stat_path, path)
        if timed_out.is_set():
            return False
        assert seen is None  # the last committed state
        barrier = asyncio.create_task(leader.node.barrier(timeout_s=30))
        index = leader.node.commit_index
        later = asyncio.create_task(leader.put("/later"))
        await leader.group.until(lambda: leader.node.commit_index > index)
        assert not barrier.done()
        assert not later.done()
    finally:
        released.set()
    await asyncio.gather(barrier, later)
    assert leader.reader.run_query(stat_path, path) is not None
    return not timed_out.is_set()


async def test_hung_commit_blocks_neither_readers_nor_the_log(leader: Leader) -> None:
    assert await loop_survives_hung_commit(leader, hang_s_max=30)


async def test_planted_commit_on_the_event_loop_is_caught(leader: Leader) -> None:
    override(leader.node._deferred, start_commit=leader.applier.commit_deferred)
    assert not await loop_survives_hung_commit(leader, hang_s_max=0.5)


async def test_slow_call_sends_the_next_entries_to_the_thread(leader: Leader) -> None:
    await leader.put_deferred("f")
    override(leader.node._deferred, _suspension_s=3600)
    threads = []

    def read_slowly(statement: str) -> None:
        if statement.startswith("SELECT name"):
            threads.append(threading.current_thread().name)
            threading.Event().wait(2 * leader.node._deferred._slow_call_s)

    leader.db.set_trace_callback(read_slowly)
    for number in range(4):
        await leader.put(f"/slow-{number}")
    assert len(threads) == 4
    assert threads.count(threading.current_thread().name) <= 1


async def test_nothing_is_deferred_while_the_log_is_slow(leader: Leader) -> None:
    threads = set()
    leader.node._deferred._latency.record(0, 0.1)
    leader.db.set_trace_callback(lambda _statement: threads.add(threading.current_thread().name))
    for number in range(20):
        await leader.put(f"/slow-{number}")
    assert threads == {"apply"}
    leader.node._deferred._latency.record(0, 0)
    await leader.put_deferred("fast")


@pytest.mark.parametrize(
    ("writes_ms", "is_fast"),
    [([], False), ([12] * 3, False), ([1, 12, 12], True), ([1] + [12] * 8, False), ([1, 80], False), ([80, 1], True)],
)
def test_log_is_fast_only_by_its_latest_writes(writes_ms: list[int], is_fast: bool) -> None:
    latency = WriteLatency()
    for elapsed_ms in writes_ms:
        latency.record(0, elapsed_ms / 1000)
    assert latency.is_fast == is_fast
