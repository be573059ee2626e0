"""Nodes that disconnect, stall or misbehave: the errors that the client gets, and the frontend's bounded memory."""

import asyncio
import io
import json
import socket
from collections.abc import AsyncIterator
from urllib.parse import urlsplit

import aiohttp
import pytest

from raftfs.common.http import HttpServer
from raftfs.common.outgoing import route_log
from raftfs.common.outgoing.upload_spool import PART_BYTES_MAX
from raftfs.server.frontend import Forwarder, NodeDirectory
from raftfs.server.frontend.app import FrontendApp
from raftfs.server.frontend.upstream import Upstream
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, ScriptedNode

BIG = 3_000_000


async def _error_summary(response: aiohttp.ClientResponse) -> tuple[int, str, str | None]:
    problem = json.loads(await response.read())
    return response.status, problem["code"], problem.get("outcome")


async def test_large_write_that_is_always_cut_off_is_reported_as_not_applied(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        await exchange.send_continue()
        await exchange.reader.readexactly(2_000_000)
        exchange.abort()

    async with ScriptedNode(script) as node, open_frontend([node.url], deadline_s=1.5) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a", data=io.BytesIO(bytes(40_000_000))) as response:
            assert await _error_summary(response) == (503, "unavailable", "not_applied")
            assert "Retry-After" in response.headers
        assert len(node.requests) > 1
        assert len({exchange.target for exchange in node.requests}) == 1


async def test_large_write_without_a_response_has_an_unknown_outcome(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        await exchange.read_body()
        exchange.abort()

    async with ScriptedNode(script) as node, open_frontend([node.url], deadline_s=1.5) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a", data=io.BytesIO(bytes(BIG))) as response:
            assert await _error_summary(response) == (504, "unknown_outcome", "unknown")
        assert len({exchange.headers["idempotency-key"] for exchange in node.requests}) == 1


class FirstResponseLostNode(ScriptedNode):
    """Receives part of an upload and disconnects, then rejects the retry as a conflict."""

    def __init__(self) -> None:
        super().__init__(self._lose_first_response)

    async def _serve_upload(self, exchange: Exchange) -> None:
        self.requests.append(exchange)
        await self._lose_first_response(exchange)

    async def _lose_first_response(self, exchange: Exchange) -> None:
        await exchange.read_body()
        if len(self.requests) == 1:
            exchange.abort()
        else:
            await exchange.respond(409, b'{"code": "conflict"}', Raftfs_Error="conflict", Raftfs_Outcome="not_applied")


@pytest.mark.parametrize(("method", "target"), [("PATCH", "/v1/uploads/"), ("PUT", "/v1/uploads?path=/a&upload=")])
async def test_upload_part_that_may_have_been_stored_has_an_unknown_outcome(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession, method: str, target: str
) -> None:
    async with FirstResponseLostNode() as node, open_frontend([node.url]) as frontend:
        headers = {"Tus-Resumable": "1.0.0", "Upload-Offset": "0", "Content-Type": "application/offset+octet-stream"}
        async with http.request(method, f"{frontend.url}{target}{'x' * 32}", data=b"part", headers=headers) as response:
            assert await _error_summary(response) == (504, "unknown_outcome", "unknown")
        assert len(node.requests) == 2


async def test_large_write_rejected_by_a_follower_is_sent_to_the_leader(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    """The old leader names the new one before the body is sent, so the whole body is still available."""
    got = []

    async def new(exchange: Exchange) -> None:
        got.append(await exchange.read_body())
        await exchange.respond(201, Raftfs_Revision="7")

    async with ScriptedNode(new) as leader:

        async def old(exchange: Exchange) -> None:
            await exchange.respond(
                503, Raftfs_Error="not_leader", Raftfs_Outcome="not_applied", Raftfs_Leader=leader.url
            )

        data = bytes(range(256)) * 12_000
        async with ScriptedNode(old) as follower, open_frontend([follower.url]) as frontend:
            async with http.put(f"{frontend.url}/v1/files/a", data=io.BytesIO(data)) as response:
                assert (response.status, response.headers["Raftfs-Revision"]) == (201, "7")
            assert got == [data]


async def test_small_write_is_retried_with_the_same_idempotency_key(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        await exchange.read_body()
        if len(node.requests) < 4:
            exchange.abort()
        else:
            await exchange.respond(201, Idempotent_Replayed="true")

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a", data=b"x") as response:
            assert (response.status, "Idempotent-Replayed" in response.headers) == (201, False)
        assert len({exchange.headers["idempotency-key"] for exchange in node.requests}) == 1
        node.requests.clear()
        async with http.post(f"{frontend.url}/v1/copy", json={}, headers={"Idempotency-Key": "mine"}) as response:
            assert (response.status, response.headers["Idempotent-Replayed"]) == (201, "true")
        assert [exchange.headers["idempotency-key"] for exchange in node.requests] == ["mine"] * 4


async def test_definitive_rejection_resolves_an_unknown_outcome(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        if len(node.requests) == 1:
            exchange.abort()
        else:
            await exchange.respond(412, b'{"code": "precondition_failed"}', Raftfs_Error="precondition_failed")

    async with (
        ScriptedNode(script) as node,
        open_frontend([node.url]) as frontend,
        http.delete(f"{frontend.url}/v1/files/a") as response,
    ):
        assert response.status == 412


@pytest.mark.parametrize(("status", "code"), [(503, "overloaded"), (401, "unauthorized"), (429, "too_many_requests")])
async def test_admission_error_after_a_lost_response_leaves_the_outcome_unknown(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession, status: int, code: str
) -> None:
    """A token can be revoked between two attempts, and the rejection says nothing about the first attempt."""

    async def script(exchange: Exchange) -> None:
        if len(node.requests) == 1:
            exchange.abort()
        else:
            await exchange.respond(status, Raftfs_Error=code, Raftfs_Outcome="not_applied")

    async with (
        ScriptedNode(script) as node,
        open_frontend([node.url]) as frontend,
        http.delete(f"{frontend.url}/v1/files/a") as response,
    ):
        assert await _error_summary(response) == (504, "unknown_outcome", "unknown")


async def test_write_to_a_silent_node_is_unknown_only_if_its_body_was_sent(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        await asyncio.Event().wait()

    async with ScriptedNode(script) as node, open_frontend([node.url], deadline_s=1.5) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a", data=b"x") as response:
            assert await _error_summary(response) == (504, "unknown_outcome", "unknown")
        async with http.put(f"{frontend.url}/v1/files/a", data=io.BytesIO(bytes(BIG))) as response:
            assert await _error_summary(response) == (
                503,
                "unavailable",
                "not_applied",
            )  # the node never requested the body


async def test_write_fails_over_when_the_leader_freezes_mid_request(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    frozen = asyncio.Event()

    async def freezes(exchange: Exchange) -> None:
        old.frozen = True
        frozen.set()
        await asyncio.Event().wait()

    async def works(exchange: Exchange) -> None:
        await exchange.read_body()
        await exchange.respond(201)

    async with ScriptedNode(freezes) as old, ScriptedNode(works) as new:
        new.leader_url = old.url
        async with open_frontend([old.url, new.url]) as frontend:
            writing = asyncio.create_task(http.put(f"{frontend.url}/v1/files/a", data=b"x").__aenter__())
            await frozen.wait()
            new.leader_url, new.term = new.url, 2
            response = await writing
            assert response.status == 201
            response.close()


class _HangingSearchDirectory(NodeDirectory):
    """Knows the initial leader, but never finishes a search for a new one."""

    def __init__(self, upstream: Upstream, leader: str) -> None:
        super().__init__(upstream, [leader])
        self.note_leader_hint(leader)
        self.search_started = asyncio.Event()

    async def find_leader(self, suspect: str | None = None) -> str | None:
        self.search_started.set()
        await asyncio.Event().wait()
        return None


async def test_response_arriving_during_a_leader_search_is_relayed_immediately(
    http: aiohttp.ClientSession,
) -> None:
    """A frozen node makes each search take half a second, which must not delay the writes of a slow new leader."""

    async def slow(exchange: Exchange) -> None:
        await exchange.read_body()
        await directory.search_started.wait()
        await exchange.respond(201)

    upstream = Upstream()
    async with ScriptedNode(slow) as node:
        directory = _HangingSearchDirectory(upstream, node.url)
        app = FrontendApp(Forwarder(directory, upstream), deadline_s=3600)
        async with (
            asyncio.timeout(60),
            HttpServer(app, "127.0.0.1:0") as server,
            http.put(f"{server.url}/v1/files/a", data=b"x") as response,
        ):
            assert response.status == 201
    await upstream.close()


async def test_read_fails_over_from_a_silent_node(open_frontend: OpenFrontend, http: aiohttp.ClientSession) -> None:
    async def silent(exchange: Exchange) -> None:
        await asyncio.Event().wait()

    async def works(exchange: Exchange) -> None:
        await exchange.respond(200, b"bytes")

    async with ScriptedNode(silent) as one, ScriptedNode(works) as two, open_frontend([one.url, two.url]) as frontend:
        for _ in range(3):
            async with http.get(f"{frontend.url}/v1/files/a") as response:
                assert await response.read() == b"bytes"


async def test_reads_avoid_a_failed_node_and_the_log_says_so(
    open_frontend: OpenFrontend,
    http: aiohttp.ClientSession,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    loop = asyncio.get_running_loop()
    now_s = loop.time()
    caplog.set_level("INFO", route_log.__name__)
    broken: set[str] = set()

    async def script(exchange: Exchange) -> None:
        if f"http://{exchange.headers['host']}" in broken:
            exchange.abort()
        else:
            await exchange.respond(200, b"bytes")

    async def read() -> None:
        async with http.get(f"{frontend.url}/v1/files/a?consistency=stale") as response:
            assert await response.read() == b"bytes"

    async with ScriptedNode(script) as one, ScriptedNode(script) as two, open_frontend([one.url, two.url]) as frontend:
        with monkeypatch.context() as frozen:
            frozen.setattr(loop, "time", lambda: now_s)  # so that no backoff ends by itself
            broken = {one.url}
            while not one.requests:
                await read()
            one.requests.clear()
            for _ in range(10):
                await read()
            assert not one.requests
            broken = set()
            now_s += 11
            while not one.requests:
                await read()
    assert [message.split(" while ")[0] for message in caplog.messages] == [
        f"avoiding {one.url}",
        f"no longer avoiding {one.url}: it serves requests again",
    ]


async def test_read_fails_over_from_a_node_that_lacks_the_chunk(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def lacks_chunk(exchange: Exchange) -> None:
        await exchange.respond(503, b"{}", Raftfs_Error="chunk_unavailable")

    async def has_chunk(exchange: Exchange) -> None:
        await exchange.respond(200, b"bytes")

    async with ScriptedNode(lacks_chunk) as one, ScriptedNode(has_chunk) as two:
        async with open_frontend([one.url, two.url]) as frontend:
            for _ in range(4):
                async with http.get(f"{frontend.url}/v1/files/a") as response:
                    assert await response.read() == b"bytes"
        async with open_frontend([one.url]) as frontend, http.get(f"{frontend.url}/v1/files/a") as response:
            assert (response.status, response.headers["Raftfs-Error"]) == (503, "chunk_unavailable")


async def test_interrupted_download_never_looks_complete(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        exchange.writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n" + bytes(300_000))
        await exchange.writer.drain()
        exchange.abort()

    async with (
        ScriptedNode(script) as node,
        open_frontend([node.url]) as frontend,
        http.get(f"{frontend.url}/v1/files/a") as response,
    ):
        with pytest.raises(aiohttp.ClientError):
            await response.read()


async def test_client_disconnect_aborts_the_forwarded_upload(open_frontend: OpenFrontend) -> None:
    ended = asyncio.get_running_loop().create_future()

    async def script(exchange: Exchange) -> None:
        try:
            await exchange.read_body()
            ended.set_result("whole")
        except asyncio.IncompleteReadError, ConnectionError:
            ended.set_result("broken")

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        parts = urlsplit(frontend.url)
        _, writer = await asyncio.open_connection(parts.hostname, parts.port)
        writer.write(b"PUT /v1/files/a HTTP/1.1\r\nHost: a\r\nContent-Length: 9000000\r\n\r\n" + bytes(2_000_000))
        await writer.drain()
        writer.transport.abort()
        assert await ended == "broken"
        assert f"upload={await node.aborted_uploads.get()}&offset=0" in node.requests[0].target


async def test_slow_node_applies_backpressure_to_an_upload(open_frontend: OpenFrontend) -> None:
    """A node that does not read stalls the client, and the frontend buffers little."""
    reading = asyncio.Event()

    async def script(exchange: Exchange) -> None:
        nonlocal taken
        await exchange.send_continue()
        await reading.wait()
        taken += len(await exchange.reader.readexactly(int(exchange.headers["content-length"])))
        if taken < size:
            await exchange.respond(204, b"", Upload_Offset=str(taken))
        else:
            await exchange.respond(201)

    size, sent, taken = 200_000_000, 0, 0

    async def body() -> AsyncIterator[bytes]:
        nonlocal sent
        piece = bytes(1_000_000)
        for _ in range(size // len(piece)):
            yield piece
            sent += len(piece)

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend, aiohttp.ClientSession() as http:
        headers = {"Content-Length": str(size)}
        writing = asyncio.create_task(http.put(f"{frontend.url}/v1/files/a", data=body(), headers=headers).__aenter__())
        before = -1
        while sent != before or not sent:
            before = sent
            await asyncio.sleep(0.3)
        assert sent < 30_000_000 + PART_BYTES_MAX  # four socket buffers, plus the buffered part
        reading.set()
        async with await writing as response:
            assert response.status == 201
        assert sent == size


async def test_slow_client_applies_backpressure_to_a_download(open_frontend: OpenFrontend) -> None:
    size, sent = 200_000_000, 0

    async def script(exchange: Exchange) -> None:
        nonlocal sent
        exchange.writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % size)
        piece = bytes(1_000_000)
        for _ in range(size // len(piece)):
            exchange.writer.write(piece)
            await exchange.writer.drain()
            sent += len(piece)

    async with (
        ScriptedNode(script) as node,
        open_frontend([node.url]) as frontend,
        aiohttp.ClientSession() as http,
        http.get(f"{frontend.url}/v1/files/a") as response,
    ):
        before = -1
        while sent != before or not sent:
            before = sent
            await asyncio.sleep(0.3)
        assert sent < 30_000_000
        got = 0
        async for piece in response.content.iter_any():
            got += len(piece)
        assert got == size


async def test_hop_by_hop_headers_are_not_forwarded(open_frontend: OpenFrontend) -> None:
    async def script(exchange: Exchange) -> None:
        await exchange.respond(
            200, b"\x1f\x8bnot really gzip", Content_Encoding="gzip", Keep_Alive="timeout=5", X_Own="1"
        )

    sent = {
        "Connection": "X-Private",
        "X-Private": "1",
        "TE": "trailers",
        "Accept-Encoding": "zstd",
        "X-Request-Id": "7",
    }
    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        async with (
            aiohttp.ClientSession(auto_decompress=False) as http,
            http.get(f"{frontend.url}/v1/files/a?consistency=stale", headers=sent) as response,
        ):
            assert await response.read() == b"\x1f\x8bnot really gzip"
            assert (response.headers["Content-Encoding"], response.headers["X-Own"]) == ("gzip", "1")
            assert "Keep-Alive" not in response.headers
        exchange = node.requests[0]
        assert exchange.target == "/v1/files/a?consistency=stale"
        assert (exchange.headers["accept-encoding"], exchange.headers["x-request-id"]) == ("zstd", "7")
        assert exchange.headers["raftfs-forwarded"] == "1"
        assert not {"x-private", "te"} & exchange.headers.keys()


async def test_connection_header_cannot_strip_a_precondition_or_idempotency_key(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        await exchange.respond(204)

    sent = {"Connection": "If-Match, Idempotency-Key", "If-Match": '"r1"', "Idempotency-Key": "k"}
    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        async with http.delete(f"{frontend.url}/v1/files/a", headers=sent):
            pass
        assert (node.requests[0].headers["if-match"], node.requests[0].headers["idempotency-key"]) == ('"r1"', "k")


async def test_write_that_never_connected_is_reported_as_not_applied(http: aiohttp.ClientSession) -> None:
    """The request's deadline expires before the connection attempt to the unreachable leader times out."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        upstream = Upstream()
        directory = NodeDirectory(upstream, [])
        directory.note_leader_hint(f"http://127.0.0.1:{full.getsockname()[1]}")
        async with HttpServer(FrontendApp(Forwarder(directory, upstream), deadline_s=60), "127.0.0.1:0") as server:
            headers = {"Raftfs-Timeout": "0.2"}
            async with http.put(f"{server.url}/v1/files/a", data=b"x", headers=headers) as response:
                problem = await response.json()
                assert (response.status, problem["outcome"]) == (503, "not_applied")
                assert problem["detail"].endswith("did not respond in time")
        await directory.close()
        await upstream.close()
