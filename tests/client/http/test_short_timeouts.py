"""One attempt does not use up a short timeout, yet slow servers succeed and rejections stay definite."""

import asyncio
import socket

import pytest
from aiohttp import web

from raftfs import AsyncClient, errors
from tests.support.scripted_server import ScriptedServer, content, entry, never_respond, problem

TIMEOUT_S = 6


async def test_write_that_hangs_at_a_ready_server_moves_on() -> None:
    async with (
        ScriptedServer([never_respond]) as hanging,
        ScriptedServer([entry(201)]) as other,
        AsyncClient([hanging.url, other.url]) as fs,
    ):
        await fs.write("/f", b"x", timeout=TIMEOUT_S)
    assert hanging.seen[0].key == other.seen[-1].key


@pytest.mark.deep
@pytest.mark.parametrize(("endpoints", "delay_s"), [(1, 7), (2, 4)])
async def test_slow_server_gets_one_request(endpoints: int, delay_s: float) -> None:
    async def slow(request: web.BaseRequest) -> web.StreamResponse:
        await asyncio.sleep(delay_s)
        return await entry(201)(request)

    async def ready(request: web.BaseRequest) -> web.StreamResponse:
        return web.Response(text="ok\n")

    async with (
        ScriptedServer([slow]) as first,
        ScriptedServer([ready]) as second,
        AsyncClient([first.url, second.url][:endpoints]) as fs,
    ):
        await fs.write("/f", b"x", timeout=9)
    assert len(first.seen) == 1


@pytest.mark.deep
async def test_servers_without_a_leader_have_time_to_reject_a_write() -> None:
    async def wait_for_leader(request: web.BaseRequest) -> web.StreamResponse:
        await asyncio.sleep(0.95 * float(request.headers.get("Raftfs-Timeout", 0)))
        return await problem(503, "unavailable", "not_applied")(request)

    async with (
        ScriptedServer([wait_for_leader]) as first,
        ScriptedServer([wait_for_leader]) as second,
        AsyncClient([first.url, second.url]) as fs,
    ):
        with pytest.raises(errors.Unavailable) as caught:
            await fs.write("/f", b"x", timeout=9)
    assert caught.value.outcome == "not_applied"


async def test_download_that_stalls_halfway_is_resumed(scripted: ScriptedServer) -> None:
    async def stall(request: web.BaseRequest) -> web.StreamResponse:
        response = web.StreamResponse(headers={"ETag": '"r5"', "Raftfs-Revision": "9", "Content-Length": "4"})
        await response.prepare(request)
        await response.write(b"da")
        return await never_respond(request)

    scripted.play(stall, content(b"data"))
    async with AsyncClient(scripted.url) as fs:
        assert await fs.read("/f", timeout=TIMEOUT_S) == b"data"


@pytest.mark.parametrize("size", [100_000, 3_000_000])
async def test_timeout_covers_the_uploads_before_a_commit(scripted: ScriptedServer, size: int) -> None:
    async def commit() -> None:
        async with fs.transaction(timeout=0.2) as tx:
            tx.write("/f", bytes(size))

    scripted.play(never_respond)
    async with AsyncClient(scripted.url, deadline_s=600, attempt_s=600) as fs, asyncio.timeout(60):
        failures = await asyncio.gather(
            commit(), fs.compose("/f", [bytes(3_000_000)], timeout=0.2), return_exceptions=True
        )
    assert [failure.outcome for failure in failures] == ["not_applied"] * 2


@pytest.mark.deep
async def test_slow_server_is_not_abandoned_for_one_that_is_nearly_as_slow() -> None:
    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        if request.path == "/readyz":
            await asyncio.sleep(1.4 if request.host in first.url else 0.9)
            return web.Response(text="ok\n")
        await asyncio.sleep(4)
        return await content(b"x")(request)

    async with (
        ScriptedServer([respond]) as first,
        ScriptedServer([respond]) as second,
        AsyncClient([first.url, second.url]) as fs,
    ):
        assert await fs.read("/f", timeout=9) == b"x"
    assert {seen.target for seen in second.seen} == {"/readyz"}


@pytest.mark.deep
async def test_write_gets_past_two_frozen_servers(scripted: ScriptedServer) -> None:
    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        return web.Response(text="ok\n") if request.path == "/readyz" else await entry(201)(request)

    scripted.play(respond)
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        frozen = [f"http://127.0.0.1:{listener.getsockname()[1]}" for listener in (first, second)]
        async with AsyncClient([*frozen, scripted.url]) as fs:
            assert (await fs.write("/f", b"x", timeout=9)).revision == 7
