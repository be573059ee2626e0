"""Reads and changes the kernel's mount table. Nothing here sends a request to a mounted file system."""

from __future__ import annotations

import ctypes
import errno
import os
import re
from pathlib import Path
from typing import Final, NamedTuple

_MS_RDONLY, _MS_REMOUNT, _MS_BIND = 0x1, 0x20, 0x1000
_RESTRICTIONS: Final = {"nosuid": 0x2, "nodev": 0x4, "noexec": 0x8}  # a remount clears those that it does not repeat
_MNT_DETACH, _UMOUNT_NOFOLLOW = 0x2, 0x8


class MountEntry(NamedTuple):
    """A mount. Bind mounts have the same ``device`` only if they belong to the same FUSE connection."""

    device: str
    options: list[str]
    type: str
    source: str

    def is_volume(self, volume_id: str) -> bool:
        return self.type == "fuse.raftfs" and self.source.endswith(f"/{volume_id}")


def read_mounts() -> dict[Path, MountEntry]:
    """Return the topmost mount at each mount point."""
    mounts = {}
    for line in os.fsdecode(Path("/proc/self/mountinfo").read_bytes()).split("\n")[:-1]:
        before, _, after = line.partition(" - ")
        _, _, device, _, mount_point, options, *_ = before.split(" ")
        mount_point = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), mount_point)
        mounts[Path(mount_point)] = MountEntry(device, options.split(","), *after.split(" ")[:2])
    return mounts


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
