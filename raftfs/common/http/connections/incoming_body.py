"""Receives a request body while the request is being handled."""

import asyncio
from collections import deque
from contextlib import suppress
from typing import Final

from raftfs.common.http.chunked_body import FRAMING_BYTES_MAX, ChunkedDecoder
from raftfs.common.http.connections.half_closed import has_stopped_sending
from raftfs.common.http.connections.socket_reader import SocketReader
from raftfs.common.http.http11 import CONTINUE_RESPONSE
from raftfs.errors import IncompleteBody
from raftfs.limits import BODY_READ_AHEAD_BYTES_MAX, LINGER_S_MAX, PLAIN_BODY_BYTES_MAX, TRICKLE_PIECE_BYTES

TRICKLE_PIECES_MIN: Final = 16  # consecutive short pieces after which a body is passed on in larger ones
TRICKLE_DELAY_S_MAX: Final = 1.0  # and the longest delay that it causes
BODY_READ_AHEAD_PIECES_MAX: Final = 64

_LONG_PIECE_BYTES: Final = 128 * 1024  # suggests that more bytes are waiting in the socket


class IncomingBody:
    """A ``BodySource`` that passes on the pieces as they were received, without copying them.

    It reads ahead no further than the handler has already read, so a request that waits for its turn holds little
    memory. The packets of a body that trickles in are joined, because each piece costs CPU time on every server that
    it passes. While a long body of known length arrives quickly and without TLS, a ``SocketReader`` replaces the
    transport.

    ``framing``: the body's length, or the decoder of a chunked body, which may already hold its start.

    ``has_waited``: the request was queued. If its client has given up meanwhile, the kernel still delivers the body,
    and only then the end of the connection. Such a body fails before it ends.
    """

    def __init__(
        self, transport: asyncio.Transport, framing: int | ChunkedDecoder, *, has_waited: bool = False
    ) -> None:
        self._transport = transport
        self.size = framing if isinstance(framing, int) else None
        self._decoder = None if isinstance(framing, int) else framing
        self._missing_bytes = self.size or 0  # of a body of known length
        self._has_waited = has_waited
        self.is_withheld = False  # the client still waits for "100 Continue"
        self._socket = SocketReader(transport)
        self._reads_socket = False  # implies that the transport is paused
        self._pieces = deque[bytes]()
        self._queued_bytes = self._read_bytes = 0
        self._short_pieces = 0  # consecutive ones
        self._changed = asyncio.Event()
        self._is_paused = self._is_discarding = self._is_cut_off = False

    @property
    def _has_ended(self) -> bool:
        return not self._missing_bytes if self._decoder is None else self._decoder.is_complete

    @property
    def framing_error(self) -> str | None:
        return None if self._decoder is None else self._decoder.error

    def feed(self, data: bytes) -> bytes:
        """Take received bytes, and return those that follow the body."""
        if self._decoder is not None:
            return self._feed_chunked(self._decoder, data)
        piece = data[: self._missing_bytes]
        self._missing_bytes -= len(piece)
        self._accept(piece)
        return data[len(piece) :]

    def _feed_chunked(self, decoder: ChunkedDecoder, data: bytes) -> bytes:
        framing_before = decoder.framing_bytes
        rest = decoder.feed(data)
        self._accept(decoder.take())
        if decoder.framing_bytes - framing_before > FRAMING_BYTES_MAX and not self._has_ended:
            # Tiny chunks are slow to decode, and uvloop would read megabytes of them before it serves anyone else.
            self._set_paused(True)
            asyncio.get_running_loop().call_soon(self._resume_if_drained)
        return rest

    def _accept(self, piece: bytes) -> None:
        if piece or self._has_ended:
            self.is_withheld = False
        if piece and not self._is_discarding:
            self._short_pieces = self._short_pieces + 1 if len(piece) < TRICKLE_PIECE_BYTES else 0
            is_trickling = self._short_pieces > TRICKLE_PIECES_MIN
            if is_trickling and not self._pieces:
                asyncio.get_running_loop().call_later(TRICKLE_DELAY_S_MAX, self._changed.set)
            self._enqueue(piece, may_join=is_trickling)
            if is_trickling and not self._has_ended and self._queued_bytes < TRICKLE_PIECE_BYTES:
                return
        self._changed.set()

    def _enqueue(self, piece: bytes, *, may_join: bool) -> None:
        if may_join and self._pieces and len(self._pieces[-1]) < TRICKLE_PIECE_BYTES:
            self._pieces[-1] += piece
        else:
            self._pieces.append(piece)
        self._queued_bytes += len(piece)
        ahead_bytes_max = min(max(self._read_bytes, PLAIN_BODY_BYTES_MAX), BODY_READ_AHEAD_BYTES_MAX)
        is_full = self._queued_bytes >= ahead_bytes_max or len(self._pieces) >= BODY_READ_AHEAD_PIECES_MAX
        self._reads_socket = self._should_read_socket_after(piece)
        self._set_paused(self._reads_socket or (is_full and not self._has_ended))

    def _should_read_socket_after(self, piece: bytes) -> bool:
        if not self._missing_bytes or self._read_bytes < BODY_READ_AHEAD_BYTES_MAX or len(piece) < _LONG_PIECE_BYTES:
            return False
        return self._transport.get_extra_info("sslcontext") is None

    async def _read_socket(self) -> None:
        """Take the bytes that have arrived. If there are none, let the transport wait for more."""
        self._socket.adapt_piece_size()
        await asyncio.sleep(0)  # yield to other tasks, however fast the client is
        if not self._reads_socket:  # the response has been sent meanwhile
            return
        if piece := self._socket.read(self._missing_bytes):
            self.feed(piece)
        else:
            self._resume_transport()

    def _resume_transport(self) -> None:
        self._reads_socket = False
        self._set_paused(False)

    def cut_off(self) -> None:
        """Record that the client will send nothing more."""
        self._is_cut_off = True
        self._socket.close()
        self._changed.set()

    def end_if_withheld(self) -> None:
        if self.is_withheld:
            self.cut_off()

    async def send_continue(self) -> None:
        if not self._transport.is_closing() and not self._is_discarding:
            self.is_withheld = False
            self._transport.write(CONTINUE_RESPONSE)

    def read_nowait(self) -> bytes:
        if not self._pieces:
            return b""
        self._raise_if_abandoned()
        piece = self._pieces.popleft()
        self._queued_bytes -= len(piece)
        self._read_bytes += len(piece)
        self._socket.record_delivery(len(piece), is_last=self._has_ended)
        self._resume_if_drained()
        return piece

    def _resume_if_drained(self) -> None:
        if not self._pieces and not self._reads_socket:
            self._set_paused(False)

    def _raise_if_abandoned(self) -> None:
        if self._has_waited and self._has_ended and has_stopped_sending(self._transport):
            raise IncompleteBody("the client closed the connection while its request was queued")

    async def read(self) -> bytes:
        """Return the next piece of the body, or empty bytes at its end. Raises IncompleteBody."""
        if self._reads_socket and not self._pieces:
            await self._read_socket()
        await self._wait_for_piece_or_end()
        if self._is_discarding:
            raise IncompleteBody("the response has already been sent")
        if self._decoder is not None:
            self._raise_if_abandoned()  # the end may arrive after the last piece
        return self.read_nowait()

    async def try_discard_rest(self) -> bool:
        """Read briefly after the response, so that a TCP reset does not discard it. Return True if the body ended."""
        self._is_discarding = True
        self._pieces.clear()
        self._socket.close()
        self._resume_transport()
        if not self._has_ended:
            with suppress(TimeoutError, IncompleteBody):
                async with asyncio.timeout(LINGER_S_MAX):
                    await self._wait_for_piece_or_end()
        return self._has_ended

    async def _wait_for_piece_or_end(self) -> None:
        while not self._has_ended and not self._pieces:
            if self.framing_error is not None:
                raise IncompleteBody(self.framing_error)
            if self._is_cut_off:
                raise IncompleteBody("the client closed the connection")
            self._changed.clear()
            await self._changed.wait()

    def _set_paused(self, is_paused: bool) -> None:
        if is_paused != self._is_paused and not self._transport.is_closing():
            self._is_paused = is_paused
            (self._transport.pause_reading if is_paused else self._transport.resume_reading)()
