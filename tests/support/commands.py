"""Runs ``raftfs`` commands as processes."""

import json
import subprocess
from pathlib import Path
from typing import Any

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment


def fsck(data_dir: Path, *options: str) -> tuple[int, dict[str, Any]]:
    command = [*raftfs_command(), "cluster", "fsck", "--data-dir", str(data_dir), "--json", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def run_recover(*words: str, stdin: str = "", code: int = 0) -> str:
    """Run ``raftfs cluster recover`` and return its output, including stderr if it is expected to fail."""
    done = subprocess.run(
        [*raftfs_command(), "cluster", "recover", *words],
        input=stdin,
        env=raftfs_environment(),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == code, f"{done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout if code == 0 else done.stdout + done.stderr


def run_cli(cluster: LocalCluster, *arguments: str) -> str:
    command = [*raftfs_command(), "-e", cluster.url, *arguments]
    return subprocess.run(command, env=raftfs_environment(), capture_output=True, text=True, check=False).stdout
