"""A mount with ``-o writeback``, observed through a second mount of the same store."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.mount.content.unsaved_files import default_folder, unsaved_in
from tests.mount.conftest import Mounted, Place
from tests.mount.test_faults import sync
from tests.mount.test_programs import make_tree

pytestmark = pytest.mark.cluster

_S_MAX = 60


@pytest.fixture
def place(late_place: Place) -> Place:
    return late_place


def wait_for(seen: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _S_MAX
    while not seen():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def test_a_tree_comes_to_the_others(place: Place, tmp_path: Path) -> None:
    make_tree(tmp_path)
    subprocess.run(["cp", "--archive", f"{tmp_path}/.", place.here], check=True)
    sync(place.here)
    same = ["rsync", "--archive", "--checksum", "--delete", "--dry-run", "--itemize-changes", "--omit-dir-times"]
    for folder in (place.here, place.there):
        done = subprocess.run([*same, f"{tmp_path}/", folder], check=True, capture_output=True, text=True)
        assert done.stdout == ""


def test_without_a_sync_it_comes_a_moment_later(place: Place) -> None:
    (place.here / "folder").mkdir()
    (place.here / "folder" / "file").write_text("new")
    wait_for((place.there / "folder" / "file").exists)
    assert (place.there / "folder" / "file").read_text() == "new"
    assert place.fs.read(f"{place.path}/folder/file") == b"new"


def test_fsync_waits_until_it_is_there(place: Place) -> None:
    for number in range(10):
        with (place.here / f"{number}").open("w") as file:
            file.write("synced")
            file.flush()
            os.fsync(file.fileno())
            assert (place.there / f"{number}").read_text() == "synced"


def test_a_new_file_is_as_any_other_here(place: Place) -> None:
    file = place.here / "new"
    for number in range(20):
        file.write_text("one")
        with file.open("a") as appended:
            appended.write(", two")
        os.truncate(file, 6)
        file.rename(place.here / "moved")
        assert (place.here / "moved").read_text() == "one, t"
        assert not file.exists()
        (place.here / "moved").replace(place.here / "last")
        assert os.listdir(place.here) == ["last"]
        (place.here / "last").unlink()
        assert not (place.here / "last").exists(), number


def test_a_file_that_grows_while_it_is_saved(place: Place) -> None:
    data = os.urandom(5_000_000)
    with (place.here / "growing").open("wb", buffering=0) as file:
        for start in range(0, len(data), 50_000):
            file.write(data[start : start + 50_000])
            if start % 500_000 == 0:
                sync(place.here)
    assert (place.there / "growing").read_bytes() == data


def test_in_directories_of_others_only_one_creates(place: Place) -> None:
    (place.there / "shared").mkdir()
    wait_for((place.here / "shared").exists)  # may take a second in a directory that this mount created
    for number in range(20):
        made = [os.open(place.here / "shared" / f"{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY)]
        with pytest.raises(FileExistsError):
            os.open(place.there / "shared" / f"{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
        os.close(made[0])


def test_the_same_name_from_two_machines(place: Place) -> None:
    """The file that was saved first stays in the history."""
    descriptor = os.open(place.here / "file", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    (place.there / "file").write_text("theirs")
    os.write(descriptor, b"ours")
    os.close(descriptor)
    sync(place.here)
    assert (place.there / "file").read_text() == "ours"
    versions = place.fs.history(f"{place.path}/file").versions
    assert b"theirs" in [place.fs.read(f"{place.path}/file", revision=version.at) for version in versions]


def test_a_directory_that_others_remove(place: Place) -> None:
    (place.here / "folder").mkdir()
    sync(place.here)
    (place.here / "folder" / "file").write_text("lost")
    place.fs.remove(f"{place.path}/folder", recursive=True)
    (place.here / "other").write_text("kept")
    sync(place.here)
    assert os.listdir(place.there) == ["other"]


def test_a_full_quota_is_told_and_nothing_is_lost(place: Place) -> None:
    place.fs.set_quota(place.path, files_max=3)
    made = 0

    def fill() -> None:
        nonlocal made
        while made < 5000:
            (place.here / f"{made}").write_text("x")
            made += 1

    with pytest.raises(OSError) as refused:
        fill()
    assert refused.value.errno == errno.EDQUOT
    with (place.here / f"{made - 1}").open("a") as file, pytest.raises(OSError) as refused:
        os.fsync(file.fileno())
    assert refused.value.errno == errno.EDQUOT
    (place.here / f"{made - 1}").unlink()
    place.fs.set_quota(place.path)
    wait_for(lambda: len(os.listdir(place.there)) == made - 1)


def test_what_was_made_is_saved_when_the_mount_ends(store: Client, tmp_path: Path) -> None:
    (url,) = store.options.endpoints
    mounted = Mounted(tmp_path / "ends", url, "-o", "writeback")
    (mounted.directory / "ends").mkdir()
    for number in range(500):
        (mounted.directory / "ends" / f"{number}").touch()
    assert mounted.end() == 0
    assert len(list(store.list("/ends"))) == 500


def test_what_is_refused_keeps_nothing_else_waiting(place: Place) -> None:
    """Other files and directories are still saved, and each directory reports its own result."""
    for name in ("full", "free"):
        (place.here / name).mkdir()
    sync(place.here)
    place.fs.set_quota(f"{place.path}/full", bytes_max=1000)
    for number in range(5):
        (place.here / "free" / f"{number}").write_bytes(b"x" * 900)
        with suppress(OSError):  # after the first rejection, programs get the error immediately
            (place.here / "full" / f"{number}").write_bytes(b"x" * 900)
    wait_for(lambda: len(os.listdir(place.there / "free")) == 5)
    sync(place.here / "free")
    with pytest.raises(OSError) as refused:
        sync(place.here / "full")
    assert refused.value.errno == errno.EDQUOT
    assert len(os.listdir(place.here / "full")) == 5
    with pytest.raises(OSError) as refused:
        (place.here / "full").rmdir()
    assert refused.value.errno == errno.ENOTEMPTY
    for file in list((place.here / "full").iterdir()):
        file.unlink()
    sync(place.here / "full")


def test_a_path_that_is_too_long_is_refused_at_once(place: Place) -> None:
    folder = os.open(place.here, os.O_RDONLY)
    with pytest.raises(OSError) as refused:  # noqa: PT012  # which call fails depends on the mount's path
        for _ in range(20):
            os.mkdir("x" * 250, dir_fd=folder)
            above, folder = folder, os.open("x" * 250, os.O_RDONLY, dir_fd=folder)
            os.close(above)
    assert refused.value.errno == errno.ENAMETOOLONG
    os.close(folder)
    (place.here / "beside").touch()
    wait_for((place.there / "beside").exists)


def test_what_close_could_not_save_is_kept_as_well(place: Place) -> None:
    """Without ``-o writeback``, the program gets the error, but may have exited regardless."""
    place.fs.set_quota(place.path, bytes_max=10)
    with pytest.raises(OSError) as refused:
        (place.there / "file").write_bytes(b"eleven byte")
    assert refused.value.errno == errno.EDQUOT
    wait_for(lambda: f"{place.path}/file" in [one.path for one in unsaved_in(default_folder())])
    (kept,) = (one for one in unsaved_in(default_folder()) if one.path == f"{place.path}/file")
    assert kept.file.read_bytes() == b"eleven byte"
    assert (place.there / "file").read_bytes() == b""


def test_what_stays_refused_is_kept_on_this_machine(
    store: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (url,) = store.options.endpoints
    mounted = Mounted(tmp_path / "ends", url, "-o", "writeback")
    (mounted.directory / "refused").mkdir()
    store.set_quota("/refused", bytes_max=10)
    (mounted.directory / "refused" / "file").write_bytes(b"eleven byte")
    helper = tmp_path / "umount.fuse.raftfs"  # the name under which `umount` looks for it in /sbin
    helper.symlink_to(Path(sys.executable).with_name("raftfs"))
    said = subprocess.run([helper, mounted.directory, "-t", "fuse.raftfs"], capture_output=True, text=True)
    assert mounted.process.wait(_S_MAX) == 0
    assert not store.exists("/refused/file")
    kept = list(unsaved_in(tmp_path / "state" / "raftfs" / "unsaved"))
    assert [(one.path, one.file.read_bytes()) for one in kept] == [("/refused/file", b"eleven byte")]
    assert (said.returncode, said.stderr) == (1, f"umount: {kept[0].describe()}\n")
    assert all("quota" in one.why and one.mount == str(mounted.directory) for one in kept)
    assert {path.stat().st_mode & 0o077 for path in (tmp_path / "state" / "raftfs").rglob("*")} == {0}
