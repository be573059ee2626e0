"""Server-side copy of byte ranges, and of new bytes, into an upload.

Unpatched chunks that lie entirely within a range are referenced, not copied. The bytes between them (partial chunks,
patched chunks and inline data) are read and written as new chunks. Short runs are merged with a neighbouring chunk, so
that repeated edits do not fragment a file into tiny chunks.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from functools import partial
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import TooLarge
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.files.piece_reader import DownloadMemoryLimits
from raftfs.server.service.files.reads import OpenFile
from raftfs.server.service.files.uploading.chunk_writer import ChunkSender
from raftfs.server.service.options import ReadInfo, WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.state import Reader
from raftfs.server.state.commands import ChunkRef, ContentRange, FileVersion, Result, Stat, UploadChunk, UploadCopy
from raftfs.server.state.tables.patches import find_unpatched_chunks

COMPOSE_CHUNKS_MAX: Final = 10_000  # chunks that one command references; larger files need several commands


class SourceRange(msgspec.Struct, frozen=True):
    """The bytes [start, stop) of a file version, of an upload, or of new data."""

    version: FileVersion
    start: int
    stop: int

    @classmethod
    def whole(cls, content: int, size: int, data: bytes | None = None) -> SourceRange:
        """Return a range that covers a whole content, given its id. For new bytes, pass ``data`` and the id 0."""
        return cls(FileVersion(Stat("", False, 0, size, FileRevision(0), 0, 0), content, data), 0, size)


class RangeCopier:
    def __init__(
        self, reader: Reader, proposer: Proposer, replicas: Replicas, sender: ChunkSender, repair: ContentRepair
    ) -> None:
        self.reader, self.proposer, self.sender = reader, proposer, sender
        self._replicas, self._memory, self._repair = replicas, DownloadMemoryLimits(), repair

    def read(self, source: SourceRange, start: int, stop: int) -> AsyncGenerator[bytes]:
        info = ReadInfo(StoreRevision(0), False, None)
        file = OpenFile(source.version, info, self.reader, self._replicas, self._memory, self._repair)
        file.verifies_again = True  # the bytes get a new digest
        return file.read(start, stop)

    async def copy_to_upload(
        self, upload: int, ranges: Sequence[SourceRange], write: WriteOptions, written_max: int, offset: int = 0
    ) -> None:
        """Append ranges to an upload of ``offset`` bytes, using the memory of three chunks. Raises TooLarge if more
        than ``written_max`` bytes must be rewritten, and Conflict if a range has lost its chunks in the meantime."""
        await _UploadBuilder(self, upload, write, written_max, offset).run(ranges)


class _UploadBuilder:
    """Appends ranges to an upload. The data not yet added to the upload are the existing chunks in
    ``_references``, followed by the bytes in ``_buffer``, which will become new chunks."""

    def __init__(self, copier: RangeCopier, upload: int, write: WriteOptions, written_max: int, offset: int) -> None:
        self._reader, self._proposer, self._sender = copier.reader, copier.proposer, copier.sender
        self._upload, self._write, self._read, self._written_max = upload, write, copier.read, written_max
        self._offset = offset  # the length of the upload
        self._written = 0  # bytes written as new chunks
        self._references: list[ContentRange] = []
        self._buffer = bytearray()

    async def run(self, ranges: Sequence[SourceRange]) -> None:
        for one in ranges:
            await self._add_range(one)
        await self._flush_buffer()
        await self._flush_chunk_references()

    async def _add_range(self, source: SourceRange) -> None:
        """Reference the whole chunks of a range, and buffer the bytes between them."""
        at = scanned = source.start
        while scanned < source.stop:
            chunks, scanned = await when_cached(
                self._reader.run_query,
                find_unpatched_chunks,
                source.version.content,
                scanned,
                source.stop,
                COMPOSE_CHUNKS_MAX,
            )
            for content, offset, chunk in chunks:
                await self._buffer_range(source, at, offset)
                at = offset + chunk.length
                if chunk.length < limits.SEALED_BYTES_MIN or 0 < len(self._buffer) < limits.SEALED_BYTES_MIN:
                    await self._buffer_range(source, offset, at)
                else:
                    await self._flush_buffer()
                    self._queue_chunk_reference(ContentRange(content, offset, chunk.length))
            if scanned < source.stop:
                await self._flush_chunk_references()
        await self._buffer_range(source, at, source.stop)

    async def _buffer_range(self, source: SourceRange, start: int, stop: int) -> None:
        """Read part of a range into the buffer, and write a chunk whenever the buffer is large enough."""
        if start == stop:
            return
        async with aclosing(self._read(source, start, stop)) as pieces:
            async for piece in pieces:
                self._buffer += piece
                if len(self._buffer) >= 2 * limits.CHUNK_BYTES:  # leave enough for a full-sized next chunk
                    await self._write_chunk(bytes(self._buffer[: limits.CHUNK_BYTES]))
                    del self._buffer[: limits.CHUNK_BYTES]

    async def _flush_buffer(self) -> None:
        """Write the buffered bytes as chunks of about equal size."""
        while self._buffer:
            length = -(-len(self._buffer) // -(-len(self._buffer) // limits.CHUNK_BYTES))
            await self._write_chunk(bytes(self._buffer[:length]))
            del self._buffer[:length]

    async def _write_chunk(self, data: bytes) -> None:
        await self._flush_chunk_references()
        self._written += len(data)
        if self._written > self._written_max:
            raise TooLarge(
                "cannot compose the file: "
                f"more than {self._written_max} bytes of the sources are in small pieces that would have to be "
                "rewritten: compose fewer files at once",
                outcome="not_applied",
            )
        sender = self._sender
        (digest,) = await sender.hash_chunks(data)
        with sender.pin_chunks(digest):
            resend = partial(sender.send, {digest: data}, self._write)
            command = UploadChunk(self._upload, self._offset, ChunkRef(digest, len(data)))
            self._update_offset(await sender.propose_with_resend(command, await resend(), resend, self._write))

    def _queue_chunk_reference(self, more: ContentRange) -> None:
        last = self._references[-1] if self._references else None
        if last is not None and (last.content, last.start + last.length) == (more.content, more.start):
            self._references[-1] = ContentRange(last.content, last.start, last.length + more.length)
        else:
            self._references.append(more)

    async def _flush_chunk_references(self) -> None:
        if self._references:
            ranges, self._references = self._references, []
            command = UploadCopy(self._upload, self._offset, ranges)
            self._update_offset(await self._proposer.propose(command, timeout_s=self._write.timeout_s))

    def _update_offset(self, result: Result) -> None:
        assert result.upload is not None, "the state machine answers these commands with the upload"
        self._offset = result.upload.offset
