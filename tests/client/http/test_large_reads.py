"""``read`` receives a large body straight into its result, past aiohttp's parser."""

import asyncio
import gc
import random
import socket
import struct

import pytest
from aiohttp import web

from raftfs import AsyncClient, errors
from tests.support.scripted_server import content

DATA = random.Random(0).randbytes(6_000_000)
HEADERS = {"ETag": '"r5"', "Raftfs-Revision": "9", "Content-Length": str(len(DATA))}
SENT_BYTES = 3_000_001


def first_half(then):
    async def step(request):
        response = web.StreamResponse(headers=HEADERS)
        await response.prepare(request)
        await response.write(DATA[:SENT_BYTES])
        await then(request)
        return response

    return step


async def stall(_request):
    await asyncio.Event().wait()


async def reset(request):
    await asyncio.sleep(0.2)
    request.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    request.transport.abort()


async def test_connection_is_reused(scripted, quick):
    peers = set()

    async def send(request):
        peers.add(request.transport.get_extra_info("peername"))
        return web.Response(body=DATA, headers=HEADERS)

    scripted.play(send)
    for _ in range(3):
        assert await quick.read("/f") == DATA
    assert (len(scripted.seen), len(peers)) == (3, 1)


@pytest.mark.parametrize("trouble", [stall, reset])
async def test_read_resumes_after_the_received_bytes(scripted, trouble):
    scripted.play(first_half(trouble), content(DATA))
    async with AsyncClient(scripted.url, attempt_s=1) as fs:
        assert await fs.read("/f") == DATA
    resumed_at = int(scripted.seen[1].headers["Range"].removeprefix("bytes=").partition("-")[0])
    assert 0 < resumed_at <= SENT_BYTES


async def test_steady_response_may_outlast_the_inactivity_timeout(scripted):
    async def send_slowly(request):
        response = web.StreamResponse(headers=HEADERS)
        await response.prepare(request)
        for start in range(0, len(DATA), 200_000):
            await response.write(DATA[start : start + 200_000])
            await asyncio.sleep(0.1)
        return response

    scripted.play(send_slowly)
    async with AsyncClient(scripted.url, attempt_s=2) as fs:
        assert await fs.read("/f") == DATA
    assert len(scripted.seen) == 1


async def test_abandoned_read_leaves_no_bytes_for_the_next_one(scripted, quick):
    scripted.play(first_half(stall))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.5):
            await quick.read("/f")
    gc.collect()  # a result that is still locked would be reported here
    scripted.play(content(DATA[::-1]))
    assert await quick.read("/f") == DATA[::-1]


async def test_body_that_is_longer_than_its_range_is_rejected(scripted, quick):
    async def send_too_much(_request):
        return web.Response(status=206, body=DATA, headers=HEADERS | {"Content-Range": f"bytes 0-2999999/{len(DATA)}"})

    scripted.play(send_too_much)
    with pytest.raises(errors.BadAnswer, match="differs from its Content-Range"):
        await quick.read("/f", stop=3_000_000)
