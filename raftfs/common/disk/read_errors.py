"""Reads of durable data that tell an unreadable block from a failed disk.

A bad sector, and a checksum mismatch on Btrfs or ZFS, arrive as an error instead of wrong bytes. That is corruption of
one file. But a disk that has failed as a whole returns the same errors, and its data may be intact, so nothing on it
may be discarded. An error therefore counts as corruption only if the disk passes a probe and the read then fails again.
"""

import errno
import io
import os
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn

from raftfs.common.disk import fsync, portability
from raftfs.common.disk.space import is_out_of_space
from raftfs.errors import CorruptData

# EUCLEAN and EBADMSG come from ext4 and XFS, EBADE from ZFS, and ENODATA and EILSEQ from the block layer.
_CORRUPTION_NAMES: Final = ("EIO", "EUCLEAN", "EBADMSG", "EBADE", "ENODATA", "EILSEQ")
CORRUPTION_ERRNOS: Final = frozenset(getattr(errno, name, errno.EIO) for name in _CORRUPTION_NAMES)
"""The errors with which a read reports corruption. Others say nothing about the data."""

DISK_ERRNOS: Final = CORRUPTION_ERRNOS | fsync.DISK_FAILED
"""The errors that a file system or its disk causes, as opposed to a lack of space, memory or permissions."""

BLOCK_BYTES: Final = 4096
"""The unit in which data becomes unreadable. A write to part of such a block fails, because it must read the rest."""

_PROBE_BYTES: Final = 2 * BLOCK_BYTES  # Btrfs stores smaller files in its metadata, which stays cached
_SCAN_BYTES: Final = 1024 * 1024


class UnreadableData(CorruptData):
    """A working disk cannot read a file at ``offset``."""

    offset = 0

    @classmethod
    def at_offset(cls, path: str | Path, offset: int, cause: OSError) -> UnreadableData:
        error = cls(f"{path} is corrupt at offset {offset}: it cannot be read ({cause.strerror})")
        error.offset = offset
        return error


class DiskFailed(OSError):
    """The disk of the directory ``filename`` has failed as a whole."""


def require_working_disk(directory: Path) -> None:
    """Raise DiskFailed unless the disk of ``directory`` can store a new file and read it back. Blocks.

    A full disk passes, because a repair begins with a write. Raises another OSError if the probe is impossible.
    """
    written = os.urandom(_PROBE_BYTES)
    try:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            fsync.write_all(file.fileno(), written)
            fsync.sync_disposable(file.fileno())
            portability.drop_page_cache(file.fileno())
            found = os.pread(file.fileno(), _PROBE_BYTES, 0)
    except OSError as error:
        if is_out_of_space(error):
            return
        if error.errno not in DISK_ERRNOS:
            raise
        raise _disk_failed(directory, error.strerror) from error
    if found != written:
        raise _disk_failed(directory, "it does not return what was written")


def _disk_failed(directory: Path, reason: str | None) -> DiskFailed:
    return DiskFailed(errno.EIO, f"the whole disk has failed ({reason})", str(directory))


def raise_for_metadata_error(error: OSError, default: Path) -> NoReturn:
    """Raise UnreadableData or DiskFailed for one of ``DISK_ERRNOS`` from a call such as ``stat`` or ``listdir``.
    ``default``: the file to name if the error names none."""
    path = Path(error.filename) if isinstance(error.filename, str | Path) else default
    if error.errno not in CORRUPTION_ERRNOS:
        raise _disk_failed(path.parent, error.strerror) from error
    require_working_disk(path.parent)
    raise UnreadableData.at_offset(path, 0, error) from error


def _read_or_classify[T](path: Path, offset: int, read: Callable[[], T]) -> T:
    """Return the result of ``read``. Raises UnreadableData, DiskFailed, or an OSError that is not about the data."""
    try:
        return read()
    except OSError as error:
        if error.errno not in DISK_ERRNOS:
            raise
    require_working_disk(path.parent)
    try:
        return read()  # the disk may have been away only for a moment
    except OSError as error:
        if error.errno not in CORRUPTION_ERRNOS:
            raise
        raise UnreadableData.at_offset(path, offset, error) from error


def read_at(
    path: Path, fd: int, size: int, offset: int, pread: Callable[[int, int, int], bytes] = portability.read_at
) -> bytes:
    """Like ``os.pread`` for the open file ``path``, but return fewer than ``size`` bytes only at its end. The kernel
    also stops before an unreadable block, without an error. Raises UnreadableData, DiskFailed or another OSError."""
    try:
        data = pread(fd, size, offset)
    except OSError as error:
        if error.errno not in DISK_ERRNOS:
            raise
        data = b""
    while len(data) < size:
        start = offset + len(data)
        rest = _read_or_classify(path, start, partial(pread, fd, size - len(data), start))
        if not rest:
            break
        data += rest
    return data


class _CheckedFile(io.FileIO):
    def __init__(self, path: Path) -> None:
        self._path = path
        super().__init__(path)

    def readinto(self, buffer: Any, /) -> int:
        return _read_or_classify(self._path, self.tell(), partial(super().readinto, buffer)) or 0

    def readall(self) -> bytes:
        start = self.tell()
        data = read_at(self._path, self.fileno(), os.fstat(self.fileno()).st_size - start, start)
        self.seek(start + len(data))
        return data


def open_checked(path: Path) -> io.BufferedReader:
    """Open a file for reading. This call and the file's reads raise like ``read_at``."""
    return io.BufferedReader(_read_or_classify(path, 0, partial(_CheckedFile, path)))


def read_file(path: Path, read_bytes: Callable[[Path], bytes] = Path.read_bytes) -> bytes:
    """Return a whole file. Raises like ``read_at``."""
    try:
        return read_bytes(path)
    except OSError as error:
        if error.errno not in DISK_ERRNOS:
            raise
    with open_checked(path) as file:  # slower, but it finds the offset
        return file.read()


def read_readable_blocks(path: Path) -> bytes:
    """Return a whole file, with zeros in place of its unreadable blocks. Raises DiskFailed or another OSError."""
    blocks = []
    with open_checked(path) as file:
        for offset in range(0, os.fstat(file.fileno()).st_size, BLOCK_BYTES):
            try:
                blocks.append(read_at(path, file.fileno(), BLOCK_BYTES, offset))
            except UnreadableData:
                blocks.append(bytes(BLOCK_BYTES))
    return b"".join(blocks)


def find_unreadable_block(path: Path, start: int = 0) -> int | None:
    """Return the offset of a file's first unreadable block from ``start`` on. Return None if it has none, or does not
    exist. Raises DiskFailed or another OSError."""
    try:
        with open_checked(path) as file:
            file.seek(start)
            while file.read(_SCAN_BYTES):
                pass
    except FileNotFoundError:
        return None
    except UnreadableData as error:
        return block_start(error.offset)
    return None


def is_unreadable(path: Path, offset: int) -> bool:
    """Return True if the byte at ``offset`` is in an unreadable block. Raises DiskFailed or another OSError."""
    try:
        with open_checked(path) as file:
            read_at(path, file.fileno(), 1, offset)
    except UnreadableData:
        return True
    return False


def block_start(offset: int) -> int:
    return offset - offset % BLOCK_BYTES
