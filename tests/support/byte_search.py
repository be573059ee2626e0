"""Searching data directories for bytes."""

from __future__ import annotations

import subprocess
from pathlib import Path


def files_with(text: bytes, folder: Path) -> list[Path]:
    """Return the files below ``folder`` that contain ``text``, relative to it. Another process searches: to close a
    file of an open database here would drop SQLite's locks."""
    found = subprocess.run(["grep", "-rlsF", "-e", text.decode(), "."], cwd=folder, capture_output=True, text=True)
    return sorted(map(Path, found.stdout.splitlines()))
