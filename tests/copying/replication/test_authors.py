"""Authors survive replication, failover and failback, and the restore of a backup."""

from pathlib import Path

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.copying.replication import fail_back, follow, promote
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.files.replay import fast_forward_standby
from raftfs.copying.replication.target import Standby
from tests.copying.replication.clusters import ClusterFactory, read_files

LARGE = bytes(limits.CHUNK_BYTES + 1)


async def users(clusters: ClusterFactory, site: AsyncClient, *names: str) -> list[AsyncClient]:
    tokens = [await site.admin.tokens.create(name, ["writer:/"]) for name in names]
    return [await clusters.enter_async_context(AsyncClient(site.options.endpoints, token=one)) for one in tokens]


async def authors(site: AsyncClient) -> dict[str, str | None]:
    entries = [entry async for page in site._export_pages("/") for entry in page.entries]
    return {entry.path: entry.author and entry.author.name for entry in entries if entry.path != "/"}


async def story(site: AsyncClient, path: str) -> list[tuple[str | None, ...]]:
    versions = (await site.history.list(path)).versions
    return [tuple(who and who.name for who in (one.author, one.moved_by, one.ended_by)) for one in versions]


async def test_versions_and_deletions_keep_their_authors_through_failover_and_failback(clusters: ClusterFactory):
    source, standby = await clusters.new("a", auth=True), await clusters.new("b", auth=True)
    ann, bob = await users(clusters, source, "ann", "bob")
    await ann.mkdir("/d")
    for name in ("kept", "edited", "deleted", "moved", "late", "in-transaction"):
        await bob.write(f"/d/{name}", b"1")
    await follow(source, standby, once=True)
    await ann.write("/d/edited", LARGE)
    await bob.set_metadata("/d/edited", {"a": "b"})
    await ann.remove("/d/deleted")
    await ann.rename("/d/moved", "/d/there")
    for number in range(6):
        await (ann, bob)[number % 2].write(f"/d/small-{number}", b"2")
    async with ann.transaction() as txn:  # is applied by a comparison
        txn.write("/d/in-transaction", b"2")
        txn.remove("/d/in-transaction")
    await follow(source, standby, once=True)
    assert await authors(standby) == await authors(source)
    for name in ("edited", "deleted", "moved", "there", "in-transaction"):
        assert await story(standby, f"/d/{name}") == await story(source, f"/d/{name}")

    await ann.write("/unreplicated/f", b"3", parents=True)
    await ann.remove("/d/late")
    await promote(standby)
    (eve,) = await users(clusters, standby, "eve")
    promoted_at = (await eve.write("/d/kept", b"4")).revision
    await fail_back(standby, source)
    await follow(standby, source, once=True)
    undone = {one.path: one.result for one in (await standby.history.undo("ann", since=promoted_at)).changes}
    assert undone == dict.fromkeys(["/unreplicated", "/unreplicated/f", "/d/late"], "skipped")
    for site in (source, standby):
        found = await authors(site)
        assert [found[path] for path in ("/unreplicated", "/unreplicated/f", "/d/kept")] == ["ann", "ann", "eve"]
        assert (await story(site, "/d/late"))[0] == ("bob", None, "ann")


async def test_a_deletion_found_by_a_comparison_belongs_to_whoever_deleted(clusters: ClusterFactory):
    source, standby = await clusters.new("a", "/d/f", "/d/g", auth=True), await clusters.new("b", auth=True)
    ann, bob = await users(clusters, source, "ann", "bob")
    await follow(source, standby, once=True)
    await ann.write("/d/f", b"1")
    await bob.remove("/d", recursive=True)
    await ann.mkdir("/d")
    reader = SourceReader(source, BandwidthLimiter(()), 1)
    await fast_forward_standby(reader, await Standby.load(standby), await source.revision())
    for path in ("/d/f", "/d/g"):
        assert (await story(standby, path))[0][2] == "bob"


async def test_failback_attributes_each_deletion_in_a_directory_separately(clusters: ClusterFactory):
    source, standby = await clusters.new("a", "/d/f", "/d/g", auth=True), await clusters.new("b", auth=True)
    ann, bob = await users(clusters, source, "ann", "bob")
    await follow(source, standby, once=True)
    await bob.remove("/d/f")
    await ann.remove("/d", recursive=True)
    await promote(standby)
    await fail_back(standby, source)
    await follow(standby, source, once=True)
    assert [(await story(standby, path))[0][2] for path in ("/d/f", "/d/g", "/d")] == ["bob", "ann", "ann"]


async def test_an_undo_after_failover_covers_replicated_changes_but_not_the_initial_copy(clusters: ClusterFactory):
    source, standby = await clusters.new("a", "/1", "/2", "/3", auth=True), await clusters.new("b", auth=True)
    ann, bob = await users(clusters, source, "ann", "bob")
    for path in ("/old/kept", "/old/edited"):
        await ann.write(path, b"old", parents=True)
    await follow(source, standby, once=True)
    await ann.write("/old/edited", b"bad")
    await ann.write("/1", b"bad")
    await bob.write("/2", b"good")
    await ann.remove("/3")
    await ann.write("/new/bad", b"bad", parents=True)
    await bob.write("/new/good", b"good")
    await follow(source, standby, once=True)
    await promote(standby)
    done = await standby.history.undo("ann", since="1h")
    old = {"/old/kept": b"old", "/old/edited": b"old"}
    assert await read_files(standby) == old | {"/1": b"/1", "/2": b"good", "/3": b"/3", "/new/good": b"good"}
    assert {one.path for one in done.changes if one.result == "skipped"} == {"/old", *old}


async def test_a_full_restore_by_an_administrator_keeps_the_authors(clusters: ClusterFactory, tmp_path: Path):
    site = await clusters.new("a", auth=True)
    ann, bob = await users(clusters, site, "ann", "bob")
    await ann.mkdir("/d")
    await bob.write("/d/large", LARGE)
    await ann.write("/d/small", b"1")
    await backup.create(site, tmp_path / "backup", secrets=False)
    source = backup.open_source(str(tmp_path / "backup"))
    clusters.callback(source.close)

    fresh = await clusters.new("b", auth=True)
    await backup.restore(fresh, source)
    assert {one.result for one in (await fresh.history.undo("ann", since=0)).changes} == {"skipped"}
    assert (await authors(fresh), await read_files(fresh)) == (await authors(site), await read_files(site))
    await backup.restore_paths(fresh, source, ["/d/small"], to="/copy")
    assert (await authors(fresh))["/copy"] == "root"

    (writer,) = await users(clusters, await clusters.new("c", auth=True), "writer")
    await backup.restore_paths(writer, source, ["/"])
    assert set((await authors(writer)).values()) == {"writer"}
