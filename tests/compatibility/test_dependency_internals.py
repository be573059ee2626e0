"""The undocumented behavior of Python and of libraries that raftfs relies on. These tests are part of ``make test``, so
that an upgrade which changes it fails at once. tests/repository/test_private_names.py lists the private names."""

import asyncio
import inspect
import logging
import socket
import subprocess
import sys
import warnings
from asyncio.sslproto import SSLProtocol
from contextlib import closing
from pathlib import Path
from types import FrameType, SimpleNamespace

import aiofiles
import aiohttp
import pytest
import uvloop
from PIL import AvifImagePlugin
from pysyncobj import version as pysyncobj_version

from raftfs import pytest_plugin
from raftfs.client.async_files import reject_async_file
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.http.connections.aiohttp_server import AiohttpHandler
from raftfs.common.http.monitoring.process_metrics import ProcessMetrics
from raftfs.common.loop_shutdown import ShutdownHook
from raftfs.common.net.small_tls_buffers import accept_with_small_buffers
from raftfs.common.net.tls import server_context
from raftfs.common.outgoing.sessions import ConnectFailed, NodeConnector, discard_session, new_session
from raftfs.errors import ConfigError
from raftfs.limits import BODY_IDLE_S_MAX
from raftfs.server.consensus.core import engine
from raftfs.server.state.storage.read_hooks import hookable_vfs
from raftfs_cli.arguments.verbs import VerbGroup
from raftfs_cli.dispatch import _RootGroup
from raftfs_cli.terminal.help_text import CliCommand, CliGroup
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.support.polling import until
from tests.support.repository import ROOT
from tests.system.tls.invalid_certificates import unverified_context, valid_certificate

OVERRIDES = {
    AiohttpHandler: "finish_response handle_error log_exception shutdown",
    CliCommand: "format_help parse_args",
    CliGroup: "format_help parse_args",
    NodeConnector: "connect",
    ProcessMetrics: "_boot_time",
    SimLoop: "_asyncgen_finalizer_hook _process_events _run_once _timer_handle_cancelled _write_to_self",
    VerbGroup: "get_command",
    _RootGroup: "format_help list_commands resolve_command",
}


@pytest.mark.parametrize("subclass", OVERRIDES, ids=lambda subclass: subclass.__name__)
def test_overridden_methods_still_exist_with_the_same_parameters(subclass: type) -> None:
    base = next(one for one in subclass.__mro__ if not one.__module__.startswith("raftfs"))
    for name in OVERRIDES[subclass].split():
        ours, theirs = (inspect.signature(getattr(one, name)).parameters.values() for one in (subclass, base))
        assert [one.kind for one in ours] == [one.kind for one in theirs], name


# aiohttp


class _ReadingApp:
    def __init__(self) -> None:
        self.metrics = HttpMetrics()
        self.deadline_s = 10 * BODY_IDLE_S_MAX
        self.has_audit_log = False
        self.is_reading = asyncio.Event()

    async def respond(self, request: Request) -> Response:
        self.is_reading.set()
        return Response(await request.body.read_all(1000))


async def test_aiohttp_body_fails_as_soon_as_its_parser_does() -> None:
    app = _ReadingApp()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", int(server.url.rpartition(":")[2]))
        with closing(writer):
            # Our own parser leaves a chunked DELETE to aiohttp.
            writer.write(b"DELETE /v1/files/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
            async with asyncio.timeout(BODY_IDLE_S_MAX / 2):
                await app.is_reading.wait()
                writer.write(b"not a size\r\n")
                await reader.readuntil(b"the rest of the request is not valid HTTP/1.1")


async def test_aiohttp_connection_with_unsolicited_data_is_not_reused() -> None:
    loop = asyncio.get_running_loop()
    response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
    sockets: list[socket.socket] = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        async with new_session(NodeConnector(on_socket=sockets.append), 60) as session:
            first = asyncio.ensure_future(session.get(url))
            node, _ = await loop.sock_accept(listener)
            with node:
                await loop.sock_recv(node, 10_000)
                node.send(response)
                (await first).release()
                node.send(response)
                await until(lambda: not _has_unread_data(sockets[0]))
                with pytest.raises(ConnectFailed, match="unsolicited"):
                    await session.get(url)


def _has_unread_data(sock: socket.socket) -> bool:
    try:
        return bool(sock.recv(1, socket.MSG_PEEK))
    except BlockingIOError:
        return False


def test_aiohttp_session_is_discarded_without_its_loop() -> None:
    async def create_session() -> aiohttp.ClientSession:
        return new_session(NodeConnector(), 60)

    session = asyncio.run(create_session())
    connector = session.connector
    discard_session(session)
    assert session.closed
    assert connector.closed


# asyncio


def test_waking_the_loop_keeps_the_error_of_a_signal_handler() -> None:
    def raise_after_send(frame: FrameType, event: str, function: object) -> None:
        if event == "c_return" and function.__name__ == "send":
            raise TimeoutError("from a signal handler")

    thread = EventLoopThread()
    try:
        sys.setprofile(raise_after_send)
        with pytest.raises(TimeoutError, match="from a signal handler"):
            thread.loop.call_soon_threadsafe(int)
    finally:
        sys.setprofile(None)
        thread.stop()


def test_shutdown_hook_does_not_warn_after_the_shutdown() -> None:
    async def create_hook_late() -> None:
        await asyncio.get_running_loop().shutdown_asyncgens()
        await ShutdownHook(lambda: asyncio.sleep(0)).cancel()

    with warnings.catch_warnings(record=True, action="always") as caught:
        asyncio.run(create_hook_late())
    assert [one.message for one in caught if "shutdown_asyncgens" in str(one.message)] == []


async def test_blocking_client_recognizes_the_files_of_another_loop() -> None:
    async with aiofiles.open(__file__, "rb") as file:
        for source in (file, asyncio.StreamReader()):
            with pytest.raises(TypeError, match="is asynchronous"):
                reject_async_file("data", source)


async def _accept_tls_and_receive(ca: Path) -> tuple[int, int]:
    """Return the read buffer limits of the accepted connection."""
    files = valid_certificate(ca, "server")
    reader = asyncio.StreamReader()
    accepted: list[asyncio.StreamWriter] = []
    protocol = asyncio.StreamReaderProtocol(reader, lambda _, writer: accepted.append(writer))
    server_side, client_side = socket.socketpair()
    _, (_, client) = await asyncio.gather(
        accept_with_small_buffers(protocol, server_side, server_context(files.cert, files.key), 60),
        asyncio.open_connection(sock=client_side, ssl=unverified_context(), server_hostname="server"),
    )
    client.write(b"data")
    assert await reader.readexactly(4) == b"data"
    limits = accepted[0].transport.get_read_buffer_limits()
    client.close()
    await client.wait_closed()
    accepted[0].close()
    await accepted[0].wait_closed()
    return limits


def test_tls_buffers_are_small(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    _, high = uvloop.run(_accept_tls_and_receive(tmp_path))
    assert high == 16 * 1024
    assert caplog.messages == []


def test_tls_works_with_a_warning_if_buffers_cannot_shrink(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.delattr(SSLProtocol, "_set_read_buffer_limits")  # uvloop has its own class
    uvloop.run(_accept_tls_and_receive(tmp_path))
    assert "does not let raftfs shrink the buffers" in caplog.text


# The rest of the standard library


def test_finalizers_run_after_all_exit_functions_and_not_when_those_are_cleared() -> None:
    script = """
import atexit, sys
atexit.register(print, "registered first")
from raftfs.client.finalizers import Finalizer
Finalizer(sys, lambda: print("closed"))
if sys.argv[1] == "clear":
    atexit._clear()  # as multiprocessing does in a child
    print("still open")
"""

    def run(argument: str) -> list[str]:
        return subprocess.check_output([sys.executable, "-c", script, argument], cwd=ROOT, text=True).splitlines()

    assert run("exit") == ["registered first", "closed"]
    assert run("clear")[0] == "still open"


def test_loggers_can_be_listed() -> None:
    assert logging.getLogger("raftfs.common.net.small_tls_buffers") in logging.root.manager.loggerDict.values()


def test_reads_of_sqlite_can_be_hooked() -> None:
    assert hookable_vfs() == "raftfs"


# Other libraries


def test_other_release_of_pysyncobj_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    check = engine._check_pysyncobj_version.__wrapped__  # without the cache
    check()
    monkeypatch.setattr(pysyncobj_version, "VERSION", "0.3.18")
    with pytest.raises(ConfigError, match=r"found 0\.3\.18"):
        check()


def test_pillow_has_a_setting_for_the_threads_of_avif() -> None:
    assert isinstance(AvifImagePlugin.DEFAULT_MAX_THREADS, int)


@pytest.fixture
def raftfs_store() -> None:
    """Replaces the fixture of the plugin."""


@pytest.mark.usefixtures("raftfs_store")
def test_pytest_tells_whether_a_fixture_is_replaced(request: pytest.FixtureRequest) -> None:
    assert not pytest_plugin._uses_cluster_fixtures(request.node)


def test_test_is_isolated_if_pytest_does_not_tell() -> None:
    assert pytest_plugin._uses_cluster_fixtures(SimpleNamespace(fixturenames=["raftfs_store"]))
    assert not pytest_plugin._uses_cluster_fixtures(SimpleNamespace(fixturenames=["tmp_path"]))


def test_pysyncobj_leaves_the_socket_module_intact() -> None:
    program = (
        "import socket; from raftfs.server.consensus.core.engine import SyncObj;"
        "print(socket.inet_ntop(socket.AF_INET, bytes([127, 0, 0, 1])))"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "127.0.0.1\n"
