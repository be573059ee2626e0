"""The client side of multiplexed connections (``raftfs.http.multiplexed_connection``), one per node.

A connection is opened in the background once a node has responded over HTTP. Requests use HTTP until it is established,
and also if they are large or the node is too old to support multiplexing.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache, partial
from typing import Final, Self, TypeAlias

import aiohttp
import msgspec
from multidict import CIMultiDict, istr
from yarl import URL

from raftfs import limits
from raftfs.http.interned_headers import SentHeaders
from raftfs.http.multiplexed_connection import (
    CANCEL,
    PROTOCOLS,
    TARGET,
    FramedAnswer,
    FramedRequest,
    encode_headers,
    switched,
)
from raftfs.net.decoding import UNDECODABLE
from raftfs.net.frames import Connection
from raftfs.net.resolver import RESOLVER
from raftfs.net.sockets import Adjustable
from raftfs.outgoing.sessions import Answer, Tls

log = logging.getLogger(__name__)

Tell: TypeAlias = Callable[[FramedAnswer | Exception], None]
"""Receives a request's response (status 0 if it does not fit into a frame), or an aiohttp.ClientConnectionError."""
_decode: Final = msgspec.msgpack.Decoder(FramedAnswer).decode
_encode: Final = msgspec.msgpack.Encoder().encode
_NO_HEADERS: Final = encode_headers([])

_MAKE_S_MAX: Final = 5.0  # several round trips; no request waits for this
_HEADS_KEPT: Final = 1024
_PASSING: Final = tuple((istr(name), f"\r\n{name}: ".encode()) for name in ("Raftfs-Revision", "Date"))
"""The headers that differ between responses for the same version of a file."""


@lru_cache(_HEADS_KEPT)
def _read_lines(head: bytes) -> SentHeaders:
    """Parse the headers of an HTTP response head that lacks its terminating blank line."""
    found = [line.partition(": ") for line in head.decode("utf-8", "replace").split("\r\n")[1:]]
    return SentHeaders(CIMultiDict([(name, value) for name, _, value in found]))


def split_whole(answer: bytes) -> tuple[SentHeaders, list[tuple[str, str]], bytes]:
    """Split a serialized HTTP response into stable headers, volatile headers and body. The stable headers are the same
    interned object for every response about one file version, so values derived from them can be cached."""
    head, _, body = answer.partition(b"\r\n\r\n")
    passing = list[tuple[str, str]]()
    for name, mark in _PASSING:
        before, found, after = head.partition(mark)
        if found:
            value, end, after = after.partition(b"\r\n")
            passing.append((name, value.decode("utf-8", "replace")))
            head = before + end + after
    return _read_lines(head), passing, body


class WholeAnswer:
    """A complete response from a multiplexed connection, with the part of aiohttp's interface that callers use."""

    connection = None
    """Always None, because the connection is shared with other requests."""

    lasting: SentHeaders | None = None
    """The interned headers from ``split_raw_response``, if the response arrived as raw HTTP."""

    def __init__(self, node: str, method: str, target: str, answer: FramedAnswer) -> None:
        self._node, self._target = node, target
        self.method, self.status, self.body = method, answer.status, answer.body
        self.headers: CIMultiDict[str]
        if answer.whole:
            self.lasting, passing, self.body = split_whole(answer.body)
            self.headers = CIMultiDict(self.lasting)
            self.headers.extend(passing)
        else:
            self.headers = CIMultiDict(answer.headers)
        self.content_length = len(self.body)
        if method != "HEAD":
            self.headers.setdefault("Content-Length", str(self.content_length))

    @classmethod
    def read(cls, node: str, method: str, target: str, answer: FramedAnswer) -> Self | None:
        """Convert a framed response. Return None if it has status 0, meaning that it did not fit into a frame."""
        return cls(node, method, target, answer) if answer.status else None

    @property
    def host(self) -> str:
        return self._node.partition("://")[2]

    @property
    def url(self) -> URL:
        return URL(self.address, encoded=True)

    @property
    def address(self) -> str:
        """The URL as a string, which avoids the cost of parsing."""
        return self._node + self._target

    @property
    def content(self) -> Self:
        return self

    async def readany(self) -> bytes:
        body, self.body = self.body, b""
        return body

    async def readchunk(self) -> tuple[bytes, bool]:
        return await self.readany(), False

    def close(self) -> None: ...


def settle(answer: asyncio.Future[FramedAnswer], found: FramedAnswer | Exception) -> None:
    """Complete a future with a response or an exception, unless it is already done."""
    if answer.done():
        return
    if isinstance(found, Exception):
        answer.set_exception(found)
        answer.exception()  # mark it as retrieved, because the request may have been abandoned
    else:
        answer.set_result(found)


class Deadline:
    """A deadline in event loop time, extensible up to ``latest_s``. It costs a fifth of ``asyncio.timeout``."""

    __slots__ = ("_ends_s", "_latest_s", "_timer")

    def __init__(self, ends_s: float, latest_s: float) -> None:
        self._ends_s, self._latest_s = ends_s, latest_s
        self._timer: asyncio.TimerHandle | None = None

    def extend(self, until_s: float) -> None:
        self._ends_s = min(until_s, self._latest_s)

    def start(self, answer: asyncio.Future[FramedAnswer]) -> None:
        """Fail ``future`` with a TimeoutError at the deadline."""
        self._timer = answer.get_loop().call_at(self._ends_s, self._expire, answer, self._ends_s)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _expire(self, answer: asyncio.Future[FramedAnswer], planned_s: float) -> None:
        if self._ends_s > planned_s:
            self.start(answer)
        else:
            settle(answer, TimeoutError())


class Links:
    """A pool with one multiplexed connection per node. ``on_connected`` receives the socket of each new connection."""

    def __init__(self, on_made: Callable[[Adjustable], None] | None = None) -> None:
        self._on_made = on_made
        self._links: dict[str, Link] = {}  # by node
        self._making: dict[str, asyncio.Task[None]] = {}  # by node
        self._not_before_s: dict[str, float] = {}  # node → earliest next connection attempt, in event loop time

    def __repr__(self) -> str:
        return f"<Links to {sorted(self._links)}>"

    async def close(self) -> None:
        """Close all connections, even those with requests in flight."""
        for task in self._making.values():
            task.cancel()
        await asyncio.gather(*self._making.values(), return_exceptions=True)
        for link in list(self._links.values()):
            link.connection.abort()
        await asyncio.sleep(0)

    def get(self, node: str, tls: Tls) -> Link | None:
        """Return the connection to a node, if it is established and uses this TLS context."""
        link = self._links.get(node)
        return link if link is not None and link.tls is tls and not link.connection.closed else None

    async def send(
        self, node: str, tls: Tls, method: str, target: str, headers: CIMultiDict[str], body: bytes,
        by_http: Callable[[], Awaitable[Answer]], on_reached: Callable[[], None] | None = None,
        begun: asyncio.Future[FramedAnswer] | None = None,
    ) -> Answer:  # fmt: skip
        """Send a request and return its response, falling back to ``send_http`` if it cannot be multiplexed.
        ``on_reached`` is called before the first byte is sent on a multiplexed connection. ``pending`` is the future of
        the response, if the request has already been sent on one. Raises aiohttp.ClientConnectionError."""
        link, whole = self.get(node, tls), None
        if begun is not None:
            whole = WholeAnswer.read(node, method, target, await begun)
        elif link is not None:
            whole = await link.ask(method, target, headers, body, on_reached)
        if whole is not None:
            return whole
        answer = await by_http()
        self.want(node, tls)
        return answer

    def want(self, node: str, tls: Tls) -> None:
        """Start connecting to a node, unless a connection exists, is being opened, or has failed recently."""
        if node in self._making or self.get(node, tls) is not None:
            return
        if self._not_before_s.get(node, 0.0) > asyncio.get_running_loop().time():
            return
        task = self._making[node] = asyncio.get_running_loop().create_task(self._make(node, tls))
        task.add_done_callback(lambda _: self._making.pop(node, None))

    async def _make(self, node: str, tls: Tls) -> None:
        self._not_before_s[node] = asyncio.get_running_loop().time() + limits.FRAMED_PAUSE_S
        try:
            transport, protocol = await RESOLVER.connect(
                URL(node).host or "", partial(_connect, node, tls), _MAKE_S_MAX
            )
            if self._on_made is not None:
                self._on_made(transport.get_extra_info("socket"))
        except (OSError, EOFError, asyncio.LimitOverrunError) as error:  # TimeoutError is an OSError
            log.debug("%s does not accept a multiplexed connection: %s", node, error)
            return
        old = self._links.get(node)
        self._links[node] = link = Link(node, tls, self._lost, takes_whole=protocol == PROTOCOLS[0])
        transport.set_protocol(link.connection)
        link.connection.connection_made(transport)
        if old is not None:
            old.retire()

    def _lost(self, link: Link) -> None:
        if self._links.get(link.node) is link:
            del self._links[link.node]
            self._not_before_s.pop(link.node, None)


async def _connect(node: str, tls: Tls, ip: str) -> tuple[asyncio.Transport, str]:
    """Return an upgraded connection and the newest protocol version that the node supports. Raises OSError or
    IncompleteReadError, also if the node does not support multiplexing."""
    for protocol in PROTOCOLS:
        if (transport := await _upgrade(node, tls, ip, protocol)) is not None:
            return transport, protocol
    raise ConnectionError("unexpected response to the protocol upgrade")


async def _upgrade(node: str, tls: Tls, ip: str, protocol: str) -> asyncio.Transport | None:
    """Open a connection and upgrade it to ``protocol``. Return None if the node declines."""
    url, answer = URL(node), asyncio.StreamReader()
    used_tls = tls if url.scheme == "https" else None
    transport, _ = await asyncio.get_running_loop().create_connection(
        lambda: asyncio.StreamReaderProtocol(answer), ip, url.port or 0, ssl=used_tls,
        server_hostname=url.host if used_tls else None,
    )  # fmt: skip
    try:
        host = f"Host: {url.host_port_subcomponent}\r\n"
        transport.write(f"GET {TARGET} HTTP/1.1\r\n{host}Connection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n".encode())
        if await answer.readuntil(b"\r\n\r\n") != switched(protocol):
            transport.abort()
            return None
    except BaseException:
        transport.abort()
        raise
    return transport


class Link:
    """An established multiplexed connection to a node. ``supports_raw``: the node can send raw HTTP responses."""

    def __init__(self, node: str, tls: Tls, on_lost: Callable[[Link], None], *, takes_whole: bool) -> None:
        self.node, self.tls, self._on_lost, self.takes_whole = node, tls, on_lost, takes_whole
        self._clock = asyncio.get_running_loop().time
        self._heard_s = 0.0
        self._retired = False  # replaced by a newer connection
        self._number = 0
        self._waiting: dict[int, Tell] = {}  # of pending requests, by number
        self.connection = Connection(
            frame_bytes_max=limits.FRAMED_ANSWER_BYTES_MAX, on_frame=self._frame, on_lost=self._lost
        )

    def __repr__(self) -> str:
        return f"<Link to {self.node}{', retired' if self._retired else ''}>"

    async def ask(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes,
        on_reached: Callable[[], None] | None = None, deadline: Deadline | None = None,
    ) -> WholeAnswer | None:  # fmt: skip
        """Send a request and return its response, or None if either does not fit into a frame. Raises
        aiohttp.ClientConnectionError, or TimeoutError at the ``deadline``."""
        try:
            lines, sent_s = encode_headers([(str(name), value) for name, value in headers.items()]), self._clock()
        except UnicodeEncodeError:  # a header is not valid UTF-8
            return None
        number = self.begin(method, target, lines, body, lambda _: None, on_reached)
        if number is None:
            return None
        return WholeAnswer.read(self.node, method, target, await self.wait(number, sent_s, deadline))

    def begin(
        self, method: str, target: str, headers: msgspec.Raw, body: bytes, tell: Tell,
        on_reached: Callable[[], None] | None = None, key: str = "",
    ) -> int | None:  # fmt: skip
        """Send a request and return its number, or None if it does not fit into a frame. ``on_response`` is called
        once, later, unless ``response_future`` replaces it. ``headers`` and ``key`` are as in ``FramedRequest``."""
        self._number = number = self._number + 1
        request = _encode(FramedRequest(number, method, target, headers, body, self.takes_whole, key))
        if len(request) > limits.FRAMED_REQUEST_BYTES_MAX:
            return None
        if on_reached is not None:
            on_reached()
        self._waiting[number] = tell
        self.connection.send(request)
        return number

    def wait(self, number: int, sent_s: float, deadline: Deadline | None = None) -> asyncio.Future[FramedAnswer]:
        """Return a future for the response to a pending request, which was sent at ``sent_s`` in event loop time.
        Cancelling the future abandons the request. It fails with TimeoutError at the ``deadline``."""
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[FramedAnswer] = loop.create_future()
        self._waiting[number] = partial(settle, answer)
        if deadline is not None:
            deadline.start(answer)
        answer.add_done_callback(partial(self._end, number, sent_s, deadline))
        return answer

    def _end(self, number: int, sent_s: float, deadline: Deadline | None, answer: asyncio.Future[FramedAnswer]) -> None:
        if deadline is not None:
            deadline.stop()
        if self._waiting.pop(number, None) is None and not answer.cancelled():
            return
        if self._heard_s < sent_s < self._clock() - limits.FRAMED_SILENCE_S_MAX:
            self.connection.abort()  # the connection may be dead although the node is healthy
        elif not self.connection.closed:
            self.connection.send(_encode(FramedRequest(number, CANCEL, TARGET, _NO_HEADERS)))
        if self._retired:
            self.retire()

    def retire(self) -> None:
        """Close the connection after its last response, because a newer one has replaced it."""
        self._retired = True
        if not self._waiting:
            self.connection.close()

    def _frame(self, _: Connection, raw: memoryview) -> None:
        self._heard_s = self._clock()
        try:
            answer = _decode(raw)
            if answer.whole and b"\r\n\r\n" not in answer.body:
                raise ValueError("a response with incomplete headers")
        except UNDECODABLE as error:
            log.warning("closed a connection to %s: invalid response: %s", self.node, error)
            self.connection.abort()
            return
        tell = self._waiting.pop(answer.number, None)
        if tell is not None:  # otherwise the request was abandoned
            tell(answer)
        if self._retired:
            self.retire()

    def _lost(self, connection: Connection) -> None:
        waiting, self._waiting = self._waiting, {}
        for tell in waiting.values():
            tell(aiohttp.ClientConnectionError(str(connection.error or "") or "connection lost"))
        self._on_lost(self)
