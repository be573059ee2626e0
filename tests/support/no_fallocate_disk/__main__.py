"""``python -m tests.support.no_fallocate_disk BACKING MOUNTPOINT [MODE...]``: a passthrough file system like ZFS.

``fallocate`` succeeds but reserves nothing, and zeros take no space. In mode ``rigid``, a full disk can delete files
but not shorten them, like a small btrfs. In mode ``folded``, all names are converted to lower case.
"""

import ctypes.util
import errno
import os
import sys
from typing import Any, Final

os.environ["FUSE_LIBRARY_PATH"] = ctypes.util.find_library("fuse3") or ""
import mfusepy

_STAT_FIELDS: Final = ("st_mode", "st_nlink", "st_size", "st_uid", "st_gid", "st_ino", "st_blocks")
_VFS_FIELDS: Final = (
    "f_bavail",
    "f_bfree",
    "f_blocks",
    "f_bsize",
    "f_frsize",
    "f_namemax",
    "f_files",
    "f_ffree",
    "f_favail",
)


class CaseFoldingRoot(str):
    """A directory path that converts every path appended to it to lower case."""

    def __add__(self, path: str) -> str:
        return str(self) + path.lower()


class NoFallocateFS(mfusepy.Operations):  # type: ignore[misc]
    use_ns = True

    def __init__(self, backing: str, modes: list[str]) -> None:
        self.backing = CaseFoldingRoot(backing) if "folded" in modes else backing
        self.rigid = "rigid" in modes

    def init_with_config(self, conn_info: Any, config_3: Any) -> None:
        config_3.use_ino = config_3.hard_remove = 1

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        found = os.lstat(self.backing + path) if fh is None else os.fstat(fh)
        times = {"st_atime": found.st_atime_ns, "st_mtime": found.st_mtime_ns, "st_ctime": found.st_ctime_ns}
        return {name: getattr(found, name) for name in _STAT_FIELDS} | times

    def readdir(self, path: str, fh: int) -> list[tuple[str, dict[str, int], int]]:
        with os.scandir(self.backing + path) as entries:
            found = {entry.name: entry.stat(follow_symlinks=False) for entry in entries}
        found |= dict.fromkeys((".", ".."), os.lstat(self.backing + path))
        return [(name, {"st_ino": stat.st_ino, "st_mode": stat.st_mode}, 0) for name, stat in found.items()]

    def statfs(self, path: str) -> dict[str, int]:
        found = os.statvfs(self.backing + path)
        return {name: getattr(found, name) for name in _VFS_FIELDS}

    def mkdir(self, path: str, mode: int) -> int:
        os.mkdir(self.backing + path, mode)
        return 0

    def rmdir(self, path: str) -> int:
        os.rmdir(self.backing + path)
        return 0

    def unlink(self, path: str) -> int:
        os.unlink(self.backing + path)
        return 0

    def rename(self, old: str, new: str) -> int:
        os.rename(self.backing + old, self.backing + new)
        return 0

    def chmod(self, path: str, mode: int) -> int:
        os.chmod(self.backing + path, mode)
        return 0

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> int:
        os.utime(self.backing + path, ns=times)
        return 0

    def create(self, path: str, mode: int, fi: Any = None) -> int:
        return os.open(self.backing + path, os.O_RDWR | os.O_CREAT, mode)

    def open(self, path: str, flags: int) -> int:
        return os.open(self.backing + path, os.O_RDWR | flags & os.O_TRUNC)

    def release(self, path: str, fh: int) -> int:
        os.close(fh)
        return 0

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        return os.pread(fh, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        if any(data) or any(os.pread(fh, len(data), offset)):
            return os.pwrite(fh, data, offset)
        return len(data) + self.fallocate(path, 0, offset, len(data), fh)

    def fallocate(self, path: str, mode: int, offset: int, size: int, fh: int) -> int:
        if os.fstat(fh).st_size < offset + size:
            os.ftruncate(fh, offset + size)
        return 0

    def truncate(self, path: str, length: int, fh: int | None = None) -> int:
        target = self.backing + path if fh is None else fh
        if self.rigid and 0 < length < os.stat(target).st_size and os.statvfs(self.backing).f_bavail == 0:
            raise mfusepy.FuseOSError(errno.ENOSPC)
        os.truncate(target, length)
        return 0

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        return 0

    def fsyncdir(self, path: str, datasync: int, fh: int) -> int:
        return 0


if __name__ == "__main__":
    below, folder, *how = sys.argv[1:]
    mfusepy.FUSE(NoFallocateFS(below, how), folder, foreground=True, nothreads=True, attr_timeout=0, entry_timeout=0)
