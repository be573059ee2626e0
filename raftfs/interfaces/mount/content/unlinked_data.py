"""Local temporary storage for the data of a deleted file that is still open.

Such a file cannot be saved to the store. In memory, its data would use up the write buffer that all files share."""

import errno
import os
import tempfile
from dataclasses import dataclass
from typing import Final

SPILL_THRESHOLD_BYTES: Final = 4 * 1024 * 1024  # a deleted, open file buffers this much before spilling to disk
_RESERVE_BYTES: Final = 256 * 1024 * 1024  # left free for copies of unsaved files and for other programs
_STAT_BLOCK_BYTES: Final = 512


def spill_directory() -> str:
    """Return the directory for temporary files. The default is not /tmp, which is often in memory."""
    return os.environ.get("TMPDIR") or "/var/tmp"


@dataclass
class SpillSpace:
    """The disk space of all of a mount's ``SpillFile``s. ``bytes_max`` is None for no limit."""

    bytes_max: int | None
    used_bytes: int = 0


class SpillFile:
    """A sparse, unnamed temporary file that holds data at its original offsets. All methods may raise OSError."""

    def __init__(self, space: SpillSpace) -> None:
        self._space = space
        self._used_bytes = 0
        self._file = tempfile.TemporaryFile(buffering=0, dir=spill_directory())  # noqa: SIM115 - see ``close``

    def write(self, start: int, data: bytes | bytearray) -> None:
        if self._space.bytes_max is not None and self._space.used_bytes + len(data) > self._space.bytes_max:
            raise OSError(errno.ENOSPC, f"the mount's temp_size of {self._space.bytes_max >> 20} MiB is used up")
        disk = os.fstatvfs(self._file.fileno())
        if disk.f_bavail * disk.f_frsize < len(data) + _RESERVE_BYTES:
            raise OSError(errno.ENOSPC, f"less than {_RESERVE_BYTES >> 20} MiB of free space would remain")
        written = 0
        try:
            while written < len(data):
                written += os.pwrite(self._file.fileno(), memoryview(data)[written:], start + written)
        finally:
            self._recount()

    def read(self, start: int, stop: int) -> bytes:
        return os.pread(self._file.fileno(), stop - start, start)

    def truncate(self, size: int) -> None:
        """Free the disk space from offset ``size`` on."""
        if size < os.fstat(self._file.fileno()).st_size:
            self._file.truncate(size)
            self._recount()

    def close(self) -> None:
        self._file.close()
        self._set_used(0)

    def _recount(self) -> None:
        self._set_used(os.fstat(self._file.fileno()).st_blocks * _STAT_BLOCK_BYTES)

    def _set_used(self, used_bytes: int) -> None:
        self._space.used_bytes += used_bytes - self._used_bytes
        self._used_bytes = used_bytes
