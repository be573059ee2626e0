"""A frontend limits its requests in flight. A request that gets no permit in time is reported as not applied."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest

from raftfs.errors import Overloaded
from raftfs.http import HttpServer
from raftfs.limits import ANSWER_HELD_BYTES_MAX
from raftfs.server.frontend import Forwarder, NodeDirectory
from raftfs.server.frontend.app import FrontendApp
from raftfs.server.frontend.upstream import Upstream
from tests.server.frontend.scripted_node import Exchange, Script, ScriptedNode


@asynccontextmanager
async def single_permit_frontend(script: Script) -> AsyncIterator[str]:
    """Yield a file URL on a frontend that allows one request in flight."""
    upstream = Upstream(in_flight_max=1)
    async with ScriptedNode(script) as node:
        app = FrontendApp(Forwarder(NodeDirectory(upstream, [node.url]), upstream), deadline_s=60)
        async with HttpServer(app, "127.0.0.1:0", grace_s=0.1) as server:
            yield f"{server.url}/v1/files/a"
        await upstream.close()


@pytest.mark.parametrize("method", ["PUT", "DELETE", "GET"])
async def test_request_without_a_permit_is_rejected_as_overloaded(http: aiohttp.ClientSession, method: str) -> None:
    arrived, may_respond = asyncio.Event(), asyncio.Event()

    async def slow(exchange: Exchange) -> None:
        arrived.set()
        await exchange.read_body()
        await may_respond.wait()
        await exchange.respond(200)

    async with single_permit_frontend(slow) as url:
        first = asyncio.create_task(http.put(url, data=b"x"))
        await arrived.wait()
        async with http.request(method, url, headers={"Raftfs-Timeout": "0.1"}) as response:
            problem = await response.json()
            assert (response.status, problem["code"]) == (503, "overloaded")
            assert problem.get("outcome") == (None if method == "GET" else "not_applied")
            assert "waiting for 1 responses" in problem["detail"]
        may_respond.set()
        async with await first as response, http.request(method, url) as another:
            assert (response.status, another.status) == (200, 200)


async def test_write_that_never_connected_is_reported_as_not_applied(http: aiohttp.ClientSession) -> None:
    """The request's deadline expires before the connection attempt to the unreachable leader times out."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        upstream = Upstream()
        directory = NodeDirectory(upstream, [])
        directory.note_leader_hint(f"http://127.0.0.1:{full.getsockname()[1]}")
        async with HttpServer(FrontendApp(Forwarder(directory, upstream), deadline_s=60), "127.0.0.1:0") as server:
            headers = {"Raftfs-Timeout": "0.2"}
            async with http.put(f"{server.url}/v1/files/a", data=b"x", headers=headers) as response:
                problem = await response.json()
                assert (response.status, problem["outcome"]) == (503, "not_applied")
                assert problem["detail"].endswith("did not respond in time")
        await directory.close()
        await upstream.close()


async def test_cancelled_request_releases_its_permit() -> None:
    upstream = Upstream(in_flight_max=1)

    async def hold() -> None:
        async with upstream.request_permit(60):
            arrived.set()
            await asyncio.Event().wait()

    for _ in range(3):
        arrived = asyncio.Event()
        task = asyncio.create_task(hold())
        await asyncio.wait_for(arrived.wait(), 30)
        with pytest.raises(Overloaded):
            async with upstream.request_permit(0):
                pass
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        async with upstream.request_permit(0):  # raises Overloaded unless the permit is free
            pass


@pytest.mark.deep
async def test_response_that_is_being_streamed_holds_no_permit(http: aiohttp.ClientSession) -> None:
    async def script(exchange: Exchange) -> None:
        await exchange.read_body()
        await exchange.respond(200, b"x" * (512 * ANSWER_HELD_BYTES_MAX if exchange.method == "GET" else 1))

    async with single_permit_frontend(script) as url:
        slow = [await http.get(url) for _ in range(3)]
        async with http.put(url, data=b"x") as response:
            assert await response.read() == b"x"
        for response in slow:
            response.close()
