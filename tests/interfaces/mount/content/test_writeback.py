"""A mount with ``-o writeback``, observed through a second mount of the same store."""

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
from raftfs.interfaces.mount.content.unsaved_files import default_unsaved_directory, list_unsaved
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory
from tests.interfaces.mount.programs import create_sample_tree
from tests.interfaces.mount.system_calls import fsync_directory

pytestmark = pytest.mark.cluster

_TIMEOUT_S = 60


@pytest.fixture
def place(late_place: SharedDirectory) -> SharedDirectory:
    return late_place


def wait_for(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def test_copied_tree_is_identical_on_both_mounts(place: SharedDirectory, tmp_path: Path) -> None:
    create_sample_tree(tmp_path)
    subprocess.run(["cp", "--archive", f"{tmp_path}/.", place.here], check=True)
    fsync_directory(place.here)
    same = ["rsync", "--archive", "--checksum", "--delete", "--dry-run", "--itemize-changes", "--omit-dir-times"]
    for folder in (place.here, place.there):
        done = subprocess.run([*same, f"{tmp_path}/", folder], check=True, capture_output=True, text=True)
        assert done.stdout == ""


def test_new_files_are_saved_without_an_fsync(place: SharedDirectory) -> None:
    (place.here / "folder").mkdir()
    (place.here / "folder" / "file").write_text("new")
    wait_for((place.there / "folder" / "file").exists)
    assert (place.there / "folder" / "file").read_text() == "new"
    assert place.fs.read(f"{place.path}/folder/file") == b"new"


def test_fsync_makes_a_new_file_visible_to_other_mounts(place: SharedDirectory) -> None:
    for number in range(10):
        with (place.here / f"{number}").open("w") as file:
            file.write("synced")
            file.flush()
            os.fsync(file.fileno())
            assert (place.there / f"{number}").read_text() == "synced"


def test_unsaved_file_supports_append_truncate_rename_and_unlink(place: SharedDirectory) -> None:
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


def test_file_that_grows_while_being_saved_is_complete(place: SharedDirectory) -> None:
    data = os.urandom(5_000_000)
    with (place.here / "growing").open("wb", buffering=0) as file:
        for start in range(0, len(data), 50_000):
            file.write(data[start : start + 50_000])
            if start % 500_000 == 0:
                fsync_directory(place.here)
    assert (place.there / "growing").read_bytes() == data


def test_o_excl_stays_exclusive_in_directories_created_elsewhere(place: SharedDirectory) -> None:
    (place.there / "shared").mkdir()
    wait_for((place.here / "shared").exists)  # may take a second in a directory that this mount created
    for number in range(20):
        made = [os.open(place.here / "shared" / f"{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY)]
        with pytest.raises(FileExistsError):
            os.open(place.there / "shared" / f"{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
        os.close(made[0])


def test_name_conflict_saves_the_deferred_file_as_a_new_version(place: SharedDirectory) -> None:
    """The file that was saved first stays in the history."""
    descriptor = os.open(place.here / "file", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    (place.there / "file").write_text("theirs")
    os.write(descriptor, b"ours")
    os.close(descriptor)
    fsync_directory(place.here)
    assert (place.there / "file").read_text() == "ours"
    versions = place.fs.history.list(f"{place.path}/file").versions
    assert b"theirs" in [place.fs.read(f"{place.path}/file", revision=version.at) for version in versions]


def test_remotely_deleted_directory_does_not_block_other_files(place: SharedDirectory) -> None:
    (place.here / "folder").mkdir()
    fsync_directory(place.here)
    (place.here / "folder" / "file").write_text("lost")
    place.fs.remove(f"{place.path}/folder", recursive=True)
    (place.here / "other").write_text("kept")
    fsync_directory(place.here)
    assert os.listdir(place.there) == ["other"]


def test_exceeded_quota_is_reported_and_no_file_is_lost(place: SharedDirectory) -> None:
    place.fs.admin.quotas.set(place.path, files_max=3)
    made = 0

    def fill() -> None:
        nonlocal made
        while made < 5000:
            (place.here / f"{made}").write_text("x")
            made += 1

    with pytest.raises(OSError) as rejected:
        fill()
    assert rejected.value.errno == errno.EDQUOT
    with (place.here / f"{made - 1}").open("a") as file, pytest.raises(OSError) as rejected:
        os.fsync(file.fileno())
    assert rejected.value.errno == errno.EDQUOT
    (place.here / f"{made - 1}").unlink()
    place.fs.admin.quotas.set(place.path)
    wait_for(lambda: len(os.listdir(place.there)) == made - 1)


def test_queued_files_are_saved_on_unmount(store: Client, tmp_path: Path) -> None:
    (url,) = store.options.endpoints
    mounted = MountProcess(tmp_path / "ends", url, "-o", "writeback")
    (mounted.directory / "ends").mkdir()
    for number in range(500):
        (mounted.directory / "ends" / f"{number}").touch()
    assert mounted.stop() == 0
    assert len(list(store.list("/ends"))) == 500


def test_rejected_files_do_not_block_other_files(place: SharedDirectory) -> None:
    """Other files and directories are still saved, and each directory reports its own result."""
    for name in ("full", "free"):
        (place.here / name).mkdir()
    fsync_directory(place.here)
    place.fs.admin.quotas.set(f"{place.path}/full", bytes_max=1000)
    for number in range(5):
        (place.here / "free" / f"{number}").write_bytes(b"x" * 900)
        with suppress(OSError):  # after the first rejection, programs get the error immediately
            (place.here / "full" / f"{number}").write_bytes(b"x" * 900)
    wait_for(lambda: len(os.listdir(place.there / "free")) == 5)
    fsync_directory(place.here / "free")
    with pytest.raises(OSError) as rejected:
        fsync_directory(place.here / "full")
    assert rejected.value.errno == errno.EDQUOT
    assert len(os.listdir(place.here / "full")) == 5
    with pytest.raises(OSError) as rejected:
        (place.here / "full").rmdir()
    assert rejected.value.errno == errno.ENOTEMPTY
    for file in list((place.here / "full").iterdir()):
        file.unlink()
    fsync_directory(place.here / "full")


def test_overlong_path_is_rejected_immediately(place: SharedDirectory) -> None:
    folder = os.open(place.here, os.O_RDONLY)
    with pytest.raises(OSError) as rejected:  # noqa: PT012  # which call fails depends on the mount's path
        for _ in range(20):
            os.mkdir("x" * 250, dir_fd=folder)
            above, folder = folder, os.open("x" * 250, os.O_RDONLY, dir_fd=folder)
            os.close(above)
    assert rejected.value.errno == errno.ENAMETOOLONG
    os.close(folder)
    (place.here / "beside").touch()
    wait_for((place.there / "beside").exists)


def test_file_that_close_cannot_save_is_copied_locally(place: SharedDirectory) -> None:
    """Without ``-o writeback``, the program gets the error, but may have exited regardless."""
    place.fs.admin.quotas.set(place.path, bytes_max=10)
    with pytest.raises(OSError) as rejected:
        (place.there / "file").write_bytes(b"eleven byte")
    assert rejected.value.errno == errno.EDQUOT
    wait_for(lambda: f"{place.path}/file" in [one.path for one in list_unsaved(default_unsaved_directory())])
    (copy,) = (one for one in list_unsaved(default_unsaved_directory()) if one.path == f"{place.path}/file")
    assert copy.file.read_bytes() == b"eleven byte"
    assert (place.there / "file").read_bytes() == b""


def test_file_still_rejected_at_unmount_is_copied_locally(
    store: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (url,) = store.options.endpoints
    mounted = MountProcess(tmp_path / "ends", url, "-o", "writeback")
    (mounted.directory / "refused").mkdir()
    store.admin.quotas.set("/refused", bytes_max=10)
    (mounted.directory / "refused" / "file").write_bytes(b"eleven byte")
    helper = tmp_path / "umount.fuse.raftfs"  # the name under which `umount` looks for it in /sbin
    helper.symlink_to(Path(sys.executable).with_name("raftfs"))
    result = subprocess.run([helper, mounted.directory, "-t", "fuse.raftfs"], capture_output=True, text=True)
    assert mounted.process.wait(_TIMEOUT_S) == 0
    assert not store.exists("/refused/file")
    copies = list(list_unsaved(tmp_path / "state" / "raftfs" / "unsaved"))
    assert [(one.path, one.file.read_bytes()) for one in copies] == [("/refused/file", b"eleven byte")]
    assert (result.returncode, result.stderr) == (1, f"umount: {copies[0].describe()}\n")
    assert all("quota" in one.why and one.mount == str(mounted.directory) for one in copies)
    assert {path.stat().st_mode & 0o077 for path in (tmp_path / "state" / "raftfs").rglob("*")} == {0}
