"""Reads: how current they are, and the bytes of an opened version."""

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
from raftfs.server.service.authorization import Access, require
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import Context
from raftfs.server.service.lru import remember
from raftfs.server.service.options import ReadInfo, ReadOptions
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.service.workers import WeightedSemaphore
from raftfs.server.state import Reader
from raftfs.server.state.commands import FileVersion, Stat
from raftfs.server.state.storage.patches import overwritten
from raftfs.server.state.storage.pieces import Piece

_LOOKUP_BYTES: Final = 256 * limits.CHUNK_BYTES  # the pieces of a longer range are looked up in steps of this size
_PATCHED_LOOKUP_BYTES: Final = 16 * limits.CHUNK_BYTES  # the same if the bytes of patches are read with them


class Freshness:
    """Brings the local state up to date as far as a read asks for it, and checks the caller's right to read the
    path."""

    def __init__(self, context: Context, access: Access) -> None:
        self._consensus, self._timeout_s, self._access = context.consensus, context.config.request_deadline_s, access

    def timeout_s(self, read: ReadOptions) -> float:
        """Return the read's own timeout, or the node's."""
        return self._timeout_s if read.timeout_s is None else read.timeout_s

    async def authorize_and_sync(self, path: str | None, read: ReadOptions) -> int | None:
        """Prepare a read of the normal path, or of something below it; None: the reading function checks the rights
        itself. Returns how old the state may be that a bounded or stale read will see, in milliseconds; None if that is
        unknown, or the read is linearizable.

        Raises Forbidden; Unavailable or DeadlineExceeded without a quorum; Unavailable if a bounded read would see too
        old a state, or if this node is still getting damaged data back.
        """
        if path is not None:
            require("reader", path)
        if self._consensus.rejoining is not None:
            raise Unavailable(
                f"this node is restoring corrupt or lost data ({self._consensus.rejoining}); send the request to "
                "another node",
                retry_after_s=1.0,
            )
        if read.consistency == "linearizable":
            await self._consensus.barrier(timeout_s=self.timeout_s(read))
            return None
        age_s = self._consensus.age_s()
        if read.consistency == "bounded" and (age_s is None or age_s > read.max_staleness_s):
            known = "has not caught up yet" if age_s is None else f"was last known to be up to date {age_s:.1f} s ago"
            raise Unavailable(
                f"this node {known}; the read allows {read.max_staleness_s:g} s of staleness", retry_after_s=1.0
            )
        return None if age_s is None else round(age_s * 1000)

    def info(self, reader: Reader, read: ReadOptions, age_ms: int | None) -> ReadInfo:
        """Return which revision the answer shows, and how current that is. Raises InvalidRequest if the revision that
        was asked for does not exist yet (Unavailable on a node that may lag), Unauthorized if the caller's token is not
        valid any more."""
        self._access.confirm(reader)
        stale = read.consistency != "linearizable"
        if read.revision is not None and read.revision > (newest := reader.newest_revision()):
            detail = f"revision {read.revision} was requested, but this node is at revision {newest}"
            raise Unavailable(detail, retry_after_s=1.0) if stale else InvalidRequest(detail)
        return ReadInfo(reader.revision(), stale, age_ms)


class _Part(msgspec.Struct, frozen=True):
    """Bytes [start, stop) of a piece of a file."""

    piece: Piece
    start: int
    stop: int

    def cut(self, data: bytes | LocalPart) -> bytes | LocalPart:
        """Return these bytes of the piece's chunk or inline bytes. A ``LocalPart`` has only them."""
        if not isinstance(data, LocalPart) and self.stop - self.start != len(data):
            data = data[self.start : self.stop]
        if not self.piece.patches:
            return data
        assert isinstance(data, bytes), "a patched chunk is not fetched as a part"
        return overwritten(data, self.piece.offset + self.start, self.piece.patches)


class _Prefetch(msgspec.Struct, frozen=True):
    """A chunk that is being fetched. Its length is taken from ``budget`` until the consumer has got its bytes."""

    task: asyncio.Task[bytes | LocalPart]
    part: _Part
    budget: WeightedSemaphore

    def release_memory(self) -> None:
        self.budget.release(self.part.piece.length)


class ReadMemory:
    """The memory that all downloads of a node share, and how much of it they may use. There are two budgets, so that
    reading ahead never keeps another download from its next chunk."""

    def __init__(self) -> None:
        self.needed = WeightedSemaphore(limits.READ_BYTES_MAX)  # for the chunk that each download is sending
        self.ahead = WeightedSemaphore(limits.READ_AHEAD_BYTES_MAX)  # for the chunks after it
        self.patches = WeightedSemaphore(limits.READ_PATCH_BYTES_MAX)  # a download reads its patches at the start
        self.wait_s = limits.READ_WAIT_S_MAX  # how long a download waits for ``needed``
        # digest → the chunks of which a part was read last, so that many small ranges do not each read and verify a
        # whole one
        self.recent: dict[bytes, bytes] = {}


class OpenFile:
    """One version of a file, opened for reading. Later changes of the path do not affect it. ``hold``: returns a
    context in which the version is not pruned."""

    def __init__(
        self, version: FileVersion, info: ReadInfo, reader: Reader, replicas: Replicas, memory: ReadMemory,
        repair: ContentRepair, hold: Callable[[], AbstractContextManager[None]] | None = None,
    ) -> None:  # fmt: skip
        self.stat: Stat = version.stat
        self.info = info
        self._version, self._reader, self._repair = version, reader, repair
        self._replicas, self._memory, self._hold = replicas, memory, hold

    def __repr__(self) -> str:
        return f"<OpenFile {self.stat.path} of revision {self.stat.revision}>"

    def read(self, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Return verified bytes [start, stop) in pieces of at most a chunk. Close the generator (``aclosing``) if you
        stop early.

        Raises RangeNotSatisfiable unless 0 <= start <= stop <= size. While iterating, also between two pieces, it
        raises ChunkUnavailable if no reachable node has an undamaged copy, CorruptData if no member has one of a small
        content, Overloaded if too many slow downloads hold chunks.
        """
        if not 0 <= start <= stop <= self.stat.size:
            raise RangeNotSatisfiable(
                f"the range from {start} to {stop} is outside the file, which has {self.stat.size} bytes"
            )
        return self._bytes(start, stop)

    def read_parts(self, start: int, stop: int) -> AsyncGenerator[bytes | LocalPart, None]:
        """As ``read``, for a caller that has a thread send parts of files and buffers, and is done with each when it
        asks for the next. Requires 0 <= start <= stop <= size."""
        return self._stream(start, stop, as_parts=True)

    def small(self, start: int, stop: int) -> bytes | None:
        """Return bytes [start, stop) if they were stored with the version; None if ``read`` has to fetch them. Requires
        0 <= start <= stop <= size."""
        return None if self._version.data is None else self._version.data[start:stop]

    async def _bytes(self, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        if (data := self.small(start, stop)) is not None:
            if data:
                yield data
            return
        async with aclosing(self._stream(start, stop, as_parts=False)) as pieces:
            async for piece in pieces:
                assert isinstance(piece, bytes)
                yield piece

    async def _stream(self, start: int, stop: int, *, as_parts: bool) -> AsyncGenerator[bytes | LocalPart, None]:
        """Yield bytes [start, stop) as pieces. The chunks after the present one are fetched while it is being sent."""
        patched = self._reader.patched(self._version.content) if stop - start > limits.CHUNK_BYTES else None
        patch_bytes = 0 if patched is None else min(patched.bytes, stop - start, limits.READ_PATCH_BYTES_MAX)
        if patch_bytes:
            await self._wait_for_memory(self._memory.patches, patch_bytes)
        parts: deque[_Part] = deque()
        coming: deque[_Prefetch] = deque()
        spare: list[memoryview] = []  # the buffer of the last chunk; memory that is used already is much quicker
        protected = ExitStack()
        try:
            await self._look_up(start, stop, _PATCHED_LOOKUP_BYTES if patch_bytes else _LOOKUP_BYTES, parts, protected)
            while parts or coming:
                if not coming:
                    part = parts.popleft()
                    if part.piece.data is not None:
                        yield part.cut(part.piece.data)
                        continue
                    await self._wait_for_memory(self._memory.needed, part.piece.length)
                    coming.append(self._start_fetch(part, as_parts))
                self._read_ahead(parts, coming, as_parts, spare)
                spare.clear()  # as no budget counts it
                part, data = coming[0].part, await coming[0].task
                self._read_ahead(parts, coming, as_parts, spare)
                yield part.cut(data)
                if isinstance(data, MemoryPart) and not data.data.readonly:
                    spare.append(data.data)
                del data
                coming.popleft().release_memory()
        finally:
            for chunk in coming:
                chunk.task.cancel()
                chunk.release_memory()
            self._memory.patches.release(patch_bytes)
            with protected:
                await asyncio.gather(*(chunk.task for chunk in coming), return_exceptions=True)

    async def _look_up(self, start: int, stop: int, step: int, parts: deque[_Part], protected: ExitStack) -> None:
        """Add the parts with the bytes [start, stop) to ``parts``, in steps between which other requests run. They stay
        readable until ``protected`` is closed, as a slow client may outlast the history of the file."""
        # A pin protects only this node's replica of a chunk.
        if self._hold is not None and stop - start > limits.CHUNK_BYTES and self._reader.placement().slots:
            protected.enter_context(self._hold())
        while start < stop:
            end = min(stop, start - start % limits.CHUNK_BYTES + step)
            found = await self._repair.retrying(partial(self._parts, start, end), self.stat.path or "the file")
            digests = [part.piece.digest for part in found if part.piece.digest is not None]
            self._replicas.store.pin(*digests)
            protected.callback(self._replicas.store.unpin, *digests)
            parts += found
            start = end
            if start < stop:
                await asyncio.sleep(0)

    async def _wait_for_memory(self, budget: WeightedSemaphore, length: int) -> None:
        try:
            async with asyncio.timeout(self._memory.wait_s):
                await budget.acquire(length)
        except TimeoutError:
            raise Overloaded(
                "the download buffers are full, because too many clients are reading slowly; try again later",
                retry_after_s=1.0,
            ) from None

    def _read_ahead(
        self, parts: deque[_Part], coming: deque[_Prefetch], as_parts: bool, spare: list[memoryview]
    ) -> None:
        """Fetch the chunks after the one that is needed, while memory allows."""
        while parts and parts[0].piece.data is None and len(coming) <= limits.READ_AHEAD_CHUNKS:
            if not self._memory.ahead.try_acquire(parts[0].piece.length):
                return
            part = parts.popleft()
            if as_parts and not part.piece.patches:
                fetching = self._fetch_ahead(part, spare.pop() if spare else None)
            else:
                fetching = self._fetch(part, False)
            coming.append(_Prefetch(asyncio.create_task(fetching), part, self._memory.ahead))

    def _start_fetch(self, part: _Part, as_parts: bool) -> _Prefetch:
        return _Prefetch(asyncio.create_task(self._fetch(part, as_parts)), part, self._memory.needed)

    async def _fetch_ahead(self, part: _Part, buffer: memoryview | None) -> bytes | LocalPart:
        """Fetch a chunk, if possible into the buffer."""
        chunk = part.piece.chunk
        if part.stop - part.start == limits.CHUNK_BYTES and not self._replicas.store.has_verified(chunk.digest):
            data = await self._replicas.load(chunk, buffer)
            if data is not None:
                return MemoryPart(data)
            found = await self._fetch(part, True)
            return MemoryPart(memoryview(found)) if isinstance(found, bytes) else found
        return await self._fetch(part, True)

    async def _fetch(self, part: _Part, as_parts: bool) -> bytes | LocalPart:
        chunk, as_parts = part.piece.chunk, as_parts and not part.piece.patches
        if as_parts and (file := await self._replicas.find_part(chunk, part.start, part.stop)) is not None:
            return file
        data = self._memory.recent.get(chunk.digest)
        if data is None and (alone := await self._replicas.get_part(chunk, part.start, part.stop)) is not None:
            return alone
        data = data or await self._replicas.get(chunk)
        if part.stop < part.piece.length:
            remember(self._memory.recent, chunk.digest, data, limits.READ_RECENT_CHUNKS_MAX)
        return data

    async def _parts(self, start: int, stop: int) -> list[_Part]:
        """Return the parts that have the bytes [start, stop). Raises Pruned if the history has dropped the version
        since it was opened."""
        pieces = self._reader.read_pieces(self._version.content, start, stop)
        parts = [_Part(piece, max(start - piece.offset, 0), min(stop - piece.offset, piece.length)) for piece in pieces]
        if sum(part.stop - part.start for part in parts) != stop - start:
            raise Pruned(f"revision {self.stat.revision} of {self.stat.path} is no longer retained")
        return parts
