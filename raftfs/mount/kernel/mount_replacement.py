"""Replaces a dead mount without ever exposing the local directory (as root, on Linux 6.5 and later).

``fusermount3`` can only mount on top of a directory, and not on a dead mount. It therefore mounts elsewhere; the new
mount is moved beneath the dead one, which is then unmounted.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

_OPEN_TREE, _MOVE_MOUNT = 428, 429  # system call numbers; C libraries before 2023 lack the wrappers
_HERE: Final = -100
_CLONE: Final = 1
_EMPTY_PATH, _BENEATH = 0x4, 0x200


def move_beneath(mounted: Path, target: Path) -> None:
    """Mount the file system at ``mounted`` a second time, beneath the one at ``target``, or raise OSError."""
    tree = _call(_OPEN_TREE, _HERE, os.fsencode(mounted), _CLONE | os.O_CLOEXEC)
    try:
        _call(_MOVE_MOUNT, tree, b"", _HERE, os.fsencode(target), _EMPTY_PATH | _BENEATH)
    finally:
        os.close(tree)


def _call(number: int, *arguments: int | bytes) -> int:
    system = ctypes.CDLL(None, use_errno=True)
    done = system.syscall(ctypes.c_long(number), *arguments)
    if done < 0:
        failed = ctypes.get_errno()
        raise OSError(failed, os.strerror(failed))
    return int(done)
