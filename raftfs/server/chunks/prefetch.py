"""Requests a whole chunk from the disk at once.

A plain read requests a file piece by piece, so a hard disk seeks back and forth between the chunks that are read
concurrently. But the log's fsync waits behind all that was requested, so only a few chunks are prefetched at a time.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftfs import limits
from raftfs.common.disk import portability

# Requested whole from the disk, per process; others in pieces.
PREFETCHED_CHUNKS_MAX: Final = limits.READ_AHEAD_CHUNKS + 1

_REQUEST_BYTES: Final = 1024 * 1024  # Linux cuts a prefetch off at the disk's largest request, often 1,280 KiB

_slots: Final = threading.Semaphore(PREFETCHED_CHUNKS_MAX)


@contextmanager
def prefetched(fd: int, length: int) -> Iterator[None]:
    """Prefetch a chunk's file, which the ``with`` block reads. Never waits: without a free slot, it does nothing."""
    if length <= _REQUEST_BYTES or not _slots.acquire(blocking=False):
        yield
        return
    try:
        for start in range(0, min(length, limits.CHUNK_BYTES), _REQUEST_BYTES):
            portability.prefetch_file(fd, start, _REQUEST_BYTES)
        yield
    finally:
        _slots.release()
