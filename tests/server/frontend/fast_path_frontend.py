"""A frontend that counts the requests on its fast path."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp

from raftfs.common.http import HttpServer
from raftfs.server.frontend import Forwarder, NodeDirectory
from raftfs.server.frontend.app import FrontendApp
from raftfs.server.frontend.upstream import Upstream
from tests.server.api.fast_path_servers import CountingFastPath


@asynccontextmanager
async def counting_frontend(nodes: list[str]) -> AsyncIterator[tuple[str, CountingFastPath]]:
    upstream = Upstream()
    directory = NodeDirectory(upstream, nodes)
    app = FrontendApp(Forwarder(directory, upstream), deadline_s=3600)
    counter = CountingFastPath(app.fast_path)
    try:
        async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, fast_path=counter) as server:
            yield server.url, counter
    finally:
        await directory.close()
        await upstream.close()


async def warm_up_fast_path(http: aiohttp.ClientSession, url: str, counter: CountingFastPath) -> None:
    """Write until a multiplexed connection to the leader is established and the fast path accepts a request."""
    before = counter.accepted
    async with asyncio.timeout(20):
        while counter.accepted == before:
            async with http.put(f"{url}/v1/files/there", data=b"x") as response:
                await response.read()
            await asyncio.sleep(0.01)
