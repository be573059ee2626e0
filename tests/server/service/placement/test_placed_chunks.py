"""Reads and writes under a placement table, with five members and a replication factor of 3."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

import pytest
import pytest_asyncio

from raftfs import errors, limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.chunk_replication.peers import GROUP_S_MAX
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.commands import Append, CommitFile, Copy, SetPlacement
from raftfs.server.state.reads.chunks import chunks_by_digest
from tests.support.three_services import LINEAR, FakeCluster, fake_cluster, only, until

BIG = os.urandom(limits.CHUNK_BYTES + 1)


async def set_placement(
    five: FakeCluster, slots: Iterable[list[str]], *, copies: int = 3, leaving: Iterable[str] = ()
) -> None:
    present = five.leader.reader.placement().number
    await five.leader.proposer.propose(SetPlacement(present, copies, [*slots], [*leaving]))


async def place_evenly(five: FakeCluster) -> None:
    await set_placement(five, ([five.names[(slot + n) % 5] for n in range(3)] for slot in range(256)))


def members_with(five: FakeCluster, digest: bytes) -> set[str]:
    return {name for name in five.names if five.stores[name].has(digest)}


def owners_of(five: FakeCluster, digest: bytes) -> frozenset[str]:
    found = five.leader.reader.placement().replica_owners(digest)
    assert found is not None
    return found


def referenced_digests(five: FakeCluster) -> set[bytes]:
    return {ref.digest for ref in five.leader.reader.run_query(chunks_by_digest, b"", 1000)}


@pytest_asyncio.fixture
async def five(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    async with fake_cluster(tmp_path, 5) as cluster:
        await place_evenly(cluster)
        for service in cluster.services.values():
            service.replicas.peers.silence_timeout_s = 60.0
        yield cluster


async def test_chunks_are_stored_only_on_their_owners_and_readable_on_every_node(five: FakeCluster) -> None:
    body = os.urandom(12 * limits.CHUNK_BYTES + 5)
    await five.put("/f", body)
    assert len(referenced_digests(five)) == 13
    for digest in referenced_digests(five):
        assert members_with(five, digest) == owners_of(five, digest)
    for name in five.names:
        assert await five.read(name, "/f") == body
    for digest in referenced_digests(five):
        assert members_with(five, digest) == owners_of(five, digest), "a read stores nothing where it is not due"


async def test_fsync_group_does_not_wait_for_chunks_sent_to_other_members(five: FakeCluster) -> None:
    """The first chunks of a body become durable promptly, although no member receives a full group."""
    more = asyncio.Event()
    count = limits.GROUP_CHUNKS_MAX

    async def body() -> AsyncIterator[bytes]:
        yield os.urandom(count * limits.CHUNK_BYTES)
        await more.wait()
        yield b"the end"

    started_s = asyncio.get_running_loop().time()
    put = asyncio.create_task(five.put("/f", body(), size=count * limits.CHUNK_BYTES + 7))
    await until(lambda: len(referenced_digests(five)) == count)
    assert sum(five.network.requests[name, "chunk.end"] for name in five.names) > 0
    assert asyncio.get_running_loop().time() - started_s < 100 * GROUP_S_MAX
    more.set()
    await put


async def test_substitute_stores_the_chunk_of_an_owner_that_is_down(five: FakeCluster) -> None:
    data = _chunk_not_owned_by(five, "n1")
    down = min(owners_of(five, hash_chunk(data)))
    async with five.member_down(down):
        await five.put("/f", data)
    has = members_with(five, hash_chunk(data))
    assert len(has) == 3
    assert down not in has


async def test_silent_owner_is_substituted_and_then_skipped(five: FakeCluster) -> None:
    data = _chunk_not_owned_by(five, "n1")
    silent, *_ = sorted(owners_of(five, hash_chunk(data)))
    five.leader.replicas.peers.silence_timeout_s = limits.CHUNK_SILENCE_S_MAX
    for kind in ("chunk.put", "chunk.add"):
        five.network.block(silent, kind)
    await five.put("/f", data)
    assert len(members_with(five, hash_chunk(data))) >= 2
    put_count = five.network.requests[silent, "chunk.put"]
    more = _chunk_not_owned_by(five, "n1", owner=silent)
    await five.put("/g", more)
    assert len(members_with(five, hash_chunk(more))) == 3
    assert five.network.requests[silent, "chunk.put"] == put_count, "others take the chunks now"
    for kind in ("chunk.put", "chunk.add"):
        five.network.unblock(silent, kind)


async def test_under_replicated_chunk_gets_another_replica(five: FakeCluster) -> None:
    """One owner is cut off after the other two have the chunk. The write succeeds, and a substitute gets a replica."""
    data = _chunk_not_owned_by(five, "n1")
    lost = min(owners_of(five, hash_chunk(data)))
    five.network.block(lost, "chunk.put")
    five.leader.replicas.peers.silence_timeout_s = 0.1
    five.leader.under_replicated.repair_delay_s = 0.0
    await five.put("/f", data)
    assert len(members_with(five, hash_chunk(data))) == 2
    five.network.down.add(lost)
    five.network.unblock(lost, "chunk.put")
    await until(lambda: len(five.leader.under_replicated) == 1)
    await five.leader.under_replicated.run_round()
    assert len(members_with(five, hash_chunk(data)) - {lost}) == 3
    assert not five.leader.under_replicated


async def test_write_succeeds_with_two_silent_owners(five: FakeCluster) -> None:
    data = _chunk_not_owned_by(five, "n1")
    silent = sorted(owners_of(five, hash_chunk(data)))[:2]
    five.leader.replicas.peers.silence_timeout_s = limits.CHUNK_SILENCE_S_MAX
    for name in silent:
        five.network.block(name, "chunk.put")
    await five.put("/f", data)
    assert len(members_with(five, hash_chunk(data)) - {*silent}) >= 2
    for name in silent:
        five.network.unblock(name, "chunk.put")


async def test_substitute_stores_the_chunk_of_a_full_owner(five: FakeCluster) -> None:
    data = _chunk_not_owned_by(five, "n1")
    full = min(owners_of(five, hash_chunk(data)))
    five.volumes[full].free_bytes = 0
    five.spaces[full].measure()
    # A write that has its quorum before the rejection arrives leaves the third replica to the background repair.
    others = owners_of(five, hash_chunk(data)) - {full}
    for name in others:
        five.network.block(name, "chunk.put")
    put = asyncio.create_task(five.put("/f", data))
    await until(lambda: len(members_with(five, hash_chunk(data))) == 1)
    for name in others:
        five.network.unblock(name, "chunk.put")
    await put
    has = members_with(five, hash_chunk(data))
    assert len(has) == 3
    assert full not in has

    put_count = five.network.requests[full, "chunk.put"]
    await five.put("/g", _chunk_not_owned_by(five, "n1", owner=full))
    assert five.network.requests[full, "chunk.put"] == put_count, "no bandwidth is spent on another rejection"


async def test_writes_are_accepted_while_two_members_have_free_space(five: FakeCluster) -> None:
    """A full disk continues to accept log entries until half of its reserve is used."""
    for service in five.services.values():
        await service.capacity.run_round()

    async def fill(*names: str, left: float) -> None:
        for name in names:
            five.volumes[name].free_bytes = round((left - 1) * five.spaces[name].reserve_bytes)
            five.spaces[name].measure()
        await five.leader.capacity.run_round()

    await fill("n1", "n2", "n3", left=0.9)
    assert five.log.leader == "n1", "it has room for the log"
    data = os.urandom(limits.CHUNK_BYTES)
    await five.put("/f", data)
    assert members_with(five, hash_chunk(data)) == {"n4", "n5"}
    await fill("n2", "n3", left=0.4)
    await five.put("/g", b"a majority has room for this")
    await fill("n1", left=0.4)
    await five.leader.capacity.run_round()  # on the new leader
    with pytest.raises(errors.StorageFull):
        await five.put("/h", b"no majority has")


async def test_large_write_is_rejected_if_only_one_member_has_free_space(five: FakeCluster) -> None:
    for name in five.names[1:]:
        five.volumes[name].free_bytes = five.spaces[name].reserve_bytes
        five.spaces[name].measure()
    await five.leader.capacity.run_round()
    with pytest.raises(errors.StorageFull):
        await five.put("/f", BIG)


async def test_ack_all_waits_for_all_owners(five: FakeCluster) -> None:
    """The write waits for an owner that lacks its chunk, but not for members that own none of the file's chunks."""
    data = _chunk_not_owned_by(five, "n1")
    lacking = min(owners_of(five, hash_chunk(data)))
    async with five.member_down(lacking):
        await five.put("/f", data)
    five.log.catch_up(lacking)
    write = WriteOptions(ack="all", key="k", timeout_s=0.3)
    with pytest.raises(errors.Unavailable, match=f"{lacking} did not confirm"):
        await five.leader.proposer.write(Copy("/f", "/g"), write)
    five.stores[lacking].put(hash_chunk(data), data)
    assert (await five.leader.proposer.write(Copy("/f", "/g"), write)).replayed
    await five.put("/new", BIG, write=WriteOptions(ack="all"))
    for digest in referenced_digests(five) - {hash_chunk(data)}:
        assert members_with(five, digest) == owners_of(five, digest)


async def test_chunk_is_pushed_again_if_the_table_changes_before_it_is_referenced(five: FakeCluster) -> None:
    """The second chunk waits for the first, while one of the two members that stored it starts draining. The third
    chunk has enough replicas, and must wait for the second."""
    chunks = [_chunk_owned_by(five, {"n1", *more}) for more in (("n2", "n3"), ("n4", "n5"))]
    chunks.append(_chunk_owned_by(five, {"n3", "n4", "n5"}))
    blocked = [(name, kind) for name in ("n1", "n2") for kind in ("chunk.add", "chunk.put")]
    for name, kind in blocked:
        five.network.block(name, kind)
    five.log.set_leader("n5")
    put = asyncio.create_task(five.put("/f", b"".join(chunks)))
    await until(lambda: all(len(members_with(five, hash_chunk(data))) >= 2 for data in chunks[1:]))
    await set_placement(five, [["n1", "n2", "n3"]] * 256, leaving=["n5"])
    for name, kind in blocked[2:]:
        five.network.unblock(name, kind)
    await until(lambda: {"n2", "n3"} <= members_with(five, hash_chunk(chunks[1])))
    for name, kind in blocked[:2]:
        five.network.unblock(name, kind)
    await put
    assert await five.read("n1", "/f") == b"".join(chunks)


async def test_small_chunks_of_a_resumed_upload_are_read_back_from_other_members(five: FakeCluster) -> None:
    """The upload arrives in small parts, few of which the leader owns."""
    pieces = [os.urandom(40_000) for _ in range(12)]
    offset, name = 0, "n" * 32
    for piece in pieces:
        body = UploadBody(piece, len(piece), start=offset)
        offset += len(piece)
        last = offset == sum(map(len, pieces))
        await five.leader.uploads.put(CommitFile("/f", 0), body, WriteOptions(), name=name, more=not last)
    assert await five.read("n1", "/f") == b"".join(pieces)


async def test_compacted_appends_become_a_chunk_on_its_owners(five: FakeCluster) -> None:
    line = os.urandom(limits.INLINE_BYTES_MAX)
    for _ in range(limits.SEALED_BYTES_MIN // len(line)):
        await five.leader.uploads.put(Append("/log", 0), UploadBody(line, len(line)), WriteOptions())
    await until(lambda: len(referenced_digests(five)) == 1)
    assert members_with(five, only(referenced_digests(five))) == owners_of(five, only(referenced_digests(five)))


async def test_small_range_read_does_not_fetch_the_whole_chunk(five: FakeCluster) -> None:
    data = _chunk_not_owned_by(five, "n1")
    await five.put("/f", data)
    service = five.services["n1"]
    opened = await service.files.open("/f", LINEAR)

    async def read(start: int) -> bytes:
        return b"".join([piece async for piece in opened.read(start, start + 4096)])

    assert await read(10_000) == data[10_000:14_096]
    assert service.replicas.counters.fetched == 0
    for start in (20_000, 30_000, 40_000):
        assert await read(start) == data[start : start + 4096]
    assert service.replicas.counters.fetched == 1, "the next part brings all of it, into memory"


async def test_read_does_not_wait_for_a_silent_owner(five: FakeCluster) -> None:
    """Another owner is queried after a short delay, and the silent owner is ranked last from then on."""
    data = _chunk_owned_by(five, {"n2", "n3", "n4"})
    await five.put("/f", data)
    service = five.services["n1"]
    service.replicas.peers.silence_timeout_s = 0.1
    first = service.replicas.fetcher.peers_by_ascending_preference(hash_chunk(data))[-1]
    five.network.block(first, "chunk.get")
    assert await five.read("n1", "/f") == data
    assert service.replicas.peers.skipped_by_reads() == {first}
    assert service.replicas.fetcher.peers_by_ascending_preference(hash_chunk(data))[0] == first
    five.network.unblock(first, "chunk.get")


def _chunk_owned_by(five: FakeCluster, members: set[str]) -> bytes:
    """Return random data for a full-size chunk that exactly these members own."""
    while True:
        data = os.urandom(limits.CHUNK_BYTES)
        if owners_of(five, hash_chunk(data)) == members:
            return data


def _chunk_not_owned_by(five: FakeCluster, name: str, owner: str = "") -> bytes:
    """Return random data for a chunk that ``name`` does not own, and that ``owner`` (if given) does."""
    while True:
        data = os.urandom(limits.INLINE_BYTES_MAX * 4)
        found = owners_of(five, hash_chunk(data))
        if name not in found and (not owner or owner in found):
            return data
