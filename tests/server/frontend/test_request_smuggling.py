"""Request smuggling: a frontend never forwards an ambiguously framed request that hides a second one."""

import asyncio
from urllib.parse import urlsplit

import pytest

from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, ScriptedNode

SMUGGLED_REQUEST = b"GET /v1/files/hidden HTTP/1.1\r\nHost: x\r\n\r\n"
CHUNKED = b"0\r\n\r\n" + SMUGGLED_REQUEST
LENGTH = b"Content-Length: %d\r\n"

AMBIGUOUS_HEADERS = {
    "a length and chunks": LENGTH % len(CHUNKED) + b"Transfer-Encoding: chunked\r\n",
    "chunks and a length": b"Transfer-Encoding: chunked\r\n" + LENGTH % len(CHUNKED),
    "a blank before the colon": LENGTH % len(CHUNKED) + b"Transfer-Encoding : chunked\r\n",
    "a tab before the value": LENGTH % len(CHUNKED) + b"Transfer-Encoding:\tchunked\r\n",
    "a folded header": LENGTH % len(CHUNKED) + b"Transfer-Encoding:\r\n chunked\r\n",
    "an unknown coding": LENGTH % len(CHUNKED) + b"Transfer-Encoding: xchunked\r\n",
    "chunked, and then something else": b"Transfer-Encoding: chunked, identity\r\n",
    "chunked twice": b"Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n",
    "capital letters": LENGTH % len(CHUNKED) + b"TRANSFER-ENCODING: ChUnKeD\r\n",
    "two lengths": LENGTH % len(CHUNKED) + LENGTH % 0,
    "two lengths in one": b"Content-Length: 0, %d\r\n" % len(CHUNKED),
    "a length with a sign": b"Content-Length: +%d\r\n" % len(CHUNKED),
    "a length in another system": b"Content-Length: 0x%x\r\n" % len(CHUNKED),
    "a bare line feed": LENGTH % len(CHUNKED) + b"X: y\nTransfer-Encoding: chunked\r\n",
    "a header that Connection takes away": LENGTH % len(CHUNKED) + b"Connection: content-length\r\n",
    "a wish to upgrade": LENGTH % len(CHUNKED) + b"Connection: upgrade\r\nUpgrade: h2c\r\n",
}


@pytest.mark.parametrize("name", AMBIGUOUS_HEADERS)
@pytest.mark.parametrize("method", ["PUT", "GET"])
async def test_ambiguous_framing_cannot_smuggle_a_request(open_frontend: OpenFrontend, name: str, method: str) -> None:
    """The node parses leniently: any mention of "chunked" wins over Content-Length, and the rest is the next request.
    The frontend may forward a second request that it has parsed itself, because then it has checked it."""

    async def script(exchange: Exchange) -> None:
        if "chunked" in str(exchange.headers).lower():
            await exchange.reader.readuntil(b"0\r\n\r\n")
        else:
            await exchange.read_body()
        await exchange.respond(200)

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        parts = urlsplit(frontend.url)
        reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
        head = f"{method} /v1/files/a HTTP/1.1\r\nHost: x\r\n".encode()
        writer.write(head + AMBIGUOUS_HEADERS[name] + b"\r\n" + CHUNKED)
        writer.write_eof()
        await reader.read()
        writer.close()
        assert all("raftfs-forwarded" in exchange.headers for exchange in node.requests), (
            "a request came past the frontend"
        )


async def test_post_overridden_as_head_gets_content_length_zero(url: str) -> None:
    """The client sent a POST, so it would read a body if the response announced a length."""
    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    writer.write(
        f"POST /v1/uploads/{'a' * 32} HTTP/1.1\r\nHost: x\r\nTus-Resumable: 1.0.0\r\nX-HTTP-Method-Override: HEAD\r\n"
        "Content-Length: 0\r\n\r\nGET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode()
    )
    first, second = (await reader.read()).split(b"HTTP/1.1 ")[1:]
    writer.close()
    assert first.startswith(b"404")
    assert b"Content-Length: 0\r\n" in first
    assert second.startswith(b"200")
