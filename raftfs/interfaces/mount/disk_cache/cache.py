"""The event loop's interface to the cache directory. Only reads from the page cache happen on the loop itself."""

import asyncio
import errno
import logging
import os
import time
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

from cachetools import FIFOCache

from raftfs import limits
from raftfs.client.api.chunk_lists import ChunkWithOffset
from raftfs.common.disk.portability import read_from_page_cache
from raftfs.errors import ConfigError, RaftfsError
from raftfs.interfaces.mount.disk_cache import chunk_file
from raftfs.interfaces.mount.disk_cache.chunk_file import ChunkRange
from raftfs.interfaces.mount.disk_cache.directory import CacheDirectory

log = logging.getLogger(__name__)

MOUNT_CACHE_BYTES_MIN: Final = 4 * limits.CHUNK_BYTES
MOUNT_CACHE_AUTHORIZED_S: Final = 1.0  # a version is read from the cache for this long after the store has served it
MOUNT_CACHE_LISTING_S: Final = 1.0  # a sequential read waits this long for the file's chunk list
MOUNT_CACHE_READ_S: Final = 1.0  # after this long, a read from the disk is repeated at the store
MOUNT_CACHE_PAUSE_S: Final = 10.0  # reads or writes are suspended for this long after a timeout or an error
MOUNT_CACHE_WARNING_S: Final = 3600.0  # between warnings about the same problem
MOUNT_CACHE_READ_THREADS: Final = 4
MOUNT_CACHE_OPEN_FILES_MAX: Final = 256
MOUNT_CACHE_OPEN_S: Final = 10.0  # how long a chunk's file stays open
MOUNT_CACHE_FILLS_MAX: Final = 16  # chunks in memory on their way to the disk; more are not cached
MOUNT_CACHE_FETCHES_MAX: Final = 4  # those of them that are fetched only for the cache
MOUNT_CACHE_PARTIAL_CHUNKS_MAX: Final = 8  # chunks of which a sequential read has delivered only a part

FetchChunk: TypeAlias = Callable[[ChunkWithOffset], Awaitable[memoryview]]

_MISSES_PER_FETCH: Final = 8  # random reads of a chunk that cost about as much as fetching it whole
_DISK_FAULTS: Final = (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO)  # other errors at startup are mistakes


class CacheTimeouts(NamedTuple):
    read_s: float = MOUNT_CACHE_READ_S
    lock_s: float = limits.MOUNT_CACHE_LOCK_S
    listing_s: float = MOUNT_CACHE_LISTING_S
    authorized_s: float = MOUNT_CACHE_AUTHORIZED_S


class _OpenChunk:
    """A chunk's open file. A thread opens it for the loop, which may have stopped waiting by then. It is therefore
    released when its last reference is gone."""

    def __init__(self, descriptor: int, release: Callable[[int], None]) -> None:
        self.descriptor = descriptor
        weakref.finalize(self, release, descriptor)


class DiskCache:
    """Reads and stores chunks. After ``start``, no method raises an error of the disk: a failed read is a miss, and a
    failed write is dropped."""

    def __init__(self, directory: Path, bytes_max: int, timeouts: CacheTimeouts | None = None) -> None:
        if bytes_max < MOUNT_CACHE_BYTES_MIN:
            raise ConfigError(f"cache_size must be at least {MOUNT_CACHE_BYTES_MIN >> 20} MiB")
        self.timeouts = timeouts or CacheTimeouts()
        self._directory = CacheDirectory(directory, bytes_max, self.timeouts.lock_s)
        # The loop's default executor resolves host names, so a hung disk must not occupy it.
        self._readers = ThreadPoolExecutor(MOUNT_CACHE_READ_THREADS, "mount-cache-read")
        self._writer = ThreadPoolExecutor(1, "mount-cache-write")
        self._open_chunks = FIFOCache[str, _OpenChunk](MOUNT_CACHE_OPEN_FILES_MAX)  # by digest
        self._unused_descriptors: deque[int] = deque()
        self._fills: dict[str, asyncio.Task[None]] = {}  # by digest
        # Parts of chunks that wait for their other part, by digest: the offset in the chunk, and the data.
        self._halves = FIFOCache[str, tuple[int, memoryview]](MOUNT_CACHE_PARTIAL_CHUNKS_MAX)
        # Only as many chunks are counted as fit into the cache. Random reads of much more data than that lose their
        # counts early, so they do not keep replacing the cache's contents.
        self._misses = FIFOCache[str, int](min(bytes_max // limits.CHUNK_BYTES, limits.MOUNT_CACHE_LISTED_CHUNKS_MAX))
        self._closing_task: asyncio.Task[None] | None = None
        self._is_closed = False
        self._reads_resume_s = 0.0
        self._writes_resume_s = 0.0
        self._warned_s: dict[str, float] = {}  # when each problem was last logged

    def __repr__(self) -> str:
        return f"<DiskCache in {self._directory.path}>"

    async def start(self) -> None:
        """Raise ConfigError if the directory is unsuitable. A full, read-only or slow disk only causes a warning."""
        try:
            async with asyncio.timeout(self.timeouts.lock_s):
                await asyncio.wrap_future(self._writer.submit(self._directory.create))
        except TimeoutError:
            self._warn("is slow")
        except OSError as error:
            if error.errno not in _DISK_FAULTS:
                raise ConfigError(f"cannot use {self._directory.path} as a disk cache: {error.strerror}") from None
        self._start_fill("", partial(self._run_write, self._directory.recount))
        self._closing_task = asyncio.create_task(self._close_files_regularly(), name="mount-cache-files")

    async def close(self) -> None:
        """Stop, after a short wait for the chunks that are on their way to the disk."""
        if self._fills:
            await asyncio.wait(self._fills.values(), timeout=self.timeouts.lock_s)
        self._is_closed = True
        if self._closing_task is not None:
            self._closing_task.cancel()
        for fill in self._fills.values():
            fill.cancel()
        self._open_chunks.clear()
        self._readers.submit(self._close_unused_descriptors)
        self._readers.shutdown(wait=False)
        self._writer.shutdown(wait=False, cancel_futures=True)

    async def _close_files_regularly(self) -> None:
        """Reopening a file marks it as recently used, and closing a deleted one frees its space."""
        while True:
            await asyncio.sleep(MOUNT_CACHE_OPEN_S)
            self._open_chunks.clear()
            await asyncio.wrap_future(self._readers.submit(self._close_unused_descriptors))

    def _release_descriptor(self, descriptor: int) -> None:
        self._unused_descriptors.append(descriptor)  # closing can wait for the disk, so a thread does it
        if self._is_closed:
            self._close_unused_descriptors()

    def _close_unused_descriptors(self) -> None:
        with suppress(IndexError):
            while True:
                with suppress(OSError):
                    os.close(self._unused_descriptors.pop())

    # Reading

    def read_now(self, ranges: Sequence[ChunkRange]) -> bytes | None:
        """Like ``read``, but return None instead of waiting for the disk."""
        pieces = []
        for part in ranges:
            if (file := self._open_chunks.get(part.chunk.digest)) is None:
                return None
            try:
                decoded = part.decode(read_from_page_cache(file.descriptor, *part.file_range()))
            except OSError:
                return None
            if decoded is None:
                return None
            pieces += decoded
        return b"".join(pieces)

    async def read(self, ranges: Sequence[ChunkRange]) -> bytes | None:
        """Return the concatenated ranges, or None if one of them is missing or corrupt, or the disk is slow."""
        if self._is_closed or time.monotonic() < self._reads_resume_s:
            return None
        try:
            async with asyncio.timeout(self.timeouts.read_s):
                found = await asyncio.wrap_future(self._readers.submit(self._read_from_disk, ranges))
        except TimeoutError:
            self._reads_resume_s = time.monotonic() + MOUNT_CACHE_PAUSE_S
            self._warn("is slow, so reads bypass it for a while")
            return None
        if found is None:
            return None
        data, last_file = found
        self._open_chunks[ranges[-1].chunk.digest] = last_file
        return data

    def _read_from_disk(self, ranges: Sequence[ChunkRange]) -> tuple[bytes, _OpenChunk] | None:
        """Return the data and the last chunk's file. Runs in a thread."""
        pieces = []
        for part in ranges:
            self._close_unused_descriptors()
            try:
                file = _OpenChunk(self._directory.open(part.chunk.digest), self._release_descriptor)
                decoded = part.decode(os.pread(file.descriptor, *part.file_range()))
            except OSError:
                return None
            if decoded is None:  # the file is replaced when the chunk is stored again
                return None
            pieces += decoded
        return b"".join(pieces), file

    # Writing

    def keep(self, part: ChunkRange, data: memoryview) -> None:
        """Store the data of a whole chunk in the background, or that of a partial chunk once the rest has arrived."""
        digest = part.chunk.digest
        if len(data) == part.chunk.length:
            self._start_fill(digest, partial(self._store, digest, [data]))
            return
        other = self._halves.pop(digest, None)
        if other is not None and other[0] == part.stop:
            self._start_fill(digest, partial(self._store, digest, [data, other[1]]))
        elif other is not None and other[0] + len(other[1]) == part.start:
            self._start_fill(digest, partial(self._store, digest, [other[1], data]))
        else:
            self._halves[digest] = part.start, data

    def count_miss(self, chunk: ChunkWithOffset, fetch: FetchChunk) -> None:
        """Record a random read that missed. After several, fetch and store the chunk in the background."""
        misses = self._misses.pop(chunk.digest, 0) + 1
        if misses >= _MISSES_PER_FETCH and len(self._fills) < MOUNT_CACHE_FETCHES_MAX:
            self._start_fill(chunk.digest, partial(self._fetch_and_store, chunk, fetch))
            return
        self._misses[chunk.digest] = misses

    def _start_fill(self, digest: str, fill: Callable[[], Coroutine[Any, Any, None]]) -> None:
        is_paused = self._is_closed or time.monotonic() < max(self._writes_resume_s, self._reads_resume_s)
        if is_paused or digest in self._fills or len(self._fills) >= MOUNT_CACHE_FILLS_MAX:
            return
        self._fills[digest] = asyncio.create_task(fill(), name="mount-cache-fill")
        self._fills[digest].add_done_callback(lambda _: self._fills.pop(digest))

    async def _fetch_and_store(self, chunk: ChunkWithOffset, fetch: FetchChunk) -> None:
        with suppress(RaftfsError):  # a program that needs the data gets the error from its own read
            await self._store(chunk.digest, [await fetch(chunk)])

    async def _store(self, digest: str, pieces: list[memoryview]) -> None:
        def verify_and_write() -> None:
            data = pieces[0] if len(pieces) == 1 else b"".join(pieces)
            if (contents := chunk_file.encode(digest, data)) is not None:
                self._directory.write(digest, contents)

        await self._run_write(verify_and_write)

    async def _run_write(self, write: Callable[[], None]) -> None:
        try:
            await asyncio.wrap_future(self._writer.submit(write))
        except OSError as error:
            self._writes_resume_s = time.monotonic() + MOUNT_CACHE_PAUSE_S
            self._warn(f"cannot store data: {error.strerror}")

    def _warn(self, problem: str) -> None:
        if time.monotonic() > self._warned_s.get(problem, float("-inf")) + MOUNT_CACHE_WARNING_S:
            self._warned_s[problem] = time.monotonic()
            log.warning("the disk cache in %s %s", self._directory.path, problem)
