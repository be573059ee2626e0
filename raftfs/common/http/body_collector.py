"""Collects the body of a medium S3 upload, because the fast path needs a complete request.

A connection waits only briefly for such a body, and only while memory is free. Any other body is streamed, so a slow
client holds this memory for a moment, and nobody waits for it.
"""

from typing import Final

from raftfs.common.http.body import RequestBody
from raftfs.common.http.http11 import RequestHead
from raftfs.common.workers import per_worker
from raftfs.limits import FRAMED_BODY_BYTES_MAX, PLAIN_WAIT_S_MAX

COLLECTED_BODIES_BYTES_MAX: Final = 16 * 1024 * 1024  # larger ones that a gateway receives whole, for its fast path


class CollectionBudget:
    """The memory and time that a server grants to incomplete bodies. Complete ones count against the memory too."""

    def __init__(self) -> None:
        self.bytes_max = per_worker(COLLECTED_BODIES_BYTES_MAX)
        self.wait_s = PLAIN_WAIT_S_MAX
        self.reserved_bytes = 0

    def admits(self, head: RequestHead, size: int) -> bool:
        if size > FRAMED_BODY_BYTES_MAX or head.method != "PUT" or "X-Amz-Content-SHA256" not in head.headers:
            return False
        return self.reserved_bytes + RequestBody.total_buffered.bytes + size <= self.bytes_max


class BodyCollector:
    """Reserves ``size`` bytes until ``release``, and holds the received pieces until ``missing_bytes`` have arrived."""

    def __init__(self, budget: CollectionBudget, size: int, missing_bytes: int) -> None:
        self._budget = budget
        self._size = size
        self.missing_bytes = missing_bytes
        self._pieces: list[bytes] = []
        budget.reserved_bytes += size

    def add(self, piece: bytes) -> None:
        self._pieces.append(piece)
        self.missing_bytes -= len(piece)

    def join_to(self, start: bytes) -> bytes:
        """Remove the pieces, and return them appended to ``start``."""
        pieces, self._pieces = self._pieces, []
        return b"".join([start, *pieces])

    def release(self) -> None:
        self._budget.reserved_bytes -= self._size
