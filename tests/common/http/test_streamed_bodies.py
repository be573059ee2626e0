"""Request bodies that are received while their request is being handled."""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import closing
from typing import cast
from urllib.parse import urlsplit

import pytest

from raftfs.common.http import HttpServer
from raftfs.common.http.connections.socket_reader import LARGE_PIECE_BODIES_MAX, SocketReader
from raftfs.limits import BODY_PIECE_BYTES_MAX, BODY_READ_AHEAD_BYTES_MAX, PLAIN_WAIT_S_MAX, WRITE_SLICE_BYTES
from tests.common.http.echo_server import BODY, EchoApp, url
from tests.support.raw_http import read_response, request, send_raw

__all__ = ["url"]  # a fixture

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@pytest.fixture
async def connection(url: str) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection(urlsplit(url).hostname, urlsplit(url).port)
    yield reader, writer
    writer.close()


async def test_pipelined_requests_follow_a_body_whether_or_not_it_was_read(connection: Connection) -> None:
    reader, writer = connection
    puts = [("a", BODY), ("unread", BODY), ("b", BODY[:70_000]), ("unread", BODY[:70_000]), ("c", b"small")]
    writer.write(b"".join(request("PUT", f"/v1/files/{name}", body) for name, body in puts))
    for name, body in puts:
        response = await read_response(reader)
        assert response is not None
        assert response.body == (b"unread" if name == "unread" else body)


async def test_chunked_body_may_end_while_the_server_is_stopping() -> None:
    app = EchoApp()
    server = await HttpServer(app, "127.0.0.1:0", grace_s=60).__aenter__()
    reader, writer = await asyncio.open_connection(urlsplit(server.url).hostname, urlsplit(server.url).port)
    writer.write(request("PUT", "/v1/files/a", None, Transfer_Encoding="chunked", Expect="100-continue"))
    await reader.readuntil(b"100 Continue\r\n\r\n")
    idle_reader, idle_writer = await asyncio.open_connection(*writer.get_extra_info("peername"))
    idle_writer.write(request("GET", "/v1/files/unread"))
    await read_response(idle_reader)
    stopping = asyncio.create_task(server.__aexit__())
    assert await idle_reader.read() == b""
    writer.write(b"4\r\nlate\r\n0\r\n\r\n")
    response = await read_response(reader)
    await stopping
    writer.close()
    idle_writer.close()
    assert response is not None
    assert response.body == b"late"


async def test_body_follows_a_single_100_continue(connection: Connection) -> None:
    reader, writer = connection
    for body, delay_s in (b"small", 0.0), (b"slow", 2 * PLAIN_WAIT_S_MAX), (BODY, 0.0):
        writer.write(request("PUT", "/v1/files/a", None, Content_Length=str(len(body)), Expect="100-Continue"))
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        await asyncio.sleep(delay_s)
        writer.write(body)
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        assert await reader.readexactly(len(body)) == body


async def test_slow_chunked_body_follows_a_single_100_continue(connection: Connection) -> None:
    reader, writer = connection
    headers = {"Transfer_Encoding": "chunked", "X_Amz_Decoded_Content_Length": "4", "Expect": "100-continue"}
    for _ in range(2):
        writer.write(request("PUT", "/v1/files/a", None, **headers))
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        await asyncio.sleep(2 * PLAIN_WAIT_S_MAX)
        writer.write(b"4\r\nslow\r\n0\r\n\r\n")
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        assert await reader.readexactly(4) == b"slow"


async def test_connection_is_closed_if_an_unread_body_does_not_end(connection: Connection) -> None:
    reader, writer = connection
    writer.write(request("PUT", "/v1/files/unread", BODY)[:-1])
    assert (await reader.read()).endswith(b"unread")


@pytest.mark.parametrize("size", [5, len(BODY)])
async def test_body_that_is_cut_off_is_an_error(url: str, size: int) -> None:
    response = await send_raw(url, request("PUT", "/v1/files/a", BODY[:size])[:-1], close=True)
    assert response is not None
    assert response.problem["code"] == "incomplete_body"


async def test_long_bodies_of_concurrent_clients_arrive_intact(url: str) -> None:
    """There are more clients than may get large pieces, and a request follows each body immediately."""

    async def upload(body: bytes) -> None:
        reader, writer = await asyncio.open_connection(urlsplit(url).hostname, urlsplit(url).port)
        with closing(writer):
            writer.write(request("PUT", "/v1/files/digest", body) + request("PUT", "/v1/files/a", b"next"))
            for expected in hashlib.sha256(body).digest(), b"next":
                response = await read_response(reader)
                assert response is not None
                assert response.body == expected

    await asyncio.gather(*(upload(BODY[start:] * 4) for start in range(LARGE_PIECE_BODIES_MAX + 2)))


async def test_few_bodies_get_large_pieces(connection: Connection) -> None:
    def grow(reader: SocketReader) -> int:
        for _ in range(8):
            reader.adapt_piece_size()
        return reader.piece_bytes

    now_s = 0.0
    transport = cast(asyncio.Transport, connection[1].transport)
    readers = [SocketReader(transport, lambda: now_s) for _ in range(LARGE_PIECE_BODIES_MAX + 1)]
    first, last = readers[0], readers[-1]
    sizes = [grow(reader) for reader in readers]
    assert (sizes[0], sizes[-1]) == (BODY_PIECE_BYTES_MAX, BODY_READ_AHEAD_BYTES_MAX)
    first.record_delivery(1500, is_last=False)  # its client has become slow
    assert grow(last) == BODY_PIECE_BYTES_MAX
    assert grow(first) == BODY_READ_AHEAD_BYTES_MAX

    now_s += 1.0
    assert grow(last) == WRITE_SLICE_BYTES, "a slow handler must see progress often"
    for reader in readers:
        reader.close()
