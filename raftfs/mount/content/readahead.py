"""Reads one version of a file, with readahead for sequential reads and block caching for repeated random reads."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from typing import Final

from raftfs.mount.content.block_cache import BLOCK_BYTES, BLOCKS_MAX, Blocks, has_failed
from raftfs.mount.store_client import Seen, Store

_AHEAD: Final = 3
_WINDOW: Final = _AHEAD + 3  # the cache limit for a file that is not cached whole
_NEAR_BYTES: Final = 128 * 1024  # a request costs more than transferring this much
_NEAR_READS: Final = 16  # after this many random fetches, a file that fits is cached whole


class Reading:
    """Fetches the data of one file version. Each new version gets a new reader."""

    def __init__(self, store: Store, seen: Seen) -> None:
        self._store, self.seen = store, seen
        self._blocks = Blocks()
        # Where the last read ended. A read that starts there is sequential.
        self._next = 0
        # The offset and data of the last fetch that bypassed the block cache.
        self._near = (0, b"")
        self._near_reads = 0
        # Fetches a whole small file; the first read takes the result.
        self._small: asyncio.Task[bytes] | None = None
        self._is_closed = False

    def __repr__(self) -> str:
        return f"<Reading of {self.seen.entry.path!r}, {len(self._blocks)} blocks in memory>"

    async def read(self, start: int, stop: int) -> bytes:
        """Read a range, up to the end of the version. Raise Pruned if the store no longer has the version."""
        stop = min(stop, self.seen.entry.size)
        if start >= stop:
            return b""
        is_sequential, self._next = start == self._next > 0, stop
        if len(self._near[1]) == self.seen.entry.size:
            return self._near[1][start:stop]
        edges = [start, *range((start // BLOCK_BYTES + 1) * BLOCK_BYTES, stop, BLOCK_BYTES), stop]
        return b"".join([await self._read_in_block(*part, is_sequential) for part in pairwise(edges)])

    async def _read_in_block(self, start: int, stop: int, is_sequential: bool) -> bytes:
        number, size = start // BLOCK_BYTES, self.seen.entry.size
        caches_all = self._near_reads > _NEAR_READS and size <= BLOCKS_MAX * BLOCK_BYTES
        own_max = BLOCKS_MAX if caches_all else _WINDOW
        is_cached = (is_sequential or caches_all or number in self._blocks) and not self._is_closed
        block = self._blocks.get(number, self._fetch_block, own_max) if is_cached else None
        if block is None:
            return await self._read_near(start, stop, is_sequential)
        # A short run after a seek, as in reading backwards, gets no readahead.
        if is_sequential and (number == 0 or number - 1 in self._blocks):
            for ahead in range(number + 1, min(number + 1 + _AHEAD, -(-size // BLOCK_BYTES))):
                self._blocks.get(ahead, self._fetch_block, own_max)
        return (await block.data())[start - number * BLOCK_BYTES : stop - number * BLOCK_BYTES]

    def hold(self, data: bytes) -> None:
        """Cache the version's complete data, which the caller has already fetched."""
        self._near = 0, data

    def prefetch(self) -> None:
        """Start fetching the file if it is small."""
        size = self.seen.entry.size
        if 0 < size <= _NEAR_BYTES and self._small is None and self._near[1] == b"":
            self._small = asyncio.create_task(self._fetch(0, size))
            self._small.add_done_callback(has_failed)

    async def _read_near(self, start: int, stop: int, is_sequential: bool) -> bytes:
        """Read a range without the block cache, fetching little more than that range."""
        if self._small is not None:
            small, self._small = self._small, None
            self._near = 0, await asyncio.shield(small)
        begin, data = self._near
        if not begin <= start <= stop <= begin + len(data):
            self._near_reads += not is_sequential
            begin, data = start, await self._fetch(start, max(stop, start + _NEAR_BYTES))
            if len(data) <= _NEAR_BYTES:
                self._near = begin, data
        return data[start - begin : stop - begin]

    async def _fetch_block(self, number: int) -> bytes:
        return await self._fetch(number * BLOCK_BYTES, (number + 1) * BLOCK_BYTES)

    async def _fetch(self, start: int, stop: int) -> bytes:
        return await self._store.read_version(self.seen, start, min(stop, self.seen.entry.size))

    def close(self) -> None:
        """Stop fetching and free the cached blocks. Reads in flight still complete."""
        self._is_closed = True
        self._blocks.clear()
        if self._small is not None:
            self._small.cancel()
            self._small = None
