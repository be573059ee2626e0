"""Fuzz targets over real sockets: requests to a node, and responses to a frontend or a client."""

import asyncio
import contextlib
import re
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from typing import Any

from raftfs.client import AsyncClient
from raftfs.config import AuthConfig, FrontendConfig
from raftfs.errors import RaftfsError
from raftfs.server.frontend import Frontend
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.ports import free_address
from tests.support.raw_http import RawResponse, read_response
from tests.support.scripted_server import ScriptedServer, raw
from tests.system.fuzz.seeds import TOKEN
from tests.system.fuzz.workspace import Check
from tests.system.security.token_requests import sha256

RESPONSE_S_MAX = 30.0
"""Far above every deadline in the product, so anything slower is a hang."""

_PIECE_BYTES = 65536
INTERNAL_ERROR = b"internal server error"
AUTH = AuthConfig(root_tokens=[sha256(TOKEN)])


async def exchange(url: str, data: bytes) -> bytes:
    """Send ``data``, half-close, and return all bytes received until the server closes or an event stream starts."""
    host, port = url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        with contextlib.suppress(ConnectionError):
            writer.write(data)
            await writer.drain()
            writer.write_eof()
        received = b""
        with contextlib.suppress(ConnectionError):
            async with asyncio.timeout(RESPONSE_S_MAX):
                while (piece := await reader.read(_PIECE_BYTES)) and b"text/event-stream" not in received:
                    received += piece
        return received
    finally:
        writer.close()


def check_response(received: bytes) -> None:
    """Assert that the response is empty (for an incomplete request), or well-formed and not an internal error."""
    assert INTERNAL_ERROR not in received, received[:1000]
    if not received:
        return
    head, end, _ = received.partition(b"\r\n\r\n")
    line, *fields = head.split(b"\r\n")
    assert re.fullmatch(rb"HTTP/1\.[01] [1-5]\d\d [ -~]*", line), line
    assert end, head[:200]
    assert all(re.fullmatch(rb"[!-9;-~]+:[ -~\t\x80-\xff]*", field) for field in fields), head
    if line[9:10] in b"45":
        assert b"content-type: application/problem+json" in head.lower(), head


async def _assert_still_serving(url: str) -> None:
    host, port = url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(b"GET /livez HTTP/1.1\r\nHost: test\r\n\r\n")
    async with asyncio.timeout(RESPONSE_S_MAX):
        response = await read_response(reader)
    writer.close()
    assert isinstance(response, RawResponse), "no answer"
    assert response.status == 200, response


@contextmanager
def node_target(url: str | None = None) -> Iterator[Check]:
    """A node responds to any input without an internal error, and keeps serving."""
    with tempfile.TemporaryDirectory() as folder, asyncio.Runner() as runner:
        stack = AsyncExitStack()

        async def start() -> str:
            cluster = await stack.enter_async_context(
                InProcessCluster(Path(folder), nodes=1, deadline_s=2.0, auth=AUTH)
            )
            return cluster.urls[0]

        server = url or runner.run(start())

        async def check(data: bytes) -> None:
            check_response(await exchange(server, data))
            await _assert_still_serving(server)

        try:
            yield lambda data: runner.run(check(data))
        finally:
            runner.run(stack.aclose())


@contextmanager
def frontend_target(factory: Callable[[FrontendConfig], Any] = Frontend) -> Iterator[Check]:
    """A frontend gives its client an HTTP response, whatever the node sends."""
    with asyncio.Runner() as runner:
        stack, node = AsyncExitStack(), ScriptedServer()

        async def start() -> str:
            await stack.enter_async_context(node)
            listen = free_address()
            config = FrontendConfig(listen=listen, nodes=[node.url], request_deadline_s=0.3)
            return (await stack.enter_async_context(factory(config))).url

        url = runner.run(start())

        async def check(data: bytes) -> None:
            node.play(raw(data))
            for request in (
                b"GET /v1/files/a HTTP/1.1\r\nHost: t\r\n\r\n",
                b"GET /v1/dirs/ HTTP/1.1\r\nHost: t\r\n\r\n",
            ):
                received = await exchange(url, request)
                # A truncated or nonsensical node response may be relayed, but must not cause an internal error.
                assert INTERNAL_ERROR not in received, received[:500]
                assert not received or received.startswith(b"HTTP/1."), received[:200]
            await _assert_still_serving(url)

        try:
            yield lambda data: runner.run(check(data))
        finally:
            runner.run(stack.aclose())


@contextmanager
def client_target(factory: Callable[..., Any] = AsyncClient) -> Iterator[Check]:
    """A client call returns or raises a RaftfsError, whatever the server sends."""
    with asyncio.Runner() as runner:
        stack, server = AsyncExitStack(), ScriptedServer()
        runner.run(stack.enter_async_context(server))

        async def check(data: bytes) -> None:
            server.play(raw(data))
            async with factory([server.url], deadline_s=0.2, attempt_s=0.2) as fs:
                for call in (fs.stat, fs.read, fs.list_page, fs.remove):
                    with contextlib.suppress(RaftfsError):
                        async with asyncio.timeout(RESPONSE_S_MAX):
                            await call("/f")

        try:
            yield lambda data: runner.run(check(data))
        finally:
            runner.run(stack.aclose())


HTTP_TARGETS: dict[str, Callable[..., Any]] = {
    "http": node_target,
    "frontend": frontend_target,
    "client": client_target,
}
