"""Mounting, unmounting and remounting the same directory."""

import os
import re
import subprocess
import time
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.testing.processes import raftfs_command
from tests.interfaces.mount.conftest import MountProcess
from tests.interfaces.mount.system_calls import ADA


def test_exiting_mount_process_does_not_unmount_its_successor(store: Client, tmp_path: Path) -> None:
    (url,) = store.options.endpoints
    first = MountProcess(tmp_path / "files", url)
    with (first.directory / "again").open("w"):
        subprocess.run(["umount", "--lazy", first.directory], check=True)
        first.directory.rmdir()
        second = MountProcess(tmp_path / "files", url)
    assert first.process.wait(60) == 0
    time.sleep(1)
    assert os.path.ismount(second.directory)
    assert (second.directory / "again").exists()
    assert second.stop() == 0


def test_background_mount_does_not_block_command_substitution(store: Client, tmp_path: Path) -> None:
    """``$(raftfs mount DIR)`` waits for every process that could still write to it."""
    (url,) = store.options.endpoints
    command = [*raftfs_command(), "mount", url, str(tmp_path)]
    assert subprocess.run(command, capture_output=True, check=True, timeout=60).stdout == b""
    assert os.path.ismount(tmp_path)
    subprocess.run(["umount", tmp_path], check=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
@pytest.mark.parametrize("option", ["defaults", "allow_other"])
def test_other_users_have_access_at_once_and_only_with_allow_other(store: Client, tmp_path: Path, option: str) -> None:
    (url,) = store.options.endpoints
    store.write("/for-others/file", b"content", parents=True)
    subprocess.run([*raftfs_command(), "mount", "-o", option, f"{url}:/for-others", tmp_path], check=True, timeout=60)
    try:
        # The directory is entered as root, because its parents are private.
        done = subprocess.run(["cat", "file"], cwd=tmp_path, user=ADA, group=ADA, capture_output=True, check=False)
        assert done.stdout == (b"content" if option == "allow_other" else b"")
        assert (tmp_path / "file").read_bytes() == b"content"
    finally:
        subprocess.run(["umount", tmp_path], check=True)


def test_missing_mount_point_is_named_in_the_error(store: Client, tmp_path: Path) -> None:
    (url,) = store.options.endpoints
    command = [*raftfs_command(), "mount", url, str(tmp_path / "none")]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert (done.returncode, done.stdout) == (2, "")
    assert re.search(r"cannot mount .*/none: the directory does not exist: create it with `mkdir`\n\Z", done.stderr)
