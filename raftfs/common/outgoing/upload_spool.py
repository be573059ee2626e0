"""Lets an upload that a frontend or gateway passes on survive a leader change.

The client sends its bytes only once, but a new leader needs those that had not become durable. The stream is therefore
sent in parts, one request each, and the current part is retained: in memory, or on disk if the client is slow.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from raftfs import limits
from raftfs.common.net.memory_budget import MemoryBudget, Reservation
from raftfs.common.net.spool import Spool
from raftfs.errors import Unavailable
from raftfs.limits import CHUNK_BYTES, PART_BYTES_MIN, SLOW_CLIENT_S, WRITE_SLICE_BYTES

PART_BYTES_MAX: Final = 32 * limits.CHUNK_BYTES


class UploadSpool(Spool):
    """A client's stream, which each attempt can read again from the durable offset.

    A fast client's part takes its memory from ``budget``. If that is used up, the part queues for it, or with
    ``overcommits`` gets PART_BYTES_MIN at once.
    """

    def __init__(self, budget: MemoryBudget, *, overcommits: bool = False) -> None:
        super().__init__(is_long=True)
        self._budget = budget
        self._overcommits = overcommits
        self._memory = Reservation(budget)
        self._durable_offset = 0
        self._read_lock = asyncio.Lock()  # an attempt that is being cancelled may still be reading

    def close(self) -> None:
        super().close()
        self._memory.release()

    async def start_part(self, bytes_max: int = PART_BYTES_MAX) -> int:
        """Return the size of the next part. That of a fast client is large, as the disks are idle between parts."""
        self._memory.release()
        part_bytes = self._choose_part_bytes(bytes_max)
        if self.pace.is_slow or not await self._try_reserve(part_bytes):
            self.spill()
            return min(bytes_max, PART_BYTES_MIN)
        self.stop_spilling()
        self.on_spilled = self._memory.release
        return part_bytes

    def _choose_part_bytes(self, bytes_max: int) -> int:
        share_bytes: float = min(self._budget.free_bytes // 2, PART_BYTES_MAX)
        others_may_queue = not self._overcommits and not self._budget.is_unused
        if others_may_queue and bytes_max > 2 * PART_BYTES_MIN:  # splitting a shorter rest is not worth a request
            # Five large parts would take all memory, so only a client that has proved to fill one quickly gets one.
            proved_bytes = self.pace.bytes_per_s * SLOW_CLIENT_S if self._durable_offset else 0
            share_bytes = min(share_bytes, proved_bytes)
        part_bytes = int(share_bytes) // CHUNK_BYTES * CHUNK_BYTES
        return min(max(part_bytes, PART_BYTES_MIN), bytes_max)

    async def _try_reserve(self, size: int) -> bool:
        if self._overcommits and size > self._budget.free_bytes:
            return True  # SPOOL_MEMORY_BYTES_MAX still applies
        # Uploads that are under way go first. With equal turns, all would be slow enough to time out.
        return await self._memory.try_acquire(size, is_yielding=not self._durable_offset)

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
