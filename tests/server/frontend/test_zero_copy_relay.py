"""Large responses that the kernel relays from a node's socket to the client's."""

import asyncio
import io
import os

import aiohttp
import pytest

from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, ScriptedNode

BIG = os.urandom(20_000_000)


async def test_large_files_and_ranges_are_relayed_intact(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    async with http.put(f"{url}/v1/files/f", data=io.BytesIO(BIG)) as response:
        assert response.status == 201

    async def get(start: int, stop: int) -> None:
        async with http.get(f"{url}/v1/files/f", headers={"Range": f"bytes={start}-{stop - 1}"}) as response:
            assert await response.read() == BIG[start:stop]

    for _ in range(3):  # reuses connections that have already relayed a response
        await asyncio.gather(get(0, len(BIG)), get(1, 2_000_000), get(5_000_000, 19_999_999), get(3, 10))


async def test_slow_client_receives_the_whole_file(url: str, http: aiohttp.ClientSession) -> None:
    async with http.put(f"{url}/v1/files/f", data=io.BytesIO(BIG)) as response:
        assert response.status == 201
    async with http.get(f"{url}/v1/files/f") as response:
        found = bytearray()
        while piece := await response.content.read(500_000):
            found += piece
            await asyncio.sleep(0.01)
    assert found == BIG


async def test_interrupted_node_response_aborts_the_client_connection(open_frontend: OpenFrontend) -> None:
    async def script(exchange: Exchange) -> None:
        exchange.writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 20000000\r\n\r\n" + BIG[:5_000_000])
        await exchange.writer.drain()
        exchange.writer.close()

    async with (
        ScriptedNode(script) as node,
        open_frontend([node.url]) as frontend,
        aiohttp.ClientSession() as http,
        http.get(f"{frontend.url}/v1/files/f") as response,
    ):
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()
