"""Length-prefixed frames on a stream: a 4-byte big-endian length, then the payload. Oversized frames are not read."""

import asyncio
import struct
from collections.abc import Callable
from typing import Final, cast

from raftfs.common.net.buffers import new_buffer
from raftfs.common.net.transports import close_once

LENGTH: Final = struct.Struct(">I")
SHORT_BYTES: Final = 64 * 1024


class Connection(asyncio.BufferedProtocol):
    """A connection that carries frames. ``on_frame`` receives each payload and may keep it. ``on_lost`` is called once,
    after the connection has ended. A long frame is received into its own buffer, because copying a chunk costs as much
    as hashing it.

    ``frame_bytes_max`` may be raised once the peer is authenticated. A longer frame, or an exception in ``on_frame``,
    closes the connection.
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
        self._short_buffer = memoryview(bytearray(SHORT_BYTES))  # for short frames, and the start of a long one
        self._long_frame: memoryview | None = None  # the buffer of the long frame that is arriving
        self._filled_bytes = 0  # of the long frame's buffer if there is one, else of the short buffer
        self._transport: asyncio.Transport | None = None
        # Short frames, which are written together at the end of this event loop iteration.
        self._batch: list[bytes | bytearray | memoryview] = []
        self._writable = asyncio.Event()  # cleared while the transport's write buffer is full
        self._writable.set()
        self.closed = False
        self.error: Exception | None = None
        """The network error that ended the connection, if any."""

    def __repr__(self) -> str:
        return f"<Connection, {'closed' if self.closed else 'open'}, {self._filled_bytes} bytes of a frame>"

    # --- called by asyncio --------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports are only duck-typed
        if self._on_made is not None:
            self._on_made(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        if self._long_frame is not None:
            return self._long_frame[self._filled_bytes :]
        return self._short_buffer[self._filled_bytes :]

    def buffer_updated(self, nbytes: int) -> None:
        self._filled_bytes += nbytes
        if self._long_frame is None:
            self._parse_buffered_frames()
        elif self._filled_bytes == len(self._long_frame):
            frame, self._long_frame, self._filled_bytes = self._long_frame, None, 0
            self._deliver_frame(frame)

    def _parse_buffered_frames(self) -> None:
        """Deliver all complete frames in the shared receive buffer. Move an incomplete long one to its own buffer."""
        start, end = 0, self._filled_bytes
        while end - start >= LENGTH.size and not self.closed:
            (length,) = LENGTH.unpack_from(self._short_buffer, start)
            body = start + LENGTH.size
            if length > self.frame_bytes_max:
                if (after := self._parse_record(length, body, end)) is None:
                    return
                start = after
                continue
            if length > end - body:
                if LENGTH.size + length > SHORT_BYTES:
                    self._long_frame, self._filled_bytes = new_buffer(length), end - body
                    self._long_frame[: end - body] = self._short_buffer[body:end]
                    return
                break
            start = body + length
            self._deliver_frame(memoryview(bytes(self._short_buffer[body:start])))
        self._filled_bytes = end - start
        if start:
            self._short_buffer[: end - start] = bytes(self._short_buffer[start:end])

    def _parse_record(self, header: int, start: int, end: int) -> int | None:
        """Handle a four-byte ``header`` that is not a valid frame length; subclasses override this. The bytes after it
        are ``_short_buffer[start:end]``. Return the offset of the next frame, or None to stop parsing."""
        self.close()
        return None

    def _deliver_frame(self, frame: memoryview) -> None:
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
        if not self._batch:
            asyncio.get_running_loop().call_soon(self._flush_batched_frames)
        self._batch += (LENGTH.pack(length), *parts)
        if length > 2 * SHORT_BYTES:  # a larger batch would cost memory, and save little
            self._flush_batched_frames()

    def send_immediately(self, frame: bytes) -> None:
        """Like ``send``, but without waiting for the end of the current event loop iteration."""
        if self.closed:
            return
        self._flush_batched_frames()
        if len(frame) <= SHORT_BYTES:
            self._write(LENGTH.pack(len(frame)) + frame)
        else:
            self._write(LENGTH.pack(len(frame)))
            self._write(frame)

    def _flush_batched_frames(self) -> None:
        batch, self._batch = self._batch, []
        if batch:
            self._write(b"".join(batch))

    def _write(self, data: bytes | bytearray | memoryview) -> None:
        """Write unless the transport is closing; ``connection_lost`` may not have been called yet."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    @property
    def is_writable(self) -> bool:
        return self._writable.is_set()

    async def wait_writable(self) -> None:
        """Wait until the write buffer has drained or the connection is closed."""
        await self._writable.wait()

    def get_extra_info(self, name: str) -> object:
        return None if self._transport is None else self._transport.get_extra_info(name)

    def pause_reading(self) -> None:
        if self._transport is not None and not self.closed:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        if self._transport is not None and not self.closed:
            self._transport.resume_reading()

    def close(self) -> None:
        """Send the queued frames, then close."""
        self._flush_batched_frames()
        self.closed = True
        if self._transport is not None:
            close_once(self._transport)

    def abort(self) -> None:
        """Close immediately, discarding unsent data."""
        self.closed = True
        if self._transport is not None:
            self._transport.abort()


class PendingAnswers[ResponseT]:
    """The outstanding requests of one connection, keyed by request number, because responses arrive in any order."""

    def __init__(self) -> None:
        self._last_number = 0
        self._futures: dict[int, asyncio.Future[ResponseT]] = {}

    def __bool__(self) -> bool:
        return bool(self._futures)

    def register(self) -> tuple[int, asyncio.Future[ResponseT]]:
        """Return a new request number and a future for its response. The caller must always call ``unregister``."""
        self._last_number += 1
        future = self._futures[self._last_number] = asyncio.get_running_loop().create_future()
        return self._last_number, future

    def unregister(self, number: int) -> None:
        future = self._futures.pop(number)
        if future.done() and not future.cancelled():
            future.exception()  # mark the exception as retrieved, in case the request was cancelled meanwhile

    def resolve(self, number: int, result: ResponseT | Exception) -> None:
        """Complete a request with a response or an exception. Do nothing if the request is no longer pending."""
        future = self._futures.get(number)
        if future is not None:
            resolve_future(future, result)

    def fail_all(self, error: type[Exception], detail: str) -> None:
        for number in self._futures:
            self.resolve(number, error(detail))


def resolve_future[ResponseT](future: asyncio.Future[ResponseT], result: ResponseT | Exception) -> None:
    if future.done():
        return
    if isinstance(result, Exception):
        future.set_exception(result)
        future.exception()  # mark it as retrieved, because the request may have been abandoned
    else:
        future.set_result(result)
