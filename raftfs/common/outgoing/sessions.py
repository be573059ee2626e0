"""aiohttp sessions for requests to nodes, and the errors and response helpers that all transports share."""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias
from weakref import WeakSet

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.client_middlewares import ClientHandlerType
lazy from aiohttp.connector import Connection
lazy from aiohttp.tracing import Trace

from raftfs import limits
from raftfs.common.net.file_parts import Descriptor, socket_of
from raftfs.common.net.resolver import RESOLVER
from raftfs.common.net.sockets import enable_keepalive
from raftfs.common.net.tls import refused_by_server
from raftfs.common.redaction import RedactedList
lazy from raftfs.common.outgoing.buffered_response import BufferedResponse
lazy from raftfs.errors import RaftfsError

ANSWER_HEADER_LINE_BYTES_MAX: Final = limits.HEADER_LINE_BYTES_MAX
RELAYED_BYTES_MIN: Final = 1024 * 1024  # the kernel copies larger responses from socket to socket

TlsSetting: TypeAlias = ssl.SSLContext | bool
"""An SSL context, or True to trust the system's CAs."""
NodeResponse: TypeAlias = "aiohttp.ClientResponse | BufferedResponse"
"""A response whose headers have arrived."""


class ConnectFailed(aiohttp.ClientConnectionError):
    """No usable connection was established, so the node received nothing."""


class CertificateRejected(aiohttp.ClientConnectionError):
    """The node aborted the TLS handshake because the client certificate is invalid or missing."""


ATTEMPT_ERRORS: Final = (aiohttp.ClientError, OSError)  # TimeoutError is an OSError
"""The errors of an attempt that are caused by the node or the network, not by the request."""

CONNECT_ERRORS: Final = (
    aiohttp.ClientConnectorError,
    aiohttp.ConnectionTimeoutError,
    ConnectFailed,
    CertificateRejected,
)
"""The errors that guarantee that the node did nothing: no byte of the request was sent, or none was read."""


class CachingResolver(AbstractResolver):
    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host,
                host=ip,
                port=port,
                family=socket.AF_INET6 if ":" in ip else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for ip in await RESOLVER.resolve(host)
        ]

    async def close(self) -> None:
        pass


class KeepaliveConnector(aiohttp.TCPConnector):
    """aiohttp's connection pool, with TCP keepalive and cached DNS lookups. Every session uses it or a subclass.
    ``on_socket`` receives each new socket before it connects."""

    def __init__(self, *, on_socket: Callable[[socket.socket], None] | None = None, **options: Any) -> None:
        super().__init__(resolver=CachingResolver(), socket_factory=partial(_create_socket, on_socket), **options)


def _create_socket(on_socket: Callable[[socket.socket], None] | None, address: aiohttp.AddrInfoType) -> socket.socket:
    family, kind, protocol, _, _ = address
    sock = socket.socket(family, kind, protocol)
    enable_keepalive(sock)
    if on_socket is not None:
        on_socket(sock)
    return sock


class NodeConnector(KeepaliveConnector):
    """A connection pool that checks for unsolicited data on reused connections."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._transports = WeakSet[asyncio.Transport]()

    async def connect(
        self, req: aiohttp.ClientRequest, traces: list[Trace], timeout: aiohttp.ClientTimeout
    ) -> Connection:
        connection = await super().connect(req, traces, timeout)
        if connection.protocol is not None and connection.protocol.should_close:
            # Data has arrived since the last response, and aiohttp would mistake it for the next one.
            connection.close()
            raise ConnectFailed("the node sent unsolicited data")
        if isinstance(connection.transport, asyncio.Transport):  # not under uvloop, whose loops end with the process
            self._transports.add(connection.transport)
        return connection

    async def close(self, **options: Any) -> None:
        """Also abort the connections of abandoned uploads, which stay open until the node has read their data."""
        await super().close(**options)
        for transport in list(self._transports):
            transport.abort()
        await asyncio.sleep(0)  # an aborted transport closes its socket in a callback


async def prevent_implicit_retry(request: aiohttp.ClientRequest, handler: ClientHandlerType) -> aiohttp.ClientResponse:
    """Send a request, and convert its errors to classes that aiohttp does not retry. Otherwise aiohttp resends a PUT
    when a pooled connection turns out to be closed, although the start of the body may already be consumed."""
    try:
        return await handler(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        rejected = refused_by_server(error)
        raise (CertificateRejected if rejected else aiohttp.ClientConnectionError)(str(error)) from error


def new_session(connector: NodeConnector, connect_s: float, **options: Any) -> aiohttp.ClientSession:
    """Return a session that never retries, stores no cookies and does not decompress bodies."""
    return aiohttp.ClientSession(
        connector=connector,
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=connect_s),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        max_line_size=limits.HEADER_LINE_BYTES_MAX,
        max_field_size=ANSWER_HEADER_LINE_BYTES_MAX,
        middlewares=(prevent_implicit_retry,),
        **options,
    )


def discard_session(session: aiohttp.ClientSession) -> None:
    """Mark a session as closed although its event loop has ended, so that aiohttp logs no error when it is freed."""
    if isinstance(session.connector, aiohttp.TCPConnector):
        # Without a loop, aiohttp has nothing to wait for. The override in NodeConnector would need one.
        with suppress(StopIteration):
            aiohttp.TCPConnector.close(session.connector).send(None)
    session.detach()


def response_url(response: NodeResponse) -> str:
    return str(response.url) if isinstance(response, aiohttp.ClientResponse) else response.url_text


async def read_next_body_bytes(response: NodeResponse) -> bytes:
    """Return the next bytes of a response's body, or empty bytes at its end. Raises ATTEMPT_ERRORS."""
    if response.content_length is None:
        return await response.content.readany()
    # Avoid readany: it joins the buffered pieces, and that copy takes longer than receiving them.
    return (await response.content.readchunk())[0]


async def read_body(response: NodeResponse, bytes_max: int, too_long: type[RaftfsError]) -> bytes:
    """Return a response's body. Raises ATTEMPT_ERRORS, or ``too_long`` if the body exceeds ``bytes_max``."""
    pieces: list[bytes] = RedactedList()  # the response may contain a secret
    size = 0
    while piece := await read_next_body_bytes(response):
        size += len(piece)
        pieces.append(piece)
        del piece
        if size > bytes_max:
            raise too_long(f"the response from {response.host} is larger than {bytes_max} bytes")
    return b"".join(pieces)


def plain_transport_of(response: NodeResponse | None, left_bytes: int) -> asyncio.Transport | None:
    """Return the transport on which the rest of a response's body arrives as it is. Return None if fewer than
    RELAYED_BYTES_MIN remain, or if TLS or a transfer encoding is in use."""
    if left_bytes < RELAYED_BYTES_MIN or not isinstance(response, aiohttp.ClientResponse):
        return None
    transport = None if response.connection is None or response.content.exception() else response.connection.transport
    if transport is None or transport.get_extra_info("sslcontext") or "Transfer-Encoding" in response.headers:
        return None
    return transport


def detach_socket(response: NodeResponse | None, left_bytes: int) -> tuple[bytes, Descriptor] | None:
    """Stop reading a response, and return its buffered bytes and its socket, so that the kernel can splice the rest.
    Return None if it has no plain transport."""
    transport = plain_transport_of(response, left_bytes)
    if transport is None:
        return None
    assert isinstance(response, aiohttp.ClientResponse)
    arrived = response.content.read_nowait()
    transport.pause_reading()  # only now, because aiohttp resumes reading whenever its buffer is drained
    return arrived, socket_of(transport)
