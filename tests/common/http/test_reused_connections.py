"""What follows an upload on its connection: a request that aiohttp does not parse, or nothing if it was malformed."""

import asyncio
from collections.abc import AsyncIterator
from urllib.parse import urlsplit

import pytest

from raftfs.common.http import HttpServer, Request, Response
from raftfs.common.http.http11 import CONTINUE_RESPONSE, unparsed_request_bytes
from raftfs.common.http.interned_headers import InternedHeaders
from tests.common.http.echo_server import BODY, EchoApp
from tests.support.raw_http import read_response, request

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
TARGET = "/v1/files/a"
GET = request("GET", TARGET)


class _App(EchoApp):
    async def respond(self, request: Request) -> Response:
        if request.method == "GET":
            return Response(b"simple" if isinstance(request.headers, InternedHeaders) else b"aiohttp")
        return await super().respond(request)


@pytest.fixture
async def connection() -> AsyncIterator[Connection]:
    async with HttpServer(_App(), "127.0.0.1:0", grace_s=0.1) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(server.url).port)
        yield reader, writer
        writer.close()


def chunked(data: bytes, chunk_bytes: int = 1_000_000, target: str = TARGET, **headers: str) -> bytes:
    chunks = [data[start : start + chunk_bytes] for start in range(0, len(data), chunk_bytes)]
    head = request("PUT", target, None, **{"Transfer_Encoding": "chunked", **headers})
    return head + b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in [*chunks, b""])


async def exchange(connection: Connection, data: bytes) -> bytes:
    reader, writer = connection
    writer.write(data)
    response = await read_response(reader)
    assert response is not None
    return response.body


@pytest.mark.parametrize("size", [0, 5, 500_000, len(BODY)])
async def test_download_after_any_upload_is_simple(connection: Connection, size: int) -> None:
    data = BODY[:size]
    uploads = [
        request("PUT", TARGET, data, Expect="100-continue"),
        request("PUT", TARGET, data, User_Agent="Grüße"),
        chunked(data),
        chunked(data, Transfer_Encoding="Chunked", Connection="Keep-Alive", Expect="100-Continue"),
        chunked(data, Trailer="A").removesuffix(b"\r\n") + b"A: b\r\n\r\n",
    ]
    for announced in (size, 1, 600_000):
        uploads.append(chunked(data, X_Amz_Decoded_Content_Length=str(announced), X_Amz_Content_SHA256="x"))
    for upload in uploads:
        assert await exchange(connection, upload) == data
        assert await exchange(connection, GET) == b"simple", upload[:200]


async def test_download_after_a_webdav_method_is_simple(connection: Connection) -> None:
    await exchange(connection, request("UNLOCK", TARGET))
    assert await exchange(connection, GET) == b"simple"


async def test_aiohttp_returns_a_connection_after_pipelined_requests(connection: Connection) -> None:
    await exchange(connection, request("UNLOCK", TARGET) + GET[:9])
    assert [await exchange(connection, data) for data in (GET[9:], GET)] == [b"aiohttp", b"simple"]


async def test_requests_may_be_pipelined_after_tiny_and_unread_chunks(connection: Connection) -> None:
    data = BODY[:50_000]
    connection[1].write(chunked(data, 1, X_Amz_Decoded_Content_Length="50000"))
    connection[1].write(chunked(GET * 100, 1, "/v1/files/unread") + chunked(BODY) + GET)
    assert [await exchange(connection, b"") for _ in range(4)] == [data, b"unread", BODY, b"simple"]


@pytest.mark.parametrize("headers", [{}, {"X_Amz_Decoded_Content_Length": "3"}], ids=["streamed", "collected"])
@pytest.mark.parametrize("end", [b"", b"\r\n0\r\n", b"d\r\n0\r\n\r\n" + GET, b"\r\n0\r\n" + GET])
async def test_broken_body_fails_and_ends_the_connection(
    connection: Connection, headers: dict[str, str], end: bytes
) -> None:
    reader, writer = connection
    writer.write(request("PUT", TARGET, None, Transfer_Encoding="chunked", Expect="100-continue", **headers))
    assert await reader.readexactly(len(CONTINUE_RESPONSE)) == CONTINUE_RESPONSE
    writer.write(b"3\r\nabc" + end)
    if GET not in end:
        writer.write_eof()
    response = await read_response(reader)
    assert response is not None
    assert (response.status, response.headers["connection"]) == (400, "close")
    assert await reader.read() == b""


@pytest.mark.parametrize(
    "lines",
    [
        b"Content-Length: 1\r\nContent-Length: 1",
        b"Content-Length: 1\r\nTransfer-Encoding: chunked",
        b"Content-Length : 1",
        b"Content-Length: +1",
        b"A: b\nContent-Length: 1",
    ],
)
def test_ambiguous_length_of_an_unusual_request_is_unknown(lines: bytes) -> None:
    assert unparsed_request_bytes(b"LOCK / HTTP/1.1\r\n%s\r\n\r\n" % lines) is None
