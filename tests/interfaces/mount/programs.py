"""Runs real programs on a mount, and creates a tree for them to copy."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

_TIMEOUT_S = 300


def run_program(*command: str | Path, cwd: Path | None = None, text: str = "") -> str:
    """Run a command and return its output. The timeout uses SIGKILL, since the command may be blocked on a mount."""
    if shutil.which(command[0]) is None and not os.environ.get("RAFTFS_TEST_ALL"):
        pytest.skip(f"{command[0]} is missing: scripts/packages.sh installs it")
    done = subprocess.run(
        ["timeout", "--signal=KILL", str(_TIMEOUT_S), *map(str, command)],
        cwd=cwd,
        input=text,
        capture_output=True,
        text=True,
        check=False,
        env=os.environ | {"GIT_CONFIG_GLOBAL": os.devnull, "HOME": str(cwd or "/")},
    )
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def create_sample_tree(folder: Path) -> None:
    """Create a tree with every kind of file that can be copied."""
    (folder / "deep" / "er").mkdir(parents=True)
    for number in range(20):
        (folder / "deep" / f"{number}").write_bytes(os.urandom(number * 700))
    (folder / "deep" / "er" / "large").write_bytes(os.urandom(9_000_000))
    (folder / "tool").write_text("#!/bin/sh\n")
    (folder / "tool").chmod(0o750)
    (folder / "link").symlink_to("deep/er/large")
    (folder / "empty").mkdir()
    os.mkfifo(folder / "pipe")
    os.utime(folder / "deep" / "1", ns=(1, 1_234_567_890_123_456_789))
