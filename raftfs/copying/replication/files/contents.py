"""Transfers file contents between clusters, ahead of the transaction that turns them into files. If the target has an
older version of a file, only the missing chunks are transferred."""

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.client import AsyncClient, Held, Slice
from raftfs.client.api.chunk_lists import ChunkWithOffset, chunks_with_offsets
from raftfs.client.api.staging import ContentStager
from raftfs.client.api.transfer import for_each
from raftfs.client.export_pages import TreeEntry
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.uploading.private_uploads import Renewer, discard_uploads
from raftfs.client.synchronization.tree_comparison import EntryDiff, RemoteTree
from raftfs.common.revisions import StoreRevision
from raftfs.common.thread_pool import to_thread
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter
from raftfs.errors import ChunkUnavailable, Conflict, CorruptData, DeadlineExceeded, RaftfsError, Unavailable

_RUN_CHUNKS_MIN: Final = 16  # a longer run is split, so that its uploads can proceed in parallel
_RUNS_MAX: Final = 2000  # per file, so that one transaction can reference them all
_PROBE_TIMEOUT_S: Final = 1.0
_UNREADABLE_CHUNKS_MAX: Final = 100_000

UNREADABLE_ERRORS: Final = (ChunkUnavailable, CorruptData)
"""Errors raised when the source is available but cannot read a particular file."""

StagedContent = bytes | list[Slice | Held]
"""The bytes of a small file, or the parts from which the target composes a larger one."""


def unreadable_file_message(error: RaftfsError) -> str:
    return (
        f"the source cannot read the file ({error.detail}): start the member that stores it, or overwrite or delete "
        "the file"
    )


@dataclass(frozen=True)
class SourceReader:
    """Reads file contents from ``source`` within a bandwidth limit. Callers run up to ``jobs`` requests at a time."""

    source: AsyncClient
    limiter: BandwidthLimiter
    jobs: int
    unreadable: set[str] = field(default_factory=set)
    """The digests of the chunks that could not be read. A client retries such a read until its deadline, as a replica
    may come back. After the first failure, a probe with a shorter timeout saves waiting that long for each file."""

    async def read_chunk(self, path: str, revision: StoreRevision, chunk: ChunkWithOffset) -> bytes:
        """Read and verify a chunk of a file. Raises ChunkUnavailable, or CorruptData on a digest mismatch."""
        try:
            if self.unreadable:
                await self._probe_chunk(path, revision, chunk)
            await self.limiter.wait(chunk.length)
            data = await self.source.read(path, start=chunk.start, stop=chunk.start + chunk.length, at=revision)
        except ChunkUnavailable:
            if len(self.unreadable) < _UNREADABLE_CHUNKS_MAX:
                self.unreadable.add(chunk.digest)
            raise
        self.unreadable.discard(chunk.digest)
        digest = blake3(data) if len(data) <= limits.INLINE_BYTES_MAX else await to_thread(blake3, data)
        if digest.hexdigest() != chunk.digest:
            raise CorruptData(f"checksum mismatch in the {chunk.length} bytes of {path} at offset {chunk.start}")
        return data

    async def recheck_unreadable_chunks(
        self, path: str, revision: StoreRevision, chunks: Iterable[ChunkWithOffset]
    ) -> None:
        """Raise ChunkUnavailable if a previously unreadable chunk is still unreadable, before any data is sent."""
        for chunk in chunks:
            if chunk.digest in self.unreadable:
                await self._probe_chunk(path, revision, chunk)

    async def _probe_chunk(self, path: str, revision: StoreRevision, chunk: ChunkWithOffset) -> None:
        """Try to read one byte of a chunk with a short timeout. Raise ChunkUnavailable; ignore timeouts and outages."""
        try:
            with suppress(DeadlineExceeded):
                await self.source.read(
                    path, start=chunk.start, stop=chunk.start + 1, at=revision, timeout=_PROBE_TIMEOUT_S
                )
        except Unavailable as error:
            if isinstance(error, ChunkUnavailable):
                raise

    async def read_file(self, new: TreeEntry, revision: StoreRevision) -> bytes:
        if new.data is not None:
            await self.limiter.wait(new.size)
            return new.data
        return b"".join([await self.read_chunk(new.path, revision, chunk) for chunk in chunks_with_offsets(new.chunks)])


class _ConsecutiveChunksBody(SeekableBody):
    """Consecutive chunks of a source file, as the body of one upload."""

    def __init__(
        self, reader: SourceReader, path: str, revision: StoreRevision, chunks: Sequence[ChunkWithOffset]
    ) -> None:
        self._reader, self.path, self._revision, self._chunks = reader, path, revision, chunks
        self.version, self.size = (path, revision), sum(chunk.length for chunk in chunks)

    @property
    def upload_name(self) -> str:
        """The upload's name, which is deterministic so that the next replicator can resume the upload."""
        return blake3(msgspec.msgpack.encode((self.path, self._revision, self._chunks))).hexdigest(16)

    async def require_readable(self) -> None:
        await self._reader.recheck_unreadable_chunks(self.path, self._revision, self._chunks)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        start += self._chunks[0].start
        for chunk in self._chunks:
            if start < chunk.start + chunk.length:
                yield (await self._reader.read_chunk(self.path, self._revision, chunk))[max(0, start - chunk.start) :]


async def upload_missing_chunks(
    reader: SourceReader,
    target: RemoteTree,
    files: Sequence[EntryDiff],
    renewer: Renewer,
    failed: dict[tuple[str, int], str] | None = None,
) -> list[StagedContent]:
    """Upload the chunks that the target lacks, and return each file's staged content. If the source cannot read a file,
    its content is invalid and ``failed[path, revision]`` gets the reason; without ``failed``, raise the error.
    Small contents are private uploads, so the caller must keep ``renewer`` running until it has committed them."""

    @contextmanager
    def record_failure(version: tuple[str, int]) -> Iterator[None]:
        try:
            yield
        except UNREADABLE_ERRORS as error:
            if failed is None:
                raise
            failed[version] = unreadable_file_message(error)

    contents: list[StagedContent] = []
    small: list[int] = []
    runs: list[tuple[list[Slice | Held], int, _ConsecutiveChunksBody]] = []
    for new, old, revision in files:
        assert new is not None
        parts: list[Slice | Held] = []
        if reader.source is target.client:
            parts.append(Slice(new.path, at=revision))
        elif new.size <= limits.INLINE_BYTES_MAX:
            small.append(len(contents))
        else:
            for part in _plan_reuse_and_transfer(new, old, target.revision):
                if isinstance(part, list):
                    runs.append((parts, len(parts), _ConsecutiveChunksBody(reader, new.path, revision, part)))
                parts.append(Held("") if isinstance(part, list) else part)
        contents.append(parts)

    async def read(number: int) -> None:
        new, _, revision = files[number]
        assert new is not None
        with record_failure((new.path, revision)):
            contents[number] = await reader.read_file(new, revision)

    async def check(body: _ConsecutiveChunksBody) -> None:
        with record_failure(body.version):
            await body.require_readable()

    await for_each(small, read, reader.jobs)
    await for_each((body for _, _, body in runs), check, reader.jobs)
    if not runs:
        return contents
    renewer.start()
    async with ContentStager(target.client._transport, renewer.owner, is_exact_copy=True) as stager:

        async def send(run: tuple[list[Slice | Held], int, _ConsecutiveChunksBody]) -> None:
            parts, number, body = run
            try:
                if body.version not in (failed or ()):
                    with record_failure(body.version):
                        parts[number] = Held(await stager.send(body.path, body, body.upload_name))
            except Conflict as error:
                raise Unavailable(f"another replicator is also uploading {body.path}: {error.detail}") from None

        await for_each(runs, send, reader.jobs)
        await stager.flush_last_batch()
    unused = [body.upload_name for _, _, body in runs if body.version in (failed or ())]
    await discard_uploads(target.client._transport, unused)
    return contents


def _plan_reuse_and_transfer(
    new: TreeEntry, old: TreeEntry | None, revision: StoreRevision
) -> list[Slice | list[ChunkWithOffset]]:
    """Split ``new`` into ranges to reuse from ``old`` (at the target's ``revision``) and runs of chunks to transfer. A
    partial chunk ends a run, so that the target gets the same chunk boundaries as the source."""
    chunks = chunks_with_offsets(new.chunks)
    held = {} if old is None else {chunk.digest: chunk.start for chunk in chunks_with_offsets(old.chunks)}
    for known in (held, {}):
        parts: list[Slice | list[ChunkWithOffset]] = []
        for chunk in chunks:
            last, at = parts[-1] if parts else None, known.get(chunk.digest)
            if at is None:
                is_open = isinstance(last, list) and len(last) < max(_RUN_CHUNKS_MIN, 2 * len(chunks) // _RUNS_MAX)
                if isinstance(last, list) and is_open and (last[-1].length == limits.CHUNK_BYTES or known is not held):
                    last.append(chunk)
                else:
                    parts.append([chunk])
            elif isinstance(last, Slice) and last.offset + (last.length or 0) == at:
                parts[-1] = Slice(new.path, last.offset, at + chunk.length - last.offset, at=revision)
            else:
                parts.append(Slice(new.path, at, chunk.length, at=revision))
        if len(parts) <= _RUNS_MAX:  # otherwise transfer the whole file, in long runs
            break
    return parts
