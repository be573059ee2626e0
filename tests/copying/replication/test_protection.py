"""Replication of lifecycle rules, object lock and bucket policies, and replication despite the standby's locks."""

import asyncio
import json
import random
import time
from contextlib import suppress

import pytest

from raftfs import ObjectLockRequest, errors, limits
from raftfs.client import AsyncClient
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.request import json_request
from raftfs.copying.replication import fail_back, follow, promote, read_status
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.lock_matching import ObjectLockMatcher
from raftfs.copying.replication.target import Standby
from raftfs.models.lifecycle import Lifecycle, LifecycleRule
from raftfs.server.state.rules import LOCKED_ENTRY_COST_COPIES
from tests.copying.replication.clusters import interrupt_large_change, read_files
from tests.copying.replication.standby_checker import EXPECTED_ERRORS, add_random_operation, catch_up, read_tree

UNTIL_MS = int(time.time() + 7200) * 1000
RULE = LifecycleRule(id="week", expire_s=7 * 86_400)


def retained(mode: str = "governance", *, legal_hold: bool = False) -> ObjectLockRequest:
    return ObjectLockRequest(mode=mode, retain_until_ms=UNTIL_MS, legal_hold=legal_hold)


async def locks(site: AsyncClient) -> dict:
    """Return (path, data) → lock for all locked versions."""
    versions = (await site.admin.retention.list()).versions
    return {(one.path, await site.read(one.path, at=one.at)): one.object_lock for one in versions}


async def enable(site: AsyncClient, path: str, *default: str, **period: int) -> None:
    await site.mkdir(path, parents=True, exist_ok=True)
    await site.admin.retention.enable(path, *default, **period)


async def test_promoted_standby_has_the_rules_and_locks_of_the_source(sites):
    source, target = sites
    await source.write("/worm/unlocked", b"", parents=True)
    await source.write("/worm/overwritten", b"old")
    await enable(source, "/worm", "governance", days=1)
    await source.write("/worm/default", b"1")
    await source.admin.lifecycle.set("/", [RULE])
    await source.admin.lifecycle.set("/worm", [RULE])
    await source.snapshots.create("locked", expires_s=600, locked=True)
    await catch_up(sites)
    assert await target.admin.retention.show_all() == await source.admin.retention.show_all()
    assert await locks(target) == await locks(source)
    await source.admin.retention.enable("/worm")
    await source.admin.lifecycle.set("/", [])
    await catch_up(sites)
    await source.admin.retention.hold("/worm/overwritten", True)
    await source.write("/worm/overwritten", b"newer", object_lock=retained("compliance"))
    await source.write("/worm/large", bytes(2 * 1024**2))
    await source.copy("/worm/large", "/worm/copy", object_lock=retained(legal_hold=True))
    await source.admin.retention.set("/worm/default", "governance", UNTIL_MS + 10**9)
    await catch_up(sites)
    await promote(target)
    assert await locks(target) == await locks(source)
    assert len(await locks(target)) == 4
    assert [(one.path, one.rules) for one in await target.admin.lifecycle.list()] == [("/worm", [RULE])]
    with pytest.raises(errors.ObjectLocked):
        await target.snapshots.delete("locked")


@pytest.mark.deep
async def test_running_replicator_copies_locks_although_they_cause_no_events(sites):
    source, target = sites
    await source.write("/worm/f", b"", parents=True)
    await catch_up(sites)
    running = asyncio.create_task(follow(source, target))
    await enable(source, "/worm")
    await source.admin.retention.hold("/worm/f", True)
    async with asyncio.timeout(120):
        while True:
            if await locks(target):
                break
            await asyncio.sleep(0.02)
        await promote(target)
        await running


async def test_locks_in_a_partly_replicated_directory_are_read_again_only_where_they_change(sites):
    source, target = sites
    for site in sites:
        await enable(site, "/worm")
    for name in "abc":
        await source.write(f"/worm/part/{name}", name.encode(), parents=True)
    await catch_up(sites, ["/worm/part"])
    listed = []

    async def record(path, **options):
        listed.append(path)
        return await source.admin.retention.list(path, **options)

    standby = await Standby.load(target)
    async with AsyncClient(source.options.endpoints) as recording:
        recording.admin.retention.list = record
        replicator = ObjectLockMatcher(SourceReader(recording, BandwidthLimiter([]), 1), standby)
        for _ in range(2):
            await replicator.replicate_locks()
        await source.admin.retention.hold("/worm/part/b", True)
        await replicator.replicate_locks()
    assert listed == ["/worm/part", "/worm/part/b"]
    assert list(await locks(target)) == [("/worm/part/b", b"b")]


async def test_default_retention_that_the_source_has_reduced_does_not_lock_later_files(sites):
    source, target = sites
    for path in ("/removed", "/shortened"):
        await enable(source, path, "compliance", years=10)
    await catch_up(sites)
    await source.write("/removed/before", b"")
    await source.admin.retention.enable("/removed")
    await source.admin.retention.enable("/shortened", "compliance", days=1)
    for path in ("/removed/after", "/shortened/after"):
        await source.write(path, b"")
    await catch_up(sites)
    assert await locks(target) == await locks(source)
    assert await target.admin.retention.show_all() == await source.admin.retention.show_all()


async def test_rules_that_fill_a_request_are_replicated(sites):
    source, target = sites
    await source.write("/logs/f", b"", parents=True)
    rules = [{"id": str(number), "prefix": "x" * 200, "expire_s": 60} for number in range(1000)]
    request = json_request(
        "PUT", "/v1/lifecycle/logs", {"rules": rules}, None, headers={"Content-Type": "application/json"}
    )
    await source._fetch_json(request, Lifecycle)  # the library would add the default values
    await catch_up(sites)
    assert await read_files(target) == await read_files(source)
    assert (await target.admin.lifecycle.show("/logs")).rules == (await source.admin.lifecycle.show("/logs")).rules


async def test_administrator_of_the_source_cannot_weaken_the_standby(sites):
    source, target = sites
    await enable(source, "/worm")
    for name in ("shortened", "changed", "released"):
        await source.write(f"/worm/{name}", name.encode(), object_lock=retained(legal_hold=name == "released"))
    await catch_up(sites)
    await source.admin.retention.set("/worm/shortened", "governance", UNTIL_MS - 10**6, bypass_governance=True)
    await source.admin.retention.hold("/worm/released", False)
    before = await locks(target)
    await catch_up(sites)
    assert await locks(target) == before
    await source.admin.retention.set("/worm/changed", "compliance", UNTIL_MS - 10**6, bypass_governance=True)
    await catch_up(sites)
    assert (await locks(target))["/worm/changed", b"changed"].model_dump() == retained("compliance").model_dump()


async def test_directory_deleted_with_a_bypass_keeps_its_locked_versions_on_the_standby(sites):
    source, target = sites
    await enable(source, "/a/worm", "governance", days=1)
    await enable(source, "/empty")
    written = await source.write("/a/worm/d/f", b"kept", parents=True)
    await catch_up(sites)
    before = await locks(target)
    await source.history.delete(written.path, written.revision, bypass_governance=True)
    for path in ("/a", "/empty"):
        await source.remove(path, recursive=True)
    await catch_up(sites)
    assert (sorted(await read_tree(target)), await locks(target)) == (["/", "/a", "/a/worm"], before)
    await source.write("/a", b"a file instead of the directory")
    await source.write("/later", b"")
    await catch_up(sites)
    assert [one.path for one in (await read_status(target)).failures] == ["/a"]
    assert (await read_files(target), await locks(target)) == ({"/later": b""}, before)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(2))
async def test_own_object_lock_of_the_standby_does_not_stall_random_changes(sites, seed):
    source, target = sites
    rng, locked = random.Random(seed), "/a/b" if seed % 2 else "/a"
    await source.write(f"{locked}/a", b"first", metadata={"x": "1"}, parents=True)
    await catch_up(sites)
    await target.admin.retention.enable(locked, "compliance", days=1)
    await target.admin.retention.hold(f"{locked}/a", True)
    await source.set_metadata(f"{locked}/a", {"x": "2"}, content_type="text/html")
    for _ in range(5):
        for _ in range(8):
            with suppress(*EXPECTED_ERRORS):
                async with source.transaction() as txn:
                    add_random_operation(txn, rng)
        await catch_up(sites)
        expected, found = await read_tree(source), await read_tree(target)
        for path in {"/a", locked}:  # these directories stay
            expected.pop(path, None)
            assert found.pop(path)[0] == "directory"
        assert found == expected
    (held,) = [one for one in (await target.admin.retention.list()).versions if one.object_lock.legal_hold]
    assert await target.read(held.path, at=held.at) == b"first"


async def test_failback_merges_locks_and_is_not_stopped_by_them(clusters):
    source, target = await clusters.new("a", "/e/f"), await clusters.new("b")
    await enable(source, "/worm")
    await catch_up((source, target))
    await promote(target)
    await source.write("/worm/late", b"late", object_lock=retained("compliance", legal_hold=True))
    await source.remove("/e", recursive=True)
    await enable(source, "/new", "compliance", days=1)
    await source.write("/new/f", b"new")
    await enable(target, "/e")
    await target.admin.retention.hold("/e/f", True)
    await fail_back(target, source, merge=["/"])
    await catch_up((target, source))
    assert await read_files(source) == await read_files(target)
    assert list(await locks(target)) == [("/e/f", b"/e/f"), ("/worm/late", b"late")]


@pytest.mark.deep
async def test_promotion_undoes_a_partial_change_despite_locks(clusters):
    source, target = await clusters.new("c", "/d/0", "/d/1"), await clusters.new("d")
    await catch_up((source, target), ["/d"])
    await target.admin.retention.enable("/d", "compliance", days=1)
    await target.admin.retention.hold("/d/1", True)
    before = await read_tree(target)
    await interrupt_large_change(source, target, "/d")
    await promote(target)
    assert await read_tree(target) == before


@pytest.mark.deep
async def test_directory_that_is_too_large_for_one_request_under_object_lock_is_moved_and_deleted(sites):
    source, target = sites
    await source.write("/worm/0/1/2/3/4/f", b"", parents=True)
    for level in range(12):
        await source.mkdir(f"/worm/{level + 1}")
        await source.copy(f"/worm/{level}", f"/worm/{level + 1}/a")
        await source.rename(f"/worm/{level}", f"/worm/{level + 1}/b")
    await catch_up(sites)
    await target.admin.retention.enable("/worm")
    await source.rename("/worm/12", "/worm/moved")
    await catch_up(sites)
    tree = await read_tree(source)
    assert len(tree) * LOCKED_ENTRY_COST_COPIES > limits.COPY_ENTRIES_MAX
    assert await read_tree(target) == tree
    await source.remove("/worm/moved", recursive=True)
    await catch_up(sites)
    assert sorted(await read_tree(target)) == ["/", "/worm"]


async def test_policies_are_replicated_on_request_for_whole_buckets(clusters):
    source, target = await clusters.new("a", "/whole/f", "/part/d/f"), await clusters.new("b")
    roots = ["/part/d", "/whole"]
    async with GatewayClient(source.options.endpoints) as theirs, GatewayClient(target.options.endpoints) as own:
        for name in ("whole", "part"):
            resource = f"arn:aws:s3:::{name}/*"
            statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
            await theirs.buckets.set_policy(name, json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        await catch_up((source, target), roots, extras=[])
        assert await target.shares.list() == []
        await catch_up((source, target), roots, extras=["policies"])
        assert await own.buckets.show_policy("whole") == await theirs.buckets.show_policy("whole")
        assert [(one.path, one.listing) for one in await target.shares.list()] == [("/whole", False)]
        await theirs.buckets.set_policy("whole", None)
        await source.shares.create("/whole/f", public=True, expires_s=600)
        await source.shares.create("/whole/f")  # a link is no part of the policy
        await catch_up((source, target), roots)
        assert await target.shares.list() == [
            one for one in await source.shares.list() if one.type == "public" and one.path != "/part"
        ]
