"""Slow uploads and downloads hold none of a node's shared memory, and transfer the right bytes."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.disk.space import Space
from raftfs.common.net.spool import ALL_SPOOLS
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.caller import ALL_PERMISSIONS, Caller
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.upload_memory import ChunkReservation
from raftfs.server.service.files.uploading.uploads import UPLOADS_AT_ONCE_MAX
from raftfs.server.state.commands import CommitFile, SetSettings
from tests.support.three_services import FakeCluster, pieces, until

CHUNK = limits.CHUNK_BYTES
DATA = random.Random(1).randbytes(CHUNK + 500_000)
SENT_AT_ONCE = 400_000


async def stalling(data: bytes, resume: asyncio.Event) -> AsyncIterator[bytes]:
    yield data[:SENT_AT_ONCE]
    await resume.wait()
    async for piece in pieces(data[SENT_AT_ONCE:]):
        yield piece


async def test_stalled_uploads_hold_no_memory_and_produce_the_usual_chunks(three: FakeCluster) -> None:
    resume, memory = asyncio.Event(), three.leader.chunk_sender.memory
    contents = [DATA, DATA, *[DATA[:500_000]] * UPLOADS_AT_ONCE_MAX]
    sizes = [None, *map(len, contents[1:])]
    uploads = [
        asyncio.create_task(three.put(f"/slow{number}", stalling(data, resume), size=size))
        for number, (data, size) in enumerate(zip(contents, sizes, strict=True))
    ]
    await until(lambda: memory.used > 0)
    await until(lambda: memory.used == 0)
    assert ALL_SPOOLS.memory_bytes < len(uploads) * limits.SLOW_CLIENT_BLOCK_BYTES
    await three.put("/fast", DATA)
    resume.set()
    await asyncio.gather(*uploads)
    assert [await three.read("n1", f"/slow{number}") for number in range(3)] == contents[:3]
    assert set(three.digests("n1")) == set(map(hash_chunk, (DATA[:CHUNK], DATA[CHUNK:], DATA[:500_000])))
    assert memory.used == 0


@pytest.mark.parametrize("size", [1_000_000, pytest.param(len(DATA), marks=pytest.mark.deep)])
async def test_slow_upload_succeeds_without_a_temporary_directory(
    three: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))

    async def trickle() -> AsyncIterator[bytes]:
        position = 0
        while not three.digests("n1"):
            yield DATA[position : position + 5000]
            position += 5000
            await asyncio.sleep(0.01)
        yield DATA[position:size]

    await three.put("/f", trickle(), size=size)
    assert await three.read("n2", "/f") == DATA[:size]


async def test_tokens_take_turns_for_upload_memory(three: FakeCluster) -> None:
    memory, served = three.leader.chunk_sender.memory, []

    async def upload(name: str) -> None:
        with three.leader.access.acting_as(Caller(name, ALL_PERMISSIONS)):
            await ChunkReservation(memory, 1, ack_all=False, timeout_s=None).acquire()
        served.append(name)

    await memory.acquire(limits.UPLOADS_BYTES_MAX)
    waiting = asyncio.gather(*map(upload, ["greedy"] * 5 + ["other"]))
    await asyncio.sleep(0.01)
    memory.release(limits.UPLOADS_BYTES_MAX)
    await waiting
    assert served.index("other") == 1


async def test_backlog_of_spilled_chunks_delays_no_fast_upload_and_is_reported_as_progress(three: FakeCluster) -> None:
    sender = three.leader.chunk_sender
    size = limits.UPLOADS_BYTES_MAX  # one chunk at a time
    await sender.memory.acquire(size)
    served = asyncio.Queue[ChunkReservation]()
    slow = [ChunkReservation(sender.memory, size, ack_all=False, timeout_s=None) for _ in range(5)]
    fast = ChunkReservation(sender.memory, size, ack_all=False, timeout_s=None)

    async def admit(chunk: ChunkReservation) -> None:
        await chunk.acquire(is_spilled=chunk is not fast)
        served.put_nowait(chunk)

    waiting = asyncio.gather(*map(admit, [*slow, fast]))
    await asyncio.sleep(0.15)
    assert not sender.waits.is_awaiting_active_transfer, "the queue has not advanced"
    sender.memory.release(size)
    assert await served.get() is slow[0]
    assert sender.waits.is_awaiting_active_transfer
    slow[0].release()
    for following in (fast, *slow[1:]):
        assert await served.get() is following
        following.release()
    await waiting


@pytest.mark.parametrize("reason", ["slow", "crowded", pytest.param("no disk", marks=pytest.mark.deep)])
async def test_download_of_a_patched_file_releases_its_patches_and_outlasts_their_pruning(
    three: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    if reason == "no disk":
        monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    leader, data, rng = three.leader, bytearray(DATA), random.Random(2)
    await three.put("/f", DATA)
    # They overlap each other, cross a block and a chunk boundary, and extend the file.
    for offset, size in ((5, 9), (200_000, 150_000), (262_000, 300), (CHUNK - 10, 20), (len(DATA) - 5, 70_000)):
        new = rng.randbytes(size)
        rest = [Slice("/f", offset + size, len(data) - offset - size)] if offset + size < len(data) else []
        await leader.composer.compose(CommitFile("/f", 0), [Slice("/f", 0, offset), new, *rest], WriteOptions())
        data[offset : offset + size] = new
    budget = leader.files._read_memory.patches
    opened = await leader.files.open("/f", ReadOptions())
    async with aclosing(opened.read_for_client(7, len(data) - 3)) as stream:
        received = [await anext(stream)]
        assert budget.used > 200_000
        if reason == "crowded":
            async with budget.hold(limits.READ_PATCH_BYTES_MAX // 2):
                received.append(await anext(stream))
        if reason == "no disk":
            await until(lambda: ALL_SPOOLS.memory_bytes > 200_000)
        else:
            await until(lambda: budget.used == 0)
        await three.put("/f", b"replaced")
        await leader.proposer.propose(SetSettings({"history_age_s": 0}))
        await leader.retention.prune_history()
        assert (budget.used > 0) == (reason == "no disk")
        received += [piece async for piece in stream]
    assert b"".join(received) == data[7:-3]
    assert budget.used == 0


async def test_stalled_downloads_hold_no_memory_and_continue_in_verified_blocks(three: FakeCluster) -> None:
    await three.put("/f", DATA)
    await until(lambda: all(len(three.digests(name)) == 2 for name in three.names))
    files = three.leader.files
    memory = files._read_memory
    async with AsyncExitStack() as stack:
        streams = []
        for _ in range(2 * limits.READ_BYTES_MAX // CHUNK):
            stream = (await files.open("/f", ReadOptions())).read_for_client(7, len(DATA))
            await stack.enter_async_context(aclosing(stream))
            streams.append((await anext(stream), stream))
        await until(lambda: memory.current_chunks.used == memory.read_ahead.used == 0)
        file = three.chunk_file("n1", hash_chunk(DATA[:CHUNK]))
        with file.open("r+b") as chunk:
            chunk.seek(200_000)
            chunk.write(bytes([DATA[200_000] ^ 1]))
        for first, stream in (streams[0], streams[-1]):
            rest = [piece async for piece in stream]
            assert b"".join([first, *rest]) == DATA[7:]
            assert max(map(len, rest)) <= limits.WRITE_SLICE_BYTES
    assert file.read_bytes() == DATA[:CHUNK]


def test_blocks_are_verified_on_their_own_even_if_their_checksums_cannot_be_stored(tmp_path: Path) -> None:
    space = Space(tmp_path, reserve_bytes=0)
    store = ChunkStore(tmp_path / "chunks", space=space)
    store.put(digest := hash_chunk(DATA[:CHUNK]), DATA[:CHUNK])
    space.note_write_out_of_space(tmp_path)
    store.get_for_ranges(digest)
    assert store.read_range(digest, 100_000, 200_000) == DATA[100_000:200_000]
    (file,) = (tmp_path / "chunks").rglob(digest.hex())
    file.write_bytes(bytes(CHUNK))
    assert store.read_range(digest, 100_000, 200_000) is None
