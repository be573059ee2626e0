"""The memory for chunks that are being received or stored, which no upload may hold at the pace of a slow client."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, nullcontext
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from raftfs import errors, limits
from raftfs.common.net.buffers import new_buffer
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.common.net.spool import Spool
from raftfs.common.net.stall_timeout import stall_timeout
from raftfs.server.service.caller import current_caller
from raftfs.server.service.chunk_replication.transfer_waits import TransferWaits
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.upload_window import UploadWindow, needs_window

_QUEUED_NEW_UPLOADS_MAX: Final = 2
"""Of one caller. If all new uploads took turns with those under way, all would be slow enough to time out."""


class UploadMemory(WeightedSemaphore):
    """The bytes that all uploads buffer together. Callers take turns, however many uploads each of them has."""

    def __init__(self, waits: TransferWaits) -> None:
        super().__init__(limits.UPLOADS_BYTES_MAX)
        self._waits = waits
        self.window = UploadWindow()
        self.parked = WeightedSemaphore(limits.UPLOADS_PARKED_BYTES_MAX)
        """The chunks that hold memory, but no place in the window. They wait for chunks that have a place and need
        memory, so they must never hold all of it."""
        self._queued_for_window = 0
        # By the caller's name, and whether the chunk is spilled or needs the window: their backlog delays no others.
        self._turns = WeakValueDictionary[tuple[str, bool, bool], asyncio.Lock]()
        self._entrances = WeakValueDictionary[str, asyncio.Semaphore]()  # by the caller's name
        self._advanced_s = -math.inf  # when a queued chunk last got its memory, in event loop time

    async def acquire_for_caller(self, size: int, *, ack_all: bool, timeout_s: float | None) -> None:
        """Wait for memory, and until the links to the members can take the chunk. Raises Overloaded."""
        if size > limits.BUFFERED_BODY_BYTES_MAX:  # smaller chunks bypass the queue
            await self._waits.wait_for_bandwidth(ack_all=ack_all)
        if self._try_acquire_chunk(size, ack_all=ack_all):
            return
        if timeout_s is None:
            return await self._acquire_in_turn(size, ack_all=ack_all)
        try:
            with self._waits.track_slow_link_wait() as moved_s:
                async with stall_timeout(timeout_s, moved_s):
                    await self._acquire_in_turn(size, ack_all=ack_all, is_new=True)
        except TimeoutError:
            raise errors.Overloaded(
                f"uploads arrive faster than the cluster stores them, and this one got no turn within {timeout_s:g} s",
                outcome="not_applied",
                retry_after_s=1.0,
            ) from None

    async def acquire_for_spilled_chunk(self, size: int, *, ack_all: bool) -> None:
        """Like ``acquire_for_caller``, but never fails. Hundreds of these chunks may be complete at once."""
        if size > limits.BUFFERED_BODY_BYTES_MAX:
            await self._waits.wait_for_bandwidth(ack_all=ack_all)
        await self._acquire_in_turn(size, ack_all=ack_all, is_spilled=True)

    def try_park_chunk(self, size: int, *, ack_all: bool) -> bool:
        """Let a chunk that is still arriving keep its memory, and give its place in the window to another one."""
        if not self.parked.try_acquire(size):
            return False
        if needs_window(size, ack_all=ack_all):
            self.window.release(size)
        return True

    async def unpark_chunk(self, size: int, *, ack_all: bool) -> None:
        """Wait for a place in the window again, in turn with the spilled chunks. If cancelled, it stays parked."""
        if size > limits.BUFFERED_BODY_BYTES_MAX:
            await self._waits.wait_for_bandwidth(ack_all=ack_all)
        if needs_window(size, ack_all=ack_all):
            async with self._turn(is_windowed=True, is_spilled=True):
                await self.window.acquire(size)
        self.parked.release(size)

    def release_parked_chunk(self, size: int) -> None:
        self.parked.release(size)
        self.release(size)

    def release_chunk(self, size: int, *, ack_all: bool) -> None:
        self.release(size)
        if needs_window(size, ack_all=ack_all):
            self.window.release(size)

    def _try_acquire_chunk(self, size: int, *, ack_all: bool) -> bool:
        if not needs_window(size, ack_all=ack_all):
            return self.try_acquire(size)
        if self._queued_for_window or not self.window.try_acquire(size):
            return False
        if self.try_acquire(size):
            return True
        self.window.release(size)
        return False

    async def _acquire_in_turn(
        self, size: int, *, ack_all: bool, is_spilled: bool = False, is_new: bool = False
    ) -> None:
        is_windowed = needs_window(size, ack_all=ack_all)
        async with self._turn(is_windowed=is_windowed, is_spilled=is_spilled, is_new=is_new):
            await (self._acquire_with_window(size) if is_windowed else self.acquire(size))

    @asynccontextmanager
    async def _turn(self, *, is_windowed: bool, is_spilled: bool, is_new: bool = False) -> AsyncIterator[None]:
        now = asyncio.get_running_loop().time
        name = current_caller().name
        entrance = self._entrances.setdefault(name, asyncio.Semaphore(_QUEUED_NEW_UPLOADS_MAX))
        turn = self._turns.setdefault((name, is_spilled, is_windowed), asyncio.Lock())
        self._queued_for_window += is_windowed
        try:
            # While the queue advances, liveness probes tell the senders to wait, because a retry would lose its place.
            with self._waits.track_wait(lambda: min(self._advanced_s + limits.UPLOAD_QUEUE_STALL_S, now())):
                async with entrance if is_new and is_windowed else nullcontext(), turn:
                    yield
        finally:
            self._queued_for_window -= is_windowed
        self._advanced_s = now()

    async def _acquire_with_window(self, size: int) -> None:
        await self.window.acquire(size)
        try:
            await self.acquire(size)
        except BaseException:
            self.window.release(size)
            raise


class ChunkReservation:
    """The memory for one chunk. It may be released at any time, and then be acquired again. ``timeout_s`` is None if
    the upload is under way: rejecting it would waste what the client has sent."""

    def __init__(self, memory: UploadMemory, size: int, *, ack_all: bool, timeout_s: float | None) -> None:
        self._memory = memory
        self._size = size
        self._ack_all = ack_all
        self._timeout_s = timeout_s
        self._is_held = False
        self._is_parked = False  # implies ``_is_held``

    def try_park(self) -> bool:
        """See ``UploadMemory.parked``. The chunk must be acquired again before it is stored."""
        if self._is_held and not self._is_parked:
            self._is_parked = self._memory.try_park_chunk(self._size, ack_all=self._ack_all)
        return self._is_parked

    async def acquire(self, *, is_spilled: bool = False) -> None:
        if self._is_parked:
            await self._memory.unpark_chunk(self._size, ack_all=self._ack_all)
            self._is_parked = False
        if self._is_held:
            return
        if is_spilled:
            await self._memory.acquire_for_spilled_chunk(self._size, ack_all=self._ack_all)
        else:
            await self._memory.acquire_for_caller(self._size, ack_all=self._ack_all, timeout_s=self._timeout_s)
        self._is_held = True

    def release(self) -> None:
        if self._is_parked:
            self._memory.release_parked_chunk(self._size)
        elif self._is_held:
            self._memory.release_chunk(self._size, ack_all=self._ack_all)
        self._is_held = False
        self._is_parked = False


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
            return is_overdue() or (spool.is_stuck and spool.end >= limits.UNSPILLED_CHUNK_BYTES)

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
