"""The local trash, and the temporary files of interrupted runs."""

import os
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from operator import attrgetter
from pathlib import Path

import pytest

from raftfs.client.local.files import open_download_target
from tests.client.synchronization.two_way.conftest import SyncPair, numbered_files, read, write


def fill_trash(pair: SyncPair) -> Path:
    pair.write_and_sync({"dir/replaced": "old", "deleted": "deleted", "stays": "stays"})
    pair.write_remote("dir/replaced", "new")
    pair.remove_remote("deleted")
    (trash,) = pair.sync().trash
    assert read(Path(trash)) == {"dir/replaced": "old", "deleted": "deleted"}
    return Path(trash)


def backdate(run: Path, days: int) -> Path:
    return run.rename(run.with_name(f"{datetime.now(UTC) - timedelta(days, hours=1):%Y-%m-%dT%H.%M.%SZ}-abcdef"))


def test_trashed_files_expire_after_seven_days(pair: SyncPair) -> None:
    trash = backdate(fill_trash(pair), 6)
    assert trash.is_relative_to(pair.state / "trash")
    assert trash.parent.stat().st_mode & 0o777 == 0o700
    pair.sync()
    trash = backdate(trash, 7)
    pair.sync(dry_run=True)
    pair.sync(trash_days=30)
    assert trash.exists()
    pair.sync()
    assert not trash.exists()


def test_state_directory_inside_the_sync_root_is_not_synced(pair: SyncPair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(pair.here / "[state]"))
    trash = fill_trash(pair)
    pair.sync(exclude=["+ *"])
    pair.fs.sync.put(pair.here, pair.top)
    pair.fs.sync.get(pair.top, pair.here, delete=True)
    assert (pair.read_remote(), len(read(trash))) == ({"dir/replaced": "new", "stays": "stays"}, 2)


def test_trash_is_in_the_sync_root_if_that_is_on_another_file_system(
    pair: SyncPair, mount: Callable[..., None]
) -> None:
    mount("-t", "tmpfs", "tmpfs", pair.here)
    trash = fill_trash(pair)
    assert (trash.parent, os.listdir(pair.state / "trash")) == (pair.here / ".raftfs-trash", [])
    pair.sync()
    assert sorted(pair.read_remote()) == ["dir/replaced", "stays"]
    pair.sync(trash_days=0)
    assert sorted(os.listdir(pair.here)) == ["dir", "stays"]


def test_full_disk_preserves_the_file_and_suggests_disabling_the_trash(
    pair: SyncPair, mount: Callable[..., None]
) -> None:
    mount("-t", "tmpfs", "-o", "nr_inodes=5", "tmpfs", pair.here)
    pair.write_and_sync(numbered_files(4))
    pair.remove_remote("0")
    with pytest.raises(OSError, match="--trash-days 0"):
        pair.sync()
    assert read(pair.here) == numbered_files(4)
    assert pair.sync(trash_days=0).removed_here == ["0"]


def test_trash_expiry_does_not_follow_symlinks(pair: SyncPair, tmp_path: Path) -> None:
    write(tmp_path / "outside", {"2020-01-01T00.00.00Z-abcdef/file": "precious"})
    (pair.here / ".raftfs-trash").symlink_to(tmp_path / "outside")
    pair.write_and_sync({"a": "a"})
    assert len(read(tmp_path / "outside")) == 1


@pytest.mark.parametrize("call", ["sync.both", "sync.get", "get_tree"])
def test_abandoned_downloads_are_removed_and_active_ones_are_preserved(pair: SyncPair, call: str) -> None:
    pair.write_and_sync({"dir/a": "a"})
    write(pair.here, {"dir/.a.0123456789ab.part": "", ".big.sync.part": "", ".mine.part": "of the user"})
    live = open_download_target(pair.here / "dir" / "b")
    with live.file:
        pair.fs.sync.put(pair.here, pair.top)
        pair.sync() if call == "sync.both" else attrgetter(call)(pair.fs)(pair.top, pair.here)
    live.finish()
    assert sorted(read(pair.here)) == [".mine.part", "dir/a", "dir/b"]
    assert sorted(pair.read_remote()) == [".mine.part", "dir/a"]


def test_staging_directories_are_removed_unless_another_sync_may_use_them(pair: SyncPair) -> None:
    of_old_release, stale, recent = ".raftfs-sync-k3_x9q1z", f".raftfs-sync-{'a' * 16}", f".raftfs-sync-{'b' * 16}"
    write(pair.here, {f"{name}/0": "" for name in (of_old_release, stale, recent)})
    os.utime(pair.here / stale, (0, 0))
    pair.write_and_sync({"a": "a"})
    assert (sorted(os.listdir(pair.here)), pair.read_remote()) == ([recent, "a"], {"a": "a"})
