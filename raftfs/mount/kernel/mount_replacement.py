"""Replacing a dead mount without a moment in which programs see the local directory (Linux 6.5 and newer, as root).

``fusermount3`` can only mount on top of a directory, and not on that of a dead mount. So it mounts elsewhere, that
mount is moved beneath the dead one, and the dead one is unmounted."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

_OPEN_TREE, _MOVE_MOUNT = 428, 429  # system calls by number, as C libraries from before 2023 do not have them
_HERE: Final = -100  # AT_FDCWD
_CLONE: Final = 1
_EMPTY_PATH, _BENEATH = 0x4, 0x200


def move_beneath(mounted: Path, target: Path) -> None:
    """Mount the file system of ``mounted`` a second time, beneath the one at ``target``. Raises OSError."""
    tree = _call(_OPEN_TREE, _HERE, os.fsencode(mounted), _CLONE | os.O_CLOEXEC)
    try:
        _call(_MOVE_MOUNT, tree, b"", _HERE, os.fsencode(target), _EMPTY_PATH | _BENEATH)
    finally:
        os.close(tree)


def _call(number: int, *arguments: int | bytes) -> int:
    """Make a system call and return its result. Raises OSError."""
    system = ctypes.CDLL(None, use_errno=True)
    done = system.syscall(ctypes.c_long(number), *arguments)
    if done < 0:
        failed = ctypes.get_errno()
        raise OSError(failed, os.strerror(failed))
    return int(done)
