"""Uploads that span several requests: resumed puts, and planned uploads that are created, appended to and committed."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftfs import errors, limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.body import Body
from raftfs.server.service.files.compose import Held
from raftfs.server.service.files.uploads import Progress
from raftfs.server.state.commands import CommitFile, Remove, Stat, Transaction, UploadPlan
from tests.support.three_services import LINEAR, Trio, pieces, until

BIG = os.urandom(2 * limits.CHUNK_BYTES + 12_345)
NAME = "a-name-that-nobody-can-guess"
WRITE = WriteOptions()


async def broken(data: bytes, length: int) -> AsyncIterator[bytes]:
    """Yield the first ``length`` bytes, then fail like a broken connection."""
    async for piece in pieces(data[:length]):
        yield piece
    raise errors.IncompleteBody("the connection broke", outcome="not_applied")


async def create(three: Trio, size: int = len(BIG), path: str = "/f", name: str = NAME, **plan: Any) -> Progress:
    options = {"content_type": "text/plain", **plan}
    return await three.leader.uploads.create(path, UploadPlan(size, **options), name, WRITE)


async def append(three: Trio, data: bytes, offset: int, **options: Any) -> Progress:
    return await three.leader.uploads.append(NAME, Body(pieces(data), len(data), start=offset), WRITE, **options)


async def chunks_of(three: Trio, path: str) -> list[bytes]:
    reader = three.leader.reader
    version = reader.open(path)
    assert version is not None
    return [piece.digest for piece in reader.read_pieces(version.content, 0, version.stat.size)]


# Planned uploads.


async def test_an_upload_in_three_requests_at_three_leaders(three: Trio) -> None:
    begun = await create(three, metadata={"k": "v"}, note="filename Zg==", parents=True, path="/d/f")
    assert (begun.offset, begun.size, begun.note, begun.file) == (0, len(BIG), "filename Zg==", None)
    offset = 0
    for leader, end in (("n2", 5_000_000), ("n3", 5_000_001), ("n1", len(BIG))):
        three.log.lead(leader)
        seen = await three.leader.uploads.progress(NAME, WRITE)
        assert seen.offset == offset
        done = await append(three, BIG[offset:end], offset)
        offset = end
        assert done.offset == offset
    assert done.file is not None
    assert (done.file.path, done.file.size, done.file.metadata) == ("/d/f", len(BIG), {"k": "v"})
    assert [await three.read(name, "/d/f") for name in three.names] == [BIG] * 3


@pytest.mark.parametrize("sizes", [[1], [100_000], [70_000, 3_000_000, 1], [limits.CHUNK_BYTES - 1, 2]])
async def test_a_file_has_the_same_chunks_however_it_came(three: Trio, sizes: list[int]) -> None:
    """The upload also has only a few small chunks at any time."""
    data = BIG if sizes != [1] else BIG[:100]
    await create(three, len(data))
    offset, number = 0, 0
    while offset < len(data):
        size = sizes[number % len(sizes)]
        done = await append(three, data[offset : offset + size], offset)
        offset, number = done.offset, number + 1
        if (upload := three.leader.reader.find_upload(NAME)) is not None:
            assert len(three.leader.reader.pieces(upload.id, 0)) <= offset // limits.CHUNK_BYTES + 23
    whole = range(0, len(data), limits.CHUNK_BYTES)
    assert await chunks_of(three, "/f") == [hash_chunk(data[at : at + limits.CHUNK_BYTES]) for at in whole]


async def test_what_came_of_a_body_that_broke_off_is_kept(three: Trio) -> None:
    await create(three)
    for offset, length in ((0, 5_000_000), (5_000_000, 10)):
        with pytest.raises(errors.IncompleteBody):
            await three.leader.uploads.append(NAME, Body(broken(BIG[offset:], length), None, start=offset), WRITE)
    assert (await three.leader.uploads.progress(NAME, WRITE)).offset == 5_000_010
    await append(three, BIG[5_000_010:], 5_000_010)
    assert await three.read("n2", "/f") == BIG
    assert three.leader.chunk_sender.memory.used == three.leader.uploads.slots.used == 0


async def test_with_a_digest_all_of_a_body_counts_or_nothing(three: Trio) -> None:
    await create(three)
    digest = hashlib.sha1(BIG).digest()
    with pytest.raises(errors.DigestMismatch):
        await append(three, BIG[:-1] + b"x", 0, algorithm="sha1", digest=digest)
    with pytest.raises(errors.IncompleteBody):
        await three.leader.uploads.append(
            NAME, Body(broken(BIG, 9_000_000), None), WRITE, algorithm="sha1", digest=digest
        )
    assert (await three.leader.uploads.progress(NAME, WRITE)).offset == 0
    done = await append(three, BIG, 0, algorithm="sha1", digest=digest)
    assert done.file is not None
    assert await three.read("n1", "/f") == BIG


async def test_what_does_not_fit_the_upload_is_refused(three: Trio) -> None:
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
        await three.leader.uploads.append(NAME, Body(pieces(b"678901"), None, start=5), WRITE)
    assert (await three.leader.uploads.progress(NAME, WRITE)).offset == 5
    with pytest.raises(errors.UploadNotFound):
        await three.leader.uploads.progress("another", WRITE)
    with pytest.raises(errors.NotLeader):
        await three.services["n2"].uploads.progress(NAME, WRITE)


async def test_the_end_is_decided_once_and_remembered(three: Trio) -> None:
    await create(three, 5, if_absent=True)
    three.log.forget_answers = 2  # the results of the last chunk and of the commit
    with pytest.raises(errors.Unavailable):
        await append(three, b"12345", 0)
    with pytest.raises(errors.UnknownOutcome):
        await three.leader.uploads.progress(NAME, WRITE)
    three.log.lead("n2")
    for _ in range(2):
        seen = await three.leader.uploads.progress(NAME, WRITE)
        assert seen.file is not None
        assert (seen.offset, seen.size, seen.file.revision) == (5, 5, 1)
    assert (await append(three, b"", 5)).file == seen.file
    with pytest.raises(errors.TooLarge):
        await append(three, b"6", 5)
    await three.leader.uploads.end(NAME, WRITE)
    assert await three.read("n2", "/f") == b"12345", "what has become a file stays"
    assert three.machines["n2"].revision == 1


async def test_a_refused_file_ends_its_upload(three: Trio) -> None:
    await create(three, 5, if_absent=True)
    await three.put("/f", b"somebody was quicker")
    with pytest.raises(errors.PreconditionFailed):
        await append(three, b"12345", 0)
    await three.leader.proposer.propose(Remove("/f"))
    for _ in range(2):
        with pytest.raises(errors.PreconditionFailed):
            await three.leader.uploads.progress(NAME, WRITE)
    await until(lambda: three.leader.reader.find_upload(NAME) is None)


async def test_what_can_only_be_refused_is_not_begun(three: Trio) -> None:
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
    assert three.leader.reader.find_upload(NAME) is None


async def test_an_upload_without_bytes_is_a_file_at_once(three: Trio) -> None:
    begun = await create(three, 0)
    assert begun.file is not None
    assert (begun.offset, begun.size, await three.read("n3", "/f")) == (0, 0, b"")
    await until(lambda: three.leader.reader.find_upload(NAME) is None)


async def test_a_beginning_under_a_key_happens_once(three: Trio) -> None:
    plan, write = UploadPlan(5, "a/b"), WriteOptions(key="k")
    first = await three.leader.uploads.create("/f", plan, "first", write)
    assert await three.leader.uploads.create("/f", plan, "second", write) == first
    with pytest.raises(errors.KeyReused):
        await three.leader.uploads.create("/g", plan, "third", write)


async def test_an_upload_that_is_ended_leaves_nothing(three: Trio) -> None:
    await create(three)
    await append(three, BIG[:-1], 0)
    await three.leader.uploads.end(NAME, WRITE)
    with pytest.raises(errors.UploadNotFound):
        await three.leader.uploads.progress(NAME, WRITE)
    while any(three.digests(name) for name in three.names):
        await three.collect_everything()
        await asyncio.sleep(0)
    assert three.machines["n1"].revision == 0


async def test_an_upload_expires_a_day_after_its_last_byte(three: Trio) -> None:
    async def later(hours: float) -> Progress:
        three.clock.advance(hours * 3600)
        await three.services["n1"].expiry.end_uploads()
        return await three.leader.uploads.progress(NAME, WRITE)

    begun = await create(three)
    assert (await later(20)).expires_at_ms == begun.expires_at_ms
    held = (await append(three, BIG[:100], 0)).offset
    assert (await later(20)).offset == held, "what moves does not expire"
    with pytest.raises(errors.UploadNotFound):
        await later(5)


async def test_the_newest_request_takes_over(three: Trio) -> None:
    """A client that sends a new request has lost its old connection, even if the server has not noticed."""
    await create(three)
    stuck = asyncio.Event()

    async def stalls() -> AsyncIterator[bytes]:
        yield BIG[:5_000_000]
        stuck.set()
        await asyncio.Event().wait()

    old = asyncio.create_task(three.leader.uploads.append(NAME, Body(stalls(), len(BIG)), WRITE))
    await stuck.wait()
    assert three.leader.uploads.peek(NAME).offset < 5_000_000, "this one disturbs nobody"
    seen = await three.leader.uploads.progress(NAME, WRITE)
    assert seen.offset == 5_000_000
    with pytest.raises(errors.IncompleteBody, match="another request took over"):
        await old
    assert (await append(three, BIG[5_000_000:], 5_000_000)).file is not None
    assert await three.read("n3", "/f") == BIG


# Resumed puts.


async def go_on(three: Trio, offset: int, body: AsyncIterator[bytes], **options: Any) -> tuple[Stat, bool]:
    size = len(BIG) - offset
    return await three.put("/f", body, size=size, name=NAME, offset=offset, **options)


@pytest.mark.parametrize("digest", [None, hashlib.sha256(BIG).digest()], ids=["no digest", "digest"])
async def test_a_put_goes_on_at_the_next_leader(three: Trio, digest: bytes | None) -> None:
    write = WriteOptions(key="k")
    with pytest.raises(errors.IncompleteBody):
        await go_on(three, 0, broken(BIG, 5_000_000), write=write, sha256=digest)
    three.log.lead("n2")
    held = (await three.leader.uploads.progress(NAME, WRITE)).offset
    assert held == 5_000_000
    with pytest.raises(errors.Conflict):
        await go_on(three, 0, pieces(BIG), write=write, sha256=digest)
    stat, created = await go_on(three, held, pieces(BIG[held:]), write=write, sha256=digest)
    assert (stat.size, created) == (len(BIG), True)
    assert await three.read("n1", "/f") == BIG
    again, _ = await go_on(three, held, pieces(b""), write=write, sha256=digest)
    assert again == stat, "the key knows what became of it, wherever the body begins"
    assert await chunks_of(three, "/f") == list(dict.fromkeys(await chunks_of(three, "/f")))


async def test_a_put_that_goes_on_is_compared_with_its_whole_digest(three: Trio) -> None:
    with pytest.raises(errors.IncompleteBody):
        await go_on(three, 0, broken(BIG, 5_000_000))
    with pytest.raises(errors.DigestMismatch):
        await go_on(three, 5_000_000, pieces(BIG[5_000_000:]), sha256=hashlib.sha256(BIG[5_000_000:]).digest())
    await until(lambda: three.leader.reader.find_upload(NAME) is None)
    with pytest.raises(errors.NotFound):
        await three.leader.files.stat("/f", LINEAR)


async def test_a_put_whose_leader_lost_its_office_goes_on(three: Trio) -> None:
    async def deposes() -> AsyncIterator[bytes]:
        yield BIG[:5_000_000]
        await until(lambda: any(upload and upload.offset for upload in [three.leader.reader.find_upload(NAME)]))
        three.log.lead("n3")
        yield BIG[5_000_000:]

    with pytest.raises(errors.Unavailable) as caught:
        await go_on(three, 0, deposes())
    assert caught.value.outcome == "not_applied"
    held = (await three.leader.uploads.progress(NAME, WRITE)).offset
    assert held == limits.CHUNK_BYTES
    await go_on(three, held, pieces(BIG[held:]))
    assert await three.read("n2", "/f") == BIG


# Uploads that have lost a chunk, as after a recovery


async def begin_and_lose_a_chunk(three: Trio, *members: str) -> None:
    """Start replacing /f, delete the upload's first chunk on these members, and elect another leader."""
    await three.put("/f", b"readable")
    await three.leader.uploads.stage(NAME, "/f", Body(pieces(BIG[:5_000_000]), 5_000_000), WriteOptions(ack="all"))
    digest = hash_chunk(BIG[: limits.CHUNK_BYTES])
    await until(lambda: all(digest in three.digests(name) for name in ("n1", "n2", "n3")))
    for name in members:
        three.chunk_file(name, digest).unlink()
    three.log.lead("n2")


async def resume(three: Trio, how: str) -> None:
    leader = three.leader
    if how == "put":
        rest = Body(pieces(BIG[5_000_000:]), len(BIG) - 5_000_000, start=5_000_000)
        await leader.uploads.put(CommitFile("/f", 0), rest, WRITE, name=NAME)
    elif how == "compose":
        await leader.composer.compose(CommitFile("/f", 0), [Held(NAME)], WRITE)
    elif how == "transaction":
        await leader.transactions.run(Transaction([], [CommitFile("/f", 5_000_000)]), {0: NAME}, WRITE)
    else:
        await leader.uploads.progress(NAME, WRITE)


@pytest.mark.parametrize("how", ["progress", "put", "compose", "transaction"])
async def test_an_upload_that_lost_a_chunk_replaces_nothing(three: Trio, how: str) -> None:
    await begin_and_lose_a_chunk(three, "n1", "n2", "n3")
    with pytest.raises((errors.UploadNotFound, errors.Conflict)):
        await resume(three, how)
    assert three.leader.reader.find_upload(NAME) is None
    assert await three.read("n2", "/f") == b"readable"


async def test_an_upload_waits_for_the_only_member_that_has_one_of_its_chunks(three: Trio) -> None:
    await begin_and_lose_a_chunk(three, "n1", "n2")
    async with three.without("n3"):
        with pytest.raises(errors.Unavailable, match="no reachable member has all chunks"):
            await resume(three, "put")
    await resume(three, "put")
    assert await three.read("n2", "/f") == BIG
