"""Requests that wait for chunk transfers.

A slow link is not a dead member: waits time out only when no bytes move, and uploads read their bodies no faster than
the members receive them. ``peers`` decides whether a request must wait; this module does the waiting.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final

from raftfs.common.limit_waits import waits_at
from raftfs.server.service.chunk_replication.peers import PeerTable

_DELAY_THRESHOLD_S: Final = 0.1  # a request counts as delayed after waiting this long
_QUEUE_POLL_S: Final = 0.05


class TransferWaits:
    def __init__(self, peers: PeerTable) -> None:
        self._peers = peers
        self._now = asyncio.get_running_loop().time
        self._waits: dict[Callable[[], float], float] = {}  # last-progress callback of each wait → its start time
        # Keyed by ``ack_all``: a write that needs the slowest member must not block writes that do not need it.
        self._admission_locks = {False: asyncio.Lock(), True: asyncio.Lock()}
        self._congestion_waits = waits_at("link_congestion")

    def __repr__(self) -> str:
        return f"<TransferWaits, {len(self._waits)} waits>"

    @contextmanager
    def track_transfer_wait(self, members: Callable[[], Iterable[str]]) -> Iterator[Callable[[], float]]:
        """Register the ``with`` block as waiting for transfers with ``members()``, for ``is_awaiting_active_transfer``.
        Yield a function that returns when bytes last moved to or from those members."""

        def moved_s() -> float:
            return self._peers.last_activity_s(members())

        with self.track_wait(moved_s):
            yield moved_s

    def track_slow_link_wait(self) -> AbstractContextManager[Callable[[], float]]:
        """Like ``track_transfer_wait``, for a resource that uploads hold for longer while some link is slow."""
        return self.track_transfer_wait(self._peers.slow_members)

    @contextmanager
    def track_wait(self, moved_s: Callable[[], float]) -> Iterator[None]:
        """Like ``track_transfer_wait``. ``moved_s``, a new object for each wait, returns the time of last progress."""
        self._waits[moved_s] = self._now()
        try:
            yield
        finally:
            del self._waits[moved_s]

    @property
    def is_awaiting_active_transfer(self) -> bool:
        """True if a request is delayed by a transfer that makes progress. Clients then wait instead of retrying."""
        now_s = self._now()
        return any(
            now_s - started_s >= _DELAY_THRESHOLD_S and self._peers.is_recent_activity(moved_s())
            for moved_s, started_s in self._waits.items()
        )

    async def wait_for_bandwidth(self, *, ack_all: bool) -> None:
        """Wait, in FIFO order, until the links that a write needs (all links if ``ack_all``) can take another chunk.
        This backpressure slows a client steadily, instead of delaying the response after its last byte. The
        upload window cannot replace it: that learns only from stored chunks, and exempts writes with ``ack_all``."""
        if not self._admission_locks[ack_all].locked() and not self._peers.must_wait(ack_all=ack_all):
            return
        with self._congestion_waits.measure(), self.track_transfer_wait(self._peers.other_members):
            async with self._admission_locks[ack_all]:
                while True:
                    await asyncio.sleep(_QUEUE_POLL_S)  # sleep first, so that the last admitted chunk is queued
                    if not self._peers.must_wait(ack_all=ack_all):
                        return
