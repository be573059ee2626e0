"""Small overwrites are stored as patches, which are compacted into chunks when they accumulate or age."""

import asyncio
import os
import random
from functools import partial

import pytest
from blake3 import blake3

from raftfs import errors, limits
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.caller import Caller
from raftfs.server.service.files.compose import COMPOSE_PATCHED_CHUNKS_MAX
from raftfs.server.service.files.patch_compaction import FOLD_PATCHES_MAX
from raftfs.server.service.files.slices import Slice
from raftfs.server.state.commands import CommitFile, Copy, Grant, Patch, PatchFile, SourceFile, Transaction
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.tables.patches import find_patched
from tests.support.three_services import LINEAR, FakeCluster, until

CHUNK = limits.CHUNK_BYTES
BIG = os.urandom(3 * CHUNK + 1000)


async def overwrite(
    three: FakeCluster, data: bytearray, at: int, new: bytes, path: str = "/f", *, conditional: bool = False, **write
) -> int:
    """Overwrite bytes in both the file and ``data``, and return the revision."""
    command = CommitFile(
        path, 0, if_match=three.leader.reader.run_query(stat_path, path).revision if conditional else None
    )
    parts = [Slice(path, 0, at), new, Slice(path, min(len(data), at + len(new)))]
    done = await three.leader.composer.compose(command, parts, WriteOptions(**write))
    data[at : at + len(new)] = new
    return done.revision


def patch_state(three: FakeCluster, path: str = "/f"):
    return three.leader.reader.run_query(find_patched, three.leader.reader.run_query(open_version, path).content)


@pytest.fixture
async def data(three: FakeCluster) -> bytearray:
    await three.put("/f", BIG)
    return bytearray(BIG)


async def test_small_overwrite_takes_one_log_entry_and_no_chunk(three: FakeCluster, data) -> None:
    chunks, index = three.digests("n1"), three.leader.reader.applied_position().index
    await overwrite(three, data, CHUNK - 100, os.urandom(4096))
    assert (three.digests("n1"), three.leader.reader.applied_position().index) == (chunks, index + 1)
    for name in three.names:
        assert await three.read(name, "/f") == data


async def test_conditional_overwrite_takes_one_log_entry_and_no_read_barrier(three: FakeCluster, data) -> None:
    entries, barriers = len(three.log.entries), three.log.barriers
    for at in (CHUNK - 100, 0, len(data) - 1):
        await overwrite(three, data, at, os.urandom(4096), conditional=True)
    assert (len(three.log.entries), three.log.barriers) == (entries + 3, barriers)
    assert await three.read("n2", "/f") == data


async def test_conditional_overwrite_is_applied_once_and_only_to_its_version(three: FakeCluster) -> None:
    old = BIG[:100_000]
    await three.put("/f", old)
    command = CommitFile("/f", 0, if_match=three.leader.reader.run_query(stat_path, "/f").revision)
    compose = partial(three.leader.composer.compose, command)
    with pytest.raises(errors.InvalidRequest, match="outside /f"):
        await compose([b"new", Slice("/f", 3, len(old))], WriteOptions())
    three.log.responses_to_drop = 1
    with pytest.raises(errors.UnknownOutcome):
        await compose([b"new", Slice("/f", 3)], WriteOptions(key="k"))
    assert (await compose([b"new", Slice("/f", 3)], WriteOptions(key="k"))).replayed
    with pytest.raises(errors.PreconditionFailed):
        await compose([b"old", Slice("/f", 3)], WriteOptions())
    assert await three.read("n2", "/f") == b"new" + old[3:]


@pytest.mark.parametrize("actions", ["get", "put"])
async def test_conditional_overwrite_requires_permission_to_read_and_write(three: FakeCluster, actions: str) -> None:
    data = bytearray(BIG[:100_000])
    await three.put("/f", bytes(data))
    with three.leader.access.acting_as(Caller("limited", [Grant(actions, "/")], 0)), pytest.raises(errors.Forbidden):
        await overwrite(three, data, 0, b"new", conditional=True)
    with three.leader.access.acting_as(Caller("limited", [Grant("get,put", "/")], 0)):
        await overwrite(three, data, 0, b"new", conditional=True)


async def test_new_leader_with_an_outdated_state_decides_no_overwrite_by_it(three: FakeCluster) -> None:
    data = bytearray(BIG[:100_000])
    await three.put("/f", bytes(data))
    outdated = three.leader.reader.run_query(stat_path, "/f").revision
    three.log.slow.add("n2")
    await overwrite(three, data, 0, b"one")
    three.log.slow.clear()
    three.log.set_leader("n2")
    assert three.leader.reader.run_query(stat_path, "/f").revision == outdated
    command = CommitFile("/f", 0, if_match=outdated)
    with pytest.raises(errors.PreconditionFailed):
        await three.leader.composer.compose(command, [b"two", Slice("/f", 3)], WriteOptions())
    assert await three.read("n3", "/f") == data


async def test_range_reads_and_zero_copy_reads_include_patches(three: FakeCluster, data) -> None:
    rng = random.Random(1)
    for at in (0, CHUNK - 1, 3 * CHUNK + 900, 5):
        await overwrite(three, data, at, rng.randbytes(50_000))
    file = await three.leader.files.open("/f", LINEAR)
    for start, stop in [(0, len(data)), (7, 8), (CHUNK, CHUNK + 60_000), (3 * CHUNK + 999, len(data) - 1)]:
        assert b"".join([piece async for piece in file.read(start, stop)]) == data[start:stop]
    at = 0
    async for part in file.read_for_client(0, len(data), zero_copy=True):
        assert (part if isinstance(part, bytes) else part.read()) == data[at : at + len(part)]
        at += len(part)
        if not isinstance(part, bytes):
            part.sent_bytes = len(part)
    assert at == len(data)


@pytest.mark.parametrize("conditional", [False, True])
async def test_accumulated_patches_are_compacted_and_only_patched_chunks_rewritten(
    three: FakeCluster, data, conditional: bool
) -> None:
    chunks, versions = three.digests("n1"), {}
    for number in range(limits.SEALED_BYTES_MIN // limits.PATCH_BYTES_MAX):
        new = os.urandom(limits.PATCH_BYTES_MAX)
        revision = await overwrite(three, data, CHUNK + number * 1000, new, conditional=conditional)
        versions[revision] = bytes(data)
    await until(lambda: patch_state(three) is None)
    assert three.digests("n1") - chunks == {blake3(data[CHUNK : 2 * CHUNK]).digest()}
    assert three.leader.reader.run_query(stat_path, "/f").revision == revision
    for revision, expected in versions.items():
        assert await three.read("n2", "/f", ReadOptions(revision=revision)) == expected


async def test_few_patches_are_compacted_in_the_second_round(three: FakeCluster, data) -> None:
    await overwrite(three, data, 0, b"few")
    await three.leader.patch_compactor.run_round()
    assert patch_state(three) is not None
    await three.leader.patch_compactor.run_round()
    assert patch_state(three) is None
    assert await three.read("n3", "/f") == data


@pytest.mark.parametrize("conditional", [False, True])
async def test_patching_continues_during_compaction_and_waits_at_the_limit(
    three: FakeCluster, data, conditional: bool
) -> None:
    for peer in ("n2", "n3"):
        three.network.block(peer, "chunk.put")
    for _ in range(2):  # compaction starts after the first iteration
        patches = [Patch(2 * number, os.urandom(1)) for number in range(FOLD_PATCHES_MAX - 1)]
        file = CommitFile(
            "/f", len(data), sources=[SourceFile("/f", three.leader.reader.run_query(stat_path, "/f").revision)]
        )
        await three.leader.proposer.propose(PatchFile(file, patches))
        data[: 2 * len(patches) : 2] = b"".join(patch.data for patch in patches)
        await overwrite(three, data, CHUNK, os.urandom(100), conditional=conditional)
    with pytest.raises(errors.DeadlineExceeded) as rejected:
        await overwrite(three, data, 0, b"never", conditional=conditional, timeout_s=0.05)
    assert rejected.value.outcome == "not_applied"
    waiting = asyncio.create_task(overwrite(three, data, 0, b"later", conditional=conditional))
    for peer in ("n2", "n3"):
        three.network.unblock(peer, "chunk.put")
    await waiting
    assert await three.read("n2", "/f") == data


@pytest.mark.parametrize("conditional", [False, True])
async def test_copy_and_original_are_patched_independently(three: FakeCluster, data, conditional: bool) -> None:
    await overwrite(three, data, 0, b"both")
    await three.leader.proposer.propose(Copy("/f", "/copy"))
    copy = bytearray(data)
    for _ in range(2):
        await overwrite(three, data, 10, os.urandom(10), conditional=conditional)
        await overwrite(three, copy, 15, os.urandom(10), "/copy", conditional=conditional)
    assert (await three.read("n2", "/f"), await three.read("n2", "/copy")) == (data, copy)


async def test_transaction_composes_two_files_from_one_patched_source(three: FakeCluster, data) -> None:
    await overwrite(three, data, 0, b"first")
    parts = {number: [b"%d" % number, Slice("/f", 1)] for number in (0, 1)}
    command = Transaction([], [CommitFile("/0", 0), CommitFile("/1", 0)])
    await three.leader.transactions.run(command, {}, WriteOptions(key="k"), parts)
    for number in (0, 1):
        assert await three.read("n2", f"/{number}") == b"%d" % number + data[1:]


async def test_patched_file_can_be_a_compose_source(three: FakeCluster, data) -> None:
    await overwrite(three, data, CHUNK + 5, b"new")
    await three.leader.composer.compose(CommitFile("/made", 0), [Slice("/f", 1), Slice("/f")], WriteOptions())
    assert await three.read("n2", "/made") == data[1:] + data
    assert patch_state(three) is not None


@pytest.mark.deep
async def test_source_with_many_patched_chunks_is_compacted_first(three: FakeCluster, data) -> None:
    compose, count = three.leader.composer.compose, COMPOSE_PATCHED_CHUNKS_MAX + 1
    await compose(CommitFile("/long", 0), [Slice("/f", 0, CHUNK)] * count, WriteOptions())
    parts = [part for number in range(count) for part in (b"new", Slice("/long", number * CHUNK + 3, CHUNK - 3))]
    await compose(CommitFile("/long", 0), parts, WriteOptions())
    assert patch_state(three, "/long").chunks == count
    await compose(CommitFile("/made", 0), [Slice("/long")], WriteOptions())
    assert patch_state(three, "/long") is None
    file = await three.leader.files.open("/made", LINEAR)
    assert {piece async for piece in file.read(0, file.stat.size)} == {b"new" + BIG[3:CHUNK]}


async def test_an_export_has_the_digests_of_patched_chunks(three: FakeCluster, data) -> None:
    await overwrite(three, data, CHUNK + 5, b"new")
    page, _ = await three.leader.files.export("/f", LINEAR, limit=10, cursor=None, since=None)
    expected = [blake3(data[at : at + CHUNK]).digest() for at in range(0, len(data), CHUNK)]
    assert [chunk.digest for chunk in page.entries[0].chunks] == expected
