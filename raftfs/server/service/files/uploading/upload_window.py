"""Admits only as many large chunks as the cluster stores in UPLOADS_QUEUE_S.

On slow disks, more would only fill the queues for memory, peers and threads, where small writes would wait behind them
and their own timeouts would expire. The others stay in their clients' sockets.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftfs import limits
from raftfs.common.latency_window import LatencyWindow
from raftfs.common.limit_waits import LimitWaits
from raftfs.common.net.semaphore import WeightedSemaphore

UPLOADS_QUEUE_S: Final = 3.0  # the leader accepts as many large chunks at once as the cluster stores in this time
UPLOADS_BYTES_MIN: Final = 3 * limits.CHUNK_BYTES
UPLOADS_INITIAL_BYTES: Final = 8 * limits.CHUNK_BYTES  # until that speed is known


def needs_window(size: int, *, ack_all: bool) -> bool:
    """A write that waits for the slowest member is exempt, or it would slow down those that do not."""
    return size > limits.BUFFERED_BODY_BYTES_MAX and not ack_all


class UploadWindow(WeightedSemaphore):
    """The bytes of the large chunks that are being received or stored."""

    def __init__(self, waits: LimitWaits) -> None:
        super().__init__(UPLOADS_INITIAL_BYTES, waits=waits)
        self._window = LatencyWindow(
            UPLOADS_QUEUE_S,
            least=UPLOADS_BYTES_MIN,
            initial=UPLOADS_INITIAL_BYTES,
            most=limits.UPLOADS_BYTES_MAX,
        )
        self._pushing_bytes = 0

    @contextmanager
    def measure_push(self, size: int) -> Iterator[None]:
        """Adapt to the time in which the ``with`` block stores ``size`` bytes. A failure says nothing about speed."""
        now = asyncio.get_running_loop().time
        started_s = now()
        self._pushing_bytes += size
        queued_bytes = self._pushing_bytes
        try:
            yield
        finally:
            self._pushing_bytes -= size
        self._window.record(queued_bytes, now() - started_s)
        self.set_limit(self._window.size)
