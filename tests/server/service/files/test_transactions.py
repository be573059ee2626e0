"""Transactions on the leader: staged uploads, retries and rejections."""

import os

import pytest

from raftfs import errors, limits
from raftfs.common.net.tokens import part_name
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.chunks.uploads import find_upload
from raftfs.server.state.commands import Append, CommitFile, Condition, MakeDirectory, Operation, Transaction
from tests.support.three_services import STALE, FakeCluster, pieces, until

BIG = os.urandom(limits.CHUNK_BYTES + 12_345)
NAME = "n" * 32


async def stage(three: FakeCluster, data: bytes, offset: int = 0, length: int | None = None) -> int:
    length = len(data) if length is None else length
    held = await three.leader.uploads.stage(
        NAME, "/later", UploadBody(pieces(data), length, start=offset), WriteOptions()
    )
    return held.offset


async def test_staged_upload_becomes_a_file_only_through_its_transaction(three: FakeCluster) -> None:
    """The first body is interrupted, and a second request sends the rest."""
    with pytest.raises(errors.IncompleteBody):
        await stage(three, BIG[:100_000], length=len(BIG))
    assert await stage(three, BIG[100_000:], 100_000) == len(BIG)
    with pytest.raises(errors.Conflict):
        await stage(three, BIG, 5)
    progress = await three.leader.uploads.interrupt_and_get_progress(NAME, WriteOptions())
    assert (progress.offset, progress.file) == (len(BIG), None), "it becomes no file by itself"
    command = Transaction([], [MakeDirectory("/d"), CommitFile("/d/big", len(BIG))])
    write = WriteOptions(key="k")
    first = await three.leader.transactions.run(command, {1: NAME}, write)
    assert await three.read("n2", "/d/big") == BIG
    # The upload no longer exists, but the result is still known.
    again = await three.leader.transactions.run(command, {1: NAME}, write)
    assert (again.replayed, again.operations) == (True, first.operations)
    with pytest.raises(errors.KeyReused):
        await three.leader.transactions.run(command, {1: "m" * 32}, write)
    with pytest.raises(errors.UploadNotFound, match=r"^do\[1\]: "):
        await three.leader.transactions.run(
            Transaction([], [MakeDirectory("/e"), CommitFile("/e/big", len(BIG))]), {1: NAME}, WriteOptions()
        )


async def test_transaction_rejects_an_incomplete_upload(three: FakeCluster) -> None:
    await stage(three, BIG[:100_000])
    with pytest.raises(errors.Conflict) as caught:
        await three.leader.transactions.run(Transaction([], [CommitFile("/f", len(BIG))]), {0: NAME}, WriteOptions())
    assert caught.value.outcome == "not_applied"


async def test_small_contents_are_staged_in_one_retryable_batch(three: FakeCluster) -> None:
    contents = [b"1", os.urandom(200_000), b"3"]

    async def stage_many(contents: list[bytes]) -> None:
        await three.leader.uploads.stage_many(NAME, "/later", contents, WriteOptions())

    three.log.responses_to_drop = 2
    with pytest.raises(errors.Unavailable) as caught:
        await stage_many(contents)
    assert caught.value.outcome == "not_applied", "what goes ahead may be sent again"
    three.log.set_leader("n2")
    for _ in range(2):  # regardless of what an earlier attempt left behind
        await stage_many(contents)
    with pytest.raises(errors.Conflict):
        await stage_many([b"22"])
    operations: list[Operation] = [CommitFile(f"/{n}", len(data)) for n, data in enumerate(contents)]
    uploads = {n: part_name(NAME, n) for n in range(len(contents))}
    await three.leader.transactions.run(Transaction([], operations), uploads, WriteOptions())
    assert [await three.read("n3", f"/{n}") for n in range(len(contents))] == contents


async def test_uploads_staged_together_are_aborted_together(three: FakeCluster) -> None:
    await three.leader.uploads.stage_many(NAME, "/later", [b"1", b"2"], WriteOptions())
    await three.leader.uploads.abort_by_name(NAME, WriteOptions())
    assert three.leader.reader.run_query(find_upload, part_name(NAME, 0)) is None
    assert three.leader.reader.run_query(find_upload, part_name(NAME, 1)) is None
    with pytest.raises(errors.UploadNotFound):
        await three.leader.uploads.abort_by_name(NAME, WriteOptions())


async def test_rejected_transaction_changes_nothing(three: FakeCluster) -> None:
    await three.put("/f", b"1")
    operations: list[Operation] = [CommitFile("/g", 1, b"g"), MakeDirectory("/no/d")]
    with pytest.raises(errors.NotFound, match=r"^do\[1\]: there is no directory /no"):
        await three.leader.transactions.run(Transaction([], operations), {}, WriteOptions())
    with pytest.raises(errors.PreconditionFailed, match=r"^if\[0\]: /f has revision 1"):
        await three.leader.transactions.run(Transaction([Condition("/f", revision=7)], []), {}, WriteOptions())
    with pytest.raises(errors.NotLeader):
        await three.services["n2"].transactions.run(Transaction([], []), {}, WriteOptions())
    with pytest.raises(errors.NotFound):
        await three.leader.files.stat("/g", STALE)


async def test_appends_in_transactions_are_compacted(three: FakeCluster) -> None:
    data = os.urandom(limits.INLINE_BYTES_MAX)
    operations: list[Operation] = [Append("/log", len(data), data)] * 16
    for _ in range(2):
        await three.leader.transactions.run(Transaction([], operations), {}, WriteOptions())
    await until(lambda: bool(three.digests("n1")))
    assert await three.read("n3", "/log") == data * 32
