"""The body of a request: it is received from the client once, and can be read several times while the request is
handled.

Up to BUFFERED_BODY_BYTES_MAX are kept in memory, so that the request can be sent to another node after an error. A
longer body is a stream that can be read once, with backpressure from its reader.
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
    """A number of bytes. As an attribute of a class it would make Python look up the others anew after each change."""

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0


class Body:
    """The bytes of one body. Iterating over it yields all bytes from the first; a second time only while
    :attr:`replayable`. Reading raises IncompleteBody when the client stops or breaks off.

    ``size``: the announced length in bytes, None for a chunked body. ``source``: the connection that brings the body,
    None if ``data`` is all of it. ``awaited``: the client waits for "100 Continue" before it sends the body.
    """

    kept_by_all: ClassVar[Total] = Total()
    """The bytes that all requests of this process keep in memory, whose number is limited."""

    __slots__ = ("_awaited", "_ended", "_kept", "_kept_bytes", "_lock", "_source", "_wants_all", "broken",
                 "given_bytes", "read_bytes", "replayable", "size", "waiting")  # fmt: skip

    def __init__(
        self, size: int | None, source: AiohttpResponseWriter | None = None, *, data: bytes = b"", awaited: bool = False
    ) -> None:
        self.size = size
        self._source, self._awaited = source, awaited
        self._kept: list[bytes] = []  # the first bytes of the body, in pieces: all that were read, while ``replayable``
        self._kept_bytes = 0
        self._wants_all = False  # ``read_all`` wants the whole body, so every piece is kept
        self._ended = size == 0
        self._lock: asyncio.Lock | None = None
        self.replayable = True  # all bytes that were read are still kept
        self.read_bytes = 0  # received from the client so far
        self.given_bytes = 0  # given to readers so far, over all attempts; it grows as long as there is progress
        self.waiting = False  # a reader is waiting for the client now
        self.broken: IncompleteBody | None = None  # the error with which the client broke off
        if data:
            self._kept.append(data)
            self.read_bytes = self._kept_bytes = len(data)
            Body.kept_by_all.bytes += len(data)
            self._ended = True

    def __repr__(self) -> str:
        return f"<Body, {self.read_bytes} of {self.size} bytes read>"

    @property
    def complete(self) -> bool:
        """True if every byte has been read from the client, so that a reader need not wait."""
        return self._ended

    async def buffer(self) -> bytes | None:
        """Read up to BUFFERED_BODY_BYTES_MAX, or less if other requests keep too much. Returns the body if that was all
        of it; otherwise None, and the bytes that were read are kept as the beginning of the stream."""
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
        """Return the whole body if it is in memory in one piece, otherwise an iterator over all bytes."""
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
        """Return the bytes that are kept, which are all that were read, and forget them. From now on, the caller keeps
        what it needs, and reads on with ``pull``."""
        kept = self._kept
        self.release()
        return kept

    def _has_room(self) -> bool:
        """Return True if more bytes may be kept. A few may always be, as small writes are the ones most worth
        repeating."""
        if self._kept_bytes > BUFFERED_BODY_BYTES_MAX:
            return False
        return self._kept_bytes < INLINE_BYTES_MAX or Body.kept_by_all.bytes < BUFFERED_BODIES_BYTES_MAX

    def release(self) -> None:
        """Forget the kept bytes, as the request has ended."""
        Body.kept_by_all.bytes -= self._kept_bytes
        self._kept_bytes, self._kept, self.replayable = 0, [], False

    async def pull(self) -> bytes:
        """Return the next piece from the client; empty at the end. A cancelled call loses no bytes."""
        if self._source is None:
            return b""
        if self._awaited:
            self._awaited = False
            await self._source.proceed()
        self.waiting = True
        try:
            piece = self._source.read_nowait()  # most bodies come with the headers, and need no timeout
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
                # Too long to keep: the rest is only passed on. A running iterator still has the pieces that it needs.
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
