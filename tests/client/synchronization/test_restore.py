"""Rolling a directory back with ``restore``."""

import pytest

from raftfs import AsyncClient, limits
from raftfs.errors import InvalidRequest, NotFound, QuotaExceeded
from raftfs.testing import LocalCluster
from tests.support.pruning import NO_PERIODIC_PRUNING, prune_old_versions


@pytest.fixture(scope="module")
def server_url():
    with LocalCluster(nodes=1, **NO_PERIODIC_PRUNING) as cluster:
        yield cluster.url


async def tree_of(fs: AsyncClient, path: str) -> dict[str, object]:
    entries = [await fs.stat(path), *[one async for one in fs.list(path, recursive=True)]]
    return {
        one.path: (one.content_type, one.metadata, one.type == "file" and await fs.read(one.path)) for one in entries
    }


async def write_all(fs: AsyncClient, folder: str, files: dict[str, bytes]) -> int:
    """Write the files, and return the revision after that."""
    for name, data in files.items():
        await fs.write(f"{folder}/{name}", data, parents=True)
    return await fs.revision()


async def test_restore_reverts_every_kind_of_change_and_can_be_undone(fs: AsyncClient, folder: str) -> None:
    names = ["same", "changed", "forgotten", "to-directory", "to-file/x", "gone/deep/x", "a b\n%.é", "a/x", "a-b"]
    await write_all(fs, folder, {name: name.encode() for name in names} | {"large": bytes(100_000)})
    await fs.mkdir(f"{folder}/empty")
    await fs.set_metadata(f"{folder}/a", {"kept": "1"})
    good, same = await tree_of(fs, folder), await fs.stat(f"{folder}/same")
    snapshot = await fs.snapshots.create(folder[1:])
    original = await fs.stat(f"{folder}/forgotten")
    for name in ("to-directory", "to-file", "empty", "gone/deep/x", "gone", "a b\n%.é"):
        await fs.remove(f"{folder}/{name}", recursive=True)
    changed = ["changed", "forgotten", "large", "to-directory/x", "to-file", "new/deep/x", "a/y"]
    await write_all(fs, folder, dict.fromkeys(changed, b"bad"))
    await fs.history.delete(original.path, original.revision)
    await fs.set_metadata(f"{folder}/a", {"kept": "2", "added": "3"})
    await fs.set_metadata(f"{folder}/a-b", {"mode": "0o100777"}, content_type="text/html")
    bad, before = await tree_of(fs, folder), await fs.revision()

    planned = await fs.snapshots.restore(folder, revision=snapshot.revision, dry_run=True)
    assert (await fs.revision(), planned.undo_snapshot) == (before, None)
    done = await fs.snapshots.restore(folder, revision=snapshot.revision)
    assert (done.restored, done.removed, done.failed) == (planned.restored, planned.removed, {})
    assert await tree_of(fs, folder) == good
    assert await fs.stat(same.path) == same
    again = await fs.snapshots.restore(folder, revision=snapshot.revision)
    assert (again.restored, again.removed, again.undo_snapshot) == ([], [], None)
    assert (done.undo_snapshot, before) in [(one.name, one.revision) for one in await fs.snapshots.list()]
    await fs.snapshots.restore(folder, revision=done.undo_revision)
    assert await tree_of(fs, folder) == bad


async def test_restore_leaves_out_only_what_was_pruned(fs: AsyncClient, folder: str) -> None:
    busy = ["busy", "busy-deleted", "busy-replaced", "busy-rotated", "busy-moved", "dir/busy"]
    revision = await write_all(fs, folder, dict.fromkeys([*busy, "a", "dir/z", "rotated.1"], b"old"))
    await write_all(fs, folder, dict.fromkeys([*busy, "a", "dir/z", "added"], b"new"))
    await prune_old_versions(fs, *(f"{folder}/{name}" for name in busy))
    for name in ("busy-deleted", "busy-replaced"):
        await fs.remove(f"{folder}/{name}")
    await fs.write(f"{folder}/busy-replaced/inside", b"new", parents=True)
    await fs.rename(f"{folder}/busy-rotated", f"{folder}/rotated.1", replace=True)
    await fs.rename(f"{folder}/busy-moved", f"{folder}/archive/log", parents=True)
    await fs.rename(f"{folder}/dir", f"{folder}/other")

    planned = await fs.snapshots.restore(folder, revision=revision, dry_run=True)
    assert planned.failed.keys() >= {f"{folder}/{name}" for name in busy}
    done = await fs.snapshots.restore(folder, revision=revision)
    assert done.failed.keys() == {f"{folder}/{name}" for name in [*busy, "rotated.1", "archive", "archive/log"]}
    assert done.failed[f"{folder}/busy"] == f"its version at revision {revision} was pruned from the history"
    files = [one.path async for one in fs.list(folder, recursive=True) if one.type == "file"]
    assert {path.removeprefix(f"{folder}/"): await fs.read(path) for path in files} == {
        **dict.fromkeys(["a", "dir/z"], b"old"),
        **dict.fromkeys(["busy", "busy-replaced/inside", "rotated.1", "archive/log", "dir/busy"], b"new"),
    }


async def test_restore_takes_no_later_contents_out_of_the_trash(fs: AsyncClient, folder: str) -> None:
    busy = ["deleted/busy", "moved/busy"]
    revision = await write_all(fs, folder, dict.fromkeys([*busy, "deleted/calm", "replaced/busy"], b"old"))
    await write_all(fs, folder, dict.fromkeys(busy, b"new"))
    await prune_old_versions(fs, *(f"{folder}/{name}" for name in busy))
    await fs.rename(f"{folder}/moved", f"{folder}/replaced", replace=True)
    for name in ("deleted", "replaced"):
        await fs.remove(f"{folder}/{name}", recursive=True)

    done = await fs.snapshots.restore(folder, revision=revision)
    assert done.failed.keys() == {f"{folder}/{name}" for name in busy}
    files = [one.path async for one in fs.list(folder, recursive=True) if one.type == "file"]
    contents = {path.removeprefix(f"{folder}/"): await fs.read(path) for path in files}
    assert contents == {"deleted/calm": b"old", "replaced/busy": b"old"}


async def test_restore_works_at_the_quota_and_resumes_after_a_failure(fs: AsyncClient, folder: str) -> None:
    revision = await write_all(fs, folder, {"a": b"12345", "b": b"1", "c": b"1234"})
    good = await tree_of(fs, folder)
    await fs.remove(f"{folder}/c")
    await write_all(fs, folder, {"a": b"", "b": b"123456", "z": b"1234"})
    await fs.admin.quotas.set(folder, files_max=3, bytes_max=9)
    with pytest.raises(
        QuotaExceeded, match=rf"^the quota.* repeat it with revision {revision}.* before-restore-"
    ) as caught:
        await fs.snapshots.restore(folder, revision=revision)
    assert caught.value.outcome == "unknown"
    await fs.admin.quotas.set(folder, files_max=3, bytes_max=10)
    assert (await fs.snapshots.restore(folder, revision=revision)).restored == [f"{folder}/c"]
    assert await tree_of(fs, folder) == good


async def test_deleted_and_renamed_directories_get_their_quotas_back(fs: AsyncClient, folder: str) -> None:
    revision = await write_all(fs, folder, {"deleted/team/x": b"1", "renamed/team/x": b"2"})
    good = await tree_of(fs, folder)
    for name in ("deleted", "renamed"):
        await fs.admin.quotas.set(f"{folder}/{name}/team", files_max=5)
        await fs.write(f"{folder}/{name}/team/y", b"")
    await fs.remove(f"{folder}/deleted", recursive=True)
    await fs.rename(f"{folder}/renamed", f"{folder}/other")
    await fs.snapshots.restore(folder, revision=revision)
    assert await tree_of(fs, folder) == good
    assert [(await fs.admin.quotas.show(f"{folder}/{name}/team")).files_max for name in ("deleted", "renamed")] == [
        5,
        5,
    ]


async def test_restore_works_under_object_lock_and_reports_what_it_cannot_remove(fs: AsyncClient, folder: str) -> None:
    revision = await write_all(fs, folder, {"a/x": b"good", "a/gone/x": b"good"})
    good = await tree_of(fs, f"{folder}/a")
    await fs.remove(f"{folder}/a/gone", recursive=True)
    for name in ("a", "new"):
        await fs.mkdir(f"{folder}/{name}", exist_ok=True)
        await fs.admin.retention.enable(f"{folder}/{name}", "compliance", days=1)
    await write_all(fs, folder, dict.fromkeys(["a/x", "a/added/x", "new/x", "z"], b"bad"))
    done = await fs.snapshots.restore(folder, revision=revision)
    assert list(done.failed) == [f"{folder}/new"]
    assert await tree_of(fs, f"{folder}/a") == good
    assert [one.name async for one in fs.list(folder)] == ["a", "new"]


async def test_restore_needs_no_limit_on_the_number_of_changes(fs: AsyncClient, folder: str) -> None:
    count = limits.TRANSACTION_OPERATIONS_MAX
    for name in ("a", "b"):
        async with fs.transaction() as tx:
            for number in range(count // 2 + 1):
                tx.write(f"{folder}/{name}/{number}", b"x", parents=True)
    revision = await fs.revision()
    await fs.remove(folder, recursive=True)
    for name in ("a", "b"):
        await fs.mkdir(f"{folder}/{name}", parents=True)
    assert len((await fs.snapshots.restore(folder, revision=revision)).restored) == count + 2
    assert (await fs.admin.quotas.show(folder)).files == count + 2


async def test_restore_without_a_state_to_restore_changes_nothing(fs: AsyncClient, folder: str) -> None:
    earlier = await fs.revision()
    revision = await write_all(fs, folder, {"x": b""})
    with pytest.raises(NotFound, match="did not exist at revision"):
        await fs.snapshots.restore(folder, revision=earlier)
    with pytest.raises(InvalidRequest, match=f"revision.*{revision + 1000}"):
        await fs.snapshots.restore(folder, revision=revision + 1000)
    with pytest.raises(InvalidRequest, match="revision or at"):
        await fs.snapshots.restore(folder)
    assert await fs.revision() == revision
