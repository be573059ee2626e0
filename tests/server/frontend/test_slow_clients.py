"""Slow clients of a frontend: their data waits on disk, and the time that they take is not the server's."""

import asyncio
import io
import random
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path

import aiohttp
import pytest

from raftfs import limits
from raftfs.common.http import HttpMetrics, HttpServer, Request, RequestBody, Response
from raftfs.common.net.spool import ALL_SPOOLS
from raftfs.server.frontend.resumable_put import PART_MEMORY, PARTS_BYTES_MAX
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.frontend.conftest import OpenFrontend
from tests.support.slow_http import start_request
from tests.support.three_services import until

DATA = random.Random(1).randbytes(limits.CHUNK_BYTES + 500_000)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path, nodes=3) as cluster:
        yield cluster


async def test_short_body_may_take_longer_than_the_request_timeout(
    cluster: InProcessCluster, open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def slow_body() -> AsyncIterator[bytes]:
        yield DATA[:300_000]
        await until(lambda: RequestBody.total_buffered.bytes > 0)
        await until(lambda: RequestBody.total_buffered.bytes == 0)
        await asyncio.sleep(1.0)
        yield DATA[300_000:900_000]

    async with open_frontend(cluster.urls) as frontend:
        url, headers = f"{frontend.url}/v1/files/f", {"Raftfs-Timeout": "1.4", "Content-Length": "900000"}
        async with http.put(url, data=slow_body(), headers=headers) as response:
            assert response.status == 201
        async with http.get(url) as response:
            assert await response.read() == DATA[:900_000]


async def test_slow_upload_is_resumed_from_the_disk_at_a_new_leader(
    cluster: InProcessCluster, open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def slow_body() -> AsyncIterator[bytes]:
        yield DATA[:3_000_000]
        await until(lambda: PART_MEMORY.free_bytes < PARTS_BYTES_MAX)
        await until(lambda: PART_MEMORY.free_bytes == PARTS_BYTES_MAX)
        await until(lambda: ALL_SPOOLS.memory_bytes < 2 * limits.SLOW_CLIENT_BLOCK_BYTES)
        cluster.log.set_leader("n2")
        await cluster.nodes["n1"].stop()
        yield DATA[3_000_000:]

    async with open_frontend(cluster.urls) as frontend:
        url = f"{frontend.url}/v1/files/f"
        async with http.put(url, data=slow_body(), headers={"Content-Length": str(len(DATA))}) as response:
            assert response.status == 201
        async with http.get(url) as response:
            assert await response.read() == DATA


@pytest.mark.parametrize("size", [900_000, 3 * len(DATA)])
async def test_download_that_stalls_in_the_middle_is_complete(
    cluster: InProcessCluster, open_frontend: OpenFrontend, http: aiohttp.ClientSession, size: int
) -> None:
    """A chunk that the node was sending is taken back, and so is the frontend's pipe."""
    data, memory = (DATA * 3)[:size], cluster.nodes["n1"].service.files._read_memory
    async with open_frontend(cluster.urls) as frontend:
        async with http.put(f"{frontend.url}/v1/files/f", data=io.BytesIO(data)) as written:
            assert written.status == 201
        with ExitStack() as stack:
            requests = [start_request(stack, "GET", f"{url}/v1/files/f", {}) for url in (frontend.url, cluster.urls[0])]
            responses = [await asyncio.to_thread(request.getresponse) for request in requests]
            starts = [await asyncio.to_thread(response.read, size // 5) for response in responses]
            await asyncio.sleep(1.2 * limits.SLOW_CLIENT_S)
            await until(lambda: memory.current_chunks.used == memory.read_ahead.used == 0)
            for start, response in zip(starts, responses, strict=True):
                assert start + await asyncio.to_thread(response.read) == data


class _App:
    """Responds with 4 MB from memory, and takes the Authorization header for the caller's name."""

    def __init__(self) -> None:
        self.metrics, self.deadline_s, self.has_audit_log = HttpMetrics(), 60.0, False

    async def respond(self, request: Request) -> Response:
        request.claim_connection_share(request.headers.get("Authorization", ""))
        return Response(DATA)


async def test_one_token_gets_half_of_the_connections(http: aiohttp.ClientSession) -> None:
    async with HttpServer(_App(), "127.0.0.1:0", grace_s=0.1, connections_max=4) as server:
        url, greedy = f"{server.url}/v1/files/f", {"Authorization": "greedy"}
        with ExitStack() as stack:
            requests = [start_request(stack, "GET", url, greedy) for _ in range(2)]
            stalled = [await asyncio.to_thread(request.getresponse) for request in requests]
            for headers, status in ((greedy, 503), ({"Authorization": "other"}, 200), ({}, 200)):
                async with http.get(url, headers=headers) as response:
                    await response.read()
                    assert response.status == status
            await until(lambda: ALL_SPOOLS.memory_bytes < 2 * limits.SLOW_CLIENT_BLOCK_BYTES)
            assert await asyncio.to_thread(stalled[0].read) == DATA
            async with http.get(url, headers=greedy) as response:
                assert await response.read() == DATA
