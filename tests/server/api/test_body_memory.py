"""The limit on the total memory of buffered request bodies."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

import aiohttp
import pytest

from raftfs.common.http import HttpMetrics, HttpServer, Request, RequestBody, Response
from raftfs.common.limit_waits import wait_totals_s
from raftfs.common.net.spool import ALL_SPOOLS
from raftfs.errors import IncompleteBody
from raftfs.limits import BUFFERED_BODIES_BYTES_MAX, INLINE_BYTES_MAX, SLOW_CLIENT_BLOCK_BYTES
from tests.support.three_services import until

_SIZE = 1_000_000  # small enough to be buffered on its own
_COUNT = BUFFERED_BODIES_BYTES_MAX // _SIZE + 20


class _BufferingApp:
    """Reads a body like a forwarder: buffered if the limit allows, otherwise streamed."""

    def __init__(self) -> None:
        self.metrics, self.deadline_s, self.has_audit_log = HttpMetrics(), 60.0, False
        self.calls: list[Request] = []

    async def respond(self, request: Request) -> Response:
        self.calls.append(request)
        buffered = await request.body.try_buffer_whole_body()
        size = len(buffered) if buffered is not None else 0
        if buffered is None:
            async for piece in request.body:
                size += len(piece)
        return Response(f"{size} {'kept' if buffered is not None else 'streamed'}".encode())


async def _start_stalled_put(url: str) -> asyncio.StreamWriter:
    """Send a whole body except for its last byte."""
    parts = urlsplit(url)
    _, writer = await asyncio.open_connection(parts.hostname, parts.port)
    writer.write(f"PUT /v1/files/a HTTP/1.1\r\nHost: a\r\nContent-Length: {_SIZE}\r\n\r\n".encode() + bytes(_SIZE - 1))
    await writer.drain()
    return writer


async def test_many_slow_clients_cannot_exhaust_memory(http: aiohttp.ClientSession) -> None:
    app = _BufferingApp()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1) as server:
        writers = [await _start_stalled_put(server.url) for _ in range(_COUNT)]
        while sum(request.body.read_bytes for request in app.calls) < _COUNT * (_SIZE - 1):  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        assert RequestBody.total_buffered.bytes <= BUFFERED_BODIES_BYTES_MAX + _COUNT * 4 * INLINE_BYTES_MAX
        await until(lambda: RequestBody.total_buffered.bytes < BUFFERED_BODIES_BYTES_MAX // 2)
        await until(lambda: ALL_SPOOLS.memory_bytes < _COUNT * SLOW_CLIENT_BLOCK_BYTES)
        async with http.put(f"{server.url}/v1/files/b", data=bytes(_SIZE)) as response:
            assert await response.text() == f"{_SIZE} kept"
        for writer in writers:
            writer.transport.abort()
    assert RequestBody.total_buffered.bytes == 0


class _Client(asyncio.Queue):
    """A connection whose pieces arrive when the test puts them."""

    def read_nowait(self) -> bytes:
        return b""

    async def read(self) -> bytes:
        return await self.get()


@contextmanager
def _other_requests_use_up_the_limit() -> Iterator[None]:
    others = RequestBody(BUFFERED_BODIES_BYTES_MAX, data=bytes(BUFFERED_BODIES_BYTES_MAX))
    try:
        yield
    finally:
        others.release()


async def _until_it_waits(body: RequestBody, read_bytes: int) -> None:
    while not (body.is_waiting and body.read_bytes == read_bytes):  # noqa: ASYNC110
        await asyncio.sleep(0)


@pytest.mark.parametrize("rest", [[b"last"], [b"middle", b"last"]])
@pytest.mark.parametrize("is_chunked", [False, True])
async def test_no_byte_is_lost_if_the_limit_is_reached_during_a_read(rest: list[bytes], is_chunked: bool) -> None:
    first, client = b"x" * INLINE_BYTES_MAX, _Client()
    sent = b"".join([first, *rest])
    body = RequestBody(None if is_chunked else len(sent), client)
    client.put_nowait(first)
    buffering = asyncio.create_task(body.try_buffer_whole_body())
    await _until_it_waits(body, len(first))
    with _other_requests_use_up_the_limit():
        for piece in (*rest, b""):
            client.put_nowait(piece)
        received = await buffering
        if received is None:
            received = b"".join([piece async for piece in body])
    body.release()
    assert received == sent


async def test_streamed_body_is_not_mistaken_for_an_empty_one() -> None:
    client = _Client()
    body = RequestBody(2 * INLINE_BYTES_MAX, client)
    for _ in range(2):
        client.put_nowait(bytes(INLINE_BYTES_MAX))
    with _other_requests_use_up_the_limit():
        assert sum([len(piece) async for piece in body]) == body.size
    assert await body.try_buffer_whole_body() is None
    body.release()


async def test_second_reader_fails_instead_of_skipping_what_the_first_one_streamed() -> None:
    first, client = b"x" * INLINE_BYTES_MAX, _Client()
    body = RequestBody(None, client)
    for piece in (first, b"middle", b"last", b""):
        client.put_nowait(piece)
    abandoned, retry = aiter(body), aiter(body)
    assert [await anext(abandoned), await anext(retry)] == [first, first]
    with _other_requests_use_up_the_limit():
        assert await anext(abandoned) == b"middle"
    with pytest.raises(IncompleteBody, match="cannot resend"):
        await anext(retry)
    body.release()


async def test_slow_body_stays_on_the_disk_until_there_is_memory_for_it() -> None:
    piece, client = bytes(4 * SLOW_CLIENT_BLOCK_BYTES), _Client()
    body = RequestBody(2 * len(piece), client)
    before_s = wait_totals_s()["slow_body_memory"]
    client.put_nowait(piece)
    reading = asyncio.create_task(body.read_all(_SIZE))
    await _until_it_waits(body, len(piece))
    await until(lambda: RequestBody.total_buffered.bytes == 0)
    with _other_requests_use_up_the_limit():
        client.put_nowait(piece)
        await until(lambda: reading.done() or wait_totals_s()["slow_body_memory"] > before_s)
        assert RequestBody.total_buffered.bytes == BUFFERED_BODIES_BYTES_MAX
    assert await reading == 2 * piece
    body.release()
