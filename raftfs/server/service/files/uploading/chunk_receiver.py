"""Receives one chunk of an upload, without holding shared memory at the pace of a slow client."""

import asyncio
from collections.abc import Callable
from contextlib import closing
from typing import Final, NamedTuple

from raftfs import errors, limits
from raftfs.common.net.buffers import new_buffer
from raftfs.common.net.spool import Spool
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.upload_memory import ChunkReservation

UNSPILLED_CHUNK_BYTES: Final = 256 * 1024  # without a spill file, a slow upload is stored in chunks of this size


class ReceivedChunk(NamedTuple):
    """The bytes of a chunk, and the error if the body was interrupted after them."""

    data: bytes | memoryview
    error: errors.IncompleteBody | None


async def receive_chunk(
    body: UploadBody, size: int, memory: ChunkReservation, is_overdue: Callable[[], bool], *, keep_partial: bool
) -> ReceivedChunk:
    """Receive the next ``size`` bytes of a body, and acquire ``memory`` for them. The caller must release it, also
    after an error.

    The client fills the chunk's buffer directly. After SLOW_CLIENT_S, the chunk is parked. If too many are, or if the
    client is slow, its bytes wait on disk until the chunk is complete.

    The chunk is shorter if the body ends, if it ``is_overdue``, or if that disk is unusable. Raises the errors of
    ``UploadBody.fill`` (with ``keep_partial``, except IncompleteBody), Overloaded and Unavailable.
    """
    with closing(Spool()) as spool:

        def should_stop() -> bool:
            return is_overdue() or (spool.is_stuck and spool.end >= UNSPILLED_CHUNK_BYTES)

        def make_way() -> None:
            if not memory.try_park():
                spool.spill()

        interruption = None
        timer = None
        try:
            # Only a client that sends its first block quickly may queue for a buffer.
            await body.fill(spool, min(size, limits.SLOW_CLIENT_BLOCK_BYTES), should_stop)
            if spool.end < size and not (spool.is_spilling or body.ended):
                await memory.acquire()
                spool.on_spilled = memory.release
                if not spool.is_spilling:  # it may have started during the wait
                    spool.move_to(new_buffer(size))
                    timer = asyncio.get_running_loop().call_later(limits.SLOW_CLIENT_S, make_way)
            await body.fill(spool, size, should_stop)
        except errors.IncompleteBody as error:
            if not keep_partial:
                raise
            interruption = error
        finally:
            if timer is not None:
                timer.cancel()
        spool.on_spilled = None
        if spool.end:
            await memory.acquire(is_spilled=spool.is_spilling)
        if spool.buffer is not None:
            return ReceivedChunk(spool.buffer[: spool.end], interruption)
        return ReceivedChunk(await spool.read_all(), interruption)
