"""The frontend's fast path: which requests it accepts, and how the slow path resumes its attempts."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp

from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from raftfs.http import HttpMetrics, HttpServer, Request, Response
from raftfs.server.frontend import Forwarder, NodeDirectory
from raftfs.server.frontend.app import FrontendApp
from raftfs.server.frontend.upstream import Upstream
from tests.server.api.test_fast_path import Watched, open_lane

pytestmark = open_lane


@asynccontextmanager
async def watched_frontend(nodes: list[str]) -> AsyncIterator[tuple[str, Watched]]:
    upstream = Upstream()
    directory = NodeDirectory(upstream, nodes)
    app = FrontendApp(Forwarder(directory, upstream), deadline_s=3600)
    watched = Watched(app.lane)
    try:
        async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, lane=watched) as server:
            yield server.url, watched
    finally:
        await directory.close()
        await upstream.close()


async def until_taken(http: aiohttp.ClientSession, url: str, watched: Watched) -> None:
    """Write until a multiplexed connection to the leader is established and the fast path accepts a request."""
    before = watched.taken
    async with asyncio.timeout(20):
        while watched.taken == before:
            async with http.put(f"{url}/v1/files/there", data=b"x") as answer:
                await answer.read()
            await asyncio.sleep(0.01)


class Slow:
    """Claims to be the leader, and responds to a write only while ``may_respond`` is set."""

    audited, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.held, self.writes, self.url = HttpMetrics(), asyncio.Event(), 0, ""
        self.asked = asyncio.Event()
        self.held.set()

    def hold(self) -> None:
        self.held.clear()
        self.asked.clear()
        self.writes = 0

    async def respond(self, request: Request) -> Response:
        if request.route == "cluster/leader":
            said = {"leader": {"id": "n1", "url": self.url}, "term": 1, "node": "n1", "members": []}
            return Response(json.dumps(said).encode())
        if request.write:
            self.writes += 1
            self.asked.set()
            await self.held.wait()
        return Response(b"done")


async def test_the_leadership_moves_between_plain_requests(
    cluster: InProcessCluster, http: aiohttp.ClientSession
) -> None:
    async with watched_frontend(cluster.urls) as (url, watched):
        await until_taken(http, url, watched)
        for number in range(12):
            before = watched.taken
            async with http.put(f"{url}/v1/files/there", data=b"%d" % number) as answer:
                assert answer.status == 200, await answer.text()
                assert "Idempotent-Replayed" not in answer.headers
            async with http.get(f"{url}/v1/files/there") as answer:
                assert await answer.read() == b"%d" % number
            assert watched.taken > before or number % 4 == 0
            if number % 4 == 3:
                cluster.log.lead(f"n{number // 4 % 3 + 1}")
            if number % 4 == 1:
                cluster.log.forget_answers = 1  # the next write is applied, but reported as unknown


async def test_a_slow_leader_is_waited_for_and_asked_once(http: aiohttp.ClientSession) -> None:
    node = Slow()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server, watched_frontend([server.url]) as (url, watched):
        node.url = server.url
        await until_taken(http, url, watched)
        node.hold()
        before = watched.taken
        asyncio.get_running_loop().call_later(1.0, node.held.set)
        async with http.put(f"{url}/v1/files/a", data=b"x") as answer:
            assert (answer.status, await answer.read()) == (200, b"done")
        assert (node.writes, watched.taken) == (1, before + 1)


async def test_the_outcome_of_a_write_stays_unknown_if_the_leader_dies(http: aiohttp.ClientSession) -> None:
    """Retries end at the client's deadline, which is much earlier than the frontend's default."""
    node = Slow()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server:
        node.url = server.url
        async with watched_frontend([server.url]) as (url, watched):
            await until_taken(http, url, watched)
            node.hold()
            before = watched.taken
            put = asyncio.create_task(http.put(f"{url}/v1/files/a", data=b"x", headers={"Raftfs-Timeout": "1.5"}))
            await node.asked.wait()
            await server.__aexit__()
            answer = await put
            assert (answer.status, answer.headers["Raftfs-Outcome"]) == (504, "unknown")
            assert watched.taken == before + 1


async def test_files_read_alike_through_a_frontend(cluster: InProcessCluster, http: aiohttp.ClientSession) -> None:
    async with watched_frontend(cluster.urls) as (url, watched):
        await until_taken(http, url, watched)
        for name, size, kind in (("empty", 0, "a/b"), ("small", 32 * 1024, "text/plain"), ("long", 300_000, "c/d")):
            async with http.put(f"{url}/v1/files/{name}", data=bytes(size), headers={"Content-Type": kind}) as answer:
                assert answer.status == 201
        for name in ("empty", "small", "long", "missing"):
            before, found = watched.taken, []
            for headers in ({}, {"Cookie": "a=b"}):  # a cookie forces the slow path
                async with http.get(f"{url}/v1/files/{name}", headers=headers) as answer:
                    shown = {key: value for key, value in answer.headers.items() if key != "Date"}
                    found.append((answer.status, shown, await answer.read()))
            assert found[0] == found[1]
            assert watched.taken == before + 1
