"""The server side of an HTTP connection. It serves *simple* requests: conventionally formatted, with a length
or a chunked body.

Every connection starts here. An unusual or malformed request, or one whose head is slow, is passed to
``aiohttp_server`` with all bytes received so far, and the connection comes back after the response.
"""

import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing, nullcontext, suppress
from functools import partial
from typing import Final, Protocol, cast

from multidict import istr

from raftfs.common.contexts import fresh_context
from raftfs.common.http import chunked_body
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.body import RequestBody
from raftfs.common.http.body_collector import BodyCollector
from raftfs.common.http.chunked_body import ChunkedDecoder
from raftfs.common.http.connections import early_rejection
from raftfs.common.http.connections.aiohttp_server import AiohttpHandler, AiohttpServer
from raftfs.common.http.connections.body_discarder import BodyDiscarder
from raftfs.common.http.connections.excess_connections import ExcessConnections
from raftfs.common.http.connections.half_closed import READ_METHODS, has_stopped_sending, wrap_with_disconnect_probe
from raftfs.common.http.connections.incoming_body import IncomingBody
from raftfs.common.http.connections.interfaces import RequestServer
from raftfs.common.http.connections.multiplexed_connection import MultiplexedHandler
from raftfs.common.http.connections.send_pace import SendPace
from raftfs.common.http.connections.short_read import ShortRead, switch_protocol
from raftfs.common.http.connections.zero_copy import ZeroCopySender
from raftfs.common.http.dispatcher import iter_response_slices, slow_client_error, split_into_slices
from raftfs.common.http.fast_path import FastPathCall
from raftfs.common.http.http11 import (
    CONTINUE_RESPONSE,
    RequestHead,
    encode_response_head,
    parse_request_head,
    unparsed_request_bytes,
)
from raftfs.common.http.request import ConnectionPeer, Request
from raftfs.common.http.response import Response
from raftfs.common.net.client_pace import ClientPace
from raftfs.common.net.file_parts import LocalPart, SocketPart
from raftfs.common.net.spool import Spool
from raftfs.common.net.transports import close_once
from raftfs.common.protocol import multiplexing_protocol
from raftfs.errors import InvalidRequest, Overloaded, Unavailable
from raftfs.limits import (
    PLAIN_BODY_BYTES_MAX,
    PLAIN_HEAD_BYTES_MAX,
    PLAIN_WAIT_S_MAX,
    RESPONSE_IDLE_S_MAX,
    WRITE_SLICE_BYTES,
)

_EXPECT: Final = istr("Expect")
_FIRST_WRITE_BYTES_MAX: Final = PLAIN_HEAD_BYTES_MAX + WRITE_SLICE_BYTES  # a head and one slice of the body
_TLS_READ_AHEAD_BYTES: Final = 512 * 1024  # what a paused TLS transport still receives


def _end_of(head: RequestHead) -> int:
    """Return the offset at which a request ends. If that is unknown, it may be the end of the connection."""
    return sys.maxsize if head.body_end is None else head.body_end


class ConnectionAcceptor(RequestServer, Protocol):
    aiohttp_server: AiohttpServer
    excess_connections: ExcessConnections
    is_closing: bool

    def try_register(self, connection: HttpConnection) -> bool: ...

    def release(self, connection: HttpConnection) -> None: ...


class HttpConnection(asyncio.Protocol):
    """The server side of one client connection. It parses simple requests and sends their responses."""

    can_stream = True

    def __init__(self, server: ConnectionAcceptor) -> None:
        self.server = server
        self._transport: asyncio.Transport | None = None
        self.peer = ConnectionPeer()
        self._buffer = b""  # received bytes that belong to no request yet
        self._head: RequestHead | None = None  # head of a request whose body is incomplete
        self._ticket: Ticket | None = None  # of the next request, until it is dispatched
        self._queued_head: RequestHead | None = None  # of that request, while it waits for admission
        self._was_upload_queued = False  # then the next request will probably be one that has to wait, too
        self._collector: BodyCollector | None = None  # the bytes after ``_buffer``, if that body is a medium one
        self._decoder: ChunkedDecoder | None = None  # holds that body instead of both, if it is chunked
        self._chunked_bytes_max = 0  # that ``_decoder`` may hold
        self._incoming: IncomingBody | None = None  # the streamed body of the current request
        self._discarder: BodyDiscarder | None = None  # of the body of a request that was not admitted
        self._wait_timer: asyncio.TimerHandle | None = None  # ends the wait for the rest of a small request
        self._task: asyncio.Task[None] | None = None  # handles the current request on the slow path
        self._is_cancellable = False  # ``_task`` handles a read whose response has not started
        self._call: FastPathCall | None = None  # the current request, while it is on the fast path
        self._is_head = self._half_closed = self._should_close = False
        self._writable: asyncio.Future[None] | None = None  # set while the transport's write buffer is full
        self._aiohttp_handler: AiohttpHandler | None = None  # set while aiohttp owns the connection
        self._multiplexed: MultiplexedHandler | None = None  # set after an upgrade to multiplexing
        self.idle_since_s = time.monotonic()  # when the last response ended

    def __repr__(self) -> str:
        state = "closed" if self._transport is None else "idle" if self.is_idle else "busy"
        return f"<HttpConnection from {self.peer.address!r}, {state}>"

    @property
    def is_idle(self) -> bool:
        """True if no complete request head is pending and no response is being sent."""
        if self._multiplexed is not None:
            return self._multiplexed.is_idle
        if self._aiohttp_handler is not None:
            return self._aiohttp_handler.is_idle
        return (
            not self._is_handling_request
            and self._discarder is None
            and self._transport is not None
            and not self._transport.get_write_buffer_size()
        )

    @property
    def _is_handling_request(self) -> bool:
        return self._task is not None or self._call is not None or self._queued_head is not None

    def abort(self) -> None:
        if self._aiohttp_handler is not None:
            self._aiohttp_handler.abort()
        elif self._transport is not None:
            self._transport.abort()

    def evict(self) -> None:
        """Give up an idle connection for another one. A request that is already on its way gets a rejection."""
        if self._transport is None or self._aiohttp_handler is not None or self._multiplexed is not None:
            self.abort()
            return
        transport = self._transport
        if transport.is_closing():
            transport.abort()
            return
        if isinstance(transport.get_protocol(), ShortRead):
            switch_protocol(transport, self)
        self.connection_lost(None)
        self.server.excess_connections.reject(transport)

    def close(self) -> None:
        """Close an idle connection."""
        if self._multiplexed is not None:
            return  # the remote server closes multiplexed connections
        if self._aiohttp_handler is not None:
            self._aiohttp_handler.force_close()
        elif self._transport is not None:
            close_once(self._transport)

    async def shutdown(self, grace_s: float) -> None:
        """Stop accepting requests, and abort a response that takes longer than ``grace_s``."""
        if self._multiplexed is not None:
            await self._multiplexed.shutdown(grace_s)
        if self._multiplexed is not None or self._aiohttp_handler is not None or self._transport is None:
            return
        if self._call is not None:
            self._call.fall_back_to_slow_path()
        if self._task is None:
            close_once(self._transport)
            return
        if not (await asyncio.wait((self._task,), timeout=grace_s))[0]:
            self._task.cancel()
            await asyncio.wait((self._task,))
            self.abort()

    def reclaim_from_aiohttp(self) -> None:
        assert self._transport is not None
        self._aiohttp_handler, self.idle_since_s = None, time.monotonic()
        self._release_ticket()
        self._transport.set_protocol(self)
        self._transport.resume_reading()
        if self.server.is_closing:
            close_once(self._transport)

    # --- asyncio protocol ----------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have the methods, but not the base class
        self._transport = cast(asyncio.Transport, transport)
        if not self.server.try_register(self):
            self.server.excess_connections.reject(self._transport)
            return
        address = _ip_address(transport.get_extra_info("peername"))
        server_address = _ip_address(transport.get_extra_info("sockname"))
        # Zero-copy is impossible with TLS, because this process has to encrypt the bytes.
        zero_copy = sys.platform == "linux" and transport.get_extra_info("sslcontext") is None
        self.peer = ConnectionPeer(address, transport.get_extra_info("peercert"), zero_copy, server_address)
        if self.server.admission.are_uploads_queued:
            self._shorten_next_read()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._clear_partial_request()
        self._release_ticket()
        if self._discarder is not None:
            self._discarder.close()
        if self._incoming is not None:
            self._incoming.cut_off()
        self.resume_writing()
        self.server.release(self)
        if self._is_cancellable and self._task is not None:
            self._task.get_loop().call_soon(self._task.cancel)  # after its first step, so that its cleanup runs

    def data_received(self, data: bytes) -> None:
        if self._discarder is not None:
            self._discard(self._discarder, data)
            return
        if self._incoming is not None:
            data = self._incoming.feed(data)
        if self._should_close or not data:
            return
        if self._collector is None or self._decoder is not None:
            self._buffer = self._buffer + data if self._buffer else data
        else:
            self._collector.add(data)
            if self._collector.missing_bytes > 0:
                return
            self._buffer = self._collector.join_to(self._buffer)
        if not self._is_handling_request:
            self._start_next_request()
        elif len(self._buffer) > PLAIN_HEAD_BYTES_MAX + PLAIN_BODY_BYTES_MAX and self._transport is not None:
            self._transport.pause_reading()

    def eof_received(self) -> bool | None:
        """Handle a half-close: the client sends no more data, but may still be waiting for a response."""
        self._half_closed = True
        if self._queued_head is not None:
            self._on_admission_decided(False)
            return self._transport is not None and self._transport.get_extra_info("sslcontext") is None
        if self._incoming is not None:
            self._incoming.cut_off()
        elif self._head is not None:
            self._start_next_request()
        if self._is_handling_request:
            self._probe_half_closed_client()
            return self._transport is not None and self._transport.get_extra_info("sslcontext") is None
        return self._pass_to_aiohttp(None).eof_received() if self._buffer else None

    def _probe_half_closed_client(self) -> None:
        """If the client has half-closed after a read request, start probing whether it has disconnected entirely."""
        if self._is_cancellable and self._half_closed and not self._buffer and self._transport is not None:
            self._transport = wrap_with_disconnect_probe(self._transport)

    def pause_writing(self) -> None:
        self._writable = asyncio.get_running_loop().create_future()

    def resume_writing(self) -> None:
        writable, self._writable = self._writable, None
        if writable is not None and not writable.done():
            writable.set_result(None)

    # --- admission -----------------------------------------------------------------------------------------------

    def _try_admit(self, head: RequestHead) -> bool:
        """Return True if the request may start now. Otherwise queue it, and leave the rest of its body unread."""
        assert self._transport is not None
        size = chunked_body.announced_size(head) if head.body_end is None else head.body_end - head.body_start
        ticket = self._ticket = self.server.admission.issue(head.method, head.target, head.headers, size)
        if ticket is None or ticket.is_admitted:
            return True
        self._clear_partial_request()
        self._queued_head = head
        self._was_upload_queued = (size or 0) > PLAIN_BODY_BYTES_MAX
        held_bytes = len(self._buffer)
        missing_bytes = _end_of(head) - held_bytes
        if missing_bytes > 0:
            self._transport.pause_reading()
            if self._transport.get_extra_info("sslcontext") is not None:
                held_bytes += min(missing_bytes, _TLS_READ_AHEAD_BYTES)
        self.server.admission.enqueue(ticket, held_bytes, self._on_admission_decided)
        return False

    def _on_admission_decided(self, is_admitted: bool) -> None:
        head, self._queued_head = self._queued_head, None
        assert head is not None
        assert self._transport is not None
        if self._transport.is_closing():
            self._release_ticket()
            return
        self._transport.resume_reading()
        if is_admitted and not self._has_client_left():
            self._start_admitted_request(head)
        else:
            self._reject(head)

    @property
    def _has_waited(self) -> bool:
        return self._ticket is not None and self._ticket.waited_s is not None

    def _has_client_left(self) -> bool:
        """A client that has only stopped sending looks the same. It still gets the rejection, and can retry."""
        return self._half_closed or self._transport is None or has_stopped_sending(self._transport)

    def _reject(self, head: RequestHead) -> None:
        """Respond that the server is overloaded. Discard the body, because many clients read nothing before they have
        sent all of it."""
        assert self._transport is not None
        self._release_ticket()
        self._is_cancellable = False
        end = _end_of(head)
        missing_bytes = end - len(self._buffer)
        self._buffer = self._buffer[end:]
        requests_body = early_rejection.client_expects_continue(head.headers)
        may_omit_body = missing_bytes > 0 and _EXPECT in head.headers and not requests_body
        self._should_close = not head.is_simple or may_omit_body
        response = self.server.admission.encoded_rejection(head.method, close=self._should_close)
        if requests_body:
            response = CONTINUE_RESPONSE + response
        if missing_bytes > 0 and not self._half_closed:
            self._discarder = BodyDiscarder(self._transport, missing_bytes, partial(close_once, self._transport))
            self._transport.write(response)
            self._discard(self._discarder, b"")
        else:
            self.write_response(Overloaded.status, response)

    def _discard(self, discarder: BodyDiscarder, data: bytes) -> None:
        self._buffer = discarder.feed(data)
        if not discarder.missing_bytes:
            discarder.close()
            self._discarder = None
            self.write_response(Overloaded.status, b"")  # it has been sent; this continues with the next request

    def _shorten_next_read(self) -> None:
        transport = self._transport
        if transport is None or transport.is_closing() or transport.get_extra_info("sslcontext") is not None:
            return
        if transport.get_protocol() is self and self.is_idle and not self._buffer:
            switch_protocol(transport, ShortRead(transport, self))

    def take_ticket(self) -> Ticket | None:
        ticket, self._ticket = self._ticket, None
        return ticket

    def _release_ticket(self) -> None:
        self._queued_head = None
        if (ticket := self.take_ticket()) is not None:
            ticket.release()

    # --- requests ------------------------------------------------------------------------------------------------

    def _start_next_request(self) -> None:
        """Dispatch the next buffered request, or wait until it is complete."""
        data, head = self._buffer, self._head or parse_request_head(self._buffer)
        if head is None:
            if b"\r\n\r\n" in data or len(data) > PLAIN_HEAD_BYTES_MAX:
                self._pass_to_aiohttp(unparsed_request_bytes(data))
            else:
                self._schedule_aiohttp_fallback()
        elif (
            head.target == multiplexing_protocol.UPGRADE_TARGET
            and head.headers.get("Upgrade") == multiplexing_protocol.PROTOCOL
        ):
            self._upgrade_to_multiplexed()
        elif self._head is not None or self._try_admit(head):
            self._start_admitted_request(head)

    def _start_admitted_request(self, head: RequestHead) -> None:
        data = self._buffer
        if self._decoder is not None:
            self._collect_chunked_body(head, self._decoder)
        elif head.body_end is None and chunked_body.is_chunked_write(head):
            self._receive_chunked_body(head)
        elif not head.is_simple or head.body_end is None:
            self._pass_to_aiohttp(head.body_end)
        elif len(data) < head.body_end or head.body_end - head.body_start > PLAIN_BODY_BYTES_MAX:
            self._receive_body(head, head.body_end - head.body_start)
        else:
            self._start_complete_request(head, data[head.body_start : head.body_end], head.body_end)

    def _start_complete_request(self, head: RequestHead, data: bytes, end: int) -> None:
        """Dispatch a request with the body ``data``. It occupies the buffer up to the offset ``end``."""
        was_incomplete = self._head is not None
        self._clear_partial_request()
        if was_incomplete and self._has_waited and self._has_client_left():
            self._reject(head)  # the end of the connection could not arrive before the body
            return
        self._buffer, self._is_head = self._buffer[end:], head.method == "HEAD"
        body = RequestBody(len(data), data=data)
        request = self.server.create_request(
            head.method, head.target, head.headers, body, self.peer, self.take_ticket()
        )
        # A client that is not reading its responses takes the slow path, which applies backpressure.
        self._call = self.server.try_fast_path(request, self) if self._writable is None else None
        if self._call is None:
            self.run_on_slow_path(request)

    def _receive_chunked_body(self, head: RequestHead) -> None:
        """Like ``_receive_body``. A body that announces no size counts as large."""
        self._clear_partial_request()
        self._buffer = self._buffer[head.body_start :]
        head = head._replace(body_start=0)
        decoder = ChunkedDecoder()
        size = chunked_body.announced_size(head)
        small_bytes_max = PLAIN_BODY_BYTES_MAX - chunked_body.FRAMING_BYTES_MAX
        if size is not None and (size <= small_bytes_max or self._try_collect_body(head, size)):
            self._chunked_bytes_max = max(size, small_bytes_max) + chunked_body.FRAMING_BYTES_MAX
            self._decoder = decoder
            self._collect_chunked_body(head, decoder)
        else:
            self._start_streamed_request(head, decoder, _EXPECT in head.headers)

    def _collect_chunked_body(self, head: RequestHead, decoder: ChunkedDecoder) -> None:
        is_new = self._head is None
        self._buffer = decoder.feed(self._buffer)
        fits = decoder.data_bytes <= self._chunked_bytes_max and decoder.framing_bytes <= chunked_body.FRAMING_BYTES_MAX
        if fits and decoder.is_complete:
            self._start_complete_request(head, decoder.take(), 0)
        elif not fits or decoder.error is not None or self._half_closed:
            self._start_streamed_request(head, decoder, is_new and _EXPECT in head.headers)
        elif is_new:
            self._wait_for_body(head, decoder)

    def _receive_body(self, head: RequestHead, size: int) -> None:
        """Stream a large body. Wait briefly for any other, because the fast path needs a complete request."""
        is_new = self._head is None
        if is_new:
            self._clear_partial_request()
        end = head.body_start + size
        if head.method in READ_METHODS:
            self._pass_to_aiohttp(end)
        elif self._half_closed or (is_new and size > PLAIN_BODY_BYTES_MAX and not self._try_collect_body(head, size)):
            self._start_streamed_request(head, size, is_new and _EXPECT in head.headers)
        elif len(self._buffer) >= end:
            self._start_complete_request(head, self._buffer[head.body_start : end], end)
        elif is_new:
            self._wait_for_body(head, size)

    def _wait_for_body(self, head: RequestHead, framing: int | ChunkedDecoder) -> None:
        assert self._transport is not None
        if _EXPECT in head.headers:
            self._transport.write(CONTINUE_RESPONSE)
        self._head = head
        loop = asyncio.get_running_loop()
        self._wait_timer = loop.call_later(self._wait_s, self._start_streamed_request, head, framing, False)

    def _try_collect_body(self, head: RequestHead, size: int) -> bool:
        budget = self.server.dispatcher.collection_budget
        if budget.admits(head, size):
            self._collector = BodyCollector(budget, size, missing_bytes=head.body_start + size - len(self._buffer))
        return self._collector is not None

    def _start_streamed_request(self, head: RequestHead, framing: int | ChunkedDecoder, expects_continue: bool) -> None:
        """Dispatch a write without waiting for its body. ``framing`` is the body's length or its decoder."""
        assert self._transport is not None
        self._clear_partial_request()
        incoming = self._incoming = IncomingBody(self._transport, framing, has_waited=self._has_waited)
        incoming.is_withheld = expects_continue and early_rejection.client_expects_continue(head.headers)
        self._buffer, self._is_head, self._is_cancellable = incoming.feed(self._buffer[head.body_start :]), False, False
        if self._half_closed:
            incoming.cut_off()
        body = RequestBody(incoming.size, incoming, expects_continue=expects_continue)
        request = self.server.create_request(
            head.method, head.target, head.headers, body, self.peer, self.take_ticket()
        )

        async def serve() -> None:
            rejection = None
            if incoming.framing_error is not None:
                rejection = InvalidRequest(f"invalid HTTP/1.1 request: {incoming.framing_error}")
            await self.server.dispatcher.dispatch(request, self, rejection)
            self._should_close |= not await incoming.try_discard_rest()
            self._incoming = None

        self._task = asyncio.create_task(self._run_request(serve), context=fresh_context())

    def run_on_slow_path(self, request: Request) -> None:
        self._call = None
        self._task = asyncio.create_task(
            self._run_request(partial(self.server.dispatcher.dispatch, request, self)), context=fresh_context()
        )
        self._is_cancellable = request.method in READ_METHODS
        self._probe_half_closed_client()

    def write_response(self, status: int, data: bytes, on_sent: Callable[[], None] | None = None) -> None:
        self._call, self.idle_since_s = None, time.monotonic()
        written = self._start_writing(data)
        if written < len(data) or self._writable is not None:
            self._send_rest_in_background(memoryview(data)[written:], on_sent)
            return
        if on_sent is not None:
            on_sent()
        if self._transport is not None:
            self._start_next_request_or_close(self._transport)

    def _start_writing(self, data: bytes) -> int:
        """Write a response or its start, and return the number of bytes that need no more attention. The transport
        never gets a view of a long response, with which it would retain all of it."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return len(data)
        if len(data) <= _FIRST_WRITE_BYTES_MAX:
            transport.write(data)
            return len(data)
        sock = transport.get_extra_info("socket")
        if sock is not None and self.peer.supports_zero_copy and not transport.get_write_buffer_size():
            with suppress(OSError):  # the transport finds the same error
                return os.write(sock.fileno(), data)
        return 0

    def _send_rest_in_background(self, rest: memoryview, on_sent: Callable[[], None] | None) -> None:
        spool = Spool()
        spool.append(rest)
        spool.on_spilled = on_sent

        def finish(_: object) -> None:
            if spool.on_spilled is not None:
                spool.on_spilled()
            spool.close()

        self._is_cancellable = False
        self._task = asyncio.create_task(
            self._run_request(partial(self._send_rest_of_response, spool)), context=fresh_context()
        )
        self._task.add_done_callback(finish)

    async def _send_rest_of_response(self, spool: Spool) -> None:
        """Complete a fast-path response at the client's pace. Raises ConnectionError, also if the client stalls."""
        try:
            await self._drain(spool.pace)
            async for piece in spool.iter_slices():
                await self._write_and_drain(piece, spool.pace)
        except Unavailable as error:
            raise ConnectionResetError(f"response aborted: {error}") from error

    def _schedule_aiohttp_fallback(self) -> None:
        """Pass the connection to aiohttp unless the rest of the head arrives shortly."""
        if self._wait_timer is None:
            self._wait_timer = asyncio.get_running_loop().call_later(self._wait_s, self._pass_to_aiohttp, None)

    @property
    def _wait_s(self) -> float:
        """How long to wait for the rest of a request."""
        return PLAIN_WAIT_S_MAX if self._collector is None else self.server.dispatcher.collection_budget.wait_s

    def _clear_partial_request(self) -> None:
        self._head = None
        self._decoder = None
        if self._collector is not None:
            self._buffer = self._collector.join_to(self._buffer)
            self._collector.release()
            self._collector = None
        if self._wait_timer is not None:
            self._wait_timer.cancel()
            self._wait_timer = None

    def _pass_to_aiohttp(self, request_bytes: int | None) -> AiohttpHandler:
        """Hand the connection and its buffered bytes to aiohttp. ``request_bytes`` is the length of the next request,
        including its head, or None if unknown."""
        assert self._transport is not None
        handler = self._aiohttp_handler = self.server.aiohttp_server.create_handler(self, request_bytes)
        self._clear_partial_request()
        data, self._buffer = self._buffer, b""
        self._transport.set_protocol(handler)
        fresh_context().run(handler.connection_made, self._transport)  # it starts the task that handles requests
        handler.data_received(data)
        if self._half_closed:
            handler.eof_received()
        return handler

    def _upgrade_to_multiplexed(self) -> None:
        assert self._transport is not None
        self._clear_partial_request()
        self.peer = self.peer._replace(supports_zero_copy=False)  # a frame holds a whole response
        self._buffer = b""  # the remote server sends no frame before it receives this response
        self._transport.write(multiplexing_protocol.UPGRADE_RESPONSE)
        self._multiplexed = MultiplexedHandler(self.server, self)
        self._transport.set_protocol(self._multiplexed.connection)
        self._multiplexed.connection.connection_made(self._transport)

    async def _run_request(self, serve: Callable[[], Awaitable[None]]) -> None:
        try:
            await serve()
        except ConnectionError:
            self.abort()
        except BaseException:  # after a truncated response, the client cannot find the start of the next one
            self.abort()
            raise
        finally:
            self._task, self.idle_since_s = None, time.monotonic()
            if self._transport is not None:
                self._start_next_request_or_close(self._transport)

    def _start_next_request_or_close(self, transport: asyncio.Transport) -> None:
        if self._should_close or self.server.is_closing or (self._half_closed and not self._buffer):
            close_once(transport)
        elif self._buffer:
            transport.resume_reading()
            self._start_next_request()
        elif self._was_upload_queued:
            self._was_upload_queued = False
            self._shorten_next_read()

    async def send(self, response: Response, first: bytes) -> int:
        transport = self._require_transport()
        if self._incoming is not None and self._incoming.framing_error is not None:
            response.closes_connection = True
        self._should_close, self._is_cancellable = response.closes_connection, False
        if self._incoming is not None and self._incoming.is_withheld and early_rejection.is_rejection(response):
            self._should_close = True
            transport.write(early_rejection.encode_without_length(response, first))
            asyncio.get_running_loop().call_later(early_rejection.WITHHELD_BODY_WAIT_S, self._incoming.end_if_withheld)
            return len(first)
        if isinstance(response.body, bytes):
            head = encode_response_head(
                response, length=len(first), is_head=self._is_head, close=response.closes_connection
            )
            transport.write(head if self._is_head or response.status in (204, 304) else head + first)
            if self._writable is not None:
                await self._drain()
            return len(first)
        length = int(response.headers["Content-Length"]) if "Content-Length" in response.headers else None
        chunked = length is None
        head = encode_response_head(response, length=length)
        transport.write(head)
        with closing(SendPace(transport, length)) as pace:
            if response.on_sending is not None:
                response.on_sending(pace)
            if not chunked and self.peer.supports_zero_copy:
                return len(head) + await self._send_zero_copy(response.body, first, pace)
            sent = len(head)
            async for part in iter_response_slices(response, first, pace.slice_bytes):
                sent += len(part)
                self._require_transport().write(b"%x\r\n%s\r\n" % (len(part), part) if chunked else part)
                await self._drain(pace)
                pace.record(len(part))
        if chunked:
            self._require_transport().write(b"0\r\n\r\n")
        return sent

    async def _send_zero_copy(
        self, pieces: AsyncIterator[bytes | LocalPart | SocketPart], first: bytes, pace: ClientPace
    ) -> int:
        """Send a body, and let the kernel copy the pieces that come from files or other sockets."""
        sent = await self._write_and_drain(first, pace)
        sender: ZeroCopySender | None = None
        try:
            async for piece in pieces:
                if isinstance(piece, bytes):
                    sent += await self._write_and_drain(piece, pace)
                    continue
                if sender is None:
                    # Buffered bytes must be flushed first, or the kernel's bytes would overtake them.
                    self._require_transport().set_write_buffer_limits(high=0)
                    sender = ZeroCopySender(self._require_transport(), pace)
                while self._require_transport().get_write_buffer_size():
                    await self._drain(pace)
                    await asyncio.sleep(0)
                sent += await sender.send(piece)
        except BaseException:
            if sender is not None:
                sender.abort()
            raise
        finally:
            if sender is not None and self._transport is not None:
                self._transport.set_write_buffer_limits()
        return sent

    async def _write_and_drain(self, piece: bytes, pace: ClientPace) -> int:
        for part in split_into_slices(piece):
            self._require_transport().write(part)
            await self._drain(pace)
            pace.record(len(part))
        return len(piece)

    def _require_transport(self) -> asyncio.Transport:
        if self._transport is None or self._transport.is_closing():
            raise ConnectionResetError("the client disconnected")
        return self._transport

    async def _drain(self, pace: ClientPace | None = None) -> None:
        """Wait until the client can receive more. Raises Unavailable on timeout, or ConnectionError."""
        if self._writable is not None:
            try:
                async with asyncio.timeout(RESPONSE_IDLE_S_MAX):
                    with pace or nullcontext():
                        await self._writable
            except TimeoutError:
                raise slow_client_error() from None
        self._require_transport()


def _ip_address(socket_name: object) -> str:
    return str(socket_name[0]) if isinstance(socket_name, tuple | list) else ""
