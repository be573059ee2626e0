"""Modes, and the symbolic links that a mount has stored."""

import os
from pathlib import Path

import msgspec
import pytest

from raftfs import errors
from tests.client.synchronization.two_way.conftest import SyncPair, read, write


def modes(pair: SyncPair, name: str) -> tuple[int, int]:
    stored = int(pair.fs.stat(f"{pair.top}/{name}").metadata.get("mode", "644"), 8)
    return (pair.here / name).stat().st_mode & 0o777, stored & 0o777


def store_link(pair: SyncPair, name: str, target: str) -> None:
    path = f"{pair.top}/{name}"
    pair.fs.write(path, target.encode(), content_type="inode/symlink", metadata={"mode": "0120777"}, parents=True)


def link_targets(pair: SyncPair, name: str) -> set[str]:
    assert pair.fs.stat(f"{pair.top}/{name}").metadata["mode"] == "0120777"
    return {os.readlink(pair.here / name), pair.read_remote()[name]}


def test_private_files_and_directories_stay_private(pair: SyncPair) -> None:
    write(pair.here, {"mine/key": "mine"})
    (pair.here / "mine").chmod(0o700)
    (pair.here / "mine/key").chmod(0o600)
    pair.fs.write(f"{pair.top}/theirs/key", b"theirs", metadata={"mode": "0100600"}, parents=True)
    pair.fs.set_metadata(f"{pair.top}/theirs", {"mode": "040700"})
    pair.sync()
    (pair.here / "theirs/key").rename(pair.here / "key")
    pair.sync()
    assert modes(pair, "mine") == modes(pair, "theirs") == (0o700, 0o700)
    assert modes(pair, "mine/key") == modes(pair, "key") == (0o600, 0o600)


@pytest.mark.parametrize("mode", [0o600, 0o700])
def test_mode_that_changes_with_a_rename_or_an_edit_is_applied(pair: SyncPair, mode: int) -> None:
    write(pair.here, {name: name for name in "abcd"})
    (pair.here / "c").chmod(0o755)
    pair.sync()
    (pair.here / "a").rename(pair.here / "a2").chmod(mode)
    pair.fs.rename(f"{pair.top}/b", f"{pair.top}/b2")
    pair.fs.set_metadata(f"{pair.top}/b2", {"mode": f"0100{mode:o}"})
    write(pair.here, {"c": "secret c"})
    (pair.here / "c").chmod(mode)
    pair.fs.write(f"{pair.top}/d", b"secret d", metadata={"mode": f"0100{mode:o}"})
    pair.sync()
    assert [modes(pair, name) for name in ("a2", "b2", "c", "d")] == [(mode, mode)] * 4
    assert pair.sync().unchanged == 4


@pytest.mark.parametrize(("local", "stored"), [(0o755, 0o644), (0o644, 0o755)])
def test_first_run_accepts_different_executable_bits(pair: SyncPair, local: int, stored: int) -> None:
    write(pair.here, {"photo": "same"})
    (pair.here / "photo").chmod(local)
    pair.fs.write(f"{pair.top}/photo", b"same", metadata={"mode": f"0100{stored:o}"}, parents=True)
    assert [pair.sync().unchanged for _ in range(2)] == [1, 1]
    assert modes(pair, "photo") == (local, stored)


def test_change_of_mode_does_not_conflict_with_an_edit(pair: SyncPair) -> None:
    pair.write_and_sync({"a": "a", "b": "b"})
    (pair.here / "a").chmod(0o755)
    pair.write_remote("a", "edited a")
    pair.fs.set_metadata(f"{pair.top}/b", {"mode": "0100755"})
    pair.write_and_sync({"b": "edited b"})
    assert read(pair.here) == pair.read_remote() == {"a": "edited a", "b": "edited b"}


@pytest.mark.parametrize("target", ["dir/data", "dir", "missing"])
def test_stored_link_stays_a_link(pair: SyncPair, target: str) -> None:
    pair.write_remote("dir/data", "data")
    store_link(pair, "one", target)
    pair.sync()
    (pair.here / "one").rename(pair.here / "two")
    assert pair.sync().moved_there == {"one": "two"}
    pair.fs.rename(f"{pair.top}/two", f"{pair.top}/three")
    pair.sync()
    assert link_targets(pair, "three") == {target}
    (pair.here / "three").unlink()
    (pair.here / "three").symlink_to("dir/./data")
    pair.sync()
    (pair.here / "three").rename(pair.here / "four")  # no download has created this link
    pair.sync()
    assert link_targets(pair, "four") == {"dir/./data"}
    pair.remove_remote("four")
    pair.sync()
    assert (os.listdir(pair.here), pair.read_remote()) == (["dir"], {"dir/data": "data"})


def test_nothing_is_written_through_a_created_link(pair: SyncPair) -> None:
    pair.write_remote("dir/data", "data")
    store_link(pair, "file", "dir/data")
    store_link(pair, "folder", "dir")
    pair.sync()
    with pytest.raises(errors.InvalidRequest, match="symbolic link from the store"):
        pair.fs.sync.both(pair.here / "folder", pair.top)
    pair.write_remote("file", "a file now")
    pair.remove_remote("folder")
    pair.write_remote("folder/data", "other")
    pair.sync()
    assert read(pair.here) == pair.read_remote() == {"dir/data": "data", "file": "a file now", "folder/data": "other"}


def test_link_that_leaves_the_directory_is_reported_and_stays_in_the_store(pair: SyncPair) -> None:
    pair.write_and_sync({"a": "a", "b": "b"})
    store_link(pair, "link", "../outside")
    pair.remove_remote("a")
    for _ in range(2):
        failed: dict[Path, Exception] = {}
        pair.sync(on_error=failed.__setitem__)
        assert [*failed] == [pair.here / "link"]
    assert (os.listdir(pair.here), sorted(pair.read_remote())) == (["b"], ["b", "link"])


@pytest.mark.parametrize("name", ["link", "renamed"])
def test_file_that_an_earlier_release_made_of_a_link_becomes_a_link(pair: SyncPair, name: str) -> None:
    store_link(pair, "link", "data")
    pair.write_and_sync({"data": "the data"})
    (path,) = (pair.state / "syncs").glob("?" * 64)
    record = msgspec.msgpack.decode(path.read_bytes())
    revision, content, _ = record["files"]["link"]
    record["files"]["link"] = [revision, content[:64] + "x", []]
    path.write_bytes(msgspec.msgpack.encode(record))
    (pair.here / "link").unlink()
    write(pair.here, {name: "data"})
    (pair.here / name).chmod(0o755)
    for _ in range(2):
        pair.sync()
    assert link_targets(pair, name) == {"data"}
