"""Empties the kernel's caches of one mounted file system: ``python eviction.py MOUNTPOINT [DEVICE [SKIPPED...]]``.
Without the device, it only drops the clean pages of files.

This is a separate process, because closing a file releases the locks that SQLite holds on it in the same process.
"""

import fcntl
import os
import subprocess
import sys
from contextlib import suppress

_EXT4_IOC_CHECKPOINT = 0x4004662B


def main(mountpoint: str, device: str | None = None, *skipped: str) -> None:
    files = []
    for directory, subdirectories, names in os.walk(mountpoint):
        subdirectories[:] = [name for name in subdirectories if name not in skipped]
        files += [os.path.join(directory, name) for name in names]
    if device is not None:
        subprocess.run(["sync", "--file-system", mountpoint], check=True)
    for file in filter(os.path.isfile, files):
        with suppress(FileNotFoundError):
            _evict_content(file)
    if device is not None:
        _evict_directories(mountpoint, device)


def _evict_directories(mountpoint: str, device: str) -> None:
    with suppress(OSError):  # only ext4 has it; its journal pins the blocks of recently changed directories
        fcntl.ioctl(os.open(mountpoint, os.O_RDONLY), _EXT4_IOC_CHECKPOINT, bytes(4))
    subprocess.run(["mount", "-o", "remount", mountpoint], check=True)  # drops the cached names
    _evict_content(device)


def _evict_content(path: str) -> None:
    with open(path, "rb") as file:
        if sys.platform == "linux":
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


if __name__ == "__main__":
    main(*sys.argv[1:])
