"""Responses that bypass the transport: from memory or a file, or spliced from another socket."""

import asyncio
import fcntl
import os
import random
import socket
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from multiprocessing import get_context
from urllib.parse import urlsplit

import pytest

from raftfs.common.http import HttpMetrics, HttpServer, Response
from raftfs.common.http.connections.zero_copy import ZeroCopySender
from raftfs.common.net.client_pace import ClientPace
from raftfs.common.net.file_parts import Descriptor, MemoryPart, SocketPart
from raftfs.errors import ChunkUnavailable
from raftfs.limits import FAST_CLIENT_BYTES
from tests.support.host_resources import skip_unsupported
from tests.support.raw_http import request

UNASSIGNED_UID = 65_123  # Debian reserves this range, so no other process shares the quota


async def relay(data: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    (node, source), (target, client) = socket.socketpair(), socket.socketpair()
    with node, source, client:
        source.setblocking(False)
        node.sendall(data)
        transport, _ = await loop.create_connection(asyncio.Protocol, sock=target)
        pace = ClientPace()
        pace.record(FAST_CLIENT_BYTES)  # only a fast client gets a pipe
        part = SocketPart(Descriptor(os.dup(source.fileno())), len(data), lambda: asyncio.timeout(60))
        await ZeroCopySender(transport, pace).send(part)
        transport.close()
        return client.recv(len(data), socket.MSG_WAITALL)


def relay_without_pipe_quota(data: bytes) -> bytes | None:
    """Return None if the quota cannot be used up."""
    os.setuid(UNASSIGNED_UID)
    for _ in range(400):
        try:
            fcntl.fcntl(os.pipe()[1], fcntl.F_SETPIPE_SZ, 2**20)
        except PermissionError:
            return asyncio.run(relay(data))
    return None


def test_download_succeeds_when_others_have_used_up_the_pipe_quota() -> None:
    if os.geteuid() != 0:
        skip_unsupported("switching to a user with a pipe quota of its own needs root")
    data = random.Random(1).randbytes(50_000)
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        received = pool.submit(relay_without_pipe_quota, data).result()
    if received is None:
        pytest.skip("this machine has no reachable pipe quota (fs.pipe-user-pages-soft)")
    assert received == data


class FailingDownload:
    """Keeps its error and thus the server's frames, as a failed task does until the next garbage collection."""

    has_audit_log = False
    deadline_s = 60.0

    def __init__(self):
        self.metrics = HttpMetrics()
        self.error = ChunkUnavailable("no member has the next chunk")

    async def body(self):
        yield b"first "
        yield MemoryPart(memoryview(b"second"))
        raise self.error

    async def respond(self, request):
        return Response(self.body(), headers={"Content-Length": "5000000"})


async def test_failed_download_ends_its_connection():
    async with HttpServer(FailingDownload(), "127.0.0.1:0", grace_s=0.1) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(server.url).port)
        with closing(writer):
            writer.write(request("GET", "/v1/files/a"))
            async with asyncio.timeout(30):
                received = await reader.read()
    assert received.endswith(b"\r\n\r\nfirst second")
