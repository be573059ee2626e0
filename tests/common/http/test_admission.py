"""Requests that wait for admission, on each kind of connection: what their clients see, and what the server starts."""

import asyncio
import http.client
import os
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, closing
from contextvars import ContextVar
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
import uvloop
from multidict import CIMultiDict

from raftfs import limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.uploading.upload_relay import RELAYED_START_S_MAX
from raftfs.common.http import HttpMetrics, HttpServer, Request, RequestBody, Response
from raftfs.common.http.admission.controller import AdmissionController
from raftfs.common.http.admission.policy import ApiAdmissionPolicy, RequestClass
from raftfs.common.limit_waits import wait_totals_s
from raftfs.common.net.tls import server_context
from raftfs.common.protocol.routes import ROUTES
from raftfs.errors import Overloaded
from raftfs.interfaces.s3.admission import S3AdmissionPolicy
from raftfs.server.frontend.upstream import RequestHead, Upstream
from tests.common.http.admission_site import SIZES, RecordingApp, Site, until
from tests.support.raw_http import read_response, request, send_raw
from tests.system.tls.invalid_certificates import valid_certificate


@pytest.fixture
async def site() -> AsyncIterator[Site]:
    app = RecordingApp()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1) as server, AsyncExitStack() as stack:
        yield Site(app, server, stack)


def put(name: str, body: bytes, style: str = "plain", **headers: str) -> bytes:
    """The styles take different ways through the server."""
    if style == "close":
        headers["Connection"] = "close"
    data = request("PUT", f"/v1/files/{name}", body, **headers)
    return data.replace(b"HTTP/1.1", b"HTTP/1.0", 1) if style == "http 1.0" else data


STYLES = pytest.mark.parametrize("style", ["plain", "close", "http 1.0"])
CLASSES = pytest.mark.parametrize("request_class", SIZES, ids=lambda one: one.name)


@STYLES
@CLASSES
async def test_queued_request_is_served_whole(site: Site, request_class: RequestClass, style: str) -> None:
    body = os.urandom(SIZES[request_class])
    site.fill(request_class)
    sending = asyncio.create_task(send_raw(site.url, put("a", body, style)))
    await site.until_waiting(1)
    assert not site.app.stored
    site.open_up()
    assert (await sending).status == 200
    assert site.app.stored == {"/a": body}
    await until(lambda: not any(queue.window.running for queue in site.server.admission._queues.values()))


@CLASSES
@pytest.mark.parametrize("end", ["admission", "rejection"])
async def test_wait_is_reported_for_its_class_until_it_ends(site: Site, request_class: RequestClass, end: str) -> None:
    def totals_s() -> dict[str, float]:
        return {limit: total_s for limit, total_s in wait_totals_s().items() if limit.startswith("admission_")}

    site.fill(request_class)
    before = totals_s()
    _, writer = await site.connect()
    writer.write(request("PUT", "/v1/files/a", Content_Length=str(SIZES[request_class])) + bytes(100))
    await site.until_waiting(1)
    if end == "admission":
        site.open_up()
    else:
        site.server.admission.close()
    await site.until_waiting(0)
    after = totals_s()
    assert [limit for limit in after if after[limit] > before[limit]] == [f"admission_{request_class.name.lower()}"]
    await asyncio.sleep(0.02)
    assert totals_s() == after


@STYLES
@CLASSES
async def test_client_that_reads_only_after_sending_gets_its_rejection(
    site: Site, request_class: RequestClass, style: str
) -> None:
    site.fill(request_class)
    reader, writer = await site.connect()
    writer.write(put("a", bytes(SIZES[request_class]), style, Raftfs_Timeout="0.2"))
    await writer.drain()
    response = await read_response(reader)
    assert (response.status, response.headers["retry-after"]) == (503, "1")
    assert (response.problem["code"], response.problem["outcome"]) == ("overloaded", "not_applied")
    assert not site.app.stored


@CLASSES
async def test_body_of_a_rejected_request_is_never_taken_for_a_request(site: Site, request_class: RequestClass) -> None:
    smuggled = request("GET", "/v1/files/smuggled")
    body = (smuggled * (SIZES[request_class] // len(smuggled) + 1))[: SIZES[request_class]]
    site.fill(request_class)
    reader, writer = await site.connect()
    writer.write(put("a", body, Raftfs_Timeout="0.2") * 2 + request("GET", "/v1/files/next"))
    assert [(await read_response(reader)).status for _ in range(3)] == [503, 503, 200]
    assert site.app.stored == {"/next": b""}


@CLASSES
async def test_rejection_reaches_a_client_over_tls(tmp_path: Path, request_class: RequestClass) -> None:
    files = valid_certificate(tmp_path, "server")
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

    def send_all_and_then_read(url: str) -> int:
        with closing(http.client.HTTPSConnection(urlsplit(url).netloc, context=context)) as connection:
            connection.request("PUT", "/v1/files/a", bytes(4 * SIZES[request_class]), {"Raftfs-Timeout": "0.2"})
            with connection.getresponse() as response:
                assert b"overloaded" in response.read()
                return response.status

    app, tls = RecordingApp(), SimpleNamespace(server=server_context(files.cert, files.key))
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, tls=tls) as server:
        site = Site(app, server, AsyncExitStack())
        for each in SIZES:
            site.fill(each)
        assert await asyncio.to_thread(send_all_and_then_read, server.url) == 503
        await until(lambda: not server.connections)


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
@pytest.mark.parametrize("then", ["retry", "eviction", "disconnect"])
def test_connection_after_a_rejected_upload(new_loop: Callable, then: str) -> None:
    body = os.urandom(SIZES[RequestClass.MEDIUM_WRITE])

    async def main() -> None:
        app = RecordingApp()
        async with HttpServer(app, "127.0.0.1:0", grace_s=0.1) as server, AsyncExitStack() as stack:
            site = Site(app, server, stack)
            site.fill(RequestClass.MEDIUM_WRITE)
            reader, writer = await site.connect()
            rejected = put("a", body, Raftfs_Timeout="0.1")
            writer.write(rejected[:-1])
            assert (await read_response(reader)).status == 503
            # Only now: older uvloop defers small writes, and a connection with an unsent response gets no short read.
            writer.write(rejected[-1:])
            (connection,) = server.connections
            await until(lambda: connection.is_idle)
            if then == "retry":
                writer.write(put("a", body))
                await site.until_waiting(1)
                on_new_connection = asyncio.create_task(send_raw(site.url, put("b", body)))
                await site.until_waiting(2)
                assert server.admission._queues[RequestClass.MEDIUM_WRITE].held_bytes < 32 * 1024
                site.open_up()
                assert (await read_response(reader)).status == (await on_new_connection).status == 200
                assert app.stored == {"/a": body, "/b": body}
            elif then == "eviction":
                connection.evict()
                writer.write(put("a", body))
                assert (await read_response(reader)).status == 503
            writer.close()
            await until(lambda: not server.connections)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())


async def test_further_part_of_an_upload_does_not_wait_behind_new_uploads(site: Site) -> None:
    site.fill(RequestClass.LARGE_WRITE)
    for offset, status in ((0, 503), (8388608, 200)):
        part = request("PUT", f"/v1/uploads?upload=a&offset={offset}", bytes(2_000_000), Raftfs_Timeout="0.2")
        assert (await send_raw(site.url, part)).status == status


@pytest.mark.deep
async def test_gateway_passes_on_the_lasting_rejection_of_a_new_upload(site: Site) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        yield bytes(2_000_000)

    site.fill(RequestClass.LARGE_WRITE)
    site.app.is_transferring = True  # otherwise the server counts as stalled, and the attempt ends before its rejection
    async with GatewayClient(site.url, direct=False) as store, asyncio.timeout(3 * RELAYED_START_S_MAX):
        with pytest.raises(Overloaded):
            await store.stage_upload("a" * 32, "/a", pieces(), 2_000_000)


async def test_forwarding_server_is_rejected_before_it_sends_its_body(site: Site) -> None:
    site.fill(RequestClass.LARGE_WRITE)
    reader, writer = await site.connect()
    headers = {"Expect": "100-continue", "Raftfs_Timeout": "0.2", "Raftfs_Forwarded": "1"}
    writer.write(request("PUT", "/v1/files/a", Content_Length="9000000", **headers))
    head = await reader.readuntil(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 503 ")
    assert b"Connection: close" in head


@STYLES
@CLASSES
async def test_nothing_is_stored_for_a_client_that_left(site: Site, request_class: RequestClass, style: str) -> None:
    """The client's kernel still has part of a long body when the client leaves, and delivers it later."""
    site.fill(request_class)
    with socket.create_connection((urlsplit(site.url).hostname, urlsplit(site.url).port)) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 22)
        client.setblocking(False)
        size = min(SIZES[request_class], 1_100_000)
        sending = asyncio.create_task(asyncio.get_running_loop().sock_sendall(client, put("a", bytes(size), style)))
        await site.until_waiting(1)
        await asyncio.wait([sending], timeout=0.2)
        sending.cancel()
        await asyncio.wait([sending])
    site.open_up()
    await until(lambda: not site.server.connections)
    assert not site.app.stored
    await until(lambda: not any(queue.window.running for queue in site.server.admission._queues.values()))


async def test_frames_wait_are_rejected_and_are_dropped_when_cancelled(site: Site) -> None:
    upstream = Upstream()

    def send(name: str, **headers: str) -> asyncio.Task:
        sending = upstream.send_prefer_multiplexed(
            RequestHead(site.url, "PUT", f"/v1/files/{name}", CIMultiDict(headers)), b"x"
        )
        return asyncio.create_task(sending)

    while upstream.fast_path_connection(site.url) is None:
        (await send("first")).close()
    site.fill(RequestClass.SMALL_WRITE)
    served, cancelled = send("served", **{"Raftfs-Timeout": "50"}), send("cancelled")
    rejected = await send("rejected", **{"Raftfs-Timeout": "0.2"})
    assert (rejected.status, rejected.headers["Raftfs-Outcome"]) == (503, "not_applied")
    await site.until_waiting(2)
    cancelled.cancel()
    await site.until_waiting(1)
    site.open_up()
    assert (await served).status == 200
    assert site.app.stored.keys() == {"/first", "/served"}
    assert site.app.timeouts_s[-1] < 50  # the wait counts towards the client's timeout
    await upstream.close()


async def test_full_class_delays_neither_other_classes_nor_health_checks_and_leases(site: Site) -> None:
    site.fill(RequestClass.SMALL_WRITE)
    others = [put("a", bytes(300_000)), request("GET", "/v1/files/a"), request("GET", "/readyz")]
    for data in [*others, request("PATCH", "/v1/leases/a", b"{}"), request("DELETE", "/v1/uploads/" + "a" * 32)]:
        assert (await send_raw(site.url, data)).status == 200


async def test_one_caller_of_a_gateway_cannot_fill_the_queues_of_a_node(site: Site) -> None:
    site.fill(RequestClass.READ)
    before_s = wait_totals_s()["gateway_connections"]
    async with GatewayClient(site.url, direct=False) as store:
        reads = [asyncio.create_task(store.stat("/a")) for _ in range(limits.CLIENT_CONNECTIONS_MAX)]
        await site.until_waiting(limits.CLIENT_CONNECTIONS_MAX)
        assert wait_totals_s()["gateway_connections"] == before_s
        reads.append(asyncio.create_task(store.stat("/a")))
        await until(lambda: wait_totals_s()["gateway_connections"] > before_s)
        assert site.server.admission.waiting_count == limits.CLIENT_CONNECTIONS_MAX
        for task in reads:
            task.cancel()
        await asyncio.gather(*reads, return_exceptions=True)


async def test_readiness_probe_of_a_gateway_waits_in_no_queue(site: Site) -> None:
    for each in RequestClass:
        site.fill(each)
    async with GatewayClient(site.url, direct=False) as store:
        reads = [asyncio.create_task(store.stat("/a")) for _ in range(3 * limits.CLIENT_CONNECTIONS_MAX)]
        await site.until_waiting(limits.CLIENT_CONNECTIONS_MAX)
        await store.probe_readiness(10)
        for task in reads:
            task.cancel()
        await asyncio.gather(*reads, return_exceptions=True)


@pytest.mark.parametrize("is_admitted", [True, False])
async def test_decision_does_not_run_in_the_context_of_another_request(site: Site, is_admitted: bool) -> None:
    caller = ContextVar("caller", default="nobody")
    decisions = []
    admission = site.server.admission
    site.fill(RequestClass.SMALL_WRITE)
    ticket = admission.issue("PUT", "/v1/files/a", CIMultiDict(), 1)
    caller.set("another request")
    admission.enqueue(ticket, 0, lambda decision: decisions.append((decision, caller.get())))
    if is_admitted:
        site.open_up()
    else:
        admission.close()
    await until(lambda: decisions)
    assert decisions == [(is_admitted, "nobody")]


async def test_probes_tell_the_sender_of_a_queued_upload_to_keep_waiting(site: Site) -> None:
    site.fill(RequestClass.LARGE_WRITE)
    assert "raftfs-transferring" not in (await send_raw(site.url, request("GET", "/readyz"))).headers
    _, writer = await site.connect()
    writer.write(request("PUT", "/v1/files/a", Content_Length="9000000"))
    await site.until_waiting(1)
    assert "raftfs-transferring" in (await send_raw(site.url, request("GET", "/readyz"))).headers


async def test_queued_gets_of_an_owner_who_downloads_wait_with_the_downloads() -> None:
    admission = AdmissionController(ApiAdmissionPolicy(), HttpMetrics(), waiting_max=1000)
    admitted = []

    def get(**headers: str) -> Request:
        ticket = admission.issue("GET", "/v1/files/a", CIMultiDict(headers), 0)
        sent = Request("GET", "/v1/files/a", CIMultiDict(headers), RequestBody(0), 60.0, ticket=ticket)
        if not ticket.is_admitted:
            admission.enqueue(ticket, 0, lambda is_admitted: is_admitted and admitted.append(sent))
        return sent

    first = [get(Authorization="busy") for _ in range(RequestClass.READ.value.least)]
    get(Authorization="busy")
    short, other = get(Authorization="busy", Range="bytes=0-9"), get(Authorization="other")
    for sent in first:
        admission.on_streamed_response(sent, Response(headers={"Content-Length": "9000000"}))
    await asyncio.sleep(0)
    assert admitted == [short, other]
    assert not get(Authorization="busy").ticket.is_admitted
    assert get(Authorization="other").ticket.is_admitted
    admission.close()


async def test_server_that_stops_rejects_the_waiting_requests() -> None:
    app = RecordingApp()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1) as server:
        Site(app, server, AsyncExitStack()).fill(RequestClass.SMALL_WRITE)
        sending = asyncio.create_task(send_raw(server.url, put("a", b"x")))
        await until(lambda: server.admission.waiting_count)
    assert (await sending).problem["outcome"] == "not_applied"


def test_routes_that_never_wait() -> None:
    """Each of these needs a bound of its own."""
    policy = ApiAdmissionPolicy("/prefix")
    examples = {name: route.path.replace("{upload}", "a" * 32) for name, route in ROUTES.items()}
    unqueued = {name for name, path in examples.items() if policy.classify("GET", f"/prefix{path}", 0) is None}
    assert {name for name in unqueued if not name.startswith("cluster")} == {
        *("livez", "readyz", "metrics", "page", "watch", "whoami", "session", "token", "token/s3"),
        *("lease", "leases", "waiters", "locks", "delegations", "delegations/return"),
        *("local-reads/barrier", "local-reads/heartbeat"),
    }


@pytest.mark.parametrize(
    ("target", "authorization"),
    [
        ("/b/k", "AWS4-HMAC-SHA256 Credential=my-key/20260101/us-east-1/s3/aws4_request, SignedHeaders=host"),
        ("/b/k", "AWS my-key:c2lnbmF0dXJl"),
        ("/b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=my-key%2F20260101%2Fus-east-1", ""),
        ("/b/k?AWSAccessKeyId=my-key&Signature=abc", ""),
    ],
)
def test_s3_requests_belong_to_their_access_key(target: str, authorization: str) -> None:
    assert S3AdmissionPolicy(()).claimed_owner(target, CIMultiDict(Authorization=authorization)) == "my-key"


@pytest.mark.parametrize(
    ("domains", "target", "expected"),
    [
        ((), "/bucket?list-type=2&prefix=a/b", RequestClass.LISTING),
        ((), "/bucket/?prefix=", RequestClass.LISTING),
        ((), "/bucket/k?X-Amz-Credential=a/b", RequestClass.READ),
        (("s3.test",), "/?list-type=2", RequestClass.LISTING),
        (("s3.test",), "/key", RequestClass.READ),
        ((), "/minio/health/live", None),
        ((), "/readyz?verbose", None),
    ],
)
def test_classes_of_s3_reads(domains: tuple[str, ...], target: str, expected: RequestClass | None) -> None:
    assert S3AdmissionPolicy(domains).classify("GET", target, 0) is expected
