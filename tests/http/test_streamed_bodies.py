"""Request bodies that are received while their request is being handled."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from urllib.parse import urlsplit

import pytest

from raftfs.http import HttpMetrics, HttpServer, Request, Response
from raftfs.limits import PLAIN_WAIT_S_MAX
from tests.support.raw_http import read_response, request, send_raw

BODY = os.urandom(3_000_000)
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class _EchoApp:
    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics = HttpMetrics()

    async def respond(self, request: Request) -> Response:
        if request.target.endswith("/unread"):
            return Response(b"unread")
        return Response(await request.body.read_all(len(BODY)))


@pytest.fixture
async def url() -> AsyncIterator[str]:
    async with HttpServer(_EchoApp(), "127.0.0.1:0", grace_s=0.1) as server:
        yield server.url


@pytest.fixture
async def connection(url: str) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection(urlsplit(url).hostname, urlsplit(url).port)
    yield reader, writer
    writer.close()


async def test_pipelined_requests_follow_a_body_whether_or_not_it_was_read(connection: Connection) -> None:
    reader, writer = connection
    puts = [("a", BODY), ("unread", BODY), ("b", BODY[:70_000]), ("unread", BODY[:70_000]), ("c", b"small")]
    writer.write(b"".join(request("PUT", f"/v1/files/{name}", body) for name, body in puts))
    for name, body in puts:
        response = await read_response(reader)
        assert response is not None
        assert response.body == (b"unread" if name == "unread" else body)


async def test_body_follows_a_single_100_continue(connection: Connection) -> None:
    reader, writer = connection
    for body, delay_s in (b"small", 0.0), (b"slow", 2 * PLAIN_WAIT_S_MAX), (BODY, 0.0):
        writer.write(request("PUT", "/v1/files/a", None, Content_Length=str(len(body)), Expect="100-Continue"))
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        await asyncio.sleep(delay_s)
        writer.write(body)
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        assert await reader.readexactly(len(body)) == body


async def test_slow_chunked_body_follows_a_single_100_continue(connection: Connection) -> None:
    reader, writer = connection
    headers = {"Transfer_Encoding": "chunked", "X_Amz_Decoded_Content_Length": "4", "Expect": "100-continue"}
    for _ in range(2):  # aiohttp takes over during the first request, and parses the second
        writer.write(request("PUT", "/v1/files/a", None, **headers))
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        await asyncio.sleep(2 * PLAIN_WAIT_S_MAX)
        writer.write(b"4\r\nslow\r\n0\r\n\r\n")
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        assert await reader.readexactly(4) == b"slow"


async def test_connection_is_closed_if_an_unread_body_does_not_end(connection: Connection) -> None:
    reader, writer = connection
    writer.write(request("PUT", "/v1/files/unread", BODY)[:-1])
    assert (await reader.read()).endswith(b"unread")


@pytest.mark.parametrize("size", [5, len(BODY)])
async def test_body_that_is_cut_off_is_an_error(url: str, size: int) -> None:
    response = await send_raw(url, request("PUT", "/v1/files/a", BODY[:size])[:-1], close=True)
    assert response is not None
    assert response.problem["code"] == "incomplete_body"
