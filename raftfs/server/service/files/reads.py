"""The read path: enforces the requested consistency, and streams the bytes of an open file version."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractContextManager, ExitStack, aclosing, asynccontextmanager
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.net.file_parts import LocalPart
from raftfs.common.protocol.multiplexing_protocol import FramedEntry
from raftfs.errors import InvalidRequest, Pruned, RangeNotSatisfiable, Unavailable
from raftfs.server.chunks import ChunkReader
from raftfs.server.service.authorization import AccessControl, require_role
from raftfs.server.service.caller import current_caller
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.files.piece_reader import DownloadMemoryLimits, PieceRange, PieceReader
from raftfs.server.service.options import ReadInfo, ReadOptions
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.service.required_actions import Need
from raftfs.server.state import Reader
from raftfs.server.state.commands import FileVersion, Stat
from raftfs.server.state.tables.patches import find_patched, read_content

_LOOKUP_BYTES: Final = 256 * limits.CHUNK_BYTES  # the pieces of a longer range are looked up in steps of this size
_PATCHED_LOOKUP_BYTES: Final = 16 * limits.CHUNK_BYTES  # the step size if patch data is read as well


class ReadGate:
    """Admits a read: checks the caller's permissions, and waits until the local state has the requested consistency."""

    def __init__(self, context: ServiceContext, access: AccessControl) -> None:
        self._consensus, self._timeout_s, self._access = context.consensus, context.config.request_deadline_s, access

    def timeout_s(self, read: ReadOptions) -> float:
        """Return the read's timeout, or the node's default."""
        return self._timeout_s if read.timeout_s is None else read.timeout_s

    async def authorize_and_wait(self, path: str | None, read: ReadOptions, needed: Need = "reader") -> int | None:
        """Prepare a read at or below a normalized path. If ``path`` is None, the query checks permissions itself.
        Return the maximum staleness of the state in milliseconds; None if it is unknown or the read is linearizable.

        Raises Forbidden; Unavailable or DeadlineExceeded without a quorum; Unavailable if the state is too stale for a
        bounded read, or if this node is still restoring corrupt data.
        """
        if path is not None:
            require_role(needed, path)
        if self._consensus.rejoin_reason is not None:
            raise Unavailable(
                f"this node is restoring corrupt or lost data ({self._consensus.rejoin_reason}); send the request to "
                "another node",
                retry_after_s=1.0,
            )
        if read.consistency == "linearizable":
            await self._consensus.barrier(timeout_s=self.timeout_s(read))
            await self._access.require_root_still_public()
            return None
        await self._access.require_root_still_public()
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
        # In the state that is read: the caller was authenticated before the barrier, and may be revoked since.
        self._access.require_valid_credentials(reader)
        stale = read.consistency != "linearizable"
        if not stale:
            current_caller().confirm()
        if read.revision is not None and read.revision > (newest := reader.newest_revision()):
            detail = f"revision {read.revision} was requested, but this node is at revision {newest}"
            raise Unavailable(detail, retry_after_s=1.0) if stale else InvalidRequest(detail)
        return ReadInfo(reader.revision(), stale, age_ms)


def framed_entry(stat: Stat, revision: int, bucket_stamp: str, start: int) -> FramedEntry:
    """Describe a file that was read at ``revision``, for a response whose body begins at offset ``start``."""
    return FramedEntry(
        stat.size,
        stat.revision,
        stat.contents_revision,
        stat.created_ms,
        stat.modified_ms,
        stat.inode,
        stat.content_type or "application/octet-stream",
        stat.metadata,
        start,
        revision,
        version_id=stat.version_id,
        bucket_stamp=bucket_stamp,
        is_public=stat.is_public,
    )


def find_piece_ranges(reader: Reader, version: FileVersion, start: int, stop: int) -> list[PieceRange]:
    """Return the pieces that hold bytes [start, stop). Raises Pruned if the version was pruned since opening."""
    pieces = reader.run_query(read_content, version.content, start, stop)
    parts = [
        PieceRange(piece, max(start - piece.offset, 0), min(stop - piece.offset, piece.length)) for piece in pieces
    ]
    if sum(part.stop - part.start for part in parts) != stop - start:
        raise Pruned(f"revision {version.stat.revision} of {version.stat.path} is no longer retained")
    return parts


def read_local_pieces(store: ChunkReader, parts: list[PieceRange], cached_only: bool) -> bytes | None:
    """Return the verified bytes, or None unless all are intact here (and in the page cache, if ``cached_only``)."""
    found = []
    for part in parts:
        piece = part.piece
        data = piece.data or store.try_read(piece.chunk.digest, piece.length, part.start, part.stop, cached_only)
        if data is None:
            return None
        found.append(part.extract_patched_bytes(data))
    return b"".join(found)


class OpenFile:
    """A file version opened for reading, unaffected by later changes to the path. ``hold`` returns a context manager
    that protects the version from pruning."""

    def __init__(
        self,
        version: FileVersion,
        info: ReadInfo,
        reader: Reader,
        replicas: Replicas,
        memory: DownloadMemoryLimits,
        repair: ContentRepair,
        hold: Callable[[], AbstractContextManager[None]] | None = None,
    ) -> None:
        self.stat: Stat = version.stat
        self.info = info
        self.verifies_again = False
        """Whether to verify chunks even if ``verify = "once"`` has verified them before."""
        self._version, self._reader, self._repair = version, reader, repair
        self._replicas, self._memory, self._hold = replicas, memory, hold

    def __repr__(self) -> str:
        return f"<OpenFile {self.stat.path} of revision {self.stat.revision}>"

    def read(self, start: int, stop: int) -> AsyncGenerator[bytes]:
        """Stream the verified bytes [start, stop), at most one chunk at a time. Use ``aclosing`` to stop early.

        Raises RangeNotSatisfiable unless 0 <= start <= stop <= size. Any iteration step can raise ChunkUnavailable (no
        reachable node has an intact replica), CorruptData (no member has an intact copy of a small content), or
        Overloaded. The consumer holds shared memory, so it must not wait for a client.
        """
        if not 0 <= start <= stop <= self.stat.size:
            raise RangeNotSatisfiable(
                f"the range from {start} to {stop} is outside the file, which has {self.stat.size} bytes"
            )
        return self._stream_bytes(start, stop)

    async def read_for_client(
        self, start: int, stop: int, *, zero_copy: bool = False
    ) -> AsyncGenerator[bytes | LocalPart]:
        """Like ``read``, at any pace. With ``zero_copy``, it may yield ``LocalPart`` objects, which the caller must
        ``send`` before it requests the next piece. Requires 0 <= start <= stop <= size."""
        if (data := self.read_inline(start, stop)) is not None:
            yield data
            return
        async with (
            self._open_pieces(start, stop) as reader,
            aclosing(reader.iter_for_client(zero_copy=zero_copy)) as pieces,
        ):
            async for piece in pieces:
                yield piece

    def read_inline(self, start: int, stop: int) -> bytes | None:
        """Return bytes [start, stop), which must be in range, if the file is stored inline; otherwise None."""
        return None if self._version.data is None else self._version.data[start:stop]

    def prepare_local_read(self, start: int, stop: int) -> Callable[[bool], bytes | None]:
        """Look up the non-empty range [start, stop), and return a blocking function that reads and verifies it. That
        function returns None unless all of it is intact on this node (in the page cache, if its argument is True).
        ``read`` handles every other case, including a chunk deleted meanwhile. Raises Pruned, CorruptContent."""
        parts = find_piece_ranges(self._reader, self._version, start, stop)
        return partial(read_local_pieces, self._replicas.store, parts)

    async def _stream_bytes(self, start: int, stop: int) -> AsyncGenerator[bytes]:
        if (data := self.read_inline(start, stop)) is not None:
            if data:
                yield data
            return
        async with self._open_pieces(start, stop) as reader, aclosing(reader.iter_chunks()) as pieces:
            async for piece in pieces:
                yield piece

    @asynccontextmanager
    async def _open_pieces(self, start: int, stop: int) -> AsyncIterator[PieceReader]:
        patched = (
            await when_cached(self._reader.run_query, find_patched, self._version.content)
            if stop - start > limits.CHUNK_BYTES
            else None
        )
        patch_bytes = 0 if patched is None else min(patched.bytes, stop - start, limits.READ_PATCH_BYTES_MAX)
        with ExitStack() as protected:
            patch_memory = protected.enter_context(ExitStack())
            if patch_bytes:
                await self._memory.wait_for(self._memory.patches, patch_bytes)
                patch_memory.callback(self._memory.patches.release, patch_bytes)
            parts = deque[PieceRange]()
            step = _PATCHED_LOOKUP_BYTES if patch_bytes else _LOOKUP_BYTES
            await self._collect_and_pin_pieces(start, stop, step, parts, protected)
            async with aclosing(PieceReader(parts, self._replicas, self._memory, patch_memory.close)) as reader:
                yield reader

    async def _collect_and_pin_pieces(
        self, start: int, stop: int, step: int, parts: deque[PieceRange], protected: ExitStack
    ) -> None:
        """Append the pieces of bytes [start, stop) to ``parts``, ``step`` bytes at a time. They are protected from
        deletion until ``protected`` is closed, because a slow client may outlast the file's history."""
        # A pin protects only this node's replica of a chunk, and does not show who delays an erasure.
        if self._hold is not None and stop - start > limits.CHUNK_BYTES:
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
            # The collector checks pins after the state, so a pin that is taken while a version exists is in time.
            self._replicas.store.pin(*digests)
            protected.callback(self._replicas.store.unpin, *digests)
            parts += found
            start = end
            if start < stop:
                await asyncio.sleep(0)

    async def _find_piece_ranges(self, start: int, stop: int) -> list[PieceRange]:
        return await when_cached(find_piece_ranges, self._reader, self._version, start, stop)
