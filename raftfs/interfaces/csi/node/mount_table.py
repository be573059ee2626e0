"""Changes the kernel's mount table. Nothing here sends a request to a mounted file system."""

import ctypes
import errno
import os
from pathlib import Path
from typing import Final

from raftfs.common.disk.mounts import read_mounts

_MS_RDONLY, _MS_REMOUNT, _MS_BIND = 0x1, 0x20, 0x1000
_RESTRICTIONS: Final = {"nosuid": 0x2, "nodev": 0x4, "noexec": 0x8}  # a remount clears those that it does not repeat
_MNT_DETACH, _UMOUNT_NOFOLLOW = 0x2, 0x8


def bind(source: Path, target: Path) -> None:
    _call("mount", target, bytes(source), bytes(target), None, ctypes.c_ulong(_MS_BIND), None)


def make_read_only(target: Path) -> None:
    """Make a bind mount read-only. The change does not propagate to other mount namespaces, but later binds copy it."""
    kept = sum(_RESTRICTIONS.get(option, 0) for option in read_mounts()[target].options)
    _call("mount", target, None, bytes(target), None, ctypes.c_ulong(_MS_REMOUNT | _MS_BIND | _MS_RDONLY | kept), None)


def detach(target: Path) -> None:
    """Lazily unmount whatever is mounted at ``target``, if anything."""
    try:
        while True:
            _call("umount2", target, bytes(target), _MNT_DETACH | _UMOUNT_NOFOLLOW)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOENT):  # it is not a mount point, or does not exist
            raise


def _call(function: str, target: Path, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{function}: {os.strerror(code)}", str(target))
