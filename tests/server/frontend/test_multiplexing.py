"""Small requests share one multiplexed connection to a node that supports frames."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import aiohttp
import pytest
from multidict import CIMultiDict

from raftfs import errors
from raftfs.http import HttpMetrics, HttpServer, Request, Response
from raftfs.http.multiplexed_connection import PROTOCOLS, TARGET, switched
from raftfs.outgoing.sessions import read_body
from raftfs.server.frontend.upstream import Upstream

LONG = 100_000


class Node:
    """Echoes the method and body, or streams a long body for ``?long``. Responds only while ``may_respond`` is set."""

    audited, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.held, self.asked = HttpMetrics(), asyncio.Event(), asyncio.Semaphore(0)
        self.held.set()

    async def respond(self, request: Request) -> Response:
        self.asked.release()
        await self.held.wait()
        if request.has_query("long"):
            return Response(self._pieces(), headers={"Content-Length": str(LONG)})
        body = await request.body.read_all(1_000_000)
        return Response(request.method.encode() + b" " + body)

    async def _pieces(self) -> AsyncIterator[bytes]:
        for _ in range(2):
            yield bytes(LONG // 2)


async def ask(upstream: Upstream, url: str, target: str, body: bytes = b"") -> bytes:
    async with upstream.turn(10):
        answer = await upstream.exchange(url, "PUT" if body else "GET", f"/v1/files/{target}", CIMultiDict(), body)
    try:
        return await read_body(answer, 3 * LONG, errors.Unavailable)
    finally:
        answer.close()


async def linked(upstream: Upstream, url: str) -> None:
    while upstream._links.get(url, True) is None:  # not observable through the public interface
        await ask(upstream, url, "a")
        await asyncio.sleep(0.01)


@pytest.fixture
async def upstream() -> AsyncIterator[Upstream]:
    upstream = Upstream()
    yield upstream
    await upstream.close()


async def test_everything_that_fits_goes_over_one_connection(upstream: Upstream) -> None:
    node = Node()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server:
        await linked(upstream, server.url)
        bodies = [b"%d" % number * 1000 for number in range(50)]
        found = await asyncio.gather(*(ask(upstream, server.url, "a", body) for body in bodies))
        assert found == [b"PUT " + body for body in bodies]
        assert await ask(upstream, server.url, "a?long") == bytes(LONG), "comes in pieces, so by HTTP"
        assert await ask(upstream, server.url, "a", bytes(LONG * 2)) == b"PUT " + bytes(LONG * 2)


async def test_a_lost_link_fails_what_waits_and_is_made_anew(upstream: Upstream) -> None:
    node = Node()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server:
        await linked(upstream, server.url)
        node.held.clear()
        node.asked = asyncio.Semaphore(0)
        waiting = [asyncio.create_task(ask(upstream, server.url, "a")) for _ in range(3)]
        for _ in waiting:
            await node.asked.acquire()
    for task in waiting:
        with pytest.raises(aiohttp.ClientConnectionError):
            await task
    node.held.set()
    async with HttpServer(node, server.url.partition("//")[2], grace_s=0.1):
        await linked(upstream, server.url)
        assert await ask(upstream, server.url, "a") == b"GET "


@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_what_is_no_frame_ends_the_connection(protocol: str) -> None:
    switch = f"GET {TARGET} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n".encode()
    async with HttpServer(Node(), "127.0.0.1:0", grace_s=0.1) as server:
        parts = server.url.partition("//")[2].split(":")
        for wrong in (b"\xff\xff\xff\xff", b"\0\0\0\1\xc1"):  # too long; not MessagePack
            reader, writer = await asyncio.open_connection(*parts)
            writer.write(switch)
            assert await reader.readexactly(len(switched(protocol))) == switched(protocol)
            writer.write(wrong)
            assert await reader.read() == b""
            writer.close()
        async with aiohttp.ClientSession() as http, http.get(server.url + TARGET) as answer:
            assert answer.status == 404


async def test_an_older_node_gets_the_frames_that_it_knows(upstream: Upstream) -> None:
    async def pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            writer.write(data.replace(PROTOCOLS[0].encode(), b"not-yet-known"))
        writer.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        node_reader, node_writer = await asyncio.open_connection(*server.url.partition("//")[2].split(":"))
        await asyncio.gather(pass_on(reader, node_writer), pass_on(node_reader, writer))

    async with HttpServer(Node(), "127.0.0.1:0", grace_s=0.1) as server:
        await linked(upstream, server.url)
        assert upstream.link(server.url) is not None
        older = await asyncio.start_server(relay, "127.0.0.1", 0)
        url = f"http://127.0.0.1:{older.sockets[0].getsockname()[1]}"
        await linked(upstream, url)
        assert upstream.link(url) is None, "it knows no whole answers"
        assert await ask(upstream, url, "a", b"x") == b"PUT x"
        older.close()
