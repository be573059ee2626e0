"""Lists the cases that a command of pytest would run."""

import subprocess
import sys

from tests.support.repository import ROOT


def collect(*arguments: str) -> list[str]:
    command = [sys.executable, *arguments, "--collect-only", "--quiet"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return [line for line in done.stdout.splitlines() if line.startswith("tests/")]
