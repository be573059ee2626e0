"""The server side of multiplexed connections, on which another server or a client sends many small requests at once.

``raftfs.common.protocol.multiplexing_protocol`` defines the messages.
"""

import asyncio
import logging
import re
import time
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Final

import msgspec
from multidict import CIMultiDict

from raftfs.common.contexts import fresh_context
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.body import RequestBody
from raftfs.common.http.connections.half_closed import READ_METHODS
from raftfs.common.http.connections.interfaces import ConnectionOwner, RequestServer
from raftfs.common.http.fast_path import FastPathCall
from raftfs.common.http.interned_headers import InternedHeaders
from raftfs.common.http.request import Request
from raftfs.common.http.response import Response
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.frames import Connection
from raftfs.common.protocol.multiplexing_protocol import CANCEL_METHOD, FramedEntry, FramedRequest, FramedResponse
from raftfs.common.protocol.write_frames import WRITE_TARGET
from raftfs.common.redaction import reveal
from raftfs.limits import FRAMED_BODY_BYTES_MAX, FRAMED_BODY_BYTES_MIN, FRAMED_REQUEST_BYTES_MAX, FRAMED_REQUESTS_MAX

log = logging.getLogger(__name__)

_FORBIDDEN_IN_HEADER: Final = re.compile(r"[\r\n\0]")
_decode_request: Final = msgspec.msgpack.Decoder(FramedRequest).decode
_encode: Final = msgspec.msgpack.Encoder(enc_hook=reveal).encode
_decode_header_pairs: Final = msgspec.msgpack.Decoder(list[tuple[str, str]]).decode
_HEADER_CACHE_SIZE: Final = 256


@lru_cache(_HEADER_CACHE_SIZE)
def _decode_headers(data: bytes) -> InternedHeaders:
    """Decode the headers of a ``FramedRequest``. Raises ValueError or one of UNDECODABLE."""
    lines = _decode_header_pairs(data)
    if _FORBIDDEN_IN_HEADER.search("".join(map("".join, lines))):
        raise ValueError("a header contains characters that are not allowed in HTTP")
    return InternedHeaders(CIMultiDict(lines))


def _encode_response(number: int, response: Response, body: bytes) -> bytes:
    headers = [(str(name), value) for name, value in response.headers.items()]  # names may be str subclasses
    return _encode(FramedResponse(number, response.status, headers, body))


class MultiplexedHandler:
    """Serves the requests on one multiplexed connection. ``owner`` is the HTTP connection that was upgraded."""

    def __init__(self, server: RequestServer, owner: ConnectionOwner) -> None:
        self._server, self._owner = server, owner
        self._tasks: set[asyncio.Task[None]] = set()
        self.reads: dict[int, asyncio.Task[None]] = {}  # cancellable tasks, by request number
        self.calls: dict[int, FastPathCall] = {}  # fast-path requests, by request number
        self._queued: dict[int, Ticket] = {}  # requests that wait for admission, by request number
        # For each fast-path response that is waiting in a full write buffer: what to call once the buffer has drained.
        self._unsent: list[Callable[[], None] | None] = []
        self._drain_task: asyncio.Task[None] | None = None
        self.connection = Connection(
            frame_bytes_max=FRAMED_REQUEST_BYTES_MAX + FRAMED_BODY_BYTES_MAX,
            on_frame=self._on_frame,
            on_lost=self._on_connection_lost,
        )

    @property
    def is_idle(self) -> bool:
        return not (self._tasks or self.calls or self._queued)

    async def shutdown(self, grace_s: float) -> None:
        """Stop accepting requests, wait up to ``grace_s`` for those in progress, and close the connection."""
        self.connection.pause_reading()
        for call in list(self.calls.values()):
            call.fall_back_to_slow_path()
        if self._tasks:
            _, late = await asyncio.wait(self._tasks, timeout=grace_s)
            for task in late:
                task.cancel()
        self.connection.close()

    def _on_connection_lost(self, _: Connection) -> None:
        for number in [*self._queued, *self.reads]:
            self._cancel_request(number)
        self._owner.connection_lost(None)

    def _cancel_request(self, number: int) -> None:
        """Drop a request whose sender has given up, unless it is a write that has started."""
        if (ticket := self._queued.pop(number, None)) is not None:
            ticket.release()
        if (task := self.reads.pop(number, None)) is not None:
            task.get_loop().call_soon(task.cancel)  # after its first step, so that its cleanup runs

    def _on_frame(self, _: Connection, raw: memoryview) -> None:
        try:
            framed = _decode_request(raw)
            if len(raw) - len(framed.body) > FRAMED_REQUEST_BYTES_MAX:
                raise ValueError("its target and headers are too long")
            if framed.write is not None and (framed.method not in ("PUT", "DELETE") or framed.target != WRITE_TARGET):
                raise ValueError("a write with another method or target")
            headers = _decode_headers(bytes(framed.headers))
        except UNDECODABLE as error:
            log.warning("closed a connection from another raftfs server after a malformed request: %s", error)
            self.connection.abort()
            return
        if framed.method == CANCEL_METHOD:
            self._cancel_request(framed.number)
            return
        self._owner.idle_since_s = time.monotonic()
        if len(raw) > FRAMED_REQUEST_BYTES_MAX and RequestBody.is_memory_full():
            self.connection.send(_encode(FramedResponse(framed.number, 0)))  # HTTP can apply backpressure
            return
        admission = self._server.admission
        ticket = admission.issue(framed.method, framed.target, headers, len(framed.body))
        if ticket is None or ticket.is_admitted:
            self._start_request(framed, headers, ticket)
        else:
            self._cancel_request(framed.number)  # a faulty sender may reuse a number
            self._queued[framed.number] = ticket
            framed = msgspec.structs.replace(framed, headers=msgspec.Raw())  # they refer to the receive buffer
            admission.enqueue(ticket, len(raw), partial(self._on_admission_decided, framed, headers))

    def _on_admission_decided(self, framed: FramedRequest, headers: InternedHeaders, is_admitted: bool) -> None:
        ticket = self._queued.pop(framed.number)
        if is_admitted:
            self._start_request(framed, headers, ticket)
            return
        response = self._server.admission.rejection(framed.method)
        assert isinstance(response.body, bytes)
        self.connection.send(_encode_response(framed.number, response, response.body))

    def _start_request(self, framed: FramedRequest, headers: InternedHeaders, ticket: Ticket | None) -> None:
        body = RequestBody(len(framed.body), data=framed.body)
        request = self._server.create_request(framed.method, framed.target, headers, body, self._owner.peer, ticket)
        request.spare_key, request.accepts_entry = framed.key or None, framed.accepts_entry
        request.framed_write = framed.write
        request.frame_bytes_max = max(FRAMED_BODY_BYTES_MIN, min(framed.body_bytes_max, FRAMED_BODY_BYTES_MAX))
        writer = _FrameWriter(self, framed.number)
        if framed.accepts_raw and len(self.calls) + len(self._tasks) + len(self._unsent) < FRAMED_REQUESTS_MAX:
            call = self._server.try_fast_path(request, writer)
            if call is not None:
                self.calls[framed.number] = call
                return
        self.start_slow_path(request, writer)

    def track_until_drained(self, on_sent: Callable[[], None] | None) -> None:
        """Count a fast-path response as in flight until the write buffer has drained, and then call ``on_sent``."""
        if not self._unsent:
            self._drain_task = asyncio.get_running_loop().create_task(
                self._wait_until_drained(), context=fresh_context()
            )
        self._unsent.append(on_sent)

    async def _wait_until_drained(self) -> None:
        await self.connection.wait_writable()
        unsent, self._unsent = self._unsent, []
        for on_sent in filter(None, unsent):
            on_sent()

    def start_slow_path(self, request: Request, writer: _FrameWriter) -> None:
        request.expand_framed_write()
        task = asyncio.get_running_loop().create_task(self._run_request(request, writer), context=fresh_context())
        self._tasks.add(task)
        if request.method in READ_METHODS:
            self.reads[writer.number] = task
        if len(self._tasks) >= FRAMED_REQUESTS_MAX:
            self.connection.pause_reading()

    async def _run_request(self, request: Request, writer: _FrameWriter) -> None:
        try:
            await self._server.dispatcher.dispatch(request, writer)
        except ConnectionError:
            self.connection.abort()
        finally:
            self.reads.pop(writer.number, None)
            if len(self._tasks) >= FRAMED_REQUESTS_MAX:
                self.connection.resume_reading()
            task = asyncio.current_task()
            assert task is not None
            self._tasks.discard(task)


class _FrameWriter:
    can_stream = False

    def __init__(self, owner: MultiplexedHandler, number: int) -> None:
        self._owner, self._connection, self.number = owner, owner.connection, number

    def write_response(self, status: int, data: bytes, on_sent: Callable[[], None] | None = None) -> None:
        self._write(FramedResponse(self.number, status, [], data, True), on_sent)

    def write_entry(self, status: int, entry: FramedEntry, body: bytes, on_sent: Callable[[], None] | None) -> None:
        self._write(FramedResponse(self.number, status, [], body, False, entry), on_sent)

    def write_fields(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self._write(FramedResponse(self.number, status, headers, body), None)

    def _write(self, response: FramedResponse, on_sent: Callable[[], None] | None) -> None:
        self._owner.calls.pop(self.number, None)
        self._connection.send(_encode(response))
        if not self._connection.is_writable:
            self._owner.track_until_drained(on_sent)
        elif on_sent is not None:
            on_sent()

    def run_on_slow_path(self, request: Request) -> None:
        self._owner.calls.pop(self.number, None)
        self._owner.start_slow_path(request, self)

    async def send(self, response: Response, first: bytes) -> int:
        if self._connection.closed:
            raise ConnectionResetError("the other server disconnected")
        self._connection.send(_encode_response(self.number, response, first))
        self._owner.reads.pop(self.number, None)  # cancelling it now would not free the frame's memory
        await self._connection.wait_writable()
        return len(first)

    def abort(self) -> None:
        self._connection.abort()
