"""Functions that differ between operating systems. Clients run on Linux, macOS and Windows, servers on Linux and, for
development, on macOS.

These functions and all other code compare ``sys.platform`` with a word, as mypy understands that: ``make test`` checks
the types for each system.
"""

from __future__ import annotations

import os
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

_at_place: Final = threading.Lock()


def state_folder() -> Path:
    """Return the directory in which programs of this user remember something until their next run. Raises RuntimeError
    if there is no home directory."""
    if found := os.environ.get("XDG_STATE_HOME"):
        return Path(found)
    if sys.platform == "win32":
        return Path(os.environ.get("LOCALAPPDATA") or Path.home() / "AppData" / "Local")
    return Path.home() / ".local" / "state"


def open_to_read(path: str | os.PathLike[str]) -> int:
    """Open a local file and return its descriptor. Raises OSError."""
    if sys.platform == "win32":
        return os.open(path, os.O_RDONLY | os.O_BINARY)  # otherwise, it would change the ends of lines
    return os.open(path, os.O_RDONLY)


def read_at(file: int, size: int, start: int) -> bytes:
    """Return up to ``size`` bytes of an open file from ``start`` on, from any thread. Raises OSError."""
    if sys.platform == "win32":
        with _at_place:
            os.lseek(file, start, os.SEEK_SET)
            return os.read(file, size)
    return os.pread(file, size, start)


def set_mode(file: int, mode: int) -> None:
    """Set the mode of an open file, if the system and the file system have modes."""
    if sys.platform != "win32":
        with suppress(OSError):
            os.fchmod(file, mode)


def forget_pages(file: int, start: int = 0, size: int = 0) -> None:
    """Let the kernel write these bytes of an open file to the disk and drop them from its memory, so that the next read
    comes from the disk. ``size`` 0 means up to the end. Does nothing on macOS, which has no such call."""
    if sys.platform == "linux":
        os.posix_fadvise(file, start, size, os.POSIX_FADV_DONTNEED)


def read_ahead(file: int) -> None:
    """Let the kernel begin to read an open file into its memory, without waiting for it. Does nothing on macOS."""
    if sys.platform == "linux":
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_WILLNEED)
