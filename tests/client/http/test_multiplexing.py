"""The client library multiplexes the small requests that it sends directly to a member."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from raftfs import AsyncClient, Slice, limits
from raftfs.client.http.routing.endpoints import CLIENT_SHORTCUT_REQUESTS
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response, json_response
from raftfs.interfaces.mount.store_client import MountClient
from tests.support.scripted_server import ENTRY

LONG = bytes(2 * limits.FRAMED_BODY_BYTES_MAX)


class Member:
    """A leader that records, for each file request, whether it was multiplexed and its idempotency key."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.url, self.will_disconnect = HttpMetrics(), "", False
        self.multiplexed: list[bool] = []
        self.keys: list[str | None] = []
        self.held = asyncio.Semaphore(0)  # counts the requests that get no response

    async def respond(self, request: Request) -> Response:
        if request.target == "/v1/cluster/leader":
            node = {"id": "n1", "url": self.url}
            return json_response({"cluster_id": "c", "leader": node, "term": 1, "node": "n1", "members": [node]})
        if request.target == "/readyz":
            return Response(b"ok")
        self.multiplexed.append("Host" not in request.headers)
        self.keys.append(request.headers.get("Idempotency-Key") or request.spare_key)
        if request.target.endswith("/held") and self.multiplexed[-1]:
            request.ticket.release()  # otherwise admission control delays the next requests by seconds
            self.held.release()
            await asyncio.Event().wait()
        if self.will_disconnect:
            self.will_disconnect = False
            raise ConnectionResetError
        if request.write:
            await request.body.try_buffer_whole_body()
            return json_response(ENTRY)
        headers = {"ETag": '"r5"', "Raftfs-Revision": "9"}
        if request.target.endswith("/long"):
            return Response(stream(LONG), headers={**headers, "Content-Length": str(len(LONG))})
        return Response(b"x", headers=headers)


async def stream(data: bytes) -> AsyncIterator[bytes]:
    yield data


@pytest.fixture
async def member() -> AsyncIterator[Member]:
    app = Member()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1) as server:
        app.url = server.url
        yield app


@pytest.fixture
async def fs(member: Member) -> AsyncIterator[AsyncClient]:
    """A client that has a multiplexed connection to ``member``."""
    async with AsyncClient([member.url, member.url.replace("127.0.0.1", "localhost")]) as client:
        async with asyncio.timeout(10):
            while True not in member.multiplexed:
                await client.write("/f", b"x")
        assert len(member.multiplexed) >= CLIENT_SHORTCUT_REQUESTS
        member.multiplexed.clear()
        yield client


async def test_multiplexed_write_is_retried_over_http_with_its_key(member: Member, fs: AsyncClient) -> None:
    member.will_disconnect = True
    await fs.write("/f", b"x")
    assert member.multiplexed == [True, False]
    *earlier, first, second = member.keys
    assert first == second
    assert first not in (None, *earlier)


async def test_queued_read_does_not_wait_on_a_connection_that_broke_meanwhile(member: Member, fs: AsyncClient) -> None:
    reads = [asyncio.create_task(fs.read("/held")) for _ in range(limits.CLIENT_CONNECTIONS_MAX - 1)]
    async with asyncio.timeout(10):
        for _ in reads:
            await member.held.acquire()
        member.will_disconnect = True
        assert set(await asyncio.gather(*reads, fs.read("/last-permit"), fs.read("/queued"))) == {b"x"}


async def test_only_the_first_of_several_long_files_is_requested_twice(member: Member, fs: AsyncClient) -> None:
    assert [await fs.read(path) for path in ("/long", "/long", "/f", "/f")] == [LONG, LONG, b"x", b"x"]
    assert member.multiplexed == [True, False, False, False, True]


async def test_write_with_chunks_is_not_multiplexed(member: Member, fs: AsyncClient) -> None:
    await fs.write("/f", bytes(limits.INLINE_BYTES_MAX + 1))
    assert member.multiplexed == [False]


async def test_composition_of_a_mount_is_multiplexed_and_retried_with_its_key(member: Member) -> None:
    async with MountClient([member.url, member.url.replace("127.0.0.1", "localhost")]) as store:
        async with asyncio.timeout(10):
            while True not in member.multiplexed:
                await store.write("/f", b"x")
        sent = len(member.keys)
        member.will_disconnect = True
        await store.compose("/f", [b"new", Slice("/f", 3)])
    first_key, second_key = member.keys[sent:]
    assert member.multiplexed[sent]
    assert first_key == second_key is not None
