"""Frames on a stream: each has four bytes of length (big-endian), then that many bytes. A frame over the limit is not
read."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable
from typing import Final, Generic, TypeVar, cast

from raftfs.net.buffers import new_buffer

Answer = TypeVar("Answer")
LENGTH: Final = struct.Struct(">I")
SHORT_BYTES: Final = 64 * 1024


class Connection(asyncio.BufferedProtocol):
    """A connection that carries frames. ``on_frame`` gets the bytes of each frame, and may keep them. ``on_lost`` is
    called once, when the connection has ended. A long frame is received into a buffer of its own, as a copy of a chunk
    would take as long as its digest.

    ``frame_bytes_max`` may be raised when the other side has been authenticated. A longer frame, or an exception in
    ``on_frame``, closes the connection.
    """

    def __init__(
        self,
        *,
        frame_bytes_max: int,
        on_frame: Callable[[Connection, memoryview], None],
        on_lost: Callable[[Connection], None],
        on_made: Callable[[Connection], None] | None = None,
    ) -> None:
        self.frame_bytes_max = frame_bytes_max
        self.on_frame = on_frame
        self.on_lost = on_lost
        self._on_made = on_made
        self._short = memoryview(bytearray(SHORT_BYTES))  # buffer of short frames, and of the head of a long one
        self._frame: memoryview | None = None  # the buffer of a long frame that is arriving
        self._filled = 0  # bytes in _frame; in _short if there is none
        self._transport: asyncio.Transport | None = None
        # Short frames, which go out together when this turn of the loop is over.
        self._waiting: list[bytes | bytearray | memoryview] = []
        self._writable = asyncio.Event()  # clear while the transport has too many bytes to send
        self._writable.set()
        self.closed = False
        self.error: Exception | None = None
        """the reason for which the connection was lost, if the network gave one"""

    def __repr__(self) -> str:
        return f"<Connection, {'closed' if self.closed else 'open'}, {self._filled} bytes of a frame>"

    # --- called by asyncio --------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's are one by their methods alone
        if self._on_made is not None:
            self._on_made(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        if self._frame is not None:
            return self._frame[self._filled :]
        return self._short[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        self._filled += nbytes
        if self._frame is None:
            self._cut()
        elif self._filled == len(self._frame):
            frame, self._frame, self._filled = self._frame, None, 0
            self._give(frame)

    def _cut(self) -> None:
        """Pass on the complete frames in the short buffer. An incomplete one stays there, or moves to a buffer of its
        own if it is long."""
        start, end = 0, self._filled
        while end - start >= LENGTH.size and not self.closed:
            (length,) = LENGTH.unpack_from(self._short, start)
            body = start + LENGTH.size
            if length > self.frame_bytes_max:
                if (after := self._cut_record(length, body, end)) is None:
                    return
                start = after
                continue
            if length > end - body:
                if LENGTH.size + length > SHORT_BYTES:
                    self._frame, self._filled = new_buffer(length), end - body
                    self._frame[: end - body] = self._short[body:end]
                    return
                break
            start = body + length
            self._give(memoryview(bytes(self._short[body:start])))
        self._filled = end - start
        if start:
            self._short[: end - start] = bytes(self._short[start:end])

    def _cut_record(self, header: int, start: int, end: int) -> int | None:
        """Handle four bytes that are not the length of an acceptable frame; the short buffer has further bytes from
        ``start`` to ``end``. Return where the next frame begins, or None if none of these bytes are left."""
        self.close()
        return None

    def _give(self, frame: memoryview) -> None:
        try:
            self.on_frame(self, frame)
        except BaseException:
            self.close()
            raise

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed = True
        self.error = exc
        self._writable.set()
        self.on_lost(self)

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    # --- for users of the connection ----------------------------------------------------------------------------------

    def send(self, *parts: bytes | bytearray | memoryview) -> None:
        """Queue a frame made of ``parts``, without waiting. Does nothing on a closed connection."""
        if self.closed or self._transport is None:
            return
        length = sum(map(len, parts))
        if length <= SHORT_BYTES:
            if not self._waiting:
                asyncio.get_running_loop().call_soon(self._flush)
            self._waiting += (LENGTH.pack(length), *parts)
            return
        self._flush()
        for part in (LENGTH.pack(length), *parts):
            self._write(part)

    def send_at_once(self, frame: bytes) -> None:
        """Do the same as ``send``, for a frame that must not wait for the end of this turn of the loop."""
        if self.closed:
            return
        self._flush()
        if len(frame) <= SHORT_BYTES:
            self._write(LENGTH.pack(len(frame)) + frame)
        else:
            self._write(LENGTH.pack(len(frame)))
            self._write(frame)

    def _flush(self) -> None:
        waiting, self._waiting = self._waiting, []
        if waiting:
            self._write(b"".join(waiting))

    def _write(self, data: bytes | bytearray | memoryview) -> None:
        """Write unless the connection is lost; ``connection_lost`` may not have been called yet."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    @property
    def is_writable(self) -> bool:
        """True if ``writable`` would not wait."""
        return self._writable.is_set()

    async def writable(self) -> None:
        """Wait until few bytes are queued, or the connection is closed."""
        await self._writable.wait()

    def extra(self, name: str) -> object:
        """Return what asyncio's ``get_extra_info`` does."""
        return None if self._transport is None else self._transport.get_extra_info(name)

    def pause_reading(self) -> None:
        if self._transport is not None and not self.closed:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        if self._transport is not None and not self.closed:
            self._transport.resume_reading()

    def close(self) -> None:
        """Send what is queued, then close."""
        self._flush()
        self.closed = True
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        """Close at once."""
        self.closed = True
        if self._transport is not None:
            self._transport.abort()


class PendingAnswers(Generic[Answer]):
    """The requests of one connection that have no answer yet, by their numbers, as answers come in any order."""

    def __init__(self) -> None:
        self._number = 0  # of the last request
        self._waiting: dict[int, asyncio.Future[Answer]] = {}

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def expect(self) -> tuple[int, asyncio.Future[Answer]]:
        """Return the number for a new request, and a future for its answer. Call ``forget`` in any case."""
        self._number += 1
        answer = self._waiting[self._number] = asyncio.get_running_loop().create_future()
        return self._number, answer

    def forget(self, number: int) -> None:
        """Stop waiting for an answer."""
        answer = self._waiting.pop(number)
        if answer.done() and not answer.cancelled():
            answer.exception()  # mark an exception as seen, if it came while the request was cancelled

    def resolve(self, number: int, answer: Answer | Exception) -> None:
        """Pass an answer to its request, or raise an exception there. Ignore an answer that is not expected any
        more."""
        waiting = self._waiting.get(number)
        if waiting is None or waiting.done():
            return
        if isinstance(answer, Exception):
            waiting.set_exception(answer)
        else:
            waiting.set_result(answer)

    def fail(self, error: type[Exception], detail: str) -> None:
        """Raise an error for all requests, as the connection is lost."""
        for number in self._waiting:
            self.resolve(number, error(detail))
