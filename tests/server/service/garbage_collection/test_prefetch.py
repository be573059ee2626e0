"""A prefetch can take a minute. What happens meanwhile still stops a deletion, and the prefetch counts for nothing."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator, Coroutine
from contextlib import ExitStack, asynccontextmanager

import pytest

from raftfs import limits
from raftfs.common.buckets import BucketConfiguration
from raftfs.common.limit_waits import waits_at
from raftfs.errors import Overloaded, Unavailable
from raftfs.server.service.command_weights import PREFETCH_ITEMS_MIN
from raftfs.server.service.prefetch.member import REHEARSAL_REQUEST
from raftfs.server.service.read_holds import Claim
from raftfs.server.state import commands as c
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.rehearsal import Rehearser
from tests.server.service.disk_space import poll_free_space, set_free_space
from tests.support.three_services import FakeCluster


@asynccontextmanager
async def during_prefetch(three: FakeCluster, work: Coroutine[None, None, object]) -> AsyncIterator[None]:
    """Run the block while the prefetch of ``work`` waits for a gradual checkpoint of the leader's hard disk."""
    started = asyncio.Event()
    ended = threading.Event()

    def hanging_clock() -> float:
        ended.wait(60)
        return 0.0

    async def on_hint(_peer: str, _payload: memoryview) -> bytes:
        started.set()
        return b""

    three.leader.limit_bulk_commands(three.machines["n1"], Rehearser.open(three.folder / "n1" / "state.db"))
    three.services["n2"].context.transport.set_handler(REHEARSAL_REQUEST, on_hint)
    three.machines["n1"].pacer.write_back.start([], hanging_clock)
    task = asyncio.create_task(work)
    await asyncio.wait_for(started.wait(), 20)
    three.clock.advance(5)
    try:
        yield
    finally:
        ended.set()
    await task


def count_versions(three: FakeCluster, path: str) -> int:
    return len(three.leader.reader.run_query(list_path_history, path, limit=99).entries)


async def test_lifecycle_rule_spares_a_download_that_has_just_begun(three: FakeCluster) -> None:
    old, _ = await three.put("/logs/a", b"old", parents=True)
    await three.put("/logs/a", b"new")
    await three.leader.proposer.propose(c.SetLifecycle("/logs", [LifecycleRule("r", noncurrent_s=5)]))
    three.clock.advance(10)
    claim = Claim(c.ReadHold("/", old.revision), True, "", "download")
    with ExitStack() as download:
        async with during_prefetch(three, three.leader.lifecycle.run_round()):
            download.enter_context(three.services["n3"].files.holds.holding(claim))
    assert count_versions(three, "/logs/a") == 2


@pytest.mark.parametrize("has_ended", [False, True])
async def test_history_is_pruned_only_if_the_shortage_continues(three: FakeCluster, has_ended: bool) -> None:
    pruner = three.leader.expendable_history
    await three.put("/b/a", os.urandom(limits.ROOM_BYTES_MIN + limits.CHUNK_BYTES), parents=True)
    await three.put("/b/a", b"new")
    await three.leader.proposer.propose(
        c.ConfigureBucket("/b", ["expendable_history"], BucketConfiguration(expendable_history=True))
    )
    three.volumes["n3"].total_bytes = 2**30
    set_free_space(three, 2**20, "n3")
    for _ in range(30):
        three.clock.advance(30)
        await poll_free_space(three)
        await pruner.observe()
    async with during_prefetch(three, pruner.run_round()):
        if has_ended:
            set_free_space(three, 2**36, "n3")
            await poll_free_space(three)
            await pruner.observe()
    assert count_versions(three, "/b/a") == (2 if has_ended else 1)


async def test_rehearsed_bytes_count_once(three: FakeCluster) -> None:
    writes = c.Transaction([], [c.CommitFile(f"/{number}", 1, b"x") for number in range(10)])
    async with during_prefetch(three, three.leader.proposer.propose(writes)):
        pass
    assert three.leader.capacity.accepted_inline_bytes == 10


def deletion_in(directory: str) -> c.DeleteKeys:
    return c.DeleteKeys([c.KeyDeletion(f"{directory}/{number}") for number in range(PREFETCH_ITEMS_MIN)])


async def test_requests_that_gave_up_leave_a_bounded_number_of_commands_in_memory(three: FakeCluster) -> None:
    propose = three.leader.proposer.propose
    waited_s = waits_at("prefetch").total_s()
    async with during_prefetch(three, propose(deletion_in("/first"), timeout_s=600)):
        for number in range(limits.PREFETCH_JOBS_MAX - 1):
            with pytest.raises(Unavailable):
                await propose(deletion_in(f"/{number}"), timeout_s=0.001)
        with pytest.raises(Overloaded) as raised:
            await propose(deletion_in("/excess"), timeout_s=0.001)
    assert raised.value.outcome == "not_applied"
    assert waits_at("prefetch").total_s() > waited_s


async def test_cold_follower_keeps_a_bounded_number_of_hints(three: FakeCluster) -> None:
    follower = three.services["n2"]
    follower.limit_bulk_commands(three.machines["n2"], Rehearser.open(three.folder / "n2" / "state.db"))
    envelope = c.encode(c.Envelope(deletion_in("/a"), 0))
    ended = threading.Event()
    three.machines["n2"].pacer.write_back.start([], lambda: float(ended.wait(60)))
    try:
        for _ in range(2 * limits.PREFETCH_JOBS_MAX):
            await three.leader.context.transport.request("n2", REHEARSAL_REQUEST, envelope, timeout_s=60)
        rehearsals = [task for task in asyncio.all_tasks() if task.get_name() == "prefetch"]
        assert len(rehearsals) == limits.PREFETCH_JOBS_MAX
    finally:
        ended.set()
