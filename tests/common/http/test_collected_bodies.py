"""The body of a medium S3 upload is received whole while it is fast and memory is free, and is streamed otherwise."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from urllib.parse import urlsplit

import pytest

from raftfs import limits
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.http.body import RequestBody
from raftfs.common.http.body_collector import CollectionBudget
from raftfs.common.http.http11 import CONTINUE_RESPONSE
from tests.support.raw_http import read_response, request
from tests.support.three_services import until

BODY = random.Random(0).randbytes(600_000)
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Connect = Callable[[], Awaitable[Connection]]
both_encodings = pytest.mark.parametrize("is_chunked", [False, True], ids=["with length", "chunked"])


class _EchoApp:
    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics = HttpMetrics()

    async def respond(self, request: Request) -> Response:
        received = b"whole" if request.body.is_complete else b"streamed"
        return Response(received + await request.body.read_all(2 * limits.FRAMED_BODY_BYTES_MAX))


@pytest.fixture
def budget() -> CollectionBudget:
    """A budget with a long wait, and memory for one body."""
    budget = CollectionBudget()
    budget.wait_s = 60.0
    budget.bytes_max = RequestBody.total_buffered.bytes + len(BODY) * 3 // 2
    return budget


@pytest.fixture
async def connect(budget: CollectionBudget) -> AsyncIterator[Connect]:
    writers = []

    async def open_connection() -> Connection:
        reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(server.url).port)
        writers.append(writer)
        return reader, writer

    async with HttpServer(_EchoApp(), "127.0.0.1:0", grace_s=0.1) as server:
        server.dispatcher.collection_budget = budget
        yield open_connection
        for writer in writers:
            writer.close()


def upload(is_chunked: bool, **headers: str) -> tuple[bytes, bytes]:
    """Return the head and the encoded body of an S3 upload."""
    headers["X_Amz_Content_SHA256"] = "UNSIGNED-PAYLOAD"
    if not is_chunked:
        return request("PUT", "/v1/files/a", None, Content_Length=str(len(BODY)), **headers), BODY
    headers |= {"Transfer_Encoding": "chunked", "X_Amz_Decoded_Content_Length": str(len(BODY))}
    chunks = [BODY[at : at + 16384] for at in range(0, len(BODY), 16384)]
    body = b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in [*chunks, b""])
    return request("PUT", "/v1/files/a", None, **headers), body


async def start_upload(connect: Connect, is_chunked: bool) -> tuple[Connection, bytes]:
    """Send half of an upload, and return the rest."""
    reader, writer = await connect()
    head, body = upload(is_chunked, Expect="100-continue")
    writer.write(head)
    assert await reader.readexactly(len(CONTINUE_RESPONSE)) == CONTINUE_RESPONSE
    writer.write(body[: len(body) // 2])
    await writer.drain()
    return (reader, writer), body[len(body) // 2 :]


async def how_received(client: Connection, data: bytes) -> bytes:
    reader, writer = client
    writer.write(data)
    response = await read_response(reader)
    assert response is not None
    assert response.body.endswith(BODY)
    return response.body.removesuffix(BODY)


@both_encodings
async def test_pipelined_bodies_keep_their_boundaries(connect: Connect, is_chunked: bool) -> None:
    client = await connect()
    assert await how_received(client, b"".join(upload(is_chunked)) * 3) == b"whole"
    for _ in range(2):
        await how_received(client, b"")


@both_encodings
async def test_nobody_waits_for_the_memory(connect: Connect, is_chunked: bool) -> None:
    first, first_rest = await start_upload(connect, is_chunked)
    assert await how_received(*await start_upload(connect, is_chunked)) == b"streamed"
    assert await how_received(first, first_rest) == b"whole"


@both_encodings
async def test_a_slow_client_loses_its_memory_but_no_bytes(
    connect: Connect, is_chunked: bool, budget: CollectionBudget
) -> None:
    budget.wait_s = 0.02
    slow, rest = await start_upload(connect, is_chunked)
    await until(lambda: not budget.reserved_bytes)
    assert await how_received(slow, rest) == b"streamed"


@both_encodings
@pytest.mark.parametrize("end", ["abort", "write_eof"])
async def test_a_client_that_disconnects_frees_its_memory(
    connect: Connect, is_chunked: bool, end: str, budget: CollectionBudget
) -> None:
    (_, writer), _ = await start_upload(connect, is_chunked)
    assert budget.reserved_bytes == len(BODY)
    getattr(writer.transport, end)()
    await until(lambda: not budget.reserved_bytes)
