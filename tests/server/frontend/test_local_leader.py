"""A node becomes the leader while it is forwarding a write."""

import json

import aiohttp
import pytest

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.errors import Overloaded, RaftfsError, StorageFull, Unavailable
from raftfs.server.frontend import Forwarder, NodeDirectory
from raftfs.server.frontend.upstream import Upstream
from tests.server.frontend.scripted_node import Exchange, ScriptedNode


class _FailingLocalWriter:
    """Becomes the leader once the other node has disconnected, and then rejects the write."""

    def __init__(self, error: RaftfsError) -> None:
        self.leading = False
        self._error = error

    def is_leader(self) -> bool:
        return self.leading

    async def run(self) -> Response:
        raise self._error


class _ForwardingApp:
    has_audit_log = False

    def __init__(self, forwarder: Forwarder, local: _FailingLocalWriter) -> None:
        self.metrics, self.deadline_s = HttpMetrics(), 5.0
        self._forwarder, self._local = forwarder, local

    async def respond(self, request: Request) -> Response:
        return await self._forwarder.write(request, self._local)


@pytest.mark.parametrize(
    ("error", "query"),
    [
        (Overloaded("full", outcome="not_applied"), ""),
        (StorageFull("full", outcome="not_applied"), ""),
        (Unavailable("n3 is away", outcome="not_applied"), "?ack=all"),
    ],
)
async def test_local_rejection_leaves_the_outcome_of_the_first_attempt_unknown(
    http: aiohttp.ClientSession, error: RaftfsError, query: str
) -> None:
    local = _FailingLocalWriter(error)

    async def apply_and_die(exchange: Exchange) -> None:
        await exchange.read_body()
        local.leading = True
        exchange.abort()

    upstream = Upstream()
    async with ScriptedNode(apply_and_die) as node:
        app = _ForwardingApp(Forwarder(NodeDirectory(upstream, [node.url]), upstream), local)
        async with (
            HttpServer(app, "127.0.0.1:0") as server,
            http.put(f"{server.url}/v1/files/a{query}", data=b"x") as response,
        ):
            problem = json.loads(await response.read())
    await upstream.close()
    assert len(node.requests) == 1
    assert (problem["code"], problem["outcome"]) == ("unknown_outcome", "unknown")
