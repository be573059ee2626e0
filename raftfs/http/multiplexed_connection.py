"""The server side of multiplexed connections, on which another server or a client sends many small requests at once.

The sender opens one with ``GET /v1/frames`` and ``Upgrade: raftfs-frames``. Both sides then exchange MessagePack frames
in any order. Semantics, permissions and errors are the same as over HTTP. A streaming response does not fit into a
frame, so such a request must be retried over HTTP.

``PROTOCOLS`` lists the protocol versions, newest first. Version 2 added raw HTTP responses, for ``fast_path``.

A ``CANCEL`` request cancels the read with the same number. Older nodes reject that method, and the sender ignores their
response. Losing the connection cancels all of its reads.
"""

from __future__ import annotations

import asyncio
import logging
import re
from functools import lru_cache
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from multidict import CIMultiDict

from raftfs.http.half_closed import READ_METHODS
from raftfs.http.interned_headers import SentHeaders
from raftfs.http.request import Request
from raftfs.http.response import Response
from raftfs.limits import FRAMED_REQUEST_BYTES_MAX, FRAMED_REQUESTS_MAX, IDEMPOTENCY_KEY_BYTES_MAX
from raftfs.net.decoding import UNDECODABLE
from raftfs.net.frames import Connection

if TYPE_CHECKING:
    from raftfs.http import connection
    from raftfs.http.fast_path import Call

log = logging.getLogger(__name__)

TARGET: Final = "/v1/frames"
PROTOCOLS: Final = ("raftfs-frames-2", "raftfs-frames")
CANCEL: Final = "CANCEL"


def switched(protocol: str) -> bytes:
    return f"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n".encode()


class FramedRequest(msgspec.Struct, array_like=True, frozen=True):
    """A request in a frame. ``number`` matches it with its response. ``headers`` comes from ``encode_headers``.
    ``accepts_raw``: the response may be raw HTTP. ``key``: the idempotency key of a write whose headers have none; only
    nodes with protocol version 2 understand it."""

    number: int
    method: str
    target: str
    headers: msgspec.Raw
    body: bytes = b""
    takes_whole: bool = False
    key: Annotated[str, msgspec.Meta(max_length=IDEMPOTENCY_KEY_BYTES_MAX, pattern="^[!-~]*$")] = ""


class FramedAnswer(msgspec.Struct, array_like=True, frozen=True):
    """The response to a ``FramedRequest``. Status 0 means that the response is streamed, so the request must be retried
    over HTTP. ``is_raw``: ``body`` is a serialized HTTP response, including its head."""

    number: int
    status: int
    headers: list[tuple[str, str]] = []
    body: bytes = b""
    whole: bool = False


_STRAY: Final = re.compile(r"[\r\n\0]")
_decode: Final = msgspec.msgpack.Decoder(FramedRequest).decode
_encode: Final = msgspec.msgpack.Encoder().encode
_decode_lines: Final = msgspec.msgpack.Decoder(list[tuple[str, str]]).decode
_HEADERS_KEPT: Final = 256


def encode_headers(lines: list[tuple[str, str]]) -> msgspec.Raw:
    """Encode headers for a ``FramedRequest``. Raises UnicodeEncodeError if one is not valid UTF-8."""
    return msgspec.Raw(_encode(lines))


@lru_cache(_HEADERS_KEPT)
def _read_headers(data: bytes) -> SentHeaders:
    """Decode the headers of a ``FramedRequest``. Raises ValueError or one of UNDECODABLE."""
    lines = _decode_lines(data)
    if any(_STRAY.search(text) for line in lines for text in line):
        raise ValueError("a header contains characters that are not allowed in HTTP")
    return SentHeaders(CIMultiDict(lines))


class FramedRequests:
    """Serves the requests on one multiplexed connection. ``owner`` is the HTTP connection that was upgraded."""

    def __init__(self, owner: connection.Connection) -> None:
        self._owner = owner
        self._tasks: set[asyncio.Task[None]] = set()
        self._reads: dict[int, asyncio.Task[None]] = {}  # cancellable tasks, by request number
        self.calls: dict[int, Call] = {}  # fast-path requests, by request number
        self.connection = Connection(frame_bytes_max=FRAMED_REQUEST_BYTES_MAX, on_frame=self._frame, on_lost=self._lost)

    @property
    def waits(self) -> bool:
        return not (self._tasks or self.calls)

    async def finish(self, grace_s: float) -> None:
        """Stop accepting requests, wait up to ``grace_s`` for those in progress, and close the connection."""
        self.connection.pause_reading()
        for call in list(self.calls.values()):
            call.leave()
        if self._tasks:
            _, late = await asyncio.wait(self._tasks, timeout=grace_s)
            for task in late:
                task.cancel()
        self.connection.close()

    def _lost(self, _: Connection) -> None:
        for number in list(self._reads):
            self._cancel(number)
        self._owner.connection_lost(None)

    def _cancel(self, number: int) -> None:
        if (task := self._reads.pop(number, None)) is not None:
            task.get_loop().call_soon(task.cancel)  # after its first step, so that its cleanup runs

    def _frame(self, _: Connection, raw: memoryview) -> None:
        try:
            request = _decode(raw)
            headers = _read_headers(bytes(request.headers))
        except UNDECODABLE as error:
            log.warning("closed a connection from another raftfs server after a malformed request: %s", error)
            self.connection.abort()
            return
        if request.method == CANCEL:
            self._cancel(request.number)
            return
        found = self._owner.framed_request(request, headers)
        found.spare_key = request.key or None
        wire = _Wire(self, request.number)
        in_hand = len(self.calls) + len(self._tasks)
        if request.takes_whole and self.connection.is_writable and in_hand < FRAMED_REQUESTS_MAX:
            call = self._owner.host.enter_lane(found, wire)
            if call is not None:
                self.calls[request.number] = call
                return
        self.answer(found, wire)

    def answer(self, request: Request, wire: _Wire) -> None:
        task = asyncio.get_running_loop().create_task(self._answer(request, wire))
        self._tasks.add(task)
        if request.method in READ_METHODS:
            self._reads[wire.number] = task
        if len(self._tasks) >= FRAMED_REQUESTS_MAX:
            self.connection.pause_reading()

    async def _answer(self, request: Request, wire: _Wire) -> None:
        try:
            await self._owner.host.answering.answer(request, wire)
        except ConnectionError:
            self.connection.abort()
        finally:
            self._reads.pop(wire.number, None)
            if len(self._tasks) >= FRAMED_REQUESTS_MAX:
                self.connection.resume_reading()
            task = asyncio.current_task()
            assert task is not None
            self._tasks.discard(task)


class _Wire:
    """Sends the response to one multiplexed request as a frame."""

    streams = False

    def __init__(self, owner: FramedRequests, number: int) -> None:
        self._owner, self._connection, self.number = owner, owner.connection, number

    def write_answer(self, status: int, data: bytes) -> None:
        self._owner.calls.pop(self.number, None)
        self._connection.send(_encode(FramedAnswer(self.number, status, [], data, True)))

    def answer_generally(self, request: Request) -> None:
        self._owner.calls.pop(self.number, None)
        self._owner.answer(request, self)

    async def send(self, response: Response, first: bytes) -> int:
        if self._connection.closed:
            raise ConnectionResetError("the other server disconnected")
        headers = [(str(name), value) for name, value in response.headers.items()]  # names may be str subclasses
        answer = FramedAnswer(self.number, response.status, headers, first)
        self._connection.send(_encode(answer))
        await self._connection.writable()
        return len(first)

    def abort(self) -> None:
        self._connection.abort()
