"""Sends the requests of a frontend to nodes: small ones in frames, others with aiohttp."""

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
    """Places that requests hold in turn, in the order of arrival. ``free``: number of places that no request holds or
    waits for."""

    def __init__(self, count: int) -> None:
        self.free = count
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def take(self) -> None:
        """Wait for a place, and take it. If one is free, ``free`` can be lowered instead."""
        if self.free:
            self.free -= 1
            return
        waiting = asyncio.get_running_loop().create_future()
        self._waiting.append(waiting)
        try:
            await waiting
        except asyncio.CancelledError:
            if not waiting.cancelled():
                self.give_back()  # it was given a place in the same moment
            raise

    def give_back(self) -> None:
        while self._waiting:
            if not (waiting := self._waiting.popleft()).done():
                waiting.set_result(None)
                return
        self.free += 1


class Upstream:
    """The connections of a frontend to nodes. Close it with :meth:`close`. ``tls``: credentials for https nodes; None:
    the certificates that this machine trusts. New connections use them as they are at that time. ``at_once``: how many
    exchanges wait for an answer at a time."""

    def __init__(self, tls: Contexts | None = None, at_once: int = limits.UPSTREAM_REQUESTS_MAX) -> None:
        self._at_once, self._places, self._backlog = at_once, Places(at_once), Backlog()
        self._session: aiohttp.ClientSession | None = None
        self._links, self.liveness = Links(), Liveness(self._probe)
        self._tls = tls
        self._public: ssl.SSLContext | None = None  # with the certificates that this machine trusts
        self._distrusted: dict[str, str] = {}  # node → why its certificate was refused last, as the log has it

    def _context(self, node: str) -> ssl.SSLContext | bool:
        """Return the TLS context for a node. Connections are pooled by context, so after a change of certificates no
        old connection is used again."""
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
                Connector(limit=0, keepalive_timeout=limits.UPSTREAM_IDLE_S_MAX),  # as many as clients need
                limits.UPSTREAM_CONNECT_S_MAX,
                skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding", "Content-Type"),
                max_headers=2 * limits.HEADERS_MAX,
                read_bufsize=limits.ANSWER_HELD_BYTES_MAX // 2,  # aiohttp holds twice as many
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
        """Wait for a place for an ``exchange``, in the order of arrival, and hold it until the answer begins. Raises
        Overloaded if none was free in time, or none would be. That time must not count as the silence of a node."""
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
        """Return the link to a node for ``begin``; None if there is none that takes whole answers, or no place."""
        link = self._links.get(node, self._context(node))
        return link if link is not None and link.takes_whole and self._places.free else None

    def begin(
        self, link: Link, method: str, target: str, headers: msgspec.Raw, body: bytes, tell: Tell, key: str
    ) -> int:
        """Send a plain request on a link that was just got, as ``Link.begin`` does. The request has a place as in a
        ``turn``, until ``end`` is called."""
        number = link.begin(method, target, headers, body, tell, key=key)
        assert number is not None, "plain requests are small and in ASCII"
        self._places.free -= 1
        return number

    def end(self) -> None:
        """Give back the place of a plain request."""
        self._places.give_back()

    async def exchange(
        self, node: str, method: str, target: str, headers: CIMultiDict[str], body: bytes = b"",
        on_reached: Callable[[], None] | None = None, begun: asyncio.Future[FramedAnswer] | None = None,
    ) -> Answer:  # fmt: skip
        """Send a small request as ``send`` does, but in a frame if that is possible: for use in a ``turn``. ``begun``:
        the answer to it, if ``begin`` has sent it."""
        by_http = partial(self.send, node, method, target, headers, body, on_reached=on_reached)
        return await self._links.send(
            node, self._context(node), method, target, headers, body, by_http, on_reached, begun
        )

    async def send(
        self, node: str, method: str, target: str, headers: CIMultiDict[str],
        body: bytes | AsyncIterable[bytes] | None, *, expect: bool = False,
        on_reached: Callable[[], None] | None = None,
    ) -> aiohttp.ClientResponse:  # fmt: skip
        """Send a request and return the answer as soon as its headers are there. ``on_reached`` is called before the
        first byte is sent. Raises ATTEMPT_ERRORS."""
        with self._noting_distrust(node):
            return await self._open().request(
                method, URL(node + target, encoded=True), headers=headers, data=body, expect100=expect,
                allow_redirects=False, ssl=self._context(node), trace_request_ctx=on_reached,
            )  # fmt: skip

    @contextmanager
    def _noting_distrust(self, node: str) -> Iterator[None]:
        """Log once that a node cannot be trusted. Nodes that do not answer are not logged."""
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
        """Send a liveness probe, on the multiplexed connection if there is one, so that it is tested, too."""
        return await self.exchange(node, "GET", PROBE_TARGET, CIMultiDict())

    async def ask(self, node: str, target: str, *, timeout_s: float) -> bytes:
        """GET a small answer without waiting for a ``turn``, as a silent node may hold all of them. Raises
        ATTEMPT_ERRORS, also for a status other than 200."""
        async with asyncio.timeout(timeout_s):
            response = await self.send(node, "GET", target, CIMultiDict(), None)
            try:
                if response.status != 200:
                    raise aiohttp.ClientConnectionError(f"{node} responded with status {response.status}")
                return await read_answer(response)
            finally:
                response.close()


def _tracing() -> aiohttp.TraceConfig:
    """Have aiohttp call the ``trace_request_ctx`` of a request as soon as that has a connection."""

    async def reached(_session: aiohttp.ClientSession, context: SimpleNamespace, _params: object) -> None:
        if context.trace_request_ctx is not None:
            context.trace_request_ctx()

    tracing = aiohttp.TraceConfig()
    tracing.on_connection_create_end.append(reached)
    tracing.on_connection_reuseconn.append(reached)
    return tracing


def forward_headers(request: Request, *, timeout_s: float, guarded: bool) -> CIMultiDict[str]:
    """Return the headers of a request for the next node: without those of the client's connection, and with raftfs's
    own ones for this hop. ``guarded``: only a node that authenticates callers may do the request."""
    headers = request.headers
    dropped = _NOT_FORWARDED
    if (connection := headers.get("Connection")) is not None:
        # RFC 9110, 7.6.1, forbids to name headers here that are meant for the final server. If such a one were dropped,
        # a precondition could be lost, or the key under which a write may be repeated.
        dropped = dropped | ({name.strip().lower() for name in connection.split(",")} - header_names.END_TO_END)
    out = CIMultiDict((name, _utf8(value)) for name, value in headers.items() if name.lower() not in dropped)
    out.update(hop_headers(request.client, request.hops(), timeout_s=timeout_s, guarded=guarded))
    return out


def hop_headers(client: Client, hops: int, *, timeout_s: float, guarded: bool) -> dict[str, str]:
    """Return raftfs's own headers for the next node, of a request that came through ``hops`` forwarders. The other
    arguments are those of ``forward_headers``."""
    out = {header_names.FORWARDED: str(hops + 1), header_names.CLIENT: client.address}
    if client.folder:
        out[header_names.FOLDER] = client.folder
    if client.certificate is not None:
        out[header_names.CERTIFICATE] = client.certificate
    if guarded or client.unknown_host:
        out[header_names.AUTH] = header_names.REQUIRED
    if client.unknown_host:
        out[header_names.HOST] = client.unknown_host
    # A little less than the time left, so that the node's own answer still arrives in time.
    out[header_names.TIMEOUT] = f"{max(0.01, timeout_s - min(0.25, timeout_s / 10)):.3f}"
    return out


def _utf8(value: str) -> str:
    """Return the value of a header with U+FFFD for each byte that is not UTF-8. aiohttp would leave it out, so
    the node could take a wrong value for a right one."""
    return value if value.isascii() else value.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def answer_headers(response: Answer) -> CIMultiDict[str]:
    """Return the headers of an answer without those of its connection."""
    dropped = header_names.HOP_BY_HOP
    return CIMultiDict((name, value) for name, value in response.headers.items() if name.lower() not in dropped)


async def read_answer(response: Answer) -> bytes:
    """Return the body of an answer. Raises ATTEMPT_ERRORS, and Unavailable if the body is not small."""
    return await read_body(response, limits.UPSTREAM_ANSWER_BYTES_MAX, Unavailable)


async def read_response(request: Request, answer: Answer) -> Response:
    """Return an answer with all of its body, which must be small. Raises ATTEMPT_ERRORS."""
    try:
        body = await read_answer(answer)
    finally:
        answer.close()
    headers = answer_headers(answer)
    if not request.is_head:
        headers.popall("Content-Length", None)  # the request to the node may have been a HEAD
    return Response(body, status=answer.status, headers=headers)
