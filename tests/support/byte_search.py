"""Searches data directories for a byte string."""

import subprocess
from pathlib import Path


def files_containing(text: bytes, directory: Path) -> list[Path]:
    """Return the relative paths of the files below ``directory`` that contain ``text``. The search runs in a
    subprocess, because closing a file of an open database in this process would drop SQLite's locks."""
    found = subprocess.run(["grep", "-rlsF", "-e", text.decode(), "."], cwd=directory, capture_output=True, text=True)
    return sorted(map(Path, found.stdout.splitlines()))
