"""Small requests share one multiplexed connection to a node that supports frames."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial

import aiohttp
import pytest
from multidict import CIMultiDict

from raftfs import errors, limits
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response, json_response
from raftfs.common.http.body import RequestBody
from raftfs.common.outgoing.buffered_response import BufferedResponse
from raftfs.common.outgoing.multiplexing import FRAMED_WINDOW_BYTES_MIN
from raftfs.common.outgoing.sessions import read_body
from raftfs.common.protocol.multiplexing_protocol import PROTOCOL, UPGRADE_RESPONSE, UPGRADE_TARGET
from raftfs.server.frontend.upstream import RequestHead, Upstream
from tests.server.frontend.conftest import OpenFrontend
from tests.support.three_services import until

LONG_BODY_BYTES = 100_000


class EchoNode:
    """Echoes the method and body, or streams a long body for ``?long``. Responds only while ``may_respond`` is set."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.may_respond, self.received = HttpMetrics(), asyncio.Event(), asyncio.Semaphore(0)
        self.may_respond.set()

    async def respond(self, request: Request) -> Response:
        self.received.release()
        await self.may_respond.wait()
        if request.query_contains("long"):
            return Response(self._pieces(), headers={"Content-Length": str(LONG_BODY_BYTES)})
        body = await request.body.read_all(1_000_000)
        return Response(request.method.encode() + b" " + body)

    async def _pieces(self) -> AsyncIterator[bytes]:
        for _ in range(2):
            yield bytes(LONG_BODY_BYTES // 2)


async def fetch(upstream: Upstream, url: str, target: str, body: bytes = b"") -> bytes:
    response = await upstream.send_prefer_multiplexed(
        RequestHead(url, "PUT" if body else "GET", f"/v1/files/{target}", CIMultiDict()), body
    )
    try:
        return await read_body(response, 3 * LONG_BODY_BYTES, errors.Unavailable)
    finally:
        response.close()


async def is_framed(upstream: Upstream, url: str) -> bool:
    """Send a PUT with a long body, and return True if it was served on the multiplexed connection."""
    body = bytes(2 * LONG_BODY_BYTES)
    response = await upstream.send_prefer_multiplexed(RequestHead(url, "PUT", "/v1/files/a", CIMultiDict()), body)
    assert await read_body(response, 3 * LONG_BODY_BYTES, errors.Unavailable) == b"PUT " + body
    response.close()
    return isinstance(response, BufferedResponse)


async def wait_until_multiplexed(upstream: Upstream, url: str) -> None:
    while upstream._pool.get(url, True) is None:  # not observable through the public interface
        await fetch(upstream, url, "a")
        await asyncio.sleep(0.01)


@pytest.fixture
async def upstream() -> AsyncIterator[Upstream]:
    upstream = Upstream()
    yield upstream
    await upstream.close()


async def test_small_requests_are_multiplexed_and_large_ones_fall_back_to_http(upstream: Upstream) -> None:
    node = EchoNode()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server:
        await wait_until_multiplexed(upstream, server.url)
        bodies = [b"%d" % number * 1000 for number in range(50)]
        found = await asyncio.gather(*(fetch(upstream, server.url, "a", body) for body in bodies))
        assert found == [b"PUT " + body for body in bodies]
        assert await fetch(upstream, server.url, "a?long") == bytes(LONG_BODY_BYTES), "comes in pieces, so by HTTP"


async def test_long_bodies_are_multiplexed_only_as_fast_as_the_link_has_delivered_them(upstream: Upstream) -> None:
    async with HttpServer(EchoNode(), "127.0.0.1:0", grace_s=0.1) as server:
        await wait_until_multiplexed(upstream, server.url)
        assert await asyncio.gather(*(is_framed(upstream, server.url) for _ in range(2))) == [True, False]
        while not all(await asyncio.gather(*(is_framed(upstream, server.url) for _ in range(2)))):
            pass  # until the window has grown


class SizedNode:
    """Accepts and returns bodies that exceed the initial frame window, over a link that takes ``delay_s`` for each."""

    has_audit_log, deadline_s = False, 60.0
    content = bytes(2 * FRAMED_WINDOW_BYTES_MIN)

    def __init__(self, delay_s: float) -> None:
        self.metrics, self._delay_s = HttpMetrics(), delay_s

    async def respond(self, request: Request) -> Response:
        if not request.query_contains("sized"):
            return Response(b"")
        if request.write:
            await request.body.read_all(len(self.content))
            await asyncio.sleep(self._delay_s)
            return Response(b"")
        if request.frame_bytes_max is None:
            return Response(self._pieces(), headers={"Content-Length": str(len(self.content))})
        return Response(self.content) if len(self.content) <= request.frame_bytes_max else Response(status=0)

    async def _pieces(self) -> AsyncIterator[bytes]:
        yield self.content[:1]
        await asyncio.sleep(self._delay_s)
        yield self.content[1:]


async def is_sized_transfer_framed(upstream: Upstream, url: str, method: str) -> bool:
    body = SizedNode.content if method == "PUT" else b""
    response = await upstream.send_prefer_multiplexed(
        RequestHead(url, method, "/v1/files/a?sized", CIMultiDict()), body
    )
    assert body + await read_body(response, len(SizedNode.content), errors.Unavailable) == SizedNode.content
    response.close()
    return isinstance(response, BufferedResponse)


@pytest.mark.parametrize("method", ["GET", "PUT"])
@pytest.mark.parametrize("clients", [1, 32])
async def test_transfers_over_a_fast_link_move_from_http_to_frames(
    upstream: Upstream, method: str, clients: int
) -> None:
    async with HttpServer(SizedNode(0), "127.0.0.1:0", grace_s=0.1) as server:
        await wait_until_multiplexed(upstream, server.url)
        transfer = partial(is_sized_transfer_framed, upstream, server.url, method)
        assert not await transfer()
        async with asyncio.timeout(20):
            while sum(await asyncio.gather(*(transfer() for _ in range(clients)))) <= clients // 2:
                pass


@pytest.mark.parametrize("method", ["GET", "PUT"])
async def test_transfers_over_a_slow_link_stay_on_http(upstream: Upstream, method: str) -> None:
    async with HttpServer(SizedNode(1.1 * limits.FRAMED_WINDOW_S), "127.0.0.1:0", grace_s=0.1) as server:
        await wait_until_multiplexed(upstream, server.url)
        assert [await is_sized_transfer_framed(upstream, server.url, method) for _ in range(2)] == [False, False]


async def test_server_that_is_short_of_memory_receives_long_bodies_over_http(upstream: Upstream) -> None:
    async with HttpServer(EchoNode(), "127.0.0.1:0", grace_s=0.1) as server:
        await wait_until_multiplexed(upstream, server.url)
        other = RequestBody(limits.BUFFERED_BODIES_BYTES_MAX, data=bytes(limits.BUFFERED_BODIES_BYTES_MAX))
        try:
            assert not await is_framed(upstream, server.url)
        finally:
            other.release()
        assert await is_framed(upstream, server.url)


async def test_lost_connection_fails_pending_requests_and_is_reestablished(upstream: Upstream) -> None:
    node = EchoNode()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server:
        await wait_until_multiplexed(upstream, server.url)
        node.may_respond.clear()
        node.received = asyncio.Semaphore(0)
        waiting = [asyncio.create_task(fetch(upstream, server.url, "a")) for _ in range(3)]
        for _ in waiting:
            await node.received.acquire()
    for task in waiting:
        with pytest.raises(aiohttp.ClientConnectionError):
            await task
    node.may_respond.set()
    async with HttpServer(node, server.url.partition("//")[2], grace_s=0.1):
        await wait_until_multiplexed(upstream, server.url)
        assert await fetch(upstream, server.url, "a") == b"GET "


async def test_invalid_frame_closes_the_connection() -> None:
    switch = f"GET {UPGRADE_TARGET} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n\r\n".encode()
    async with HttpServer(EchoNode(), "127.0.0.1:0", grace_s=0.1) as server:
        parts = server.url.partition("//")[2].split(":")
        for wrong in (b"\xff\xff\xff\xff", b"\0\0\0\1\xc1"):  # too long; not MessagePack
            reader, writer = await asyncio.open_connection(*parts)
            writer.write(switch)
            assert await reader.readexactly(len(UPGRADE_RESPONSE)) == UPGRADE_RESPONSE
            writer.write(wrong)
            assert await reader.read() == b""
            writer.close()
        async with aiohttp.ClientSession() as http, http.get(server.url + UPGRADE_TARGET) as response:
            assert response.status == 404


async def test_server_stops_reading_from_a_sender_with_too_many_requests_in_flight(upstream: Upstream) -> None:
    node = EchoNode()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server:
        await wait_until_multiplexed(upstream, server.url)
        connection = upstream.fast_path_connection(server.url)
        node.may_respond.clear()
        send = partial(connection.request, "GET", "/livez", {}, b"")  # admission control does not limit this route
        requests = [asyncio.create_task(send()) for _ in range(limits.FRAMED_REQUESTS_MAX)]
        await until(lambda: node.metrics.in_flight == limits.FRAMED_REQUESTS_MAX)
        requests.append(asyncio.create_task(send()))
        await asyncio.sleep(0.05)
        assert node.metrics.in_flight == limits.FRAMED_REQUESTS_MAX
        node.may_respond.set()
        assert {response.status for response in await asyncio.gather(*requests)} == {200}


class ListingNode:
    """Claims to be the leader, and responds to every listing with a long body."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.listings, self.url = HttpMetrics(), 0, ""

    async def respond(self, request: Request) -> Response:
        if request.route == "cluster/leader":
            return json_response({"leader": {"id": "n1", "url": self.url}, "term": 1, "node": "n1", "members": []})
        self.listings += request.route == "dirs"
        return Response(bytes(LONG_BODY_BYTES))


async def test_frontend_relays_a_long_listing_in_one_frame(upstream: Upstream, open_frontend: OpenFrontend) -> None:
    """Otherwise the gateway would repeat the request over HTTP, and the node would list the directory twice."""
    node = ListingNode()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server, open_frontend([server.url]) as frontend:
        node.url = server.url
        await wait_until_multiplexed(upstream, frontend.url)
        async with asyncio.timeout(5):
            while node.listings != 1:  # the frontend, too, opens its multiplexed connection in the background
                node.listings = 0
                response = await upstream.send_prefer_multiplexed(
                    RequestHead(frontend.url, "GET", "/v1/dirs/a", CIMultiDict())
                )
                assert await read_body(response, LONG_BODY_BYTES, errors.Unavailable) == bytes(LONG_BODY_BYTES)
