"""Corrupt small contents are repaired from a peer by whichever operation finds them. A content without an intact
replica makes only its own files unreadable."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from blake3 import blake3

from raftfs import limits
from raftfs.errors import ChunkUnavailable, CorruptData, InvalidRequest
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.body import Body
from raftfs.server.service.files.compose import Slice
from raftfs.server.state import Append, CommitFile, Copy, Envelope, Reader, Transaction, encode
from tests.server.state.table_dump import every_row
from tests.support.three_services import LINEAR, Trio, pieces, trio, until

FILES = {f"/{number}": os.urandom(4000) for number in range(5)}


@pytest.fixture(autouse=True)
async def _files(three: Trio) -> None:
    for path, data in FILES.items():
        await three.put(path, data)


def flip(three: Trio, names: Iterable[str], data: bytes) -> None:
    """Flip one bit of ``data`` in the packs of these members."""
    for name in names:
        packs = (three.folder / name / "state.db-packs").iterdir()
        (pack,) = (path for path in packs if data in path.read_bytes())
        with pack.open("r+b") as file:
            file.seek(pack.read_bytes().index(data))
            file.write(bytes([data[0] ^ 1]))


def damaged_on_disk(three: Trio, name: str) -> int:
    with closing(Reader(three.folder / name / "state.db")) as reader:
        count, after = 0, 0
        while after is not None:
            after, _, damages = reader.verify_contents(after)
            count += len(damages)
    return count


async def append(three: Trio, path: str, data: bytes, **write: str) -> None:
    await three.leader.uploads.put(Append(path, 0), Body(pieces(data), len(data)), WriteOptions(**write))


async def scrub(three: Trio) -> list:
    await three.leader.scrub.report_all(start=True)
    await until(lambda: not any(service.scrub.report().running for service in three.services.values()))
    return await three.leader.scrub.report_all()


async def test_a_read_repairs_what_it_finds(three: Trio) -> None:
    for name, path in zip(three.names, FILES, strict=False):
        flip(three, [name], FILES[path])
    for name, path in zip(three.names, FILES, strict=False):
        assert await three.read(name, path) == FILES[path]
        assert (damaged_on_disk(three, name), three.services[name].repair.repaired) == (0, 1)
    assert three.log.leader == "n1"


async def test_the_scrub_repairs_all_members_at_once(three: Trio) -> None:
    for name, path in zip(three.names, FILES, strict=False):
        flip(three, [name], FILES[path])
    for report in await scrub(three):
        (damage,) = report.damages
        assert "1.pack is corrupt at offset" in damage.what
        assert damage.repaired_from in set(three.names) - {report.id}
        assert (damaged_on_disk(three, report.id), three.services[report.id].scrub.found) == (0, 1)
        assert three.services[report.id].context.consensus.rejoining is None


async def test_an_export_has_the_right_bytes(three: Trio) -> None:
    flip(three, ["n2"], FILES["/1"])
    flip(three, ["n2"], FILES["/3"])
    page, _ = await three.services["n2"].files.export("/", LINEAR, limit=10, cursor=None, since=0)
    assert {entry.stat.path: entry.data for entry in page.entries[1:]} == FILES


async def test_a_file_without_a_good_copy_fails_alone(three: Trio, caplog: pytest.LogCaptureFixture) -> None:
    flip(three, three.names, FILES["/1"])
    with pytest.raises(CorruptData, match=r"/1 is corrupt, and no member has an intact replica.*backup"):
        await three.read("n2", "/1")
    for report in await scrub(three):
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


async def test_the_repair_waits_for_a_member_that_is_down(three: Trio) -> None:
    flip(three, ["n1", "n2"], FILES["/1"])
    repair = three.leader.repair
    async with three.without("n3"):
        with pytest.raises(ChunkUnavailable, match="/1 cannot be read on this member"):
            await three.read("n1", "/1")
        await repair.round()
        assert (repair.unrepaired, repair.lost) == (1, 0)
    three.clock.advance(limits.REPAIR_RETRY_S)
    await repair.round()
    assert (repair.unrepaired, damaged_on_disk(three, "n1")) == (0, 0)


@pytest.mark.parametrize("fault", ["hangs", "older release", "behind", "other history", "wrong bytes"])
async def test_a_peer_that_cannot_help_is_passed_over(three: Trio, fault: str) -> None:
    data, network = os.urandom(3000), three.network
    if fault in ("behind", "other history"):
        three.log.slow.add("n2")
    await three.put("/new", data)
    if fault == "hangs":
        network.block("n2", "content.get")
    elif fault == "older release":
        del network.handlers["n2", "content.get"]
    elif fault == "other history":
        other = encode(Envelope(CommitFile("/new", 3000, data=bytes(3000)), three.clock.wall_ms()))
        three.machines["n2"].apply(three.machines["n1"].applied_index, 1, [other])
    elif fault == "wrong bytes":
        handler = network.handlers["n2", "content.get"]

        async def garbling(peer: str, payload: memoryview) -> bytes:
            return (await handler(peer, payload)).replace(data, bytes(3000))

        network.handlers["n2", "content.get"] = garbling
    flip(three, ["n1"], data)
    if fault != "hangs":
        network.cut.add(frozenset(("n1", "n3")))
        with pytest.raises(ChunkUnavailable):
            await three.read("n1", "/new")
        network.cut.clear()
    assert await three.read("n1", "/new") == data
    assert [source for _, source in three.leader.repair.damages()] == ["n3"]


@pytest.mark.parametrize("request_", [b"", [{1: 0}, []], [{-1: 5}, []], [dict.fromkeys(range(1, 99), 60_000), []]])
async def test_a_malformed_request_is_rejected(three: Trio, request_: object) -> None:
    with pytest.raises(InvalidRequest):
        await three.network.deliver("n1", "n2", "content.get", msgspec.msgpack.encode(request_))


async def test_an_append_that_copies_damaged_bytes_leaves_equal_states(three: Trio) -> None:
    await three.leader.proposer.propose(Copy("/1", "/copy"))
    await append(three, "/1", b"one way")
    flip(three, ["n1", "n2"], FILES["/1"])
    await append(three, "/copy", b"another way")
    await append(three, "/copy", b", and on")
    assert len({machine.state_hash for machine in three.machines.values()}) == 1
    assert await three.read("n1", "/copy") == FILES["/1"] + b"another way, and on"
    for name in ("n1", "n2"):
        await three.services[name].repair.round()
        assert list(every_row(three.folder / name / "state.db")) == list(every_row(three.folder / "n3" / "state.db"))


async def test_compaction_replaces_damaged_bytes(three: Trio) -> None:
    flip(three, ["n1", "n2"], FILES["/1"])
    small, large = os.urandom(4000), os.urandom(limits.INLINE_BYTES_MAX + 1)
    await append(three, "/1", small)
    await append(three, "/1", large)
    await until(lambda: damaged_on_disk(three, "n2") == 0)
    assert len({machine.state_hash for machine in three.machines.values()}) == 1
    assert await three.read("n2", "/1") == FILES["/1"] + small + large


async def test_a_damaged_patch_is_repaired_for_a_fold_and_named_if_it_is_lost(three: Trio) -> None:
    data, first, second = os.urandom(100_000), os.urandom(2000), os.urandom(2000)
    await three.put("/large", data)

    async def patch(new: bytes) -> None:
        await three.leader.composer.compose(CommitFile("/large", 0), [new, Slice("/large", 2000)], WriteOptions())

    await patch(first)
    flip(three, ["n1"], first)
    await three.leader.folder.fold(three.leader.reader.open("/large").content, 30)
    assert await three.read("n2", "/large") == first + data[2000:]
    await patch(second)
    flip(three, three.names, second)
    assert all(report.damages[-1].what.startswith("/large (file of") for report in await scrub(three))


@pytest.mark.parametrize("how", ["deleted", "truncated", "folder deleted"])
async def test_a_pack_that_disappears_under_a_running_member_is_restored(three: Trio, how: str) -> None:
    files = FILES | {f"/many-{number}": os.urandom(30_000) for number in range(80)}  # several batches
    for path, data in files.items():
        await three.put(path, data)
    pack = three.folder / "n2" / "state.db-packs" / "1.pack"
    os.truncate(pack, 5000) if how == "truncated" else pack.unlink()
    if how == "folder deleted":
        pack.parent.rmdir()
    await three.put("/after", after := os.urandom(3000))
    three.machines["n2"].checkpoint()
    assert await three.read("n2", "/4") == FILES["/4"]
    await three.services["n2"].repair.round()
    assert damaged_on_disk(three, "n2") == 0
    for path, data in (files | {"/after": after}).items():
        assert await three.read("n2", path) == data


async def test_a_pack_that_is_missing_at_the_start_is_restored(tmp_path: Path) -> None:
    (folder := tmp_path / "restarted").mkdir()
    async with trio(folder) as before:
        for path, data in FILES.items():
            await before.put(path, data)
    (folder / "n2" / "state.db-packs" / "1.pack").unlink()
    async with trio(folder) as again:
        assert damaged_on_disk(again, "n2") == len(FILES)
        again.services["n2"].start_scrub()
        await until(lambda: again.services["n2"].repair.repaired == len(FILES))
        assert damaged_on_disk(again, "n2") == 0


async def test_more_damage_than_is_remembered_is_repaired_when_the_peers_return(three: Trio) -> None:
    count = limits.UNREPAIRED_CONTENTS_MAX + 500
    for first in range(0, count, 500):
        files = [CommitFile(f"/f{number}", 256, data=os.urandom(256)) for number in range(first, first + 500)]
        await three.leader.proposer.propose(Transaction([], files))
    (three.folder / "n2" / "state.db-packs" / "1.pack").unlink()
    repair = three.services["n2"].repair
    async with three.without("n2"):
        await repair.scan()
        await repair.round()
    assert repair.unrepaired == limits.UNREPAIRED_CONTENTS_MAX
    three.clock.advance(limits.REPAIR_RETRY_S)
    await repair.round()
    assert (repair.unrepaired, repair.repaired, damaged_on_disk(three, "n2")) == (0, count + len(FILES), 0)


async def test_a_full_disk_delays_the_repair_but_no_read(three: Trio) -> None:
    flip(three, ["n2"], FILES["/1"])
    three.volumes["n2"].free_bytes = 0
    three.spaces["n2"].measure()
    assert await three.read("n2", "/1") == FILES["/1"]
    assert damaged_on_disk(three, "n2") == 1
    three.volumes["n2"].free_bytes = 2**40
    three.spaces["n2"].measure()
    await three.services["n2"].repair.round()
    assert damaged_on_disk(three, "n2") == 0


async def test_a_copy_of_the_database_lacks_only_what_is_lost(three: Trio) -> None:
    flip(three, three.names, FILES["/1"])
    flip(three, ["n1"], FILES["/2"])
    await three.network.deliver("n2", "n1", "snapshot.open", b"")
    with closing(Reader(three.folder / "n1" / "snapshot-out" / "1.db")) as copy:
        assert {path: copy.open(path).data for path in FILES} == FILES | {"/1": None}
        assert len(copy.verify_contents(0)[2]) == 1


async def test_the_only_member_continues_without_the_file(three: Trio) -> None:
    (folder := three.folder / "alone").mkdir()
    async with trio(folder, 1) as one:
        for path, data in FILES.items():
            await one.put(path, data)
        await one.leader.proposer.propose(Copy("/1", "/copy"))
        await append(one, "/1", b"one way")
        flip(one, ["n1"], FILES["/1"])
        await append(one, "/copy", b"another way")
        for path in ("/1", "/copy"):
            with pytest.raises(CorruptData, match=f"{path} is corrupt, and no member"):
                await one.read("n1", path)
        assert await one.read("n1", "/2") == FILES["/2"]
