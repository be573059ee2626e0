"""Stands in for a cluster of a release that is too old for this one, as far as its status goes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web
from aiohttp.test_utils import TestServer


@asynccontextmanager
async def cluster_that_reports_format(data_format: int | None) -> AsyncIterator[str]:
    """Yield the URL of a server that has only the route of the cluster status."""

    async def status(request: web.Request) -> web.Response:
        return web.json_response({"format": data_format})

    app = web.Application()
    app.router.add_get("/v1/cluster", status)
    async with TestServer(app, host="127.0.0.1") as server:
        yield f"http://127.0.0.1:{server.port}"
