"""Uploads that a gateway relays from its client directly to the leader.

The client sends its bytes only once, but a new leader needs those that had not become durable. The stream is therefore
sent in parts, one request each, and the current part stays in memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace
from typing import Final

from raftfs.client.http.body import SeekableBody, StreamBody
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.transport import Transport
from raftfs.errors import InvalidRequest, Unavailable
from raftfs.limits import CHUNK_BYTES, CLIENT_BLOCK_BYTES, PART_BYTES_MIN, RELAYED_PARTS_BYTES_MAX
from raftfs.net.buffers import new_buffer
from raftfs.net.memory_budget import MemoryBudget

_part_memory: Final = MemoryBudget(RELAYED_PARTS_BYTES_MAX)


class RelayedBody(SeekableBody):
    """A stream of ``total_bytes`` that can be reread within its current part. ``size`` is the offset at which that part
    ends. The stream is read only on demand, so backpressure reaches its sender."""

    def __init__(self, source: AsyncIterator[bytes], total_bytes: int, part_bytes: int) -> None:
        self._source, self._total_bytes, self._part_bytes = source, total_bytes, part_bytes
        self._start = self.size = 0  # of the current part
        self._buffers: list[memoryview] = []  # the part's bytes, CHUNK_BYTES in each
        self._position = 0  # the offset up to which they are filled
        self._unread = b""  # received bytes after that offset
        self._reading: asyncio.Future[bytes] | None = None

    def __repr__(self) -> str:
        return f"<RelayedBody, at byte {self._position} of {self._total_bytes}>"

    def start_next_part(self) -> None:
        """Discard the current part, which must be durable."""
        self._start, self._buffers = self.size, []
        self.size = min(self.size + self._part_bytes, self._total_bytes)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        while start < self.size:
            if not self._start <= start <= self._position:
                raise Unavailable("the upload was interrupted, and its first bytes are lost", outcome="not_applied")
            if start < self._position:
                index, at = divmod(start - self._start, CHUNK_BYTES)
                piece = bytes(self._buffers[index][at : at + min(CLIENT_BLOCK_BYTES, self._position - start)])
            elif self._unread:
                piece, self._unread = self._unread[: self.size - start], self._unread[self.size - start :]
                self._retain(memoryview(piece))
            elif await self._try_receive():
                continue
            else:
                raise self._length_error()
            start += len(piece)
            yield piece

    async def finish(self) -> None:
        """Read the stream to its end after the last part, because it may report a wrong checksum only then."""
        if self._unread or await self._try_receive():
            raise self._length_error()

    def close(self) -> None:
        self._buffers = []
        if self._reading is not None and not self._reading.cancel() and not self._reading.cancelled():
            self._reading.exception()  # marks it as retrieved

    async def _try_receive(self) -> bool:
        """Wait for the stream's next piece, and return False at its end. The read runs in its own task, because
        cancelling it together with an attempt would end the stream."""
        reading = self._reading = self._reading or asyncio.create_task(self._read_piece())
        piece = await asyncio.shield(reading)
        if self._reading is reading:  # otherwise another attempt has taken the piece
            self._reading, self._unread = None, piece
        return bool(piece)

    async def _read_piece(self) -> bytes:
        async for piece in self._source:
            if piece:
                return piece
        return b""

    def _retain(self, data: memoryview) -> None:
        while data:
            if not (at := (self._position - self._start) % CHUNK_BYTES):
                self._buffers.append(new_buffer(min(CHUNK_BYTES, self.size - self._position)))
            length = min(len(data), CHUNK_BYTES - at)
            self._buffers[-1][at : at + length], data = data[:length], data[length:]
            self._position += length

    def _length_error(self) -> InvalidRequest:
        return InvalidRequest(
            f"the request body does not have its declared length of {self._total_bytes} bytes", outcome="not_applied"
        )


async def relay_upload(
    transport: Transport, request: Request, name: str, pieces: AsyncIterator[bytes], size: int | None
) -> None:
    """Send ``request`` with ``pieces`` as the data of the upload ``name``. Exceptions of ``pieces`` propagate."""
    if size:
        share_bytes = _part_memory.free_bytes // 2 // CHUNK_BYTES * CHUNK_BYTES
        part_bytes = min(size, max(share_bytes, PART_BYTES_MIN))
        async with _part_memory.try_reserve(part_bytes) as is_reserved:
            if is_reserved:
                with closing(RelayedBody(pieces, size, part_bytes)) as body:
                    while body.size < size:
                        upload = ResumableUpload()  # without a name, so that the first attempt queries no offset
                        upload.name, upload.offset = name, body.size
                        body.start_next_part()
                        await transport.send(replace(request, body=body, upload=upload), read_response)
                    return await body.finish()
    # A stream goes to the endpoints, where a frontend retains its parts.
    await transport.send(replace(request, body=StreamBody(pieces, size)), read_response)
