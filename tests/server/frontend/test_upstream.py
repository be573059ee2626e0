"""Malformed, unsolicited and oversized responses from nodes."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from multidict import CIMultiDict

from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, CONNECT_ERRORS
from raftfs.limits import ANSWER_HELD_BYTES_MAX
from raftfs.server.frontend.upstream import RequestHead, Upstream
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, Script, ScriptedNode


@asynccontextmanager
async def scripted_upstream(script: Script) -> AsyncIterator[tuple[Upstream, str]]:
    upstream = Upstream()
    async with ScriptedNode(script) as node:
        yield upstream, node.url
        await upstream.close()


async def fetch(upstream: Upstream, url: str) -> bytes:
    response = await upstream.send(RequestHead(url, "GET", "/v1/files/a", CIMultiDict()), None)
    try:
        return await response.read()
    finally:
        response.close()


@pytest.mark.parametrize(
    "said",
    [
        b"HTTP/1.1 200 OK\r\nContent-Length: -\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: -5\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nno header\r\n\r\n",
        b"220 mail.example ESMTP\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc",
        b"",
    ],
    ids=["no number", "less than nothing", "no header", "no HTTP", "the beginning of an answer", "nothing"],
)
async def test_malformed_response_is_an_attempt_error_but_not_a_connect_error(said: bytes) -> None:
    async def script(exchange: Exchange) -> None:
        exchange.writer.write(said)
        await exchange.writer.drain()
        exchange.writer.close()

    async with scripted_upstream(script) as (upstream, url):
        with pytest.raises(ATTEMPT_ERRORS) as error:
            await fetch(upstream, url)
        assert not isinstance(error.value, CONNECT_ERRORS)


async def test_unsolicited_response_is_not_mistaken_for_the_next_response() -> None:
    count = 0
    read, extra_sent = asyncio.Event(), asyncio.Event()

    async def script(exchange: Exchange) -> None:
        nonlocal count
        count += 1
        await exchange.respond(200, b"%d" % count)
        await read.wait()
        await exchange.respond(200, b"another")
        extra_sent.set()

    async with scripted_upstream(script) as (upstream, url):
        assert await fetch(upstream, url) == b"1"
        read.set()
        await extra_sent.wait()
        await asyncio.sleep(0.05)
        with pytest.raises(CONNECT_ERRORS):
            await fetch(upstream, url)
        assert await fetch(upstream, url) == b"2"


async def test_unread_long_response_applies_backpressure_to_the_node() -> None:
    sent = asyncio.Event()

    async def script(exchange: Exchange) -> None:
        await exchange.respond(200, b"x" * (512 * ANSWER_HELD_BYTES_MAX))
        sent.set()

    async with scripted_upstream(script) as (upstream, url):
        response = await upstream.send(RequestHead(url, "GET", "/v1/files/a", CIMultiDict()), None)
        await asyncio.sleep(0.1)
        assert not sent.is_set()
        assert len(await response.read()) == 512 * ANSWER_HELD_BYTES_MAX


@pytest.mark.parametrize("size", [1, 2_000_000])
async def test_invalid_utf8_in_a_header_is_replaced_instead_of_dropped(open_frontend: OpenFrontend, size: int) -> None:
    """aiohttp would drop the bytes, which could make an invalid header valid."""
    seen = list[str]()

    async def script(exchange: Exchange) -> None:
        seen.append(exchange.headers["content-type"])
        await exchange.respond(400)

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        reader, writer = await asyncio.open_connection(*frontend.url.partition("//")[2].split(":"))
        writer.write(b"PUT /v1/files/a HTTP/1.1\r\nHost: x\r\nContent-Type: text/pl\xffain\r\n")
        writer.write(b"Content-Length: %d\r\n\r\n" % size + bytes(size))
        assert (await reader.readline()).startswith(b"HTTP/1.1 400")
        writer.close()
    assert seen == ["text/pl\ufffdain"]
