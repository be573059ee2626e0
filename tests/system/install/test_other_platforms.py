"""Clients and local clusters on macOS, emulated on Linux by tests/support/platform_emulation."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs import connect, errors
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.no_fallocate_disk import no_fallocate_disk
from tests.support.repository import ROOT

CLIENT_TEST_FILES = [
    "client/blocking/test_blocking.py",
    "client/api/test_calls.py",
    "client/api/test_open_files.py",
    "client/local/test_local_files.py",
    "client/api/test_tree_transfer.py",
    "client/synchronization/test_local_sync.py",
    "cli/commands/files/test_file_commands.py",
    "cli/terminal/test_file_names.py",
    "cli/arguments/test_targets.py",
    "fsspec/test_filesystem.py",
]
NEEDS_XATTRS = "test_download_preserves_the_mode_owner_and_xattrs_of_a_private_file"
"""Python has no functions for extended attributes on macOS."""


def run_on_macos(*command: str) -> subprocess.CompletedProcess[str]:
    """Run Python with the given arguments on emulated macOS."""
    paths = os.pathsep.join((str(ROOT / "tests/support/platform_emulation"), str(ROOT)))
    environment = raftfs_environment() | {"PYTHONPATH": paths, "RAFTFS_TEST_SYSTEM": "darwin"}
    return subprocess.run(
        [sys.executable, *command], env=environment, cwd=ROOT, capture_output=True, text=True, check=False
    )


@pytest.mark.deep
def test_client_tests_pass_on_macos() -> None:
    files = [f"tests/{name}" for name in CLIENT_TEST_FILES]
    done = run_on_macos("-m", "pytest", "-q", "-p", "no:cacheprovider", "-k", f"not {NEEDS_XATTRS}", *files)
    assert done.returncode == 0, done.stdout[-10_000:]


@pytest.mark.deep
def test_local_cluster_runs_on_macos(tmp_path: Path) -> None:
    def raftfs(*words: str) -> str:
        done = run_on_macos(*raftfs_command()[1:], *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    here = ("--dir", str(tmp_path))
    try:
        assert "raftfs mount" not in raftfs("dev", "up", "--detach", "--nodes", "1", *here)
        assert "leader" in raftfs("dev", "status", *here)
        raftfs("dev", "kill", "n1", *here)
        assert "leader" not in raftfs("dev", "status", *here)
        raftfs("dev", "start", "n1", *here)
    finally:
        raftfs("dev", "down", *here)


@pytest.mark.deep
def test_download_to_a_case_insensitive_directory_detects_collisions(tmp_path: Path) -> None:
    here = tmp_path / "here"
    here.mkdir()
    with no_fallocate_disk(here, 10_000_000, "folded"), LocalCluster(nodes=1) as cluster, connect(cluster.url) as fs:
        fs.write("/one/Docs/README", b"first", parents=True)
        fs.sync.get("/one", here)
        fs.write("/one/Docs/README", b"second")
        done = fs.sync.get("/one", here, delete=True)
        assert (done.changed, done.removed) == (["Docs/README"], [])
        assert (here / "docs" / "readme").read_bytes() == b"second"
        fs.write("/one/docs/other", b"", parents=True)
        for fetch in (fs.get_tree, fs.sync.get):
            with pytest.raises(errors.InvalidPath, match="would be the same file"):
                fetch("/one", here)
        assert os.listdir(here / "docs") == ["readme"]
        fs.get_tree("/one", tmp_path / "usual")
        assert sorted(os.listdir(tmp_path / "usual")) == ["Docs", "docs"]
