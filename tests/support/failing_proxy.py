"""An HTTP proxy in front of a node that fails selected requests."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO

import aiohttp
from aiohttp import web
from yarl import URL

from raftfs.client.blocking.loop_thread import EventLoopThread
from tests.support.scripted_server import ScriptedServer, problem


@contextmanager
def failing_proxy(target: str, failing: str) -> Iterator[str]:
    """Yield the proxy's URL. Requests whose ``METHOD /path`` matches the pattern ``failing`` get an error that clients
    do not retry."""

    async def forward_or_fail(request: web.BaseRequest) -> web.StreamResponse:
        if re.fullmatch(failing, f"{request.method} {request.path}"):
            failure = await problem(507, "storage_full", "not_applied")(request)
            failure.headers["Raftfs-Error"] = "storage_full"
            return failure
        url = URL(target + request.raw_path, encoded=True)
        data = await request.content.read()
        body = BytesIO(data) if data else None  # aiohttp warns of more than 1 MiB as plain bytes
        async with aiohttp.request(request.method, url, headers=request.headers, data=body) as response:
            return web.Response(status=response.status, headers=response.headers, body=await response.read())

    thread = EventLoopThread()
    server = thread.run(ScriptedServer([forward_or_fail]).start())
    try:
        yield server.url
    finally:
        thread.run(server.stop())
        thread.stop()
