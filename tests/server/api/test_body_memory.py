"""The limit on the total memory of buffered request bodies."""

from __future__ import annotations

import asyncio
from urllib.parse import urlsplit

import aiohttp

from raftfs.http import HttpMetrics, HttpServer, Request, RequestBody, Response
from raftfs.limits import BUFFERED_BODIES_BYTES_MAX, INLINE_BYTES_MAX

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
        assert RequestBody.total_buffered.bytes < _COUNT * (_SIZE - 1)
        for size, how in ((1000, "kept"), (_SIZE, "streamed")):
            async with http.put(f"{server.url}/v1/files/b", data=bytes(size)) as response:
                assert await response.text() == f"{size} {how}"
        for writer in writers:
            writer.transport.abort()
    assert RequestBody.total_buffered.bytes == 0
