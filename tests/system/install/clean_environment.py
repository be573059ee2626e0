"""Runs programs without the settings of the development environment."""

import os
import subprocess

CLEAN_ENV = {
    name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "RAFTFS", "VIRTUAL_ENV"))
}
"""The environment without variables that could supply packages or settings from outside the interpreter."""


def run(*command: object, **environment: str) -> str:
    done = subprocess.run(
        [str(word) for word in command],
        env=CLEAN_ENV | environment,
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
