"""Files composed from parts of other files must equal the concatenation of those parts."""

import mmap
import os
import random
from functools import partial
from pathlib import Path

import pytest

from raftfs import errors, limits
from raftfs.common.limit_waits import waits_at
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.chunks.store import chunk_path
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.files.compose import ComposePart, StagedUpload
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.uploads import UPLOADS_AT_ONCE_MAX
from raftfs.server.state.commands import Append, CommitFile, MakeDirectory, SetSettings, Transaction
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.tables.patches import read_content
from tests.support.stages import quick_first
from tests.support.three_services import FakeCluster, fake_cluster, pieces

CHUNK = limits.CHUNK_BYTES
BIG = os.urandom(2 * CHUNK + CHUNK // 2)
NAME = "n" * 32


async def compose(three: FakeCluster, *parts: ComposePart, path: str = "/made", key: str | None = None) -> int:
    """Compose a file and return its size."""
    result = await three.leader.composer.compose(CommitFile(path, 0), parts, WriteOptions(key=key))
    assert result.stat is not None
    return result.stat.size


def chunk_lengths(three: FakeCluster, path: str) -> list[int]:
    reader = three.leader.reader
    found = reader.run_query(open_version, path)
    assert found is not None
    return [piece.length for piece in reader.run_query(read_content, found.content, 0, found.stat.size)]


async def test_whole_chunks_are_not_written_again(three: FakeCluster) -> None:
    await three.put("/a", BIG)
    await three.put("/b", BIG[::-1])
    before = three.digests("n1")
    await compose(three, Slice("/a"), Slice("/b", 0, 2 * CHUNK), Slice("/a", CHUNK))
    assert await three.read("n3", "/made") == BIG + BIG[::-1][: 2 * CHUNK] + BIG[CHUNK:]
    assert three.digests("n1") == before


async def test_verify_once_gives_corrupt_bytes_no_new_digest(tmp_path: Path) -> None:
    data = BIG[:200_000]
    async with fake_cluster(tmp_path, store=partial(ChunkStore, verify_once=True)) as three:
        await three.put("/a", data)
        path = chunk_path(three.leader.context.config.data_dir / "chunks", hash_chunk(data))
        with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            mapped[1000] = data[1000]  # further writes to this page leave the file's times unchanged
            assert await three.read("n1", "/a") == data
            mapped[1000] ^= 1
        await compose(three, Slice("/a", 1, 100_000))
        assert await three.read("n2", "/made") == data[1:100_001]


async def test_repeated_small_overwrites_leave_no_tiny_chunks(three: FakeCluster) -> None:
    await three.put("/made", BIG)
    expected = BIG
    for at in (100, CHUNK + 5, 2 * CHUNK - 1, 100, 7):  # patched again and again
        expected = expected[:at] + b"new" + expected[at + 3 :]
        await compose(three, Slice("/made", 0, at), b"new", Slice("/made", at + 3))
        assert await three.read("n2", "/made") == expected
    assert all(limits.SEALED_BYTES_MIN <= length <= CHUNK for length in chunk_lengths(three, "/made")[:-1])


@pytest.mark.parametrize("seed", quick_first(2, range(6)))
async def test_composed_file_equals_the_concatenation_of_random_parts(three: FakeCluster, seed: int) -> None:
    rng = random.Random(seed)
    contents = {
        "/inline": rng.randbytes(1000),
        "/short": rng.randbytes(100_000),
        "/long": rng.randbytes(9_000_000),
        "/empty": b"",
    }
    for path, data in contents.items():
        await three.put(path, data)
    await three.leader.uploads.put(Append("/long", 0), UploadBody(b"tail", 4), WriteOptions())
    contents["/long"] += b"tail"
    parts, expected = list[ComposePart](), b""
    for _ in range(rng.randint(1, 12)):
        path = rng.choice(list(contents))
        data = contents[path]
        start = rng.choice([0, rng.randint(0, len(data)), min(len(data), CHUNK)])
        length = rng.choice([None, rng.randint(0, len(data) - start)])
        fresh = rng.randbytes(rng.choice([0, 1, 5000]))
        parts += [Slice(path, start, length), fresh]
        expected += data[start : None if length is None else start + length] + fresh
    assert await compose(three, *parts) == len(expected)
    assert await three.read("n2", "/made") == expected
    assert await three.read("n2", "/long") == contents["/long"]


async def test_compose_consumes_its_uploads_and_a_retry_gets_the_same_result(three: FakeCluster) -> None:
    await three.leader.uploads.stage(NAME, "/later", UploadBody(pieces(BIG), len(BIG)), WriteOptions())
    assert await compose(three, StagedUpload(NAME), b"end", key="k") == len(BIG) + 3
    assert await three.read("n2", "/made") == BIG + b"end"
    assert await compose(three, StagedUpload(NAME), b"end", key="k") == len(BIG) + 3
    with pytest.raises(errors.KeyReused):
        await compose(three, StagedUpload(NAME), b"another end", key="k")
    with pytest.raises(errors.UploadNotFound):
        await compose(three, StagedUpload(NAME))


async def test_an_old_version_can_be_a_part(three: FakeCluster) -> None:
    stat, _ = await three.put("/a", b"old")
    await three.put("/a", b"new")
    await compose(three, Slice("/a", revision=stat.revision), Slice("/a"))
    assert await three.read("n1", "/made") == b"oldnew"
    assert (await three.leader.files.stat("/made", ReadOptions()))[0].size == 6


@pytest.mark.parametrize(
    ("part", "error"),
    [
        (Slice("/no"), errors.NotFound),
        (Slice("/"), errors.IsADirectory),
        (Slice("/a", 4), errors.InvalidRequest),
        (Slice("/a", 0, 4), errors.InvalidRequest),
        (StagedUpload("m" * 32), errors.UploadNotFound),
    ],
)
async def test_missing_or_invalid_parts_are_rejected(
    three: FakeCluster, part: ComposePart, error: type[errors.RaftfsError]
) -> None:
    await three.put("/a", b"abc")
    with pytest.raises(error) as caught:
        await compose(three, Slice("/a"), part)
    assert caught.value.outcome in ("not_applied", None)


async def test_composed_files_commit_atomically_with_their_transaction(three: FakeCluster) -> None:
    await three.put("/a", BIG)
    command = Transaction([], [MakeDirectory("/d"), CommitFile("/d/b", 0), CommitFile("/d/c", 0, if_absent=True)])
    composed: dict[int, list[ComposePart]] = {1: [Slice("/a", 5)], 2: [b"small", Slice("/a", 0, 5)]}
    await three.leader.transactions.run(command, {}, WriteOptions(), composed)
    assert (await three.read("n2", "/d/b"), await three.read("n2", "/d/c")) == (BIG[5:], b"small" + BIG[:5])
    again = Transaction([], [CommitFile("/e", 0), CommitFile("/d/c", 0, if_absent=True)])
    with pytest.raises(errors.PreconditionFailed, match=r"^do\[1\]"):
        await three.leader.transactions.run(again, {}, WriteOptions(), {0: [Slice("/a")], 1: [Slice("/a")]})
    with pytest.raises(errors.NotFound):
        await three.read("n1", "/e")
    changed = Transaction([], [CommitFile("/a", 1, data=b"x"), CommitFile("/e", 0)])
    with pytest.raises(errors.Conflict, match=r"^do\[1\]: /a has changed and is no longer at revision"):
        await three.leader.transactions.run(changed, {}, WriteOptions(), {1: [Slice("/a")]})


async def test_named_version_outlasts_the_history_only_while_it_is_current(three: FakeCluster) -> None:
    await three.put("/a", b"first")
    at = three.leader.reader.revision()
    part = Slice("/a", revision=at, version=at)
    await three.put("/other", b"old")
    await three.put("/other", b"new")
    await three.leader.proposer.write(SetSettings({"history_age_s": 0}), WriteOptions())
    await three.leader.retention.prune_history()
    with pytest.raises(errors.Pruned):
        await compose(three, Slice("/a", revision=at))
    await compose(three, part)
    assert await three.read("n1", "/made") == b"first"
    await three.put("/a", b"second")
    with pytest.raises(errors.Pruned):
        await compose(three, part)


async def test_small_file_takes_one_log_entry_and_a_read_barrier_only_once_per_term(three: FakeCluster) -> None:
    await three.put("/a", b"abc")
    for term in range(2):
        three.log.set_leader("n1")
        entries, barriers = len(three.log.entries), three.log.barriers
        for number in range(3):
            await compose(three, Slice("/a", 0, 2), b"!", path=f"/{term}-{number}")
        assert (len(three.log.entries), three.log.barriers) == (entries + 3, barriers + 1)
    assert await three.read("n2", "/1-2") == b"ab!"


async def test_error_about_a_small_source_is_confirmed_by_a_read_barrier(three: FakeCluster) -> None:
    await compose(three, b"the term's first barrier")
    barriers = three.log.barriers
    with pytest.raises(errors.NotFound):
        await compose(three, Slice("/missing", 0, 2))
    assert three.log.barriers == barriers + 1


async def test_retry_of_a_small_composition_is_replayed_after_its_source_is_gone(three: FakeCluster) -> None:
    await three.put("/a", b"abc")
    await compose(three, b"the term's first barrier")
    assert await compose(three, Slice("/a", 0, 2), key="once") == 2
    await three.put("/a", b"")
    assert await compose(three, Slice("/a", 0, 2), key="once") == 2
    assert await three.read("n2", "/made") == b"ab"


async def test_small_file_with_ack_all_is_rejected_while_a_member_is_down(three: FakeCluster) -> None:
    await compose(three, b"the term's first barrier")
    async with three.member_down("n3"):
        with pytest.raises(errors.Unavailable, match="n3 cannot be reached") as caught:
            await three.leader.composer.compose(CommitFile("/new", 0), [b"abc"], WriteOptions(ack="all"))
    assert caught.value.outcome == "not_applied"
    assert three.leader.reader.run_query(stat_path, "/new") is None


async def test_small_file_is_rejected_while_all_upload_slots_are_taken(three: FakeCluster) -> None:
    await compose(three, b"the term's first barrier")
    slots = three.leader.uploads.slots
    assert slots.try_acquire(UPLOADS_AT_ONCE_MAX)
    waited_s = waits_at("upload_slots").total_s()
    with pytest.raises(errors.Overloaded):
        await three.leader.composer.compose(CommitFile("/new", 0), [b"abc"], WriteOptions(timeout_s=0.05))
    assert waits_at("upload_slots").total_s() > waited_s
    slots.release(UPLOADS_AT_ONCE_MAX)
    assert three.leader.reader.run_query(stat_path, "/new") is None
