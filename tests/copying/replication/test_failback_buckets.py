"""A failback changes no object in a bucket, unless the operator names it."""

import asyncio
import json
import re
from pathlib import Path

import pytest

from raftfs import AsyncClient, PublicAccessBlock, errors, limits
from raftfs.copying.replication import fail_back, preview_failback, promote, restore_withheld, switch_over
from raftfs_cli.main import run
from tests.copying.replication.access_changes import grant_access, revoke_access, unmerged
from tests.copying.replication.site_contents import read_files, read_histories
from tests.copying.replication.standby_checker import catch_up, read_tree


async def finish_failback(promoted: AsyncClient, old: AsyncClient, **options) -> None:
    await catch_up((promoted, old), await fail_back(promoted, old, **options))


async def preview(promoted: AsyncClient, old: AsyncClient, **options) -> set[tuple[str, str, bool]]:
    changes = []
    await preview_failback(promoted, old, changes.append, **options)
    return {(one.name, one.detail, one.is_merged) for one in changes}


async def diverge(a: AsyncClient, b: AsyncClient, **settings) -> None:
    """Promote ``b``, while ``a`` has the same unreplicated changes in a bucket and in another directory."""
    await a.buckets.create("bucket", **settings)
    for top in ("/bucket", "/plain"):
        for name in ("changed", "gone/1", "gone/2"):
            await a.write(f"{top}/{name}", b"common", parents=True)
    await catch_up((a, b))
    await promote(b)
    for top in ("/bucket", "/plain"):
        await a.write(f"{top}/changed", b"late")
        await a.write(f"{top}/new", b"late")
        await a.remove(f"{top}/gone", recursive=True)


async def assert_advice_downloads_the_changes(error: Exception, old: AsyncClient, directory: Path) -> None:
    (command,) = re.findall(r"`raftfs ([^`]+)`", str(error))
    arguments = [*command.split(), "--endpoint", old.options.endpoints[0], "/bucket/new", str(directory)]
    assert await asyncio.to_thread(run, arguments) == 0
    assert (directory / "new").read_bytes() == b"late"


def public_policy(pattern: str) -> str:
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{pattern}"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "settings", [{}, {"versioning": "Enabled"}, {"versioning": "Suspended"}, {"object_lock": True}]
)
async def test_changes_in_a_bucket_are_preserved_and_can_be_merged_later(sites, settings):
    a, b = sites
    await diverge(a, b, **settings)
    had = await read_tree(a)
    bucket = await read_tree(b, ["/bucket"])
    for _ in range(2):
        await finish_failback(b, a)
        assert await read_tree(b, ["/bucket"]) == bucket
        assert await read_tree(a) == await read_tree(b)
    assert await b.read("/plain/new") == b"late"
    (snapshot,) = await a.snapshots.list()
    assert await read_tree(a, revision=snapshot.revision) == had
    assert ("unreplicated change", "/bucket/gone/2") in await unmerged(a)

    await finish_failback(b, a, merge=["/bucket/new", "/bucket/gone/1"])
    assert await b.read("/bucket/new") == b"late"
    assert await preview(b, a) == {
        ("/bucket/changed", "changed", False),
        ("/bucket/gone", "deleted", False),
        ("/bucket/gone/2", "deleted", False),
    }

    for path in ("/bucket/new", "/plain/new"):  # what was merged once does not come back
        await b.remove(path)
    await finish_failback(b, a, merge=["/"])
    assert await read_files(a) == await read_files(b) == {"/bucket/changed": b"late", "/plain/changed": b"late"}
    assert not await preview(b, a)
    assert not await unmerged(a)
    assert not await b.snapshots.list()


async def test_naming_the_root_merges_everything(sites):
    a, b = sites
    await diverge(a, b)
    had = await read_tree(a)
    await finish_failback(b, a, merge=["/"])
    assert await read_tree(b) == had
    assert not await unmerged(a)


async def test_an_interrupted_failback_keeps_its_options(sites):
    a, b = sites
    await diverge(a, b)
    before = await read_files(b)
    await fail_back(b, a, auto_merge=False)
    await fail_back(b, a, merge=["/bucket/new"])
    await finish_failback(b, a)
    assert await read_files(b) == before | {"/bucket/new": b"late"}

    await b.write("/plain/changed", b"newer")
    await finish_failback(b, a, merge=["/plain"])
    assert await b.read("/plain/changed") == b"newer"
    assert await b.read("/plain/changed (a)") == b"late"


async def test_a_preview_or_a_mistyped_path_changes_nothing(clusters):
    a = await clusters.new("a", "/plain/f", auth=True)
    b = await clusters.new("b", auth=True)
    await a.buckets.create("team")
    link = await grant_access(a, "team")
    await catch_up((a, b), extras=["all"])
    await promote(b)
    await revoke_access(a, "team", link)
    await a.write("/team/new", b"")
    await a.remove("/plain/f")
    lengths = [clusters.log_length(site) for site in (a, b)]

    assert await preview(b, a) >= {
        ("team-key", "removed", True),
        ("/team/public", "made private", True),
        ("/team/new", "created", False),
        ("/plain/f", "deleted", True),
    }
    chosen = await preview(b, a, merge=["/team"], auto_merge=False)
    assert chosen >= {("/team/new", "created", True), ("/plain/f", "deleted", False)}
    with pytest.raises(errors.NotFound, match="cannot merge /taem"):
        await fail_back(b, a, merge=["/taem"])
    for mistake in ("/team", [""]):
        with pytest.raises(errors.InvalidRequest, match="list of paths"):
            await fail_back(b, a, merge=mistake)
    assert [clusters.log_length(site) for site in (a, b)] == lengths


async def test_revocations_in_a_bucket_are_merged_but_not_the_effects_of_its_deletion(clusters):
    a = await clusters.new("a", auth=True)
    b = await clusters.new("b", auth=True)
    for name in ("revoked", "deleted", "recreated"):
        await a.buckets.create(name)
        await a.write(f"/{name}/f", b"common", public=True)
        await a.buckets.set_policy(name, public_policy(f"{name}/open/*"))
        await a.admin.quotas.set(f"/{name}", files_max=10)
    await catch_up((a, b), extras=["all"])
    await promote(b)
    await a.buckets.set_policy("revoked", None)
    await a.write("/revoked/f", b"private")
    await a.buckets.set("revoked", public_access_block=PublicAccessBlock(block_public_acls=True), tags={"a": "b"})
    await b.buckets.set("revoked", public_access_block=PublicAccessBlock(block_public_policy=True))
    for name in ("deleted", "recreated"):
        await a.buckets.delete(name, force=True)
    await a.buckets.create("recreated")
    await a.buckets.set_policy("recreated", public_policy("recreated/*"))

    await finish_failback(b, a)
    for site in (a, b):
        revoked = await site.buckets.show("revoked")
        assert revoked.public_access_block == PublicAccessBlock(block_public_acls=True, block_public_policy=True)
        assert revoked.tags is None
        assert await site.buckets.show_policy("revoked") is None
        assert not (await site.stat("/revoked/f")).public
        for name in ("deleted", "recreated"):
            assert await site.buckets.show_policy(name) == public_policy(f"{name}/open/*")
            assert (await site.admin.quotas.show(f"/{name}")).files_max == 10

    await finish_failback(b, a, merge=["/revoked", "/deleted"])
    assert await read_files(b) == {"/revoked/f": b"private", "/recreated/f": b"common"}
    assert "/deleted" not in {share.path for share in await b.shares.list()}


async def test_a_named_object_brings_the_settings_of_its_new_bucket(sites):
    a, b = sites
    await catch_up(sites)
    await promote(b)
    await a.buckets.create("late", versioning="Enabled")
    for name in ("wanted", "other"):
        await a.write(f"/late/d/{name}", b"late", parents=True)
    await finish_failback(b, a)
    assert not await b.exists("/late")
    await finish_failback(b, a, merge=["/late/d/wanted"])
    assert (await b.buckets.show("late")).versioning == "Enabled"
    assert await preview(b, a) == {("/late/d/other", "created", False)}


async def test_a_bucket_is_protected_without_a_common_revision_and_if_only_a_part_is_replicated(clusters):
    a = await clusters.new("a", "/bucket/part/f")
    b = await clusters.new("b")
    await catch_up((a, b), ["/bucket/part"])
    await promote(b)
    other = await clusters.new("c")
    await other.buckets.create("bucket")
    await other.write("/bucket/part/g", b"other", parents=True)
    await finish_failback(b, other, force=True)
    assert await preview(b, other) == {("/bucket/part/g", "created", False)}
    await finish_failback(b, other, merge=["/bucket"])
    assert (await read_files(b)).keys() == {"/bucket/part/f", "/bucket/part/g"}


async def test_unmerged_versions_and_permanent_deletions_stay_without_effect_after_a_switchover(sites, tmp_path):
    a, b = sites
    await a.buckets.create("table", versioning="Enabled")
    await a.write("/table/reverted", b"first")
    erased = [await a.write(f"/table/{name}", b"common") for name in ("reverted", "erased")]
    await diverge(a, b, versioning="Enabled")
    for entry in erased:
        await a.history.delete(entry.path, [entry.revision])
    histories = await read_histories(b)
    await finish_failback(b, a, auto_merge=False)
    assert await read_histories(b) == histories
    files = await read_files(b)

    await switch_over(b, a)
    await finish_failback(a, b)
    await restore_withheld(a, "/")
    assert await read_files(a) == await read_files(b) == files
    with pytest.raises(errors.Conflict, match="raftfs get --revision returned-at-r") as raised:
        await fail_back(a, b, merge=["/bucket"])
    await assert_advice_downloads_the_changes(raised.value, a, tmp_path)


async def test_a_switchover_leaves_nothing_unmerged(sites):
    a, b = sites
    await a.buckets.create("bucket", versioning="Enabled")
    await a.write("/bucket/log", bytes(limits.CHUNK_BYTES + 9))
    await catch_up(sites)
    await a.append("/bucket/log", b"end")
    await switch_over(a, b)
    await finish_failback(b, a)
    assert not await unmerged(a)
    assert not await b.snapshots.list()


async def test_changes_are_neither_dropped_nor_merged_without_their_snapshots(sites, tmp_path):
    a, b = sites
    await diverge(a, b)
    name = f"returned-at-r{await a.revision()}"
    await a.snapshots.create(name, revision=await a.revision() - 1)
    with pytest.raises(errors.Conflict, match=f"need the snapshot {name}"):
        await finish_failback(b, a)
    assert await a.read("/bucket/new") == b"late"
    await a.snapshots.delete(name)
    await finish_failback(b, a)
    assert {path for path in await read_files(b) if path.startswith("/plain")} == {"/plain/changed", "/plain/new"}

    for site in (b, a):
        (snapshot,) = await site.snapshots.list()
        await site.snapshots.delete(snapshot.name)
        with pytest.raises(errors.Conflict, match=f"{snapshot.name}.* was deleted") as raised:
            await fail_back(b, a, merge=["/bucket"])
        if site is b:
            await assert_advice_downloads_the_changes(raised.value, a, tmp_path)


async def test_a_directory_that_a_file_has_replaced_keeps_its_quota(sites):
    a, b = sites
    await a.buckets.create("bucket")
    await a.write("/bucket/d/e/f", b"common", parents=True)
    await a.admin.quotas.set("/bucket/d/e", files_max=10)
    await catch_up(sites, extras=["quotas"])
    await promote(b)
    await a.remove("/bucket/d", recursive=True)
    await a.write("/bucket/d", b"late")
    await finish_failback(b, a)
    assert (await b.admin.quotas.show("/bucket/d/e")).files_max == 10
    await finish_failback(b, a, merge=["/bucket/d"])
    assert await read_files(b) == {"/bucket/d": b"late"}


async def test_a_new_bucket_with_locked_objects_does_not_stop_the_failback(sites):
    a, b = sites
    await catch_up(sites)
    await promote(b)
    await a.buckets.create("vault", object_lock=True)
    await a.admin.retention.enable("/vault", mode="compliance", days=1)
    await a.write("/vault/f", b"locked")
    await finish_failback(b, a)
    assert await read_files(a) == await read_files(b) == {}
    await finish_failback(b, a, merge=["/vault"])
    assert await read_files(a) == await read_files(b) == {"/vault/f": b"locked"}
