"""Finds a calling thread's descriptors of a file in /proc.

Files are compared by device and inode number, which are the same in every bind mount, namespace and chroot.
"""

import ctypes
import errno
import os
import stat
from itertools import islice
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

from raftfs.interfaces.mount.kernel.thread_status import log_denied_inspection_once, proc_directory

_INSPECTED_DESCRIPTORS_MAX: Final = 256  # of a program that closes an emptied file, to find a duplicate
_AT_FDCWD: Final = -100
_AT_STATX_DONT_SYNC: Final = 0x4000
_STATX_INO: Final = 0x100
_STATX: Final = Struct("=32xQ96xII112x")  # inode number, major and minor device number
_libc: Final = ctypes.CDLL(None, use_errno=True)


class FileIdentity(NamedTuple):
    st_dev: int
    st_ino: int


def count_writable_descriptors(thread: int, file: FileIdentity) -> int:
    """Return how many of a thread's lowest descriptors are known to have a file open for writing.

    This sends no request to a mount, but it can block while the thread is in ``execve``.
    """
    try:
        with os.scandir(proc_directory(thread) / "fd") as entries:
            links = [Path(entry.path) for entry in islice(entries, _INSPECTED_DESCRIPTORS_MAX)]
    except PermissionError:
        log_denied_inspection_once()
        return 0
    except OSError:
        return 0
    return sum(_is_writable_descriptor_of(link, file) for link in links)


def _is_writable_descriptor_of(link: Path, file: FileIdentity) -> bool:
    try:
        is_writable = bool(link.lstat().st_mode & stat.S_IWUSR)  # the link's own mode shows how the file was opened
    except OSError:  # it was closed meanwhile
        return False
    return is_writable and _identify_from_cache(link) == file


def _identify_from_cache(link: Path) -> FileIdentity | None:
    """Unlike ``os.stat``, this uses the kernel's cached attributes even if they have expired."""
    if not hasattr(_libc, "statx"):  # before glibc 2.28 and musl 1.2.5
        return None
    result = ctypes.create_string_buffer(_STATX.size)
    if _libc.statx(_AT_FDCWD, os.fsencode(link), _AT_STATX_DONT_SYNC, _STATX_INO, result) != 0:
        if ctypes.get_errno() in (errno.EACCES, errno.EPERM):
            log_denied_inspection_once()
        return None
    st_ino, major, minor = _STATX.unpack(result.raw)
    return FileIdentity(os.makedev(major, minor), st_ino)
