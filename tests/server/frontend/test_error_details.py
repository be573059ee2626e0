"""A node's reason for an error reaches the caller through frontends and retries."""

import asyncio
import json
from pathlib import Path

import aiohttp
import pytest

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.http.responses import parse_error
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, ScriptedNode

REASON = "n2 holds the only copy of 42 chunks"


async def reject(exchange: Exchange, error: errors.RaftfsError, **headers: str) -> None:
    await exchange.read_body()
    problem = {
        "type": "t",
        "title": error.title,
        "status": error.status,
        "code": error.code,
        "detail": error.detail,
        "outcome": "not_applied",
    }
    body = json.dumps(problem).encode()
    await exchange.respond(error.status, body, Raftfs_Error=error.code, Raftfs_Outcome="not_applied", **headers)


@pytest.mark.parametrize("method", ["GET", "PUT"])
@pytest.mark.parametrize("later", ["the same", "not leader", "cut"])
async def test_frontend_reports_the_error_detail_of_the_node_when_retries_run_out(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession, method: str, later: str
) -> None:
    async def script(exchange: Exchange) -> None:
        if len(node.requests) == 1 or later == "the same":
            await reject(exchange, errors.Unavailable(REASON))
        elif later == "not leader":
            await reject(exchange, errors.NotLeader())
        else:
            exchange.abort()

    async with ScriptedNode(script) as node, open_frontend([node.url], deadline_s=1.0) as frontend:
        response = await http.request(method, f"{frontend.url}/v1/files/a")
        assert REASON in json.loads(await response.read())["detail"]


async def test_frontend_does_not_retry_when_too_little_time_remains(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        await asyncio.sleep(1.1)
        await reject(exchange, errors.Unavailable(REASON), Raftfs_Retry_After_Ms="1000")

    async with ScriptedNode(script) as node, open_frontend([node.url], deadline_s=2.0) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a") as response:
            problem = json.loads(await response.read())
        assert (problem["detail"], problem["outcome"], len(node.requests)) == (REASON, "not_applied", 1)


@pytest.mark.parametrize("call", ["read", "write"])
async def test_client_keeps_the_error_detail_when_later_attempts_get_no_response(call: str) -> None:
    async def script(exchange: Exchange) -> None:
        if len(node.requests) == 1:
            await reject(exchange, errors.Unavailable(REASON))
        else:
            await asyncio.Event().wait()

    async with ScriptedNode(script) as node, AsyncClient(node.url) as client:
        with pytest.raises(errors.RaftfsError, match=REASON):
            await (client.read("/a", timeout=1.0) if call == "read" else client.write("/a", b"", timeout=1.0))


async def test_head_response_carries_the_error_detail(tmp_path: Path, http: aiohttp.ClientSession) -> None:
    async with InProcessCluster(tmp_path, nodes=3) as cluster:
        cluster.network.down |= {"n2", "n3"}
        async with http.head(f"{cluster.urls[0]}/v1/files/a", headers={"Raftfs-Timeout": "0.2"}) as response:
            error = parse_error(response.status, response.headers, b"", str(response.url))
        assert "quorum" in error.detail
        assert "returned HTTP 503" not in error.detail
