"""The gateway client multiplexes small requests, and relays large downloads without copying them."""

import asyncio
import os
from collections.abc import AsyncGenerator

import aiohttp
import pytest
from aiohttp import web

from raftfs import limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.retry import AttemptFailure
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response, json_response
from raftfs.common.net.file_parts import SocketPart
from raftfs.common.net.tokens import make_token
from tests.support.scripted_server import ENTRY, ScriptedServer, content

BIG = os.urandom(20_000_000)
TIME_HEADERS = {"Raftfs-Created-Ms": "1", "Raftfs-Modified-Ms": "2"}


class DisconnectingStore:
    """Accepts writes, but closes the connection instead of responding to the first multiplexed one."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.will_disconnect = HttpMetrics(), True
        self.keys: list[str] = []

    async def respond(self, request: Request) -> Response:
        self.keys.append(request.headers["Idempotency-Key"])
        if self.will_disconnect and "Host" not in request.headers:  # only HTTP requests have a Host header
            self.will_disconnect = False
            raise ConnectionResetError
        return json_response(ENTRY)


async def test_write_is_retried_with_its_key_if_the_multiplexed_connection_breaks() -> None:
    store = DisconnectingStore()
    async with HttpServer(store, "127.0.0.1:0", grace_s=0.1) as server, GatewayClient(server.url, direct=False) as fs:
        while store.will_disconnect:
            await fs.write("/f", b"x")
    first, second = store.keys[-2:]
    assert first == second
    assert first not in store.keys[:-2]


class HangingStore:
    """Serves reads, but never responds to the first multiplexed one."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.will_hang = HttpMetrics(), True

    async def respond(self, request: Request) -> Response:
        if self.will_hang and "Host" not in request.headers:
            self.will_hang = False
            await asyncio.Event().wait()
        return Response(b"x", headers={"ETag": '"r5"', "Raftfs-Revision": "9", **TIME_HEADERS})


async def test_multiplexed_read_without_a_response_is_retried() -> None:
    store = HangingStore()
    async with (
        HttpServer(store, "127.0.0.1:0", grace_s=0.1) as server,
        GatewayClient(server.url, direct=False, attempt_s=0.2) as fs,
    ):
        while store.will_hang:
            assert await fs.read("/f") == b"x"


class BusyStore:
    """Serves reads, but never responds to those with a token."""

    has_audit_log, deadline_s = False, 600.0

    def __init__(self) -> None:
        self.metrics = HttpMetrics()
        self.was_multiplexed = False

    async def respond(self, request: Request) -> Response:
        if "Authorization" in request.headers:
            await asyncio.Event().wait()
        if request.target == "/v1/files/f":
            self.was_multiplexed = "Host" not in request.headers
        return Response(b"x", headers={"ETag": '"r5"', "Raftfs-Revision": "9", **TIME_HEADERS})


async def test_caller_is_served_while_others_fill_the_multiplexed_connection() -> None:
    store = BusyStore()
    async with (
        HttpServer(store, "127.0.0.1:0", grace_s=0.1) as server,
        GatewayClient(server.url, direct=False, deadline_s=600, attempt_s=200) as fs,
    ):
        while not store.was_multiplexed:
            await fs.read("/f")
        views = [fs.acting_as(Credentials(make_token())) for _ in range(limits.FRAMED_REQUESTS_MAX)]
        reads = [asyncio.create_task(view.read("/f")) for view in views]
        await asyncio.sleep(0)
        assert await fs.read("/f") == b"x"
        assert not store.was_multiplexed
        for read in reads:
            read.cancel()
        await asyncio.wait(reads)


@pytest.mark.parametrize("more", [{}, {"anonymous_bucket": "b"}, {"is_public": True, "is_probe": True}])
def test_credentials_reveal_no_token_in_the_clear(more: dict[str, object]) -> None:
    token = make_token()
    credentials = Credentials(token, **more)
    assert token not in repr(credentials)
    for url in ("https://node.example", "http://127.0.0.1:1"):
        assert credentials.headers_for(url)["Authorization"].endswith(token)
    with pytest.raises(AttemptFailure):
        credentials.headers_for("http://node.example")


class RelayGateway:
    """Relays a file that it downloads with a gateway client."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self, fs: GatewayClient) -> None:
        self.metrics, self._fs = HttpMetrics(), fs
        self.relayed_bytes = 0

    async def respond(self, request: Request) -> Response:
        entry, download = await self._fs.open_file_download("/f")
        return Response(self._count_relayed(download.zero_copy_parts()), headers={"Content-Length": str(entry.size)})

    async def _count_relayed(self, parts: AsyncGenerator[bytes | SocketPart]) -> AsyncGenerator[bytes | SocketPart]:
        async for part in parts:
            yield part
            if isinstance(part, SocketPart):
                self.relayed_bytes += len(part)


async def download_via_gateway(fs: GatewayClient) -> int:
    """Download the file through a gateway, and return the number of bytes that the kernel relayed."""
    gateway = RelayGateway(fs)
    async with (
        HttpServer(gateway, "127.0.0.1:0", grace_s=0.1) as server,
        aiohttp.ClientSession() as http,
        http.get(f"{server.url}/v1/files/f") as response,
    ):
        assert await response.read() == BIG
    return gateway.relayed_bytes


async def test_interrupted_relayed_download_resumes_after_the_sent_bytes(scripted: ScriptedServer) -> None:
    scripted.play(content(BIG, cut=9_000_001, **TIME_HEADERS), content(BIG, cut=7_000_000), content(BIG))
    async with GatewayClient(scripted.url) as fs:
        assert await download_via_gateway(fs) > 0
    starts = [seen.headers["Range"].partition("-")[0] for seen in scripted.seen[1:]]
    assert starts == ["bytes=9000001", "bytes=16000001"]


async def test_relayed_download_resumes_when_the_server_stalls(scripted: ScriptedServer) -> None:
    async def stall_midway(request: web.BaseRequest) -> web.StreamResponse:
        headers = {"ETag": '"r5"', "Raftfs-Revision": "9", "Content-Length": str(len(BIG)), **TIME_HEADERS}
        response = web.StreamResponse(headers=headers)
        await response.prepare(request)
        await response.write(BIG[:9_000_001])
        await asyncio.Event().wait()
        return response

    scripted.play(stall_midway, content(BIG))
    async with GatewayClient(scripted.url, attempt_s=1) as fs:
        assert await download_via_gateway(fs) > 0
    assert scripted.seen[1].headers["Range"].startswith("bytes=9000001-")
