"""The connection limit of a server, and idle connections that try to lock out other clients."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from urllib.parse import urlsplit

import pytest

from raftfs.http import HttpMetrics, HttpServer, Request, Response
from tests.support.raw_http import raw, read_answer, request

ROOM = 3
ATTACKERS = 50


class _App:
    """Responds only while ``may_respond`` is set."""

    audited = False

    def __init__(self) -> None:
        self.metrics, self.deadline_s = HttpMetrics(), 60.0
        self.answers = asyncio.Event()
        self.answers.set()
        self.asked = asyncio.Semaphore(0)

    async def respond(self, request: Request) -> Response:
        self.asked.release()
        await self.answers.wait()
        return Response(b"here")


Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@asynccontextmanager
async def connected(url: str, count: int, sends: bytes) -> AsyncIterator[list[Connection]]:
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


async def test_who_comes_too_late_is_told_so_and_who_is_served_goes_on() -> None:
    """The rest of the process needs the remaining file descriptors."""
    app = _App()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, connections_max=ROOM) as server:
        app.answers.clear()
        async with connected(server.url, ROOM, request("GET", "/livez")) as busy:
            for _ in busy:
                await app.asked.acquire()
            async with connected(server.url, 5, b"") as late:
                for reader, _ in late:
                    answer = await read_answer(reader)
                    assert answer is not None
                    assert (answer.status, answer.problem["code"]) == (503, "overloaded")
                    assert answer.headers["retry-after"] == "1"
                    assert await reader.read() == b""
            app.answers.set()
            for reader, _ in busy:
                first = await read_answer(reader)
                assert first is not None
                assert first.status == 200


async def test_half_requests_keep_nobody_out() -> None:
    """Slowloris: every connection of the server is held by a request whose head never ends."""
    async with HttpServer(_App(), "127.0.0.1:0", grace_s=0.1, connections_max=ROOM) as server:
        for head in (b"", b"GET /livez HTTP/1.1\r\nHost: x\r\nX-a: "):
            async with connected(server.url, ATTACKERS, head):
                answer = await raw(server.url, request("GET", "/livez"))
                assert answer is not None
                assert answer.status == 200


async def test_a_request_whose_head_never_ends_is_given_up() -> None:
    """This holds even below the connection limit, while bytes keep arriving, and after an earlier request."""
    async with HttpServer(_App(), "127.0.0.1:0", grace_s=0.1, keep_alive_s=0.3) as server:
        for before in (b"", request("GET", "/livez")):
            async with connected(server.url, 1, before + b"GET /livez HTTP/1.1\r\nX-a: ") as [(reader, writer)]:
                if before:
                    assert await read_answer(reader) is not None
                gone = asyncio.create_task(reader.read())
                while not gone.done():
                    writer.write(b"a")
                    await asyncio.sleep(0.02)
                with suppress(ConnectionError):
                    assert await gone == b""


class _Reader(_App):
    """Reads the request body for ``/livez?verbose``."""

    async def respond(self, request: Request) -> Response:
        if request.has_query("verbose"):
            await request.body.read_all(1000)
        return await super().respond(request)


@pytest.mark.parametrize("target", ["/livez?verbose", "/livez"])
@pytest.mark.parametrize("follows", [b"", b"zz is no length of a chunk"])
async def test_who_leaves_in_the_middle_of_a_body_is_no_bug(
    caplog: pytest.LogCaptureFixture, target: str, follows: bytes
) -> None:
    """This holds whether or not the handler reads the body."""
    head = request("GET", target, Transfer_Encoding="chunked")
    async with HttpServer(_Reader(), "127.0.0.1:0", grace_s=60) as server:
        assert await raw(server.url, head + b"4\r\nhalf\r\n" + follows, close=True) is not None
    assert [record.getMessage() for record in caplog.records] == []
