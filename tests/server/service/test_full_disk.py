"""Members with full disks, on small real file systems and on simulated volumes."""

import asyncio
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.common.disk.space import Space
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.cluster.disk_capacity import SPACE_SILENCES_MAX, needs_free_space
from raftfs.server.service.repair.log_retention import LogRetention
from raftfs.server.service.repair.state_transfer import StateSnapshotFetcher
from raftfs.server.service.workers import BackgroundTasks
from raftfs.server.state import verify_database_copy
from raftfs.server.state.commands import (
    CommitFile,
    MakeDirectory,
    Remove,
    Transaction,
    Undelete,
    UploadBegin,
)
from tests.fault_injection.in_memory.fakes import FakeTransport
from tests.server.service.disk_space import BIG, make_disks_full, poll_free_space
from tests.server.service.placed_chunks import set_placement
from tests.support.host_resources import fill_disk, skip_unsupported
from tests.support.three_services import FakeCluster, fake_cluster, until

GIB = 1024**3


@contextmanager
def small_disks(*mount_points: Path, size: str = "1m") -> Iterator[None]:
    mounted = []
    try:
        for where in mount_points:
            where.mkdir(parents=True)
            done = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", f"size={size}", "raftfs-test", str(where)],
                capture_output=True,
                text=True,
            )
            if done.returncode:
                skip_unsupported(f"full disks; this user may not mount a tmpfs: {done.stderr.strip()}")
            mounted.append(where)
        yield
    finally:
        for where in mounted:
            subprocess.run(["umount", str(where)], check=True)


def enlarge(disk: Path) -> None:
    subprocess.run(["mount", "-o", "remount,size=64m", str(disk)], check=True)


@asynccontextmanager
async def cluster_with_full_disks(folder: Path, full: set[str]) -> AsyncIterator[FakeCluster]:
    with small_disks(*[folder / name / "chunks" for name in full]):
        async with fake_cluster(folder, request_deadline_s=60) as three:
            yield three


async def test_full_leader_reports_that_leadership_is_being_transferred(tmp_path: Path) -> None:
    async with cluster_with_full_disks(tmp_path, {"n1"}) as three:
        with pytest.raises(errors.Unavailable, match="transferred to a member with free space") as caught:
            await three.put("/f", BIG)
        assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.Unavailable, match="transferred to a member with free space"):
            await three.put("/small", b"fits")


async def test_write_succeeds_with_one_full_follower(tmp_path: Path) -> None:
    async with cluster_with_full_disks(tmp_path, {"n3"}) as three:
        await three.put("/f", BIG)
        assert await three.read("n2", "/f") == BIG
        assert await three.read("n3", "/f") == BIG  # fetched, although it cannot be stored


async def test_batch_of_small_contents_tolerates_only_one_full_follower(tmp_path: Path) -> None:
    contents = [os.urandom(200_000) for _ in range(10)]
    name = "a-name-that-nobody-can-guess"
    for number, full in enumerate(({"n3"}, {"n1"}, {"n2", "n3"})):
        (tmp_path / str(number)).mkdir()
        async with cluster_with_full_disks(tmp_path / str(number), full) as three:
            held = three.leader.uploads.stage_many(name, "/f", contents, WriteOptions())
            if full == {"n3"}:
                await held
                assert three.digests("n1") == three.digests("n2")
                continue
            with pytest.raises(errors.Unavailable if full == {"n1"} else errors.StorageFull) as caught:
                await held
            assert caught.value.outcome == "not_applied"


async def test_write_is_rejected_when_a_majority_is_full(tmp_path: Path) -> None:
    async with cluster_with_full_disks(tmp_path, {"n2", "n3"}) as three:
        with pytest.raises(errors.StorageFull, match="out of disk space: n2, n3") as caught:
            await three.put("/f", BIG)
        assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.NotFound):
            await three.leader.files.stat("/f", ReadOptions())


async def test_full_follower_tracks_missing_chunks_and_fetches_them_once_it_has_space(tmp_path: Path) -> None:
    async with cluster_with_full_disks(tmp_path, {"n3"}) as three:
        await three.put("/f", BIG)
        three.log.catch_up("n3")
        for _ in range(3):
            await three.services["n3"].backfill.run_round()
            assert three.missing_chunks("n3")
        enlarge(tmp_path / "n3" / "chunks")
        await three.services["n3"].capacity.run_round()
        await three.services["n3"].backfill.run_round()
        assert three.missing_chunks("n3") == 0
        assert three.digests("n3") == three.digests("n1")


# The cluster's reaction to full disks, on simulated volumes.


def free_disks(three: FakeCluster, *names: str) -> None:
    for name in names:
        three.volumes[name].free_bytes = 10 * GIB
        three.spaces[name].measure()


async def test_one_full_member_gives_up_leadership_and_does_not_block_writes(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        await three.put("/before", BIG)
        make_disks_full(three, "n1")
        with pytest.raises(errors.Unavailable, match="the leader n1 is full") as caught:
            await three.put("/f", b"small")
        assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.Unavailable, match="the leader n1 is full"):
            await three.put("/f", BIG)
        await poll_free_space(three)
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
        free_disks(three, "n1")
        await three.backfill("n1")
        assert three.digests("n1") == three.digests("n2")


@pytest.mark.parametrize("full", [{"n2", "n3"}, {"n1", "n2", "n3"}])
async def test_full_majority_rejects_new_data_but_allows_deletion(tmp_path: Path, full: set[str]) -> None:
    async with fake_cluster(tmp_path) as three:
        await three.put("/old", BIG)
        await three.put("/small", b"small")
        make_disks_full(three, *full)
        await poll_free_space(three)
        assert three.log.leader == "n1"
        for body in (b"small", BIG[::-1]):
            with pytest.raises(errors.StorageFull, match=r"raftfs cluster capacity.* or enlarge the disk") as caught:
                await three.put("/new", body)
            assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.StorageFull):
            await three.leader.proposer.propose(MakeDirectory("/d"))
        assert await three.read("n3", "/old") == BIG
        await three.leader.proposer.propose(Remove("/old"))
        with pytest.raises(errors.NotFound):
            await three.read("n3", "/old")
        free_disks(three, *full)
        await poll_free_space(three)
        await three.put("/new", b"small")
        await three.put("/new", BIG)


async def test_old_versions_are_restored_on_full_disks_until_half_of_the_reserve_is_used(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        propose = three.leader.proposer.propose
        good = (await propose(CommitFile("/f", 4, data=b"good"))).revision
        await three.put("/f", b"encrypted")
        for space in three.spaces.values():
            space.reserve_bytes = 150 * 2**20
        make_disks_full(three, *three.spaces)
        await poll_free_space(three)
        revert = Undelete("/f", good, replace=True)
        await propose(revert)
        assert await three.read("n2", "/f") == b"good"
        with pytest.raises(errors.StorageFull):
            await propose(Transaction([], [revert, CommitFile("/new", 1, data=b"1")]))
        for name, space in three.spaces.items():
            three.volumes[name].free_bytes = space.reserve_bytes // 2 - 1
        for _ in range(2):
            await poll_free_space(three)
        with pytest.raises(errors.StorageFull):
            await propose(revert)


async def test_member_that_needs_a_state_snapshot_does_not_stand_in_for_a_full_one(tmp_path: Path) -> None:
    """Otherwise the full member has to acknowledge each write, and uses up the reserve that deletions need."""
    async with fake_cluster(tmp_path) as three:
        three.log.slow.add("n3")
        await three.put("/f", b"small")
        make_disks_full(three, "n2")
        await poll_free_space(three)
        await three.put("/g", b"n3 can still catch up from the log")
        three.log.compacted_index = len(three.log.entries)
        await poll_free_space(three)
        with pytest.raises(errors.StorageFull, match="n2 are full, and n3 cannot catch up without a state snapshot"):
            await three.put("/h", b"small")
        three.log.catch_up("n3")
        await poll_free_space(three)
        await three.put("/h", b"small")


async def test_small_files_wait_while_only_a_silent_member_can_stand_in_for_a_full_one(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        make_disks_full(three, "n2")
        three.network.down.add("n3")
        await poll_free_space(three)
        with pytest.raises(errors.Overloaded, match="report their free space"):
            await three.put("/f", b"small")
        three.network.down.clear()
        await poll_free_space(three)
        await three.put("/f", b"small")


async def test_space_that_a_lagging_member_needs_to_catch_up_does_not_count_as_free(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        three.spaces["n3"].reserve_bytes = 2**20
        three.volumes["n3"].free_bytes = 2**20 + limits.CHUNK_BYTES
        three.spaces["n3"].measure()
        make_disks_full(three, "n2")
        await poll_free_space(three)
        three.log.slow.add("n3")
        for number in range(100):
            await three.put(f"/{number}", os.urandom(30_000))
        await poll_free_space(three)
        assert not three.spaces["n3"].full
        with pytest.raises(errors.StorageFull, match="n2, n3 are full"):
            await three.put("/more", b"small")


async def test_small_files_wait_for_a_slow_poll_before_they_can_exhaust_a_reserve(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        for name in ("n2", "n3"):
            three.spaces[name].reserve_bytes = 2**20
            three.volumes[name].free_bytes, three.volumes[name].total_bytes = 6 * 2**20, 20 * 2**20
            three.spaces[name].measure()
        await poll_free_space(three)
        three.network.block("n3", "status")
        write, accepted_bytes = CommitFile("/f", size=30_000, data=bytes(30_000)), 0
        with pytest.raises(errors.Overloaded, match="report their free space"):  # noqa: PT012
            while accepted_bytes < 6 * 2**20:
                three.leader.capacity.require_space_for(write)
                accepted_bytes += write.size
        assert 2 * 2**20 < accepted_bytes < 3 * 2**20, "each byte is stored in the log and in the state"
        await three.leader.proposer.propose(MakeDirectory("/d"))
        three.network.unblock("n3", "status")
        await poll_free_space(three)
        await three.put("/f", bytes(30_000))


@pytest.mark.parametrize("placed", [False, True])
async def test_full_member_uses_half_its_reserve_for_small_files_while_another_is_down(
    tmp_path: Path, placed: bool
) -> None:
    async with fake_cluster(tmp_path) as three:
        if placed:
            await set_placement(three, "n1 n3", "n1 n3", copies=2)
        space = three.spaces["n2"]
        space.reserve_bytes = 150 * 2**20  # configured, and far below the default for such a disk
        make_disks_full(three, "n2")
        three.network.down.add("n3")
        for _ in range(SPACE_SILENCES_MAX):
            await poll_free_space(three)
        await three.put("/f", b"small")
        await three.leader.proposer.propose(MakeDirectory("/d"))
        with pytest.raises(errors.StorageFull, match="n2 are full, and n3 cannot be reached"):
            await three.leader.proposer.propose(UploadBegin("/large", 60_000))
        three.volumes["n2"].free_bytes = space.reserve_bytes // 2 - 1
        for _ in range(2):
            await poll_free_space(three)
        with pytest.raises(errors.StorageFull, match="n2 are full, and n3 cannot be reached"):
            await three.put("/f", b"small")
        await three.leader.proposer.propose(Remove("/f"))
        three.network.down.clear()
        await poll_free_space(three)
        await three.put("/f", b"small")


async def test_lagging_member_uses_its_reserve_for_a_state_snapshot(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The member cannot catch up otherwise. Failed transfers leave no files on its disk or on a full leader's."""
    disk, mib = tmp_path / "behind", 2**20
    with small_disks(disk, size="24m"):
        async with fake_cluster(tmp_path) as three:
            three.log.slow.add("n2")
            for number in range(100):
                await three.put(f"/f{number}", os.urandom(limits.INLINE_BYTES_MAX))
            space = Space(disk, 16 * mib)
            space.measure()
            fill_disk(disk)
            background, context = BackgroundTasks(), three.services["n2"].context
            config = context.config.model_copy(update={"data_dir": disk})
            context = replace(context, config=config, space=space, background=background)
            retention = LogRetention(context, three.services["n2"].cluster)
            fetcher = StateSnapshotFetcher(context, retention)
            fetcher.start_catch_up("n1")
            await asyncio.wait_for(fetcher.restart_needed.wait(), 60)
            assert verify_database_copy(disk / "snapshot" / "incoming.db").index == len(three.log.entries)
            shutil.rmtree(disk / "snapshot")

            fetcher = StateSnapshotFetcher(context, retention)
            fill_disk(disk)
            while space.try_release_reserve_piece():
                fill_disk(disk)
            await background.close()
            fetcher.start_catch_up("n1")
            await until(lambda: "could not fetch a state snapshot from n1" in caplog.text)
            assert not (disk / "snapshot").exists()
            await background.close()

            make_disks_full(three, "n1")
            with pytest.raises(errors.StorageFull):
                await FakeTransport(three.network, "n2").request("n1", "snapshot.open", b"", timeout_s=60)
            assert not (tmp_path / "n1" / "snapshot-out").exists()
            assert three.leader.context.consensus.retention.retained_index is None, "or its log would grow for nobody"


async def test_fully_received_upload_is_committed_on_a_full_cluster(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        whole = asyncio.Event()

        async def body() -> AsyncIterator[bytes]:
            yield BIG[: limits.CHUNK_BYTES]
            await whole.wait()

        writing = asyncio.create_task(three.put("/f", body()))
        await until(lambda: len(three.digests("n1")) == 1)
        make_disks_full(three, "n1", "n2", "n3")
        await poll_free_space(three)
        whole.set()
        await writing
        assert await three.read("n2", "/f") == BIG[: limits.CHUNK_BYTES]
        with pytest.raises(errors.StorageFull):
            await three.put("/g", b"small")


def test_need_for_space_depends_on_the_data_and_on_the_operations() -> None:
    assert needs_free_space(CommitFile("/f", 1, data=b"1"))
    assert not needs_free_space(CommitFile("/f", 1, upload=1)), "its bytes have found their place"
    assert needs_free_space(Transaction([], [Remove("/f"), MakeDirectory("/d")]))
    assert not needs_free_space(Transaction([], [Remove("/f")]))


async def test_full_single_node_gives_its_advice_once(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, count=1) as one:
        make_disks_full(one, "n1")
        with pytest.raises(errors.StorageFull) as caught:
            await one.leader.proposer.propose(MakeDirectory("/d"))
        assert caught.value.detail.count("raftfs cluster capacity") == 1
