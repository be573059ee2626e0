"""Writes with ``ack="all"`` while a member hangs, or lacks chunks that it missed while it was offline."""

import asyncio
import os
from collections.abc import Awaitable, Callable

import pytest

from raftfs import errors, limits
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.commands import CommitFile, Copy, Result, Transaction
from tests.support.three_services import FakeCluster, block_puts, unblock_puts, until

PART = os.urandom(limits.CHUNK_BYTES)
WRITE = WriteOptions(ack="all", key="k", timeout_s=0.3)


def compose(three: FakeCluster) -> Awaitable[Result]:
    return three.leader.composer.compose(CommitFile("/made", 0), [Slice("/d/a")], WRITE)


def copy_file(three: FakeCluster) -> Awaitable[Result]:
    return three.leader.proposer.write(Copy("/d/a", "/made"), WRITE)


def copy_directory(three: FakeCluster) -> Awaitable[Result]:
    return three.leader.proposer.write(Copy("/d", "/made"), WRITE)


def transact(three: FakeCluster) -> Awaitable[Result]:
    return three.leader.transactions.run(Transaction([], [Copy("/d/a", "/made"), Copy("/d/a", "/too")]), {}, WRITE)


def finish_upload(three: FakeCluster) -> Awaitable[Result]:
    rest = UploadBody(b"the end", 7, start=len(PART))
    return three.leader.uploads.put(CommitFile("/made", 0), rest, WRITE, name="n" * 32)


@pytest.mark.sample(2)
@pytest.mark.parametrize("write", [compose, copy_file, copy_directory, transact, finish_upload])
async def test_ack_all_waits_for_a_member_that_lacks_older_chunks(
    three: FakeCluster, write: Callable[[FakeCluster], Awaitable[Result]]
) -> None:
    async with three.member_down("n3"):
        await three.put("/d/a", PART, parents=True)
        first_part = UploadBody(PART, len(PART))
        await three.leader.uploads.put(CommitFile("/made", 0), first_part, WriteOptions(), name="n" * 32, more=True)
    three.log.catch_up("n3")
    with pytest.raises(errors.Unavailable, match="n3 did not confirm") as caught:
        await write(three)
    assert caught.value.outcome == "applied"
    await three.backfill("n3")
    assert (await write(three)).replayed
    assert three.digests("n3") == three.digests("n1")


PATIENT = WriteOptions(ack="all", timeout_s=600)


async def test_upload_is_rejected_while_a_voter_is_silent(three: FakeCluster) -> None:
    three.network.block("n3", "status")
    block_puts(three, "n3")
    await three.leader.capacity.run_round()
    async with asyncio.timeout(120):
        with pytest.raises(errors.Unavailable, match="n3: no response yet") as in_flight:
            await three.put("/first", PART, write=PATIENT)
        with pytest.raises(errors.Unavailable, match="n3 cannot be reached") as later:
            await three.put("/second", PART, write=PATIENT)
    assert (in_flight.value.outcome, later.value.outcome) == ("not_applied", "not_applied")

    three.network.unblock("n3", "status")
    unblock_puts(three, "n3")
    while three.leader.capacity.peers_that_missed_last_poll():
        await three.leader.capacity.run_round()
    await three.put("/third", PART, write=PATIENT)
    assert await three.read("n3", "/third") == PART


async def test_upload_waits_for_a_voter_whose_disk_is_slow(three: FakeCluster) -> None:
    block_puts(three, "n3")
    writing = asyncio.create_task(three.put("/file", PART, write=PATIENT))
    await until(lambda: "n3" in three.leader.replicas.peers.unresponsive_members())
    three.leader.proposer.require_write_can_be_acked(PATIENT)
    unblock_puts(three, "n3")
    await writing
    assert await three.read("n3", "/file") == PART
