"""Opens files in which raftfs keeps users' data or file names on the local disk. Only their owner can read them,
whatever the umask.

Some file systems have no permissions. Failing to set them is therefore no error.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, Literal

from raftfs.disk import portability

_MODE: Final = 0o600


def open_private(path: Path, mode: Literal["ab", "wb", "xb", "w+b"]) -> BinaryIO:
    """Like ``open``, but the file gets mode 0600, also if it exists already. Raises OSError."""

    def opener(name: str, flags: int) -> int:
        descriptor = os.open(name, flags, _MODE)
        portability.set_mode(descriptor, _MODE)
        return descriptor

    return open(path, mode, opener=opener)


def close_to_others(path: Path) -> None:
    """Remove the permissions for all users that an earlier release gave to a file. Those of its group stay, as an
    administrator may have chosen them."""
    with suppress(OSError):
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & 0o007:
            path.chmod(mode & 0o770)
