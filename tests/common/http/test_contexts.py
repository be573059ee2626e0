"""No request sees the context variables of another one."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from contextvars import ContextVar
from urllib.parse import urlsplit

import pytest

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.outgoing.multiplexing import FRAMED_WINDOW_BYTES_MIN, MultiplexedConnection, MultiplexedPool
from raftfs.common.protocol.multiplexing_protocol import encode_headers
from tests.support.raw_http import request

_caller = ContextVar("caller", default="nobody")


class _CallerApp:
    """Responds with the caller that it finds, and leaves another one behind."""

    has_audit_log = False
    deadline_s = 60.0

    def __init__(self) -> None:
        self.metrics = HttpMetrics()

    async def respond(self, request: Request) -> Response:
        inherited = _caller.get()
        _caller.set("an earlier request")
        await request.body.read_all(10_000_000)
        if request.target.endswith("/unanswered"):
            await asyncio.Event().wait()
        return Response(inherited.encode())


@pytest.fixture
async def url() -> AsyncIterator[str]:
    async with HttpServer(_CallerApp(), "127.0.0.1:0", grace_s=0.1) as server:
        yield server.url


@pytest.fixture
async def multiplexed(url: str) -> AsyncIterator[MultiplexedConnection]:
    pool = MultiplexedPool()
    before = _caller.set("the request that opened the connection")
    pool.connect_in_background(url, True)
    _caller.reset(before)
    while (connection := pool.get(url, True)) is None:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    yield connection
    await pool.close()


async def test_pipelined_requests_inherit_nothing(url: str) -> None:
    small = request("GET", "/v1/files/a")
    streamed = request("PUT", "/v1/files/a", bytes(2_000_000))
    for_aiohttp = b"GET /v1/files/a HTTP/1.0\r\nHost: localhost\r\n\r\n"
    reader, writer = await asyncio.open_connection(urlsplit(url).hostname, urlsplit(url).port)
    with closing(writer):
        writer.write(small + small + streamed + small + for_aiohttp)
        assert (await reader.read()).count(b"\r\n\r\nnobody") == 5


async def test_connection_inherits_nothing_from_the_request_that_opened_it(multiplexed: MultiplexedConnection) -> None:
    seen = asyncio.get_running_loop().create_future()
    multiplexed.start_request("GET", "/v1/files/a", encode_headers([]), b"", lambda _: seen.set_result(_caller.get()))
    assert await seen == "nobody"


async def test_abandoned_request_leaves_nothing_in_the_frame_window(multiplexed: MultiplexedConnection) -> None:
    size = FRAMED_WINDOW_BYTES_MIN
    abandoned = asyncio.create_task(multiplexed.request("PUT", "/v1/files/unanswered", {}, bytes(size)))
    await asyncio.sleep(0)
    assert not multiplexed.can_send_body(size)
    abandoned.cancel()
    await asyncio.wait([abandoned])
    assert multiplexed.can_send_body(size)
