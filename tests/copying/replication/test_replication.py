"""Replication to a standby, whose readers always see the source revision that its marker names."""

import asyncio
import datetime
import random
from contextlib import suppress

import aiohttp
import pytest

from raftfs import errors, limits
from raftfs.client import Slice, Transaction
from raftfs.copying.replication import Lag, ScheduledRateLimit, follow, forget_target, measure_lag, promote, read_status
from tests.copying.replication.standby_checker import (
    EXPECTED_ERRORS,
    add_random_operation,
    catch_up,
    changes_since,
    read_tree,
    replicating,
    wait_for_status,
)

CHUNK = limits.CHUNK_BYTES


@pytest.mark.sample(1)
@pytest.mark.parametrize("tops", [("/",), ("/a/a", "/b")])
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(2, 40))])
async def test_standby_matches_the_source_at_every_marker_under_random_changes(sites, tops, seed, caplog):
    source, rng = sites[0], random.Random(seed)
    if seed % 2:  # several versions of a file then share a batch
        await sites[1].admin.cluster.set_settings({"history_versions": 1})

    async def change(times: int, pause_s: float) -> None:
        for _ in range(times):
            txn = Transaction()
            for _ in range(rng.choice([1, 1, 1, 2, 4])):
                add_random_operation(txn, rng)
            with suppress(*EXPECTED_ERRORS):
                await (source._commit(txn) if rng.random() < 0.93 else source.trash.restore(rng.choice(["/a", "/b/a"])))
            await asyncio.sleep(pause_s * rng.random())

    for pause_s in (0.02, 0.0):
        await change(60, 0)  # while no replicator runs
        async with replicating(sites, tops, without=["settings"]):
            await change(50, pause_s)
            for root in ("/a", "/a/a"):  # ``replicating`` needs directories at these paths
                with suppress(errors.NotFound, errors.IsADirectory, errors.NotADirectory):
                    await source.remove(root)
    assert "comparing the trees" not in caplog.text, "which would hide a change that was made wrongly"


async def test_renames_and_copies_are_replicated_as_such_and_removals_can_be_undone(sites):
    source, target = sites
    await catch_up(sites)
    await source.write("/d/f", b"text", parents=True)
    await source.rename("/d/f", "/d/g")
    await source.rename("/d", "/e")
    await source.copy("/e", "/f")
    await source.remove("/e", recursive=True)
    await source.write("/brief", b"came and went")
    await source.remove("/brief")
    await catch_up(sites)
    assert await changes_since(target, 0) == await changes_since(source, 0)
    await promote(target)
    for path in ("/e", "/brief"):
        await target.trash.restore(path)
    assert [await target.read(path) for path in ("/e/g", "/brief")] == [b"text", b"came and went"]


async def test_versions_keep_their_timestamps_and_small_changes_are_batched(sites):
    source, target = sites
    await target.admin.cluster.set_settings({"history_versions": 3})
    await catch_up(sites, without=["settings"])
    for number in range(30):
        await source.write(f"/other{number}", b"x")
        await source.write("/f", b"%d" % number)
    await source.set_metadata("/other0", {"label": "new"})
    before = (await read_status(target)).version
    await catch_up(sites)
    theirs, own = [(await site.history.list("/f")).versions[:4] for site in sites]
    assert [await target.read("/f", revision=one.at) for one in own] == [b"29", b"28", b"27", b"26"]
    assert [(one.created_ms, one.modified_ms) for one in own] == [(one.created_ms, one.modified_ms) for one in theirs]
    assert (await read_status(target)).version - before < 12, "versions that the target would not keep are left out"
    assert await read_tree(target) == await read_tree(source)
    assert await target.revision() >= await source.revision(), "as the settings of buckets name revisions"


async def test_only_missing_chunks_are_transferred(sites):
    source, target = sites
    data = random.Random(1).randbytes(5 * CHUNK + 5)
    await source.write("/big", data)
    await catch_up(sites)
    async with source.transaction() as txn:  # the new version is only at the new path, the old only at the old
        txn.compose("/big", [Slice("/big", 0, CHUNK), b"new", Slice("/big", CHUNK + 3)])
        txn.rename("/big", "/moved")
    # The first chunk is sent immediately; a second would wait for days.
    await catch_up(sites, rates=[ScheduledRateLimit(10)])
    await source.append("/moved", b"more")
    await catch_up(sites, rates=[ScheduledRateLimit(10)])
    assert await target.read("/moved") == data[:CHUNK] + b"new" + data[CHUNK + 3 :] + b"more"


async def test_next_replicator_resumes_the_upload_of_a_large_file(sites):
    source, target = sites
    await catch_up(sites)
    await source.write("/big", data := random.Random(2).randbytes(17 * CHUNK))
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        first = tasks.create_task(follow(*sites, jobs=1, rates=[ScheduledRateLimit(12 * CHUNK)]))
        async with aiohttp.ClientSession(target.options.endpoints[0]) as session:
            while True:
                async with session.get("/v1/uploads") as response:
                    if any(one["offset"] == 16 * CHUNK for one in (await response.json())["uploads"]):
                        break
        first.cancel()
    await catch_up(sites, rates=[ScheduledRateLimit(10)])
    assert await target.read("/big") == data


async def test_source_transaction_is_applied_as_one_standby_transaction(sites):
    source, target = sites
    await catch_up(sites)
    async with source.transaction() as txn:
        for number in range(limits.TRANSACTION_OPERATIONS_MAX):
            txn.write(f"/{number}", b"x")
    await catch_up(sites)
    async for event in target.watch(since=0):
        assert len(event.changes) == limits.TRANSACTION_OPERATIONS_MAX
        break


async def test_forgotten_version_is_skipped_and_a_rename_still_transfers_no_bytes(sites, caplog):
    source, target = sites
    await source.write("/d/big", random.Random(3).randbytes(2 * CHUNK), parents=True)
    await catch_up(sites)
    gone = await source.write("/f", b"secret")
    await source.rename("/d", "/e")
    await source.write("/f", b"other")
    await source.history.delete("/f", gone.revision)
    await catch_up(sites, rates=[ScheduledRateLimit(10)])
    assert await read_tree(target) == await read_tree(source)
    assert "comparing the trees" not in caplog.text


async def test_lag_counts_only_pending_changes_at_the_replicated_paths(sites):
    source, target = sites
    marker = await follow(*sites, ["/team"], once=True)
    await source.write("/other", b"not followed")
    assert await measure_lag(source, marker) == Lag(seconds=0, revisions=0, bytes=0)
    await source.write("/team/a", b"12345", parents=True)
    await source.rename("/team/a", "/team/b")
    await asyncio.sleep(0.1)
    lag = await measure_lag(source, marker)
    assert (lag.seconds >= 0.05, lag.revisions, lag.bytes) == (True, 2, 5)
    with pytest.raises(errors.Conflict, match="replicates from the cluster a, not from b"):
        await measure_lag(target, marker)


async def test_both_clusters_export_the_lag_as_metrics(sites):
    source, target = sites
    await catch_up(sites)
    await source.write("/big", bytes(2 * CHUNK))
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks, aiohttp.ClientSession() as session:
        stuck = tasks.create_task(follow(*sites, rates=[ScheduledRateLimit(10)]))
        for site, is_read_only in ((source, 0), (target, 1)):
            await wait_for_status(site, lambda status: any(report.lag.bytes for report in status.lags))
            async with session.get(f"{site.options.endpoints[0]}/metrics") as response:
                found = dict(line.rsplit(" ", 1) for line in (await response.text()).splitlines() if line[0] != "#")
            name = "b" if site is target else f"b#{(await read_status(target)).identity[:8]}"
            assert float(found[f'raftfs_follow_lag_bytes{{source="a",target="{name}"}}']) == 2 * CHUNK
            assert float(found[f'raftfs_follow_lag_revisions{{source="a",target="{name}"}}']) == 1
            assert float(found["raftfs_follow_read_only"]) == is_read_only
        stuck.cancel()
    await catch_up(sites)
    assert [report.lag.bytes for site in sites for report in (await read_status(site)).lags] == [0, 0]
    await promote(target)
    await forget_target(source, "b")
    assert [(await read_status(site)).lags for site in sites] == [[], []]


async def test_misconfigured_replication_does_not_overwrite_the_target(sites):
    source, target = sites
    with pytest.raises(errors.NotFound, match="is not a standby"):
        await promote(target)
    with pytest.raises(errors.Conflict, match="two clusters"):
        await follow(source, source)
    await target.write("/own", b"only copy")
    with pytest.raises(errors.Conflict, match="/own, which replication would destroy"):
        await follow(source, target)
    await catch_up(sites, ["/team"])
    with pytest.raises(errors.Conflict, match="replicates /team"):
        await follow(source, target)
    with pytest.raises(errors.Conflict, match="swap --from and --to"):
        await follow(target, source, ["/team"])
    assert await target.read("/own") == b"only copy"
    await source.write("/team", b"still writable")


def test_rate_limit_applies_only_during_its_hours():
    day, night, always = (
        ScheduledRateLimit(1, datetime.time(8), datetime.time(18)),
        ScheduledRateLimit(1, datetime.time(22), datetime.time(6)),
        ScheduledRateLimit(1),
    )
    hours = [[hour for hour in range(24) if rate.applies_at(datetime.time(hour))] for rate in (day, night, always)]
    assert hours == [[*range(8, 18)], [*range(6), 22, 23], [*range(24)]]


@pytest.mark.deep
async def test_copies_of_large_directories_do_not_share_a_transaction(sites):
    source, target = sites
    async with source.transaction() as txn:
        for number in range(1000):
            txn.write(f"/d/0/{number}", b"", parents=True)
    for number in range(1, limits.COPY_ENTRIES_MAX // 2000 + 1):
        await source.copy("/d/0", f"/d/{number}")
    await catch_up(sites)
    for name in ("/e", "/f"):
        await source.copy("/d", name)
    await catch_up(sites)
    assert (
        (await target.admin.quotas.show()).files == (await source.admin.quotas.show()).files > limits.COPY_ENTRIES_MAX
    )
