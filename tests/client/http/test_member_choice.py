"""Reads go to the member with the lowest latency. Each member of a cluster is behind a proxy that delays and counts."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from raftfs import AsyncClient
from raftfs.client.http.routing.endpoints import CLIENT_SHORTCUT_REQUESTS
from raftfs.client.http.routing.member_ranking import MemberRanking
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.scripted_server import ScriptedServer, Step

SLOW_S = 0.1


class ProxiedCluster:
    """The proxies of the members n1, n2 and n3, and of a frontend. Reads wait for ``delays_s[name]``."""

    def __init__(self, cluster: InProcessCluster, session: aiohttp.ClientSession) -> None:
        self._cluster, self._session = cluster, session
        self.proxies = {name: ScriptedServer([self._forwarder(name)]) for name in (*cluster.nodes, "frontend")}
        self.delays_s = dict.fromkeys(self.proxies, 0.0)
        self.delays_probes = True

    def _forwarder(self, name: str) -> Step:
        node = self._cluster.nodes.get(name, self._cluster.nodes["n1"])

        async def forward(request: web.BaseRequest) -> web.StreamResponse:
            if request.path != "/readyz" or self.delays_probes:
                await asyncio.sleep(self.delays_s[name])
            async with self._session.get(node.url + request.raw_path) as response:
                return web.Response(status=response.status, headers=response.headers, body=await response.read())

        return forward

    def announce_leader(self, leader: str) -> None:
        members = {name: {"id": name, "url": self.proxies[name].url} for name in self._cluster.nodes}
        status = {"cluster_id": "test", "leader": members[leader], "term": 1, "members": list(members.values())}
        for name, proxy in self.proxies.items():
            proxy.leader_info = {**status, "node": name if name in members else leader}

    async def count_reads(self, fs: AsyncClient, reads: int, **options: Any) -> Counter[str]:
        for proxy in self.proxies.values():
            proxy.seen.clear()
        for _ in range(reads):
            assert await fs.read("/f", **options) == b"x"
        return Counter(name for name, proxy in self.proxies.items() for seen in proxy.seen if "/f" in seen.target)


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[ProxiedCluster]:
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(InProcessCluster(tmp_path))
        async with AsyncClient(cluster.urls[0]) as fs:
            await fs.write("/f", b"x", ack="all")
        site = ProxiedCluster(cluster, await stack.enter_async_context(aiohttp.ClientSession()))
        for proxy in site.proxies.values():
            await stack.enter_async_context(proxy)
        site.announce_leader("n1")
        yield site


@pytest.fixture
async def fs(site: ProxiedCluster) -> AsyncIterator[AsyncClient]:
    """A client whose next request discovers the members."""
    async with AsyncClient(site.proxies["frontend"].url) as client:
        await site.count_reads(client, CLIENT_SHORTCUT_REQUESTS - 1)
        yield client


@pytest.mark.sample(1)
@pytest.mark.parametrize(("fastest", "consistency"), [("n1", "linearizable"), ("n2", "linearizable"), ("n3", "stale")])
async def test_reads_go_to_the_fastest_member(
    site: ProxiedCluster, fs: AsyncClient, fastest: str, consistency: str
) -> None:
    site.delays_s |= {name: SLOW_S for name in site.delays_s if name != fastest}
    assert (await site.count_reads(fs, 40, consistency=consistency))[fastest] >= 30


async def test_reads_leave_a_member_that_becomes_slow(site: ProxiedCluster, fs: AsyncClient) -> None:
    [(chosen, _)] = (await site.count_reads(fs, 20)).most_common(1)
    site.delays_s[chosen] = SLOW_S
    assert (await site.count_reads(fs, 30))[chosen] <= 5


async def test_frozen_follower_costs_one_attempt_and_does_not_stop_direct_reads(
    site: ProxiedCluster, fs: AsyncClient
) -> None:
    site.delays_s |= {"n1": SLOW_S, "n2": 3600.0, "n3": 3600.0}
    reads = await site.count_reads(fs, 9)
    assert reads == {"n1": 7, "n2": 1, "n3": 1, "frontend": 2}


async def test_follower_that_passes_its_probes_cannot_hold_a_read(site: ProxiedCluster, fs: AsyncClient) -> None:
    site.delays_probes = False
    site.delays_s |= {"n1": SLOW_S, "n2": 3600.0, "n3": 3600.0}
    reads = Counter[str]()
    async with asyncio.timeout(60):
        while not reads["n2"] + reads["n3"]:
            reads = await site.count_reads(fs, 1, timeout=600)
    assert reads["frontend"] == 1


async def test_members_are_ranked_again_after_a_failover(
    site: ProxiedCluster, fs: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.delays_s |= {"n2": SLOW_S, "n3": SLOW_S}
    await site.count_reads(fs, 20)
    site.announce_leader("n2")
    site.delays_s |= {"n1": SLOW_S / 2, "n2": 0.0}  # still faster than the last read from n2
    loop = asyncio.get_running_loop()
    now_s = loop.time
    monkeypatch.setattr(loop, "time", lambda: now_s() + 61)
    await asyncio.sleep(0.01)
    assert len(site.proxies["n2"].leader_queries) == 1, "an idle client sends nothing"
    assert (await site.count_reads(fs, 40))["n2"] >= 30


async def test_routes_outlast_the_endpoint(site: ProxiedCluster, fs: AsyncClient) -> None:
    async with asyncio.timeout(60):
        while "frontend" in await site.count_reads(fs, 20):  # a discovery can time out on a busy machine
            pass
    await site.proxies["frontend"].stop()
    fs._transport.channel.router._discovered_s -= 61  # a step of the loop's clock would also affect the nodes
    await site.count_reads(fs, 1, timeout=5)


def _simulate_reads(ranking: MemberRanking, latencies_s: dict[str, float], reads: int) -> Counter[str]:
    chosen = Counter[str]()
    for _ in range(reads):
        chosen[url := ranking.choose()] += 1
        ranking.record(url, latencies_s[url])
    return chosen


def test_slow_members_cost_little_and_are_used_again_when_they_recover() -> None:
    ranking = MemberRanking({"leader": 0.001, "near": 0.001, "far": 0.1}, "leader")
    assert _simulate_reads(ranking, {"leader": 0.05, "near": 0.002, "far": 0.1}, 20_000)["near"] > 19_980
    assert _simulate_reads(ranking, {"leader": 0.001, "near": 0.002, "far": 0.1}, 20_000)["leader"] > 14_000


def test_neither_one_slow_read_nor_a_slightly_faster_follower_displaces_the_leader() -> None:
    ranking = MemberRanking({"leader": 0.001, "follower": 0.001}, "leader")
    assert _simulate_reads(ranking, {"leader": 0.0012, "follower": 0.001}, 1000)["leader"] > 990
    ranking.record("leader", 1.0)
    assert _simulate_reads(ranking, {"leader": 0.0012, "follower": 0.001}, 10)["leader"] >= 9


def test_near_followers_of_a_distant_leader_get_one_read_each() -> None:
    ranking = MemberRanking({"leader": 0.001, "a": 0.001, "b": 0.001}, "leader")
    assert _simulate_reads(ranking, {"leader": 0.15, "a": 0.3, "b": 0.3}, 20) == {"leader": 18, "a": 1, "b": 1}


def test_slow_first_contact_does_not_displace_the_leader() -> None:
    ranking = MemberRanking({"leader": 0.2, "follower": 0.001}, "leader")
    _simulate_reads(ranking, {"leader": 0.2, "follower": 0.05}, 1)
    assert _simulate_reads(ranking, {"leader": 0.002, "follower": 0.05}, 40)["leader"] == 39
