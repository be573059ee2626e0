"""The cache's files and their size limit, which all mounts that use the directory share. Every method blocks.

Writers hold a lock on the directory. The file ``usage`` has an upper bound of the space in use: it is raised before
each write, and recounted when a mount starts, when it reaches the limit, and when it is unreadable.
"""

import errno
import fcntl
import os
import re
import stat
import time
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from raftfs import limits

MOUNT_CACHE_FREE_BYTES_MIN: Final = 1024**3  # left free on its disk, or a tenth of a small disk

_SUBDIRECTORY: Final = "raftfs-chunks-v1"  # the given directory may have other contents and permissions
_USAGE_FILE: Final = "usage"
_CHUNK_FILE: Final = re.compile(r"[0-9a-f]{64}\.chunk")  # no other name is ever deleted
_ALLOCATION_BYTES: Final = 64 * 1024  # sizes are rounded up to this, which covers metadata and bounds the file count
_FILL_AFTER_EVICTION: Final = 0.9  # evicting lists all files, so it frees space for many writes
_LOCK_POLL_S: Final = 0.002
_OPEN_FLAGS: Final = os.O_NOFOLLOW | os.O_NONBLOCK  # never follow a symbolic link, or wait for a named pipe
_NO_ATIME: Final[int] = getattr(os, "O_NOATIME", 0)  # updating the atime can make even a cached read wait for the disk


class _CachedFile(NamedTuple):
    used_ns: int
    name: str
    allocated_bytes: int


class CacheDirectory:
    """Stores files by digest, and evicts the least recently used. All methods raise OSError.

    The directory is opened for each operation, so that it can be deleted at any time.
    """

    def __init__(self, parent: Path, bytes_max: int, lock_s: float = limits.MOUNT_CACHE_LOCK_S) -> None:
        self.path = parent / _SUBDIRECTORY
        self._bytes_max = bytes_max
        self._lock_s = lock_s

    def create(self) -> None:
        """Create the directory if it is missing. Raise PermissionError if it is not private."""
        for directory in (self.path.parent, self.path):
            with suppress(FileExistsError):
                directory.mkdir(mode=0o700, parents=True)
        with self._opened():
            pass

    def recount(self) -> None:
        """Correct ``usage``, which a power failure can leave too low, and apply a limit that was lowered."""
        with self._locked() as directory:
            _write_usage(directory, _evict(directory, self._bytes_max))

    def open(self, digest: str) -> int:
        """Return a descriptor for reading a chunk's file, and mark the file as recently used."""
        with self._opened() as directory:
            file = os.open(_file_name(digest), os.O_RDONLY | _OPEN_FLAGS | _NO_ATIME, dir_fd=directory)
        with suppress(OSError):  # a read-only disk still serves reads
            os.utime(file)
        return file

    def write(self, digest: str, contents: bytes) -> None:
        """Store a chunk's file, unless it already has these contents."""
        name = _file_name(digest)
        with self._locked() as directory:
            if _read_file(directory, name, len(contents)) == contents:
                return
            _delete(directory, name)
            self._reserve(directory, _allocated(len(contents)))
            descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)
            try:
                with open(descriptor, "wb") as file:
                    file.write(contents)
            except OSError:
                _delete(directory, name)
                raise

    def _reserve(self, directory: int, needed: int) -> None:
        """Add ``needed`` bytes to the usage, evicting files if the cache or the disk is full."""
        used = _read_usage(directory)
        if used is None or used + needed > self._bytes_max or _spare_bytes(directory) < needed:
            used = _evict(directory, int(self._bytes_max * _FILL_AFTER_EVICTION) - needed)
        if (missing := needed - _spare_bytes(directory)) > 0:
            used = _evict(directory, int(used * _FILL_AFTER_EVICTION) - missing)
            if _spare_bytes(directory) < needed:
                raise OSError(errno.ENOSPC, "the disk is almost full")
        _write_usage(directory, used + needed)

    @contextmanager
    def _opened(self) -> Iterator[int]:
        directory = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            status = os.fstat(directory)
            # Write access would allow forged checksums, and read access would bypass the token.
            if status.st_uid != os.geteuid() or status.st_mode & 0o077:
                raise PermissionError(errno.EACCES, "it must belong to the mounting user, and have mode 0700")
            yield directory
        finally:
            os.close(directory)

    @contextmanager
    def _locked(self) -> Iterator[int]:
        self.create()
        deadline_s = time.monotonic() + self._lock_s  # the holder may be frozen
        with self._opened() as directory:
            while not _try_lock(directory):
                if time.monotonic() > deadline_s:
                    raise TimeoutError(errno.ETIMEDOUT, "another mount has locked it")
                time.sleep(_LOCK_POLL_S)
            yield directory


def _try_lock(directory: int) -> bool:
    try:
        fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _file_name(digest: str) -> str:
    name = f"{digest}.chunk"
    if not _CHUNK_FILE.fullmatch(name):
        raise OSError(errno.EINVAL, f"the store sent the invalid digest {digest!r}")
    return name


def _allocated(size: int) -> int:
    return (size // _ALLOCATION_BYTES + 1) * _ALLOCATION_BYTES


def _spare_bytes(directory: int) -> int:
    """Return how much the cache may still take from the disk; negative if it should give some back."""
    disk = os.fstatvfs(directory)
    if not disk.f_blocks:  # the file system has no fixed size
        return limits.FILE_BYTES_MAX
    reserve = min(MOUNT_CACHE_FREE_BYTES_MIN, disk.f_blocks * disk.f_frsize // 10)
    return disk.f_bavail * disk.f_frsize - reserve


def _evict(directory: int, bytes_max: int) -> int:
    """Delete the least recently used files until at most ``bytes_max`` are in use. Return the bytes in use."""
    files = []
    with os.scandir(directory) as entries:
        for entry in entries:
            if _CHUNK_FILE.fullmatch(entry.name) and entry.is_file(follow_symlinks=False):
                with suppress(FileNotFoundError):
                    status = entry.stat(follow_symlinks=False)
                    files.append(_CachedFile(status.st_mtime_ns, entry.name, _allocated(status.st_size)))
    used = sum(file.allocated_bytes for file in files)
    for file in sorted(files):
        if used <= bytes_max:
            break
        _delete(directory, file.name)
        used -= file.allocated_bytes
    return used


def _delete(directory: int, name: str) -> None:
    """Delete a regular file, and free its space at once, even if a mount has it open."""
    with suppress(FileNotFoundError):
        status = os.stat(name, dir_fd=directory, follow_symlinks=False)
        if not stat.S_ISREG(status.st_mode):
            return
        if status.st_nlink == 1:
            with suppress(PermissionError):
                os.close(os.open(name, os.O_WRONLY | os.O_TRUNC | _OPEN_FLAGS, dir_fd=directory))
        os.unlink(name, dir_fd=directory)


def _read_file(directory: int, name: str, size_max: int) -> bytes:
    """Return the start of a file, or nothing if it is missing or unreadable."""
    with suppress(OSError), open(os.open(name, os.O_RDONLY | _OPEN_FLAGS, dir_fd=directory), "rb") as file:
        return file.read(size_max) or b""
    return b""


def _encode_usage(used: int) -> bytes:
    number = b"%020d" % used
    return b"%b %08x\n" % (number, zlib.crc32(number))


def _read_usage(directory: int) -> int | None:
    stored = _read_file(directory, _USAGE_FILE, len(_encode_usage(0)))
    number = stored.partition(b" ")[0]
    if number.isdigit() and stored == _encode_usage(int(number)):
        return int(number)
    return None


def _write_usage(directory: int, used: int) -> None:
    with open(os.open(_USAGE_FILE, os.O_WRONLY | os.O_CREAT | _OPEN_FLAGS, 0o600, dir_fd=directory), "wb") as file:
        file.write(_encode_usage(used))
