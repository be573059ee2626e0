"""An unmounted disk or a mass deletion stops a sync before it changes anything."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs import errors
from tests.client.synchronization.two_way.conftest import SyncPair, numbered_files, read, write
from tests.fault_injection.nemesis.machine import run_program


def assert_sync_is_rejected(pair: SyncPair, reason: str, **options: object) -> None:
    before = read(pair.here), pair.read_remote()
    for _ in range(2):  # repeated runs, as from a timer, must also be rejected
        with pytest.raises(errors.InvalidRequest, match=f"{reason}.*--max-delete 100.*--resync"):
            pair.sync(**options)
    assert (read(pair.here), pair.read_remote()) == before


@pytest.mark.sample(2)
@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize("strays", [[".DS_Store"], ["Thumbs.db", "logs/app.log"], ["0", "other"]], ids=str)
def test_sync_is_rejected_if_the_root_is_a_mount_point_with_only_stray_files(
    pair: SyncPair, tmp_path: Path, count: int, strays: list[str]
) -> None:
    pair.write_and_sync(numbered_files(count) | {".DS_Store": "", "last": "last"})
    pair.here.rename(tmp_path / "disk")
    write(pair.here, dict.fromkeys(strays, ""))
    assert_sync_is_rejected(pair, "not mounted")
    shutil.rmtree(pair.here)
    (tmp_path / "disk").rename(pair.here)
    assert pair.sync().unchanged == count + 2


@pytest.mark.parametrize("kind", ["tmpfs", "bind"])
def test_sync_is_rejected_if_a_disk_in_a_subdirectory_is_unmounted(
    pair: SyncPair, mount: Callable[..., None], tmp_path: Path, kind: str
) -> None:
    (tmp_path / "bound").mkdir()
    mount(*(("-t", "tmpfs", "tmpfs") if kind == "tmpfs" else ("--bind", tmp_path / "bound")), pair.here / "my disk")
    pair.write_and_sync(numbered_files(10) | numbered_files(3, "my disk/"))
    pair.write_remote("my disk/0", "changed")
    pair.remove_remote("my disk/1")
    (trash,) = pair.sync().trash
    assert Path(trash).parent == pair.here / "my disk" / ".raftfs-trash"
    assert read(Path(trash)) == numbered_files(2, "my disk/")
    run_program("umount", str(pair.here / "my disk"))
    write(pair.here, {"my disk/stray.log": ""})
    assert_sync_is_rejected(pair, "my disk is not the directory of the last run")
    shutil.rmtree(pair.here / "my disk")
    assert_sync_is_rejected(pair, "my disk is not the directory of the last run")
    assert pair.sync(resync=True).fetched == ["my disk/0", "my disk/2"]


def test_sync_is_rejected_if_a_symlink_points_to_an_unmounted_disk(pair: SyncPair, tmp_path: Path) -> None:
    write(tmp_path / "mnt", numbered_files(2))
    (pair.here / "link").symlink_to(tmp_path / "mnt")
    write(pair.here, numbered_files(10))
    pair.sync(follow_links=True)
    (tmp_path / "mnt").rename(tmp_path / "disk")
    (tmp_path / "mnt").mkdir()
    assert_sync_is_rejected(pair, "not mounted", follow_links=True)
    (pair.here / "link").unlink()
    assert pair.sync().removed_there == ["link", "link/0", "link/1"]


def test_directory_that_was_moved_to_another_disk_is_accepted(pair: SyncPair, tmp_path: Path) -> None:
    pair.write_and_sync(numbered_files(4))
    shutil.copytree(pair.here.rename(tmp_path / "old"), pair.here)
    (pair.here / "0").unlink()
    assert pair.sync().removed_there == ["0"]


@pytest.mark.parametrize("side", ["here", "there"])
def test_deleting_more_than_half_of_the_files_requires_max_delete(pair: SyncPair, side: str) -> None:
    def delete(name: str) -> None:
        shutil.rmtree(pair.here / name) if side == "here" else pair.remove_remote(name)

    pair.write_and_sync(numbered_files(13, "a/") | numbered_files(7, "b/") | numbered_files(6, "c/"))
    delete("a")
    assert_sync_is_rejected(pair, "13 of 26 files", max_delete=49)
    pair.sync()
    delete("b")
    assert_sync_is_rejected(pair, "7 of 13 files")
    pair.sync(max_delete=60)
    assert read(pair.here) == pair.read_remote() == numbered_files(6, "c/")


def test_small_directory_may_lose_most_files_but_not_all(pair: SyncPair) -> None:
    pair.write_and_sync(numbered_files(6))
    for name in "0123":
        (pair.here / name).unlink()
    assert len(pair.sync().removed_there) == 4
    for name in "45":
        (pair.here / name).unlink()
    write(pair.here, {"stray": ""})
    assert_sync_is_rejected(pair, "2 of 2 files")
    assert pair.sync(max_delete=100).removed_there == ["4", "5"]


def test_sync_is_rejected_if_the_remote_directory_was_emptied(pair: SyncPair) -> None:
    pair.write_and_sync({"only": "one"})
    pair.remove_remote("only")
    pair.write_remote(".DS_Store", "")
    assert_sync_is_rejected(pair, "is empty")
    assert pair.sync(resync=True).sent == ["only"]


def test_renamed_directory_does_not_count_toward_the_deletion_limit(pair: SyncPair) -> None:
    pair.write_and_sync(numbered_files(12, "old/"))
    (pair.here / "old").rename(pair.here / "new")
    assert len(pair.sync(max_delete=0).sent) == 12
    pair.fs.rename(f"{pair.top}/new", f"{pair.top}/newer")
    assert len(pair.sync(max_delete=0).fetched) == 12


def test_one_remaining_duplicate_counts_as_only_one_rename(pair: SyncPair) -> None:
    pair.write_and_sync(dict.fromkeys(numbered_files(12, "old/"), "same") | {"copy": "same"})
    shutil.rmtree(pair.here / "old")
    assert_sync_is_rejected(pair, "11 of 13 files")


@pytest.mark.parametrize(("count", "stray"), [(1, ".DS_Store"), (1, ".cache/x"), (10, "app.log")])
def test_one_way_delete_is_rejected_if_the_source_has_only_stray_files(pair: SyncPair, count: int, stray: str) -> None:
    fs, bare = pair.fs, pair.here.with_name("bare")
    pair.write_and_sync(numbered_files(count) | {".DS_Store": ""})
    write(bare, {stray: ""})
    fs.sync.put(bare, f"{pair.top}-bare")
    for sync, source, target in (
        (fs.sync.put, bare, pair.top),
        (fs.sync.get, f"{pair.top}-bare", pair.here),
        (fs.sync.copy, f"{pair.top}-bare", pair.top),
    ):
        with pytest.raises(errors.InvalidRequest, match="not mounted"):
            sync(source, target, delete=True)
        planned = sync(source, target, delete=True, dry_run=True)
        assert (planned.removed, "0" in planned.kept, "not mounted" in planned.refusal) == ([], True, True)
    assert read(pair.here) == pair.read_remote() == numbered_files(count) | {".DS_Store": ""}
    fs.sync.put(bare, pair.top, delete=True, max_delete=100)
    assert pair.read_remote() == {stray: ""}


def test_one_way_sync_has_a_percentage_limit_only_with_max_delete(pair: SyncPair) -> None:
    pair.write_and_sync(numbered_files(20, "old/") | {"index": "index"})
    shutil.rmtree(pair.here / "old")
    with pytest.raises(errors.InvalidRequest, match="20 of 21 files"):
        pair.fs.sync.put(pair.here, pair.top, delete=True, max_delete=50)
    pair.fs.sync.put(pair.here, pair.top, delete=True)
    assert pair.read_remote() == {"index": "index"}


def test_unreadable_directory_does_not_count_as_empty_even_without_a_deletion_limit(pair: SyncPair) -> None:
    pair.here = pair.here / "folder"
    pair.write_and_sync({"file": "text"})
    parent = pair.here.parent
    parent.rename(parent.with_name("moved"))
    parent.touch()  # unlike missing permissions, this also stops root
    with pytest.raises(NotADirectoryError):
        pair.sync(max_delete=100)
    assert pair.read_remote() == {"file": "text"}
