"""Runs programs as their users would, without the test's own environment."""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.support.host_resources import skip_unsupported

_TIMEOUT_S = 300


def environment(home: Path, variables: Mapping[str, str]) -> dict[str, str]:
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))
    return {"PATH": path, "HOME": str(home), "LC_ALL": "C.UTF-8", "AWS_EC2_METADATA_DISABLED": "true", **variables}


def attempt(home: Path, variables: Mapping[str, str], *command: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a command in the directory ``home``."""
    complete = environment(home, variables)
    if shutil.which(command[0], path=complete["PATH"]) is None:
        skip_unsupported(f"{command[0]} is not installed: see scripts/packages.sh")
    return subprocess.run(
        command,
        cwd=home,
        env=complete,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_TIMEOUT_S,
        check=False,
    )


def run(home: Path, variables: Mapping[str, str], *command: str | Path) -> str:
    """Run a command that must succeed, and return its standard output."""
    done = attempt(home, variables, *command)
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout
