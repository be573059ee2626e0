"""The changes that an undo does not reverse are listed, and reported for as long as they are in effect."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import AsyncClient, LifecycleRule
from raftfs.common.revisions import StoreRevision
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.undo.changes import Selection
from raftfs.server.state.undo.lasting import find_remaining_changes
from tests.server.api.files.undo_site import Site, results, site, write_all
from tests.server.state.driver import Driver, open_test_machine

__all__ = ["site"]

POLICY = (
    '{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/*"}]}'
)


@pytest.fixture
async def intruder(site: Site) -> AsyncIterator[AsyncClient]:
    token = await site.admin.admin.tokens.create("intruder", ["admin:/"])
    async with AsyncClient(site.cluster.urls[0], token=token) as client:
        yield client


async def listed(admin: AsyncClient, author: str, since: StoreRevision) -> list[tuple[str, str, str]]:
    events = (await admin.history.changes(author, since=since)).events
    return [(one.change, one.path, one.detail) for event in reversed(events) for one in event.changes]


async def test_configuration_is_listed_and_reported_until_it_is_corrected(site: Site, intruder: AsyncClient) -> None:
    admin = site.admin
    rule = LifecycleRule(id="old", expire_s=10**7)
    await write_all(admin, "/b/f")
    await admin.admin.quotas.set("/b", files_max=10)
    await admin.admin.lifecycle.set("/b", [rule])
    since = await admin.revision()

    await intruder.shares.create("/b/f")
    (link,) = await admin.shares.list()
    await intruder.buckets.set_policy("b", POLICY)
    await intruder.admin.quotas.set("/b", files_max=1)
    await intruder.admin.lifecycle.set("/b", [])
    await intruder.snapshots.create("planted")
    await intruder.admin.tokens.create("backdoor", ["admin:/"])
    await intruder.admin.cluster.set_settings({"history_versions": 5})
    await intruder.admin.cluster.set_cors(["https://example.org"])
    expected = [
        ("/b/f", f"created the share link {link.name}"),
        ("/b", "created the bucket policy"),
        ("/b", "changed the quota"),
        ("/b", "deleted the lifecycle rule 'old'"),
        ("/", "created the snapshot planted"),
        ("/", "created the token, key or user backdoor"),
        ("/", "changed the cluster setting history_versions"),
        ("/", "created the cluster's CORS origins"),
    ]
    await admin.admin.tokens.revoke("intruder")  # which ends its link
    assert await listed(admin, "intruder", since) == [("configured", *one) for one in expected]
    left = (await admin.history.undo("intruder", since=since)).changes
    assert [(one.result, one.path, one.detail.partition(", which")[0]) for one in left] == [
        ("skipped", path, f"the author {action}") for path, action in expected[1:]
    ]
    assert left[1].detail.endswith("It was files=10 bytes=none")

    await admin.shares.delete("/b")
    await admin.admin.quotas.set("/b", files_max=10)
    await admin.admin.lifecycle.set("/b", [rule])
    await admin.snapshots.delete("planted")
    await admin.admin.tokens.revoke("backdoor")
    await admin.admin.cluster.set_settings({"history_versions": None})
    await admin.admin.cluster.set_cors([])
    assert (await admin.history.undo("intruder", since=since)).changes == []


async def test_acls_and_bucket_settings_are_named(site: Site) -> None:
    _, admin, thief, _ = site
    since = await write_all(admin, "/b/f")
    await thief.shares.set_public("/b/f")
    await thief.buckets.set("b", tags={"a": "b"})
    assert await listed(admin, "thief", since) == [
        ("metadata", "/b/f", "set the ACL public-read"),
        ("metadata", "/b", "changed the bucket's setting tags"),
    ]


async def test_what_has_ended_with_a_deleted_directory_is_reported(site: Site, intruder: AsyncClient) -> None:
    admin = site.admin
    await write_all(admin, "/b/shared/f", "/b/ruled/f", "/b/limited/f")
    await admin.shares.create("/b/shared", public=True)
    await admin.admin.lifecycle.set("/b/ruled", [LifecycleRule(id="old", expire_s=10**7)])
    await admin.admin.quotas.set("/b/limited", files_max=10)
    since = await admin.revision()
    async with intruder.transaction() as txn:
        for name in ("shared", "ruled", "limited"):
            txn.remove(f"/b/{name}", recursive=True)
    done = await admin.history.undo("intruder", since=since)
    assert {one.path for one in done.changes if one.result == "skipped"} == {"/b/shared", "/b/ruled", "/b/limited"}


async def test_share_that_ends_with_the_undo_is_not_reported_nor_is_the_undo_itself(site: Site) -> None:
    _, admin, thief, _ = site
    since = await write_all(admin, "/b/f")
    await write_all(thief, "/b/loot")
    await thief.shares.create("/b/loot", public=True)
    await admin.admin.tokens.revoke("other")
    done = await admin.history.undo("thief", since=since)
    assert (results(done), await admin.shares.list()) == ({"/b/loot": "removed"}, [])
    reversal = await admin.history.undo("root:root", since=done.started, until=done.revision)
    assert [(one.result, one.detail.partition(" p")[0]) for one in reversal.changes] == [
        ("restored", ""),
        ("skipped", "the author deleted the"),  # the share, which does not return
    ]


async def test_permanent_deletions_are_lost_unless_the_author_wrote_the_version(site: Site) -> None:
    _, admin, thief, _ = site
    old = await admin.write("/f", b"old")
    since = await write_all(admin, "/f")
    own = await thief.write("/own", b"x")
    await thief.history.delete("/f", [old.revision])
    await thief.history.delete("/own", [own.revision])
    assert ("erased", "/f", "permanently deleted versions") in await listed(admin, "thief", since)
    assert results(await admin.history.undo("thief", since=since)) == {"/f": "lost"}


def test_flooding_the_record_does_not_hide_a_change(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", lambda path: open_test_machine(path, events_max=4)) as driver:
        driver.do(c.TokenCreate("thief", [c.Grant("admin", "/")], b"t" * 32))
        thief = driver.reader.run_query(find_token, name="thief")
        assert thief is not None
        driver.do(c.SetQuota("/", files=1), token=thief.id)
        for _ in range(3):
            driver.do(c.SnapshotCreate("noise"), token=thief.id)
            driver.do(c.SnapshotDelete("noise"), token=thief.id)
        notices = driver.reader.run_query(find_remaining_changes, Selection("thief", 0, 0))
        assert ["too many changes" in one.detail for one in notices] == [True]
