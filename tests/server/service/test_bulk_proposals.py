"""The leader bounds the bulk commands in the log, so that other requests do not queue behind all of them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from raftfs import limits
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.service.prefetch.member import PROBE_REQUEST
from raftfs.server.state import commands as c
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.rehearsal import Rehearser
from tests.support.three_services import FakeCluster

LARGE = limits.DELETED_COLD_KEYS_MAX


@asynccontextmanager
async def during_deletion(three: FakeCluster, keys: int = LARGE) -> AsyncIterator[None]:
    started = asyncio.Event()
    ended = asyncio.Event()

    async def report_warm(_peer: str, _payload: memoryview) -> bytes:
        return b""

    async def check() -> None:
        started.set()
        await ended.wait()

    for path in ("/first/0", "/second/0"):
        await three.put(path, b"", parents=True)
    three.leader.enable_prefetching(Rehearser.open(three.folder / "n1" / "state.db"), three.machines["n1"])
    three.services["n2"].context.transport.set_handler(PROBE_REQUEST, report_warm)
    command = c.DeleteKeys([c.KeyDeletion(f"/first/{number}", recursive=True) for number in range(keys)])
    first = asyncio.create_task(three.leader.proposer.propose(command, timeout_s=600, check=check))
    await asyncio.wait_for(started.wait(), 20)
    yield
    ended.set()
    await asyncio.gather(first, return_exceptions=True)


async def delete_second(three: FakeCluster, keys: int = LARGE, timeout_s: float = 600) -> None:
    command = c.DeleteKeys([c.KeyDeletion(f"/second/{number}") for number in range(keys)])
    await asyncio.wait_for(three.leader.proposer.propose(command, timeout_s=timeout_s), 20)


def is_second_deleted(three: FakeCluster) -> bool:
    return three.leader.reader.run_query(stat_path, "/second/0") is None


async def test_write_overtakes_a_waiting_deletion(three: FakeCluster) -> None:
    async with during_deletion(three):
        second = asyncio.create_task(delete_second(three))
        await asyncio.wait([second], timeout=0.3)
        await three.put("/small", b"")
        assert not is_second_deleted(three)
    await second
    assert is_second_deleted(three)


async def test_only_a_large_transaction_waits(three: FakeCluster) -> None:
    writes = [c.CommitFile(f"/second/{number}", 0, b"") for number in range(250)]
    propose = three.leader.proposer.propose
    async with during_deletion(three):
        large = asyncio.create_task(propose(c.Transaction([], writes), timeout_s=600))
        await asyncio.wait([large], timeout=0.3)
        small = await asyncio.wait_for(propose(c.Transaction([], writes[1:]), timeout_s=600), 20)
    assert (await large).revision > small.revision


async def test_smaller_commands_share_what_one_checkpoint_writes(three: FakeCluster) -> None:
    three.machines["n1"].wal.adapt_to_disk(lambda: 0.0)  # as after a start, when it assumes a hard disk
    fitting = limits.STATE_CHECKPOINT_REGIONS_MIN - 40
    writes = [c.CommitFile(f"/second/{number}", 0, b"") for number in range(fitting + 1)]
    propose = three.leader.proposer.propose
    async with during_deletion(three, keys=40):
        await asyncio.wait_for(propose(c.Transaction([], writes[:fitting]), timeout_s=600), 20)
        excess = asyncio.create_task(propose(c.Transaction([], writes), timeout_s=600))
        await asyncio.wait([excess], timeout=0.3)
        single = await asyncio.wait_for(propose(writes[0], timeout_s=600), 20)
    assert (await excess).revision > single.revision


async def test_fast_disk_takes_many_smaller_commands_at_once(three: FakeCluster) -> None:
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
        await delete_second(three, LARGE - 1)
        assert is_second_deleted(three)


async def test_waiting_deletion_is_not_proposed_in_a_later_term(three: FakeCluster) -> None:
    async with during_deletion(three):
        second = asyncio.create_task(delete_second(three))
        await asyncio.wait([second], timeout=0.3)
        three.log.set_leader("n1")
    with pytest.raises(RaftfsError) as raised:
        await second
    assert raised.value.outcome == "not_applied"
    assert not is_second_deleted(three)
