"""Uploads that a gateway relays from its client directly to the leader, in parts (see ``upload_spool``)."""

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
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.memory_budget import MemoryBudget
from raftfs.common.net.spool import Spool, next_piece
from raftfs.common.outgoing.upload_spool import UploadSpool
from raftfs.common.workers import Gauge
from raftfs.errors import InvalidRequest, Overloaded
from raftfs.limits import BUFFERED_BODY_BYTES_MAX, OVERLOADED_RETRY_S, SLOW_CLIENT_BLOCK_BYTES

RELAYED_PARTS_BYTES_MAX: Final = 128 * 1024 * 1024  # for all parts together; one takes at most half of what is free
RELAYED_START_S_MAX: Final = 20.0  # a gateway rejects an upload that an overloaded cluster has not begun by then

_PART_QUEUE_STALL_S: Final = 8.0  # a client that is almost slow needs 6 s for the smallest part
_part_memory: Final = MemoryBudget(
    RELAYED_PARTS_BYTES_MAX, _PART_QUEUE_STALL_S, gauge=Gauge.RELAYED_PART_BYTES, waits=waits_at("gateway_part_memory")
)


class RelayedBody(SeekableBody):
    """A stream of ``total_bytes`` that can be reread within its current part. ``size`` is the offset at which that part
    ends."""

    def __init__(self, source: AsyncIterator[bytes], total_bytes: int) -> None:
        self._read_piece = partial(next_piece, source)
        self._total_bytes = total_bytes
        self.size = 0
        self._spool = UploadSpool(_part_memory)
        self._reading: asyncio.Future[bytes] | None = None

    def __repr__(self) -> str:
        return f"<RelayedBody, at byte {self._spool.end} of {self._total_bytes}>"

    async def start_first_part(self) -> None:
        """Wait for memory for the first part. Raises Overloaded."""
        await self._spool.receive_sample(self._read_piece, self._total_bytes)
        try:
            async with asyncio.timeout(RELAYED_START_S_MAX):
                await self.start_next_part()
        except TimeoutError:
            raise Overloaded(
                "uploads arrive faster than the cluster stores them; try again later, or send fewer at once",
                outcome="not_applied",
                retry_after_s=OVERLOADED_RETRY_S,
            ) from None

    async def start_next_part(self) -> None:
        """Discard the current part, which must be durable, and wait for memory for the next one."""
        self._spool.mark_durable(self.size)
        self.size += await self._spool.start_part(self._total_bytes - self.size)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        stop = self.size
        async for piece in self._spool.iter_part(start, stop, self._read_shielded):
            yield piece
        if self._spool.end < stop:
            raise self._length_error()

    async def finish(self) -> None:
        """Read the stream to its end after the last part, because it may report a wrong checksum only then."""
        while self._spool.end == self._total_bytes:
            if not await self._spool.receive(self._read_shielded):
                return
        raise self._length_error()

    def close(self) -> None:
        self._spool.close()
        if self._reading is not None and not self._reading.cancel() and not self._reading.cancelled():
            self._reading.exception()  # marks it as retrieved

    async def _read_shielded(self) -> bytes:
        """Read in a task of its own, because cancelling the read together with an attempt would end the stream."""
        self._reading = self._reading or asyncio.create_task(self._read_piece())
        piece = await asyncio.shield(self._reading)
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
        # The client sees no progress while its upload waits, so it must get a rejection before its own timeout.
        deadline_s = asyncio.get_running_loop().time() + RELAYED_START_S_MAX
        await body.start_first_part()
        first = replace(request, body=body, upload=ResumableUpload.unstarted(name), overload_deadline_s=deadline_s)
        await send_staging_request(transport, first)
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
