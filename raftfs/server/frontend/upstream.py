"""Sends a frontend's requests to nodes: small ones as frames on a multiplexed connection, the rest with aiohttp."""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections import deque
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from types import SimpleNamespace

import aiohttp
import msgspec
from multidict import CIMultiDict
from yarl import URL

from raftfs import limits
from raftfs.errors import Overloaded, Unavailable
from raftfs.http import Request, Response, header_names
from raftfs.http.multiplexed_connection import FramedAnswer
from raftfs.http.request import Client
from raftfs.net.overload import Backlog
from raftfs.net.tls import Contexts, explain
from raftfs.outgoing.liveness import PROBE_TARGET, Liveness
from raftfs.outgoing.multiplexing import Link, Links, Tell
from raftfs.outgoing.sessions import Answer, Connector, new_session, read_body

log = logging.getLogger(__name__)

_NOT_FORWARDED = header_names.HOP_BY_HOP | {"host", "content-length", "expect", "raftfs-timeout", "raftfs-forwarded",
                                     "raftfs-certificate", "raftfs-client",
                                     "forwarded", "x-forwarded-for", "x-forwarded-host"}  # fmt: skip


class Places:
    """A semaphore that grants permits in arrival order. ``available``: the number of free permits."""

    def __init__(self, count: int) -> None:
        self.free = count
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def take(self) -> None:
        """Wait for a permit. If one is available, a caller may decrement ``available`` instead."""
        if self.free:
            self.free -= 1
            return
        waiting = asyncio.get_running_loop().create_future()
        self._waiting.append(waiting)
        try:
            await waiting
        except asyncio.CancelledError:
            if not waiting.cancelled():
                self.give_back()  # the permit was granted just as the task was cancelled
            raise

    def give_back(self) -> None:
        while self._waiting:
            if not (waiting := self._waiting.popleft()).done():
                waiting.set_result(None)
                return
        self.free += 1


class Upstream:
    """A frontend's connections to nodes. ``tls``: the current credentials for new HTTPS connections; None uses the
    system trust store. ``in_flight_max``: the limit on concurrent exchanges that await a response."""

    def __init__(self, tls: Contexts | None = None, at_once: int = limits.UPSTREAM_REQUESTS_MAX) -> None:
        self._at_once, self._places, self._backlog = at_once, Places(at_once), Backlog()
        self._session: aiohttp.ClientSession | None = None
        self._links, self.liveness = Links(), Liveness(self._probe)
        self._tls = tls
        self._public: ssl.SSLContext | None = None
        self._distrusted: dict[str, str] = {}  # node → the last logged reason for rejecting its certificate

    def _context(self, node: str) -> ssl.SSLContext | bool:
        """Return a node's TLS context. Connections are pooled by context, so none is reused after a reload."""
        if self._tls is not None:
            return self._tls.client
        if not node.startswith("https://"):
            return True
        if self._public is None:
            self._public = ssl.create_default_context()
        return self._public

    def _open(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = new_session(
                Connector(limit=0, keepalive_timeout=limits.UPSTREAM_IDLE_S_MAX),  # no limit on the connection count
                limits.UPSTREAM_CONNECT_S_MAX,
                skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding", "Content-Type"),
                max_headers=2 * limits.HEADERS_MAX,
                read_bufsize=limits.ANSWER_HELD_BYTES_MAX // 2,  # aiohttp buffers twice this size
                trace_configs=[_tracing()],
            )
        return self._session

    async def close(self) -> None:
        await self.liveness.close()
        await self._links.close()
        if self._session is not None:
            await self._session.close()

    @asynccontextmanager
    async def turn(self, timeout_s: float) -> AsyncIterator[None]:
        """Hold a permit for an ``exchange`` until the response starts. Raises Overloaded if none is, or would be, free
        in time. The wait for a permit must not count as silence of the node."""
        if self._places.free:
            await self._places.take()
        else:
            await self._wait(timeout_s)
        try:
            yield
        finally:
            self._places.give_back()

    async def _wait(self, timeout_s: float) -> None:
        loop = asyncio.get_running_loop()
        since_s = loop.time()
        if not self._backlog.is_too_long(timeout_s, since_s):
            with suppress(TimeoutError):
                try:
                    async with asyncio.timeout(timeout_s):
                        await self._places.take()
                        return
                finally:
                    self._backlog.note(since_s, loop.time())
        raise Overloaded(
            f"this server is already waiting for {self._at_once} responses from nodes, which is the limit; try again "
            "later",
            outcome="not_applied",
            retry_after_s=limits.BACKLOG_S_MIN,
        )

    def link(self, node: str) -> Link | None:
        """Return the node's multiplexed connection if it supports whole responses and a permit is free, else None."""
        link = self._links.get(node, self._context(node))
        return link if link is not None and link.takes_whole and self._places.free else None

    def begin(
        self, link: Link, method: str, target: str, headers: msgspec.Raw, body: bytes, tell: Tell, key: str
    ) -> int:
        """Send a request on a connection just returned by ``fast_path_connection``, and take a permit for it."""
        number = link.begin(method, target, headers, body, tell, key=key)
        assert number is not None, "plain requests are small and in ASCII"
        self._places.free -= 1
        return number

    def end(self) -> None:
        self._places.give_back()

    async def exchange(
        self, node: str, method: str, target: str, headers: CIMultiDict[str], body: bytes = b"",
        on_reached: Callable[[], None] | None = None, begun: asyncio.Future[FramedAnswer] | None = None,
    ) -> Answer:  # fmt: skip
        """Like ``send``, but use a frame if possible. The caller should hold a ``permit``. ``pending``: the future
        response, if ``start_fast_request`` has already sent the request."""
        by_http = partial(self.send, node, method, target, headers, body, on_reached=on_reached)
        return await self._links.send(
            node, self._context(node), method, target, headers, body, by_http, on_reached, begun
        )

    async def send(
        self, node: str, method: str, target: str, headers: CIMultiDict[str],
        body: bytes | AsyncIterable[bytes] | None, *, expect: bool = False,
        on_reached: Callable[[], None] | None = None,
    ) -> aiohttp.ClientResponse:  # fmt: skip
        """Send a request and return as soon as the response headers arrive. ``on_connected`` is called before the first
        byte is sent. Raises ATTEMPT_ERRORS."""
        with self._noting_distrust(node):
            return await self._open().request(
                method, URL(node + target, encoded=True), headers=headers, data=body, expect100=expect,
                allow_redirects=False, ssl=self._context(node), trace_request_ctx=on_reached,
            )  # fmt: skip

    @contextmanager
    def _noting_distrust(self, node: str) -> Iterator[None]:
        """Log once that a node's certificate was rejected. Unreachable nodes are not logged."""
        try:
            yield
        except aiohttp.ClientConnectionError as error:
            reason = explain(error) if node.startswith("https://") else None
            is_known = self._distrusted.get(node) == reason or len(self._distrusted) >= limits.NODES_KNOWN_MAX
            if reason is not None and not is_known:
                self._distrusted[node] = reason
                log.error("cannot connect to %s: %s", node, reason)
            raise
        self._distrusted.pop(node, None)

    async def _probe(self, node: str) -> Answer:
        """Send a liveness probe, over the multiplexed connection if there is one, so that the probe tests it too."""
        return await self.exchange(node, "GET", PROBE_TARGET, CIMultiDict())

    async def ask(self, node: str, target: str, *, timeout_s: float) -> bytes:
        """GET a small body without a ``permit``, because a silent node may hold all of them. Raises ATTEMPT_ERRORS,
        including for any status other than 200."""
        async with asyncio.timeout(timeout_s):
            response = await self.send(node, "GET", target, CIMultiDict(), None)
            try:
                if response.status != 200:
                    raise aiohttp.ClientConnectionError(f"{node} responded with status {response.status}")
                return await read_answer(response)
            finally:
                response.close()


def _tracing() -> aiohttp.TraceConfig:
    """Make aiohttp call a request's ``trace_request_ctx`` as soon as the request has a connection."""

    async def reached(_session: aiohttp.ClientSession, context: SimpleNamespace, _params: object) -> None:
        if context.trace_request_ctx is not None:
            context.trace_request_ctx()

    tracing = aiohttp.TraceConfig()
    tracing.on_connection_create_end.append(reached)
    tracing.on_connection_reuseconn.append(reached)
    return tracing


def forward_headers(request: Request, *, timeout_s: float, guarded: bool) -> CIMultiDict[str]:
    """Return a request's headers for the next node, with hop-by-hop headers replaced by raftfs's own for this hop.
    ``requires_auth``: only a node that authenticates callers may execute the request."""
    headers = request.headers
    dropped = _NOT_FORWARDED
    if (connection := headers.get("Connection")) is not None:
        # RFC 9110, 7.6.1, forbids listing end-to-end headers in Connection. Dropping one could lose a precondition or
        # the idempotency key.
        dropped = dropped | ({name.strip().lower() for name in connection.split(",")} - header_names.END_TO_END)
    out = CIMultiDict((name, _utf8(value)) for name, value in headers.items() if name.lower() not in dropped)
    out.update(hop_headers(request.client, request.hops(), timeout_s=timeout_s, guarded=guarded))
    return out


def hop_headers(client: Client, hops: int, *, timeout_s: float, guarded: bool) -> dict[str, str]:
    """Return raftfs's headers for the next hop of a request that has passed through ``hops`` forwarders."""
    out = {header_names.FORWARDED: str(hops + 1), header_names.CLIENT: client.address}
    if client.folder:
        out[header_names.FOLDER] = client.folder
    if client.certificate is not None:
        out[header_names.CERTIFICATE] = client.certificate
    if guarded or client.unknown_host:
        out[header_names.AUTH] = header_names.REQUIRED
    if client.unknown_host:
        out[header_names.HOST] = client.unknown_host
    # Slightly less than the remaining time, so that the node's own response still arrives before the deadline.
    out[header_names.TIMEOUT] = f"{max(0.01, timeout_s - min(0.25, timeout_s / 10)):.3f}"
    return out


def _utf8(value: str) -> str:
    """Replace invalid bytes with U+FFFD. aiohttp would drop them, which could make an invalid header look valid."""
    return value if value.isascii() else value.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def answer_headers(response: Answer) -> CIMultiDict[str]:
    dropped = header_names.HOP_BY_HOP
    return CIMultiDict((name, value) for name, value in response.headers.items() if name.lower() not in dropped)


async def read_answer(response: Answer) -> bytes:
    """Return the body of a node's response. Raises ATTEMPT_ERRORS, and Unavailable if the body is too large."""
    return await read_body(response, limits.UPSTREAM_ANSWER_BYTES_MAX, Unavailable)


async def read_response(request: Request, answer: Answer) -> Response:
    """Read a node's small response completely, and return it for the client. Raises ATTEMPT_ERRORS."""
    try:
        body = await read_answer(answer)
    finally:
        answer.close()
    headers = answer_headers(answer)
    if not request.is_head:
        headers.popall("Content-Length", None)  # the request to the node may have been a HEAD
    return Response(body, status=answer.status, headers=headers)
