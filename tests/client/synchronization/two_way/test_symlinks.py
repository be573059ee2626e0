"""A sync that deletes files changes nothing through a symbolic link."""

import os
from operator import attrgetter
from pathlib import Path

import pytest

from raftfs import errors
from tests.client.synchronization.two_way.conftest import SyncPair, read, write

OUTSIDE = {"file": "file", "dir/a": "a", "dir/deep/b": "b"}


@pytest.fixture
def outside(pair: SyncPair, tmp_path: Path) -> Path:
    """A directory outside the sync root, which the synced symbolic links ``file`` and ``dir`` point into."""
    write(tmp_path / "outside", OUTSIDE)
    for name in ("file", "dir"):
        (pair.here / name).symlink_to(tmp_path / "outside" / name)
    write(pair.here, {"note": "note"})
    pair.sync(follow_links=True)
    assert pair.read_remote() == OUTSIDE | {"note": "note"}
    return tmp_path / "outside"


def test_remote_deletion_removes_the_symlink_but_not_its_target(pair: SyncPair, outside: Path) -> None:
    pair.remove_remote("dir")
    pair.remove_remote("file")
    assert pair.sync(follow_links=True).removed_here == ["dir", "file"]
    assert (os.listdir(pair.here), read(outside)) == (["note"], OUTSIDE)
    assert (pair.sync(follow_links=True).unchanged, pair.read_remote()) == (1, {"note": "note"})


def test_downloaded_version_replaces_the_symlink_but_not_its_target(pair: SyncPair, outside: Path) -> None:
    pair.write_remote("file", "new")
    assert pair.sync(follow_links=True).fetched == ["file"]
    assert ((pair.here / "file").read_text(), read(outside)) == ("new", OUTSIDE)


def test_remote_changes_below_a_symlink_are_reported_but_not_applied_or_reverted(pair: SyncPair, outside: Path) -> None:
    pair.write_remote("dir/a", "changed")
    pair.write_remote("dir/new/c", "new")
    pair.remove_remote("dir/deep")
    stored = pair.read_remote()
    for _ in range(2):
        done = pair.sync(follow_links=True)
        assert done.behind_links == ["dir/a", "dir/deep", "dir/deep/b", "dir/new", "dir/new/c"]
        assert (read(outside), sorted(os.listdir(outside / "dir")), pair.read_remote()) == (
            OUTSIDE,
            ["a", "deep"],
            stored,
        )
    write(outside, {"dir/a": "a conflict"})
    assert "dir/a" in pair.sync(follow_links=True).behind_links
    assert (read(outside), pair.read_remote()) == (OUTSIDE | {"dir/a": "a conflict"}, stored)


def test_downloads_are_deferred_if_their_directory_becomes_a_symlink_mid_run(pair: SyncPair, tmp_path: Path) -> None:
    pair.write_and_sync({"dir/a": "a"})
    pair.write_remote("dir/a", "changed")
    pair.write_remote("dir/b", "new")

    def move_away(_: object) -> None:
        if not (pair.here / "dir").is_symlink():
            (pair.here / "dir").rename(tmp_path / "moved")
            (pair.here / "dir").symlink_to(tmp_path / "moved")

    assert pair.sync(progress=move_away).late == ["dir/a", "dir/b"]
    assert read(tmp_path / "moved") == {"a": "a"}


def test_one_way_sync_preserves_symlinks_if_no_content_differs(pair: SyncPair, outside: Path) -> None:
    pair.fs.set_metadata(f"{pair.top}/dir/a", {"mode": "0100755"})
    assert pair.fs.sync.get(pair.top, pair.here, delete=True).unchanged == 4
    assert (pair.here / "dir").is_symlink()
    assert not (outside / "dir" / "a").stat().st_mode & 0o111


@pytest.mark.parametrize("name", ["dir/a", "dir/new", "dir/deep", "dir/a/below"])
def test_one_way_sync_with_delete_replaces_a_symlink_to_a_directory(pair: SyncPair, outside: Path, name: str) -> None:
    if name in ("dir/deep", "dir/a/below"):  # a file replaces a directory, or the reverse
        pair.remove_remote(name.removesuffix("/below"))
    pair.write_remote(name, "changed")
    assert pair.fs.sync.get(pair.top, pair.here, delete=True).removed == ["dir"]
    assert (read(pair.here), read(outside)) == (pair.read_remote(), OUTSIDE)


def test_one_way_sync_with_delete_replaces_symlinks_to_files(pair: SyncPair, outside: Path) -> None:
    (pair.here / "dir").unlink()
    (pair.here / "dangling").symlink_to(outside / "missing")
    pair.write_remote("file", "changed")
    pair.write_remote("dangling", "new")
    pair.fs.sync.get(pair.top, pair.here, delete=True)
    assert (read(pair.here), read(outside)) == (pair.read_remote(), OUTSIDE)


@pytest.mark.parametrize("call", ["sync.get", "get_tree"])
def test_downloads_without_delete_write_through_symlinks(pair: SyncPair, outside: Path, call: str) -> None:
    """This matches ``cp``, and existing programs rely on it when their destination links to a larger disk."""
    pair.write_remote("file", "changed")
    pair.write_remote("dir/new", "new")
    pair.remove_remote("dir/deep")
    attrgetter(call)(pair.fs)(pair.top, pair.here)
    assert read(outside) == OUTSIDE | {"file": "changed", "dir/new": "new"}
    pair.write_remote("dir/deep", "a file in the place of a directory")
    with pytest.raises((errors.Conflict, OSError)):
        attrgetter(call)(pair.fs)(pair.top, pair.here)
    assert read(outside)["dir/deep/b"] == "b"


def test_link_that_is_no_longer_followed_changes_neither_side(pair: SyncPair, outside: Path) -> None:
    pair.write_remote("dir/new/c", "new")
    pair.write_remote("file", "changed")
    pair.remove_remote("dir/deep")
    stored = pair.read_remote()
    skipped = []
    for _ in range(2):
        pair.sync(on_error=lambda path, _: skipped.append(path.name))
    assert skipped == ["dir", "file"] * 2
    assert (read(outside), pair.read_remote()) == (OUTSIDE, stored)
    assert sorted(os.listdir(outside / "dir")) == ["a", "deep"]
