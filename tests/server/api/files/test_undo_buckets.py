"""Undoing what an author did to buckets, to public flags and through lifecycle rules."""

from raftfs import Transaction
from raftfs.models.buckets import HistoryPolicy
from raftfs.models.lifecycle import LifecycleRule
from raftfs.server.state.commands import Envelope, Expire, SourceFile, encode
from tests.server.api.files.undo_site import Site, results, site, write_all

__all__ = ["site"]


async def expire(site: Site, directory: str, path: str) -> None:
    """Apply the rules of a directory to one path, as a pass of the leader would."""
    version = (await site.admin.admin.lifecycle.show(directory)).version
    command = Expire(directory, version, [SourceFile(path, (await site.admin.stat(path)).revision)], [path])
    time_ms = site.cluster.nodes["n1"].service.reader.clock_ms()
    site.cluster.log.append("n1", encode(Envelope(command, time_ms, format=5)))


async def test_a_rule_from_before_the_range_is_reported_until_it_is_disabled(site: Site) -> None:
    _, admin, thief, _ = site
    await write_all(admin, "/data/report", "/data/other")
    await thief.admin.lifecycle.set("/data", [LifecycleRule(id="x", prefix="report", expire_at_ms=1000)])
    since = await write_all(admin, "/later")
    assert (await admin.history.undo("thief", since=since)).changes == []
    await expire(site, "/data", "/data/report")

    planned = await admin.history.undo("thief", since=since, dry_run=True)
    assert results(planned) == {"/data/report": "restored", "/data": "skipped"}
    assert "`raftfs rule disable /data x`" in planned.changes[-1].detail
    await admin.admin.lifecycle.set("/data", [])
    assert results(await admin.history.undo("thief", since=since)) == {"/data/report": "restored"}
    assert await admin.read("/data/report") == b"/data/report"


async def test_old_versions_that_a_rule_deleted_are_reported_as_lost(site: Site) -> None:
    _, admin, thief, _ = site
    await admin.buckets.create("docs", versioning="Enabled")
    since = await write_all(admin, *["/docs/plan"] * 3)
    await thief.admin.lifecycle.set("/docs", [LifecycleRule(id="x", noncurrent_keep=1)])
    await expire(site, "/docs", "/docs/plan")
    assert len((await admin.history.list("/docs/plan")).versions) == 2
    await thief.admin.lifecycle.set("/docs", [])
    assert results(await admin.history.undo("thief", since=since)) == {"/docs": "lost"}
    assert (await admin.history.undo("other", since=since)).changes == []
    assert (await admin.history.undo("thief", since=await write_all(admin, "/later"))).changes == []


async def test_a_changed_configuration_is_left_and_reported(site: Site) -> None:
    _, admin, thief, _ = site
    await admin.buckets.create("docs", versioning="Enabled", tags={"team": "a"})
    since = await admin.revision()
    await thief.buckets.set("docs", tags={"team": "b"})
    await thief.set_metadata("/docs", {"note": "pay"})
    done = await admin.history.undo("thief", since=since)
    assert [(one.path, one.result) for one in done.changes if one.result != "skipped"] == [("/docs", "restored")]
    (notice,) = [one.detail for one in done.changes if one.result == "skipped"]
    assert "setting tags" in notice
    assert (await admin.buckets.show("docs")).tags == {"team": "b"}
    assert "note" not in (await admin.stat("/docs")).metadata
    await admin.buckets.set("docs", tags={"team": "a"})
    assert (await admin.history.undo("thief", since=since)).changes == []


async def test_a_deleted_bucket_returns_with_its_configuration_and_policy(site: Site) -> None:
    _, admin, thief, _ = site
    await admin.buckets.create("docs", versioning="Enabled", tags={"team": "a"})
    await admin.admin.history_policies.set("/docs", HistoryPolicy(versions=500))
    await admin.admin.cluster.set_settings({"history_versions": 1})
    since = await write_all(admin, *["/docs/plan"] * 4)
    txn = Transaction()  # with two operations, the deletion is not reversed as a whole
    txn.remove("/docs/plan")
    txn.remove("/docs", recursive=True)
    await thief._commit(txn)
    assert results(await admin.history.undo("thief", since=since)) == {"/docs": "restored"}
    bucket = await admin.buckets.show("docs")
    assert (bucket.versioning, bucket.tags, bucket.history_policy) == (
        "Enabled",
        {"team": "a"},
        HistoryPolicy(versions=500),
    )
    assert await admin.read("/docs/plan") == b"/docs/plan"
    assert bucket.quota.kept_files >= 3


async def test_a_bucket_that_was_created_again_without_its_configuration_is_reported(site: Site) -> None:
    _, admin, thief, _ = site
    await admin.buckets.create("docs", versioning="Enabled")
    since = await write_all(admin, "/docs/plan")
    await thief.remove("/docs", recursive=True)
    await thief.mkdir("/docs")
    assert results(await admin.history.undo("thief", since=since)) == {"/docs/plan": "restored", "/docs": "skipped"}


async def test_public_flags_are_removed_but_never_restored(site: Site) -> None:
    _, admin, thief, _ = site
    await admin.write("/site/logo", b"1", parents=True, public=True)
    await admin.write("/site/page", b"2", public=True)
    since = await write_all(admin, "/site/secret")
    await thief.shares.set_public("/site/secret", True)
    await thief.shares.set_public("/site/logo", False)
    await thief.write("/site/page", b"defaced")
    names = ["/site/secret", "/site/logo", "/site/page"]
    undone = await admin.history.undo("thief", since=since)
    assert results(undone) == {"/site/secret": "restored", "/site/logo": "skipped", "/site/page": "restored"}
    assert {one.path for one in undone.changes if "is not restored" in one.detail} == {"/site/logo", "/site/page"}
    assert [(await admin.stat(name)).public for name in names] == [False, False, False]
    assert results(await admin.history.undo("thief", since=since)) == {"/site/logo": "skipped"}
