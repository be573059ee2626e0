"""What anonymous clients can read on a standby: never more than on the source, and in the end the same."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from raftfs import errors
from raftfs.client import AsyncClient, Transaction
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication import ScheduledRateLimit, fail_back, follow, promote
from raftfs.copying.replication.target import Standby
from raftfs.models.configuration import Configuration, PublicShareRecord
from tests.copying.replication.clusters import interrupt_large_change
from tests.copying.replication.standby_checker import catch_up
from tests.interfaces.s3.operations.access_documents import with_denial

ALL = {"extras": ["all"]}
IGNORE_ACLS = {"public_access_block": {"ignore_public_acls": True}}
SLOW = [ScheduledRateLimit(10)]
LARGE = bytes(10_000_000)  # it does not arrive at that rate


@pytest.fixture
async def sites(clusters) -> tuple[AsyncClient, AsyncClient]:
    return await clusters.new("a", auth=True), await clusters.new("b", auth=True)


async def is_readable(site: AsyncClient, path: str) -> bool:
    try:
        async with AsyncClient(site.options.endpoints, token=None) as visitor:
            await visitor.read(path)
    except errors.Unauthorized, errors.Forbidden, errors.NotFound:
        return False
    return True


@asynccontextmanager
async def replicating(source: AsyncClient, target: AsyncClient, **options) -> AsyncIterator[None]:
    running = asyncio.create_task(follow(source, target, **ALL, **options))
    try:
        yield
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        for lease in await target.leases.list():
            await target.leases.release(lease.name)


async def delete_shares(site: AsyncClient) -> None:
    for share in await site.shares.list():
        await site.shares.delete(share.name)


async def wait_for_file(site: AsyncClient, path: str) -> None:
    async with asyncio.timeout(30):
        while not await site.exists(path):  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("restriction", [IGNORE_ACLS, {"ownership": "BucketOwnerEnforced"}])
async def test_flags_need_the_whole_bucket(sites, restriction, caplog):
    source, target = sites
    for bucket in ("part", "whole"):
        await source.write(f"/{bucket}/d/f", b"", parents=True, public=True)
        await source.buckets.set(bucket, **restriction)
    await catch_up(sites, ["/part/d", "/whole"], **ALL)
    assert [await is_readable(target, path) for path in ("/part/d/f", "/whole/d/f")] == [False, False]
    assert "only a part of their bucket" in caplog.text

    await source.buckets.set("whole", **dict.fromkeys(restriction))
    await catch_up(sites, ["/part/d", "/whole"])
    assert await is_readable(target, "/whole/d/f")


async def test_a_denial_is_never_left_behind(sites):
    source, target = sites
    for bucket in ("part", "whole"):
        for name in ("own", "shared", "open"):
            await source.write(f"/{bucket}/d/{name}", b"", parents=True, public=name != "shared")
        await source.shares.create(f"/{bucket}/d/shared", public=True)
        await source.buckets.set_policy(bucket, with_denial(bucket, {}, {"d/own": ["Get*"], "d/s*": ["Get*"]}))
    for _ in range(2):
        await catch_up(sites, ["/part/d", "/whole"], **ALL)
        for path in ("/part/d/own", "/part/d/shared", "/whole/d/own", "/whole/d/shared"):
            assert not await is_readable(target, path), path
    assert await is_readable(target, "/whole/d/open")
    assert await target.buckets.show_policy("whole") == await source.buckets.show_policy("whole")

    await source.buckets.set_policy("whole", with_denial("whole", {"*": ["GetObject"]}, {"d/open": ["GetObject"]}))
    await catch_up(sites, ["/part/d", "/whole"])
    assert [await is_readable(target, f"/whole/d/{name}") for name in ("own", "open")] == [True, False]

    # The ACL ends on the source before the denial does, and must not be in effect on the standby in between.
    await source.write("/whole/large", LARGE)
    await source.buckets.make_private("whole")
    async with replicating(source, target, tops=["/part/d", "/whole"], rates=SLOW), asyncio.timeout(30):
        while await is_readable(target, "/whole/d/own"):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert not await is_readable(target, "/whole/d/open")
    await catch_up(sites, ["/part/d", "/whole"])
    assert await target.buckets.show_policy("whole") is None


async def test_a_stored_policy_that_only_denies_changes_is_replicated(sites):
    source, target = sites
    document = with_denial("old", {}, {"*": ["DeleteObject"]})
    await source.buckets.create("old")
    stored = Configuration(public_shares=[PublicShareRecord(path="/old", policy=document)])
    await write_configuration(source, stored, Omissions(), replace=False)
    await catch_up(sites, **ALL)
    assert await target.buckets.show_policy("old") == document


async def test_a_denial_needs_members_that_all_enforce_it(clusters):
    source = await clusters.new("a", "/site/secret", auth=True)
    target = await clusters.new("b", version=Since.DENIED_READS - 1, auth=True)
    document = with_denial("site", {"*": ["GetObject"]}, {"secret": ["GetObject"]})
    await source.buckets.set_policy("site", document)
    await target.buckets.create("site")
    with pytest.raises(errors.UpgradeUnfinished):
        await target.buckets.set_policy("site", document)
    omissions = Omissions()
    await write_configuration(
        target,
        await read_configuration(source, omissions, ["public_shares"]),
        omissions,
        replace=True,
    )
    assert "requires data format" in "".join(omissions.lines())
    assert await target.buckets.show_policy("site") is None


async def test_flags_end_when_only_a_part_of_their_bucket_is_still_replicated(sites):
    source, target = sites
    await source.write("/site/d/f", b"", parents=True, public=True)
    await catch_up(sites, ["/site"], **ALL)
    await source.buckets.set("site", **IGNORE_ACLS)
    await catch_up(sites, ["/site/d"], change_paths=True)
    assert not await is_readable(target, "/site/d/f")


@pytest.mark.parametrize("restriction", ["share", "link", "setting"])
async def test_restrictions_arrive_before_later_files(sites, restriction):
    source, target = sites
    await source.write("/site/old", b"", parents=True)
    if restriction != "setting":
        await source.shares.create("/site", public=restriction == "share")
    await catch_up(sites, **ALL)
    async with replicating(source, target):
        await source.write("/site/started", b"")
        await wait_for_file(target, "/site/started")
        await asyncio.sleep(0.3)  # it has polled the configuration
        if restriction == "setting":
            await source.admin.cluster.set_settings({"ignore_public_acls": 1})
        else:
            await delete_shares(source)
        await source.write("/site/new", b"", public=restriction == "setting")
        await wait_for_file(target, "/site/new")
        assert not await is_readable(target, "/site/new")
        assert await target.shares.list() == []


@pytest.mark.parametrize("grant", ["share", "setting"])
async def test_wider_access_waits_for_earlier_changes(sites, grant):
    source, target = sites
    await source.write("/site/secret", b"", parents=True, public=grant == "setting")
    await source.admin.cluster.set_settings({"ignore_public_acls": 1})
    if grant == "share":
        await source.shares.create("/site", public=True)
    await catch_up(sites, **ALL)

    await source.write("/site/secret", LARGE)
    if grant == "share":
        await delete_shares(source)
        await source.shares.create("/site", public=True, listing=False)
    else:
        await source.admin.cluster.set_settings({"ignore_public_acls": 0})
    async with replicating(source, target, rates=SLOW):
        async with asyncio.timeout(30):
            while not await target.leases.list():  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await asyncio.sleep(1)  # it begins with the configuration
        assert not await is_readable(target, "/site/secret")
    await catch_up(sites)
    assert await target.shares.list() == await source.shares.list()
    assert (await target.admin.cluster.settings()).ignore_public_acls == (grant == "share")


async def test_one_run_does_not_publish_files_that_were_deleted_during_it(sites):
    source, target = sites
    await source.write("/site/secret", b"", parents=True)
    await catch_up(sites, **ALL)
    await source.write("/site/slow", bytes(40_000))
    await source.write("/site/slower", bytes(40_000))
    running = asyncio.create_task(catch_up(sites, rates=[ScheduledRateLimit(20_000)]))
    await asyncio.sleep(1)
    await source.remove("/site/secret")
    await source.shares.create("/site", public=True)
    await running
    assert not await is_readable(target, "/site/secret")
    await catch_up(sites)
    assert await is_readable(target, "/site/slow")


@pytest.mark.parametrize("formats", [(SERVED_FORMAT_MIN, FORMAT_VERSION), (FORMAT_VERSION, SERVED_FORMAT_MIN)], ids=str)
async def test_standby_converges(clusters, formats):
    source = await clusters.new("a", "/site/old", version=formats[0], auth=True)
    target = await clusters.new("b", version=formats[1], auth=True)
    moved = ["/flags/moved", "/flags/directory/f", "/flags/deleted"]
    for path in moved:
        await source.write(path, b"", parents=True, public=True)
    await source.shares.create("/site", public=True)
    await catch_up((source, target), **ALL)
    assert await is_readable(target, "/site/old")

    await source.buckets.delete("site", force=True)
    await source.buckets.create("site")
    await source.write("/site/new", b"")
    await source.shares.create("/site", public=True)
    for path in ("/flags/moved", "/flags/directory"):
        await source.rename(path, "/flags/away")
        await source.rename("/flags/away", path)
    await source.remove("/flags/deleted")
    await source.trash.restore("/flags/deleted")
    await catch_up((source, target))
    for path in ("/site/new", *moved):
        assert await is_readable(target, path) == await is_readable(source, path), path


async def test_shares_arrive_beside_the_policy(clusters):
    source = await clusters.new("a", "/site/policy/f", "/site/shared/f", "/site/private", auth=True)
    target = await clusters.new("b", auth=True)
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::site/policy/*",
    }
    await source.buckets.set_policy("site", json.dumps({"Statement": [statement]}))
    await source.shares.create("/site/shared", public=True)
    await catch_up((source, target), **ALL)
    paths = ("/site/policy/f", "/site/shared/f", "/site/private")
    assert [await is_readable(target, path) for path in paths] == [True, True, False]


async def test_rollback_keeps_files_public(sites):
    source, target = sites
    await source.buckets.create("site", versioning="Enabled")
    await source.write("/site/0", b"public", public=True)
    await source.write("/site/private", b"")
    await catch_up(sites, ["/site"], **ALL)
    await interrupt_large_change(source, target, "/site")
    await promote(target)
    assert await target.read("/site/0") == b"public"
    assert [await is_readable(target, path) for path in ("/site/0", "/site/private")] == [True, False]


async def test_snapshot_from_before_a_bucket_leaves_it_public(sites):
    source, target = sites
    await source.write("/other/f", b"", parents=True)
    earlier = await source.revision()
    await source.write("/site/f", b"", parents=True)
    await source.write("/flags/f", b"", parents=True, public=True)
    await source.shares.create("/site", public=True)
    await catch_up(sites, **ALL)
    await source.snapshots.create("late", revision=earlier)
    await catch_up(sites)
    assert [await is_readable(target, path) for path in ("/site/f", "/flags/f")] == [True, True]


async def test_initial_copy_of_a_snapshot_has_no_flags_that_were_suspended_since(sites):
    source, target = sites
    await source.write("/site/f", b"", parents=True, public=True)
    await source.snapshots.create("before")
    await source.buckets.set("site", **IGNORE_ACLS)
    await source.write("/site/large", LARGE)
    async with replicating(source, target, rates=SLOW):
        await wait_for_file(target, "/site/f")
        assert not await is_readable(target, "/site/f")
    await catch_up(sites)
    assert not await is_readable(target, "/site/f")


@pytest.mark.parametrize("changed", ["old source", "promoted cluster"])
async def test_failback_merges_that_acls_are_ignored(sites, changed):
    old, new = sites
    await old.write("/site/f", b"", parents=True, public=True)
    await old.admin.cluster.set_settings({"ignore_public_acls": int(changed == "promoted cluster")})
    await catch_up(sites, **ALL)
    await promote(new)
    await old.admin.cluster.set_settings({"ignore_public_acls": 1})
    await new.admin.cluster.set_settings({"ignore_public_acls": 0})
    await fail_back(new, old)
    await catch_up((new, old))
    for site in sites:
        assert await is_readable(site, "/site/f") == (changed == "promoted cluster")


@pytest.mark.parametrize("removes_bucket", [False, True])
async def test_a_hidden_change_does_not_lift_the_block_of_the_visible_tree(sites, removes_bucket) -> None:
    source, target = sites
    await source.write("/site/flag", b"secret", parents=True, public=True)
    await source.write("/site/plain", b"secret")
    await source.buckets.set("site", **IGNORE_ACLS)
    await source.shares.create("/", public=True)
    await catch_up(sites, **ALL)

    changes = Transaction()
    if removes_bucket:
        changes.remove("/site", recursive=True)
    else:
        changes.set_metadata("/site", {"s3:public-access-block": None})
    standby = await Standby.load(target)
    await standby.commit(standby.marker, changes, is_hidden=True)
    assert await target.read("/site/flag") == b"secret"
    assert not await is_readable(target, "/site/flag")
    assert not await is_readable(target, "/site/plain")
    async with AsyncClient(target.options.endpoints, token=None) as visitor:
        with pytest.raises((errors.Unauthorized, errors.Forbidden)):
            await visitor.list_page("/", recursive=True)
