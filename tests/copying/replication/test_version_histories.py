"""A standby has the source's versions, delete markers and locks, and never deletes one at once."""

import asyncio
import random
import time
from contextlib import suppress

import pytest

from raftfs import ObjectLockRequest, errors, limits
from raftfs.client import AsyncClient
from raftfs.copying.replication import fail_back, promote, purge_withheld, read_status, restore_withheld, switch_over
from raftfs.copying.replication.target import Standby
from raftfs.models.buckets import HistoryPolicy
from raftfs.server.state.commands import Prune
from tests.copying.replication.site_contents import read_histories
from tests.copying.replication.standby_checker import EXPECTED_ERRORS, catch_up, left_out, replicating
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.counting_relay import CountingRelay

RETENTION = ObjectLockRequest(mode="compliance", retain_until_ms=int(time.time() + 7200) * 1000)


async def assert_same_histories(source: AsyncClient, target: AsyncClient) -> None:
    assert await read_histories(target) == await read_histories(source)
    assert await left_out(target) == {}


async def write_history(site: AsyncClient, path: str) -> list[str]:
    """Write three versions and a delete marker, and return the IDs of the versions."""
    written = [await site.write(path, b"first", parents=True), await site.write(path, bytes(300_000))]
    await site.remove(path)
    written.append(await site.write(path, b"current"))
    return [one.version_id for one in written]


async def test_histories_are_equal_after_the_initial_copy_and_after_later_changes(sites):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    await source.mkdir("/worm")
    await source.admin.retention.enable("/worm", "governance", days=1)
    for name in ("initial", "later"):
        for bucket in ("docs", "worm"):
            await write_history(source, f"/{bucket}/{name}/file")
        await source.write(f"/worm/{name}/file", b"locked", object_lock=RETENTION)
        await source.copy(f"/docs/{name}/file", f"/docs/copy-{name}")
        await source.snapshots.create(name)
        await source.remove(f"/worm/{name}", recursive=True)
        await catch_up(sites)
        await assert_same_histories(source, target)

    oldest = (await source.history.list("/worm/initial/file")).versions[-1]
    await source.admin.retention.hold(oldest.path, True, revision=oldest.revision)
    await catch_up(sites)
    await assert_same_histories(source, target)
    version = (await read_status(target)).version
    await catch_up(sites)
    assert (await read_status(target)).version == version, "there was nothing to do"


async def test_file_that_was_deleted_before_versioning_stays_deleted_on_both_clusters(tmp_path):
    async with (
        InProcessCluster(tmp_path / "a", nodes=1, cluster_id="a") as one,
        InProcessCluster(tmp_path / "b", nodes=1, cluster_id="b") as other,
        AsyncClient(one.urls[0]) as source,
        AsyncClient(other.urls[0]) as target,
    ):
        await source.write("/docs/file", b"deleted", parents=True)
        await source.snapshots.create("before")
        await catch_up((source, target))
        await source.remove("/docs/file")
        await catch_up((source, target))
        await source.buckets.set("docs", versioning="Enabled")
        await catch_up((source, target))
        for cluster, site in ((one, source), (other, target)):
            await site.admin.cluster.set_settings({"history_age_s": 0})
            while (await cluster.nodes["n1"].service.proposer.propose(Prune())).pruned:
                pass
            await catch_up((source, target))
            assert await read_histories(site) == {}
            assert await site.history.show("/docs/file", "null") is None


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_deleted_first", [False, True])
@pytest.mark.parametrize("is_source_faster", [False, True])
async def test_null_version_that_a_job_gives_its_own_id_is_replicated(tmp_path, is_deleted_first, is_source_faster):
    async with (
        InProcessCluster(tmp_path / "a", nodes=1, cluster_id="a") as one,
        InProcessCluster(tmp_path / "b", nodes=1, cluster_id="b") as other,
        AsyncClient(one.urls[0]) as source,
        AsyncClient(other.urls[0]) as target,
    ):
        async with source.transaction() as tx:
            tx.write("/docs/new/last", b"replaced", parents=True)
            for name in (*range(100), "last"):  # the rename leaves the last key to a job
                tx.write(f"/docs/old/{name}", b"moved", parents=True)
        await source.buckets.set("docs", versioning="Enabled")
        if is_deleted_first:
            await source.remove("/docs/new/last")
        await catch_up((source, target))
        await source.rename("/docs/old", "/docs/new", replace=True)
        await catch_up((source, target))
        for cluster in (one, other) if is_source_faster else (other, one):
            while (await cluster.nodes["n1"].service.proposer.propose(Prune())).pruned:
                pass
            await catch_up((source, target))
        wanted, copied = [(await read_histories(site))["/docs/new/last"] for site in (source, target)]
        assert [version for version in copied if version in wanted] == wanted
        if is_source_faster:  # the standby's own job has added a duplicate, which the key's next change removes
            await source.write("/docs/new/last", b"next")
            await catch_up((source, target))
        await assert_same_histories(source, target)


async def test_a_change_of_a_long_history_reads_only_its_newest_entries(sites):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    written = [
        await source.write("/docs/hot", b"%d" % number, metadata={"padding": "x" * 2000}) for number in range(100)
    ]
    await catch_up(sites)
    await source.write("/docs/hot", b"again")
    await source.remove("/docs/hot")
    with CountingRelay(source.options.endpoints[0]) as relay:
        async with AsyncClient(relay.url, direct=False) as counted:
            await catch_up((counted, target))
    assert 32 * 2000 // 2 < relay.received_bytes < 100 * 2000
    await assert_same_histories(source, target)

    await source.history.delete("/docs/hot", written[0].revision)
    await source.write("/docs/hot", b"and again")
    await catch_up(sites)
    await assert_same_histories(source, target)


async def test_a_file_whose_metadata_has_no_room_for_its_etag_is_copied_and_reported(sites):
    source, target = sites
    metadata = {str(key): "" for key in range(limits.METADATA_KEYS_MAX)}
    await source.write("/docs/file", b"", metadata=metadata, parents=True)
    await catch_up(sites)
    assert (await target.stat("/docs/file")).metadata == metadata
    assert await left_out(target) == {"ETag": 1}


async def test_directories_have_the_times_of_the_source(sites):
    async def read_times(site: AsyncClient) -> list:
        entries = [await site.stat(path) for path in ("/a", "/a/b")]
        return [(one.created_ms, one.modified_ms, one.names_changed_ms) for one in entries]

    source, target = sites
    for name in ("initial", "later"):
        await source.write(f"/a/b/{name}", b"", parents=True)
        await source.write(f"/a/{name}", b"")
        await catch_up(sites)
        assert await read_times(target) == await read_times(source)


async def test_deleted_versions_are_withheld_until_they_are_restored_or_purged(sites):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    ids = {path: await write_history(source, path) for path in ("/docs/mistake", "/docs/personal")}
    await catch_up(sites)
    before = await read_histories(source)
    for path, (first, *_) in ids.items():
        await source.history.delete(path, version_ids=[first])
    await catch_up(sites)
    await assert_same_histories(source, target)
    assert (await read_status(target)).withheld.versions == 2

    assert await purge_withheld(target, "/docs/personal") == 1
    with pytest.raises(errors.InvalidRequest, match="promote the standby"):
        await restore_withheld(target)
    await promote(target)
    assert await restore_withheld(target) == 1
    assert await read_histories(target) == before | {"/docs/personal": before["/docs/personal"][1:]}


async def test_versions_that_only_a_former_source_has_are_kept_and_reported(sites):
    old, new = sites
    await old.buckets.create("docs", versioning="Enabled")
    common, *_ = await write_history(old, "/docs/common")
    await catch_up(sites)
    await promote(new)
    only_copy = await old.write("/docs/late", b"never replicated")
    await old.write("/docs/late", b"merged")
    await catch_up((new, old), await fail_back(new, old))
    await new.write("/docs/late", b"newer")
    await new.history.delete("/docs/common", version_ids=[common])
    await catch_up((new, old))
    found = await read_histories(old)
    assert only_copy.version_id in [one.version_id for one in found["/docs/late"]]
    assert found["/docs/common"] == (await read_histories(new))["/docs/common"]
    assert list(await left_out(old)) == ["deletion"]


async def test_a_switchover_leaves_both_clusters_with_the_same_histories(sites):
    old, new = sites
    await old.buckets.create("docs", versioning="Enabled")
    await write_history(old, "/docs/plan")
    await catch_up(sites)
    before = await read_histories(old)
    await switch_over(old, new)
    await catch_up((new, old))
    assert await read_histories(new) == before
    await assert_same_histories(new, old)


async def test_a_standby_of_an_earlier_release_catches_up(clusters):
    source, target = await clusters.new("a"), await clusters.new("b")
    await source.buckets.create("docs", versioning="Enabled")
    await write_history(source, "/docs/plan")
    await source.write("/docs/single", b"only version")
    await catch_up((source, target))
    await assert_same_histories(source, target)

    standby = await Standby.load(target)  # as a replicator of release 0.2.0 left it
    await standby.commit(standby.copy_marker_with(version_cursor=None))
    assert "version history" in await left_out(target)
    await source.history.delete(
        "/docs/plan", version_ids=[(await source.history.list("/docs/plan")).versions[-1].version_id]
    )
    await catch_up((source, target))
    await assert_same_histories(source, target)


async def test_a_lock_that_the_standby_rejects_is_reported_and_retried(sites):
    source, target = sites
    await source.mkdir("/worm")
    await source.admin.retention.enable("/worm", "compliance", days=30)
    await write_history(source, "/worm/file")
    await target.admin.cluster.set_settings({"retention_days_max": 1})
    await catch_up(sites, extras=[])
    assert await left_out(target) == {"version": 3, "object lock configuration": 1, "cluster setting": 1}
    assert len((await read_histories(target))["/worm/file"]) == 4
    await catch_up(sites, extras=["settings"])
    await assert_same_histories(source, target)


async def test_many_paths_under_a_history_policy_get_their_versions(clusters):
    source, target = await clusters.new("a"), await clusters.new("b")
    await source.mkdir("/wiki")
    await source.admin.history_policies.set("/wiki", HistoryPolicy())
    for content in (b"old", b"new"):
        async with source.transaction() as txn:
            for number in range(limits.TRANSACTION_OPERATIONS_MAX // 3):  # more than are compared together
                txn.write(f"/wiki/{number}", content)
    await catch_up((source, target))
    await assert_same_histories(source, target)


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(12))
async def test_histories_are_equal_after_random_changes(sites, seed):
    source, target = sites
    rng = random.Random(seed)
    await source.buckets.create("docs", versioning="Enabled")

    async def forget(path: str) -> None:
        ids = [one.version_id for one in (await read_histories(source)).get(path, [])]
        if ids:
            await source.history.delete(path, version_ids=[rng.choice(ids)])

    async def change() -> None:
        path, other = (f"/docs/{rng.choice('ab')}/{rng.choice('xyz')}" for _ in range(2))
        actions = [
            *[lambda: source.write(path, rng.randbytes(rng.choice([9, 300_000])), parents=True)] * 4,
            lambda: source.remove(path),
            lambda: source.remove(path[:-2], recursive=True),
            lambda: source.rename(path, other, replace=True),
            lambda: source.rename(path[:-2], other[:-2]),
            lambda: source.copy(path, other, replace=True),
            lambda: source.set_metadata(path, {"label": str(rng.randrange(9))}),
            lambda: source.trash.restore(path),
            lambda: forget(path),
            lambda: source.buckets.set("docs", versioning="Suspended" if seed % 3 == 0 else "Enabled"),
            lambda: source.buckets.set("docs", versioning="Enabled"),
        ]
        with suppress(*EXPECTED_ERRORS, errors.Pruned):
            await rng.choice(actions)()

    for _ in range(3):
        for _ in range(25):
            await change()
        await catch_up(sites)
        await assert_same_histories(source, target)


@pytest.mark.deep
async def test_a_running_replicator_copies_versions_of_a_new_bucket_and_later_changes_of_them(sites):
    source, target = sites

    async def wait_until_equal() -> None:
        while await read_histories(target) != await read_histories(source):  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async with replicating(sites):
        await source.buckets.create("docs", versioning="Enabled")
        first, *_ = await write_history(source, "/docs/plan")
        await source.admin.retention.enable("/docs", "compliance", days=1)
        await write_history(source, "/docs/locked")
        await wait_until_equal()
        await write_history(source, "/docs/later")
        await source.history.delete("/docs/plan", version_ids=[first])
        await wait_until_equal()


@pytest.mark.deep
async def test_a_locked_version_that_becomes_current_again_stays_locked(sites):
    source, target = sites
    await source.mkdir("/worm")
    await source.admin.retention.enable("/worm", "compliance", days=1)
    await catch_up(sites)
    written = await source.write("/worm/file", b"data")
    await source.remove("/worm/file")
    await catch_up(sites)
    (marker,) = (await source.history.list("/worm/file")).removals
    await source.history.delete("/worm/file", version_ids=[marker.version_id])
    await catch_up(sites)
    (original,) = (await read_histories(source))["/worm/file"]
    *earlier, current = (await read_histories(target))["/worm/file"]
    assert (current, current.version_id) == (original, written.version_id)
    assert sum((await left_out(target)).values()) == len(earlier)
