"""Lets an upload that a frontend or gateway passes on survive a leader change.

The client sends its bytes only once, but a new leader needs those that had not become durable. The stream is therefore
sent in parts, one request each, and the current part is retained: in memory, or on disk if the client is slow.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

from raftfs.common.net.spool import Spool
from raftfs.errors import Unavailable
from raftfs.limits import CHUNK_BYTES, PART_BYTES_MAX, PART_BYTES_MIN, WRITE_SLICE_BYTES


def fast_part_bytes(free_bytes: int) -> int:
    """Return the size of a fast client's next part. It is large because the disks are idle between parts."""
    share_bytes = free_bytes // 2 // CHUNK_BYTES * CHUNK_BYTES
    return max(PART_BYTES_MIN, min(share_bytes, PART_BYTES_MAX))


class UploadSpool(Spool):
    """A client's stream, which each attempt can read again from the durable offset."""

    def __init__(self) -> None:
        super().__init__(is_long=True)
        self._durable_offset = 0
        self._read_lock = asyncio.Lock()  # an attempt that is being cancelled may still be reading

    def mark_durable(self, offset: int) -> None:
        self._durable_offset = offset
        self.discard_before(offset)

    async def iter_part(self, start: int, stop: int, read: Callable[[], Awaitable[bytes]]) -> AsyncIterator[bytes]:
        """Yield the bytes from ``start`` to ``stop``, or to the end of the stream. ``read`` returns the client's next
        piece, and must lose nothing if it is cancelled. It is called only on demand, which gives backpressure."""
        while start < stop:
            async with self._read_lock:
                if not max(self._durable_offset, self.start) <= start <= self.end:
                    raise Unavailable("the upload was interrupted, and its first bytes are lost", outcome="not_applied")
                if self.is_stuck:  # rather than failing now, the upload fails only if the leader changes
                    self.discard_before(start)
                if start < self.end:
                    piece = await self.read(start, start + WRITE_SLICE_BYTES)
                else:
                    piece = await self.receive(read)
            if not piece:
                return
            piece = piece[: stop - start]
            start += len(piece)
            yield piece
