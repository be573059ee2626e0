"""A standby can change its paths and its source, fail back to a restored cluster, and detach permanently."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from raftfs import errors, limits
from raftfs.client.http.request import Request
from raftfs.copying.replication import detach, fail_back, follow, promote, read_status
from raftfs.copying.replication.retry_loop import REPLICATOR_LEASE
from raftfs.interfaces.s3.notify.position import DeliveryPositionFile
from raftfs.models import UploadList
from tests.copying.replication.clusters import interrupt_large_change, read_files
from tests.copying.replication.standby_checker import catch_up, read_tree, wait_for_status


@asynccontextmanager
async def running_replicator(source, target, roots=("/",)):
    """Run a replicator in the background, and wait until it holds the lease."""
    running = asyncio.create_task(follow(source, target, roots))
    while not await target.leases.list():
        assert not (await asyncio.wait([running], timeout=0.01))[0]
    try:
        yield running
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_replicated_paths_can_be_added_widened_and_dropped(clusters):
    source, target = await clusters.new("a", "/d/x/1", "/d/y/2", "/e/3"), await clusters.new("b", "/own")
    await source.snapshots.create("old")
    await catch_up((source, target), ["/d/x"])
    first = await target.stat("/d/x/1")
    for roots in (["/d/x", "/e"], ["/d", "/e"], ["/d"]):
        await source.write("/d/x/news", repr(roots).encode())
        await catch_up((source, target), roots, change_paths=True)
        assert await read_tree(target, roots) == await read_tree(source, roots)
    assert await target.stat("/d/x/1") == first, "files at the other paths are not sent again"
    assert [await target.read(path) for path in ("/own", "/e/3")] == [b"/own", b"/e/3"]
    await target.write("/e/3", b"writable again")
    with pytest.raises(errors.Conflict, match="/e/3, which replication would destroy"):
        await catch_up((source, target), ["/d", "/e"], change_paths=True)


async def test_a_dropped_path_shows_no_part_of_an_unfinished_change(clusters):
    source, target = await clusters.new("a", "/d/0", "/d/1"), await clusters.new("b")
    await catch_up((source, target), ["/d"])
    before = await read_tree(target)
    await interrupt_large_change(source, target, "/d")
    await catch_up((source, target), ["/other"], change_paths=True)
    assert await read_tree(target) == before


async def test_promoted_standby_restarts_replication_only_if_empty_and_given_other_paths(clusters):
    source, target = await clusters.new("a", "/team/plan"), await clusters.new("b")
    await catch_up((source, target), ["/teem"])
    await promote(target)
    assert (await follow(source, target, ["/teem"])).is_promoted
    await catch_up((source, target), ["/team"])
    assert await read_files(target) == await read_files(source)
    await promote(target)
    assert (await follow(source, target, ["/teem"])).is_promoted
    with pytest.raises(errors.Conflict, match="was promoted"):
        await catch_up((source, target), ["/teem"])


async def test_reseeding_preserves_the_old_files_and_snapshots(clusters):
    old, new = await clusters.new("a", "/old"), await clusters.new("c", "/new")
    target = await clusters.new("b")
    await old.snapshots.create("monday")
    await catch_up((old, target))
    await catch_up((new, target), reseed=True)
    assert await read_tree(target) == await read_tree(new)
    snapshots = await target.snapshots.list()
    assert [one.name.partition("-")[0] for one in snapshots] == ["monday", "replaced"]
    assert await read_tree(target, revision=snapshots[1].revision) == await read_tree(old)
    assert [one.source for one in (await read_status(target)).lags] == ["c"]


@pytest.mark.parametrize("name", ["a", "restored"])
async def test_failback_to_a_cluster_restored_from_a_backup_merges_both_trees(clusters, name):
    lost, standby = await clusters.new("a", "/old", "/changed"), await clusters.new("b")
    restored = await clusters.restored(lost, name)
    await lost.write("/late", b"late")
    await catch_up((lost, standby))
    await promote(standby)
    await restored.write("/after the restore", b"new")
    await catch_up((standby, restored), await fail_back(standby, restored))
    expected = {"/old": b"/old", "/changed": b"/changed", "/late": b"late", "/after the restore": b"new"}
    assert await read_files(standby) == await read_files(restored) == expected


@pytest.mark.parametrize("has_service", [False, True])
async def test_failback_with_once_returns_after_the_merged_files_are_replicated_back(clusters, has_service):
    a, b = await clusters.new("a", "/common"), await clusters.new("b")
    await catch_up((a, b))
    await promote(b)
    await a.write("/late", bytes(limits.CHUNK_BYTES))
    await fail_back(b, a)
    if has_service:
        async with running_replicator(b, a):
            await catch_up((b, a))
    else:
        await catch_up((b, a))
    assert (await read_files(a)).keys() == {"/common", "/late"}


async def test_once_does_not_rely_on_another_replicator_for_other_paths_or_snapshots(clusters):
    source, target = await clusters.new("a", "/d/f", "/e/f"), await clusters.new("b")
    await catch_up((source, target), ["/d"])
    await source.snapshots.create("latest")
    await target.leases.acquire(REPLICATOR_LEASE, ttl_s=600)  # simulates a hung replicator
    with pytest.raises(errors.Conflict, match="replicates /d, not /e"):
        await catch_up((source, target), ["/e"])
    await catch_up((source, target), ["/d"])
    assert [one.name for one in await target.snapshots.list()] == ["latest"]


async def test_detaching_leaves_two_writable_clusters_without_reports_or_snapshots(clusters):
    source, target = await clusters.new("a", "/f"), await clusters.new("b")
    await catch_up((source, target))
    await detach(target, source)
    for site in (source, target):
        await site.write("/f", b"own")
        assert ((await read_status(site)).lags, await site.snapshots.list()) == ([], [])


@pytest.mark.parametrize("was_waiting", [True, False])
async def test_notifications_on_a_standby_start_at_its_promotion(clusters, was_waiting):
    source, target = await clusters.new("a", "/bucket/old"), await clusters.new("b")
    position = DeliveryPositionFile(target, "hook")
    if not was_waiting:  # the source's position then shows that the receiver is not new
        await DeliveryPositionFile(source, "hook").load_or_create()
    await catch_up((source, target))
    if was_waiting:
        with pytest.raises(errors.Forbidden):
            await position.load_or_create()
        await source.write("/bucket/replicated", b"")
        await catch_up((source, target))
    await promote(target)
    promoted = await target.history.bookmark()
    await target.write("/bucket/first", b"")
    assert (await position.load_or_create()).bookmark == promoted


async def test_full_standby_can_be_promoted_during_an_unfinished_step(clusters):
    source, target = await clusters.new("a", "/d/0", "/d/sub/1"), await clusters.new("b")
    await source.write("/d/large", bytes(range(256)) * 20_000, metadata={"label": "kept"})
    await catch_up((source, target), ["/d"])
    before, dates = await read_tree(target), await target.stat("/d/0")
    await interrupt_large_change(source, target, "/d")
    clusters.set_full(target)
    await promote(target)
    assert await read_tree(target) == before
    assert (await target.stat("/d/0")).modified_ms == dates.modified_ms
    await target.remove("/d/large")


@pytest.mark.parametrize("is_hidden", [False, True])
async def test_full_standby_drops_files_that_the_source_has_deleted(clusters, is_hidden):
    source, target = await clusters.new("a", "/d/0"), await clusters.new("b")
    await catch_up((source, target), ["/d"])
    if is_hidden:
        await interrupt_large_change(source, target, "/d")
    else:
        await source.write("/d/large", bytes(limits.CHUNK_BYTES))
    clusters.set_full(target)
    async with running_replicator(source, target, ["/d"]):
        await wait_for_status(target, lambda status: status.lags[0].lag.bytes or is_hidden)
        await source.remove("/d", recursive=True)
        last = await source.revision()
        await wait_for_status(target, lambda status: status.marker.revision == last)
    assert await read_files(target) == {}
    assert (await target._fetch_json(Request("GET", "/v1/uploads"), UploadList)).uploads == []
