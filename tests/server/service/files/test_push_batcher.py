"""Concurrent writes of one small chunk share a push, and each still has the outcome that it would have had alone."""

import asyncio
from collections.abc import Awaitable
from pathlib import Path

import pytest

from raftfs import errors, limits
from raftfs.common.limit_waits import waits_at
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.state.commands import SetPlacement
from tests.support.three_services import FakeCluster, fake_cluster, until

SIZE = 70_000
COUNT = 3  # the first write goes alone, and the others fill a batch


def content(number: int, size: int = SIZE) -> bytes:
    return bytes([number]) * size


def put(cluster: FakeCluster, number: int, write: WriteOptions | None = None, size: int = SIZE) -> Awaitable[object]:
    return cluster.put(f"/{number}", content(number, size), write=write)


def start_puts(cluster: FakeCluster, write: WriteOptions | None = None) -> list[asyncio.Future[object]]:
    return [asyncio.ensure_future(put(cluster, number, write)) for number in range(COUNT)]


def block(cluster: FakeCluster, kind: str) -> None:
    for peer in ("n2", "n3"):
        cluster.network.block(peer, kind)


async def test_concurrent_writes_share_a_request(three: FakeCluster) -> None:
    waited_s = waits_at("push_batch").total_s()
    await asyncio.gather(*start_puts(three))
    assert (three.network.requests["n2", "chunk.put"], three.network.requests["n2", "chunk.puts"]) == (1, 1)
    assert waits_at("push_batch").total_s() > waited_s
    assert [await three.read("n3", f"/{number}") for number in range(COUNT)] == [*map(content, range(COUNT))]
    assert three.leader.chunk_sender.memory.used == 0


async def test_no_write_is_committed_before_its_batch_has_a_quorum(three: FakeCluster) -> None:
    block(three, "chunk.puts")
    first, *batched = start_puts(three)
    await first
    await until(lambda: len(three.digests("n1")) == COUNT)
    await three.collect_garbage()
    assert three.machines["n1"].revision == 1
    three.network.unblock("n2", "chunk.puts")  # n3 stays frozen
    await asyncio.gather(*batched)
    assert len(three.digests("n1")) == len(three.digests("n2")) == COUNT


async def test_a_stalled_push_does_not_hold_up_later_writes(three: FakeCluster) -> None:
    block(three, "chunk.puts")
    first, *batched = start_puts(three)
    await first
    await put(three, COUNT)
    three.network.unblock("n2", "chunk.puts")
    await asyncio.gather(*batched)


async def test_each_write_keeps_its_own_timeout(three: FakeCluster) -> None:
    block(three, "chunk.put")
    block(three, "chunk.puts")
    patient = [asyncio.ensure_future(put(three, 100 + number)) for number in range(3)]
    for failure in await asyncio.gather(*start_puts(three, WriteOptions(timeout_s=0.1)), return_exceptions=True):
        assert isinstance(failure, errors.Unavailable)
        assert failure.outcome == "not_applied"
    three.network.unblock("n2", "chunk.put")
    three.network.unblock("n2", "chunk.puts")
    await asyncio.gather(*patient)


async def test_cancelling_the_write_that_pushes_a_batch_fails_no_other(three: FakeCluster) -> None:
    block(three, "chunk.puts")
    first, pusher, *others = start_puts(three)
    await until(lambda: three.network.requests["n2", "chunk.puts"] > 0)
    pusher.cancel()
    await asyncio.gather(first, *others)
    assert three.machines["n1"].revision == COUNT - 1


async def test_full_disks_reject_each_write_of_a_batch(three: FakeCluster) -> None:
    for peer in ("n2", "n3"):
        three.volumes[peer].free_bytes = 0
    for failure in await asyncio.gather(*start_puts(three), return_exceptions=True):
        assert isinstance(failure, errors.StorageFull)
        assert failure.outcome == "not_applied"
    assert three.machines["n1"].revision == 0


@pytest.mark.parametrize("size", [SIZE, limits.BATCHED_CHUNK_BYTES_MAX])
async def test_each_chunk_goes_to_its_own_holders(tmp_path: Path, size: int) -> None:
    slots = [["n1", "n2"], ["n3", "n4"]] * 128
    async with fake_cluster(tmp_path, 4) as four:
        await four.leader.proposer.propose(SetPlacement(0, 2, slots))
        await asyncio.gather(*(put(four, number, size=size) for number in range(8)))
        for number in range(8):
            digest = hash_chunk(content(number, size))
            assert [name for name in four.names if digest in four.digests(name)] == slots[digest[0]]
