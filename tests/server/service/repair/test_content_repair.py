"""Corrupt small contents are repaired from a peer by whichever operation finds them. A content without an intact
replica makes only its own files unreadable."""

import os
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from blake3 import blake3

from raftfs import limits
from raftfs.errors import ChunkUnavailable, CorruptData, InvalidRequest
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.repair.content_repair import REPAIR_RETRY_S
from raftfs.server.state import Reader
from raftfs.server.state.commands import Append, CommitFile, Copy, Envelope, Transaction, encode
from raftfs.server.state.reads.contents import verify_packed_contents
from raftfs.server.state.reads.entries import open_version
from tests.server.service.repair.corrupt_packs import flip_bit, scrub_all
from tests.server.state.table_dump import dump_rows
from tests.support.three_services import LINEAR, FakeCluster, fake_cluster, pieces, until

FILES = {f"/{number}": os.urandom(4000) for number in range(5)}


@pytest.fixture(autouse=True)
async def _files(three: FakeCluster) -> None:
    for path, data in FILES.items():
        await three.put(path, data)


def count_corrupt_on_disk(three: FakeCluster, name: str) -> int:
    with closing(Reader(three.folder / name / "state.db")) as reader:
        count, after = 0, 0
        while after is not None:
            after, _, corruptions = reader.run_query(verify_packed_contents, after)
            count += len(corruptions)
    return count


async def append(three: FakeCluster, path: str, data: bytes, **write: str) -> None:
    await three.leader.uploads.put(Append(path, 0), UploadBody(pieces(data), len(data)), WriteOptions(**write))


async def test_read_repairs_the_corruption_it_finds(three: FakeCluster) -> None:
    for name, path in zip(three.names, FILES, strict=False):
        flip_bit(three, [name], FILES[path])
    for name, path in zip(three.names, FILES, strict=False):
        assert await three.read(name, path) == FILES[path]
        assert (count_corrupt_on_disk(three, name), three.services[name].repair.repaired_count) == (0, 1)
    assert three.log.leader == "n1"


async def test_scrub_repairs_contents_on_all_members(three: FakeCluster) -> None:
    for name, path in zip(three.names, FILES, strict=False):
        flip_bit(three, [name], FILES[path])
    for report in await scrub_all(three):
        (damage,) = report.damages
        assert "1.pack is corrupt at offset" in damage.what
        assert damage.repaired_from in set(three.names) - {report.id}
        assert (count_corrupt_on_disk(three, report.id), three.services[report.id].scrub.corruption_count) == (0, 1)
        assert three.services[report.id].context.consensus.rejoin_reason is None


async def test_export_returns_repaired_contents(three: FakeCluster) -> None:
    flip_bit(three, ["n2"], FILES["/1"])
    flip_bit(three, ["n2"], FILES["/3"])
    page, _ = await three.services["n2"].files.export("/", LINEAR, limit=10, cursor=None, since=0)
    assert {entry.stat.path: entry.data for entry in page.entries[1:]} == FILES


async def test_file_without_an_intact_replica_does_not_affect_other_files(
    three: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    flip_bit(three, three.names, FILES["/1"])
    with pytest.raises(CorruptData, match=r"/1 is corrupt, and no member has an intact replica.*backup"):
        await three.read("n2", "/1")
    for report in await scrub_all(three):
        (damage,) = report.damages
        assert (damage.what.startswith("/1 (file of"), damage.repaired_from, report.lost_contents) == (True, None, 1)
    assert "Affected: /1 (file of revision 2)" in caplog.text
    assert [member.damaged_contents for member in (await three.leader.cluster.status()).members] == [1, 1, 1]
    page, _ = await three.leader.files.export("/", LINEAR, limit=10, cursor=None, since=0)
    assert {entry.stat.path: entry.data for entry in page.entries[1:]} == FILES | {"/1": None}
    (chunk,) = page.entries[2].chunks
    assert chunk.digest not in (blake3(FILES["/1"]).digest(), blake3(bytes(4000)).digest())
    await append(three, "/1", b"more", ack="all")
    await three.put("/1", b"new" * 1000)
    assert await three.read("n3", "/1") == b"new" * 1000


async def test_repair_is_retried_when_the_member_with_an_intact_replica_returns(three: FakeCluster) -> None:
    flip_bit(three, ["n1", "n2"], FILES["/1"])
    repair = three.leader.repair
    async with three.member_down("n3"):
        with pytest.raises(ChunkUnavailable, match="/1 cannot be read on this member"):
            await three.read("n1", "/1")
        await repair.run_round()
        assert (repair.unrepaired_count, repair.lost_count) == (1, 0)
    three.clock.advance(REPAIR_RETRY_S)
    await repair.run_round()
    assert (repair.unrepaired_count, count_corrupt_on_disk(three, "n1")) == (0, 0)


@pytest.mark.parametrize("fault", ["hangs", "rejects the request", "behind", "other history", "wrong bytes"])
async def test_repair_skips_a_peer_that_cannot_provide_the_content(three: FakeCluster, fault: str) -> None:
    data, network = os.urandom(3000), three.network
    if fault in ("behind", "other history"):
        three.log.slow.add("n2")
    await three.put("/new", data)
    if fault == "hangs":
        network.block("n2", "content.get")
    elif fault == "rejects the request":
        del network.handlers["n2", "content.get"]
    elif fault == "other history":
        other = encode(Envelope(CommitFile("/new", 3000, data=bytes(3000)), three.clock.wall_ms()))
        three.machines["n2"].apply(three.machines["n1"].applied_index, 1, [other])
    elif fault == "wrong bytes":
        handler = network.handlers["n2", "content.get"]

        async def garbling_handler(peer: str, payload: memoryview) -> bytes:
            return (await handler(peer, payload)).replace(data, bytes(3000))

        network.handlers["n2", "content.get"] = garbling_handler
    flip_bit(three, ["n1"], data)
    if fault != "hangs":
        network.cut.add(frozenset(("n1", "n3")))
        with pytest.raises(ChunkUnavailable):
            await three.read("n1", "/new")
        network.cut.clear()
    assert await three.read("n1", "/new") == data
    assert [source for _, source in three.leader.repair.list_corruptions()] == ["n3"]


@pytest.mark.parametrize("request_", [b"", [{1: 0}, []], [{-1: 5}, []], [dict.fromkeys(range(1, 99), 60_000), []]])
async def test_malformed_content_request_is_rejected(three: FakeCluster, request_: object) -> None:
    with pytest.raises(InvalidRequest):
        await three.network.deliver("n1", "n2", "content.get", msgspec.msgpack.encode(request_))


async def test_append_that_copies_corrupt_bytes_does_not_diverge_the_states(three: FakeCluster) -> None:
    await three.leader.proposer.propose(Copy("/1", "/copy"))
    await append(three, "/1", b"one way")
    flip_bit(three, ["n1", "n2"], FILES["/1"])
    await append(three, "/copy", b"another way")
    await append(three, "/copy", b", and on")
    assert len({machine.state_hash for machine in three.machines.values()}) == 1
    assert await three.read("n1", "/copy") == FILES["/1"] + b"another way, and on"
    for name in ("n1", "n2"):
        await three.services[name].repair.run_round()
        assert list(dump_rows(three.folder / name / "state.db")) == list(dump_rows(three.folder / "n3" / "state.db"))


async def test_append_compaction_replaces_corrupt_bytes(three: FakeCluster) -> None:
    flip_bit(three, ["n1", "n2"], FILES["/1"])
    small, large = os.urandom(4000), os.urandom(limits.INLINE_FILE_BYTES_MAX + 1)
    await append(three, "/1", small)
    await append(three, "/1", large)
    await until(lambda: count_corrupt_on_disk(three, "n2") == 0)
    assert len({machine.state_hash for machine in three.machines.values()}) == 1
    assert await three.read("n2", "/1") == FILES["/1"] + small + large


async def test_corrupt_patch_is_repaired_for_compaction_and_reported_if_lost(three: FakeCluster) -> None:
    data, first, second = os.urandom(100_000), os.urandom(2000), os.urandom(2000)
    await three.put("/large", data)

    async def patch(new: bytes) -> None:
        await three.leader.composer.compose(CommitFile("/large", 0), [new, Slice("/large", 2000)], WriteOptions())

    await patch(first)
    flip_bit(three, ["n1"], first)
    await three.leader.patch_compactor.compact(three.leader.reader.run_query(open_version, "/large").content, 30)
    assert await three.read("n2", "/large") == first + data[2000:]
    await patch(second)
    flip_bit(three, three.names, second)
    assert all(report.damages[-1].what.startswith("/large (file of") for report in await scrub_all(three))


@pytest.mark.sample(1)
@pytest.mark.parametrize("how", ["deleted", "truncated", "folder deleted"])
async def test_pack_that_disappears_on_a_running_member_is_restored(three: FakeCluster, how: str) -> None:
    files = FILES | {f"/many-{number}": os.urandom(30_000) for number in range(80)}  # several batches
    for path, data in files.items():
        await three.put(path, data)
    pack = three.folder / "n2" / "state.db-packs" / "1.pack"
    os.truncate(pack, 5000) if how == "truncated" else pack.unlink()
    if how == "folder deleted":
        pack.parent.rmdir()
    await three.put("/after", after := os.urandom(3000))
    three.machines["n2"].wal.checkpoint()
    assert await three.read("n2", "/4") == FILES["/4"]
    await three.services["n2"].repair.run_round()
    assert count_corrupt_on_disk(three, "n2") == 0
    for path, data in (files | {"/after": after}).items():
        assert await three.read("n2", path) == data


async def test_pack_that_is_missing_at_startup_is_restored(tmp_path: Path) -> None:
    (directory := tmp_path / "restarted").mkdir()
    async with fake_cluster(directory) as before:
        for path, data in FILES.items():
            await before.put(path, data)
    (directory / "n2" / "state.db-packs" / "1.pack").unlink()
    async with fake_cluster(directory) as again:
        assert count_corrupt_on_disk(again, "n2") == len(FILES)
        again.services["n2"].start_scrub()
        await until(lambda: again.services["n2"].repair.repaired_count == len(FILES))
        assert count_corrupt_on_disk(again, "n2") == 0


@pytest.mark.deep
async def test_corruption_beyond_the_tracking_limit_is_repaired_when_peers_return(three: FakeCluster) -> None:
    count = limits.UNREPAIRED_CONTENTS_MAX + 500
    for first in range(0, count, 500):
        files = [CommitFile(f"/f{number}", 256, data=os.urandom(256)) for number in range(first, first + 500)]
        await three.leader.proposer.propose(Transaction([], files))
    (three.folder / "n2" / "state.db-packs" / "1.pack").unlink()
    repair = three.services["n2"].repair
    async with three.member_down("n2"):
        await repair.scan()
        await repair.run_round()
    assert repair.unrepaired_count == limits.UNREPAIRED_CONTENTS_MAX
    three.clock.advance(REPAIR_RETRY_S)
    await repair.run_round()
    assert (repair.unrepaired_count, repair.repaired_count, count_corrupt_on_disk(three, "n2")) == (
        0,
        count + len(FILES),
        0,
    )


async def test_full_disk_delays_the_repair_but_not_reads(three: FakeCluster) -> None:
    flip_bit(three, ["n2"], FILES["/1"])
    three.volumes["n2"].free_bytes = 0
    three.spaces["n2"].measure()
    assert await three.read("n2", "/1") == FILES["/1"]
    assert count_corrupt_on_disk(three, "n2") == 1
    three.volumes["n2"].free_bytes = 2**40
    three.spaces["n2"].measure()
    await three.services["n2"].repair.run_round()
    assert count_corrupt_on_disk(three, "n2") == 0


async def test_state_snapshot_lacks_only_unrepairable_contents(three: FakeCluster) -> None:
    flip_bit(three, three.names, FILES["/1"])
    flip_bit(three, ["n1"], FILES["/2"])
    await three.network.deliver("n2", "n1", "snapshot.open", b"")
    with closing(Reader(three.folder / "n1" / "snapshot-out" / "1.db")) as copy:
        assert {path: copy.run_query(open_version, path).data for path in FILES} == FILES | {"/1": None}
        assert len(copy.run_query(verify_packed_contents, 0)[2]) == 1


async def test_single_member_keeps_serving_when_a_file_is_corrupt(three: FakeCluster) -> None:
    (directory := three.folder / "alone").mkdir()
    async with fake_cluster(directory, 1) as one:
        for path, data in FILES.items():
            await one.put(path, data)
        await one.leader.proposer.propose(Copy("/1", "/copy"))
        await append(one, "/1", b"one way")
        flip_bit(one, ["n1"], FILES["/1"])
        await append(one, "/copy", b"another way")
        for path in ("/1", "/copy"):
            with pytest.raises(CorruptData, match=f"{path} is corrupt, and no member"):
                await one.read("n1", path)
        assert await one.read("n1", "/2") == FILES["/2"]


async def test_leader_saves_a_last_replica_before_it_offers_an_existing_state_snapshot(three: FakeCluster) -> None:
    flip_bit(three, ["n1", "n2"], FILES["/0"])
    async with three.member_down("n3"):
        await three.network.deliver("n2", "n1", "snapshot.open", b"")
    assert count_corrupt_on_disk(three, "n1") == 1
    await three.network.deliver("n3", "n1", "snapshot.open", b"")
    assert count_corrupt_on_disk(three, "n1") == 0
