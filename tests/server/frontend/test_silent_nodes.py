"""A node that falls silent in the middle of a body: the frontend waits while it is alive, but never without a limit."""

import asyncio
import io
import os

import aiohttp
import pytest

from raftfs import limits
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, ScriptedNode

DATA = os.urandom(4_000_000)
PAUSED_AT = 1000
BODIES = {"copied": (300_000, True), "spliced": (len(DATA), True), "archive": (300_000, False)}
"""The size of each kind of body, and whether it has a Content-Length. Each test waits for the real limits."""


class PausingNode(ScriptedNode):
    """Sends the start of a body, and the rest after ``probes`` liveness probes; never if that is None."""

    def __init__(self, size: int, *, has_length: bool, probes: int | None = None, freezes: bool = False) -> None:
        super().__init__(self._respond)
        self._body = DATA[:size]
        self._has_length = has_length
        self._probes_left = probes
        self._freezes = freezes
        self._resumed = asyncio.Event()

    async def _respond(self, exchange: Exchange) -> None:
        if exchange.target == "/readyz":
            await exchange.respond(200, b"ok\n")
            if self._probes_left is not None:
                self._probes_left -= 1
            if self._probes_left == 0:
                self._resumed.set()
            return
        length = f"Content-Length: {len(self._body)}"
        first = self._body[:PAUSED_AT]
        rest = self._body[PAUSED_AT:]
        if not self._has_length:
            length = "Transfer-Encoding: chunked"
            first = b"%x\r\n%s\r\n" % (len(first), first)
            rest = b"%x\r\n%s\r\n0\r\n\r\n" % (len(rest), rest)
        exchange.writer.write(f"HTTP/1.1 200 OK\r\n{length}\r\n\r\n".encode() + first)
        self.frozen = self._freezes
        await self._resumed.wait()
        exchange.writer.write(rest)
        await exchange.writer.drain()


async def download(open_frontend: OpenFrontend, node: ScriptedNode) -> bytes:
    async with (
        node,
        open_frontend([node.url], deadline_s=60) as frontend,
        aiohttp.ClientSession(raise_for_status=True) as http,
        http.get(f"{frontend.url}/v1/files/f") as response,
    ):
        return await response.read()


async def assert_aborted(open_frontend: OpenFrontend, node: PausingNode) -> None:
    with pytest.raises(aiohttp.ClientPayloadError):
        await download(open_frontend, node)


async def test_downloads_from_a_frozen_node_are_aborted(open_frontend: OpenFrontend) -> None:
    async def assert_short_one_fails() -> None:
        with pytest.raises(aiohttp.ClientResponseError, match="503"):
            await download(open_frontend, PausingNode(2 * PAUSED_AT, has_length=True, freezes=True))

    nodes = [PausingNode(size, has_length=has_length, freezes=True) for size, has_length in BODIES.values()]
    await asyncio.gather(assert_short_one_fails(), *(assert_aborted(open_frontend, node) for node in nodes))


@pytest.mark.deep
async def test_downloads_wait_for_a_slow_disk(open_frontend: OpenFrontend) -> None:
    probes = 6  # four fit into the silence limit
    nodes = [PausingNode(size, has_length=has_length, probes=probes) for size, has_length in BODIES.values()]
    bodies = await asyncio.gather(*(download(open_frontend, node) for node in nodes))
    assert bodies == [DATA[:size] for size, _ in BODIES.values()]


@pytest.mark.deep
@pytest.mark.timeout(2 * limits.RESPONSE_IDLE_S_MAX)
async def test_download_from_a_hanging_disk_is_aborted(open_frontend: OpenFrontend) -> None:
    await assert_aborted(open_frontend, PausingNode(len(DATA), has_length=True))


@pytest.mark.deep
async def test_paused_client_is_not_taken_for_a_silent_node(url: str, http: aiohttp.ClientSession) -> None:
    data = DATA * 8  # more than all socket buffers hold
    async with http.put(f"{url}/v1/files/f", data=io.BytesIO(data)) as response:
        assert response.status == 201
    async with http.get(f"{url}/v1/files/f") as response:
        await asyncio.sleep(limits.UPSTREAM_SILENCE_S_MAX + 5)
        assert await response.read() == data
