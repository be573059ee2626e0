"""Reads one version of a file through the disk cache."""

import asyncio
import logging
import time
from bisect import bisect_left, bisect_right
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from raftfs import limits
from raftfs.client.api.chunk_lists import ChunkWithOffset
from raftfs.errors import RaftfsError
from raftfs.interfaces.mount.disk_cache.cache import DiskCache
from raftfs.interfaces.mount.disk_cache.chunk_file import ChunkRange
from raftfs.interfaces.mount.store_client import EntryAtRevision, MountClient

log = logging.getLogger(__name__)

_FETCHES_BEFORE_LISTING: Final = 4  # a program that reads only a file's header should not pay for its chunk list


class CachedVersion:
    """Maps ranges of a version to chunks, and reads them from the disk cache or the store.

    The cache may hold what other tokens have read. It is therefore used only while the store has recently let this
    mount read this version. ``delay_s``: how long the cache stays unused.
    """

    def __init__(self, cache: DiskCache, store: MountClient, version: EntryAtRevision, delay_s: float = 0.0) -> None:
        self._cache = cache
        self._store = store
        self._version = version
        self._listing_allowed_s = time.monotonic() + delay_s
        self._listing: asyncio.Task[None] | None = None
        self._listing_deadline_s = 0.0
        # The chunks that are listed so far. They cover the first ``_listed_bytes`` of the version without gaps.
        self._chunks: list[ChunkWithOffset] = []
        self._listed_bytes = 0
        self._authorized_until_s = float("-inf")
        self._fetches = 0

    def close(self) -> None:
        self._listing_allowed_s = float("inf")
        if self._listing is not None:
            self._listing.cancel()

    def read_now(self, start: int, stop: int) -> bytes | None:
        """Return a range if that needs neither the disk nor the store."""
        if time.monotonic() < self._authorized_until_s and (ranges := self._ranges(start, stop)):
            return self._cache.read_now(ranges)
        return None

    async def read_cached(self, start: int, stop: int) -> bytes | None:
        """Return a range if it is cached. Raises like ``MountClient.read_version``."""
        if not (ranges := self._ranges(start, stop)):
            return None
        if time.monotonic() >= self._authorized_until_s:
            await self._fetch_and_authorize(start, start + 1)
        return await self._cache.read(ranges)

    async def fetch(self, start: int, stop: int) -> bytes:
        """Like ``MountClient.read_version``, for a range that was not cached."""
        data = await self._fetch_and_authorize(start, stop)
        self._fetches += 1
        if self._fetches >= _FETCHES_BEFORE_LISTING:
            self._start_listing()
        for part in self._ranges(start, stop):
            self._cache.count_miss(part.chunk, self._fetch_chunk)
        return data

    async def read_blocks(self, start: int, stop: int, block_bytes: int) -> AsyncGenerator[memoryview]:
        """Like ``MountClient.read_blocks``. From the first miss on, the blocks come from the store, and are cached."""
        await self._wait_for_listing(stop)
        while start < stop and (data := await self.read_cached(start, min(start + block_bytes, stop))):
            yield memoryview(data)
            start += len(data)
        if start == stop:
            return
        async with aclosing(self._store.read_blocks(self._version, start, stop, block_bytes)) as blocks:
            async for block in blocks:
                for part in self._ranges(start, start + len(block)):
                    shift = part.chunk.start - start
                    self._cache.keep(part, block[part.start + shift : part.stop + shift])
                start += len(block)
                yield block

    async def _fetch_and_authorize(self, start: int, stop: int) -> bytes:
        sent_s = time.monotonic()
        data = await self._store.read_version(self._version, start, stop)
        self._authorized_until_s = sent_s + self._cache.timeouts.authorized_s
        return data

    async def _fetch_chunk(self, chunk: ChunkWithOffset) -> memoryview:
        blocks = self._store.read_blocks(self._version, chunk.start, chunk.start + chunk.length, chunk.length)
        (data,) = [block async for block in blocks]
        return data

    def _ranges(self, start: int, stop: int) -> list[ChunkRange]:
        """Return the parts of chunks that make up a range, or nothing if they are not all known."""
        if not start < stop <= self._listed_bytes:
            return []
        first = bisect_right(self._chunks, start, key=_start_of) - 1
        end = bisect_left(self._chunks, stop, lo=first, key=_start_of)
        return [
            ChunkRange(chunk, max(start - chunk.start, 0), min(stop - chunk.start, chunk.length))
            for chunk in self._chunks[first:end]
        ]

    def _start_listing(self) -> None:
        if self._listing is None and time.monotonic() >= self._listing_allowed_s:
            self._listing = asyncio.create_task(self._list_chunks(), name="mount-chunk-list")
            self._listing_deadline_s = time.monotonic() + self._cache.timeouts.listing_s

    async def _wait_for_listing(self, stop: int) -> None:
        self._start_listing()
        remaining_s = self._listing_deadline_s - time.monotonic()
        if self._listing is not None and stop > self._listed_bytes and remaining_s > 0:
            await asyncio.wait([self._listing], timeout=remaining_s)

    async def _list_chunks(self) -> None:
        path = self._version.entry.path
        try:
            page = await self._store._export_page(path, revision=self._version.revision, limit=1)
            while page.entries:
                entry = page.entries[0]
                if (entry.path, entry.revision, entry.offset) != (
                    path,
                    self._version.entry.revision,
                    self._listed_bytes,
                ):
                    return
                for digest, length in entry.chunks:
                    self._chunks.append(ChunkWithOffset(self._listed_bytes, digest, length))
                    self._listed_bytes += length
                if not entry.more or len(self._chunks) >= limits.MOUNT_CACHE_LISTED_CHUNKS_MAX:
                    return
                page = await self._store._export_page(path, cursor=page.next, limit=1)
        except RaftfsError as error:
            log.debug("%s is read without the disk cache, because its chunks cannot be listed: %s", path, error)


def _start_of(chunk: ChunkWithOffset) -> int:
    return chunk.start
