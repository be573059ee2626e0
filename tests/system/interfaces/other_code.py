"""Runs the checker on an older release, or on an edited copy of this code."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.next_release import Release
from tests.support.repository import ROOT


def run_checker(release: Release, *arguments: str | Path) -> int:
    """Run this checker with the library, the command and the servers of ``release``."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(release.folder), str(ROOT)])}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # or each process would compile the copy again
    command = [sys.executable, "-P", "-m", "tests.system.interfaces", *arguments]
    return subprocess.run(command, env=environment, check=False).returncode
