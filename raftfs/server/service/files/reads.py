"""The read path: enforces the requested consistency, and streams the bytes of an open file version."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractContextManager, ExitStack, aclosing
from functools import partial
from typing import Final

import msgspec

from raftfs import limits
from raftfs.errors import InvalidRequest, Overloaded, Pruned, RangeNotSatisfiable, Unavailable
from raftfs.net.file_parts import LocalPart, MemoryPart
from raftfs.net.semaphore import WeightedSemaphore
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.authorization import AccessControl, require_role
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.lru import lru_put
from raftfs.server.service.options import ReadInfo, ReadOptions
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.state import Reader
from raftfs.server.state.commands import FileVersion, Stat
from raftfs.server.state.storage.patches import apply_patches
from raftfs.server.state.storage.pieces import ContentPiece

_LOOKUP_BYTES: Final = 256 * limits.CHUNK_BYTES  # the pieces of a longer range are looked up in steps of this size
_PATCHED_LOOKUP_BYTES: Final = 16 * limits.CHUNK_BYTES  # the step size if patch data is read as well


class ReadGate:
    """Admits a read: checks the caller's permissions, and waits until the local state has the requested consistency."""

    def __init__(self, context: ServiceContext, access: AccessControl) -> None:
        self._consensus, self._timeout_s, self._access = context.consensus, context.config.request_deadline_s, access

    def timeout_s(self, read: ReadOptions) -> float:
        """Return the read's timeout, or the node's default."""
        return self._timeout_s if read.timeout_s is None else read.timeout_s

    async def authorize_and_wait(self, path: str | None, read: ReadOptions) -> int | None:
        """Prepare a read at or below a normalized path. If ``path`` is None, the query checks permissions itself.
        Return the maximum staleness of the state in milliseconds; None if it is unknown or the read is linearizable.

        Raises Forbidden; Unavailable or DeadlineExceeded without a quorum; Unavailable if the state is too stale for a
        bounded read, or if this node is still restoring corrupt data.
        """
        if path is not None:
            require_role("reader", path)
        if self._consensus.rejoin_reason is not None:
            raise Unavailable(
                f"this node is restoring corrupt or lost data ({self._consensus.rejoin_reason}); send the request to "
                "another node",
                retry_after_s=1.0,
            )
        if read.consistency == "linearizable":
            await self._consensus.barrier(timeout_s=self.timeout_s(read))
            return None
        age_s = self._consensus.staleness_s()
        if read.consistency == "bounded" and (age_s is None or age_s > read.max_staleness_s):
            known = "has not caught up yet" if age_s is None else f"was last known to be up to date {age_s:.1f} s ago"
            raise Unavailable(
                f"this node {known}; the read allows {read.max_staleness_s:g} s of staleness", retry_after_s=1.0
            )
        return None if age_s is None else round(age_s * 1000)

    def build_read_info(self, reader: Reader, read: ReadOptions, age_ms: int | None) -> ReadInfo:
        """Return the revision and staleness to report for a read. Raises InvalidRequest if the requested revision does
        not exist yet (Unavailable if this node may be lagging), and Unauthorized if the token is no longer valid."""
        self._access.require_valid_credentials(reader)
        stale = read.consistency != "linearizable"
        if read.revision is not None and read.revision > (newest := reader.newest_revision()):
            detail = f"revision {read.revision} was requested, but this node is at revision {newest}"
            raise Unavailable(detail, retry_after_s=1.0) if stale else InvalidRequest(detail)
        return ReadInfo(reader.revision(), stale, age_ms)


class _PieceRange(msgspec.Struct, frozen=True):
    """The bytes [start, stop) of one piece (a chunk or inline data) of a file."""

    piece: ContentPiece
    start: int
    stop: int

    def extract_patched_bytes(self, data: bytes | LocalPart) -> bytes | LocalPart:
        """Return this range of the piece's data, with patches applied. A ``LocalPart`` is already cut to the range."""
        if not isinstance(data, LocalPart) and self.stop - self.start != len(data):
            data = data[self.start : self.stop]
        if not self.piece.patches:
            return data
        assert isinstance(data, bytes), "a patched chunk is not fetched as a part"
        return apply_patches(data, self.piece.offset + self.start, self.piece.patches)


def _read_local_pieces(store: ChunkStore, parts: list[_PieceRange], cached_only: bool) -> bytes | None:
    found = []
    for part in parts:
        piece = part.piece
        data = piece.data or store.try_read(piece.chunk.digest, piece.length, part.start, part.stop, cached_only)
        if data is None:
            return None
        patched = part.extract_patched_bytes(data)
        assert isinstance(patched, bytes)
        found.append(patched)
    return b"".join(found)


class _ChunkPrefetch(msgspec.Struct, frozen=True):
    """A chunk fetch in flight. Its length is reserved in ``budget`` until the consumer has received its bytes."""

    task: asyncio.Task[bytes | LocalPart]
    part: _PieceRange
    budget: WeightedSemaphore

    def release_memory(self) -> None:
        self.budget.release(self.part.piece.length)


class DownloadMemoryLimits:
    """The memory limits that all downloads on a node share. Read-ahead has a separate budget, so that it never delays
    another download's next chunk."""

    def __init__(self) -> None:
        self.current_chunks = WeightedSemaphore(limits.READ_BYTES_MAX)  # for the chunk that each download is sending
        self.read_ahead = WeightedSemaphore(limits.READ_AHEAD_BYTES_MAX)
        self.patches = WeightedSemaphore(limits.READ_PATCH_BYTES_MAX)  # for patches, which a download loads first
        self.wait_timeout_s = limits.READ_WAIT_S_MAX  # how long a download waits for memory
        # LRU cache of chunks that were read whole for a range, by digest; essential without block checksums
        self.chunk_cache: dict[bytes, bytes] = {}


class OpenFile:
    """A file version opened for reading, unaffected by later changes to the path. ``hold`` returns a context manager
    that protects the version from pruning."""

    def __init__(
        self, version: FileVersion, info: ReadInfo, reader: Reader, replicas: Replicas, memory: DownloadMemoryLimits,
        repair: ContentRepair, hold: Callable[[], AbstractContextManager[None]] | None = None,
    ) -> None:  # fmt: skip
        self.stat: Stat = version.stat
        self.info = info
        self.verifies_again = False
        """Whether to verify chunks even if ``verify = "once"`` has verified them before."""
        self._version, self._reader, self._repair = version, reader, repair
        self._replicas, self._memory, self._hold = replicas, memory, hold

    def __repr__(self) -> str:
        return f"<OpenFile {self.stat.path} of revision {self.stat.revision}>"

    def read(self, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Stream the verified bytes [start, stop), at most one chunk at a time. Use ``aclosing`` to stop early.

        Raises RangeNotSatisfiable unless 0 <= start <= stop <= size. Any iteration step can raise ChunkUnavailable (no
        reachable node has an intact replica), CorruptData (no member has an intact copy of a small content), or
        Overloaded (too many slow downloads are holding chunks).
        """
        if not 0 <= start <= stop <= self.stat.size:
            raise RangeNotSatisfiable(
                f"the range from {start} to {stop} is outside the file, which has {self.stat.size} bytes"
            )
        return self._stream_bytes(start, stop)

    def read_parts(self, start: int, stop: int) -> AsyncGenerator[bytes | LocalPart, None]:
        """Like ``read``, but may yield ``LocalPart`` objects (file ranges or buffers) for a thread to send. The caller
        must finish with each one before requesting the next. Requires 0 <= start <= stop <= size."""
        return self._stream_with_prefetch(start, stop, as_parts=True)

    def read_inline(self, start: int, stop: int) -> bytes | None:
        """Return bytes [start, stop), which must be in range, if the file is stored inline; otherwise None."""
        return None if self._version.data is None else self._version.data[start:stop]

    def prepare_local_read(self, start: int, stop: int) -> Callable[[bool], bytes | None]:
        """Look up the non-empty range [start, stop), and return a blocking function that reads and verifies it. That
        function returns None unless all of it is intact on this node (in the page cache, if its argument is True).
        ``read`` handles every other case, including a chunk deleted meanwhile. Raises Pruned, CorruptContent."""
        return partial(_read_local_pieces, self._replicas.store, self._look_up_piece_ranges(start, stop))

    async def _stream_bytes(self, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        if (data := self.read_inline(start, stop)) is not None:
            if data:
                yield data
            return
        async with aclosing(self._stream_with_prefetch(start, stop, as_parts=False)) as pieces:
            async for piece in pieces:
                assert isinstance(piece, bytes)
                yield piece

    async def _stream_with_prefetch(
        self, start: int, stop: int, *, as_parts: bool
    ) -> AsyncGenerator[bytes | LocalPart, None]:
        """Yield the bytes [start, stop) piece by piece, prefetching later chunks while one is being sent."""
        patched = self._reader.patched_content(self._version.content) if stop - start > limits.CHUNK_BYTES else None
        patch_bytes = 0 if patched is None else min(patched.bytes, stop - start, limits.READ_PATCH_BYTES_MAX)
        if patch_bytes:
            await self._wait_for_memory(self._memory.patches, patch_bytes)
        parts: deque[_PieceRange] = deque()
        prefetches: deque[_ChunkPrefetch] = deque()
        spare: list[memoryview] = []  # the previous chunk's buffer; reusing memory is much faster than allocating it
        protected = ExitStack()
        try:
            await self._collect_and_pin_pieces(
                start, stop, _PATCHED_LOOKUP_BYTES if patch_bytes else _LOOKUP_BYTES, parts, protected
            )
            while parts or prefetches:
                if not prefetches:
                    part = parts.popleft()
                    if part.piece.data is not None:
                        yield part.extract_patched_bytes(part.piece.data)
                        continue
                    await self._wait_for_memory(self._memory.current_chunks, part.piece.length)
                    prefetches.append(self._start_fetch(part, as_parts))
                self._read_ahead(parts, prefetches, as_parts, spare)
                spare.clear()  # no memory budget accounts for it
                part, data = prefetches[0].part, await prefetches[0].task
                self._read_ahead(parts, prefetches, as_parts, spare)
                yield part.extract_patched_bytes(data)
                if isinstance(data, MemoryPart) and not data.data.readonly:
                    spare.append(data.data)
                del data
                prefetches.popleft().release_memory()
        finally:
            for chunk in prefetches:
                chunk.task.cancel()
                chunk.release_memory()
            self._memory.patches.release(patch_bytes)
            with protected:
                await asyncio.gather(*(chunk.task for chunk in prefetches), return_exceptions=True)

    async def _collect_and_pin_pieces(
        self, start: int, stop: int, step: int, parts: deque[_PieceRange], protected: ExitStack
    ) -> None:
        """Append the pieces of bytes [start, stop) to ``parts``, ``step`` bytes at a time. They are protected from
        deletion until ``protected`` is closed, because a slow client may outlast the file's history."""
        # A pin protects only this node's replica of a chunk.
        if self._hold is not None and stop - start > limits.CHUNK_BYTES and self._reader.placement().slots:
            protected.enter_context(self._hold())
        while start < stop:
            end = min(stop, start - start % limits.CHUNK_BYTES + step)
            found = await self._repair.read_with_repair(
                partial(self._find_piece_ranges, start, end), self.stat.path or "the file"
            )
            digests = [part.piece.digest for part in found if part.piece.digest is not None]
            if self.verifies_again:
                for digest in digests:
                    self._replicas.store.clear_verified_mark(digest)
            self._replicas.store.pin(*digests)
            protected.callback(self._replicas.store.unpin, *digests)
            parts += found
            start = end
            if start < stop:
                await asyncio.sleep(0)

    async def _wait_for_memory(self, budget: WeightedSemaphore, length: int) -> None:
        try:
            async with asyncio.timeout(self._memory.wait_timeout_s):
                await budget.acquire(length)
        except TimeoutError:
            raise Overloaded(
                "the download buffers are full, because too many clients are reading slowly; try again later",
                retry_after_s=1.0,
            ) from None

    def _read_ahead(
        self, parts: deque[_PieceRange], prefetches: deque[_ChunkPrefetch], as_parts: bool, spare: list[memoryview]
    ) -> None:
        """Prefetch the chunks after the current one, as far as memory allows."""
        while parts and parts[0].piece.data is None and len(prefetches) <= limits.READ_AHEAD_CHUNKS:
            if not self._memory.read_ahead.try_acquire(parts[0].piece.length):
                return
            part = parts.popleft()
            if as_parts and not part.piece.patches:
                fetching = self._fetch_into_buffer(part, spare.pop() if spare else None)
            else:
                fetching = self._fetch(part, False)
            prefetches.append(_ChunkPrefetch(asyncio.create_task(fetching), part, self._memory.read_ahead))

    def _start_fetch(self, part: _PieceRange, as_parts: bool) -> _ChunkPrefetch:
        return _ChunkPrefetch(asyncio.create_task(self._fetch(part, as_parts)), part, self._memory.current_chunks)

    async def _fetch_into_buffer(self, part: _PieceRange, buffer: memoryview | None) -> bytes | LocalPart:
        chunk = part.piece.chunk
        if part.stop - part.start == limits.CHUNK_BYTES and not self._replicas.store.is_known_intact(chunk.digest):
            data = await self._replicas.read_local_into_buffer(chunk, buffer)
            if data is not None:
                return MemoryPart(data)
            found = await self._fetch(part, True)
            return MemoryPart(memoryview(found)) if isinstance(found, bytes) else found
        return await self._fetch(part, True)

    async def _fetch(self, part: _PieceRange, as_parts: bool) -> bytes | LocalPart:
        chunk, as_parts = part.piece.chunk, as_parts and not part.piece.patches
        if as_parts and (file := await self._replicas.open_local_range(chunk, part.start, part.stop)) is not None:
            return file
        data = self._memory.chunk_cache.get(chunk.digest)
        if (
            data is None
            and (partial_data := await self._replicas.try_fetch_range(chunk, part.start, part.stop)) is not None
        ):
            return partial_data
        data = data or await self._replicas.get_range_or_chunk(chunk, part.start, part.stop)
        if part.stop < part.piece.length <= len(data):
            lru_put(self._memory.chunk_cache, chunk.digest, data, limits.READ_RECENT_CHUNKS_MAX)
        return data

    async def _find_piece_ranges(self, start: int, stop: int) -> list[_PieceRange]:
        return self._look_up_piece_ranges(start, stop)

    def _look_up_piece_ranges(self, start: int, stop: int) -> list[_PieceRange]:
        """Return the pieces that hold bytes [start, stop). Raises Pruned if the version was pruned since opening."""
        pieces = self._reader.read_pieces(self._version.content, start, stop)
        parts = [
            _PieceRange(piece, max(start - piece.offset, 0), min(stop - piece.offset, piece.length)) for piece in pieces
        ]
        if sum(part.stop - part.start for part in parts) != stop - start:
            raise Pruned(f"revision {self.stat.revision} of {self.stat.path} is no longer retained")
        return parts
