"""Reads one version of a file, with readahead for sequential reads and block caching for repeated random reads."""

import asyncio
from collections.abc import AsyncGenerator
from itertools import pairwise
from typing import Final

from raftfs.interfaces.mount.content.block_cache import BLOCK_BYTES, BlockCache, CachedBlock, has_fetch_failed
from raftfs.interfaces.mount.content.block_span import BlockSpan, fetch_single_block
from raftfs.interfaces.mount.disk_cache.cache import DiskCache
from raftfs.interfaces.mount.disk_cache.cached_version import CachedVersion
from raftfs.interfaces.mount.store_client import EntryAtRevision, MountClient

_READAHEAD_BLOCKS: Final = 3
_READAHEAD_BLOCKS_MAX: Final = 8  # during a long run of consecutive reads, if the cache has space
_WINDOW_BLOCKS: Final = _READAHEAD_BLOCKS + 3  # the cache limit for a file without spans that is not cached whole
_SPAN_BLOCKS_MAX: Final = 8  # fetched in one request
_RANDOM_FETCH_BYTES: Final = 16 * 1024  # the least that is fetched after a seek
_SHORT_RUN_BYTES: Final = 128 * 1024  # fetched for consecutive reads; only a longer run of them gets whole blocks
_RANDOM_FETCHES_PER_BLOCK: Final = 8  # these cost about as much as the block; after more, a file that fits is cached


class FileVersionReader:
    """Fetches the data of one file version. Each new version gets a new reader.

    ``cache_delay_s``: how long the version must stay open before the disk cache is used.
    """

    def __init__(
        self,
        store: MountClient,
        observed: EntryAtRevision,
        disk_cache: DiskCache | None = None,
        cache_delay_s: float = 0.0,
    ) -> None:
        self._store, self.observed = store, observed
        self._on_disk: CachedVersion | None = None
        # A smaller file takes one request, as its chunk list would.
        if disk_cache is not None and observed.entry.size > _SHORT_RUN_BYTES:
            self._on_disk = CachedVersion(disk_cache, store, observed, cache_delay_s)
        self._blocks = BlockCache()
        # The range that the latest consecutive reads have covered.
        self._run_start = self._run_stop = 0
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
        run_bytes = self._record_read(start, stop)
        if len(self._last_fetch[1]) == self.observed.entry.size:
            return self._last_fetch[1][start:stop]
        edges = [start, *range((start // BLOCK_BYTES + 1) * BLOCK_BYTES, stop, BLOCK_BYTES), stop]
        return b"".join([await self._read_within_one_block(*part, run_bytes) for part in pairwise(edges)])

    def read_cached(self, start: int, stop: int) -> memoryview | None:
        """Like ``read``, but return None instead of waiting. Data from a single cached block is not copied."""
        if len(self._last_fetch[1]) == self.observed.entry.size:
            return memoryview(self._last_fetch[1])[start:stop]
        number, offset = divmod(start, BLOCK_BYTES)
        if offset + stop - start > BLOCK_BYTES or (data := self._blocks.data(number)) is None:
            return self._read_from_disk_now(start, stop)
        self._get_block(number, self._record_read(start, stop))
        return data[offset : offset + stop - start]

    def _read_from_disk_now(self, start: int, stop: int) -> memoryview | None:
        needs_readahead = start == self._run_stop and start - self._run_start >= _SHORT_RUN_BYTES
        if self._on_disk is None or needs_readahead:
            return None
        if (data := self._on_disk.read_now(start, min(stop, self.observed.entry.size))) is None:
            return None
        self._record_read(start, stop)
        return memoryview(data)

    def _record_read(self, start: int, stop: int) -> int:
        """Return the number of bytes that were read consecutively up to ``start``."""
        if start != self._run_stop:
            self._run_start = start
        self._run_stop = stop
        return start - self._run_start

    async def _read_within_one_block(self, start: int, stop: int, run_bytes: int) -> bytes | memoryview:
        number = start // BLOCK_BYTES
        if (block := self._get_block(number, run_bytes)) is None:
            return await self._read_uncached(start, stop, is_sequential=run_bytes > 0)
        return (await block.wait_for_data())[start - number * BLOCK_BYTES : stop - number * BLOCK_BYTES]

    def _get_block(self, number: int, run_bytes: int) -> CachedBlock | None:
        """Return the block for a read, and start the readahead. Return None if the read should bypass the cache."""
        is_sequential, count = run_bytes >= _SHORT_RUN_BYTES, -(-self.observed.entry.size // BLOCK_BYTES)
        caches_all = self._random_fetches > count * _RANDOM_FETCHES_PER_BLOCK and count <= BlockCache.blocks_max
        if self._is_closed or not (is_sequential or caches_all or number in self._blocks):
            return None
        own_max = BlockCache.blocks_max if caches_all else _WINDOW_BLOCKS
        block = self._blocks.get(number, self._fetch_block, own_max)
        # A short run after a seek, as in reading backwards, gets no readahead.
        if block is not None and is_sequential and (number == 0 or number - 1 in self._blocks):
            self._read_ahead(number, run_bytes // BLOCK_BYTES, count, own_max)
        return block

    def _read_ahead(self, current: int, run_blocks: int, file_blocks: int, own_max: int) -> None:
        """Fetch the blocks after ``current``. The longer the run, the earlier a span is requested, so that the link
        stays busy while the request travels and its connection speeds up.

        Even the first blocks share a span. Separate requests would all end at the same time, and leave the link idle.
        """
        distance_max = min(_READAHEAD_BLOCKS + run_blocks // 2, _READAHEAD_BLOCKS_MAX)
        span_blocks = max(_READAHEAD_BLOCKS, run_blocks)
        for number in range(current + 1, min(current + 1 + distance_max, file_blocks)):
            extra_distance = max(0, number - current - _READAHEAD_BLOCKS)
            held_max = own_max + extra_distance  # or the blocks before this one would be evicted unread
            if number not in self._blocks:
                self._start_span(number, min(span_blocks, file_blocks - number), held_max)
            if extra_distance and number not in self._blocks:  # only spans leave space for other files
                return
            self._blocks.get(number, self._fetch_block, held_max)

    def _start_span(self, first: int, count_max: int, own_max: int) -> None:
        """Fetch several blocks in one request, unless that would leave less than half of the cache for other files."""
        count = min(count_max, _SPAN_BLOCKS_MAX, BlockCache.free_slots() - BlockCache.blocks_max // 2)
        if count < 2 or any(first + later in self._blocks for later in range(count)):
            return
        span = BlockSpan(self._read_blocks, first, count)
        for number in range(first, first + count):
            block = self._blocks.get(number, span.fetch, own_max + count)
            if block is None:
                span.cancel()
                return
            block.task.add_done_callback(lambda task: span.cancel() if task.cancelled() else None)

    def cache_whole_file(self, data: bytes) -> None:
        self._last_fetch = 0, data

    def prefetch(self) -> None:
        """Start fetching the file if it is small."""
        size = self.observed.entry.size
        if 0 < size <= _SHORT_RUN_BYTES and self._prefetch_task is None and self._last_fetch[1] == b"":
            self._prefetch_task = asyncio.create_task(self._fetch_range(0, size))
            self._prefetch_task.add_done_callback(has_fetch_failed)

    async def _read_uncached(self, start: int, stop: int, *, is_sequential: bool) -> bytes:
        """Read a range without the block cache, fetching little more than that range."""
        if self._prefetch_task is not None:
            task, self._prefetch_task = self._prefetch_task, None
            self._last_fetch = 0, await asyncio.shield(task)
        begin, data = self._last_fetch
        if not begin <= start <= stop <= begin + len(data):
            if self._on_disk is not None and (cached := await self._on_disk.read_cached(start, stop)):
                return cached
            self._random_fetches += not is_sequential
            bytes_min = _SHORT_RUN_BYTES if is_sequential or start == 0 else _RANDOM_FETCH_BYTES
            begin, data = start, await self._fetch_range(start, max(stop, start + bytes_min))
            if len(data) <= _SHORT_RUN_BYTES:
                self._last_fetch = begin, data
        return data[start - begin : stop - begin]

    async def _fetch_block(self, number: int) -> memoryview:
        return await fetch_single_block(self._read_blocks, number)

    def _read_blocks(self, first: int, count: int) -> AsyncGenerator[memoryview]:
        stop = min((first + count) * BLOCK_BYTES, self.observed.entry.size)
        if self._on_disk is not None:
            return self._on_disk.read_blocks(first * BLOCK_BYTES, stop, BLOCK_BYTES)
        return self._store.read_blocks(self.observed, first * BLOCK_BYTES, stop, BLOCK_BYTES)

    async def _fetch_range(self, start: int, stop: int) -> bytes:
        stop = min(stop, self.observed.entry.size)
        if self._on_disk is not None:
            return await self._on_disk.fetch(start, stop)
        return await self._store.read_version(self.observed, start, stop)

    def close(self) -> None:
        """Stop fetching and free the cached blocks. Reads in flight still complete."""
        self._is_closed = True
        self._blocks.clear()
        if self._on_disk is not None:
            self._on_disk.close()
        if self._prefetch_task is not None:
            self._prefetch_task.cancel()
            self._prefetch_task = None
