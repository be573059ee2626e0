"""Endpoints with a path: either a proxy's prefix for the store, or a file URL that was pasted by accident."""

import pytest
from aiohttp import web

from raftfs import AsyncClient, errors
from tests.support.scripted_server import ScriptedServer, drop, entry, read_body

LEADER_STATUS = {"cluster_id": "c1", "leader": None, "term": 3, "node": "n1", "members": []}


@pytest.mark.parametrize("path", ["/v1/files", "/v1/files/reports", "/v1/dirs", "/ui", "/v1"])
async def test_url_below_the_server_root_is_rejected_as_an_endpoint(
    server_url: str, fs: AsyncClient, path: str
) -> None:
    async with AsyncClient(server_url + path) as wrong:
        with pytest.raises(
            errors.ConfigError, match=f"use {server_url} as the endpoint, not {server_url}{path}"
        ) as caught:
            await wrong.write("/misplaced", b"x", parents=True)
        assert caught.value.outcome == "not_applied"
        with pytest.raises(errors.ConfigError):
            await wrong.read("/misplaced")
    assert [found async for found in fs.glob("/**/misplaced")] == []


async def respond_with_leader(request: web.BaseRequest) -> web.StreamResponse:
    return web.json_response(LEADER_STATUS)


async def respond_not_found(request: web.BaseRequest) -> web.StreamResponse:
    """Respond like a proxy that forwards only the file routes."""
    await read_body(request)
    return web.Response(status=404)


async def test_proxy_prefix_is_checked_only_once(scripted: ScriptedServer) -> None:
    for step in (respond_with_leader, respond_not_found):
        scripted.play(drop, step, entry(201))
        async with AsyncClient(f"{scripted.url}/store/") as client:
            await client.write("/f", b"x")
            await client.write("/f", b"x")
        probe, written = "/store/v1/cluster/leader", "/store/v1/files/f"
        assert [seen.target for seen in scripted.seen] == [probe, probe, written, written]
