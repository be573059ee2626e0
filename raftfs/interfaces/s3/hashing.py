"""Computes the digests of a request body in threads, in parallel with each other and with the transfer."""

import asyncio
import time
from collections.abc import Iterable
from typing import Final

from raftfs.common.thread_pool import start_in_thread
from raftfs.interfaces.s3.protocol.checksums import Hasher
from raftfs.limits import SLOW_CLIENT_S

_BATCH_BYTES: Final = 1024 * 1024  # less is not worth a thread switch
_SHORT_PIECE_BYTES_MAX: Final = 64 * 1024


class ParallelHasher:
    """Feeds the same data to several hashers. It holds at most two batches: one being hashed, and the next."""

    def __init__(self, hashers: Iterable[Hasher | None]) -> None:
        self._hashers = [hasher for hasher in hashers if hasher is not None]
        self._batch: list[bytes] = []
        self._batch_bytes = 0
        self._batch_started_s = 0.0
        self._running: list[asyncio.Future[None]] = []

    async def update(self, piece: bytes) -> None:
        if len(piece) <= _SHORT_PIECE_BYTES_MAX and not self._batch and all(each.done() for each in self._running):
            # The client is slower than the hashers. Thousands of such uploads must not each hold a batch in memory.
            self._hash_now([piece])
            return
        if not self._batch:
            self._batch_started_s = time.monotonic()
        self._batch.append(piece)
        self._batch_bytes += len(piece)
        if self._batch_bytes >= _BATCH_BYTES or time.monotonic() - self._batch_started_s > SLOW_CLIENT_S:
            batch = await self._take_batch()
            self._running = [start_in_thread(_feed, hasher, batch) for hasher in self._hashers]

    async def finish(self) -> None:
        """Return once the hashers have processed all data."""
        self._hash_now(await self._take_batch())

    def _hash_now(self, batch: list[bytes]) -> None:
        for hasher in self._hashers:
            _feed(hasher, batch)

    async def _take_batch(self) -> list[bytes]:
        """Wait until the previous batch is hashed, and return the next."""
        for running in self._running:
            await running
        batch, self._batch, self._batch_bytes = self._batch, [], 0
        return batch


def _feed(hasher: Hasher, batch: list[bytes]) -> None:
    for piece in batch:
        hasher.update(piece)
