"""Finds what the kernel, the file system or a sandbox withholds from a node.

The node has a fallback for each of these capabilities, so it keeps working. Only this report shows why it is slower.
"""

import os
import sys
from pathlib import Path
from typing import Final

from raftfs.common.disk import portability
from raftfs.common.disk.mounts import read_mounts
from raftfs.server.chunks import block_checksums
from raftfs.server.data_directory import LOCK_FILE

_IN_MEMORY: Final = ("tmpfs", "ramfs")
_ALLOW: Final = "Allow it in the unit's SystemCallFilter or the container's seccomp profile"
_NO_MINCORE: Final = (
    "the system call mincore, so it can only estimate what is cached, and uncached reads of a slow disk may delay "
    f"other requests. {_ALLOW}"
)
_NO_SYNC_FILE_RANGE: Final = (
    f"the system call sync_file_range, so large writes to a slow disk may delay small ones. {_ALLOW}"
)
_NO_NONBLOCKING_READS: Final = (
    "non-blocking reads (preadv2 with RWF_NOWAIT), so each uncached read of its database delays all requests. Allow "
    "that system call, use ext4, XFS or Btrfs, or provide enough memory to cache the database"
)
_NO_XATTRS: Final = (
    "extended attributes, so a small read of a large file may have to read a whole chunk. Allow the system calls "
    "getxattr and setxattr, and use a file system that supports them"
)


def find_missing_capabilities(data_dir: Path) -> list[str]:
    """Return each missing capability with its effect and remedy, in words that follow "the node cannot use"."""
    if sys.platform != "linux":  # only for development
        return []
    missing = []
    # Any file but the database will do: closing that would drop SQLite's locks.
    with (data_dir / LOCK_FILE).open("rb") as file:
        fd = file.fileno()
        if _is_in_memory(fd):  # nothing waits for a disk
            return []
        if portability.is_in_page_cache(fd, 1, 0) is None:
            missing.append(_NO_MINCORE)
        if not portability.write_back(fd):
            missing.append(_NO_SYNC_FILE_RANGE)
        if not portability.can_read_without_waiting(fd):
            missing.append(_NO_NONBLOCKING_READS)
    if not block_checksums.is_supported(str(data_dir / "chunks")):
        missing.append(_NO_XATTRS)
    return missing


def _is_in_memory(fd: int) -> bool:
    number = os.fstat(fd).st_dev
    device = f"{os.major(number)}:{os.minor(number)}"
    try:
        mounts = read_mounts()
    except OSError:
        return False
    return any(mount.device == device and mount.type in _IN_MEMORY for mount in mounts.values())
