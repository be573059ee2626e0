"""Sends a frontend's requests to nodes: small ones as frames on a multiplexed connection, the rest with aiohttp."""

import asyncio
import logging
import ssl
from collections.abc import AsyncIterable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Final

import aiohttp
from multidict import CIMultiDict
from yarl import URL

from raftfs import limits
from raftfs.common.http import Request, Response, header_names
from raftfs.common.http.interned_headers import MutableHeaders
from raftfs.common.http.request import ClientInfo
from raftfs.common.net.tls import Contexts, explain, verifying_context
from raftfs.common.outgoing.buffered_response import BufferedResponse
from raftfs.common.outgoing.liveness import PROBE_TARGET, LivenessProber
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, MultiplexedPool
from raftfs.common.outgoing.sessions import NodeConnector, NodeResponse, new_session, read_body
from raftfs.common.protocol.multiplexing_protocol import FramedResponse
from raftfs.errors import Unavailable

log = logging.getLogger(__name__)

UPSTREAM_CONNECT_S_MAX: Final = 1.0
UPSTREAM_IDLE_S_MAX: Final = 30.0  # unused connections to nodes are closed after this time
UPSTREAM_ANSWER_BYTES_MAX: Final = 1024 * 1024  # for responses that are neither a file nor a listing

_NOT_FORWARDED = header_names.HOP_BY_HOP | {
    "host",
    "content-length",
    "expect",
    "raftfs-timeout",
    "raftfs-forwarded",
    "raftfs-certificate",
    "raftfs-client",
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
}


@dataclass(slots=True, repr=False)  # the headers may contain a token
class RequestHead:
    """A request without its body, and the URL of the node that receives it."""

    node: str
    method: str
    target: str
    headers: CIMultiDict[str]


class Upstream:
    """A frontend's connections to nodes. ``tls`` holds the credentials for new HTTPS connections; None uses the system
    trust store."""

    def __init__(self, tls: Contexts | None = None) -> None:
        self._session: aiohttp.ClientSession | None = None
        self._pool, self.liveness = MultiplexedPool(), LivenessProber(self._send_liveness_probe)
        self._tls = tls
        self._system_tls_context: ssl.SSLContext | None = None
        self._logged_tls_errors: dict[str, str] = {}  # node → the last logged reason for rejecting its certificate

    def _tls_context(self, node: str) -> ssl.SSLContext | bool:
        """Return a node's TLS context. Connections are pooled by context, so none is reused after a reload."""
        if self._tls is not None:
            return self._tls.client
        if not node.startswith("https://"):
            return True
        if self._system_tls_context is None:
            self._system_tls_context = verifying_context()
        return self._system_tls_context

    def _ensure_session(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = new_session(
                NodeConnector(limit=0, keepalive_timeout=UPSTREAM_IDLE_S_MAX),  # no limit on the connection count
                UPSTREAM_CONNECT_S_MAX,
                skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding", "Content-Type"),
                max_headers=2 * limits.HEADERS_MAX,
                read_bufsize=limits.ANSWER_HELD_BYTES_MAX // 2,  # aiohttp buffers twice this size, and one more read
                trace_configs=[_connection_trace_config()],
            )
        return self._session

    async def close(self) -> None:
        await self.liveness.close()
        await self._pool.close()
        if self._session is not None:
            await self._session.close()

    def fast_path_connection(self, node: str) -> MultiplexedConnection | None:
        """Return the node's multiplexed connection, if it is established."""
        return self._pool.get(node, self._tls_context(node))

    async def send_prefer_multiplexed(
        self,
        head: RequestHead,
        body: bytes = b"",
        on_connected: Callable[[], None] | None = None,
        pending: asyncio.Future[FramedResponse] | None = None,
    ) -> NodeResponse:
        """Like ``send``, but use the multiplexed connection if possible. ``pending`` is the future response if the
        fast path has already sent the request."""
        node = head.node
        tls = self._tls_context(node)
        buffered = None
        if pending is not None:
            buffered = BufferedResponse.from_frame(node, head.method, head.target, await pending)
        elif (multiplexed := self._pool.get(node, tls)) is not None:
            buffered = await multiplexed.request(head.method, head.target, head.headers, body, on_connected)
        if buffered is not None and buffered.status != 0:
            return buffered
        sent_s = asyncio.get_running_loop().time()
        response = await self.send(head, body, on_connected=on_connected)
        self._pool.record_http_transfer(node, response, sent_s)
        self._pool.connect_in_background(node, tls)
        return response

    async def send(
        self,
        head: RequestHead,
        body: bytes | AsyncIterable[bytes] | None,
        *,
        expect: bool = False,
        on_connected: Callable[[], None] | None = None,
    ) -> aiohttp.ClientResponse:
        """Send a request and return as soon as the response headers arrive. ``on_connected`` is called before the first
        byte is sent. Raises ATTEMPT_ERRORS."""
        with self._log_tls_errors(head.node):
            return await self._ensure_session().request(
                head.method,
                URL(head.node + head.target, encoded=True),
                headers=head.headers,
                data=body,
                expect100=expect,
                allow_redirects=False,
                ssl=self._tls_context(head.node),
                trace_request_ctx=on_connected,
            )

    @contextmanager
    def _log_tls_errors(self, node: str) -> Iterator[None]:
        """Log once that a node's certificate was rejected. Unreachable nodes are not logged."""
        try:
            yield
        except aiohttp.ClientConnectionError as error:
            reason = explain(error) if node.startswith("https://") else None
            logged = self._logged_tls_errors
            if reason is not None and logged.get(node) != reason and len(logged) < limits.NODES_KNOWN_MAX:
                logged[node] = reason
                log.error("cannot connect to %s: %s", node, reason)
            raise
        self._logged_tls_errors.pop(node, None)

    async def _send_liveness_probe(self, node: str) -> NodeResponse:
        """Send a liveness probe, over the multiplexed connection if there is one, so that the probe tests it too."""
        head = RequestHead(node, "GET", PROBE_TARGET, CIMultiDict())
        return await self.send_prefer_multiplexed(head)

    async def get_small_body(self, node: str, target: str, *, timeout_s: float) -> bytes:
        """GET a small body. Raises ATTEMPT_ERRORS, including for any status other than 200."""
        async with asyncio.timeout(timeout_s):
            head = RequestHead(node, "GET", target, CIMultiDict())
            response = await self.send(head, None)
            try:
                if response.status != 200:
                    raise aiohttp.ClientConnectionError(f"{node} responded with status {response.status}")
                return await read_small_body(response)
            finally:
                response.close()


def _connection_trace_config() -> aiohttp.TraceConfig:
    """Make aiohttp call a request's ``trace_request_ctx`` as soon as the request has a connection."""

    async def notify(_session: aiohttp.ClientSession, context: SimpleNamespace, _params: object) -> None:
        if context.trace_request_ctx is not None:
            context.trace_request_ctx()

    tracing = aiohttp.TraceConfig()
    tracing.on_connection_create_end.append(notify)
    tracing.on_connection_reuseconn.append(notify)
    return tracing


def forward_headers(request: Request, *, timeout_s: float, requires_auth: bool) -> CIMultiDict[str]:
    """Return a request's headers for the next node, with hop-by-hop headers replaced by raftfs's own for this hop.
    ``requires_auth``: only a node that authenticates callers may execute the request."""
    headers = request.headers
    dropped = _NOT_FORWARDED
    if (connection := headers.get("Connection")) is not None:
        # RFC 9110, 7.6.1, forbids listing end-to-end headers in Connection. Dropping one could lose a precondition or
        # the idempotency key.
        dropped = dropped | ({name.strip().lower() for name in connection.split(",")} - header_names.END_TO_END)
    out = MutableHeaders(
        (name, _replace_invalid_utf8(value)) for name, value in headers.items() if name.lower() not in dropped
    )
    out.update(next_hop_headers(request.client, request.hop_count(), timeout_s=timeout_s, requires_auth=requires_auth))
    return out


def next_hop_headers(client: ClientInfo, hops: int, *, timeout_s: float, requires_auth: bool) -> dict[str, str]:
    """Return raftfs's headers for the next hop of a request that has passed through ``hops`` forwarders."""
    out = {header_names.FORWARDED: str(hops + 1), header_names.CLIENT: client.address}
    if client.folder:
        out[header_names.PATH_PREFIX] = client.folder
    if client.certificate is not None:
        out[header_names.CERTIFICATE] = client.certificate
    if requires_auth or client.unknown_host:
        out[header_names.AUTH] = header_names.AUTH_REQUIRED
    if client.unknown_host:
        out[header_names.HOST] = client.unknown_host
    # Slightly less than the remaining time, so that the node's own response still arrives before the deadline.
    out[header_names.TIMEOUT] = f"{max(0.01, timeout_s - min(0.25, timeout_s / 10)):.3f}"
    return out


def _replace_invalid_utf8(value: str) -> str:
    """Replace invalid bytes with U+FFFD. aiohttp would drop them, which could make an invalid header look valid."""
    return value if value.isascii() else value.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def end_to_end_headers(response: NodeResponse) -> CIMultiDict[str]:
    dropped = header_names.HOP_BY_HOP
    return MutableHeaders((name, value) for name, value in response.headers.items() if name.lower() not in dropped)


async def read_small_body(response: NodeResponse) -> bytes:
    """Return the body of a node's response. Raises ATTEMPT_ERRORS, and Unavailable if the body is too large."""
    return await read_body(response, UPSTREAM_ANSWER_BYTES_MAX, Unavailable)


async def buffer_response(request: Request, response: NodeResponse) -> Response:
    """Read a node's small response completely, and return it for the client. Raises ATTEMPT_ERRORS."""
    try:
        async with asyncio.timeout(limits.UPSTREAM_SILENCE_S_MAX):
            body = await read_small_body(response)
    finally:
        response.close()
    headers = end_to_end_headers(response)
    if not request.is_head:
        headers.popall("Content-Length", None)  # the request to the node may have been a HEAD
    return Response(body, status=response.status, headers=headers)
