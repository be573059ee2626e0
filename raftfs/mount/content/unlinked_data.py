"""Local temporary storage for the data of a deleted file that is still open.

Such a file cannot be saved to the store. In memory, its data would use up the write buffer that all files share."""

from __future__ import annotations

import errno
import os
import tempfile
from typing import Final

SPILL_THRESHOLD_BYTES: Final = 4 * 1024 * 1024  # a deleted, open file buffers this much before spilling to disk
_RESERVE_BYTES: Final = 256 * 1024 * 1024  # left free for copies of unsaved files and for other programs


def spill_directory() -> str:
    """Return the directory for temporary files. The default is not /tmp, which is often in memory."""
    return os.environ.get("TMPDIR") or "/var/tmp"


class SpillFile:
    """A sparse, unnamed temporary file that holds data at its original offsets. All methods may raise OSError."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(buffering=0, dir=spill_directory())  # noqa: SIM115 - see ``close``

    def write(self, start: int, data: bytes | bytearray) -> None:
        space = os.fstatvfs(self._file.fileno())
        if space.f_bavail * space.f_frsize < len(data) + _RESERVE_BYTES:
            raise OSError(errno.ENOSPC, f"less than {_RESERVE_BYTES >> 20} MiB of free space would remain")
        written = 0
        while written < len(data):
            written += os.pwrite(self._file.fileno(), memoryview(data)[written:], start + written)

    def read(self, start: int, stop: int) -> bytes:
        return os.pread(self._file.fileno(), stop - start, start)

    def truncate(self, size: int) -> None:
        """Free the disk space from offset ``size`` on."""
        if size < os.fstat(self._file.fileno()).st_size:
            self._file.truncate(size)

    def close(self) -> None:
        self._file.close()
