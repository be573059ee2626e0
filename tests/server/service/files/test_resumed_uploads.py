"""Uploads that span several requests: resumed puts, and planned uploads that are created, appended to and committed."""

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftfs import errors, limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.compose import StagedUpload
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.uploads import UploadProgress
from raftfs.server.state.chunks.uploads import find_upload, load_upload_chunks
from raftfs.server.state.commands import CommitFile, Remove, Stat, Transaction, UploadPlan
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.tables.patches import read_content
from tests.support.three_services import LINEAR, FakeCluster, pieces, until

BIG = os.urandom(2 * limits.CHUNK_BYTES + 12_345)
NAME = "a-name-that-nobody-can-guess"
WRITE = WriteOptions()


async def interrupted_body(data: bytes, length: int) -> AsyncIterator[bytes]:
    """Yield the first ``length`` bytes, then fail like a broken connection."""
    async for piece in pieces(data[:length]):
        yield piece
    raise errors.IncompleteBody("the connection broke", outcome="not_applied")


async def create(
    three: FakeCluster, size: int = len(BIG), path: str = "/f", name: str = NAME, **plan: Any
) -> UploadProgress:
    options = {"content_type": "text/plain", **plan}
    return await three.leader.uploads.create(path, UploadPlan(size, **options), name, WRITE)


async def append(three: FakeCluster, data: bytes, offset: int, **options: Any) -> UploadProgress:
    return await three.leader.uploads.append(NAME, UploadBody(pieces(data), len(data), start=offset), WRITE, **options)


async def chunk_digests(three: FakeCluster, path: str) -> list[bytes]:
    reader = three.leader.reader
    version = reader.run_query(open_version, path)
    assert version is not None
    return [piece.digest for piece in reader.run_query(read_content, version.content, 0, version.stat.size)]


# Planned uploads.


async def test_upload_resumes_across_three_leaders(three: FakeCluster) -> None:
    started = await create(three, metadata={"k": "v"}, note="filename Zg==", parents=True, path="/d/f")
    assert (started.offset, started.size, started.note, started.file) == (0, len(BIG), "filename Zg==", None)
    offset = 0
    for leader, end in (("n2", 5_000_000), ("n3", 5_000_001), ("n1", len(BIG))):
        three.log.set_leader(leader)
        seen = await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)
        assert seen.offset == offset
        done = await append(three, BIG[offset:end], offset)
        offset = end
        assert done.offset == offset
    assert done.file is not None
    assert (done.file.path, done.file.size, done.file.metadata) == ("/d/f", len(BIG), {"k": "v"})
    assert [await three.read(name, "/d/f") for name in three.names] == [BIG] * 3


@pytest.mark.sample(1)
@pytest.mark.parametrize("sizes", [[1], [100_000], [70_000, 3_000_000, 1], [limits.CHUNK_BYTES - 1, 2]])
async def test_file_has_the_same_chunks_regardless_of_request_sizes(three: FakeCluster, sizes: list[int]) -> None:
    """The upload also has only a few small chunks at any time."""
    data = BIG if sizes != [1] else BIG[:100]
    await create(three, len(data))
    offset, number = 0, 0
    while offset < len(data):
        size = sizes[number % len(sizes)]
        done = await append(three, data[offset : offset + size], offset)
        offset, number = done.offset, number + 1
        if (upload := three.leader.reader.run_query(find_upload, NAME)) is not None:
            assert (
                len(three.leader.reader.run_query(load_upload_chunks, upload.id, 0))
                <= offset // limits.CHUNK_BYTES + 23
            )
    whole = range(0, len(data), limits.CHUNK_BYTES)
    assert await chunk_digests(three, "/f") == [hash_chunk(data[at : at + limits.CHUNK_BYTES]) for at in whole]


async def test_received_bytes_of_an_interrupted_body_are_retained(three: FakeCluster) -> None:
    await create(three)
    for offset, length in ((0, 5_000_000), (5_000_000, 10)):
        with pytest.raises(errors.IncompleteBody):
            await three.leader.uploads.append(
                NAME, UploadBody(interrupted_body(BIG[offset:], length), None, start=offset), WRITE
            )
    assert (await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)).offset == 5_000_010
    await append(three, BIG[5_000_010:], 5_000_010)
    assert await three.read("n2", "/f") == BIG
    assert three.leader.chunk_sender.memory.used == three.leader.uploads.slots.used == 0


async def test_body_with_a_digest_is_accepted_entirely_or_not_at_all(three: FakeCluster) -> None:
    await create(three)
    digest = hashlib.sha1(BIG).digest()
    with pytest.raises(errors.DigestMismatch):
        await append(three, BIG[:-1] + bytes([BIG[-1] ^ 1]), 0, algorithm="sha1", digest=digest)
    with pytest.raises(errors.IncompleteBody):
        await three.leader.uploads.append(
            NAME, UploadBody(interrupted_body(BIG, 9_000_000), None), WRITE, algorithm="sha1", digest=digest
        )
    assert (await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)).offset == 0
    done = await append(three, BIG, 0, algorithm="sha1", digest=digest)
    assert done.file is not None
    assert await three.read("n1", "/f") == BIG


async def test_body_with_a_wrong_offset_or_size_is_rejected(three: FakeCluster) -> None:
    await create(three, 10)
    await append(three, b"12345", 0)
    for offset, data, error in (
        (0, b"12345", errors.Conflict),
        (6, b"7", errors.Conflict),
        (5, b"678901", errors.TooLarge),
    ):
        with pytest.raises(error):
            await append(three, data, offset)
    with pytest.raises(errors.TooLarge):
        await three.leader.uploads.append(NAME, UploadBody(pieces(b"678901"), None, start=5), WRITE)
    assert (await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)).offset == 5
    with pytest.raises(errors.UploadNotFound):
        await three.leader.uploads.interrupt_and_get_progress("another", WRITE)
    with pytest.raises(errors.NotLeader):
        await three.services["n2"].uploads.interrupt_and_get_progress(NAME, WRITE)


async def test_upload_is_committed_once_and_its_result_is_remembered(three: FakeCluster) -> None:
    await create(three, 5, if_absent=True)
    three.log.responses_to_drop = 1  # the result of the last chunk
    with pytest.raises(errors.Unavailable):
        await append(three, b"12345", 0)
    await until(lambda: not three.leader.cluster.undecided_chunks())
    three.log.responses_to_drop = 1  # the result of the commit
    with pytest.raises(errors.UnknownOutcome):
        await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)
    three.log.set_leader("n2")
    for _ in range(2):
        seen = await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)
        assert seen.file is not None
        assert (seen.offset, seen.size, seen.file.revision) == (5, 5, 1)
    assert (await append(three, b"", 5)).file == seen.file
    with pytest.raises(errors.TooLarge):
        await append(three, b"6", 5)
    await three.leader.uploads.abort_by_name(NAME, WRITE)
    assert await three.read("n2", "/f") == b"12345", "what has become a file stays"
    assert three.machines["n2"].revision == 1


async def test_rejected_commit_aborts_a_planned_upload(three: FakeCluster) -> None:
    await create(three, 5, if_absent=True)
    await three.put("/f", b"somebody was quicker")
    with pytest.raises(errors.PreconditionFailed):
        await append(three, b"12345", 0)
    await three.leader.proposer.propose(Remove("/f"))
    for _ in range(2):
        with pytest.raises(errors.PreconditionFailed):
            await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)
    await until(lambda: three.leader.reader.run_query(find_upload, NAME) is None)


async def test_upload_is_not_created_if_its_commit_would_be_rejected(three: FakeCluster) -> None:
    await three.put("/f", b"there")
    for plan, error in (
        ({"if_absent": True}, errors.PreconditionFailed),
        ({"if_match": 9}, errors.PreconditionFailed),
        ({"path": "/f/g"}, errors.NotADirectory),
        ({"path": "/d/g"}, errors.NotFound),
        ({"path": "/"}, errors.IsADirectory),
    ):
        with pytest.raises(error):
            await create(three, **plan)
    assert three.leader.reader.run_query(find_upload, NAME) is None


async def test_empty_upload_is_committed_immediately(three: FakeCluster) -> None:
    started = await create(three, 0)
    assert started.file is not None
    assert (started.offset, started.size, await three.read("n3", "/f")) == (0, 0, b"")
    await until(lambda: three.leader.reader.run_query(find_upload, NAME) is None)


async def test_creating_an_upload_with_an_idempotency_key_happens_once(three: FakeCluster) -> None:
    plan, write = UploadPlan(5, "a/b"), WriteOptions(key="k")
    first = await three.leader.uploads.create("/f", plan, "first", write)
    assert await three.leader.uploads.create("/f", plan, "second", write) == first
    with pytest.raises(errors.KeyReused):
        await three.leader.uploads.create("/g", plan, "third", write)


async def test_terminated_upload_leaves_no_data(three: FakeCluster) -> None:
    await create(three)
    await append(three, BIG[:-1], 0)
    await three.leader.uploads.abort_by_name(NAME, WRITE)
    with pytest.raises(errors.UploadNotFound):
        await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)
    while any(three.digests(name) for name in three.names):
        await three.collect_garbage()
        await asyncio.sleep(0)
    assert three.machines["n1"].revision == 0


async def test_an_upload_expires_a_day_after_its_last_byte(three: FakeCluster) -> None:
    async def progress_after(hours: float) -> UploadProgress:
        three.clock.advance(hours * 3600)
        await three.services["n1"].retention.expire_uploads()
        return await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)

    started = await create(three)
    assert (await progress_after(20)).expires_at_ms == started.expires_at_ms
    held = (await append(three, BIG[:100], 0)).offset
    assert (await progress_after(20)).offset == held, "what moves does not expire"
    with pytest.raises(errors.UploadNotFound):
        await progress_after(5)


async def test_newest_request_takes_over_an_upload(three: FakeCluster) -> None:
    """A client that sends a new request has lost its old connection, even if the server has not noticed."""
    await create(three)
    stuck = asyncio.Event()

    async def stalls() -> AsyncIterator[bytes]:
        yield BIG[:5_000_000]
        stuck.set()
        await asyncio.Event().wait()

    old = asyncio.create_task(three.leader.uploads.append(NAME, UploadBody(stalls(), len(BIG)), WRITE))
    await stuck.wait()
    assert three.leader.uploads.peek_progress(NAME).offset < 5_000_000, "this one disturbs nobody"
    seen = await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)
    assert seen.offset == 5_000_000
    with pytest.raises(errors.IncompleteBody, match="another request took over"):
        await old
    assert (await append(three, BIG[5_000_000:], 5_000_000)).file is not None
    assert await three.read("n3", "/f") == BIG


# Resumed puts.


async def resume_put(three: FakeCluster, offset: int, body: AsyncIterator[bytes], **options: Any) -> tuple[Stat, bool]:
    size = len(BIG) - offset
    return await three.put("/f", body, size=size, name=NAME, offset=offset, **options)


@pytest.mark.parametrize("digest", [None, hashlib.sha256(BIG).digest()], ids=["no digest", "digest"])
async def test_put_resumes_on_the_next_leader(three: FakeCluster, digest: bytes | None) -> None:
    write = WriteOptions(key="k")
    with pytest.raises(errors.IncompleteBody):
        await resume_put(three, 0, interrupted_body(BIG, 5_000_000), write=write, sha256=digest)
    three.log.set_leader("n2")
    held = (await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)).offset
    assert held == 5_000_000
    with pytest.raises(errors.Conflict):
        await resume_put(three, 0, pieces(BIG), write=write, sha256=digest)
    stat, created = await resume_put(three, held, pieces(BIG[held:]), write=write, sha256=digest)
    assert (stat.size, created) == (len(BIG), True)
    assert await three.read("n1", "/f") == BIG
    again, _ = await resume_put(three, held, pieces(b""), write=write, sha256=digest)
    assert again == stat, "the key knows what became of it, wherever the body begins"
    assert await chunk_digests(three, "/f") == list(dict.fromkeys(await chunk_digests(three, "/f")))


async def test_resumed_put_is_verified_against_the_digest_of_the_whole_file(three: FakeCluster) -> None:
    with pytest.raises(errors.IncompleteBody):
        await resume_put(three, 0, interrupted_body(BIG, 5_000_000))
    with pytest.raises(errors.DigestMismatch):
        await resume_put(three, 5_000_000, pieces(BIG[5_000_000:]), sha256=hashlib.sha256(BIG[5_000_000:]).digest())
    await until(lambda: three.leader.reader.run_query(find_upload, NAME) is None)
    with pytest.raises(errors.NotFound):
        await three.leader.files.stat("/f", LINEAR)


async def test_put_resumes_after_the_leader_steps_down_mid_body(three: FakeCluster) -> None:
    async def body_that_changes_leader() -> AsyncIterator[bytes]:
        yield BIG[:5_000_000]
        await until(
            lambda: any(upload and upload.offset for upload in [three.leader.reader.run_query(find_upload, NAME)])
        )
        three.log.set_leader("n3")
        yield BIG[5_000_000:]

    with pytest.raises(errors.Unavailable) as caught:
        await resume_put(three, 0, body_that_changes_leader())
    assert caught.value.outcome == "not_applied"
    held = (await three.leader.uploads.interrupt_and_get_progress(NAME, WRITE)).offset
    assert held == limits.CHUNK_BYTES
    await resume_put(three, held, pieces(BIG[held:]))
    assert await three.read("n2", "/f") == BIG


# Uploads that have lost a chunk, as after a recovery


async def stage_and_lose_a_chunk(three: FakeCluster, *members: str) -> None:
    """Start replacing /f, delete the upload's first chunk on these members, and elect another leader."""
    await three.put("/f", b"readable")
    await three.leader.uploads.stage(
        NAME, "/f", UploadBody(pieces(BIG[:5_000_000]), 5_000_000), WriteOptions(ack="all")
    )
    digest = hash_chunk(BIG[: limits.CHUNK_BYTES])
    await until(lambda: all(digest in three.digests(name) for name in ("n1", "n2", "n3")))
    for name in members:
        three.chunk_file(name, digest).unlink()
    three.log.set_leader("n2")


async def resume(three: FakeCluster, how: str) -> None:
    leader = three.leader
    if how == "put":
        rest = UploadBody(pieces(BIG[5_000_000:]), len(BIG) - 5_000_000, start=5_000_000)
        await leader.uploads.put(CommitFile("/f", 0), rest, WRITE, name=NAME)
    elif how == "compose":
        await leader.composer.compose(CommitFile("/f", 0), [StagedUpload(NAME)], WRITE)
    elif how == "transaction":
        await leader.transactions.run(Transaction([], [CommitFile("/f", 5_000_000)]), {0: NAME}, WRITE)
    else:
        await leader.uploads.interrupt_and_get_progress(NAME, WRITE)


@pytest.mark.sample(2)
@pytest.mark.parametrize("how", ["progress", "put", "compose", "transaction"])
async def test_upload_that_lost_a_chunk_does_not_replace_the_file(three: FakeCluster, how: str) -> None:
    await stage_and_lose_a_chunk(three, "n1", "n2", "n3")
    with pytest.raises((errors.UploadNotFound, errors.Conflict)):
        await resume(three, how)
    assert three.leader.reader.run_query(find_upload, NAME) is None
    assert await three.read("n2", "/f") == b"readable"


async def test_an_upload_waits_for_the_only_member_that_has_one_of_its_chunks(three: FakeCluster) -> None:
    await stage_and_lose_a_chunk(three, "n1", "n2")
    async with three.member_down("n3"):
        with pytest.raises(errors.Unavailable, match="no reachable member has all chunks"):
            await resume(three, "put")
    await resume(three, "put")
    assert await three.read("n2", "/f") == BIG
