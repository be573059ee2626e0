"""The gateway client multiplexes small requests, and relays large downloads without copying them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator

import aiohttp
from aiohttp import web

from raftfs.client.gateway_client import DoorClient
from raftfs.http import HttpMetrics, HttpServer, Request, Response, json_response
from raftfs.net.file_parts import SocketPart
from tests.support.scripted_server import ENTRY, ScriptedServer, content

BIG = os.urandom(20_000_000)
TIMES = {"Raftfs-Created-Ms": "1", "Raftfs-Modified-Ms": "2"}


class Store:
    """Accepts writes, but closes the connection instead of responding to the first multiplexed one."""

    audited, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.breaks = HttpMetrics(), True
        self.keys: list[str] = []

    async def respond(self, request: Request) -> Response:
        self.keys.append(request.headers["Idempotency-Key"])
        if self.breaks and "Host" not in request.headers:  # only HTTP requests have a Host header
            self.breaks = False
            raise ConnectionResetError
        return json_response(ENTRY)


async def test_a_write_whose_shared_connection_breaks_is_repeated_under_its_key() -> None:
    store = Store()
    async with HttpServer(store, "127.0.0.1:0", grace_s=0.1) as server, DoorClient(server.url, direct=False) as fs:
        while store.breaks:
            await fs.write("/f", b"x")
    first, second = store.keys[-2:]
    assert first == second
    assert first not in store.keys[:-2]


class Forgetful:
    """Serves reads, but never responds to the first multiplexed one."""

    audited, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.forgets = HttpMetrics(), True

    async def respond(self, request: Request) -> Response:
        if self.forgets and "Host" not in request.headers:
            self.forgets = False
            await asyncio.Event().wait()
        return Response(b"x", headers={"ETag": '"r5"', "Raftfs-Revision": "9", **TIMES})


async def test_a_read_without_an_answer_on_a_shared_connection_is_repeated() -> None:
    store = Forgetful()
    async with (
        HttpServer(store, "127.0.0.1:0", grace_s=0.1) as server,
        DoorClient(server.url, direct=False, attempt_s=0.2) as fs,
    ):
        while store.forgets:
            assert await fs.read("/f") == b"x"


class Door:
    """Relays a file that it downloads with a gateway client."""

    audited, deadline_s = False, 60.0

    def __init__(self, fs: DoorClient) -> None:
        self.metrics, self._fs = HttpMetrics(), fs
        self.relayed_bytes = 0

    async def respond(self, request: Request) -> Response:
        entry, download = await self._fs.open_version("/f")
        return Response(self._noted(download.parts()), headers={"Content-Length": str(entry.size)})

    async def _noted(self, parts: AsyncGenerator[bytes | SocketPart, None]) -> AsyncGenerator[bytes | SocketPart, None]:
        async for part in parts:
            yield part
            if isinstance(part, SocketPart):
                self.relayed_bytes += len(part)


async def sent_on(fs: DoorClient) -> int:
    """Download the file through a gateway, and return the number of bytes that the kernel relayed."""
    door = Door(fs)
    async with (
        HttpServer(door, "127.0.0.1:0", grace_s=0.1) as server, aiohttp.ClientSession() as http,
        http.get(f"{server.url}/v1/files/f") as answer,
    ):  # fmt: skip
        assert await answer.read() == BIG
    return door.relayed_bytes


async def test_a_relayed_download_that_breaks_off_goes_on_behind_what_was_sent(scripted: ScriptedServer) -> None:
    scripted.play(content(BIG, cut=9_000_001, **TIMES), content(BIG, cut=7_000_000), content(BIG))
    async with DoorClient(scripted.url) as fs:
        assert await sent_on(fs) > 0
    starts = [seen.headers["Range"].partition("-")[0] for seen in scripted.seen[1:]]
    assert starts == ["bytes=9000001", "bytes=16000001"]


async def test_a_relayed_download_leaves_a_server_that_says_nothing_more(scripted: ScriptedServer) -> None:
    async def stops(request: web.BaseRequest) -> web.StreamResponse:
        headers = {"ETag": '"r5"', "Raftfs-Revision": "9", "Content-Length": str(len(BIG)), **TIMES}
        response = web.StreamResponse(headers=headers)
        await response.prepare(request)
        await response.write(BIG[:9_000_001])
        await asyncio.Event().wait()
        return response

    scripted.play(stops, content(BIG))
    async with DoorClient(scripted.url, attempt_s=1) as fs:
        assert await sent_on(fs) > 0
    assert scripted.seen[1].headers["Range"].startswith("bytes=9000001-")
