"""Replaces a dead mount without ever exposing the local directory (as root, on Linux 6.5 and later).

``fusermount3`` can only mount on top of a directory, and not on a dead mount. It therefore mounts elsewhere; the new
mount is moved beneath the dead one, which is then unmounted.
"""

import ctypes
import os
from pathlib import Path
from typing import Final

_SYS_OPEN_TREE, _SYS_MOVE_MOUNT = 428, 429  # system call numbers; C libraries before 2023 lack the wrappers
_AT_FDCWD: Final = -100
_OPEN_TREE_CLONE: Final = 1
_MOVE_MOUNT_EMPTY_PATH, _MOVE_MOUNT_BENEATH = 0x4, 0x200


def attach_mount_beneath(mounted: Path, target: Path) -> None:
    """Mount the file system at ``mounted`` a second time, beneath the one at ``target``, or raise OSError."""
    tree = _syscall(_SYS_OPEN_TREE, _AT_FDCWD, os.fsencode(mounted), _OPEN_TREE_CLONE | os.O_CLOEXEC)
    try:
        _syscall(
            _SYS_MOVE_MOUNT, tree, b"", _AT_FDCWD, os.fsencode(target), _MOVE_MOUNT_EMPTY_PATH | _MOVE_MOUNT_BENEATH
        )
    finally:
        os.close(tree)


def _syscall(number: int, *arguments: int | bytes) -> int:
    libc = ctypes.CDLL(None, use_errno=True)
    result = libc.syscall(ctypes.c_long(number), *arguments)
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return int(result)
