"""The leader's passes of lifecycle rules, on three services with a manual clock."""

import os
from pathlib import Path
from typing import Any

from raftfs import limits
from raftfs.limits import HISTORY_READ_S
from raftfs.server.service import WriteOptions
from raftfs.server.service.read_holds import Claim
from raftfs.server.state.commands import CommitFile, ReadHold, SetLifecycle, Transaction
from raftfs.server.state.lifecycle.scan import LIFECYCLE_PAGE_FILES_MAX
from raftfs.server.state.lifecycle.table import load_lifecycle, longest_overdue_ms
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.reads.listings import list_entries
from tests.server.service.disk_space import make_disks_full, pack_bytes, poll_free_space, set_free_space
from tests.support.three_services import FakeCluster, fake_cluster

SIZE = limits.INLINE_BYTES_MAX


async def set_rule(three: FakeCluster, **fields: Any) -> None:
    await three.leader.proposer.propose(SetLifecycle("/logs", [LifecycleRule("r", **fields)]))


async def run_after(three: FakeCluster, seconds: float) -> None:
    three.clock.advance(seconds)
    for service in three.services.values():
        await service.lifecycle.run_round()


def totals(three: FakeCluster) -> PassTotals | None:
    return three.leader.reader.run_query(load_lifecycle, "/logs").totals


def overdue_ms(three: FakeCluster) -> list[int]:
    now_ms = three.leader.context.consensus.clocks.time_ms()
    return [service.reader.run_query(longest_overdue_ms, now_ms) for service in three.services.values()]


async def test_full_disks_get_their_chunks_and_packs_back(three: FakeCluster) -> None:
    for directory in ("expires", "deleted/by/the/application"):
        await three.put(f"/logs/{directory}/large", os.urandom(3 * SIZE), parents=True)
        for number in range(10):
            await three.put(f"/logs/{directory}/{number}", os.urandom(SIZE))
    await three.leader.files.remove("/logs/deleted", kind="any", recursive=True, if_match=None, write=WriteOptions())
    assert (len(three.digests("n1")), pack_bytes(three, "n1") // SIZE) == (2, 20)
    make_disks_full(three, *three.names)
    await poll_free_space(three)
    await set_rule(three, expire_s=60, noncurrent_s=10)
    await run_after(three, 61)
    assert totals(three) == PassTotals(11, 13 * SIZE, 11, 13 * SIZE)
    await run_after(three, HISTORY_READ_S)
    await three.leader.retention.prune_history()
    await three.collect_garbage()
    for name, service in three.services.items():
        await service.reclaimer.run_round()
        assert (three.digests(name), pack_bytes(three, name) // SIZE) == (set(), 0)


async def test_versions_are_deleted_even_if_the_reserve_is_too_low_to_expire_files(three: FakeCluster) -> None:
    for _ in range(2):
        await three.put("/logs/a", b"x", parents=True)
    await set_rule(three, expire_s=5, noncurrent_s=5)
    set_free_space(three, 2**20, "n2", "n3")
    await poll_free_space(three)
    await run_after(three, 60)
    assert [one.until for one in three.leader.reader.run_query(list_path_history, "/logs/a", limit=9).entries] == [None]
    assert all(overdue_ms(three))
    set_free_space(three, 2**36, "n2", "n3")
    await poll_free_space(three)
    await run_after(three, 60)
    assert (totals(three), overdue_ms(three)) == (PassTotals(1, 1, 1, 1), [0, 0, 0])


async def test_new_leader_takes_over_an_overdue_pass_of_several_pages(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        count = LIFECYCLE_PAGE_FILES_MAX + 100
        files = [CommitFile(f"/logs/{n % 3}/{n % 2}-{n}", 0, data=b"", parents=True) for n in range(count)]
        for part in (files[:600], files[600:]):
            await three.leader.proposer.propose(Transaction([], list(part)))
        rules = [LifecycleRule(prefix, prefix=prefix, expire_s=5) for prefix in ("0/", "1", "1/0", "2/0-", "2/1-")]
        await three.leader.proposer.propose(SetLifecycle("/logs", rules))
        three.clock.advance(60)
        three.log.set_leader("n2")
        assert all(overdue_ms(three))
        await run_after(three, 0)
        assert (totals(three), overdue_ms(three)) == (PassTotals(files=count), [0, 0, 0])
        assert three.leader.reader.run_query(list_entries, "/logs", limit=9).entries == []


async def test_running_download_keeps_its_version(three: FakeCluster) -> None:
    old, _ = await three.put("/logs/a", b"old", parents=True)
    await three.put("/logs/a", b"new")
    await set_rule(three, noncurrent_s=5)
    with three.services["n3"].files.holds.holding(Claim(ReadHold("/", old.revision), True, "", "download")):
        await run_after(three, 10)
        assert totals(three) == PassTotals()
    await three.leader.retention.prune_history()
    await run_after(three, 10)
    assert totals(three) == PassTotals(versions=1, version_bytes=3)
