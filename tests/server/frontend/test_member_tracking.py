"""A frontend forgets removed members, and avoids an address that leads to another cluster."""

import asyncio

import pytest
from aiohttp import web

from raftfs.server.frontend import NodeDirectory
from raftfs.server.frontend.node_directory import READS_AHEAD_MAX
from raftfs.server.frontend.upstream import Upstream
from tests.support.scripted_server import ScriptedServer


def readable_nodes(directory: NodeDirectory) -> set[str]:
    found: set[str] = set()
    while (url := directory.pick_read_node(found)) is not None:
        found.add(url)
    return found


def report(server: ScriptedServer, leader: ScriptedServer, members: list[ScriptedServer], identity: str = "1") -> None:
    server.leader_info = {
        "cluster_id": "c",
        "identity": identity,
        "term": 1,
        "node": server.url,
        "leader": {"id": leader.url, "url": leader.url},
        "members": [{"id": member.url, "url": member.url} for member in members],
    }


async def test_frontend_reads_only_from_configured_nodes_and_current_members(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "raftfs.server.frontend")
    async with ScriptedServer() as first, ScriptedServer() as second, ScriptedServer() as third:
        upstream = Upstream()
        directory = NodeDirectory(upstream, [first.url])
        try:
            for server in (first, second):
                report(server, first, [first, second, third])
            report(third, third, [third], identity="2")
            while readable_nodes(directory) != {first.url, second.url}:
                assert await directory.find_leader() == first.url

            first.leader_info = None
            report(second, second, [second])
            assert await directory.find_leader() == second.url
            report(first, first, [first])
            second.leader_info = None
            assert await directory.find_leader() == first.url
            assert readable_nodes(directory) == {first.url}
            assert caplog.messages == [f"{third.url} leads to another cluster, and is not used"]
        finally:
            await directory.close()
            await upstream.close()


async def test_followers_get_the_reads_that_would_queue_at_the_leader() -> None:
    leader, follower = "http://127.0.0.1:1", "http://127.0.0.1:2"
    directory = NodeDirectory(Upstream(), [leader, follower])
    directory.note_leader_hint(leader)
    picked = []
    for _ in range(2 * READS_AHEAD_MAX):
        picked.append(directory.pick_read_node(set(), prefer_leader=True))
        directory.add_reads_in_flight(picked[-1], 1)
    assert follower not in picked[:READS_AHEAD_MAX]
    assert picked.count(follower) == READS_AHEAD_MAX // 2


class SlowServer(ScriptedServer):
    """Responds only when the test lets it, and records the connections of its clients."""

    def __init__(self) -> None:
        super().__init__()
        self.peers = set()
        self.has_request = asyncio.Event()
        self.may_respond = asyncio.Event()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        self.peers.add(request.transport.get_extra_info("peername"))
        self.has_request.set()
        await self.may_respond.wait()
        return await super()._handle(request)


async def test_searches_that_end_before_a_slow_leader_responds_keep_its_connection() -> None:
    async with SlowServer() as leader, ScriptedServer() as follower:
        upstream = Upstream()
        directory = NodeDirectory(upstream, [leader.url, follower.url])
        try:
            for server in (leader, follower):
                report(server, leader, [leader, follower])
            for _ in range(3):
                leader.has_request.clear()
                leader.may_respond.clear()
                assert await directory.find_leader(suspect=leader.url) == leader.url
                await asyncio.wait_for(leader.has_request.wait(), 10)
                leader.may_respond.set()
                await asyncio.gather(*directory._nodes[leader.url].late_queries)
            assert len(leader.peers) == 1
        finally:
            await directory.close()
            await upstream.close()
