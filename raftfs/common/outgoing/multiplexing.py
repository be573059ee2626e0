"""The client side of multiplexed connections (``raftfs.common.protocol.multiplexing_protocol``), one per node.

A connection is opened in the background once a node has responded over HTTP. Requests use HTTP until it is established,
and also if they are large.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, TypeAlias

import aiohttp
import msgspec
from yarl import URL

from raftfs import limits
from raftfs.common.contexts import fresh_context
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.frames import Connection, resolve_future
from raftfs.common.net.resolver import RESOLVER
from raftfs.common.net.sockets import end_when_unacked
from raftfs.common.outgoing.buffered_response import BufferedResponse
from raftfs.common.outgoing.sessions import NodeResponse, TlsSetting
from raftfs.common.protocol.multiplexing_protocol import (
    CANCEL_METHOD,
    PROTOCOL,
    UPGRADE_RESPONSE,
    UPGRADE_TARGET,
    FramedRequest,
    FramedResponse,
    encode_headers,
)
from raftfs.common.protocol.write_frames import WRITE_TARGET, FramedWrite
from raftfs.common.redaction import reveal

log = logging.getLogger(__name__)

FRAMED_ANSWER_BYTES_MAX: Final = 64 * 1024 * 1024  # no response that is built in one piece is larger
FRAMED_WINDOW_BYTES_MIN: Final = 256 * 1024
FRAMED_SILENCE_S_MAX: Final = 1.0  # a request that fails after this much silence closes the connection
FRAMED_PAUSE_S: Final = 30.0  # between attempts to open a multiplexed connection to a node

ResponseCallback: TypeAlias = Callable[[FramedResponse | Exception], None]
"""Receives a request's response (status 0 if it does not fit into a frame), or an aiohttp.ClientConnectionError."""
_decode_response: Final = msgspec.msgpack.Decoder(FramedResponse).decode
_encode: Final = msgspec.msgpack.Encoder(enc_hook=reveal).encode
_NO_HEADERS: Final = encode_headers([])

_CONNECT_S_MAX: Final = 5.0  # several round trips; no request waits for this


class ResponseDeadline:
    """A timeout for a response future, extensible up to ``latest_s``. Five times cheaper than ``asyncio.timeout``."""

    __slots__ = ("_expires_s", "_future", "_latest_s", "_timer")

    def __init__(self, expires_s: float, latest_s: float) -> None:
        self._expires_s, self._latest_s = expires_s, latest_s
        self._timer: asyncio.TimerHandle | None = None
        self._future: asyncio.Future[FramedResponse] | None = None

    def expire(self) -> None:
        """Fail the future now, as if the deadline had passed."""
        if self._future is not None:
            resolve_future(self._future, TimeoutError())

    def extend(self, until_s: float) -> None:
        self._expires_s = min(until_s, self._latest_s)

    def start(self, future: asyncio.Future[FramedResponse]) -> None:
        """Fail ``future`` with a TimeoutError at the deadline."""
        self._future = future
        self._timer = future.get_loop().call_at(self._expires_s, self._expire, future, self._expires_s)

    def stop(self) -> None:
        self._future = None
        if self._timer is not None:
            self._timer.cancel()

    def _expire(self, future: asyncio.Future[FramedResponse], planned_s: float) -> None:
        if self._expires_s > planned_s:
            self.start(future)
        else:
            resolve_future(future, TimeoutError())


class _RecentBytes:
    """Counts the bytes transferred in intervals of FRAMED_WINDOW_S."""

    def __init__(self) -> None:
        self._interval = self._current = self._previous = 0

    def add(self, size: int, now_s: float) -> None:
        if (interval := int(now_s / limits.FRAMED_WINDOW_S)) != self._interval:
            self._previous = self._current if interval == self._interval + 1 else 0
            self._interval, self._current = interval, 0
        self._current += size

    def total(self, now_s: float) -> int:
        """Return the count of the current interval or the previous one, whichever is larger."""
        self.add(0, now_s)
        return max(self._current, self._previous)


class MultiplexedPool:
    """A pool with one multiplexed connection per node. ``on_connected`` receives the socket of each new connection.
    Connections stay open while they are idle, until the node acknowledges nothing for ``unacked_s`` seconds.
    ``on_socket`` receives each new socket before it connects."""

    def __init__(
        self,
        on_socket: Callable[[socket.socket], None] | None = None,
        *,
        unacked_s: int = limits.SERVER_UNACKED_S,
    ) -> None:
        self._on_socket = on_socket
        self._unacked_s = unacked_s
        self._connections: dict[str, MultiplexedConnection] = {}  # by node
        self._connecting: dict[str, asyncio.Task[None]] = {}  # by node
        self._not_before_s: dict[str, float] = {}  # node → earliest next connection attempt, in event loop time

    def __repr__(self) -> str:
        return f"<MultiplexedPool to {sorted(self._connections)}>"

    async def close(self) -> None:
        """Close all connections, even those with requests in flight."""
        for task in self._connecting.values():
            task.cancel()
        await asyncio.gather(*self._connecting.values(), return_exceptions=True)
        for multiplexed in list(self._connections.values()):
            multiplexed.connection.abort()
        await asyncio.sleep(0)

    def get(self, node: str, tls: TlsSetting) -> MultiplexedConnection | None:
        """Return the connection to a node, if it is established and uses this TLS context."""
        pooled = self._connections.get(node)
        return pooled if pooled is not None and pooled.tls is tls and not pooled.connection.closed else None

    def record_http_transfer(self, node: str, response: NodeResponse, sent_s: float) -> None:
        """Let a request that was sent over HTTP at ``sent_s`` (event loop time) count towards the node's frame windows.
        Otherwise they would never grow for a sender whose bodies all exceed their initial size."""
        multiplexed = self._connections.get(node)
        if multiplexed is not None and isinstance(response, aiohttp.ClientResponse) and response.status < 300:
            multiplexed.record_http_transfer(response, sent_s)

    def connect_in_background(self, node: str, tls: TlsSetting) -> None:
        """Start connecting to a node, unless a connection exists, is being opened, or has failed recently."""
        if node in self._connecting or self.get(node, tls) is not None:
            return
        if self._not_before_s.get(node, 0.0) > asyncio.get_running_loop().time():
            return
        task = asyncio.create_task(self._establish_connection(node, tls), context=fresh_context())
        self._connecting[node] = task
        task.add_done_callback(lambda _: self._connecting.pop(node, None))

    async def _establish_connection(self, node: str, tls: TlsSetting) -> None:
        self._not_before_s[node] = asyncio.get_running_loop().time() + FRAMED_PAUSE_S
        try:
            transport = await RESOLVER.connect(
                URL(node).host or "", partial(_open_connection, node, tls, self._on_socket), _CONNECT_S_MAX
            )
            end_when_unacked(transport.get_extra_info("socket"), self._unacked_s)
        except (OSError, EOFError, asyncio.LimitOverrunError) as error:  # TimeoutError is an OSError
            log.debug("%s does not accept a multiplexed connection: %s", node, error)
            return
        old = self._connections.get(node)
        self._connections[node] = multiplexed = MultiplexedConnection(node, tls, self._on_connection_lost)
        transport.set_protocol(multiplexed.connection)
        multiplexed.connection.connection_made(transport)
        if old is not None:
            old.close_when_idle()

    def _on_connection_lost(self, multiplexed: MultiplexedConnection) -> None:
        if self._connections.get(multiplexed.node) is multiplexed:
            del self._connections[multiplexed.node]
            self._not_before_s.pop(multiplexed.node, None)


async def _open_connection(
    node: str, tls: TlsSetting, on_socket: Callable[[socket.socket], None] | None, ip: str
) -> asyncio.Transport:
    """Return an upgraded connection. Raises OSError or IncompleteReadError, also if a proxy declines the upgrade."""
    sock = await _connect_socket(ip, URL(node).port or 0, on_socket)
    return await _upgrade(sock, node, tls)


async def _connect_socket(ip: str, port: int, on_socket: Callable[[socket.socket], None] | None) -> socket.socket:
    """A transport exposes only a wrapper that cannot close its socket, so the socket is created here."""
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)  # asyncio sets TCP_NODELAY by this protocol
    try:
        sock.setblocking(False)
        if on_socket is not None:
            on_socket(sock)
        await asyncio.get_running_loop().sock_connect(sock, (ip, port))
    except BaseException:
        sock.close()
        raise
    return sock


async def _upgrade(sock: socket.socket, node: str, tls: TlsSetting) -> asyncio.Transport:
    """Take over a connected socket, and upgrade it."""
    url, reader = URL(node), asyncio.StreamReader()
    used_tls = tls if url.scheme == "https" else None
    transport, _ = await asyncio.get_running_loop().create_connection(
        lambda: asyncio.StreamReaderProtocol(reader),
        sock=sock,
        ssl=used_tls,
        server_hostname=url.host if used_tls else None,
    )
    try:
        host = f"Host: {url.host_port_subcomponent}\r\n"
        transport.write(
            f"GET {UPGRADE_TARGET} HTTP/1.1\r\n{host}Connection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n\r\n".encode()
        )
        if await reader.readuntil(b"\r\n\r\n") != UPGRADE_RESPONSE:
            raise ConnectionError("unexpected response to the protocol upgrade")
    except BaseException:
        transport.abort()
        raise
    return transport


class MultiplexedConnection:
    """An established multiplexed connection to a node."""

    def __init__(self, node: str, tls: TlsSetting, on_lost: Callable[[MultiplexedConnection], None]) -> None:
        self.node = node
        self.tls = tls
        self._on_lost = on_lost
        self._clock = asyncio.get_running_loop().time
        self._last_response_s = 0.0
        self._is_retired = False  # replaced by a newer connection
        self._last_number = 0
        self._received = _RecentBytes()
        self._delivered = _RecentBytes()  # of long bodies, counted when their responses arrive
        self._long_bodies: dict[int, int] = {}  # request number → size of a long body that has no response yet
        self._callbacks: dict[int, ResponseCallback] = {}  # of pending requests, by number
        self.connection = Connection(
            frame_bytes_max=FRAMED_ANSWER_BYTES_MAX, on_frame=self._on_frame, on_lost=self._on_connection_lost
        )

    def __repr__(self) -> str:
        return f"<MultiplexedConnection to {self.node}{', retired' if self._is_retired else ''}>"

    @property
    def is_full(self) -> bool:
        """True if the node may stop reading from this connection until it has responded to a request."""
        return len(self._callbacks) >= limits.FRAMED_REQUESTS_MAX

    async def request(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: bytes,
        on_reached: Callable[[], None] | None = None,
        deadline: ResponseDeadline | None = None,
        key: str = "",
        write: FramedWrite | None = None,
    ) -> BufferedResponse | None:
        """Send a request and return its response, or None if either does not fit into a frame (but see
        ``BufferedResponse.from_frame``). Raises aiohttp.ClientConnectionError, or TimeoutError at the ``deadline``."""
        try:
            lines, sent_s = encode_headers([(str(name), value) for name, value in headers.items()]), self._clock()
        except UnicodeEncodeError:  # a header is not valid UTF-8
            return None
        number = self.start_request(method, target, lines, body, lambda _: None, on_reached, key, write=write)
        if number is None:
            return None
        return BufferedResponse.from_frame(
            self.node, method, target, await self.response_future(number, sent_s, deadline)
        )

    def start_request(
        self,
        method: str,
        target: str,
        headers: msgspec.Raw,
        body: bytes,
        on_response: ResponseCallback,
        on_reached: Callable[[], None] | None = None,
        key: str = "",
        *,
        accepts_entry: bool = False,
        write: FramedWrite | None = None,
    ) -> int | None:
        """Send a request and return its number, or None if it does not fit into a frame. ``on_response`` is called
        once, later, unless ``response_future`` replaces it. The other arguments are as in ``FramedRequest``."""
        is_long = len(body) > limits.FRAMED_REQUEST_BYTES_MAX
        if is_long and not self.can_send_body(len(body)):
            return None
        self._last_number = number = self._last_number + 1
        # A frame delays all later ones and shows no progress until it is complete, so a slow link gets small frames.
        window = max(FRAMED_WINDOW_BYTES_MIN, self._received.total(self._clock()))
        body_bytes_max = window // (len(self._callbacks) + 1)
        if write is not None:
            target = WRITE_TARGET
        framed = FramedRequest(
            number,
            method,
            target,
            headers,
            body,
            accepts_raw=True,
            key=key,
            body_bytes_max=body_bytes_max,
            accepts_entry=accepts_entry,
            write=write,
        )
        try:
            request = _encode(framed)
        except UnicodeEncodeError, TypeError:  # invalid UTF-8 or a subclass of str, which HTTP rejects or accepts
            return None
        if len(request) - (len(body) if is_long else 0) > limits.FRAMED_REQUEST_BYTES_MAX:
            return None
        if is_long:
            self._long_bodies[number] = len(body)
        if on_reached is not None:
            on_reached()
        self._callbacks[number] = on_response
        self.connection.send(request)
        return number

    def can_send_body(self, size: int) -> bool:
        """Return True unless the long bodies in flight would total more than the link has recently delivered."""
        if size <= limits.FRAMED_REQUEST_BYTES_MAX:
            return True
        if size > limits.FRAMED_BODY_BYTES_MAX:
            return False
        window = max(FRAMED_WINDOW_BYTES_MIN, self._delivered.total(self._clock()))
        return size + sum(self._long_bodies.values()) <= window

    def record_http_transfer(self, response: aiohttp.ClientResponse, sent_s: float) -> None:
        """Count the bodies of a successful HTTP request and of its response, as soon as each has arrived."""

        def count(recent: _RecentBytes, size: int) -> None:
            if (now_s := self._clock()) - sent_s <= limits.FRAMED_WINDOW_S:  # a slower transfer proves no such rate
                recent.add(size, now_s)

        count(self._delivered, int(response.request_info.headers.get("Content-Length", 0)))
        if response.method == "GET" and response.content_length:
            response.content.on_eof(partial(count, self._received, response.content_length))

    def response_future(
        self, number: int, sent_s: float, deadline: ResponseDeadline | None = None
    ) -> asyncio.Future[FramedResponse]:
        """Return a future for the response to a pending request, which was sent at ``sent_s`` in event loop time.
        Cancelling the future abandons the request. It fails with TimeoutError at the ``deadline``."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[FramedResponse] = loop.create_future()
        self._callbacks[number] = partial(resolve_future, future)
        if deadline is not None:
            deadline.start(future)
        future.add_done_callback(partial(self._on_future_done, number, sent_s, deadline))
        return future

    def _on_future_done(
        self, number: int, sent_s: float, deadline: ResponseDeadline | None, future: asyncio.Future[FramedResponse]
    ) -> None:
        if deadline is not None:
            deadline.stop()
        if self._callbacks.pop(number, None) is None and not future.cancelled():
            return
        self._long_bodies.pop(number, None)  # a node that drops the request sends no response
        if self._last_response_s < sent_s < self._clock() - FRAMED_SILENCE_S_MAX:
            self.connection.abort()  # the connection may be dead although the node is healthy
        elif not self.connection.closed:
            self.connection.send(_encode(FramedRequest(number, CANCEL_METHOD, UPGRADE_TARGET, _NO_HEADERS)))
        if self._is_retired:
            self.close_when_idle()

    def close_when_idle(self) -> None:
        """Close the connection after its last response, because a newer one has replaced it."""
        self._is_retired = True
        if not self._callbacks:
            self.connection.close()

    def _on_frame(self, _: Connection, raw: memoryview) -> None:
        self._last_response_s = self._clock()
        self._received.add(len(raw), self._last_response_s)
        try:
            response = _decode_response(raw)
            if response.is_raw and b"\r\n\r\n" not in response.body:
                raise ValueError("a response with incomplete headers")
        except UNDECODABLE as error:
            log.warning("closed a connection to %s: invalid response: %s", self.node, error)
            self.connection.abort()
            return
        if (size := self._long_bodies.pop(response.number, 0)) and response.status:
            self._delivered.add(size, self._last_response_s)
        on_response = self._callbacks.pop(response.number, None)
        if on_response is not None:  # otherwise the request was abandoned
            on_response(response)
        if self._is_retired:
            self.close_when_idle()

    def _on_connection_lost(self, connection: Connection) -> None:
        callbacks, self._callbacks = self._callbacks, {}
        for on_response in callbacks.values():
            on_response(aiohttp.ClientConnectionError(str(connection.error or "") or "connection lost"))
        self._on_lost(self)
