"""Forgotten bytes are erased from every file of every member, wherever they were stored. The Raft log is in memory
here; tests/system/operations/test_erasure.py covers it."""

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import pytest
import pytest_asyncio
from blake3 import blake3

from raftfs import errors, limits
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import (
    Append,
    CommitFile,
    Copy,
    Envelope,
    Forget,
    Remove,
    Rename,
    SetPlacement,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    UploadAbort,
    encode,
)
from raftfs.server.state.reads.contents import find_compactable_inline_bytes
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.tables.patches import find_patched
from tests.support.byte_search import files_containing
from tests.support.three_services import GRACE_S, FakeCluster, block_puts, fake_cluster, pieces, unblock_puts, until

SECRET = secrets.token_hex(16).encode()
LARGE = 100_000  # too large to be stored inline


@pytest_asyncio.fixture
async def three(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    async with fake_cluster(tmp_path) as cluster:
        await cluster.leader.proposer.propose(SetSettings({"history_age_s": 10**6}))
        yield cluster


async def run_erasure_rounds(three: FakeCluster, names: list[str] | None = None) -> None:
    """Advance the clock and run the periodic work until the members have nothing left to wait for."""
    for _ in range(3):
        three.clock.advance(max(limits.HISTORY_READ_S, GRACE_S) + 1)
        await three.leader.retention.prune_history()
        await three.leader.eraser.run_round()
        for name in names or three.names:
            await three.services[name].collector.run_round()
            await three.services[name].wiper.run_round()


async def pending_erasures(three: FakeCluster) -> dict[str, str]:
    status = await three.leader.cluster.status()
    return {member.id: member.erasing for member in status.members if member.erasing is not None}


async def forget(three: FakeCluster, *revisions: int, path: str = "/f") -> None:
    assert (await three.leader.proposer.propose(Forget(path, list(revisions)))).operations


async def put(three: FakeCluster, data: bytes, **options) -> int:
    return (await three.commit("/f", data, **options)).revision


async def append(three: FakeCluster, data: bytes, path: str = "/f") -> int:
    return (
        await three.leader.uploads.put(Append(path, 0), UploadBody(pieces(data), len(data)), WriteOptions())
    ).revision


async def overwrite(three: FakeCluster, at: int, data: bytes) -> int:
    parts = [Slice("/f", 0, at), data, Slice("/f", at + len(data))]
    revision = (await three.leader.composer.compose(CommitFile("/f", 0), parts, WriteOptions())).revision
    assert (
        three.leader.reader.run_query(find_patched, three.leader.reader.run_query(open_version, "/f").content)
        is not None
    )
    return revision


async def compact_patches(three: FakeCluster) -> None:
    await three.leader.patch_compactor.compact(three.leader.reader.run_query(open_version, "/f").content, 30)


Scenario = Callable[[FakeCluster], Awaitable[list[int]]]
"""A function that stores the secret in versions of /f and returns their revisions."""


def replaced(size: int) -> Scenario:
    async def scene(three: FakeCluster) -> list[int]:
        wrong = await put(three, SECRET.ljust(size))
        await put(three, b"ask Kim".ljust(size))
        return [wrong]

    return scene


async def only_version(three: FakeCluster) -> list[int]:
    return [await put(three, SECRET.ljust(2000))]


async def removed(three: FakeCluster) -> list[int]:
    wrong = await put(three, SECRET.ljust(2000))
    await three.leader.proposer.propose(Remove("/f"))
    return [wrong]


async def metadata_in_stored_results(three: FakeCluster) -> list[int]:
    await three.put("/old", b"data", metadata={"password": SECRET.decode()}, write=WriteOptions(key="put"))
    moved = await three.leader.proposer.write(Rename("/old", "/f"), WriteOptions(key="move"))
    await put(three, b"other")
    return [moved.stat.revision]


async def small_append(three: FakeCluster) -> list[int]:
    await put(three, b"first line\n")
    await append(three, b"second line\n")
    return [await append(three, SECRET)]


async def large_appends(three: FakeCluster) -> list[int]:
    await put(three, b"first line\n")
    return [await append(three, SECRET + os.urandom(LARGE)) for _ in range(3)]


async def compacted_append(three: FakeCluster) -> list[int]:
    """The secret shares a chunk with bytes that are retained."""
    await put(three, os.urandom(5000))
    wrong = [await append(three, SECRET), await append(three, os.urandom(LARGE))]
    await until(lambda: all(len(three.digests(name)) == 2 for name in three.names))
    return wrong


async def chunk_shared_with_a_fork(three: FakeCluster) -> list[int]:
    first = await put(three, os.urandom(5000))
    await three.leader.proposer.propose(Copy("/f", "/copy"))
    wrong = [first, await append(three, SECRET), await append(three, os.urandom(LARGE))]
    await until(lambda: all(len(three.digests(name)) == 2 for name in three.names))
    await append(three, b"its own end", "/copy")
    await three.leader.proposer.propose(Rename("/copy", "/f", replace=True))
    return wrong


async def base_of_patches(three: FakeCluster) -> list[int]:
    wrong = await put(three, SECRET + os.urandom(LARGE))
    await overwrite(three, 0, bytes(len(SECRET)))
    await overwrite(three, 500, b"more")
    return [wrong]


async def base_of_an_old_patched_version(three: FakeCluster) -> list[int]:
    wrong = await base_of_patches(three)
    await compact_patches(three)
    return wrong


async def overwritten_patch(three: FakeCluster) -> list[int]:
    await put(three, os.urandom(LARGE))
    wrong = await overwrite(three, 100, SECRET.ljust(300))
    await overwrite(three, 50, bytes(400))
    return [wrong]


async def folded_patch(three: FakeCluster) -> list[int]:
    """An older version keeps the patch series alive after the forgotten version has been compacted."""
    await put(three, os.urandom(LARGE))
    await overwrite(three, 5000, b"harmless")
    wrong = await overwrite(three, 100, SECRET)
    await compact_patches(three)
    return [wrong]


async def trimmed_and_quarantined(three: FakeCluster) -> list[int]:
    wrong = await replaced(LARGE)(three)
    digest = blake3(SECRET.ljust(LARGE)).digest()
    await until(lambda: all(digest in three.digests(name) for name in three.names))
    three.stores["n2"].set_eviction_candidates([digest])
    assert three.stores["n2"].evict([digest], lambda _: True)
    three.chunk_file("n3", digest).write_bytes(SECRET)
    assert not three.stores["n3"].confirm(digest)
    return wrong


SCENARIOS: dict[str, Scenario] = {"row": replaced(100), "pack": replaced(2000), "chunk": replaced(LARGE)} | {
    scene.__name__: scene
    for scene in (
        only_version, removed, metadata_in_stored_results, small_append, large_appends, compacted_append,
        chunk_shared_with_a_fork, base_of_patches, base_of_an_old_patched_version, overwritten_patch, folded_patch,
        trimmed_and_quarantined,
    )
}  # fmt: skip


async def read_all_versions(three: FakeCluster, name: str) -> dict[int, bytes]:
    """Return the bytes of each version in the history of /f."""
    page = three.services[name].reader.run_query(list_path_history, "/f", limit=100)
    return {one.stat.revision: await three.read(name, "/f", ReadOptions(revision=one.at)) for one in page.entries}


@pytest.mark.sample(5)
@pytest.mark.parametrize("scene", SCENARIOS)
async def test_forgotten_bytes_are_erased_everywhere_and_other_versions_remain(three: FakeCluster, scene: str) -> None:
    wrong = await SCENARIOS[scene](three)
    retained = {
        revision: data for revision, data in (await read_all_versions(three, "n1")).items() if revision not in wrong
    }
    await forget(three, *wrong)
    assert files_containing(SECRET, three.folder)
    assert (await pending_erasures(three)).keys() == set(three.names)
    await run_erasure_rounds(three)
    assert files_containing(SECRET, three.folder) == []
    assert await pending_erasures(three) == {}
    for name in three.names:
        assert await read_all_versions(three, name) == retained


async def test_slow_read_of_a_forgotten_append_never_returns_a_later_append(three: FakeCluster) -> None:
    (wrong,) = await small_append(three)
    opened = await three.leader.files.open("/f", ReadOptions())
    await forget(three, wrong)
    await run_erasure_rounds(three)
    await append(three, bytes(len(SECRET)))
    assert await three.read("n2", "/f") == b"first line\nsecond line\n" + bytes(len(SECRET))
    with pytest.raises(errors.Pruned):
        [piece async for piece in opened.read(0, opened.stat.size)]


async def test_copy_keeps_its_bytes_when_the_original_version_is_forgotten(three: FakeCluster) -> None:
    (wrong,) = await small_append(three)
    await three.leader.proposer.propose(Copy("/f", "/copy"))
    await forget(three, wrong)
    await run_erasure_rounds(three)
    assert await pending_erasures(three) == {}
    assert await three.read("n3", "/copy") == b"first line\nsecond line\n" + SECRET


async def test_snapshot_delays_erasure_and_the_status_reports_it(three: FakeCluster) -> None:
    wrong = await only_version(three)
    snapshot = await three.leader.proposer.propose(SnapshotCreate("monday"))
    await forget(three, *wrong)
    await run_erasure_rounds(three)
    assert (await three.leader.cluster.status()).forgotten_in_snapshots == 1
    assert SECRET in await three.read("n2", "/f", ReadOptions(revision=snapshot.revision))
    await three.leader.proposer.propose(SnapshotDelete("monday"))
    await three.leader.wiper.run_round()
    assert "n1" in await pending_erasures(three)
    await run_erasure_rounds(three)
    assert files_containing(SECRET, three.folder) == []
    assert ((await three.leader.cluster.status()).forgotten_in_snapshots, await pending_erasures(three)) == (0, {})


async def test_erasure_stays_pending_for_an_absent_member_until_it_returns(three: FakeCluster) -> None:
    wrong = await only_version(three)
    async with three.member_down("n3"):
        await forget(three, *wrong)
        await run_erasure_rounds(three, ["n1", "n2"])
        assert {path.parts[0] for path in files_containing(SECRET, three.folder)} == {"n3"}
        assert (await pending_erasures(three)).keys() == {"n3"}
    await three.restart("n3")
    assert (await pending_erasures(three)).keys() == {"n3"}
    await run_erasure_rounds(three)
    assert files_containing(SECRET, three.folder) == []
    await three.restart("n3")
    assert await pending_erasures(three) == {}
    async with three.member_down("n3"):
        assert await pending_erasures(three) == {}


async def test_directory_of_corrupt_files_is_retained_and_blocks_the_erasure(three: FakeCluster) -> None:
    (three.folder / "n2" / "damaged-20260101T000000Z").mkdir()
    await forget(three, *await only_version(three))
    await run_erasure_rounds(three)
    (member,) = (one for one in (await three.leader.cluster.status()).members if one.erasing)
    assert (member.id, member.erasure_blocked, "damaged-20260101T000000Z" in member.erasing) == ("n2", True, True)
    (three.folder / "n2" / "damaged-20260101T000000Z").rmdir()
    await three.services["n2"].wiper.run_round()
    assert await pending_erasures(three) == {}


async def set_free_space(three: FakeCluster, free_bytes: int) -> None:
    for name in three.names:
        three.volumes[name].free_bytes = free_bytes
        three.spaces[name].measure()
    await three.leader.capacity.run_round()


async def test_full_disks_delay_only_erasures_that_need_a_new_chunk(three: FakeCluster) -> None:
    other = secrets.token_hex(16).encode()
    small = (await three.commit("/small", other.ljust(2000))).revision
    wrong = await base_of_patches(three)
    await set_free_space(three, 2**20)
    await forget(three, *wrong)
    await forget(three, small, path="/small")
    await run_erasure_rounds(three)
    assert files_containing(other, three.folder) == []
    assert "cannot rewrite" in (await pending_erasures(three))[three.log.leader]
    await set_free_space(three, 2**40)
    await run_erasure_rounds(three)
    assert (files_containing(SECRET, three.folder), await pending_erasures(three)) == ([], {})


async def test_erasure_stays_pending_if_the_upload_of_a_new_chunk_is_lost(three: FakeCluster) -> None:
    async def abort_uploads() -> None:
        while True:
            uploads = (three.leader.reader.run_query(load_upload, number) for number in range(1, 20))
            for upload in filter(None, uploads):
                with suppress(errors.UploadNotFound):
                    await three.leader.proposer.propose(UploadAbort(upload.id))
            await asyncio.sleep(0)

    wrong = await compacted_append(three)
    file = three.leader.reader.run_query(stat_path, "/f")
    await until(
        lambda: three.leader.reader.run_query(find_compactable_inline_bytes, file.inode, file.size - LARGE) is None
    )
    await forget(three, *wrong)
    aborting = asyncio.create_task(abort_uploads())
    try:
        await run_erasure_rounds(three)
    finally:
        aborting.cancel()
    assert "cannot rewrite" in (await pending_erasures(three))[three.log.leader]
    await run_erasure_rounds(three)
    assert (files_containing(SECRET, three.folder), await pending_erasures(three)) == ([], {})


async def test_many_forgotten_versions_are_erased_in_one_batch(three: FakeCluster) -> None:
    await forget(three, *[await put(three, SECRET.ljust(300 + number)) for number in range(50)])
    three.clock.advance(limits.HISTORY_READ_S + 1)
    await three.leader.retention.prune_history()
    entries = len(three.log.entries)
    await run_erasure_rounds(three)
    assert (len(three.log.entries), files_containing(SECRET, three.folder)) == (entries + 1, [])


async def test_erasure_does_nothing_if_no_version_was_forgotten(three: FakeCluster) -> None:
    await put(three, SECRET.ljust(2000))
    entries = len(three.log.entries)
    await run_erasure_rounds(three)
    assert (len(three.log.entries), await pending_erasures(three)) == (entries, {})
    assert not list(three.folder.glob("*/wiped"))


async def test_versions_forgotten_in_format_4_are_erased_after_the_upgrade(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, version=4) as three:
        for command in (
            CommitFile("/f", 2000, data=SECRET.ljust(2000)),
            CommitFile("/f", 2000, data=b"ask Kim".ljust(2000)),
            Forget("/f", [1]),
        ):
            three.log.append("n1", encode(Envelope(command, three.clock.wall_ms())))
        assert files_containing(SECRET, three.folder)
        await three.leader.format_switcher.run_round(4)
        await run_erasure_rounds(three)
        assert (files_containing(SECRET, three.folder), await pending_erasures(three)) == ([], {})


async def erase_unrelated_version(three: FakeCluster) -> None:
    await forget(three, (await three.commit("/other", b"other")).revision, path="/other")
    await run_erasure_rounds(three)


@pytest.mark.parametrize("scene", [compacted_append, chunk_shared_with_a_fork])
async def test_chunk_that_is_cut_after_an_earlier_erasure_is_found(three: FakeCluster, scene: Scenario) -> None:
    await erase_unrelated_version(three)
    await forget(three, *await scene(three))
    await run_erasure_rounds(three)
    assert files_containing(SECRET, three.folder) == []


async def test_erasure_repeats_no_scan_without_a_change_that_needs_it(three: FakeCluster) -> None:
    await erase_unrelated_version(three)
    queries: list[str] = []
    await three.leader.context.housekeeping.call(lambda reader: reader._db.set_trace_callback(queries.append))
    await run_erasure_rounds(three)
    assert not [query for query in queries if "erasure_queue" in query]
    await erase_unrelated_version(three)
    assert [query for query in queries if "erasure_queue" in query]
    assert not [query for query in queries if "piece.length < chunk.length" in query]


async def test_chunk_is_replaced_only_when_the_new_one_has_all_replicas(three: FakeCluster) -> None:
    def has_uploaded_chunk() -> bool:
        uploads = (three.leader.reader.run_query(load_upload, number) for number in range(1, 20))
        return any(upload.offset for upload in filter(None, uploads))

    await three.leader.proposer.propose(SetPlacement(0, 3, [three.names] * 256, []))
    wrong = await compacted_append(three)
    file = three.leader.reader.run_query(stat_path, "/f")
    await until(
        lambda: three.leader.reader.run_query(find_compactable_inline_bytes, file.inode, file.size - LARGE) is None
    )
    await forget(three, *wrong)
    three.leader.replicas.peers.silence_timeout_s = 600
    block_puts(three, "n3")
    erasing = asyncio.create_task(run_erasure_rounds(three))
    try:
        await until(lambda: has_uploaded_chunk() or erasing.done())
        for _ in range(3):  # a replacement that did not wait would be applied before these
            await three.commit("/other", b"")
        assert has_uploaded_chunk()
    finally:
        unblock_puts(three, "n3")
        await erasing
    assert not has_uploaded_chunk()
