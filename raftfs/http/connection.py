"""HTTP connections, with a fast parser for *simple* requests: complete, small and conventionally formatted.

Every connection starts here. A large, slow, unusual or malformed request is passed to ``aiohttp_server`` with all bytes
received so far, and the connection comes back after the response. This parser therefore never has to reject a request
or guess its meaning.
"""

from __future__ import annotations

import asyncio
import re
import sys
import time
from collections.abc import AsyncIterator
from functools import lru_cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from multidict import CIMultiDict, istr

from raftfs.http import multiplexed_connection
from raftfs.http.body import Body
from raftfs.http.dispatcher import cut, slices, too_slow
from raftfs.http.half_closed import READ_METHODS, probing
from raftfs.http.interned_headers import SentHeaders
from raftfs.http.multiplexed_connection import FramedRequest, FramedRequests
from raftfs.http.request import Peer, Request, is_digits
from raftfs.http.response import Response, http_date
from raftfs.http.zero_copy import SocketSender
from raftfs.limits import BODY_IDLE_S_MAX, HEADERS_MAX, PLAIN_BODY_BYTES_MAX, PLAIN_HEAD_BYTES_MAX, PLAIN_WAIT_S_MAX
from raftfs.net.file_parts import LocalPart, SocketPart

if TYPE_CHECKING:
    from raftfs.http.aiohttp_server import RequestHandler
    from raftfs.http.fast_path import Call
    from raftfs.http.server import HttpServer

_REQUEST: Final = re.compile(rb"(GET|HEAD|PUT|POST|PATCH|DELETE) (/[!-~]*) HTTP/1\.1\r\n")
_LINES: Final = re.compile(rb"(?:[\w!#$%&'*+.^`|~-]+:[ \t]*(?:[!-~][ -~\t]*)?\r\n)*", re.ASCII)
_SPECIAL: Final = frozenset({"transfer-encoding", "expect", "upgrade", "connection", "te", "trailer"})
_REASONS: Final = {status.value: status.phrase for status in HTTPStatus}
_LENGTH, _TYPE, _DATE, _SERVER = map(istr, ("Content-Length", "Content-Type", "Date", "Server"))  # faster lookups
SERVER: Final = "raftfs"
_FIELDS_KEPT: Final = 256  # entries, each limited by the size of a simple request's head


class Head(NamedTuple):
    """A parsed request line and its headers. Offsets are in bytes from the start of the request."""

    method: str
    target: str
    headers: SentHeaders
    begins: int
    ends: int | None  # None unless the headers state the length unambiguously
    plain: bool  # no header requests special handling, such as an upgrade


def read_head(data: bytes) -> Head | None:
    """Parse the request head at the start of ``data``. Return None if it is incomplete or unusual."""
    request = _REQUEST.match(data)
    if request is None:
        return None
    end = data.find(b"\r\n\r\n", request.end())
    fields = None if end < 0 else _read_fields(data[request.end() : end + 2])
    if fields is None:
        return None
    headers, length, plain = fields
    begins = end + 4
    return Head(
        request[1].decode(), request[2].decode(), headers, begins, None if length is None else begins + length, plain
    )


@lru_cache(_FIELDS_KEPT)
def _read_fields(lines: bytes) -> tuple[SentHeaders, int | None, bool] | None:
    """Return the headers, the body length and ``RequestHead.is_simple``, or None if the lines are unusual. The result
    is cached, because clients mostly repeat the same headers."""
    if _LINES.fullmatch(lines) is None:
        return None
    headers: CIMultiDict[str] = CIMultiDict()
    names = set()
    for line in lines.decode().split("\r\n")[:-1]:
        name, _, value = line.partition(":")
        names.add(name.lower())
        headers.add(name, value.strip(" \t"))
    if len(names) != len(headers) or len(names) > HEADERS_MAX or "host" not in names:
        return None
    text = headers.get("Content-Length", "0")
    length = int(text) if is_digits(text) and "transfer-encoding" not in names else None
    special = names & _SPECIAL
    plain = not special or (special == {"connection"} and headers["Connection"].lower() == "keep-alive")
    return SentHeaders(headers), length, plain


def write_head(response: Response, *, length: int | None, is_head: bool = False, ends: bool = False) -> bytes:
    """Serialize a status line and headers. ``length`` is the body's length, or None for chunked encoding."""
    headers, status = response.headers, response.status
    if status == 204:
        headers.popall("Content-Length", None)
    elif length is None:
        headers["Transfer-Encoding"] = "chunked"
    elif _LENGTH not in headers and (length or not (is_head or status == 304)):
        headers[_LENGTH] = str(length)
    elif _LENGTH not in headers and status != 304:
        headers["Transfer-Encoding"] = "chunked"  # without either header, aiohttp's client closes the connection
    if length != 0 and _TYPE not in headers:
        headers[_TYPE] = "application/octet-stream"
    if _DATE not in headers:  # a forwarded response has them already
        headers[_DATE], headers[_SERVER] = http_date(int(time.time())), SERVER
    lines = [f"HTTP/1.1 {status} {_REASONS.get(status, '')}", *map(": ".join, headers.items())]
    if ends:
        lines.append("Connection: close")
    head = "\r\n".join(lines)
    if head.count("\n") != len(lines) - 1 or head.count("\r") != len(lines) - 1:
        raise ValueError("a response header must not contain a line break")
    return (head + "\r\n\r\n").encode()


def write_whole(response: Response, *, ends: bool = False) -> bytes:
    """Serialize the head and body of an in-memory response."""
    assert isinstance(response.body, bytes)
    return write_head(response, length=len(response.body), ends=ends) + response.body


class Connection(asyncio.Protocol):
    """The server side of one client connection. It parses simple requests and sends their responses."""

    streams = True

    def __init__(self, host: HttpServer) -> None:
        self.host = host
        self._transport: asyncio.Transport | None = None
        self.peer = Peer()
        self._data = b""  # received bytes that belong to no request yet
        self._head: Head | None = None  # head of a request whose body is incomplete
        self._wait_timer: asyncio.TimerHandle | None = None  # falls back to aiohttp if the request is slow
        self._task: asyncio.Task[None] | None = None  # handles the current request on the slow path
        self._cancellable = False  # ``_task`` handles a read whose response has not started
        self._call: Call | None = None  # the current request, while it is on the fast path
        self._is_head = self._client_done = self._closes_after = False
        self._writable: asyncio.Future[None] | None = None  # set while the transport's write buffer is full
        self._aiohttp_handler: RequestHandler | None = None  # set while aiohttp owns the connection
        self._framed: FramedRequests | None = None  # set after an upgrade to multiplexing
        self.idle_since_s = time.monotonic()  # when the last response ended

    def __repr__(self) -> str:
        state = "closed" if self._transport is None else "idle" if self.waits else "busy"
        return f"<Connection from {self.peer.address!r}, {state}>"

    @property
    def waits(self) -> bool:
        """True if no complete request head is pending and no response is being sent."""
        if self._framed is not None:
            return self._framed.waits
        if self._aiohttp_handler is not None:
            return self._aiohttp_handler.waits
        return not self._busy and self._transport is not None and not self._transport.get_write_buffer_size()

    @property
    def _busy(self) -> bool:
        return self._task is not None or self._call is not None

    def abort(self) -> None:
        if self._aiohttp_handler is not None:
            self._aiohttp_handler.abort()
        elif self._transport is not None:
            self._transport.abort()

    def close(self) -> None:
        """Close an idle connection."""
        if self._framed is not None:
            return  # the remote server closes multiplexed connections
        if self._aiohttp_handler is not None:
            self._aiohttp_handler.force_close()
        elif self._transport is not None:
            self._transport.close()

    async def finish(self, grace_s: float) -> None:
        """Stop accepting requests, and abort a response that takes longer than ``grace_s``."""
        if self._framed is not None:
            await self._framed.finish(grace_s)
        if self._framed is not None or self._aiohttp_handler is not None or self._transport is None:
            return
        if self._call is not None:
            self._call.leave()
        if self._task is None:
            self._transport.close()
            return
        if not (await asyncio.wait((self._task,), timeout=grace_s))[0]:
            self._task.cancel()
            await asyncio.wait((self._task,))
            self.abort()

    def give_back(self) -> None:
        assert self._transport is not None
        self._aiohttp_handler, self.idle_since_s = None, time.monotonic()
        self._transport.set_protocol(self)
        self._transport.resume_reading()
        if self.host.closing:
            self._transport.close()

    # --- asyncio protocol ----------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have the methods, but not the base class
        self._transport = cast(asyncio.Transport, transport)
        refusal = self.host.admit(self)
        if refusal is not None:
            self._transport.write(refusal)
            self._transport.close()
            self._closes_after = True
            return
        name = transport.get_extra_info("peername")
        address = str(name[0]) if isinstance(name, tuple | list) else ""
        # Zero-copy is impossible with TLS, because this process has to encrypt the bytes.
        takes_sockets = sys.platform == "linux" and transport.get_extra_info("sslcontext") is None
        self.peer = Peer(address, transport.get_extra_info("peercert"), takes_sockets)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._stop_waiting()
        self.resume_writing()
        self.host.connections.discard(self)
        if self._cancellable and self._task is not None:
            self._task.get_loop().call_soon(self._task.cancel)  # after its first step, so that its cleanup runs

    def data_received(self, data: bytes) -> None:
        if self._closes_after:
            return
        self._data = self._data + data if self._data else data
        if not self._busy:
            self._begin()
        elif len(self._data) > PLAIN_HEAD_BYTES_MAX + PLAIN_BODY_BYTES_MAX and self._transport is not None:
            self._transport.pause_reading()

    def eof_received(self) -> bool | None:
        """Handle a half-close: the client sends no more data, but may still be waiting for a response."""
        self._client_done = True
        if self._busy:
            self._probe_client()
            return self._transport is not None and self._transport.get_extra_info("sslcontext") is None
        return self._pass_to_aiohttp(None).eof_received() if self._data else None

    def _probe_client(self) -> None:
        """Check whether a half-closed client is still waiting for the response to its last read."""
        if self._cancellable and self._client_done and not self._data and self._transport is not None:
            self._transport = probing(self._transport)

    def pause_writing(self) -> None:
        self._writable = asyncio.get_running_loop().create_future()

    def resume_writing(self) -> None:
        writable, self._writable = self._writable, None
        if writable is not None and not writable.done():
            writable.set_result(None)

    # --- requests ------------------------------------------------------------------------------------------------

    def _begin(self) -> None:
        """Dispatch the next buffered request, or wait until it is complete."""
        data, head = self._data, self._head or read_head(self._data)
        if head is None:
            if b"\r\n\r\n" in data or len(data) > PLAIN_HEAD_BYTES_MAX:
                self._pass_to_aiohttp(None)
            else:
                self._wait()
        elif (
            head.target == multiplexed_connection.TARGET
            and head.headers.get("Upgrade") in multiplexed_connection.PROTOCOLS
        ):
            self._switch(head.headers["Upgrade"])
        elif not head.plain or head.ends is None or head.ends - head.begins > PLAIN_BODY_BYTES_MAX:
            self._pass_to_aiohttp(head.ends)
        elif len(data) < head.ends:
            self._head = head
            self._wait()
        else:
            self._stop_waiting()
            self._data, self._is_head = data[head.ends :], head.method == "HEAD"
            body = Body(head.ends - head.begins, data=data[head.begins : head.ends])
            request = self.host.request(head.method, head.target, head.headers, body, self.peer)
            # A client that is not reading its responses takes the slow path, which applies backpressure.
            self._call = self.host.enter_lane(request, self) if self._writable is None else None
            if self._call is None:
                self.answer_generally(request)

    def answer_generally(self, request: Request) -> None:
        self._call, self._task = None, asyncio.get_running_loop().create_task(self._answer(request))
        self._cancellable = request.method in READ_METHODS
        self._probe_client()

    def write_answer(self, status: int, data: bytes) -> None:
        self._call, self.idle_since_s = None, time.monotonic()
        if self._transport is not None:
            if not self._transport.is_closing():
                self._transport.write(data)
            self._continue(self._transport)

    def _wait(self) -> None:
        """Wait briefly for the rest of a request, then fall back to aiohttp."""
        if self._wait_timer is None:
            self._wait_timer = asyncio.get_running_loop().call_later(PLAIN_WAIT_S_MAX, self._pass_to_aiohttp, None)

    def _stop_waiting(self) -> None:
        self._head = None
        if self._wait_timer is not None:
            self._wait_timer.cancel()
            self._wait_timer = None

    def _pass_to_aiohttp(self, ends: int | None) -> RequestHandler:
        """Hand the connection and its buffered bytes to aiohttp. ``request_bytes`` is the length of the next request,
        including its head, or None if unknown."""
        assert self._transport is not None
        if ends is None and self._head is not None:
            ends = self._head.ends
        self._stop_waiting()
        data, self._data = self._data, b""
        general = self._aiohttp_handler = self.host.fallback.make_handler(self, ends)
        self._transport.set_protocol(general)
        general.connection_made(self._transport)
        general.data_received(data)
        if self._client_done:
            general.eof_received()
        return general

    def _switch(self, protocol: str) -> None:
        assert self._transport is not None
        self.peer = self.peer._replace(takes_sockets=False)  # a frame holds a whole response
        self._data = b""  # the remote server sends no frame before it receives this response
        self._transport.write(multiplexed_connection.switched(protocol))
        self._framed = FramedRequests(self)
        self._transport.set_protocol(self._framed.connection)
        self._framed.connection.connection_made(self._transport)

    def framed_request(self, request: FramedRequest, headers: SentHeaders) -> Request:
        self.idle_since_s = time.monotonic()
        body = Body(len(request.body), data=request.body)
        return self.host.request(request.method, request.target, headers, body, self.peer)

    async def _answer(self, request: Request) -> None:
        try:
            await self.host.answering.answer(request, self)
        except ConnectionError:
            self.abort()
        except BaseException:  # after a truncated response, the client cannot find the start of the next one
            self.abort()
            raise
        finally:
            self._task, self.idle_since_s = None, time.monotonic()
            if self._transport is not None:
                self._continue(self._transport)

    def _continue(self, transport: asyncio.Transport) -> None:
        """After a response, start the next request or close the connection."""
        if self._closes_after or self.host.closing or (self._client_done and not self._data):
            transport.close()
        elif self._data:
            transport.resume_reading()
            self._begin()

    async def send(self, response: Response, first: bytes) -> int:
        transport = self._open()
        self._closes_after, self._cancellable = response.ends, False
        if isinstance(response.body, bytes):
            head = write_head(response, length=len(first), is_head=self._is_head, ends=response.ends)
            transport.write(head if self._is_head or response.status in (204, 304) else head + first)
            if self._writable is not None:
                await self._drain()
            return len(first)
        length = response.headers.get("Content-Length")
        chunked = length is None
        head = write_head(response, length=None if length is None else int(length))
        transport.write(head)
        if not chunked and self.peer.takes_sockets:
            return len(head) + await self._send_pieces(response.body, first)
        sent = len(head)
        async for part in slices(response, first):
            sent += len(part)
            self._open().write(b"%x\r\n%s\r\n" % (len(part), part) if chunked else part)
            await self._drain()
        if chunked:
            self._open().write(b"0\r\n\r\n")
        return sent

    async def _send_pieces(self, pieces: AsyncIterator[bytes | LocalPart | SocketPart], first: bytes) -> int:
        """Send a body, and let the kernel copy the pieces that come from files or other sockets."""
        sent = await self._write(first)
        sender: SocketSender | None = None
        try:
            async for piece in pieces:
                if isinstance(piece, bytes):
                    sent += await self._write(piece)
                    continue
                if sender is None:
                    # Buffered bytes must be flushed first, or the kernel's bytes would overtake them.
                    self._open().set_write_buffer_limits(high=0)
                    sender = SocketSender(self._open())
                while self._open().get_write_buffer_size():
                    await self._drain()
                    await asyncio.sleep(0)
                await sender.send(piece)
                sent += len(piece)
        finally:
            if sender is not None and self._transport is not None:
                self._transport.set_write_buffer_limits()
        return sent

    async def _write(self, piece: bytes) -> int:
        for part in cut(piece):
            self._open().write(part)
            await self._drain()
        return len(piece)

    def _open(self) -> asyncio.Transport:
        if self._transport is None or self._transport.is_closing():
            raise ConnectionResetError("the client disconnected")
        return self._transport

    async def _drain(self) -> None:
        """Wait until the client can receive more. Raises Unavailable on timeout, or ConnectionError."""
        if self._writable is not None:
            try:
                async with asyncio.timeout(BODY_IDLE_S_MAX):
                    await self._writable
            except TimeoutError:
                raise too_slow() from None
        self._open()
