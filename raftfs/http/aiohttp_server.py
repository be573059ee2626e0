"""The fallback HTTP server, built on aiohttp's low-level server, for requests that ``connection`` does not parse.

aiohttp responds to malformed HTTP in plain text. Its request handler is overridden in the two places where it does so,
so that every error is an RFC 9457 problem.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from typing import Any, Final

import aiohttp
from aiohttp import StreamReader, web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import HttpVersion10, HttpVersion11, RawRequestMessage
from aiohttp.http_exceptions import LineTooLong
from multidict import CIMultiDictProxy

from raftfs.errors import HeadersTooLarge, IncompleteBody, InvalidRequest, RaftfsError
from raftfs.http.body import Body
from raftfs.http.connection import SERVER, Connection
from raftfs.http.dispatcher import slices, too_slow
from raftfs.http.half_closed import READ_METHODS, probing
from raftfs.http.metrics import HttpMetrics
from raftfs.http.request import Peer
from raftfs.http.response import Response, problem_response
from raftfs.limits import BODY_IDLE_S_MAX, HEADER_LINE_BYTES_MAX, HEADERS_MAX, LINGER_S_MAX

log = logging.getLogger(__name__)

_VERSIONS = (HttpVersion10, HttpVersion11)
_CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"

_QUEUE = "_messages"
"""The only private attribute of aiohttp's request handler that is used here. It holds a connection's queued requests,
or the parser's error. Without it, an interrupted body is detected only by a timeout."""


class AiohttpServer(web.Server):
    """A factory of aiohttp request handlers. ``handle`` responds to one request through its writer."""

    def __init__(
        self, handle: Callable[[AiohttpResponseWriter], Awaitable[None]], metrics: HttpMetrics, keep_alive_s: float
    ) -> None:
        super().__init__(self._handle, request_factory=self._request)
        self._answer = handle
        self.metrics, self.keep_alive_s = metrics, keep_alive_s

    def make_handler(self, owner: Connection, ends: int | None) -> RequestHandler:
        """Return a handler that gives ``owner`` its connection back after one request of ``request_bytes`` bytes. If
        the length is None (unknown), the handler keeps the connection."""
        return RequestHandler(
            self, owner, ends,
            loop=asyncio.get_running_loop(),
            access_log=None,
            keepalive_timeout=self.keep_alive_s,
            max_line_size=HEADER_LINE_BYTES_MAX,
            max_field_size=HEADER_LINE_BYTES_MAX,
            max_headers=HEADERS_MAX,
            lingering_time=LINGER_S_MAX,
            auto_decompress=False,
        )  # fmt: skip

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        handler = request.protocol
        assert isinstance(handler, RequestHandler)
        wire = AiohttpResponseWriter(request, handler.peer, is_foreign=handler.is_foreign)
        handler.cancellable = asyncio.current_task() if request.method in READ_METHODS else None
        handler.probe_client()
        try:
            await self._answer(wire)
        finally:
            handler.finish_request()
        assert wire.sent is not None
        return wire.sent

    @staticmethod
    def _request(
        message: RawRequestMessage, payload: StreamReader, protocol: web.RequestHandler, writer: AbstractStreamWriter,
        task: asyncio.Task[None],
    ) -> web.BaseRequest:  # fmt: skip
        assert isinstance(protocol, RequestHandler)
        protocol.current_body = payload
        protocol.is_foreign = message.version not in _VERSIONS
        if protocol.is_foreign:  # aiohttp would echo the request's HTTP version
            message = message._replace(version=HttpVersion11, should_close=True)
        return web.BaseRequest(message, payload, protocol, writer, task, asyncio.get_running_loop())


@cache
def check_installed() -> None:
    """Log a warning, once, if the installed aiohttp lacks the private attribute ``_QUEUE_ATTRIBUTE``."""
    if not hasattr(web.RequestHandler, _QUEUE):
        log.warning(
            "aiohttp %s is newer than the versions that this raftfs release supports, so an interrupted upload may be "
            "detected only after %g s; upgrade raftfs, or install aiohttp 3.14.5",
            aiohttp.__version__,
            BODY_IDLE_S_MAX,
        )


class AiohttpResponseWriter:
    """A request that aiohttp has parsed, and the writer of its response."""

    streams = True

    def __init__(self, request: web.BaseRequest, peer: Peer, *, is_foreign: bool) -> None:
        self._request, self.peer, self._is_foreign = request, peer, is_foreign
        self.method, self.target = request.method, request.raw_path
        self.headers: CIMultiDictProxy[str] = request.headers
        length = self.headers.get("Content-Length")
        size = int(length) if length is not None else None if request.body_exists else 0
        self.body = Body(size, self, awaited="Expect" in self.headers)
        self.sent: web.StreamResponse | None = None

    @property
    def refusal(self) -> RaftfsError | None:
        if self._is_foreign:
            return InvalidRequest(
                "invalid HTTP/1.1 request: the request line has a missing or unsupported HTTP version"
            )
        return None

    async def proceed(self) -> None:
        await self._request.writer.write(_CONTINUE)
        # aiohttp treats any output as the start of the response, but "100 Continue" is not.
        self._request.writer.output_size = 0

    def read_nowait(self) -> bytes:
        return self._request.content.read_nowait()

    async def read(self) -> bytes:
        """Return the next piece of the body, or empty bytes at its end. Raises IncompleteBody or OSError."""
        try:
            return await self._request.content.readany()
        except web.RequestPayloadError as error:
            raise IncompleteBody(str(error)) from None

    async def send(self, response: Response, first: bytes) -> int:
        response.headers["Server"] = SERVER
        writer, handler = self._request.writer, self._request.protocol
        assert isinstance(handler, RequestHandler)
        handler.cancellable = None
        if isinstance(response.body, bytes):
            self.sent = whole = web.Response(body=first or None, status=response.status, headers=response.headers)
            if response.ends:
                whole.force_close()
            return len(first)
        self.sent = stream = web.StreamResponse(status=response.status, headers=response.headers)
        await stream.prepare(self._request)
        async for part in slices(response, first):
            try:
                async with asyncio.timeout(BODY_IDLE_S_MAX):
                    await stream.write(part)
            except TimeoutError:
                raise too_slow() from None
        await stream.write_eof()
        return writer.output_size

    def abort(self) -> None:
        if self._request.transport is not None:
            self._request.transport.abort()


class RequestHandler(web.RequestHandler):
    """An aiohttp request handler that sends errors as RFC 9457 problems and supports half-closed connections."""

    def __init__(self, server: AiohttpServer, owner: Connection, ends: int | None, **options: Any) -> None:
        super().__init__(server, **options)
        self._metrics = server.metrics
        self._owner: Connection | None = owner  # None once the connection is returned or lost
        self.peer = owner.peer._replace(takes_sockets=False)  # no zero-copy through aiohttp
        self._unread = ends  # of the current request; None if unknown
        self._refused = False  # after a rejection, further input is discarded
        self._client_done = False  # the client has closed its sending side
        self.current_body: StreamReader | None = None  # of the request in progress
        self.cancellable: asyncio.Task[Any] | None = None  # a read whose response has not started
        self.is_foreign = False
        """True if the current request is neither HTTP/1.0 nor HTTP/1.1."""

    @property
    def waits(self) -> bool:
        """True if no complete request head is pending and no response is being sent."""
        return not self._bodies() and self.transport is not None and not self.transport.get_write_buffer_size()

    def finish_request(self) -> None:
        """Mark the current request as finished; its body will not be read any further."""
        self.current_body = self.cancellable = None
        if self._owner is not None:
            self._owner.idle_since_s = time.monotonic()

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()
        self.force_close()

    def connection_lost(self, exc: BaseException | None) -> None:
        owner, self._owner = self._owner, None
        super().connection_lost(exc)
        if self.cancellable is not None:
            self.cancellable.cancel()
        if owner is not None:
            owner.connection_lost(None)

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Finish a response, and return the connection to its owner if the whole request has been read."""
        answered = await super().finish_response(request, resp, start_time)
        owner, is_whole = self._owner, self._unread == 0 and request.content.at_eof()
        if owner is not None and is_whole and resp.keep_alive and not answered[1] and not self._client_done:
            self._owner = self.transport = None
            self.connection_lost(None)
            owner.give_back()
        return answered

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
        self._refused = True
        problem = problem_response(error, write=False, headers={"Connection": "close", "Server": SERVER})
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
        if self._refused:  # discard further input until the rejection has been sent
            return
        if self._unread is not None:
            self._unread -= len(data)
        super().data_received(data)
        queue = self._queue()
        if queue and isinstance(getattr(queue[-1][0], "exc", None), Exception):
            # The parser has failed, and aiohttp does not notify the body that it was filling.
            self._refused = True
            self._break_off(IncompleteBody("the rest of the request is not valid HTTP/1.1"))

    def eof_received(self) -> bool | None:  # type: ignore[override]  # asyncio's own contract
        """Handle a half-close: the client sends no more data, but may still be waiting for a response."""
        if not self._bodies() or self.transport is None or self.transport.get_extra_info("sslcontext") is not None:
            return None
        self._client_done = True
        self._break_off(IncompleteBody("the client closed the connection"))
        self.close()
        self.probe_client()
        return True

    def probe_client(self) -> None:
        """Check whether a half-closed client is still waiting for the response to its read."""
        if self._client_done and self.cancellable is not None and self.transport is not None:
            self.transport = probing(self.transport)

    def _bodies(self) -> list[StreamReader]:
        return [*(body for _, body in self._queue()), *([self.current_body] if self.current_body else [])]

    def _queue(self) -> Sequence[tuple[object, StreamReader]]:
        """Return the parsed requests that no handler has started yet. The last item may be a parser error."""
        return getattr(self, _QUEUE, ())

    def _break_off(self, error: IncompleteBody) -> None:
        for body in self._bodies():
            if not body.is_eof():
                body.set_exception(error)
