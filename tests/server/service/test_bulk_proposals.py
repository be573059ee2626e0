"""A leader with a hard disk bounds the bulk commands in the log, so that other requests do not queue behind them."""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from raftfs import limits
from raftfs.common.limit_waits import waits_at
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.state import commands as c
from raftfs.server.state.reads.entries import stat_path
from tests.support.three_services import FakeCluster

LARGE = limits.DELETED_COLD_KEYS_MAX


HARD_DISK_WRITE_S = 0.012
CLOUD_VOLUME_WRITE_S = 0.005


async def prepare(three: FakeCluster, write_s: float) -> None:
    for path in ("/first/0", "/second/0"):
        await three.put(path, b"", parents=True)
    three.leader.limit_bulk_commands(three.machines["n1"], rehearser=None)  # admission must work without one
    for _ in range(20):
        three.leader.context.consensus.log_latency.record(0.0, write_s)


def first_deletion(keys: int) -> c.DeleteKeys:
    return c.DeleteKeys([c.KeyDeletion(f"/first/{number}", recursive=True) for number in range(keys)])


@asynccontextmanager
async def during_deletion(
    three: FakeCluster, keys: int = LARGE, write_s: float = HARD_DISK_WRITE_S
) -> AsyncIterator[None]:
    """Hold the share of a deletion that is being replicated."""
    await prepare(three, write_s)
    async with three.leader.proposer.admission.admit(first_deletion(keys), three.clock.monotonic() + 600):
        yield


async def delete_second(three: FakeCluster, keys: int = LARGE, timeout_s: float = 600) -> None:
    command = c.DeleteKeys([c.KeyDeletion(f"/second/{number}") for number in range(keys)])
    await asyncio.wait_for(three.leader.proposer.propose(command, timeout_s=timeout_s), 20)


def is_second_deleted(three: FakeCluster) -> bool:
    return three.leader.reader.run_query(stat_path, "/second/0") is None


async def test_write_overtakes_a_waiting_deletion(three: FakeCluster) -> None:
    async with during_deletion(three):
        waited_s = waits_at("bulk_admission").total_s()
        second = asyncio.create_task(delete_second(three))
        await asyncio.wait([second], timeout=0.3)
        await three.put("/small", b"")
        assert not is_second_deleted(three)
        assert waits_at("bulk_admission").total_s() > waited_s
    await second
    assert is_second_deleted(three)


async def test_large_deletion_adds_no_pages_to_an_unfinished_checkpoint(three: FakeCluster) -> None:
    await prepare(three, HARD_DISK_WRITE_S)
    written = threading.Event()
    three.machines["n1"].pacer.write_back.start([], lambda: float(written.wait(60)))
    try:
        second = asyncio.create_task(delete_second(three))
        await asyncio.wait([second], timeout=0.3)
        await three.put("/small", b"")
        assert not is_second_deleted(three)
    finally:
        written.set()
    await second
    assert is_second_deleted(three)


async def test_cloud_volume_needs_no_admission(three: FakeCluster) -> None:
    async with during_deletion(three, write_s=CLOUD_VOLUME_WRITE_S):
        for _ in range(3):
            three.leader.context.consensus.log_latency.record(0.0, 0.4)  # behind a checkpoint
        await delete_second(three)
        assert is_second_deleted(three)


async def test_commands_hold_no_share_during_their_check_or_before_their_turn(three: FakeCluster) -> None:
    started = asyncio.Event()
    ended = asyncio.Event()

    async def check() -> None:
        started.set()
        await ended.wait()

    await prepare(three, HARD_DISK_WRITE_S)
    propose = three.leader.proposer.propose
    both = asyncio.gather(*(propose(first_deletion(LARGE), timeout_s=600, check=check) for _ in range(2)))
    await asyncio.wait_for(started.wait(), 20)
    await delete_second(three)
    assert is_second_deleted(three)
    ended.set()
    await both


async def test_only_a_large_transaction_waits(three: FakeCluster) -> None:
    writes = [c.CommitFile(f"/second/{number}", 0, b"") for number in range(250)]
    propose = three.leader.proposer.propose
    async with during_deletion(three):
        large = asyncio.create_task(propose(c.Transaction([], writes), timeout_s=600))
        await asyncio.wait([large], timeout=0.3)
        small = await asyncio.wait_for(propose(c.Transaction([], writes[1:]), timeout_s=600), 20)
    assert (await large).revision > small.revision


async def test_smaller_commands_share_what_one_checkpoint_writes(three: FakeCluster) -> None:
    three.machines["n1"].pacer.adapt_to_disk(lambda: 0.0)  # as after a start, when it assumes a hard disk
    fitting = limits.STATE_CHECKPOINT_REGIONS_MIN - 40
    writes = [c.CommitFile(f"/second/{number}", 0, b"") for number in range(fitting + 1)]
    propose = three.leader.proposer.propose
    async with during_deletion(three, keys=40):
        await asyncio.wait_for(propose(c.Transaction([], writes[:fitting]), timeout_s=600), 20)
        excess = asyncio.create_task(propose(c.Transaction([], writes), timeout_s=600))
        await asyncio.wait([excess], timeout=0.3)
        single = await asyncio.wait_for(propose(writes[0], timeout_s=600), 20)
    assert (await excess).revision > single.revision


async def test_disk_with_fast_checkpoints_takes_many_smaller_commands_at_once(three: FakeCluster) -> None:
    writes = [c.CommitFile(f"/second/{number}", 0, b"") for number in range(249)]
    async with during_deletion(three, keys=40):
        await asyncio.wait_for(three.leader.proposer.propose(c.Transaction([], writes), timeout_s=600), 20)
        assert three.leader.reader.run_query(stat_path, "/second/248") is not None


async def test_deletion_that_waits_too_long_can_be_retried(three: FakeCluster) -> None:
    async with during_deletion(three):
        with pytest.raises(Unavailable) as raised:
            await delete_second(three, timeout_s=1)
    assert raised.value.outcome == "not_applied"
    assert not is_second_deleted(three)
    await delete_second(three)
    assert is_second_deleted(three)


async def test_small_deletion_does_not_wait(three: FakeCluster) -> None:
    async with during_deletion(three):
        waited_s = waits_at("bulk_admission").total_s()
        await delete_second(three, LARGE - 1)
        assert is_second_deleted(three)
    assert waits_at("bulk_admission").total_s() == waited_s


async def test_waiting_deletion_is_not_proposed_in_a_later_term(three: FakeCluster) -> None:
    async with during_deletion(three):
        second = asyncio.create_task(delete_second(three))
        await asyncio.wait([second], timeout=0.3)
        three.log.set_leader("n1")
    with pytest.raises(RaftfsError) as raised:
        await second
    assert raised.value.outcome == "not_applied"
    assert not is_second_deleted(three)
