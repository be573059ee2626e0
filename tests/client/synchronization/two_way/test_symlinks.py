"""A sync that deletes files changes nothing through a symbolic link."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftfs import errors
from tests.client.synchronization.two_way.conftest import Pair, read, write

OUTSIDE = {"file": "file", "dir/a": "a", "dir/deep/b": "b"}


@pytest.fixture
def outside(pair: Pair, tmp_path: Path) -> Path:
    """A directory outside the sync root, which the synced symbolic links ``file`` and ``dir`` point into."""
    write(tmp_path / "outside", OUTSIDE)
    for name in ("file", "dir"):
        (pair.here / name).symlink_to(tmp_path / "outside" / name)
    pair.start({"note": "note"})
    assert pair.stored() == OUTSIDE | {"note": "note"}
    return tmp_path / "outside"


def test_a_deletion_removes_only_the_link(pair: Pair, outside: Path) -> None:
    pair.remove("dir")
    pair.remove("file")
    assert pair.sync().removed_here == ["dir", "file"]
    assert (os.listdir(pair.here), read(outside)) == (["note"], OUTSIDE)
    assert (pair.sync().unchanged, pair.stored()) == (1, {"note": "note"})


def test_a_new_version_replaces_the_link(pair: Pair, outside: Path) -> None:
    pair.put("file", "new")
    assert pair.sync().fetched == ["file"]
    assert ((pair.here / "file").read_text(), read(outside)) == ("new", OUTSIDE)


def test_changes_behind_a_link_are_reported_and_not_undone(pair: Pair, outside: Path) -> None:
    pair.put("dir/a", "changed")
    pair.put("dir/new/c", "new")
    pair.remove("dir/deep")
    stored = pair.stored()
    for _ in range(2):
        done = pair.sync()
        assert done.behind_links == ["dir/a", "dir/deep", "dir/deep/b", "dir/new", "dir/new/c"]
        assert (read(outside), sorted(os.listdir(outside / "dir")), pair.stored()) == (OUTSIDE, ["a", "deep"], stored)
    write(outside, {"dir/a": "a conflict"})
    assert "dir/a" in pair.sync().behind_links
    assert (read(outside), pair.stored()) == (OUTSIDE | {"dir/a": "a conflict"}, stored)


def test_a_directory_that_becomes_a_link_during_the_run(pair: Pair, tmp_path: Path) -> None:
    pair.start({"dir/a": "a"})
    pair.put("dir/a", "changed")
    pair.put("dir/b", "new")

    def move_away(_: object) -> None:
        if not (pair.here / "dir").is_symlink():
            (pair.here / "dir").rename(tmp_path / "moved")
            (pair.here / "dir").symlink_to(tmp_path / "moved")

    assert pair.sync(progress=move_away).late == ["dir/a", "dir/b"]
    assert read(tmp_path / "moved") == {"a": "a"}


def test_one_way_leaves_links_alone_if_nothing_differs(pair: Pair, outside: Path) -> None:
    pair.fs.set_metadata(f"{pair.top}/dir/a", {"mode": "0100755"})
    assert pair.fs.sync_get(pair.top, pair.here, delete=True).unchanged == 4
    assert (pair.here / "dir").is_symlink()
    assert not (outside / "dir" / "a").stat().st_mode & 0o111


@pytest.mark.parametrize("name", ["dir/a", "dir/new", "dir/deep", "dir/a/below"])
def test_one_way_replaces_a_link_to_a_directory_with_delete(pair: Pair, outside: Path, name: str) -> None:
    if name in ("dir/deep", "dir/a/below"):  # a file replaces a directory, or the reverse
        pair.remove(name.removesuffix("/below"))
    pair.put(name, "changed")
    assert pair.fs.sync_get(pair.top, pair.here, delete=True).removed == ["dir"]
    assert (read(pair.here), read(outside)) == (pair.stored(), OUTSIDE)


def test_one_way_with_delete_replaces_links_to_files(pair: Pair, outside: Path) -> None:
    (pair.here / "dir").unlink()
    (pair.here / "dangling").symlink_to(outside / "missing")
    pair.put("file", "changed")
    pair.put("dangling", "new")
    pair.fs.sync_get(pair.top, pair.here, delete=True)
    assert (read(pair.here), read(outside)) == (pair.stored(), OUTSIDE)


@pytest.mark.parametrize("call", ["sync_get", "get_tree"])
def test_downloads_that_delete_nothing_write_through_links(pair: Pair, outside: Path, call: str) -> None:
    """This matches ``cp``, and existing programs rely on it when their destination links to a larger disk."""
    pair.put("file", "changed")
    pair.put("dir/new", "new")
    pair.remove("dir/deep")
    getattr(pair.fs, call)(pair.top, pair.here)
    assert read(outside) == OUTSIDE | {"file": "changed", "dir/new": "new"}
    pair.put("dir/deep", "a file in the place of a directory")
    with pytest.raises((errors.Conflict, OSError)):
        getattr(pair.fs, call)(pair.top, pair.here)
    assert read(outside)["dir/deep/b"] == "b"
