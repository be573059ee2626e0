"""What a backup keeps of buckets: their configuration, history policies and version IDs."""

from contextlib import closing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.models.buckets import HistoryPolicy
from tests.copying.backup.operations import extract_format_1_backup
from tests.copying.portable.conftest import Clusters
from tests.copying.replication.conftest import sites

__all__ = ["sites"]


async def test_a_restored_bucket_keeps_its_versioning_and_ids(sites: tuple[AsyncClient, AsyncClient], tmp_path: Path):
    old, new = sites
    await old.write("/docs/before", b"0", parents=True)
    await old.buckets.set("docs", versioning="Enabled", tags={"team": "a"})
    await old.admin.history_policies.set("/docs", HistoryPolicy(versions=50))
    await old.write("/docs/plan", b"1")
    current = await old.write("/docs/plan", b"2", public=True)
    await backup.create(old, tmp_path / "backup")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        assert (await backup.restore(new, source)).notes == ()
        assert (await backup.restore(new, source)).written == 0
    bucket = await new.buckets.show("docs")
    assert (bucket.versioning, bucket.tags) == ("Enabled", {"team": "a"})
    assert bucket.history_policy == HistoryPolicy(versions=50)
    assert (await new.stat("/docs/before")).version_id == "null"
    assert (await new.write("/docs/plan", b"3")).revision > limits.RECOVERY_GAP_REVISIONS
    assert (await new.history.list("/docs/plan")).versions[1].version_id == current.version_id


async def test_restoring_paths_leaves_an_existing_bucket_alone(sites: tuple[AsyncClient, AsyncClient], tmp_path: Path):
    site, _ = sites
    await site.buckets.create("docs", versioning="Suspended", tags={"team": "a"})
    await site.write("/docs/plan", b"1")
    await backup.create(site, tmp_path / "backup")
    await site.buckets.set("docs", versioning="Enabled", tags=None)
    await site.write("/docs/plan", b"2")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        done = await backup.restore_paths(site, source, ["/docs"], existing="replace")
        await backup.restore_paths(site, source, ["/docs"], to="/copy")
    assert "2 bucket settings (versioning of /docs, tags of /docs): the directory keeps its own" in done.notes[0]
    assert await site.read("/docs/plan") == b"1"
    found = [(one.name, one.versioning, one.tags) for one in await site.buckets.list()]
    assert found == [("copy", "Suspended", {"team": "a"}), ("docs", "Enabled", None)]


async def test_directory_mtimes_survive_a_restore(sites: tuple[AsyncClient, AsyncClient], tmp_path: Path):
    old, new = sites
    await old.write("/set/file", b"", parents=True)
    await old.set_metadata("/set", {"mtime": "1000"})
    await old.mkdir("/outdated")
    await old.set_metadata("/outdated", {"mtime": "1000"})
    await old.write("/outdated/file", b"")
    changed_ms = (await old.stat("/outdated")).names_changed_ms
    await backup.create(old, tmp_path / "backup")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        await backup.restore(new, source)
        await backup.restore_paths(new, source, ["/set"], to="/copies/again")
        await backup.restore_paths(new, source, ["/outdated"], to="/copies/updated")
    assert (await new.stat("/outdated")).names_changed_ms == changed_ms
    for path, expected_ms in {"/set": 10**6, "/copies/again": 10**6, "/copies/updated": changed_ms}.items():
        entry = await new.stat(path)
        assert not entry.names_changed_ms
        assert round(float(entry.metadata["mtime"]) * 1000) == expected_ms


async def test_restore_in_place_leaves_the_configuration_and_uses_kept_versions(sites: tuple[AsyncClient, AsyncClient]):
    site, _ = sites
    await site.admin.cluster.set_settings({"history_versions": 1})
    await site.buckets.create("docs", versioning="Enabled", tags={"team": "a"})
    await site.write("/docs/secret", b"")
    revision = (await site.write("/docs/plan", b"first")).revision
    for _ in range(4):
        await site.write("/docs/plan", b"later")
    await site.buckets.set("docs", tags={"team": "b"})
    await site.shares.set_public("/docs/secret", True)
    assert sorted((await site.snapshots.restore("/", revision=revision)).restored) == ["/docs/plan", "/docs/secret"]
    assert (await site.snapshots.restore("/", revision=revision)).restored == []
    assert await site.read("/docs/plan") == b"first"
    assert not (await site.stat("/docs/secret")).public
    assert (await site.buckets.show("docs")).tags == {"team": "b"}


async def test_version_ids_are_derived_for_an_older_backup(clusters: Clusters, tmp_path: Path):
    new = await clusters.start("new")
    with closing(backup.open_source(extract_format_1_backup(tmp_path))) as source:
        assert "this backup has format 1" in (await backup.restore(new, source)).notes[0]
    assert (await new.stat("/locked/default")).version_id == "21"  # its revision
    assert (await new.stat("/locked/held")).object_lock.legal_hold
    assert (await new.buckets.show("locked")).history_policy == HistoryPolicy()


async def test_versions_of_a_renamed_bucket_are_restored_only_with_it(
    sites: tuple[AsyncClient, AsyncClient], tmp_path: Path
):
    site, other = sites
    await site.buckets.create("docs", versioning="Enabled")
    ids = [(await site.write("/docs/plan", b"old")).version_id for _ in range(3)]
    first = (await backup.create(site, tmp_path / "first")).backup
    await site.rename("/docs", "/archive")
    await site.buckets.create("docs", versioning="Enabled")
    for _ in range(2):  # also when nothing has changed since the previous backup
        with pytest.raises(backup.Incomplete, match=r"2 versions \(/docs/plan, ...\): an earlier bucket"):
            await backup.create(site, tmp_path / "first")
    await backup.create(site, tmp_path / "second", former_versions=False)
    with closing(backup.open_source(tmp_path / "second")) as source:
        await backup.restore(other, source)
    assert not any([await other.history.show("/docs/plan", one) for one in ids])

    await site.rename("/docs", "/second")
    with closing(backup.open_source(tmp_path / "first")) as source:
        await backup.restore_paths(site, source, ["/docs"], name=first.name)
    assert all([await site.history.show("/docs/plan", one) for one in ids])


async def test_versions_of_a_renamed_bucket_keep_their_ids(sites: tuple[AsyncClient, AsyncClient], tmp_path: Path):
    site, other = sites
    await site.buckets.create("docs", versioning="Enabled")
    old = await site.write("/docs/plan", b"old")
    await site.write("/docs/plan", b"new")
    await site.rename("/docs", "/archive")
    await site.buckets.create("docs")
    await backup.create(site, tmp_path / "first")
    with closing(backup.open_source(tmp_path / "first")) as source:
        await backup.restore(other, source)
    await backup.create(other, tmp_path / "second")
    for name in ("first", "second"):
        with closing(backup.open_source(tmp_path / name)) as source:
            assert b"".join(backup.read_version(source, "/docs/plan", old.version_id)) == b"old"


async def test_versions_of_a_deleted_bucket_are_not_missed(sites: tuple[AsyncClient, AsyncClient], tmp_path: Path):
    site, _ = sites
    await site.buckets.create("docs", versioning="Enabled")
    for data in (b"old", b"new"):
        await site.write("/docs/plan", data)
    await site.buckets.delete("docs", force=True)
    await site.buckets.create("docs", versioning="Enabled")
    created = await backup.create(site, tmp_path / "backup")
    assert (created.backup.versions, created.notes) == (0, ())


async def test_restores_keep_whether_the_history_is_expendable(sites: tuple[AsyncClient, AsyncClient], tmp_path: Path):
    old, new = sites
    await old.buckets.create("expendable")
    await old.buckets.create("retained", expendable_history=None)
    await backup.create(old, tmp_path / "backup")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        await backup.restore(new, source)
        for name in ("expendable", "retained"):
            await backup.restore_paths(new, source, [f"/{name}"], to=f"/{name}-copy")
    assert [one.name for one in await new.buckets.list() if one.expendable_history] == ["expendable", "expendable-copy"]
