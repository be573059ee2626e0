"""Reads one version of a file, with readahead for sequential reads and block caching for repeated random reads."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from typing import Final

from raftfs.mount.content.block_cache import BLOCK_BYTES, CACHED_BLOCKS_MAX, BlockCache, has_fetch_failed
from raftfs.mount.store_client import EntryAtRevision, MountClient

_READAHEAD_BLOCKS: Final = 3
_WINDOW_BLOCKS: Final = _READAHEAD_BLOCKS + 3  # the cache limit for a file that is not cached whole
_FETCH_BYTES_MIN: Final = 128 * 1024  # a request costs more than transferring this much
_RANDOM_FETCHES_MAX: Final = 16  # after this many random fetches, a file that fits is cached whole


class FileVersionReader:
    """Fetches the data of one file version. Each new version gets a new reader."""

    def __init__(self, store: MountClient, observed: EntryAtRevision) -> None:
        self._store, self.observed = store, observed
        self._blocks = BlockCache()
        # Where the last read ended. A read that starts there is sequential.
        self._next_offset = 0
        # The offset and data of the last fetch that bypassed the block cache.
        self._last_fetch = (0, b"")
        self._random_fetches = 0
        # Fetches a whole small file; the first read takes the result.
        self._prefetch_task: asyncio.Task[bytes] | None = None
        self._is_closed = False

    def __repr__(self) -> str:
        return f"<FileVersionReader of {self.observed.entry.path!r}, {len(self._blocks)} blocks in memory>"

    async def read(self, start: int, stop: int) -> bytes:
        """Read a range, up to the end of the version. Raise Pruned if the store no longer has the version."""
        stop = min(stop, self.observed.entry.size)
        if start >= stop:
            return b""
        is_sequential, self._next_offset = start == self._next_offset > 0, stop
        if len(self._last_fetch[1]) == self.observed.entry.size:
            return self._last_fetch[1][start:stop]
        edges = [start, *range((start // BLOCK_BYTES + 1) * BLOCK_BYTES, stop, BLOCK_BYTES), stop]
        return b"".join([await self._read_within_one_block(*part, is_sequential) for part in pairwise(edges)])

    async def _read_within_one_block(self, start: int, stop: int, is_sequential: bool) -> bytes:
        number, size = start // BLOCK_BYTES, self.observed.entry.size
        caches_all = self._random_fetches > _RANDOM_FETCHES_MAX and size <= CACHED_BLOCKS_MAX * BLOCK_BYTES
        own_max = CACHED_BLOCKS_MAX if caches_all else _WINDOW_BLOCKS
        is_cached = (is_sequential or caches_all or number in self._blocks) and not self._is_closed
        block = self._blocks.get(number, self._fetch_block, own_max) if is_cached else None
        if block is None:
            return await self._read_uncached(start, stop, is_sequential)
        # A short run after a seek, as in reading backwards, gets no readahead.
        if is_sequential and (number == 0 or number - 1 in self._blocks):
            for ahead in range(number + 1, min(number + 1 + _READAHEAD_BLOCKS, -(-size // BLOCK_BYTES))):
                self._blocks.get(ahead, self._fetch_block, own_max)
        return (await block.wait_for_data())[start - number * BLOCK_BYTES : stop - number * BLOCK_BYTES]

    def cache_whole_file(self, data: bytes) -> None:
        self._last_fetch = 0, data

    def prefetch(self) -> None:
        """Start fetching the file if it is small."""
        size = self.observed.entry.size
        if 0 < size <= _FETCH_BYTES_MIN and self._prefetch_task is None and self._last_fetch[1] == b"":
            self._prefetch_task = asyncio.create_task(self._fetch_range(0, size))
            self._prefetch_task.add_done_callback(has_fetch_failed)

    async def _read_uncached(self, start: int, stop: int, is_sequential: bool) -> bytes:
        """Read a range without the block cache, fetching little more than that range."""
        if self._prefetch_task is not None:
            task, self._prefetch_task = self._prefetch_task, None
            self._last_fetch = 0, await asyncio.shield(task)
        begin, data = self._last_fetch
        if not begin <= start <= stop <= begin + len(data):
            self._random_fetches += not is_sequential
            begin, data = start, await self._fetch_range(start, max(stop, start + _FETCH_BYTES_MIN))
            if len(data) <= _FETCH_BYTES_MIN:
                self._last_fetch = begin, data
        return data[start - begin : stop - begin]

    async def _fetch_block(self, number: int) -> bytes:
        return await self._fetch_range(number * BLOCK_BYTES, (number + 1) * BLOCK_BYTES)

    async def _fetch_range(self, start: int, stop: int) -> bytes:
        return await self._store.read_version(self.observed, start, min(stop, self.observed.entry.size))

    def close(self) -> None:
        """Stop fetching and free the cached blocks. Reads in flight still complete."""
        self._is_closed = True
        self._blocks.clear()
        if self._prefetch_task is not None:
            self._prefetch_task.cancel()
            self._prefetch_task = None
