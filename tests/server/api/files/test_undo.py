"""Listing and undoing the changes of one author."""

import asyncio
import random
from contextlib import suppress
from typing import Any

import pytest

from raftfs import AsyncClient, Transaction, errors, limits
from raftfs.copying.replication.target import read_status
from raftfs.models import Author
from raftfs.models.replication import Marker, MarkerChange
from raftfs.server.state.commands import CommitFile, Envelope, Prune, encode
from raftfs.server.state.rules import EVENTS_MIN, UNDO_REPLICATION_LAG_MS_MAX
from tests.copying.replication.standby_checker import EXPECTED_ERRORS, read_tree
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.files.undo_site import Site, change_randomly, results, site, write_all
from tests.support.expendable_history import prune_expendable_history
from tests.system.security.token_requests import ROOT, send

__all__ = ["site"]  # a fixture

DAY_MS = 86_400_000
with_seeds = pytest.mark.parametrize(
    "seeds", [range(1), pytest.param(range(1, 150), marks=pytest.mark.deep)], ids=["few", "many"]
)


async def test_every_kind_of_change_is_undone_and_the_undo_can_be_reversed(site: Site) -> None:
    _, admin, thief, other = site
    names = [
        "overwritten",
        "deleted",
        "renamed",
        "a\n%é",
        "mode",
        "to-dir",
        "to-file/x",
        "tree/deep/x",
        "moved/x",
        "mixed/x",
        "mixed/y",
    ]
    await write_all(other, *(f"/d/{name}" for name in names))
    await other.set_metadata("/d/mixed", {"kept": "1"})
    await admin.admin.quotas.set("/d/tree/deep", files_max=5)
    since, good = await admin.revision(), await read_tree(admin)
    untouched = [await admin.stat(f"/d/{name}") for name in ("renamed", "moved/x", "tree/deep/x", "deleted")]
    await write_all(thief, "/d/overwritten", "/d/overwritten", "/d/a\n%é", "/d/mixed/x", "/new/deep/x", data=b"bad")
    await thief.set_metadata("/d/mode", {"mode": "0o100000"}, content_type="text/html")
    await thief.set_metadata("/d/mixed", {"kept": "2", "added": "3"})
    await thief.set_metadata("/", {"added": "4"})
    for name in ("deleted", "to-dir", "to-file", "tree", "mixed"):
        await thief.remove(f"/d/{name}", recursive=True)
    await write_all(thief, "/d/to-dir/x", "/d/to-file", data=b"bad")
    for name in ("renamed", "moved", "overwritten"):
        await thief.rename(f"/d/{name}", f"/d/{name}.locked")
    bad, before = await read_tree(admin), await admin.revision()

    planned = await admin.history.undo("thief", since=since, dry_run=True)
    assert (await admin.revision(), planned.snapshot, await admin.snapshots.list()) == (before, None, [])
    done = await admin.history.undo("thief", since=since)
    assert results(done) == results(planned)
    assert set(results(done).values()) == {"restored", "removed", "moved"}
    assert await read_tree(admin) == good
    assert [await admin.stat(one.path) for one in untouched] == untouched
    assert (await admin.admin.quotas.show("/d/tree/deep")).files_max == 5
    assert [(one.name, one.revision) for one in await admin.snapshots.list()] == [(done.snapshot, before)]
    assert ((await admin.history.undo("thief", since=since)).changes, await admin.revision()) == ([], done.revision)
    await admin.history.undo("root:root", since=done.started, until=done.revision)
    assert await read_tree(admin) == bad


async def test_later_changes_of_others_are_conflicts_and_are_left(site: Site) -> None:
    _, admin, thief, other = site
    since = await write_all(other, "/edited", "/deleted", "/between", "/recreated", "/dir/x", "/dir/y")
    await write_all(thief, "/edited", "/deleted", "/between", "/new/x", data=b"bad")
    await thief.remove("/recreated")
    await thief.rename("/dir", "/there")
    await write_all(other, "/edited", "/between", "/recreated", "/new/y", "/there/x", data=b"good")
    await other.remove("/deleted")
    await thief.write("/between", b"bad")
    planned = await admin.history.undo("thief", since=since, dry_run=True)
    done = await admin.history.undo("thief", since=since)
    conflicts = {one.path: one.detail for one in done.changes if one.result == "conflict"}
    assert conflicts.keys() == {"/edited", "/deleted", "/between", "/recreated", "/new", "/there", "/there/x"}
    assert conflicts["/edited"].startswith("other changed it afterwards")
    assert planned.changes == done.changes
    files = {path: one[3] for path, one in (await read_tree(admin)).items() if one[0] == "file"}
    kept = dict.fromkeys(["/edited", "/between", "/recreated", "/new/y", "/there/x"], b"good")
    assert files == kept | {"/dir/x": b"/dir/x", "/dir/y": b"/dir/y"}


@pytest.mark.parametrize("removed", ["/top", "/top/replaced"])
async def test_directory_that_was_replaced_and_then_deleted_gets_its_metadata_back(site: Site, removed: str) -> None:
    _, admin, thief, other = site
    for name in ("replaced", "moved"):
        await other.mkdir(f"/top/{name}", parents=True)
        await other.set_metadata(f"/top/{name}", {"name": name})
    since, good = await admin.revision(), await read_tree(admin)
    await thief.rename("/top/moved", "/top/replaced", replace=True)
    await thief.remove(removed, recursive=True)
    await admin.history.undo("thief", since=since)
    assert await read_tree(admin) == good
    assert (await admin.history.undo("thief", since=since)).changes == []


@with_seeds
async def test_random_changes_are_undone_despite_an_interruption(site: Site, seeds: range) -> None:
    cluster, admin, thief, other = site

    for seed in seeds:
        rng = random.Random(seed)
        await change_randomly(other, rng, 6)
        since, good = await admin.revision(), await read_tree(admin)
        await change_randomly(thief, rng, 12)
        bad, before = await read_tree(admin), await admin.revision()
        await send(cluster.urls[0], "POST", "/v1/undo", ROOT, {"author": "thief", "since": since})
        done = await admin.history.undo("thief", since=since)
        assert set(results(done).values()) <= {"restored", "removed", "moved"}, seed
        assert await read_tree(admin) == good, seed
        assert (await admin.history.undo("thief", since=since)).changes == [], seed
        await admin.history.undo("root:root", since=before)
        assert await read_tree(admin) == bad, seed
        for snapshot in await admin.snapshots.list():
            await admin.snapshots.delete(snapshot.name)


@with_seeds
async def test_random_changes_of_others_in_between_are_kept(site: Site, seeds: range) -> None:
    _, admin, thief, other = site
    for seed in seeds:
        rng, since, theirs = random.Random(seed), await admin.revision(), {}
        for client in rng.choices([thief, other], k=12):
            await change_randomly(client, rng, 1)
        tree = await read_tree(admin)
        for path in (path for path in tree if tree[path][0] == "file"):
            last = (await admin.history.list(path, limit=1)).versions[0]
            if last.since <= since or (last.moved_by or last.author).name == "other":
                theirs[path] = tree[path]
        done = await admin.history.undo("thief", since=since)
        assert theirs.items() <= (await read_tree(admin)).items(), seed
        await admin.history.undo("thief", since=since)
        assert await admin.revision() == done.revision, seed


async def test_a_moved_file_stays_if_it_cannot_be_moved_back(site: Site) -> None:
    _, admin, thief, other = site
    since = await write_all(other, "/once", "/twice", "/dir/x", "/over", "/target")
    for source, target in ("/once", "/1"), ("/twice", "/step"), ("/step", "/2"), ("/dir", "/3"), ("/over", "/target"):
        await thief.rename(source, target, replace=True)
    await write_all(other, "/once", "/twice", "/dir/x", "/over", data=b"new")
    before = await read_tree(admin)
    done = await admin.history.undo("thief", since=since)
    assert await read_tree(admin) == before
    assert {one.path: one.detail for one in done.changes}["/2"] == "it was moved from /twice, and cannot be moved back"


async def test_a_moved_file_stays_if_its_way_back_is_blocked_indirectly(site: Site) -> None:
    _, admin, thief, other = site
    since = await write_all(other, "/first", "/second", "/marked", "/dir/x")
    await thief.set_metadata("/marked", {"a": "b"})
    for source, target in ("/first", "/1"), ("/second", "/first"), ("/marked", "/2"), ("/dir/x", "/3"):
        await thief.rename(source, target)
    await other.rmdir("/dir")
    await write_all(other, "/second", "/marked", "/dir", data=b"new")
    before = await read_tree(admin)
    await admin.history.undo("thief", since=since)
    assert await read_tree(admin) == before


async def contents_below(client: AsyncClient, top: str) -> set[bytes]:
    return {await client.read(one.path) async for one in client.list(top, recursive=True) if one.type == "file"}


async def test_undo_after_its_reversal_keeps_the_files_of_a_renamed_directory(site: Site) -> None:
    _, admin, thief, other = site
    since = await write_all(other, "/docs/g", "/docs/h")
    await thief.rename("/docs", "/docs2")
    first = await admin.history.undo("thief", since=since)
    await admin.history.undo("root:root", since=first.started, until=first.revision)
    second = await admin.history.undo("thief", since=since)
    assert results(second)["/docs2/g"] == "conflict"
    assert await contents_below(admin, "/docs2") == {b"/docs/g", b"/docs/h"}


async def test_reversal_keeps_the_files_that_an_undo_moved_back_in_several_pages(site: Site) -> None:
    _, admin, thief, other = site
    async with other.transaction() as txn:
        for number in range(limits.UNDO_PAGE_PATHS_MAX):
            txn.write(f"/docs/{number}", b"x", parents=True)
    since = await admin.revision()
    await thief.rename("/docs", "/new/docs", parents=True)
    first = await admin.history.undo("thief", since=since)
    await other.write("/new", b"in the way")
    before = await read_tree(admin)
    await admin.history.undo("root:root", since=first.started, until=first.revision)
    assert await read_tree(admin) == before


@with_seeds
async def test_no_sequence_of_undos_deletes_files_that_were_only_renamed(site: Site, seeds: range) -> None:
    _, admin, thief, other = site
    for seed in seeds:
        rng, top = random.Random(seed), f"/{seed}"
        since = await write_all(other, *(f"{top}/{name}" for name in ("a/a", "a/b/a", "b", "c/c")))
        written = await contents_below(admin, top)
        undos = [("thief", since, None)]
        for _ in range(14):
            if rng.random() < 0.5:
                source = rng.choice([one.path async for one in admin.list(top, recursive=True)])
                target = "/".join([top, *rng.choices("abcd", k=rng.randint(1, 2))])
                with suppress(*EXPECTED_ERRORS):
                    await rng.choice([thief, thief, other]).rename(source, target, replace=False, parents=True)
                continue
            author, first, last = rng.choice(undos)
            done = await admin.history.undo(author, since=first, until=last)
            if done.revision > done.started:
                undos.append(("root:root", done.started, done.revision))
            assert await contents_below(admin, top) == written, seed
        for snapshot in await admin.snapshots.list():
            await admin.snapshots.delete(snapshot.name)


async def test_a_share_of_the_author_is_reported_until_it_is_revoked(site: Site) -> None:
    _, admin, thief, other = site
    since = await write_all(other, "/leaked/x", "/wanted/x")
    await other.shares.create("/wanted", public=True)
    await thief.shares.create("/leaked", public=True)
    assert results(await admin.history.undo("thief", since=since)) == {"/leaked": "skipped"}
    await admin.shares.delete("/leaked")
    assert results(await admin.history.undo("thief", since=since)) == {}


async def test_full_disks_allow_an_undo_until_half_of_the_reserve_is_used(site: Site) -> None:
    cluster, admin, thief, other = site
    await other.mkdir("/empty")
    since, good = await write_all(other, "/renamed", "/overwritten", "/dir/x", "/mode"), await read_tree(admin)
    await write_all(thief, "/overwritten", "/junk", data=b"bad")
    await thief.rename("/renamed", "/renamed.locked")
    await thief.rename("/dir", "/dir.locked")
    await thief.set_metadata("/mode", {"a": "b"})
    await thief.remove("/empty", recursive=True)
    bad, node = await read_tree(admin), cluster.nodes["n1"]
    space = node.service.context.space
    node.volume.free_bytes = space.reserve_bytes // 3
    space.measure()
    with pytest.raises(errors.StorageFull):
        await admin.history.undo("thief", since=since)
    assert await read_tree(admin) == bad
    node.volume.free_bytes = space.reserve_bytes * 3 // 4
    space.measure()
    with pytest.raises(errors.StorageFull):
        await other.mkdir("/new")
    await admin.history.undo("thief", since=since)
    assert await read_tree(admin) == good


async def test_a_misspelled_author_is_rejected_and_a_reused_name_needs_an_unambiguous_range(site: Site) -> None:
    cluster, admin, thief, _ = site
    revoked_at = await write_all(thief, "/bad")
    await admin.admin.tokens.revoke("thief")
    for call in admin.history.changes, admin.history.undo:
        with pytest.raises(errors.NotFound, match="unknown author 'theif'"):
            await call("theif", since=0)
        await call("other", since=0)
        await call("thief", since=revoked_at)
    pass_time(cluster, 1000)
    async with AsyncClient(cluster.urls[0], token=await admin.admin.tokens.create("thief", ["writer:/"])) as successor:
        await write_all(successor, "/good")
    with pytest.raises(errors.InvalidRequest, match=f"until revision {revoked_at} for the revoked one"):
        await admin.history.undo("thief", since=0)
    assert results(await admin.history.undo("thief", since=revoked_at, dry_run=True)) == {"/good": "removed"}
    assert results(await admin.history.undo("thief", since=0, until=revoked_at)) == {"/bad": "removed"}


async def replicate(admin: AsyncClient, txn: Transaction, author: Author, time_ms: int, **dates: Any) -> None:
    """Commit a replicator's step, and leave the cluster writable."""
    txn._attribute_to(author)
    marker = Marker(source="a", paths=["/"], revision=0, time_ms=time_ms, is_promoted=True)
    txn.marker = MarkerChange(if_match=(await read_status(admin)).version, marker=marker, **dates)
    await admin._commit(txn)


async def test_replicated_changes_are_skipped_if_they_arrived_late(site: Site) -> None:
    admin, author, now = (
        site.admin,
        Author(type="token", name="ann"),
        site.cluster.nodes["n1"].service.reader.clock_ms(),
    )
    old = now - UNDO_REPLICATION_LAG_MS_MAX - 1
    await replicate(admin, Transaction(), author, now)
    since = await write_all(admin, "/old-edit", "/new-edit", "/mode", "/late-rename")
    txn = Transaction()
    for path in ("/old", "/old-but-edited", "/new", "/old-edit", "/new-edit"):
        txn.write(path, b"")
    txn.set_metadata("/mode", {"a": "b"})
    times = [(old, old), (old, now), (now, now), (old, old), (old, now), (old, old)]
    await replicate(admin, txn, author, now, dates=[(number, *one) for number, one in enumerate(times)])
    (txn := Transaction()).rename("/late-rename", "/there")
    await replicate(admin, txn, author, old)
    skipped = dict.fromkeys(["/old", "/old-but-edited", "/old-edit", "/late-rename", "/there"], "skipped")
    undone = {"/new": "removed", "/new-edit": "restored", "/mode": "restored"}
    assert results(await admin.history.undo("ann", since=since)) == skipped | undone


@pytest.mark.deep
async def test_a_very_deep_tree_is_undone(site: Site) -> None:
    await site.thief.mkdir("/a" * 100, parents=True)
    await site.admin.history.undo("thief", since=0)
    assert not await site.admin.exists("/a")


async def test_large_changes_are_listed_and_undone_in_pages(site: Site) -> None:
    cluster, admin, thief, other = site
    async with other.transaction() as txn:
        for number in range(limits.UNDO_PAGE_PATHS_MAX + 50):
            txn.write(f"/d/{number % 7}/{number}", b"x", parents=True)
    since, good = await admin.revision(), await read_tree(admin)
    await thief.copy("/d", "/copy")
    await other.mkdir("/unrelated")
    async with thief.transaction() as txn:
        txn.remove("/d", recursive=True)
        txn.mkdir("/d")
    first = await admin.history.changes("thief", since=since, limit=1)
    second = await admin.history.changes("thief", since=since, until=first.next)
    listed = [[one.change for event in page.events for one in event.changes] for page in (first, second)]
    assert (listed, second.next) == ([["removed", "created"], ["copied"]], None)
    page = (await send(cluster.urls[0], "POST", "/v1/undo", ROOT, {"author": "thief", "since": since})).json
    assert len(page["changes"]) == limits.UNDO_PAGE_PATHS_MAX
    await admin.history.undo("thief", since=since)
    await admin.rmdir("/unrelated")
    assert await read_tree(admin) == good


async def test_a_write_between_the_decision_and_the_commit_is_kept(site: Site) -> None:
    cluster, admin, thief, other = site
    since = await write_all(other, "/raced", "/calm")
    await write_all(thief, "/raced", "/calm", data=b"bad")
    entries = len(cluster.log.entries)
    # The undo's first entry is its snapshot, which follows the decision and precedes the commit.
    undoing = asyncio.create_task(admin.history.undo("thief", since=since))
    while len(cluster.log.entries) == entries and not undoing.done():  # noqa: ASYNC110
        await asyncio.sleep(0)
    await cluster.nodes["n1"].service.proposer.propose(CommitFile("/raced", 4, b"good"))
    found = {one.path: (one.result, one.detail) for one in (await undoing).changes}
    assert found == {"/raced": ("conflict", "it was changed during the undo"), "/calm": ("restored", "")}
    assert (await admin.read("/raced"), await admin.read("/calm")) == (b"good", b"/calm")


def pass_time(cluster: InProcessCluster, duration_ms: int) -> None:
    """Advance the time of the state, and prune what is then due."""
    time_ms = cluster.nodes["n1"].service.reader.clock_ms() + duration_ms
    while cluster.log.append("n1", encode(Envelope(Prune(), time_ms))).pruned:
        pass


@pytest.mark.parametrize("removed", ["/logs/d/f", "/logs/d", "/logs"])
async def test_version_that_was_pruned_for_space_is_reported_as_such(site: Site, removed: str) -> None:
    cluster, admin, thief, _ = site
    await admin.buckets.create("logs")
    since = await write_all(admin, "/logs/d/f")
    await thief.remove(removed, recursive=True)
    await prune_expendable_history(cluster)
    done = await admin.history.undo("thief", since=since)
    (lost,) = [one for one in done.changes if one.result == "lost"]
    assert "the history of the bucket logs was pruned for space, up to " in lost.detail


async def test_purged_and_pruned_versions_are_reported_as_lost(site: Site) -> None:
    cluster, admin, thief, other = site
    await admin.admin.cluster.set_settings({"history_versions": 2})
    await write_all(other, "/in-snapshot")
    await admin.snapshots.create("s")
    since = await write_all(other, "/purged", "/pruned")
    original = await admin.stat("/purged")
    await write_all(thief, "/purged", *["/pruned", "/in-snapshot", "/new"] * 5, data=b"bad")
    await thief.history.delete("/purged", original.revision)
    pass_time(cluster, DAY_MS)
    done = await admin.history.undo("thief", since=since)
    assert results(done) == {"/purged": "lost", "/pruned": "lost", "/in-snapshot": "restored", "/new": "removed"}
    assert await admin.read("/in-snapshot") == b"/in-snapshot"

    pass_time(cluster, 31 * DAY_MS)
    late = await admin.history.undo("thief", since=since)
    assert set(results(late).values()) == {"lost"}
    assert late.changes[0].detail.startswith("the history reaches back only to revision")

    jump = Transaction()  # to a revision at which the old events are no longer among the newest
    jump.mkdir("/later")
    marker = Marker(source="a", paths=["/later"], revision=2 * EVENTS_MIN, is_promoted=True)
    jump.marker = MarkerChange(if_match=0, marker=marker)
    await admin._commit(jump)
    for call in admin.history.changes, admin.history.undo:
        with pytest.raises(errors.Pruned, match=r"reaches back only to revision \d+ \(20"):
            await call("thief", since=since)


async def test_object_lock_and_quotas_are_respected(site: Site) -> None:
    _, admin, thief, other = site
    await admin.mkdir("/locked")
    await admin.admin.retention.enable("/locked", "compliance", days=1)
    since = await write_all(other, "/locked/f", "/small/f", "/free")
    await write_all(thief, "/locked/f", "/locked/new", "/small/f", "/free", data=b"x")
    await admin.admin.quotas.set("/small", bytes_max=1)
    done = await admin.history.undo("thief", since=since)
    assert results(done) == {
        "/locked/f": "restored",
        "/locked/new": "removed",
        "/small/f": "failed",
        "/free": "restored",
    }
    assert (await admin.history.list("/locked/new")).versions[0].object_lock is not None


async def test_a_person_is_selected_by_provider_and_subject(site: Site) -> None:
    admin = site.admin
    for subject, name in ("1", "thief"), ("1", "renamed"), ("2", "thief"):
        async with admin.transaction() as txn:
            txn.write(f"/{subject}-{name}", b"")
            txn.authors[0] = Author(type="person", name=name, provider="corp", subject=subject)
    assert (await admin.history.changes("thief", since=0)).events == []
    for author in ("corp:1", "person:corp:1"):
        assert results(await admin.history.undo(author, since="1h", dry_run=True)).keys() == {"/1-thief", "/1-renamed"}


async def test_invalid_requests_are_rejected(site: Site) -> None:
    for body in {"since": 99}, {"since": 0, "cursor": "nonsense"}, {"since": 0, "until": 99}:
        assert (await send(site.cluster.urls[0], "POST", "/v1/undo", ROOT, {"author": "thief", **body})).status == 400
    assert (await send(site.cluster.urls[0], "GET", "/v1/changes?author=a", ROOT)).status == 400
