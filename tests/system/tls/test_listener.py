"""The TLS listener: protocol versions, handshake timeouts and limits, and the response to plain-text clients."""

import asyncio
import json
import os
import select
import shutil
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import uvloop

from raftfs.common.net.listener import TlsListener
from raftfs.common.net.loop_errors import log_loop_error
from raftfs.common.net.tls import LoadedContexts, server_context
from tests.support.polling import until
from tests.system.tls.invalid_certificates import unverified_context, valid_certificate
from tests.system.tls.server import running_server, server_credentials

WAIT_S_MAX = 60.0


class Echo(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)


@asynccontextmanager
async def running_listener(ca: Path, **limits: object) -> AsyncIterator[tuple[TlsListener, int]]:
    files = valid_certificate(ca, "server")
    tls = LoadedContexts(server_context(files.cert, files.key), None, None)
    listener = TlsListener("test", tls, Echo, **limits)  # type: ignore[arg-type]
    await listener.start("127.0.0.1", 0)
    try:
        yield listener, listener.sockets[0].getsockname()[1]
    finally:
        listener.close()
        await listener.wait_closed()


async def close_tls(writer: asyncio.StreamWriter) -> None:
    """A TLS shutdown takes a round trip. If the event loop ends before that, the socket leaks into a later test."""
    writer.close()
    await writer.wait_closed()


async def echo_succeeds(port: int) -> bool:
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=unverified_context(), server_hostname="server"
    )
    writer.write(b"hi")
    response = await reader.readexactly(2)
    await close_tls(writer)
    return response == b"hi"


async def test_connection_with_small_buffers_carries_data_and_reports_a_failed_handshake(tmp_path: Path) -> None:
    async with running_listener(tmp_path, count_connections=lambda: 1000) as (listener, port):
        with pytest.raises(ssl.SSLCertVerificationError):
            await asyncio.open_connection("127.0.0.1", port, ssl=ssl.create_default_context())
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=unverified_context())
        data = os.urandom(3_000_000)
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
        await close_tls(writer)
        assert listener.rejected_count == 1


PARTIAL_HANDSHAKES = {
    "nothing": b"",
    "the beginning": b"\x16",
    "half a record": b"\x16\x03\x01\x02\x00" + b"\x01\x00\x01\xfc\x03",
}


@pytest.mark.parametrize("half", PARTIAL_HANDSHAKES)
async def test_partial_handshake_times_out(tmp_path: Path, half: str) -> None:
    async with running_listener(tmp_path, handshake_s=0.2) as (listener, port), asyncio.timeout(WAIT_S_MAX):
        # The second connection shows that the listener still accepts. A whole handshake could exceed the short limit.
        for count in (1, 2):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(PARTIAL_HANDSHAKES[half])
            (end,) = await asyncio.gather(reader.read(), return_exceptions=True)
            assert end == b"" or isinstance(end, ConnectionError)
            assert listener.rejected_count == count
            writer.close()


@pytest.mark.parametrize("half", PARTIAL_HANDSHAKES)
async def test_partial_handshakes_are_limited_and_do_not_lock_out_other_clients(tmp_path: Path, half: str) -> None:
    """The timeout is effectively infinite here, so only the limit on their number can end the handshakes."""
    async with (
        running_listener(tmp_path, handshake_s=3600.0, handshakes_max=8) as (listener, port),
        asyncio.timeout(WAIT_S_MAX),
    ):
        held = []
        for _ in range(50):
            held.append(await asyncio.open_connection("127.0.0.1", port))
            held[-1][1].write(PARTIAL_HANDSHAKES[half])
            if len(held) % 10 == 0:
                assert await echo_succeeds(port)
        for reader, _ in held[:40]:
            await asyncio.gather(reader.read(), return_exceptions=True)  # the connection ends, with or without a reset
        assert len(listener._handshakes) <= 8
        for _, writer in held:
            writer.close()


async def test_asyncio_server_keeps_all_partial_handshakes_open(tmp_path: Path) -> None:
    """Validates the previous test against a server without a handshake limit."""
    files = valid_certificate(tmp_path, "server")
    loop = asyncio.get_running_loop()
    context = server_context(files.cert, files.key)
    server = await loop.create_server(Echo, "127.0.0.1", 0, ssl=context, ssl_handshake_timeout=3600.0)
    port = server.sockets[0].getsockname()[1]
    held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(50)]
    assert await echo_succeeds(port)
    reads = [asyncio.create_task(reader.read()) for reader, _ in held[:40]]
    done, _ = await asyncio.wait(reads, timeout=0.5)
    assert not done
    for read in reads:
        read.cancel()
    for _, writer in held:
        writer.transport.abort()
    server.close()
    await asyncio.sleep(0.05)


async def test_old_versions_of_tls_are_not_offered(tmp_path: Path) -> None:
    async with running_listener(tmp_path) as (_, port):
        for version in (ssl.TLSVersion.TLSv1, ssl.TLSVersion.TLSv1_1):
            with pytest.warns(DeprecationWarning, match="deprecated"):
                context = unverified_context(version=version)
            with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
                await asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname="server")
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            context = unverified_context(version=version)
            _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname="server")
            await close_tls(writer)


async def allows_renegotiation(port: int, openssl: str) -> bool:
    """Return True if the server accepts a second handshake on a connection."""
    process = await asyncio.create_subprocess_exec(
        openssl,
        "s_client",
        "-tls1_2",
        "-connect",
        f"127.0.0.1:{port}",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    output = b""
    async with asyncio.timeout(WAIT_S_MAX):
        while b"Verify return code" not in output:
            piece = await process.stdout.read(65536)
            assert piece, output.decode()
            output += piece
        process.stdin.write(b"R\n")
        while b"RENEGOTIATING" not in output:  # s_client recognises a command only if it arrives alone
            piece = await process.stdout.read(65536)
            assert piece, output.decode()
            output += piece
        process.stdin.write(b"ping\n")
        while b"ping" not in output and (piece := await process.stdout.read(65536)):
            output += piece
        process.stdin.close()
        await process.wait()
    return b"ping" in output


async def test_renegotiation_is_not_offered(tmp_path: Path) -> None:
    openssl = shutil.which("openssl")
    if openssl is None:
        pytest.skip("there is no openssl command here")
    files = valid_certificate(tmp_path, "server")
    async with running_listener(tmp_path) as (_, port):
        assert not await allows_renegotiation(port, openssl)
    context = server_context(files.cert, files.key)
    context.options = (context.options & ~ssl.OP_NO_RENEGOTIATION) | 1 << 8  # OpenSSL's ALLOW_CLIENT_RENEGOTIATION
    server = await asyncio.get_running_loop().create_server(Echo, "127.0.0.1", 0, ssl=context)
    async with server:
        assert await allows_renegotiation(server.sockets[0].getsockname()[1], openssl), (
            "the check notices one that does"
        )


async def test_tls_session_cannot_be_resumed_after_a_reload(tmp_path: Path) -> None:
    """Otherwise a client could reconnect after its CA was removed."""
    credentials = server_credentials(tmp_path)
    async with running_server(credentials) as url:

        def connect(context: ssl.SSLContext, session: ssl.SSLSession | None) -> tuple[ssl.SSLSession | None, bool]:
            plain = socket.create_connection(("127.0.0.1", int(url.rsplit(":", 1)[1])), timeout=WAIT_S_MAX)
            with context.wrap_socket(plain, server_hostname="server", session=session) as conn:
                conn.sendall(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                assert conn.recv(65536).startswith(b"HTTP/1.1 200")
                return conn.session, bool(conn.session_reused)

        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            context = unverified_context(version=version)
            session, _ = await asyncio.to_thread(connect, context, None)
            assert session is None or not session.has_ticket
            assert credentials.reload()
            _, resumed = await asyncio.to_thread(connect, context, session)
            assert not resumed


@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT"])
async def test_plain_text_request_gets_a_tls_required_error(tmp_path: Path, method: str) -> None:
    async with running_server(server_credentials(tmp_path)) as url, asyncio.timeout(WAIT_S_MAX):
        reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rsplit(":", 1)[1]))
        body = b"x" * 1_000_000 if method == "PUT" else b""
        writer.write(f"{method} /v1/files/a HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
        head, _, content = (await reader.read()).partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 400 ")
        assert b"Raftfs-Error: tls_required" in head
        if method == "HEAD":
            assert content == b""
        else:
            assert json.loads(content)["detail"] == "This port requires TLS: the URL must begin with https://"
        writer.close()


async def test_client_that_leaves_during_the_handshake_causes_no_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "raftfs.common.net.listener")
    async with running_listener(tmp_path, handshake_s=WAIT_S_MAX) as (listener, port):
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(PARTIAL_HANDSHAKES["half a record"])
        await until(lambda: listener.rejected_count == 1)
    assert [record.levelname for record in caplog.records if "rejected" in record.message] == ["INFO"]


async def test_connection_attempt_that_is_cancelled_as_its_handshake_ends_logs_no_error(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def cancel_attempts(port: int) -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(log_loop_error)
        for iterations in range(1, 5):
            echo = Echo()
            sock = socket.create_connection(("127.0.0.1", port))
            descriptor = sock.fileno()
            attempt = loop.create_task(
                loop.create_connection(lambda echo=echo: echo, sock=sock, ssl=unverified_context(), server_hostname="")
            )
            for _ in range(iterations):
                await asyncio.sleep(0)
            select.select([descriptor], [], [], 0.2)  # a busy loop, so that the server's response is already there
            attempt.cancel()
            await asyncio.wait([attempt])
            if hasattr(echo, "transport"):  # even if it was cancelled: its TLS shutdown could outlast the loop
                echo.transport.abort()
        loop.call_exception_handler({"message": "a bug", "exception": RuntimeError()})

    async with running_listener(tmp_path) as (_, port):
        await asyncio.to_thread(uvloop.run, cancel_attempts(port))
        assert await echo_succeeds(port)
    assert [record.message for record in caplog.records if record.levelname == "ERROR"] == ["a bug"]
