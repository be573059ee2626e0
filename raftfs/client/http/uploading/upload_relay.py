"""Uploads that a gateway relays from its client directly to the leader.

The client sends its bytes only once, but a new leader needs those that had not become durable. The stream is therefore
sent in parts, one request each, and the current part is retained: in memory, or on disk if the client is slow.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Final

from raftfs.client.http.body import SeekableBody, StreamBody
from raftfs.client.http.request import Request
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.transport import Transport
from raftfs.client.http.uploading.private_uploads import send_staging_request
from raftfs.common.net.memory_budget import MemoryBudget, Reservation
from raftfs.common.net.spool import Spool, next_piece
from raftfs.common.workers import Gauge
from raftfs.errors import InvalidRequest, Unavailable
from raftfs.limits import (
    BUFFERED_BODY_BYTES_MAX,
    CHUNK_BYTES,
    PART_BYTES_MIN,
    RELAYED_PARTS_BYTES_MAX,
    SLOW_CLIENT_BLOCK_BYTES,
    WRITE_SLICE_BYTES,
)

_part_memory: Final = MemoryBudget(RELAYED_PARTS_BYTES_MAX, gauge=Gauge.RELAYED_PART_BYTES)


class RelayedBody(SeekableBody):
    """A stream of ``total_bytes`` that can be reread within its current part. ``size`` is the offset at which that part
    ends. The stream is read only on demand, so backpressure reaches its sender."""

    def __init__(self, source: AsyncIterator[bytes], total_bytes: int) -> None:
        self._read_piece = partial(next_piece, source)
        self._total_bytes = total_bytes
        self._start = self.size = 0  # of the current part
        self._spool = Spool(is_long=True)
        self._memory = Reservation(_part_memory)
        self._reading: asyncio.Future[bytes] | None = None

    def __repr__(self) -> str:
        return f"<RelayedBody, at byte {self._spool.end} of {self._total_bytes}>"

    async def start_next_part(self) -> None:
        """Discard the current part, which must be durable, and wait for memory for the next one."""
        spool = self._spool
        self._start = self.size
        spool.discard_before(self._start)
        self._memory.release()
        if not self._start:
            await spool.receive_sample(self._read_piece, self._total_bytes)
        left_bytes = self._total_bytes - self._start
        share_bytes = _part_memory.free_bytes // 2 // CHUNK_BYTES * CHUNK_BYTES
        part_bytes = min(left_bytes, max(share_bytes, PART_BYTES_MIN))
        if not spool.pace.is_slow and await self._memory.try_acquire(part_bytes):
            spool.stop_spilling()
            spool.on_spilled = self._memory.release
        else:
            part_bytes = min(left_bytes, PART_BYTES_MIN)
            spool.spill()
        self.size = self._start + part_bytes

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        spool = self._spool
        while start < self.size:
            if not max(self._start, spool.start) <= start <= spool.end:
                raise Unavailable("the upload was interrupted, and its first bytes are lost", outcome="not_applied")
            if spool.is_stuck:  # rather than failing now, the upload fails only if the leader changes
                spool.discard_before(start)
            if start < spool.end:
                piece = await spool.read(start, start + WRITE_SLICE_BYTES)
            elif not (piece := await self._receive()):
                raise self._length_error()
            elif spool.end != start + len(piece):  # an earlier attempt has received this piece
                continue
            piece = piece[: self.size - start]
            start += len(piece)
            yield piece

    async def finish(self) -> None:
        """Read the stream to its end after the last part, because it may report a wrong checksum only then."""
        while self._spool.end == self._total_bytes:
            if not await self._receive():
                return
        raise self._length_error()

    def close(self) -> None:
        self._spool.close()
        self._memory.release()
        if self._reading is not None and not self._reading.cancel() and not self._reading.cancelled():
            self._reading.exception()  # marks it as retrieved

    async def _receive(self) -> bytes:
        """Wait until the stream's next piece is in the spool, and return it; it is empty at the end. The read runs in
        its own task, because cancelling it together with an attempt would end the stream."""
        reading = self._reading = self._reading or asyncio.create_task(self._spool.receive(self._read_piece))
        piece = await asyncio.shield(reading)
        if self._reading is reading:  # otherwise another attempt has taken the piece
            self._reading = None
        return piece

    def _length_error(self) -> InvalidRequest:
        return InvalidRequest(
            f"the request body does not have its declared length of {self._total_bytes} bytes", outcome="not_applied"
        )


async def relay_upload(
    transport: Transport, request: Request, name: str, pieces: AsyncIterator[bytes], size: int | None
) -> None:
    """Send ``request`` with ``pieces`` as the data of the upload ``name``. Exceptions of ``pieces`` propagate."""
    if not size:
        return await _relay_stream(transport, request, pieces, size)
    with closing(RelayedBody(pieces, size)) as body:
        while body.size < size:
            upload = ResumableUpload.unstarted(name)
            upload.offset = body.size
            await body.start_next_part()
            await send_staging_request(transport, replace(request, body=body, upload=upload))
        await body.finish()


async def _relay_stream(transport: Transport, request: Request, pieces: AsyncIterator[bytes], size: int | None) -> None:
    """Send a stream of unknown length to the endpoints, where a frontend retains its parts."""
    with closing(Spool()) as spool:
        await spool.receive_sample(partial(next_piece, pieces), SLOW_CLIENT_BLOCK_BYTES)
        replay_bytes_max = SLOW_CLIENT_BLOCK_BYTES if spool.is_spilling else BUFFERED_BODY_BYTES_MAX
        body = StreamBody(spool.drain_before(pieces), size, replay_bytes_max)
        await send_staging_request(transport, replace(request, body=body))
