"""Sessions of aiohttp for requests to nodes; the errors and answers of requests, however they are sent."""

from __future__ import annotations

import asyncio
import socket
import ssl
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.client_middlewares import ClientHandlerType

from raftfs import limits
from raftfs.net.file_parts import Descriptor, socket_of
from raftfs.net.resolver import RESOLVER
from raftfs.net.tls import refused_by_server

if TYPE_CHECKING:
    from aiohttp.connector import Connection
    from aiohttp.tracing import Trace

    from raftfs.errors import RaftfsError
    from raftfs.outgoing.multiplexing import WholeAnswer

Tls: TypeAlias = ssl.SSLContext | bool
"""a context, or True for the certificates that this machine trusts"""
Answer: TypeAlias = "aiohttp.ClientResponse | WholeAnswer"
"""an answer whose headers have arrived"""


class ConnectFailed(aiohttp.ClientConnectionError):
    """There was no connection, so the node did nothing."""


class CertificateRefused(aiohttp.ClientConnectionError):
    """The node ended the handshake over our certificate, or because we have none."""


ATTEMPT_ERRORS: Final = (aiohttp.ClientError, OSError, asyncio.TimeoutError)
"""Errors of an attempt for which the node or the network is the reason, and not the request."""

CONNECT_ERRORS: Final = (
    aiohttp.ClientConnectorError,
    aiohttp.ConnectionTimeoutError,
    ConnectFailed,
    CertificateRefused,
)
"""The errors of an attempt after which the node has certainly done nothing: no byte was sent, or the node did not look
at any."""


class CachingResolver(AbstractResolver):
    """Lets aiohttp use ``raftfs.net.resolver``."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host, host=ip, port=port, family=socket.AF_INET6 if ":" in ip else socket.AF_INET, proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for ip in await RESOLVER.resolve(host)
        ]  # fmt: skip

    async def close(self) -> None:
        pass


class Connector(aiohttp.TCPConnector):
    """Makes connections, and keeps them for the next request."""

    def __init__(self, **options: Any) -> None:
        super().__init__(resolver=CachingResolver(), **options)

    async def connect(
        self, req: aiohttp.ClientRequest, traces: list[Trace], timeout: aiohttp.ClientTimeout
    ) -> Connection:
        connection = await super().connect(req, traces, timeout)
        if getattr(connection.protocol, "should_close", False):
            # Something has arrived since the last answer. By itself, aiohttp takes it for the next one.
            connection.close()
            raise ConnectFailed("the node sent unsolicited data")
        return connection


async def _no_hidden_retry(request: aiohttp.ClientRequest, handler: ClientHandlerType) -> aiohttp.ClientResponse:
    """Send a request, and raise errors of classes after which aiohttp does not repeat it. By itself, aiohttp sends a
    PUT again if a kept connection turns out to be closed, and the beginning of the body may be lost by then."""
    try:
        return await handler(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        refused = refused_by_server(error)
        raise (CertificateRefused if refused else aiohttp.ClientConnectionError)(str(error)) from error


def new_session(connector: Connector, connect_s: float, **options: Any) -> aiohttp.ClientSession:
    """Return a session that sends each request once, keeps no cookies, and leaves compressed bodies as they are."""
    return aiohttp.ClientSession(
        connector=connector,
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=connect_s),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        max_line_size=limits.HEADER_LINE_BYTES_MAX,
        max_field_size=limits.ANSWER_HEADER_LINE_BYTES_MAX,
        middlewares=(_no_hidden_retry,),
        **options,
    )


def url_of(answer: Answer) -> str:
    """Return the URL of an answer as text, for messages."""
    return str(answer.url) if isinstance(answer, aiohttp.ClientResponse) else answer.address


async def next_piece(answer: Answer) -> bytes:
    """Return the next bytes of an answer's body; none at its end. Raises ATTEMPT_ERRORS."""
    if answer.content_length is None:
        return await answer.content.readany()
    # readany joins what has arrived, and to copy so much takes longer than to receive it.
    return (await answer.content.readchunk())[0]


async def read_body(answer: Answer, bytes_max: int, too_long: type[RaftfsError]) -> bytes:
    """Return the body of an answer. Raises ATTEMPT_ERRORS, and ``too_long`` if it has more than ``bytes_max`` bytes."""
    pieces, size = [], 0
    while piece := await next_piece(answer):
        size += len(piece)
        if size > bytes_max:
            raise too_long(f"the response from {answer.host} is larger than {bytes_max} bytes")
        pieces.append(piece)
    return b"".join(pieces)


def take_socket(answer: Answer | None, left_bytes: int) -> tuple[bytes, Descriptor] | None:
    """Stop reading an answer, and return the bytes that have arrived, and the connection from which the kernel can copy
    the others. Return None if fewer than RELAYED_BYTES_MIN are left, or if they are encrypted or encoded on the way."""
    if left_bytes < limits.RELAYED_BYTES_MIN or not isinstance(answer, aiohttp.ClientResponse):
        return None
    transport = None if answer.connection is None or answer.content.exception() else answer.connection.transport
    if transport is None or transport.get_extra_info("sslcontext") or "Transfer-Encoding" in answer.headers:
        return None
    arrived = answer.content.read_nowait()
    transport.pause_reading()  # not before, as aiohttp reads on as soon as its buffer has room
    return arrived, socket_of(transport)
