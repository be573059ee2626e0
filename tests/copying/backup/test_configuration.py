"""Lifecycle rules and object lock in backups, restores and other copies."""

import time
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import ObjectLockRequest, errors
from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.models.lifecycle import LifecycleRule

UNTIL_MS = int(time.time() + 7200) * 1000
RULES = [LifecycleRule(id="date", expire_at_ms=0, prefix="old/"), LifecycleRule(id="off", enabled=False, expire_s=5)]


async def back_up_protected_tree(client: AsyncClient, directory: Path) -> backup.Source:
    await client.write("/worm/a.unlocked", b"unlocked", parents=True)
    await client.admin.retention.enable("/worm", "compliance", days=30)
    for data in (b"first", b"second"):
        await client.write("/worm/a/default", data, parents=True)
    lock = ObjectLockRequest(mode="governance", retain_until_ms=UNTIL_MS, legal_hold=True)
    await client.write("/worm/a.held", b"held", object_lock=lock)
    await client.write("/logs/f", b"", parents=True)
    await client.admin.lifecycle.set("/logs", RULES)
    await client.shares.create("/logs", public=True, listing=False)
    assert (await backup.create(client, directory)).notes == ()
    return backup.open_source(directory)


async def start_used_cluster(clusters) -> AsyncClient:
    """Return a cluster with one file of the backup. Its other times rule out a complete restore."""
    client = await clusters.start("used")
    await client.write("/logs/f", b"", parents=True)
    return client


async def restore_files(client: AsyncClient, source: backup.Source) -> backup.Restored:
    return await backup.restore_paths(client, source, ["/"], object_lock=True)


async def locks(client: AsyncClient) -> dict:
    return {one.path: one.object_lock for one in (await client.admin.retention.list()).versions}


async def test_files_restored_into_a_used_cluster_bring_back_the_locks_and_disabled_rules(tmp_path, client, clusters):
    other = await start_used_cluster(clusters)
    with closing(await back_up_protected_tree(client, tmp_path / "backup")) as source:
        assert not backup.verify(source).findings
        with pytest.raises(errors.Conflict, match="`--path /`"):
            await backup.restore(other, source)
        assert not await other.exists("/worm")
        for _ in range(2):
            assert "`raftfs lifecycle enable /logs date`" in "".join((await restore_files(other, source)).notes)
    assert await other.admin.retention.show_all() == await client.admin.retention.show_all()
    assert await locks(other) == await locks(client)
    assert sorted(await locks(other)) == ["/worm/a.held", "/worm/a/default"]
    assert (await other.admin.lifecycle.show("/logs")).rules == [
        rule.model_copy(update={"enabled": False}) for rule in RULES
    ]
    assert await other.shares.list() == []


async def test_complete_restore_pauses_the_rules_and_names_the_public_shares(tmp_path, client, other):
    with closing(await back_up_protected_tree(client, tmp_path / "backup")) as source:
        shares, rules = (await backup.restore(other, source)).notes
    assert shares.startswith("restored 1 public share (/logs)")
    assert rules.endswith("`raftfs lifecycle resume`")
    assert [(one.rules, one.paused) for one in await other.admin.lifecycle.list()] == [(RULES, True)]


async def test_restore_without_object_lock_is_the_way_out_of_compliance_mode(tmp_path, client, other):
    with closing(await back_up_protected_tree(client, tmp_path / "backup")) as source:
        done = await backup.restore(other, source, object_lock=False)
    assert [note for note in done.notes if note.endswith("--no-object-lock was given")] == [
        "not restored: 1 object lock configuration (/worm): --no-object-lock was given",
        "not restored: 3 locks (/worm/a.held, /worm/a/default, ...): --no-object-lock was given",
    ]
    assert (await other.admin.retention.show_all(), await locks(other)) == ([], {})
    await other.remove("/worm", recursive=True)


async def test_unfinished_restore_into_a_used_cluster_locks_nothing(tmp_path, client, clusters, caplog):
    other = await start_used_cluster(clusters)
    with closing(await back_up_protected_tree(client, tmp_path / "backup")) as source:
        await other.mkdir("/worm")
        await other.admin.quotas.set("/worm", files_max=1)
        with pytest.raises(errors.QuotaExceeded):
            await restore_files(other, source)
        assert (await other.admin.retention.show_all(), await other.admin.lifecycle.list()) == ([], [])
        assert "the restore will lock 1 version in compliance mode" in caplog.text
        await other.admin.quotas.set("/worm")
        await other.admin.cluster.set_settings({"retention_days_max": 1})
        with pytest.raises(errors.InvalidRequest, match=r"all files are restored, but .*retention_days_max"):
            await restore_files(other, source)
        await other.admin.cluster.set_settings({"retention_days_max": None})
        await restore_files(other, source)
    assert await locks(other) == await locks(client)
    assert await other.admin.retention.show_all() == await client.admin.retention.show_all()


async def test_restored_paths_get_locks_only_on_request_and_keep_their_rules(tmp_path, client):
    with closing(await back_up_protected_tree(client, tmp_path / "backup")) as source:
        before = await locks(client)
        assert "--object-lock" in "".join((await backup.restore_paths(client, source, ["/worm"], to="/copy")).notes)
        assert "not restored to another path" in "".join(
            (await backup.restore_paths(client, source, ["/logs"], to="/copies/logs")).notes
        )
        assert "can delete restored files" in "".join((await backup.restore_paths(client, source, ["/logs"])).notes)
        assert [(one.path, one.rules) for one in await client.admin.lifecycle.list()] == [("/logs", RULES)]
        assert await locks(client) == before
        await client.write("/copy/a/default", b"differs")
        await backup.restore_paths(client, source, ["/worm"], to="/copy", existing="skip", object_lock=True)
    assert await locks(client) == before | {"/copy/a.held": before["/worm/a.held"]}


async def test_backup_from_before_object_lock_replaces_locked_files(tmp_path, client):
    await client.write("/worm/f", b"good", parents=True)
    await backup.create(client, tmp_path / "backup")
    await client.admin.retention.enable("/worm", "compliance", days=1)
    bad = await client.write("/worm/f", b"bad")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        await backup.restore_paths(client, source, ["/worm"], existing="replace")
    assert (await client.read("/worm/f"), await client.read("/worm/f", revision=bad.revision)) == (b"good", b"bad")


async def test_copies_other_than_backups_carry_neither_rules_nor_locks(tmp_path, client, other):
    (await back_up_protected_tree(client, tmp_path / "backup")).close()
    before = await locks(client), await client.admin.retention.show_all()
    await client.sync.copy("/worm", "/elsewhere", to=other)
    await client.sync.get("/", tmp_path / "local")
    await other.sync.put(tmp_path / "local", "/uploaded")
    for path in ("/worm", "/logs"):
        await client.copy(path, f"{path}-copied")
        await client.sync.copy(path, f"{path}-synchronized")
    assert await other.read("/uploaded/worm/a.held") == await other.read("/elsewhere/a.held") == b"held"
    assert (await locks(other), await other.admin.retention.show_all(), await other.admin.lifecycle.list()) == (
        {},
        [],
        [],
    )
    assert (await locks(client), await client.admin.retention.show_all()) == before
    assert [one.path for one in await client.admin.lifecycle.list()] == ["/logs"]
