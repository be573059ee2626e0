"""A read is sent only once to a slow but live node, and is cancelled there when its client disconnects."""

import asyncio
import gc
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import aiohttp
import pytest
from yarl import URL

from raftfs.client import AsyncClient
from raftfs.client.gateway_client import GatewayClient
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, ScriptedNode
from tests.support.three_services import until

# Both need the listing thread. The first travels over a multiplexed connection, and the second over HTTP.
TARGETS = ["/v1/dirs/?glob=x", "/v1/export"]


@pytest.fixture(autouse=True)
def no_garbage_collection():
    """A full collection of a test worker's heap can stall the event loop, which the nodes share, for longer than a
    node may be silent."""
    gc.disable()
    yield
    gc.enable()


def completed_requests(cluster: InProcessCluster, route: str) -> float:
    """Return the number of completed requests for a route, across all nodes."""
    families = [family for node in cluster.nodes.values() for family in node.app.metrics.registry.collect()]
    samples = [one for family in families for one in family.samples if one.name == "raftfs_http_request_seconds_count"]
    return sum(one.value for one in samples if one.labels["route"] == route)


def in_flight(cluster: InProcessCluster) -> int:
    return sum(node.app.metrics.in_flight for node in cluster.nodes.values())


@asynccontextmanager
async def block_list_threads(cluster: InProcessCluster) -> AsyncIterator[Callable[[], None]]:
    """Block the listing thread of every node until the yielded function is called."""
    done = threading.Event()
    calls = asyncio.gather(*(node.service.list_thread.call(lambda _: done.wait()) for node in cluster.nodes.values()))
    try:
        yield done.set
    finally:
        done.set()
        await calls


@pytest.fixture
async def linked(cluster: InProcessCluster, url: str, http: aiohttp.ClientSession) -> str:
    """The URL of a frontend that has had time to open a multiplexed connection."""
    for target in TARGETS * 3:
        assert (await http.get(url + target)).status == 200
    return url


async def test_frontend_waits_for_a_slow_node(
    cluster: InProcessCluster, linked: str, http: aiohttp.ClientSession
) -> None:
    before = completed_requests(cluster, "dirs") + completed_requests(cluster, "export")
    async with block_list_threads(cluster) as release:
        reads = asyncio.gather(*(http.get(linked + target) for target in TARGETS))
        await until(
            lambda: completed_requests(cluster, "readyz") >= 8 or reads.done()
        )  # longer than one attempt without probes
        release()
        assert [response.status for response in await reads] == [200, 200]
    assert completed_requests(cluster, "dirs") + completed_requests(cluster, "export") == before + 2


@pytest.mark.parametrize("kind", [AsyncClient, GatewayClient])
async def test_client_waits_for_a_slow_node(cluster: InProcessCluster, kind: type[AsyncClient]) -> None:
    async with kind(cluster.urls, attempt_s=0.8) as client:
        for _ in range(5):
            await client.list_page("/")
        async with block_list_threads(cluster) as release:
            read = asyncio.create_task(client.list_page("/", glob="x"))
            await until(lambda: completed_requests(cluster, "readyz") >= 6 or read.done())
            release()
            await read
    assert completed_requests(cluster, "dirs") == 6


async def test_only_a_long_listing_waits_for_the_thread(cluster: InProcessCluster) -> None:
    async with GatewayClient(cluster.urls, direct=False) as client:
        await client.mkdir("/long")
        await asyncio.gather(*(client.write(f"/long/{number}", b"") for number in range(150)))
        async with block_list_threads(cluster) as release:
            long = asyncio.create_task(client.list_keys_page("/long"))
            await until(lambda: in_flight(cluster) > 0 or long.done())
            assert len((await client.list_page("/")).entries) == 1
            assert len((await client.list_keys_page("/long", limit=10)).entries) == 10
            assert not long.done()
            release()
            assert len((await long).entries) == 150


async def test_read_does_not_wait_for_a_node_without_a_quorum(
    cluster: InProcessCluster, open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def cut_off(exchange: Exchange) -> None:
        if exchange.target != "/readyz":
            await asyncio.Event().wait()
        await exchange.respond(503, b"[-] quorum: no majority answers this leader\nnot ok\n")

    async with ScriptedNode(cut_off) as node, open_frontend([node.url, cluster.urls[1]]) as frontend:
        while not node.requests:
            assert (await http.get(f"{frontend.url}/v1/dirs/")).status == 200


@pytest.mark.parametrize("through_frontend", [False, True])
async def test_read_that_hangs_on_a_healthy_node_fails_over(
    cluster: InProcessCluster, open_frontend: OpenFrontend, through_frontend: bool
) -> None:
    async def hanging_disk(exchange: Exchange) -> None:
        if exchange.target != "/readyz":
            await asyncio.Event().wait()
        await exchange.respond(200, b"ok\n")

    async with ScriptedNode(hanging_disk) as node, open_frontend([node.url, cluster.urls[1]]) as frontend:
        endpoints = [frontend.url] if through_frontend else [node.url, cluster.urls[1]]
        async with AsyncClient(endpoints, attempt_s=10 if through_frontend else 0.8, direct=False) as client:
            while not node.requests:
                await client.list_page("/", timeout=9)


@pytest.mark.sample(3)
@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize("header", ["Accept: */*", "Connection: close"])  # one for each of the two HTTP parsers
@pytest.mark.parametrize("through_frontend", [False, True])
async def test_read_is_cancelled_when_its_connection_closes(
    cluster: InProcessCluster, linked: str, target: str, header: str, through_frontend: bool
) -> None:
    server = URL(linked if through_frontend else cluster.urls[0])
    async with block_list_threads(cluster):
        _, writer = await asyncio.open_connection(server.host, server.port)
        writer.write(f"GET {target} HTTP/1.1\r\nHost: localhost\r\nRaftfs-Timeout: 3000\r\n{header}\r\n\r\n".encode())
        await until(lambda: in_flight(cluster) == 1)
        writer.close()
        await until(lambda: in_flight(cluster) == 0)


@pytest.mark.parametrize("header", ["Accept: */*", "Connection: close"])
async def test_half_closed_client_receives_a_slow_response(cluster: InProcessCluster, header: str) -> None:
    server = URL(cluster.urls[0])
    async with block_list_threads(cluster) as release:
        reader, writer = await asyncio.open_connection(server.host, server.port)
        writer.write(f"GET {TARGETS[0]} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n\r\n".encode())
        writer.write_eof()
        response = await reader.readexactly(3)
        release()
        response += await reader.read()
        writer.close()
    assert response.startswith(b"HTTP/1.1 200 OK\r\n")
    assert response.endswith(b'"revision":0}')
