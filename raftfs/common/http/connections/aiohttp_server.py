"""The fallback HTTP server, built on aiohttp's low-level server, for requests that ``connection`` does not parse.

aiohttp responds to malformed HTTP in plain text. Its request handler is overridden in the two places where it does so,
so that every error is an RFC 9457 problem.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from functools import cache
from typing import Any

import aiohttp
from aiohttp import StreamReader, web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import HttpVersion10, HttpVersion11, RawRequestMessage
from aiohttp.http_exceptions import LineTooLong
from multidict import CIMultiDictProxy

from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.body import RequestBody
from raftfs.common.http.connections import early_rejection
from raftfs.common.http.connections.half_closed import READ_METHODS, has_stopped_sending, wrap_with_disconnect_probe
from raftfs.common.http.connections.interfaces import ConnectionOwner
from raftfs.common.http.connections.send_pace import SendPace
from raftfs.common.http.dispatcher import iter_response_slices, slow_client_error
from raftfs.common.http.http11 import CONTINUE_RESPONSE, SERVER_NAME
from raftfs.common.http.interned_headers import ReadOnlyHeaders
from raftfs.common.http.monitoring.metrics import HttpMetrics
from raftfs.common.http.request import ConnectionPeer
from raftfs.common.http.response import Response, problem_response
from raftfs.errors import HeadersTooLarge, IncompleteBody, InvalidRequest, RaftfsError
from raftfs.limits import BODY_IDLE_S_MAX, HEADER_LINE_BYTES_MAX, HEADERS_MAX, LINGER_S_MAX, RESPONSE_IDLE_S_MAX

log = logging.getLogger(__name__)

_HTTP_VERSIONS = (HttpVersion10, HttpVersion11)
_ACCEPTED_TRANSFER_CODINGS = ("", "identity", "chunked", "aws-chunked")
"""aiohttp decodes only ``chunked``, and the S3 gateway ``aws-chunked``. Any other body would be stored undecoded."""

_SHUTDOWN_POLL_S = 0.01
_READ_AHEAD_BYTES = 768 * 1024  # twice its buffer size, and one more read
_QUEUE_ATTRIBUTE = "_messages"
"""The only private attribute of aiohttp's request handler that is used here. It holds a connection's queued requests,
or the parser's error. Without it, an interrupted body is detected only by a timeout."""


class AiohttpServer(web.Server):
    """A factory of aiohttp request handlers. ``handle`` responds to one request through its writer."""

    def __init__(
        self, handle: Callable[[AiohttpExchange], Awaitable[None]], metrics: HttpMetrics, keep_alive_s: float
    ) -> None:
        super().__init__(self._handle, request_factory=self._create_request)
        self._respond = handle
        self.metrics, self.keep_alive_s = metrics, keep_alive_s

    def create_handler(self, owner: ConnectionOwner, request_bytes: int | None) -> AiohttpHandler:
        """Return a handler that serves one request of ``request_bytes`` bytes and then returns the connection to
        ``owner``. If the length is None (unknown), the handler keeps the connection until it has served a request
        without a body."""
        return AiohttpHandler(
            self,
            owner,
            request_bytes,
            loop=asyncio.get_running_loop(),
            access_log=None,
            keepalive_timeout=self.keep_alive_s,
            max_line_size=HEADER_LINE_BYTES_MAX,
            max_field_size=HEADER_LINE_BYTES_MAX,
            max_headers=HEADERS_MAX,
            lingering_time=LINGER_S_MAX,
            auto_decompress=False,
        )

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        handler = request.protocol
        assert isinstance(handler, AiohttpHandler)
        writer = AiohttpExchange(request, handler)
        handler.cancellable_task = asyncio.current_task() if request.method in READ_METHODS else None
        handler.probe_half_closed_client()
        try:
            await self._respond(writer)
        finally:
            handler.finish_request()
        assert writer.sent_response is not None
        return writer.sent_response

    @staticmethod
    def _create_request(
        message: RawRequestMessage,
        payload: StreamReader,
        protocol: web.RequestHandler,
        writer: AbstractStreamWriter,
        task: asyncio.Task[None],
    ) -> web.BaseRequest:
        assert isinstance(protocol, AiohttpHandler)
        protocol.current_body = protocol.last_body = payload
        protocol.has_bad_version = message.version not in _HTTP_VERSIONS
        if protocol.has_bad_version:  # aiohttp would echo the request's HTTP version
            message = message._replace(version=HttpVersion11, should_close=True)
        return web.BaseRequest(message, payload, protocol, writer, task, asyncio.get_running_loop())


@cache
def warn_if_aiohttp_unsupported() -> None:
    """Log a warning, once, if the installed aiohttp lacks the private attribute ``_QUEUE_ATTRIBUTE``."""
    if not hasattr(web.RequestHandler, _QUEUE_ATTRIBUTE):
        log.warning(
            "aiohttp %s is newer than the versions that this raftfs release supports, so an interrupted upload may be "
            "detected only after %g s; upgrade raftfs, or install aiohttp 3.14.5",
            aiohttp.__version__,
            BODY_IDLE_S_MAX,
        )


class _ResponseWithoutLength(web.StreamResponse):
    """See ``early_rejection``. aiohttp itself would add a length or chunked encoding."""

    def __init__(self, response: Response, body: bytes) -> None:
        super().__init__(status=response.status)
        self._encoded = early_rejection.encode_without_length(response, body)
        self.force_close()

    async def prepare(self, request: web.BaseRequest) -> None:
        await request.writer.write(self._encoded)

    async def write_eof(self, data: bytes = b"") -> None:
        """Do nothing, because the end of the connection ends the response."""


class AiohttpExchange:
    """One request that aiohttp has parsed: reads its body and writes its response."""

    can_stream = True

    def __init__(self, request: web.BaseRequest, handler: AiohttpHandler) -> None:
        self._request, self._has_bad_version = request, handler.has_bad_version
        self.peer: ConnectionPeer = handler.peer
        self.method, self.target = request.method, request.raw_path
        self.headers: CIMultiDictProxy[str] = ReadOnlyHeaders(request.headers)
        length = self.headers.get("Content-Length")
        size = int(length) if length is not None else None if request.body_exists else 0
        self.body = RequestBody(size, self, expects_continue="Expect" in self.headers)
        self.sent_response: web.StreamResponse | None = None
        self.ticket = handler.take_ticket()
        self._owes_continue = early_rejection.client_expects_continue(self.headers)

    @property
    def _is_body_withheld(self) -> bool:
        content = self._request.content
        return self._owes_continue and not content.total_bytes and not content.is_eof()

    def _close_if_body_withheld(self) -> None:
        if self._is_body_withheld:
            self._request.protocol.force_close()

    @property
    def buffered_bytes_max(self) -> int:
        """How much of the body aiohttp reads without being asked."""
        return _READ_AHEAD_BYTES if self.body.size is None else min(self.body.size, _READ_AHEAD_BYTES)

    def has_client_left(self) -> bool:
        return self._request.transport is None or has_stopped_sending(self._request.transport)

    async def reject(self, response: Response) -> None:
        """Send a response without reading the body."""
        assert isinstance(response.body, bytes)
        response.closes_connection = not self.body.is_complete
        await self.send(response, response.body)

    @property
    def rejection(self) -> RaftfsError | None:
        if self._has_bad_version:
            return InvalidRequest(
                "invalid HTTP/1.1 request: the request line has a missing or unsupported HTTP version"
            )
        codings = ",".join(self.headers.getall("Transfer-Encoding", ()))
        if any(coding.strip().lower() not in _ACCEPTED_TRANSFER_CODINGS for coding in codings.split(",")):
            return InvalidRequest(f"Transfer-Encoding: {codings[:80]!r} is not supported; use only chunked")
        return None

    async def send_continue(self) -> None:
        self._owes_continue = False
        await self._request.writer.write(CONTINUE_RESPONSE)
        # aiohttp treats any output as the start of the response, but "100 Continue" is not.
        self._request.writer.output_size = 0

    def read_nowait(self) -> bytes:
        return self._unless_abandoned(self._request.content.read_nowait())

    async def read(self) -> bytes:
        """Return the next piece of the body, or empty bytes at its end. Raises IncompleteBody or OSError."""
        try:
            return self._unless_abandoned(await self._request.content.readany())
        except web.RequestPayloadError as error:
            raise IncompleteBody(str(error)) from None

    def _unless_abandoned(self, piece: bytes) -> bytes:
        """See ``IncomingBody``."""
        has_waited = self.ticket is not None and self.ticket.waited_s is not None
        if has_waited and self._request.content.is_eof() and self.has_client_left():
            raise IncompleteBody("the client closed the connection while its request was queued")
        return piece

    async def send(self, response: Response, first: bytes) -> int:
        response.headers["Server"] = SERVER_NAME
        writer, handler = self._request.writer, self._request.protocol
        assert isinstance(handler, AiohttpHandler)
        handler.cancellable_task = None
        if self._is_body_withheld and early_rejection.is_rejection(response) and self.method != "HEAD":
            self.sent_response = _ResponseWithoutLength(response, first)
            asyncio.get_running_loop().call_later(early_rejection.WITHHELD_BODY_WAIT_S, self._close_if_body_withheld)
            return len(first)
        if isinstance(response.body, bytes):
            self.sent_response = buffered = web.Response(
                body=first or None, status=response.status, headers=response.headers
            )
            if response.closes_connection:
                buffered.force_close()
            return len(first)
        self.sent_response = stream = web.StreamResponse(status=response.status, headers=response.headers)
        await stream.prepare(self._request)
        if self._request.transport is None:
            raise ConnectionResetError("the client disconnected")
        with closing(SendPace(self._request.transport, stream.content_length)) as pace:
            if response.on_sending is not None:
                response.on_sending(pace)
            async for part in iter_response_slices(response, first, pace.slice_bytes):
                try:
                    async with asyncio.timeout(RESPONSE_IDLE_S_MAX):
                        with pace:
                            await stream.write(part)
                except TimeoutError:
                    raise slow_client_error() from None
                pace.record(len(part))
        await stream.write_eof()
        return writer.output_size

    def abort(self) -> None:
        if self._request.transport is not None:
            self._request.transport.abort()


class AiohttpHandler(web.RequestHandler):
    """An aiohttp request handler that sends errors as RFC 9457 problems and supports half-closed connections."""

    def __init__(
        self, server: AiohttpServer, owner: ConnectionOwner, request_bytes: int | None, **options: Any
    ) -> None:
        super().__init__(server, **options)
        self._metrics = server.metrics
        self._owner: ConnectionOwner | None = owner  # None once the connection is returned or lost
        self.peer = owner.peer._replace(supports_zero_copy=False)  # no zero-copy through aiohttp
        self._unread_bytes = request_bytes  # of the current request; None if unknown
        self._rejected = False  # after a rejection, further input is discarded
        self._half_closed = False  # the client has closed its sending side
        self.current_body: StreamReader | None = None  # of the request in progress
        self.last_body: StreamReader | None = None  # of the last request that was started
        self.cancellable_task: asyncio.Task[Any] | None = None  # a read whose response has not started
        self.has_bad_version = False
        """True if the current request is neither HTTP/1.0 nor HTTP/1.1."""

    @property
    def is_idle(self) -> bool:
        """True if no complete request head is pending and no response is being sent."""
        return not self._pending_bodies() and self.transport is not None and not self.transport.get_write_buffer_size()

    def take_ticket(self) -> Ticket | None:
        return None if self._owner is None else self._owner.take_ticket()

    def finish_request(self) -> None:
        """Mark the current request as finished; its body will not be read any further."""
        self.current_body = self.cancellable_task = None
        if self._owner is not None:
            self._owner.idle_since_s = time.monotonic()

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()
        self.force_close()

    async def shutdown(self, timeout: float | None = 15.0) -> None:
        """Give the current request ``timeout`` seconds to finish. aiohttp discards all input once it is closing, so
        first wait for the rest of the body."""
        assert timeout is not None
        deadline_s = time.monotonic() + timeout
        while self._is_receiving_body() and time.monotonic() < deadline_s:  # noqa: ASYNC110 - a body has no such event
            await asyncio.sleep(_SHUTDOWN_POLL_S)
        self.close()
        await super().shutdown(max(deadline_s - time.monotonic(), _SHUTDOWN_POLL_S))

    def _is_receiving_body(self) -> bool:
        return any(not body.is_eof() and body.exception() is None for body in self._pending_bodies())

    def connection_lost(self, exc: BaseException | None) -> None:
        owner, self._owner = self._owner, None
        super().connection_lost(exc)
        if self.cancellable_task is not None:
            self.cancellable_task.cancel()
        if owner is not None:
            owner.connection_lost(None)

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Finish a response, and return the connection to its owner if the whole request has been read."""
        result = await super().finish_response(request, resp, start_time)
        owner = self._owner
        is_fully_read = self._unread_bytes == 0 and request.content.at_eof() and not self._queued_requests()
        if owner is not None and is_fully_read and resp.keep_alive and not result[1] and not self._half_closed:
            self._owner = self.transport = None
            self.connection_lost(None)
            owner.reclaim_from_aiohttp()
        return result

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        if request.writer.output_size:
            raise ConnectionResetError("the response has already started")
        error: RaftfsError
        if isinstance(exc, LineTooLong):
            error = HeadersTooLarge(f"the request line or a header is longer than {HEADER_LINE_BYTES_MAX} bytes")
        elif status < 500:
            error = InvalidRequest(f"invalid HTTP/1.1 request: {' '.join((message or str(exc)).split())[:200]}")
        else:
            log.error("internal error in the HTTP server", exc_info=exc)
            error = RaftfsError("internal server error; see the server log for details")
        self._metrics.observe("none", "OTHER", error.status, 0.0, 0, 0)
        self._rejected = True
        problem = problem_response(error, write=False, headers={"Connection": "close", "Server": SERVER_NAME})
        assert isinstance(problem.body, bytes)
        response = web.Response(body=problem.body, status=problem.status, headers=problem.headers)
        response.force_close()
        return response

    def log_exception(self, *args: Any, **details: Any) -> None:
        """Log an exception, but only at debug level if a client disconnected while its unread body was discarded."""
        if isinstance(details.get("exc_info"), IncompleteBody | web.RequestPayloadError | ConnectionError):
            log.debug("a client disconnected while sending a request body")
        else:
            super().log_exception(*args, **details)

    def data_received(self, data: bytes) -> None:
        if self._rejected:  # discard further input until the rejection has been sent
            return
        if self._unread_bytes is not None:
            self._unread_bytes -= len(data)
            if self._unread_bytes < 0:  # a further request has begun
                self._unread_bytes = None
        if self._unread_bytes is None and data.endswith(b"\r\n\r\n") and self._is_between_requests():
            self._parse_and_find_request_end(data)
        else:
            super().data_received(data)
        queue = self._queued_requests()
        if queue and isinstance(getattr(queue[-1][0], "exc", None), Exception):
            # The parser has failed, and aiohttp does not notify the body that it was filling.
            self._rejected = True
            self._fail_incomplete_bodies(IncompleteBody("the rest of the request is not valid HTTP/1.1"))

    def _is_between_requests(self) -> bool:
        return self.last_body is not None and self.last_body.is_eof() and not self._pending_bodies()

    def _parse_and_find_request_end(self, data: bytes) -> None:
        """Parse ``data``. aiohttp does not report where a request ends; but if the last byte alone completes a request,
        the parser holds nothing of the next one, and the connection can return to its owner."""
        super().data_received(data[:-1])
        was_incomplete = not self._queued_requests()
        super().data_received(data[-1:])
        if was_incomplete and [body.is_eof() for body in self._pending_bodies()] == [True]:
            self._unread_bytes = 0

    def eof_received(self) -> bool | None:  # type: ignore[override]  # asyncio's own contract
        """Handle a half-close: the client sends no more data, but may still be waiting for a response."""
        if (
            not self._pending_bodies()
            or self.transport is None
            or self.transport.get_extra_info("sslcontext") is not None
        ):
            return None
        self._half_closed = True
        self._fail_incomplete_bodies(IncompleteBody("the client closed the connection"))
        self.close()
        self.probe_half_closed_client()
        return True

    def probe_half_closed_client(self) -> None:
        """If the client has half-closed during a read request, start probing whether it has disconnected entirely."""
        if self._half_closed and self.cancellable_task is not None and self.transport is not None:
            self.transport = wrap_with_disconnect_probe(self.transport)

    def _pending_bodies(self) -> list[StreamReader]:
        return [*(body for _, body in self._queued_requests()), *([self.current_body] if self.current_body else [])]

    def _queued_requests(self) -> Sequence[tuple[object, StreamReader]]:
        """Return the parsed requests that no handler has started yet. The last item may be a parser error."""
        return getattr(self, _QUEUE_ATTRIBUTE, ())

    def _fail_incomplete_bodies(self, error: IncompleteBody) -> None:
        for body in self._pending_bodies():
            if not body.is_eof():
                body.set_exception(error)
