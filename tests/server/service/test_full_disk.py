"""Members with full disks, on small real file systems and on simulated volumes."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import get_args

import pytest
from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.disk.space import Space
from raftfs.fault_injection.in_memory.fakes import FakeTransport
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.cluster.disk_capacity import FITS_ALWAYS, takes_room
from raftfs.server.service.repair.state_transfer import SnapshotFetcher
from raftfs.server.service.workers import Background
from raftfs.server.state import check_copy
from raftfs.server.state.commands import (
    Append,
    Command,
    CommitFile,
    Copy,
    MakeDirectory,
    PatchFile,
    Remove,
    Rename,
    SetMetadata,
    Transaction,
    Undelete,
    UploadBegin,
)
from tests.server.service.placed_chunks import place
from tests.support.host_resources import fill_disk, not_shown
from tests.support.three_services import Trio, trio, until

BIG = b"a" + os.urandom(limits.CHUNK_BYTES - 1) + b"z"  # shares no chunk with its own reversal
GIB = 1024**3


@contextmanager
def small_disks(*places: Path, size: str = "1m") -> Iterator[None]:
    mounted = []
    try:
        for where in places:
            where.mkdir(parents=True)
            done = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", f"size={size}", "raftfs-test", str(where)],
                capture_output=True, text=True,
            )  # fmt: skip
            if done.returncode:
                not_shown(f"full disks; this user may not mount a tmpfs: {done.stderr.strip()}")
            mounted.append(where)
        yield
    finally:
        for where in mounted:
            subprocess.run(["umount", str(where)], check=True)


def enlarge(disk: Path) -> None:
    subprocess.run(["mount", "-o", "remount,size=64m", str(disk)], check=True)


@asynccontextmanager
async def with_full_disks(folder: Path, full: set[str]) -> AsyncIterator[Trio]:
    with small_disks(*[folder / name / "chunks" for name in full]):
        async with trio(folder, request_deadline_s=60) as three:
            yield three


async def test_a_full_leader_says_that_another_one_takes_over(tmp_path: Path) -> None:
    async with with_full_disks(tmp_path, {"n1"}) as three:
        with pytest.raises(errors.Unavailable, match="transferred to a member with free space") as caught:
            await three.put("/f", BIG)
        assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.Unavailable, match="transferred to a member with free space"):
            await three.put("/small", b"fits")


async def test_a_full_follower_is_survived(tmp_path: Path) -> None:
    async with with_full_disks(tmp_path, {"n3"}) as three:
        await three.put("/f", BIG)
        assert await three.read("n2", "/f") == BIG
        assert await three.read("n3", "/f") == BIG  # fetched, although it cannot be stored


async def test_small_contents_that_come_together_meet_full_disks(tmp_path: Path) -> None:
    contents = [os.urandom(200_000) for _ in range(10)]
    name = "a-name-that-nobody-can-guess"
    for number, full in enumerate(({"n3"}, {"n1"}, {"n2", "n3"})):
        (tmp_path / str(number)).mkdir()
        async with with_full_disks(tmp_path / str(number), full) as three:
            held = three.leader.uploads.stage_many(name, "/f", contents, WriteOptions())
            if full == {"n3"}:
                await held
                assert three.digests("n1") == three.digests("n2")
                continue
            with pytest.raises(errors.Unavailable if full == {"n1"} else errors.StorageFull) as caught:
                await held
            assert caught.value.outcome == "not_applied"


async def test_a_full_majority_refuses(tmp_path: Path) -> None:
    async with with_full_disks(tmp_path, {"n2", "n3"}) as three:
        with pytest.raises(errors.StorageFull, match="out of disk space: n2, n3") as caught:
            await three.put("/f", BIG)
        assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.NotFound):
            await three.leader.files.stat("/f", ReadOptions())


async def test_a_full_follower_knows_what_it_lacks_and_fetches_it_when_there_is_room(tmp_path: Path) -> None:
    async with with_full_disks(tmp_path, {"n3"}) as three:
        await three.put("/f", BIG)
        three.log.catch_up("n3")
        for _ in range(3):
            await three.services["n3"].backfill.round()
            assert three.missing("n3")
        enlarge(tmp_path / "n3" / "chunks")
        await three.services["n3"].capacity.round()
        await three.services["n3"].backfill.round()
        assert three.missing("n3") == 0
        assert three.digests("n3") == three.digests("n1")


# The cluster's reaction to full disks, on simulated volumes.


def fill(three: Trio, *names: str) -> None:
    """Leave 100 MiB free, which is less than the reserve."""
    for name in names:
        three.volumes[name].free_bytes = 100 * 2**20
        three.spaces[name].measure()


def clear(three: Trio, *names: str) -> None:
    for name in names:
        three.volumes[name].free_bytes = 10 * GIB
        three.spaces[name].measure()


async def look(three: Trio) -> None:
    for service in three.services.values():
        await service.capacity.round()


async def test_one_full_member_is_no_obstacle_and_does_not_lead(tmp_path: Path) -> None:
    async with trio(tmp_path) as three:
        await three.put("/before", BIG)
        fill(three, "n1")
        with pytest.raises(errors.Unavailable, match="the leader n1 is full") as caught:
            await three.put("/f", b"small")
        assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.Unavailable, match="the leader n1 is full"):
            await three.put("/f", BIG)
        await look(three)
        assert three.log.leader in ("n2", "n3")
        await three.put("/f", b"small")
        await three.put("/g", BIG[::-1])
        assert await three.read("n1", "/f") == b"small", "it applies what the others write"
        assert await three.read("n1", "/g") == BIG[::-1], "fetched, as it is not kept"
        fetched = three.services["n1"].replicas.counters.fetched
        await three.backfill("n1")
        assert three.services["n1"].replicas.counters.fetched == fetched, "what could not be kept is not asked for"
        status = await three.leader.cluster.status()
        assert {member.id: member.full for member in status.members} == {"n1": True, "n2": False, "n3": False}
        assert status.members[0].missing_chunks == 2
        clear(three, "n1")
        await three.backfill("n1")
        assert three.digests("n1") == three.digests("n2")


@pytest.mark.parametrize("full", [{"n2", "n3"}, {"n1", "n2", "n3"}])
async def test_a_full_majority_takes_no_new_bytes_and_deletes(tmp_path: Path, full: set[str]) -> None:
    async with trio(tmp_path) as three:
        await three.put("/old", BIG)
        await three.put("/small", b"small")
        fill(three, *full)
        await look(three)
        assert three.log.leader == "n1"
        for body in (b"small", BIG[::-1]):
            with pytest.raises(errors.StorageFull, match=r"Delete unneeded files .* or enlarge the disk") as caught:
                await three.put("/new", body)
            assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.StorageFull):
            await three.leader.proposer.propose(MakeDirectory("/d"))
        assert await three.read("n3", "/old") == BIG
        await three.leader.proposer.propose(Remove("/old"))
        with pytest.raises(errors.NotFound):
            await three.read("n3", "/old")
        clear(three, *full)
        await look(three)
        await three.put("/new", b"small")
        await three.put("/new", BIG)


@pytest.mark.parametrize("placed", [False, True])
async def test_a_full_member_takes_small_files_on_half_of_its_reserve_while_another_one_is_away(
    tmp_path: Path, placed: bool
) -> None:
    async with trio(tmp_path) as three:
        if placed:
            await place(three, "n1 n3", "n1 n3", copies=2)
        space = three.spaces["n2"]
        space.reserve_bytes = 150 * 2**20  # configured, and far below the default for such a disk
        fill(three, "n2")
        three.network.down.add("n3")
        for _ in range(limits.SPACE_SILENCES_MAX):
            await look(three)
        await three.put("/f", b"small")
        await three.leader.proposer.propose(MakeDirectory("/d"))
        with pytest.raises(errors.StorageFull, match="n2 are full, and n3 cannot be reached"):
            await three.leader.proposer.propose(UploadBegin("/large", 60_000))
        three.volumes["n2"].free_bytes = space.reserve_bytes // 2 - 1
        for _ in range(2):
            await look(three)
        with pytest.raises(errors.StorageFull, match="n2 are full, and n3 cannot be reached"):
            await three.put("/f", b"small")
        await three.leader.proposer.propose(Remove("/f"))
        three.network.down.clear()
        await look(three)
        await three.put("/f", b"small")


async def test_a_member_that_is_behind_gets_its_snapshot_on_the_reserve(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The member cannot catch up otherwise. Failed transfers leave no files on its disk or on a full leader's."""
    disk, mib = tmp_path / "behind", 2**20
    with small_disks(disk, size="24m"):
        async with trio(tmp_path) as three:
            three.log.slow.add("n2")
            for number in range(100):
                await three.put(f"/f{number}", os.urandom(limits.INLINE_BYTES_MAX))
            space = Space(disk, 16 * mib)
            space.measure()
            fill_disk(disk)
            background, context = Background(), three.services["n2"].context
            config = replace(context.config, data_dir=disk)
            fetcher = SnapshotFetcher(replace(context, config=config, space=space, background=background))
            fetcher.behind("n1")
            await asyncio.wait_for(fetcher.ready.wait(), 60)
            assert check_copy(disk / "snapshot" / "incoming.db").index == len(three.log.entries)
            shutil.rmtree(disk / "snapshot")

            fetcher.ready.clear()
            fill_disk(disk)
            while space.release():
                fill_disk(disk)
            await background.close()
            fetcher.behind("n1")
            await until(lambda: "could not fetch a state snapshot from n1" in caplog.text)
            assert not (disk / "snapshot").exists()
            await background.close()

            fill(three, "n1")
            with pytest.raises(errors.StorageFull):
                await FakeTransport(three.network, "n2").request("n1", "snapshot.open", b"", timeout_s=60)
            assert not (tmp_path / "n1" / "snapshot-out").exists()
            assert three.leader._source._consensus.retained_index is None, "or its log would grow for nobody"


async def test_an_upload_whose_bytes_are_there_is_finished_on_a_full_cluster(tmp_path: Path) -> None:
    async with trio(tmp_path) as three:
        whole = asyncio.Event()

        async def body() -> AsyncIterator[bytes]:
            yield BIG[: limits.CHUNK_BYTES]
            await whole.wait()

        writing = asyncio.create_task(three.put("/f", body()))
        await until(lambda: len(three.digests("n1")) == 1)
        fill(three, "n1", "n2", "n3")
        await look(three)
        whole.set()
        await writing
        assert await three.read("n2", "/f") == BIG[: limits.CHUNK_BYTES]
        with pytest.raises(errors.StorageFull):
            await three.put("/g", b"small")


def test_every_command_is_known_to_need_room_or_not() -> None:
    """A new command is rejected on full disks unless it is in ALLOWED_WHEN_FULL. Decide, and record it here."""
    needing = {MakeDirectory, Rename, Copy, SetMetadata, UploadBegin, CommitFile, Append, Undelete, Transaction}
    needing.add(PatchFile)
    assert needing | set(FITS_ALWAYS) == set(get_args(Command))
    assert takes_room(CommitFile("/f", 1, data=b"1"))
    assert not takes_room(CommitFile("/f", 1, upload=1)), "its bytes have found their place"
    assert takes_room(Transaction([], [Remove("/f"), MakeDirectory("/d")]))
    assert not takes_room(Transaction([], [Remove("/f")]))
