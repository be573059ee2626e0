"""The server's side of links: connections on which other servers send many small requests at once.

A frontend, or a node that forwards, asks for one with ``GET /v1/frames`` and ``Upgrade: raftfs-frames``. After that
both sides send frames of msgpack, in any order. Requests have the same meaning, rights and errors as with HTTP. An
answer that comes in pieces does not fit into a frame; the request then has to be repeated by HTTP.

``PROTOCOLS`` has the versions, the newest first. The second one brought answers with the bytes of an HTTP response,
which the lane gives (``raftfs.http.fast_path``).

A request with the method ``CANCEL`` cancels the read with the same number. Older nodes reject the method, and the
sender ignores that response. When the connection is lost, all of its reads are cancelled.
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
    """Return the answer after which the connection carries frames."""
    return f"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n".encode()


class FramedRequest(msgspec.Struct, array_like=True, frozen=True):
    """A request in a frame. ``number``: identifies the request on its connection; the answer has the same one.
    ``headers``: as ``encode_headers`` returns them. ``takes_whole``: the answer may be ``whole``. ``key``: the
    idempotency key of a write that has none in its headers; only nodes that can answer ``whole`` know it."""

    number: int
    method: str
    target: str
    headers: msgspec.Raw
    body: bytes = b""
    takes_whole: bool = False
    key: Annotated[str, msgspec.Meta(max_length=IDEMPOTENCY_KEY_BYTES_MAX, pattern="^[!-~]*$")] = ""


class FramedAnswer(msgspec.Struct, array_like=True, frozen=True):
    """The answer to a ``FramedRequest``. ``status`` 0: the answer comes in pieces, so the request has to be repeated by
    HTTP. ``whole``: the body is a whole HTTP response, with its head."""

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
    """Return headers for a ``FramedRequest``. Raises UnicodeEncodeError if one is no UTF-8."""
    return msgspec.Raw(_encode(lines))


@lru_cache(_HEADERS_KEPT)
def _read_headers(data: bytes) -> SentHeaders:
    """Return the headers of a ``FramedRequest``. Raises one of UNDECODABLE."""
    lines = _decode_lines(data)
    if any(_STRAY.search(text) for line in lines for text in line):
        raise ValueError("a header contains characters that are not allowed in HTTP")
    return SentHeaders(CIMultiDict(lines))


class FramedRequests:
    """Answers the requests on one connection, which ``owner`` had before."""

    def __init__(self, owner: connection.Connection) -> None:
        self._owner = owner
        self._tasks: set[asyncio.Task[None]] = set()
        self._reads: dict[int, asyncio.Task[None]] = {}  # the tasks that can be cancelled, by request number
        self.calls: dict[int, Call] = {}  # requests in the lane, by number
        self.connection = Connection(frame_bytes_max=FRAMED_REQUEST_BYTES_MAX, on_frame=self._frame, on_lost=self._lost)

    @property
    def waits(self) -> bool:
        """Return True if no request is being answered."""
        return not (self._tasks or self.calls)

    async def finish(self, grace_s: float) -> None:
        """Take no more requests, wait up to ``grace_s`` for those in hand, and close the connection."""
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
            task.get_loop().call_soon(task.cancel)  # after its first step, so that it cleans up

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
        """Answer a request on the general way."""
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
    """Sends the answer to one request."""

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
        headers = [(str(name), value) for name, value in response.headers.items()]  # it may be a kind of str
        answer = FramedAnswer(self.number, response.status, headers, first)
        self._connection.send(_encode(answer))
        await self._connection.writable()
        return len(first)

    def abort(self) -> None:
        self._connection.abort()
