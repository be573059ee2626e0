"""The body of a request, which is received from the client once but may be read several times.

Up to BUFFERED_BODY_BYTES_MAX are buffered, so that the request can be retried on another node. A longer body is a
stream that can be read only once, with backpressure.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, ClassVar

from raftfs.errors import IncompleteBody, TooLarge
from raftfs.limits import BODY_IDLE_S_MAX, BUFFERED_BODIES_BYTES_MAX, BUFFERED_BODY_BYTES_MAX, INLINE_BYTES_MAX

if TYPE_CHECKING:
    from raftfs.http.aiohttp_server import AiohttpResponseWriter


class Total:
    """A mutable byte count. Assigning to a class attribute instead would invalidate Python's attribute cache."""

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0


class Body:
    """The body of one request. Iterating yields it from the first byte; a second iteration requires ``replayable``.
    Reading raises IncompleteBody if the client stalls or disconnects.

    ``size``: the declared length, or None for a chunked body. ``source``: the connection to read from, or None if
    ``data`` is the whole body. ``expects_continue``: the client waits for "100 Continue" before it sends the body.
    """

    kept_by_all: ClassVar[Total] = Total()
    """The bytes buffered by all requests of this process, for enforcing BUFFERED_BODIES_BYTES_MAX."""

    __slots__ = ("_awaited", "_ended", "_kept", "_kept_bytes", "_lock", "_source", "_wants_all", "broken",
                 "given_bytes", "read_bytes", "replayable", "size", "waiting")  # fmt: skip

    def __init__(
        self, size: int | None, source: AiohttpResponseWriter | None = None, *, data: bytes = b"", awaited: bool = False
    ) -> None:
        self.size = size
        self._source, self._awaited = source, awaited
        self._kept: list[bytes] = []  # all pieces read so far, while ``replayable``
        self._kept_bytes = 0
        self._wants_all = False  # set by ``read_all``, to bypass the buffer limits
        self._ended = size == 0
        self._lock: asyncio.Lock | None = None
        self.replayable = True  # all bytes read so far are still buffered
        self.read_bytes = 0  # received from the client so far
        self.given_bytes = 0  # to readers, summed over all attempts; serves as a measure of progress
        self.waiting = False  # a reader is currently waiting for the client
        self.broken: IncompleteBody | None = None  # set if the client stalled or disconnected
        if data:
            self._kept.append(data)
            self.read_bytes = self._kept_bytes = len(data)
            Body.kept_by_all.bytes += len(data)
            self._ended = True

    def __repr__(self) -> str:
        return f"<Body, {self.read_bytes} of {self.size} bytes read>"

    @property
    def complete(self) -> bool:
        """True if the whole body has been received, so reading cannot block."""
        return self._ended

    async def buffer(self) -> bytes | None:
        """Buffer up to BUFFERED_BODY_BYTES_MAX, or less under memory pressure. Return the body if it fit. Otherwise
        return None; the buffered bytes become the start of the stream."""
        if self.size is not None and self.size > BUFFERED_BODY_BYTES_MAX:
            return None
        while not self._ended and self._has_room():
            await self.pull()
        if not self._ended:
            return None
        if len(self._kept) > 1:
            self._kept = [b"".join(self._kept)]
        return self._kept[0] if self._kept else b""

    def content(self) -> bytes | AsyncIterator[bytes]:
        """Return the body as bytes if it is buffered in one piece, otherwise as an iterator."""
        if self._ended and self.replayable and len(self._kept) <= 1:
            self.given_bytes += self._kept_bytes
            return self._kept[0] if self._kept else b""
        return aiter(self)

    async def read_all(self, bytes_max: int) -> bytes:
        """Return the whole body. Raises TooLarge if it is longer than ``bytes_max``."""
        if self.size is not None and self.size > bytes_max:
            raise TooLarge(
                f"the request body is {self.size} bytes long; the limit for this request is {bytes_max} bytes"
            )
        self._wants_all = True
        while not self._ended and self.read_bytes <= bytes_max:
            await self.pull()
        if not self._ended or self.read_bytes > bytes_max:
            raise TooLarge(f"the request body exceeds the limit of {bytes_max} bytes")
        return b"".join(self._kept)

    def hand_over(self) -> list[bytes]:
        """Remove and return the buffered pieces. The caller reads the rest with ``read_piece``, and buffers it
        itself."""
        kept = self._kept
        self.release()
        return kept

    def _has_room(self) -> bool:
        """Check the buffer limits. Small bodies bypass the process-wide one: they are the most worth retrying."""
        if self._kept_bytes > BUFFERED_BODY_BYTES_MAX:
            return False
        return self._kept_bytes < INLINE_BYTES_MAX or Body.kept_by_all.bytes < BUFFERED_BODIES_BYTES_MAX

    def release(self) -> None:
        """Free the buffer. The body is no longer replayable afterwards."""
        Body.kept_by_all.bytes -= self._kept_bytes
        self._kept_bytes, self._kept, self.replayable = 0, [], False

    async def pull(self) -> bytes:
        """Return the next piece from the client, or empty bytes at the end. Cancellation loses no data."""
        if self._source is None:
            return b""
        if self._awaited:
            self._awaited = False
            await self._source.proceed()
        self.waiting = True
        try:
            piece = self._source.read_nowait()  # most bodies arrive with the headers, and need no timeout
            if not piece:
                async with asyncio.timeout(BODY_IDLE_S_MAX):
                    piece = await self._source.read()
        except TimeoutError:
            self.broken = IncompleteBody(
                f"timed out reading the request body: no data received for {BODY_IDLE_S_MAX:g} s"
            )
            raise self.broken from None
        except (OSError, IncompleteBody) as error:
            self.broken = IncompleteBody(
                f"the request body was cut off after {self.read_bytes} bytes: {error or 'connection lost'}"
            )
            raise self.broken from None
        finally:
            self.waiting = False
        self._add_piece(piece)
        return piece

    def _add_piece(self, piece: bytes) -> None:
        if not piece:
            self._ended = True
            return
        self.read_bytes += len(piece)
        if self.size is not None and self.read_bytes >= self.size:
            self._ended = True
        if self.replayable:
            if self._wants_all or self._has_room():
                self._kept.append(piece)
                self._kept_bytes += len(piece)
                Body.kept_by_all.bytes += len(piece)
            else:
                # Too long to buffer, so stream the rest. A running iterator keeps its own reference to the pieces.
                self.replayable = False
                self._kept = []

    async def __aiter__(self) -> AsyncIterator[bytes]:
        if not self.replayable:
            raise IncompleteBody(
                "cannot resend the request body: it was already forwarded once and was too large to buffer"
            )
        if self._lock is None:
            self._lock = asyncio.Lock()
        kept = self._kept
        position = 0
        while True:
            if position < len(kept):
                piece = kept[position]
                position += 1
            else:
                # One reader at a time, as an attempt that is being cancelled may still be reading.
                async with self._lock:
                    if position < len(kept):
                        continue
                    if self._ended:
                        return
                    piece = await self.pull()
                    if not piece:
                        return
                    if self.replayable:
                        position += 1
            self.given_bytes += len(piece)
            yield piece
