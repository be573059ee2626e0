"""Permanent deletions outside of versioning, history policies and object lock."""

from raftfs.client import AsyncClient
from raftfs.copying.replication import fail_back, promote, read_status, restore_withheld
from raftfs.copying.replication.history.ordinary_versions import list_file_versions
from raftfs.copying.replication.target import Standby
from tests.copying.replication.standby_checker import catch_up


async def read_history(site: AsyncClient, path: str) -> list[bytes]:
    return [await site.read(path, at=one.at) for one in await list_file_versions(site, path)]


async def test_a_deleted_version_is_withheld_and_can_be_restored(sites):
    source, target = sites
    await source.write("/f", b"first")
    await catch_up(sites)
    leaked = await source.write("/f", b"secret")
    await catch_up(sites)
    await source.write("/f", b"public")
    await source.history.delete("/f", leaked.revision)
    await catch_up(sites)
    assert await read_history(target, "/f") == [b"public", b"first"]
    await promote(target)
    assert await restore_withheld(target) == 1
    assert await read_history(target, "/f") == [b"public", b"secret", b"first"]


async def test_a_deleted_file_leaves_the_trash(sites):
    source, target = sites
    leaked = await source.write("/d/f", b"secret", parents=True)
    await catch_up(sites)
    await source.remove("/d/f")
    await catch_up(sites)
    assert [one.path for one in (await target.trash.list("/d")).versions] == ["/d/f"]
    await source.history.delete("/d/f", leaked.revision)
    await catch_up(sites)
    assert await read_history(target, "/d/f") == []
    assert (await target.trash.list("/d")).versions == []


async def test_a_version_from_before_versioning_is_withheld(sites):
    source, target = sites
    await source.buckets.create("docs")
    leaked = await source.write("/docs/f", b"secret")
    await catch_up(sites)
    await source.write("/docs/f", b"public")
    await source.buckets.set("docs", versioning="Enabled")
    await catch_up(sites)
    await source.history.delete("/docs/f", leaked.revision)
    await catch_up(sites)
    assert await read_history(target, "/docs/f") == [b"public"]


async def test_deletions_are_found_after_the_source_has_pruned_their_list(sites):
    source, target = sites
    leaked = await source.write("/f", b"secret")
    await catch_up(sites)
    await source.remove("/f")
    await source.history.delete("/f", leaked.revision)
    standby = await Standby.load(target)
    await standby.commit(standby.copy_marker_with(version_cursor=f"{leaked.revision} 9-9-0"))
    await catch_up(sites)
    assert await read_history(target, "/f") == []
    assert (await read_status(target)).withheld.versions == 1


async def test_a_failback_withholds_what_the_promoted_cluster_has_deleted(sites):
    old, new = sites
    await old.write("/f", b"secret")
    await catch_up(sites)
    await promote(new)
    leaked = await new.stat("/f")
    await new.write("/f", b"public")
    await new.history.delete("/f", leaked.revision)
    await fail_back(new, old)
    await catch_up((new, old))
    assert await read_history(old, "/f") == [b"public"]


async def test_restoring_needs_no_versioning_in_a_bucket_that_the_standby_has_created(sites):
    source, target = sites
    leaked = await source.write("/bucket/d/f", b"secret", parents=True)
    await catch_up(sites, ["/bucket/d"])
    await source.remove("/bucket/d/f")
    await source.history.delete("/bucket/d/f", leaked.revision)
    await catch_up(sites, ["/bucket/d"])
    await promote(target)
    assert await restore_withheld(target) == 1
    assert await read_history(target, "/bucket/d/f") == [b"secret"]
    await target.trash.restore("/bucket/d/f")
    assert await target.read("/bucket/d/f") == b"secret"
