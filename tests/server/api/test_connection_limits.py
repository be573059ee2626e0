"""The connection limit of a server, and idle connections that try to lock out other clients."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.net.tls import server_context
from tests.support.raw_http import read_response, request, send_raw
from tests.system.tls.invalid_certificates import valid_certificate

CONNECTIONS_MAX = 3
ATTACKERS = 50


class _GatedApp:
    """Responds only while ``may_respond`` is set."""

    has_audit_log = False

    def __init__(self) -> None:
        self.metrics, self.deadline_s = HttpMetrics(), 60.0
        self.may_respond = asyncio.Event()
        self.may_respond.set()
        self.received = asyncio.Semaphore(0)

    async def respond(self, request: Request) -> Response:
        self.received.release()
        await self.may_respond.wait()
        return Response(b"here")


Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@asynccontextmanager
async def open_connections(url: str, count: int, sends: bytes) -> AsyncIterator[list[Connection]]:
    """Open ``count`` connections and send ``sends`` on each."""
    parts = urlsplit(url)
    async with AsyncExitStack() as stack:
        found = []
        for _ in range(count):
            reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
            stack.callback(writer.close)
            writer.write(sends)
            found.append((reader, writer))
        yield found


async def test_connections_over_the_limit_get_503_while_accepted_ones_complete() -> None:
    """The rest of the process needs the remaining file descriptors."""
    app = _GatedApp()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, connections_max=CONNECTIONS_MAX) as server:
        app.may_respond.clear()
        async with open_connections(server.url, CONNECTIONS_MAX, request("GET", "/livez")) as busy:
            for _ in busy:
                await app.received.acquire()
            async with open_connections(server.url, 1, request("PUT", "/v1/files/a", bytes(8_000_000))) as late:
                for reader, writer in late:
                    await writer.drain()  # like many clients, it reads nothing before it has sent its body
                    response = await read_response(reader)
                    assert response is not None
                    assert (response.status, response.problem["code"]) == (503, "overloaded")
                    assert response.headers["retry-after"] == "1"
                    assert await reader.read() == b""
            app.may_respond.set()
            for reader, _ in busy:
                first = await read_response(reader)
                assert first is not None
                assert first.status == 200


async def test_incomplete_requests_do_not_lock_out_other_clients() -> None:
    """Slowloris: every connection of the server is held by a request whose head never ends."""
    async with HttpServer(_GatedApp(), "127.0.0.1:0", grace_s=0.1, connections_max=CONNECTIONS_MAX) as server:
        for head in (b"", b"GET /livez HTTP/1.1\r\nHost: x\r\nX-a: "):
            async with open_connections(server.url, ATTACKERS, head):
                response = await send_raw(server.url, request("GET", "/livez"))
                assert response is not None
                assert response.status == 200


async def test_request_whose_head_never_ends_times_out() -> None:
    """This holds even below the connection limit, while bytes keep arriving, and after an earlier request."""
    async with HttpServer(_GatedApp(), "127.0.0.1:0", grace_s=0.1, keep_alive_s=0.3) as server:
        for before in (b"", request("GET", "/livez")):
            async with open_connections(server.url, 1, before + b"GET /livez HTTP/1.1\r\nX-a: ") as [(reader, writer)]:
                if before:
                    assert await read_response(reader) is not None
                closed = asyncio.create_task(reader.read())
                while not closed.done():
                    writer.write(b"a")
                    await asyncio.sleep(0.02)
                with suppress(ConnectionError):
                    assert await closed == b""


def test_tls_connection_that_is_swept_twice_can_be_evicted(tmp_path: Path) -> None:
    """Its client ignores the TLS shutdown. The server runs on asyncio's own loop, to get asyncio's TLS transport."""
    files = valid_certificate(tmp_path, "server")
    tls = SimpleNamespace(server=server_context(files.cert, files.key))
    context = ssl.create_default_context(cafile=tmp_path / "ca.crt")

    def get(port: int) -> ssl.SSLSocket:
        client = context.wrap_socket(socket.create_connection(("127.0.0.1", port), 15), server_hostname="127.0.0.1")
        client.sendall(request("GET", "/livez"))
        assert client.recv(1000).startswith(b"HTTP/1.1 200 ")
        return client

    async def main() -> None:
        async with HttpServer(_GatedApp(), "127.0.0.1:0", grace_s=0.1, connections_max=1, tls=tls) as server:
            with await asyncio.to_thread(get, urlsplit(server.url).port):
                (connection,) = server.connections
                connection.close()
                connection.close()
                (await asyncio.to_thread(get, urlsplit(server.url).port)).close()
            async with asyncio.timeout(15):
                while server.connections:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)

    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        runner.run(main())


class _BodyReadingApp(_GatedApp):
    """Reads the request body for ``/livez?verbose``."""

    async def respond(self, request: Request) -> Response:
        if request.query_contains("verbose"):
            await request.body.read_all(1000)
        return await super().respond(request)


@pytest.mark.parametrize("target", ["/livez?verbose", "/livez"])
@pytest.mark.parametrize("follows", [b"", b"zz is no length of a chunk"])
async def test_disconnect_in_the_middle_of_a_body_logs_nothing(
    caplog: pytest.LogCaptureFixture, target: str, follows: bytes
) -> None:
    """This holds whether or not the handler reads the body."""
    head = request("GET", target, Transfer_Encoding="chunked")
    async with HttpServer(_BodyReadingApp(), "127.0.0.1:0", grace_s=60) as server:
        assert await send_raw(server.url, head + b"4\r\nhalf\r\n" + follows, close=True) is not None
    assert [record.getMessage() for record in caplog.records] == []
