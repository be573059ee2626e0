"""Writes with ``ack="all"`` that reference chunks which a member missed while it was offline."""

import os
from collections.abc import Awaitable, Callable

import pytest

from raftfs import errors, limits
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.commands import CommitFile, Copy, Result, Transaction
from tests.support.three_services import FakeCluster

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
