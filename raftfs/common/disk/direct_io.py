"""Writes that bypass the page cache. Allocating and filling its pages is most of the CPU time of a large write."""

import errno
import os
import sys
from typing import Final

from raftfs.common.disk import fsync

if sys.platform != "win32":
    import fcntl

_BTRFS_IOC_GET_FEATURES: Final = 0x80189439  # returns 24 bytes


def try_write_direct(fd: int, data: bytes | bytearray | memoryview, offset: int = 0) -> bool:
    """Write ``data`` at ``offset`` with O_DIRECT, and wait for the disk. The file still needs an fsync.

    Return False if the platform or file system has no direct I/O, if the data is not aligned as it requires, or on
    Btrfs, which does not compress direct writes. The caller must then write all of the data normally. May raise
    OSError.
    """
    if sys.platform != "linux" or _is_on_btrfs(fd):
        return False
    flags = fcntl.fcntl(fd, fcntl.F_GETFL)
    try:
        fcntl.fcntl(fd, fcntl.F_SETFL, flags | os.O_DIRECT)
        fsync.write_all(fd, data, offset)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return False
    finally:
        fcntl.fcntl(fd, fcntl.F_SETFL, flags)
    return True


def may_write_direct(fd: int) -> bool:
    """Return False if ``try_write_direct`` would fail for this file, whatever the data."""
    return sys.platform == "linux" and not _is_on_btrfs(fd)


def _is_on_btrfs(fd: int) -> bool:
    try:
        fcntl.ioctl(fd, _BTRFS_IOC_GET_FEATURES, bytes(24))
    except OSError:
        return False
    return True
