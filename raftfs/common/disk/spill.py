"""The temporary file in which a server keeps the data of its slow clients.

All requests of a process share one file, so each needs no descriptor of its own. The file has no name, is never synced,
and disappears with its last block. Each block has a checksum in memory, because it is hashed or sent only later.
One slow client can keep the file alive for days, so unused blocks are overwritten: their data may have to be erased.
"""

import errno
import os
import tempfile
import threading
import time
import weakref
import zlib
from collections import deque
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from queue import SimpleQueue
from typing import Final

from raftfs.common.disk import portability
from raftfs.common.disk.write_pacing import WriteBehind
from raftfs.common.limit_waits import waits_at
from raftfs.common.workers import Budget, Gauge
from raftfs.limits import SLOW_CLIENT_BLOCK_BYTES, SPILL_FILE_BYTES_MAX, SPILL_FREE_BYTES_MIN

SPILL_THREADS: Final = 2

SPILL_POOL: Final = ThreadPoolExecutor(SPILL_THREADS, "raftfs-spill")
"""Runs ``write_blocks``, so that a slow temporary directory delays no other work."""
SPILL_READ_POOL: Final = ThreadPoolExecutor(SPILL_THREADS, "raftfs-spill-reads")

_SPACE: Final = Budget(Gauge.SPILL_FILE_BYTES, SPILL_FILE_BYTES_MAX)
_lock: Final = threading.Lock()
_open_files: Final = weakref.WeakValueDictionary[str, "_BlockFile"]()  # by directory


def spill_directory() -> str:
    """Return TMPDIR or else /var/tmp, which unlike /tmp is rarely in memory. Containers often allow only /tmp."""
    return os.environ.get("TMPDIR") or _default_directory()


@cache  # the event loop needs it for messages, and must not wait for the disk
def _default_directory() -> str:
    return "/var/tmp" if os.access("/var/tmp", os.W_OK) else "/tmp"


class _PacedFile:
    """Limits the modified blocks in the page cache, because the disk may also hold a node's log. The few blocks that a
    few clients keep reusing are never forced out."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._lock = threading.Lock()
        self._dirty_offsets: set[int] = set()
        self._write_behind = WriteBehind(self._write_back, time.monotonic)
        self._waits = waits_at("spill_write_behind")

    def write_block(self, data: bytes | bytearray, offset: int) -> None:
        if os.pwrite(self.fd, data, offset) != len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        with self._lock:
            if offset not in self._dirty_offsets:
                self._dirty_offsets.add(offset)
                self._write_behind.add(len(data))

    def _write_back(self) -> None:
        self._dirty_offsets.clear()
        with self._waits.measure():
            portability.write_back(self.fd)


class _BlockFile:
    def __init__(self, directory: str) -> None:
        with tempfile.TemporaryFile(buffering=0, dir=directory) as file:
            self.fd = os.dup(file.fileno())
        self.paced = _PacedFile(self.fd)
        # Finalizers run at any point of any thread, so they must take no lock. This queue's ``put`` needs none.
        self.released_offsets = SimpleQueue[int | None]()
        self._free_offsets = deque[int]()
        self._size = 0
        arguments = (weakref.ref(self), self.paced, self.released_offsets, self._free_offsets)
        threading.Thread(target=_wipe_released_blocks, args=arguments, name="raftfs-spill-wipe", daemon=True).start()
        weakref.finalize(self, self.released_offsets.put, None).atexit = False

    def allocate(self) -> int:
        """Return the offset of an unused block. Raises OSError."""
        with _lock:
            if self._free_offsets:
                return self._free_offsets.pop()
            if self._size >= _SPACE.limit:
                raise OSError(errno.EFBIG, f"the file has reached its limit of {SPILL_FILE_BYTES_MAX >> 30} GiB")
            space = os.fstatvfs(self.fd)
            if space.f_bavail * space.f_frsize < SPILL_FREE_BYTES_MIN:
                raise OSError(errno.ENOSPC, f"less than {SPILL_FREE_BYTES_MIN >> 30} GiB of space is free")
            self._size += SLOW_CLIENT_BLOCK_BYTES
            _SPACE.report(self._size)
            return self._size - SLOW_CLIENT_BLOCK_BYTES


def _wipe_released_blocks(
    owner: weakref.ref[_BlockFile],
    file: _PacedFile,
    released_offsets: SimpleQueue[int | None],
    free_offsets: deque[int],
) -> None:
    """Overwrite each released block, and only then allow its reuse. At None, close the file, which frees its space."""
    zeros = bytes(SLOW_CLIENT_BLOCK_BYTES)
    while (offset := released_offsets.get()) is not None:
        if owner() is None:  # the whole file is about to be deleted
            continue
        with suppress(OSError):  # the block's next write reports a failing disk
            file.write_block(zeros, offset)
        free_offsets.append(offset)
    os.close(file.fd)
    _SPACE.report(0)  # a newer file reports its size again when it grows


class SpilledBlock:
    """SLOW_CLIENT_BLOCK_BYTES in the file. Their place is reused only after the last reference to this object is
    dropped, so a thread that still reads them for a cancelled request never gets another client's data."""

    __slots__ = ("_checksum", "_file", "_offset")

    def __init__(self, file: _BlockFile, offset: int, checksum: int) -> None:
        self._file = file
        self._offset = offset
        self._checksum = checksum

    def __del__(self) -> None:
        self._file.released_offsets.put(self._offset)

    def read(self) -> bytes:
        """Raises OSError, also if the bytes have changed."""
        data = os.pread(self._file.fd, SLOW_CLIENT_BLOCK_BYTES, self._offset)
        if len(data) != SLOW_CLIENT_BLOCK_BYTES or zlib.crc32(data) != self._checksum:
            raise OSError(errno.EIO, "the data does not match its checksum")
        return data


def write_blocks(pieces: Iterable[bytes | memoryview]) -> tuple[list[SpilledBlock], bytes]:
    """Write the pieces as whole blocks. Return those, and the bytes that fill no block. Raises OSError."""
    file = _current_file()
    blocks = []
    pending = bytearray()
    for piece in pieces:
        pending += piece
        while len(pending) >= SLOW_CLIENT_BLOCK_BYTES:
            blocks.append(_write_block(file, pending[:SLOW_CLIENT_BLOCK_BYTES]))
            del pending[:SLOW_CLIENT_BLOCK_BYTES]
    return blocks, bytes(pending)


def _current_file() -> _BlockFile:
    directory = spill_directory()
    with _lock:
        file = _open_files.get(directory)
        if file is None:
            file = _open_files[directory] = _BlockFile(directory)
        return file


def _write_block(file: _BlockFile, data: bytearray) -> SpilledBlock:
    offset = file.allocate()
    block = SpilledBlock(file, offset, zlib.crc32(data))  # created first, so that a failed write frees its place
    file.paced.write_block(data, offset)
    return block
