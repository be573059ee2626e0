"""The body of a request, which is received from the client once but may be read several times.

Up to BUFFERED_BODY_BYTES_MAX are buffered, so that the request can be retried on another node. A longer body is a
stream that can be read only once, with backpressure. A slow client's body counts as buffered only once it is complete.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import closing
from typing import ClassVar, Final, Protocol

from raftfs.common.limit_waits import waits_at
from raftfs.common.net.spool import Spool
from raftfs.common.workers import Budget, Gauge
from raftfs.errors import IncompleteBody, TooLarge
from raftfs.limits import (
    BODY_IDLE_S_MAX,
    BUFFERED_BODIES_BYTES_MAX,
    BUFFERED_BODY_BYTES_MAX,
    INLINE_BYTES_MAX,
    SLOW_CLIENT_S,
)

_CANNOT_RESEND: Final = "cannot resend the request body: it was already forwarded once and was too large to buffer"
_MEMORY: Final = Budget(Gauge.BUFFERED_BODY_BYTES, BUFFERED_BODIES_BYTES_MAX)
_MEMORY_POLL_S: Final = 0.05
_MEMORY_WAITS: Final = waits_at("slow_body_memory")


class BodySource(Protocol):
    """The connection from which a body is read."""

    async def send_continue(self) -> None: ...

    def read_nowait(self) -> bytes: ...

    async def read(self) -> bytes: ...


class ByteCounter:
    """A mutable byte count shared through a class attribute. Reassigning an int there would slow attribute lookups."""

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0


class RequestBody:
    """The body of one request. Iterating yields it from the first byte; a second iteration requires ``replayable``.
    Reading raises IncompleteBody if the client stalls or disconnects.

    ``size``: the declared length, or None for a chunked body. ``source``: the connection to read from, or None if
    ``data`` is the whole body. ``expects_continue``: the client waits for "100 Continue" before it sends the body.
    """

    total_buffered: ClassVar[ByteCounter] = ByteCounter()
    """The bytes buffered by all requests of this process, for enforcing BUFFERED_BODIES_BYTES_MAX."""

    __slots__ = (
        "_at_eof",
        "_buffered",
        "_counted_bytes",
        "_expects_continue",
        "_lock",
        "_source",
        "_waited_s",
        "delivered_bytes",
        "is_waiting",
        "on_buffered_slowly",
        "read_bytes",
        "read_error",
        "replayable",
        "size",
    )

    def __init__(
        self,
        size: int | None,
        source: BodySource | None = None,
        *,
        data: bytes = b"",
        expects_continue: bool = False,
    ) -> None:
        self.size = size
        self._source, self._expects_continue = source, expects_continue
        self._buffered: list[bytes] = []  # all pieces read so far, while ``replayable``
        self._counted_bytes = 0  # this body's part of ``total_buffered``
        self._waited_s = 0.0  # for the client
        self.on_buffered_slowly: Callable[[float], None] | None = None
        """Called with the time that a slow client needed for its body, which must not count as the server's."""
        self._at_eof = size == 0
        self._lock: asyncio.Lock | None = None
        self.replayable = True  # all bytes read so far are still buffered
        self.read_bytes = 0  # received from the client so far
        self.delivered_bytes = 0  # to readers, summed over all attempts; serves as a measure of progress
        self.is_waiting = False  # a reader is currently waiting for the client
        self.read_error: IncompleteBody | None = None  # set if the client stalled or disconnected
        if data:
            self._buffered.append(data)
            self.read_bytes = len(data)
            self._count(len(data))
            self._at_eof = True

    def __repr__(self) -> str:
        return f"<RequestBody, {self.read_bytes} of {self.size} bytes read>"

    @property
    def is_complete(self) -> bool:
        """True if the whole body has been received, so reading cannot block."""
        return self._at_eof

    @property
    def transferred_bytes(self) -> int:
        return self.read_bytes

    async def try_buffer_whole_body(self) -> bytes | None:
        """Buffer up to BUFFERED_BODY_BYTES_MAX, or less under memory pressure. Return the body if it fit. Otherwise
        return None; the buffered bytes become the start of the stream."""
        if self.size is not None and self.size > BUFFERED_BODY_BYTES_MAX:
            return None
        if not self._at_eof and self.replayable:
            await self._buffer(BUFFERED_BODY_BYTES_MAX, is_optional=True)
        if not (self._at_eof and self.replayable):
            return None
        if len(self._buffered) > 1:
            self._buffered = [b"".join(self._buffered)]
        return self._buffered[0] if self._buffered else b""

    def bytes_or_stream(self) -> bytes | AsyncIterator[bytes]:
        """Return the body as bytes if it is buffered in one piece, otherwise as an iterator."""
        if self._at_eof and self.replayable and len(self._buffered) <= 1:
            self.delivered_bytes += self.read_bytes
            return self._buffered[0] if self._buffered else b""
        return aiter(self)

    async def read_all(self, bytes_max: int) -> bytes:
        """Return the whole body. Raises TooLarge if it is longer than ``bytes_max``."""
        if self.size is not None and self.size > bytes_max:
            raise TooLarge(
                f"the request body is {self.size} bytes long; the limit for this request is {bytes_max} bytes"
            )
        if not self._at_eof:
            await self._buffer(bytes_max, is_optional=False)
        if not self._at_eof or self.read_bytes > bytes_max:
            raise TooLarge(f"the request body exceeds the limit of {bytes_max} bytes")
        return b"".join(self._buffered)

    def take_buffered_pieces(self) -> list[bytes]:
        """Remove and return the pieces buffered so far. The caller must read the rest itself, with ``read_piece``."""
        pieces = self._buffered
        self.release()
        return pieces

    async def _buffer(self, bytes_max: int, *, is_optional: bool) -> None:
        """Read until the body ends or exceeds ``bytes_max``. ``is_optional``: also stop if memory is scarce."""
        started_s = time.monotonic()
        was_replayable, self.replayable = self.replayable, False  # if this call fails, the spool's bytes are lost
        with closing(Spool()) as spool:
            spool.on_spilled = lambda: self._count(0)
            while not self._at_eof and self.read_bytes <= bytes_max:
                if not spool.is_spilling or spool.is_stuck:
                    self._count(self.read_bytes)
                    if is_optional and not self._may_use_memory():
                        break
                await spool.receive(self._receive_piece)
            spool.on_spilled = None
            if spool.is_spilling and not spool.is_stuck:
                self._count(0)
                await self._wait_for_memory()
            self._count(self.read_bytes)
            if spool.end:
                self._buffered.append(await spool.read_all())
            if spool.is_spilling and self.on_buffered_slowly is not None:
                self.on_buffered_slowly(time.monotonic() - started_s)
        self.replayable = was_replayable

    async def _wait_for_memory(self) -> None:
        """Let slow bodies that end at the same time take turns, and leave half of the memory to fast clients."""
        deadline_s = time.monotonic() + BODY_IDLE_S_MAX
        while self.read_bytes > INLINE_BYTES_MAX and RequestBody.total_buffered.bytes > _MEMORY.limit // 2:
            if time.monotonic() > deadline_s:
                return
            with _MEMORY_WAITS.measure():
                await asyncio.sleep(_MEMORY_POLL_S)

    @classmethod
    def is_memory_full(cls) -> bool:
        return cls.total_buffered.bytes >= _MEMORY.limit

    def _may_use_memory(self) -> bool:
        """Small bodies, the most worth retrying, skip the server-wide limit."""
        return self._counted_bytes < INLINE_BYTES_MAX or not self.is_memory_full()

    def _may_retain_streamed_piece(self) -> bool:
        bytes_max = INLINE_BYTES_MAX if self._waited_s > SLOW_CLIENT_S else BUFFERED_BODY_BYTES_MAX
        return self._counted_bytes <= bytes_max and self._may_use_memory()

    def _count(self, size: int) -> None:
        RequestBody.total_buffered.bytes += size - self._counted_bytes
        _MEMORY.report(RequestBody.total_buffered.bytes)
        self._counted_bytes = size

    def release(self) -> None:
        """Free the buffer. The body is no longer replayable afterwards. A running iterator keeps its own reference."""
        if self._counted_bytes:
            self._count(0)
        self._buffered = []
        self.replayable = False
        self.on_buffered_slowly = None

    async def read_piece(self) -> bytes:
        """Return the next piece from the client, or empty bytes at the end. Cancellation loses no data."""
        piece = await self._receive_piece()
        if piece and self.replayable:
            if self._may_retain_streamed_piece():
                self._buffered.append(piece)
                self._count(self.read_bytes)
            else:
                self.release()
        return piece

    async def _receive_piece(self) -> bytes:
        if self._source is None:
            return b""
        if self._expects_continue:
            self._expects_continue = False
            await self._source.send_continue()
        self.is_waiting = True
        try:
            piece = self._source.read_nowait()  # most bodies arrive with the headers, and need no timeout
            if not piece:
                since_s = time.monotonic()
                async with asyncio.timeout(BODY_IDLE_S_MAX):
                    piece = await self._source.read()
                self._waited_s += time.monotonic() - since_s
        except TimeoutError:
            self.read_error = IncompleteBody(
                f"timed out reading the request body: no data received for {BODY_IDLE_S_MAX:g} s"
            )
            raise self.read_error from None
        except (OSError, IncompleteBody) as error:
            self.read_error = IncompleteBody(
                f"the request body was cut off after {self.read_bytes} bytes: {error or 'connection lost'}"
            )
            raise self.read_error from None
        finally:
            self.is_waiting = False
        self.read_bytes += len(piece)
        if not piece or (self.size is not None and self.read_bytes >= self.size):
            self._at_eof = True
        return piece

    async def __aiter__(self) -> AsyncIterator[bytes]:
        if not self.replayable:
            raise IncompleteBody(_CANNOT_RESEND)
        if self._lock is None:
            self._lock = asyncio.Lock()
        pieces = self._buffered
        position = yielded_bytes = 0
        while True:
            if position < len(pieces):
                piece = pieces[position]
                position += 1
            else:
                # One reader at a time, as an attempt that is being cancelled may still be reading.
                async with self._lock:
                    if position < len(pieces):
                        continue
                    if yielded_bytes != self.read_bytes:  # another reader took a piece that was not buffered
                        raise IncompleteBody(_CANNOT_RESEND)
                    if self._at_eof:
                        return
                    piece = await self.read_piece()
                    if not piece:
                        return
                    if pieces is self._buffered:
                        position += 1
                    else:  # the buffer has been released
                        pieces = []
            yielded_bytes += len(piece)
            self.delivered_bytes += len(piece)
            yield piece
