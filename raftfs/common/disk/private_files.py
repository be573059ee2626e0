"""Local files that hold users' data or file names, and are readable only by their owner, whatever the umask.

Some file systems have no permissions, so a failure to set them is ignored.
"""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, Literal

from raftfs.common.disk import fsync, portability

_MODE: Final = 0o600


def open_private(path: Path, mode: Literal["ab", "wb", "xb", "w+b"]) -> BinaryIO:
    """Like ``open``, but set the file's mode to 0600, even if the file already exists. May raise OSError."""

    def opener(name: str, flags: int) -> int:
        descriptor = os.open(name, flags, _MODE)
        portability.set_mode(descriptor, _MODE)
        return descriptor

    return open(path, mode, opener=opener)


def replace_private(path: Path, data: bytes) -> None:
    """Replace a small file atomically: after a power failure, it has the old or the new data. May raise OSError."""
    temporary = path.with_suffix(f".{os.getpid()}")
    try:
        with open_private(temporary, "wb") as stream:
            stream.write(data)
            stream.flush()
            fsync.sync_disposable(stream.fileno())
        temporary.replace(path)
        _flush_name(path)
    finally:
        temporary.unlink(missing_ok=True)


def create_durably(path: Path, data: bytes, mode: int = _MODE) -> None:
    """Create a file for a new key or token. Raises FileExistsError, or another OSError that leaves no file behind."""
    path.touch(mode, exist_ok=False)
    try:
        fill_durably(path, data)
    except BaseException:
        path.unlink()
        raise


def fill_durably(path: Path, data: bytes) -> None:
    """Write a file that the caller has just created, and must delete after an OSError."""
    with path.open("r+b") as stream:
        stream.write(data)
        stream.flush()
        fsync.sync_disposable(stream.fileno())
    _flush_name(path)


def _flush_name(path: Path) -> None:
    try:
        directory = os.open(path.parent, os.O_RDONLY)
    except PermissionError:  # always on Windows
        return
    try:
        fsync.sync_disposable(directory)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):  # some file systems cannot flush a directory
            raise
    finally:
        os.close(directory)


def remove_world_access(path: Path) -> None:
    """Remove the permissions for "others" that an earlier release gave to a file. The group's permissions stay, because
    an administrator may have chosen them."""
    with suppress(OSError):
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & 0o007:
            path.chmod(mode & 0o770)
