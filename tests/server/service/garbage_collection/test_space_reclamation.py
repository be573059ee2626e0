"""Each member reclaims space as it needs to, even when it can no longer apply the log."""

import asyncio
import os
from pathlib import Path

import pytest

from raftfs import errors, limits
from raftfs.server.service import WriteOptions
from raftfs.server.service.cluster.disk_capacity import SPACE_POLL_DISK_PARTS
from raftfs.server.service.read_holds import Claim
from raftfs.server.service.repair.state_snapshot_installation import install_state_snapshot
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import ReadHold, SetSettings
from raftfs.server.state.reads.contents import verify_packed_contents
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.server.service.disk_space import BIG, make_disks_full, pack_bytes, poll_free_space, set_free_space
from tests.server.service.repair.journals import build_journal
from tests.support.three_services import GRACE_S, FakeCluster, fake_cluster, until

SIZE = limits.INLINE_BYTES_MAX


async def remove(three: FakeCluster, *paths: str) -> None:
    for path in paths:
        await three.leader.files.remove(path, kind="any", recursive=False, if_match=None, write=WriteOptions())


async def prune(three: FakeCluster) -> None:
    await three.leader.proposer.propose(SetSettings({"history_age_s": 0}))
    three.clock.advance(1)
    await three.leader.retention.prune_history()


async def test_full_follower_repacks_without_a_log_entry(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        for number in range(20):
            await three.put(f"/{number}", bytes([number]) * SIZE)
        await remove(three, "/0", "/5", "/10", "/15")
        await prune(three)
        make_disks_full(three, "n3")
        entries = len(three.log.entries)
        for service in three.services.values():
            await service.reclaimer.run_round()
        assert [pack_bytes(three, name) // SIZE for name in three.names] == [20, 20, 16]
        assert len(three.log.entries) == entries
        assert await three.read("n3", "/19") == bytes([19]) * SIZE


async def test_last_part_of_the_reserve_is_used_only_for_pruning(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        for name in "abc":
            await three.put(f"/{name}", b"x")
        set_free_space(three, 2**20, "n3")
        await poll_free_space(three)
        await remove(three, "/a")
        set_free_space(three, 2**20, "n2")
        await poll_free_space(three)
        with pytest.raises(errors.StorageFull, match=r"reserved disk space on n2, n3 .* history_age_s=0") as rejected:
            await remove(three, "/b")
        assert rejected.value.outcome == "not_applied"
        await three.leader.proposer.propose(SetSettings({"history_age_s": 0}))
        with pytest.raises(errors.Overloaded):
            await remove(three, "/b")
        await three.leader.retention.prune_if_disk_full(three.leader.capacity)
        await remove(three, "/b")


async def test_burst_of_small_files_makes_the_leader_poll_free_space(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        for name in ("n2", "n3"):
            three.spaces[name].reserve_bytes = 2**20
            three.volumes[name].free_bytes = three.volumes[name].total_bytes = 20 * 2**20
            three.spaces[name].measure()
        await poll_free_space(three)
        for name in ("n2", "n3"):
            three.volumes[name].free_bytes = 0  # since its last periodic measurement
        for number in range(20 * 2**20 // SPACE_POLL_DISK_PARTS // SIZE + 1):
            await three.put(f"/{number}", bytes(SIZE))
        await until(lambda: three.leader.capacity.has_full_member)
        with pytest.raises(errors.StorageFull):
            await three.put("/more", bytes(SIZE))


async def test_download_does_not_block_pruning_while_a_majority_is_full(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        old, _ = await three.put("/f", b"old")
        await three.put("/f", b"new")
        with three.leader.files.holds.holding(Claim(ReadHold("/", old.revision), True, "", "download")):
            make_disks_full(three, "n3")
            await prune(three)
            assert three.leader.reader.run_query(load_read_holds)
            make_disks_full(three, "n2")
            await prune(three)
            assert not three.leader.reader.run_query(load_read_holds)


async def test_member_that_cannot_apply_the_log_collects_chunks_using_the_leaders_state(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        await three.put("/kept", BIG)
        await three.backfill("n3")
        kept = three.digests("n3")
        await three.put("/deleted", BIG[::-1])
        await three.backfill("n3")
        everything = three.digests("n3")
        make_disks_full(three, "n3")
        three.log.slow.add("n3")
        await remove(three, "/deleted")
        await prune(three)
        for _ in range(3):
            await three.services["n3"].remote_collector.run_round()
        assert three.digests("n3") == everything > kept, "the grace period holds"
        three.clock.advance(GRACE_S + 1)
        await three.services["n3"].remote_collector.run_round()
        assert three.digests("n3") == kept


async def test_member_without_a_reserve_evicts_its_packs_for_a_smaller_state_snapshot(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        files = {f"/{number}": os.urandom(SIZE) for number in range(60)}
        for path, data in files.items():
            await three.put(path, data)
        stuck, space = three.services["n3"], three.spaces["n3"]
        space.reserve_bytes = 256 * 1024
        set_free_space(three, 0, "n3")
        assert not space.try_release_reserve_piece()
        three.log.slow.add("n3")
        await three.put("/later", b"later")
        await stuck.snapshot_fetcher.run_round()
        assert not three.network.requests["n1", "snapshot.open"], "the leader's state is no smaller yet"

        await remove(three, *[*files][20:])
        await prune(three)
        async with three.member_down("n2"):
            await stuck.snapshot_fetcher.run_round()
            await asyncio.sleep(0)
            assert not three.network.requests["n1", "snapshot.open"], "only the leader would have the files"
        assert pack_bytes(three, "n3") >= 60 * SIZE
        await stuck.snapshot_fetcher.run_round()
        await asyncio.wait_for(stuck.snapshot_fetcher.restart_needed.wait(), 60)
        assert pack_bytes(three, "n3") == 0
        index = len(three.log.entries)
    build_journal(tmp_path / "n3", 1)
    assert install_state_snapshot(tmp_path / "n3")
    machine = StateMachine(tmp_path / "n3" / "state.db")
    reader = Reader(tmp_path / "n3" / "state.db")
    assert machine.applied_index == index
    assert reader.run_query(stat_path, "/later") is not None
    assert reader.run_query(verify_packed_contents, 0)[2] == []
    reader.close()
    machine.close()
