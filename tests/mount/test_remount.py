"""Mounting, unmounting and remounting the same directory."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from pathlib import Path

from raftfs import Client
from tests.mount.conftest import Mounted


def test_an_old_mount_leaves_the_new_one_alone(store: Client, tmp_path: Path) -> None:
    (url,) = store.options.endpoints
    first = Mounted(tmp_path / "files", url)
    with (first.directory / "again").open("w"):
        subprocess.run(["umount", "--lazy", first.directory], check=True)
        first.directory.rmdir()
        second = Mounted(tmp_path / "files", url)
    assert first.process.wait(60) == 0
    time.sleep(1)
    assert os.path.ismount(second.directory)
    assert (second.directory / "again").exists()
    assert second.end() == 0


def test_a_mount_in_the_background_holds_up_no_script(store: Client, tmp_path: Path) -> None:
    """``$(raftfs mount DIR)`` waits for every process that could still write to it."""
    (url,) = store.options.endpoints
    command = [sys.executable, "-m", "raftfs_cli", "mount", url, str(tmp_path)]
    assert subprocess.run(command, capture_output=True, check=True, timeout=60).stdout == b""
    assert os.path.ismount(tmp_path)
    subprocess.run(["umount", tmp_path], check=True)


def test_a_missing_directory_is_named(store: Client, tmp_path: Path) -> None:
    (url,) = store.options.endpoints
    command = [sys.executable, "-m", "raftfs_cli", "mount", url, str(tmp_path / "none")]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert (done.returncode, done.stdout) == (2, "")
    assert re.search(r"cannot mount .*/none: the directory does not exist: create it with `mkdir`\n\Z", done.stderr)
