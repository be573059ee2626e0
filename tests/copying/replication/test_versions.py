"""Version IDs, history policies, bucket configuration and public flags across replication and failover."""

import pytest

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.copying.portable.version_export import export_versions
from raftfs.copying.replication import fail_back, follow, promote
from raftfs.models.buckets import HistoryPolicy
from tests.copying.replication.standby_checker import catch_up


async def read_versions(site: AsyncClient, *paths: str) -> dict[tuple[str, str | None], bytes | None]:
    """Return the data of each version by path and ID; None for a delete marker."""
    found: dict[tuple[str, str | None], bytes | None] = {}
    for path in paths:
        page = await site.history.list(path)
        for version in page.versions:
            found[path, version.version_id] = await site.read(path, at=version.since)
        found |= {(path, removal.version_id): None for removal in page.removals}
    return found


async def test_a_promoted_standby_has_the_version_ids_of_the_source(sites):
    source, target = sites
    await source.write("/docs/before", b"null version", parents=True)
    await source.buckets.set("docs", versioning="Enabled")
    await source.write("/docs/dir/initial", b"initial", parents=True)
    for site in sites:
        await site.admin.cluster.set_settings({"history_versions": 2})
    await catch_up(sites)
    for number in range(8):
        await source.write("/docs/plan", b"draft %d" % number)
    await source.write("/docs/plan", b"draft 7")
    await source.copy("/docs/plan", "/docs/copy")
    await source.set_metadata("/docs/copy", {"a": "b"})
    await source.copy("/docs/dir", "/docs/tree")
    await source.rename("/docs/dir/initial", "/docs/moved")
    await source.write("/docs/large", bytes(limits.INLINE_FILE_BYTES_MAX + 1))
    await source.remove("/docs/plan")
    await source.trash.restore("/docs/plan")
    await source.remove("/docs/before")
    await catch_up(sites)
    await promote(target)
    names = [f"/docs/{name}" for name in ("before", "plan", "copy", "tree/initial", "dir/initial", "moved", "large")]
    expected = await read_versions(source, *names)
    assert len(expected) >= 17
    assert await read_versions(target, *names) == expected


async def test_a_recreated_bucket_shows_no_old_versions_after_a_failover(sites):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    old = [await source.write(path, b"old") for path in ("/docs/plan", "/docs/plan", "/docs/gone", "/docs/gone")]
    await catch_up(sites)
    await source.buckets.delete("docs", force=True)
    await source.buckets.create("docs", versioning="Enabled")
    new = await source.write("/docs/plan", b"new")
    await catch_up(sites)
    await promote(target)
    assert [await target.history.show(one.path, one.version_id) for one in old] == [None] * 4
    assert await target.history.show(new.path, new.version_id) is not None


async def test_promotion_skips_the_revisions_that_the_source_may_have_used(sites):
    source, target = sites
    await source.write("/a", b"")
    await catch_up(sites)
    since = await target.revision()
    await source.write("/a", b"replicated")
    await catch_up(sites)
    await promote(target)
    assert (await target.write("/a", b"new")).revision > await source.revision() + limits.RECOVERY_GAP_REVISIONS
    async for event in target.watch("/", since=since):  # the gap does not push the events out
        assert [one.path for one in event.changes] == ["/a"]
        break


async def test_history_policies_follow_the_source(sites):
    source, target = sites
    for name in ("all", "some", "none"):
        await source.buckets.create(name, versioning="Enabled")
    await source.admin.history_policies.set("/some", HistoryPolicy(versions=50))
    await source.admin.history_policies.set("/none", None)
    await catch_up(sites)
    found = {one.path: one.policy for one in await target.admin.history_policies.list()}
    assert found == {"/all": HistoryPolicy(), "/some": HistoryPolicy(versions=50)}


async def test_public_flags_are_replicated_only_with_the_policies(sites, caplog: pytest.LogCaptureFixture):
    source, target = sites
    await source.write("/site/logo", b"1", parents=True, public=True)
    await catch_up(sites, extras=[])
    assert not (await target.stat("/site/logo")).public
    assert "/site/logo are private on the target" in caplog.text
    await follow(source, target, once=True, extras=["policies"], compare=True)
    assert (await target.stat("/site/logo")).public
    await source.copy("/site/logo", "/site/copy", public=True)
    await source.write("/site/page", b"2", public=True)
    await source.shares.set_public("/site/logo", False)
    await source.admin.cluster.set_settings({"ignore_public_acls": 1})
    await catch_up(sites)
    assert [(await target.stat(f"/site/{name}")).public for name in ("logo", "copy", "page")] == [False, True, True]
    assert (await target.admin.cluster.settings()).ignore_public_acls == 1


async def test_failback_merges_version_ids_and_bucket_settings(sites):
    old, new = sites
    await old.buckets.create("docs", versioning="Enabled", tags={"team": "a"})
    await catch_up(sites)
    unreplicated = await old.write("/docs/plan", b"only here")
    await old.buckets.set("docs", tags={"team": "b"})
    await promote(new)
    await fail_back(new, old, merge=["/"])
    await follow(new, old, once=True)
    for site in sites:
        assert (await site.stat("/docs/plan")).version_id == unreplicated.version_id
        assert (await site.buckets.show("docs")).tags == {"team": "b"}
    with pytest.raises(errors.RaftfsError):
        await old.write("/docs/plan", b"")


@pytest.mark.parametrize("is_prompt", [False, True])
async def test_a_bucket_shows_no_versions_of_a_renamed_one_after_a_failover(sites, is_prompt):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    old = [await source.write("/docs/plan", b"old") for _ in range(2)]
    await catch_up(sites)
    await source.rename("/docs", "/archive")
    await source.buckets.create("docs")
    if is_prompt:
        await catch_up(sites)
    await source.buckets.set("docs", versioning="Enabled")
    await catch_up(sites)
    # A standby's export has whatever could become visible later.
    assert not [one async for one in export_versions(target, "/docs") if one.versions]
    await promote(target)
    assert [await target.history.show(one.path, one.version_id) for one in old] == [None] * 2
