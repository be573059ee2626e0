"""System calls that the mount tests share: creating each type of file, opening directories and changing the user."""

import ctypes
import os
import socket
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

ADA, BOB = 1000, 1001
libc = ctypes.CDLL(None, use_errno=True)


@contextmanager
def open_directory(folder: Path) -> Iterator[int]:
    directory = os.open(folder, os.O_RDONLY)
    try:
        yield directory
    finally:
        os.close(directory)


def fsync_directory(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def copy_file_range(source: int, target: int, count: int, start: int | None = None, offset: int | None = None) -> int:
    """Like ``os.copy_file_range``, which a Python that was built for an old C library lacks."""
    source_at, target_at = (None if at is None else ctypes.byref(ctypes.c_int64(at)) for at in (start, offset))
    copied = libc.copy_file_range(source, source_at, target, target_at, ctypes.c_size_t(count), 0)
    if copied < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return copied


def create_file(path: str) -> None:
    os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644))


def create_socket(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as made:
        made.bind(path)


CREATE_BY_KIND: dict[str, Callable[[str], None]] = {
    "file": create_file,
    "directory": lambda path: os.mkdir(path, 0o755),
    "fifo": lambda path: os.mkfifo(path, 0o644),
    "socket": create_socket,
    "block": lambda path: os.mknod(path, 0o644 | stat.S_IFBLK, os.makedev(1, 2)),
    "char": lambda path: os.mknod(path, 0o644 | stat.S_IFCHR, os.makedev(1, 2)),
    "symlink": lambda path: os.symlink("target", path),
}


def portable_stat(path: str | int) -> tuple[Any, ...]:
    """Return the ``stat`` fields that all file systems agree on."""
    seen = os.fstat(path) if isinstance(path, int) else os.lstat(path)
    of_files = None if stat.S_ISDIR(seen.st_mode) else (seen.st_nlink, seen.st_size, seen.st_rdev)
    return stat.filemode(seen.st_mode), seen.st_uid, seen.st_gid, of_files


@contextmanager
def as_user(uid: int, *groups: int) -> Iterator[None]:
    os.setgroups(groups)
    os.setegid(groups[0])
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.setgroups([0])
