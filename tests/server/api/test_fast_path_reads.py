"""Reads on a node's fast path: ranges, chunks, large frames, and the number of read barriers."""

import asyncio
import itertools
import os
import re
import socket
import sys
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import msgspec
import pytest

from raftfs import AsyncClient, limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.common.disk.portability import can_read_without_waiting, drop_page_cache
from raftfs.common.http import HttpServer
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.frames import LENGTH
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, MultiplexedPool
from raftfs.common.protocol.multiplexing_protocol import (
    PROTOCOL,
    UPGRADE_TARGET,
    FramedRequest,
    FramedResponse,
    encode_headers,
)
from raftfs.server.chunks import hash_chunk
from raftfs.server.chunks.store import chunk_path
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.fast_path_servers import CountingFastPath, exchange, requires_fast_path, server_pair
from tests.server.frontend.fast_path_frontend import counting_frontend, warm_up_fast_path
from tests.support.raw_http import request
from tests.support.three_services import until
from tests.system.security.token_requests import AUTH, ROOT, new_token, send

pytestmark = requires_fast_path

MIB = 1024 * 1024
MEDIUM, LARGE = os.urandom(200_000), os.urandom(limits.CHUNK_BYTES + MIB)
ACROSS_CHUNKS = slice(limits.CHUNK_BYTES - 70_000, limits.CHUNK_BYTES + 10)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path) as cluster:
        async with AsyncClient(cluster.urls[0]) as fs:
            await fs.write("/medium", MEDIUM, metadata={"a": "ö"}, ack="all")
        yield cluster


async def store_file(cluster: InProcessCluster, path: str, data: bytes) -> None:
    async with AsyncClient(cluster.urls[0]) as fs:
        await fs.write(path, data)


class FrameSender:
    """The sending side of a multiplexed connection, with full control over the fields of a request."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._numbers = itertools.count(1)

    def send(self, name: str, *newer_fields: int, method: str = "GET", **headers: str) -> None:
        """Without ``newer_fields`` (``body_bytes_max``, ``accepts_entry``), the defaults apply."""
        encoded = encode_headers(list(headers.items()))
        framed = FramedRequest(next(self._numbers), method, f"/v1/files/{name}", encoded, b"", True)
        frame = msgspec.msgpack.encode([*msgspec.structs.astuple(framed)[:7], *newer_fields])
        self._writer.write(LENGTH.pack(len(frame)) + frame)

    async def receive(self) -> FramedResponse:
        (length,) = LENGTH.unpack(await self._reader.readexactly(LENGTH.size))
        return msgspec.msgpack.decode(await self._reader.readexactly(length), type=FramedResponse)

    async def get(self, name: str, **headers: str) -> FramedResponse:
        self.send(name, MIB, True, **headers)
        return await self.receive()


@asynccontextmanager
async def frame_sender(url: str) -> AsyncIterator[FrameSender]:
    reader, writer = await asyncio.open_connection(*url.removeprefix("http://").split(":"))
    try:
        writer.write(request("GET", UPGRADE_TARGET, Connection="Upgrade", Upgrade=PROTOCOL))
        await reader.readuntil(b"\r\n\r\n")
        yield FrameSender(reader, writer)
    finally:
        writer.close()


async def test_ranges_conditions_revisions_and_encoded_paths_get_identical_responses(tmp_path: Path) -> None:
    reads: list[tuple[str, dict[str, str], int]] = [
        ("a%20%C3%B6%25", {}, 200),
        ("a%20%C3%B6%25?revision=1", {"Range": "bytes=1-"}, 206),
        ("a%20%C3%B6%25?revision=99", {}, 400),
        ("medium?revision=1", {}, 404),
        ("medium", {"Range": "bytes=65530-65540"}, 206),
        ("medium", {"Range": "bytes=-7"}, 206),
        ("medium", {"Range": "bytes=200000-"}, 416),
        ("medium", {"Range": "bytes=9-1"}, 400),
        ("medium", {"Range": "bytes=0-1,5-6"}, 200),
        ("medium", {"Range": "bytes=0-1", "If_Range": '"r1"'}, 200),
        ("medium", {"If_Match": '"r1"'}, 412),
        ("medium", {"If_None_Match": "*"}, 304),
    ]
    async with server_pair(tmp_path) as both:
        for name, body in [("a%20%C3%B6%25", b"first"), ("a%20%C3%B6%25", b"second"), ("medium", MEDIUM)]:
            await exchange(both.slow_url, request("PUT", f"/v1/files/{name}", body))
        for target, headers, status in reads:
            for method in ("HEAD", "GET"):
                sent = request(method, f"/v1/files/{target}", **headers)
                slow, fast = [await exchange(url, sent) for url in (both.slow_url, both.fast_url)]
                assert re.sub(rb"Date: [^\r]*", b"", fast) == re.sub(rb"Date: [^\r]*", b"", slow), sent
            assert fast.startswith(b"HTTP/1.1 %d " % status), sent
        for name in ("a/%2E%2E/medium", "medium%00", "%FF", "%zz", "a%2F%2Fb", "a#b"):
            assert b" 400 " in await exchange(both.fast_url, request("GET", f"/v1/files/{name}")), name
        assert both.counter.accepted == 2 * len(reads)


async def test_chunks_are_sent_with_an_entry_unless_there_are_conditions(cluster: InProcessCluster) -> None:
    async with frame_sender(cluster.urls[0]) as sender:
        found = await sender.get("medium")
        assert found.entry is not None
        assert (found.status, found.body, found.entry.size, found.entry.metadata) == (200, MEDIUM, 200_000, {"a": "ö"})
        assert (await sender.get("medium", **{"If-None-Match": "*"})).status == 304
        assert ("Content-Range", "bytes */200000") in (await sender.get("medium", Range="bytes=200000-")).headers


async def test_chunk_that_is_not_in_the_page_cache_stays_on_the_fast_path(
    cluster: InProcessCluster, tmp_path: Path
) -> None:
    with chunk_path(tmp_path / "n1" / "chunks", hash_chunk(MEDIUM)).open("rb") as file:
        drop_page_cache(file.fileno(), 65536)
    async with frame_sender(cluster.urls[0]) as sender:
        found = await sender.get("medium")
    assert (found.body, found.entry is not None) == (MEDIUM, True)


async def test_range_across_chunks_stays_on_the_fast_path_once_they_are_verified(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, verify="once") as cluster, frame_sender(cluster.urls[0]) as sender:
        await store_file(cluster, "/large", LARGE)
        text = f"bytes={ACROSS_CHUNKS.start}-{ACROSS_CHUNKS.stop - 1}"
        first, second = [await sender.get("large", Range=text) for _ in range(2)]
        assert (first.status, first.body) == (second.status, second.body) == (206, LARGE[ACROSS_CHUNKS])
        assert first.entry is None
        assert second.entry is not None
        assert second.entry.start == ACROSS_CHUNKS.start


@pytest.mark.parametrize("part", [slice(0, len(MEDIUM)), slice(10, 20)], ids=["whole", "range"])
@pytest.mark.parametrize("damage", [Path.unlink, lambda file: file.write_bytes(MEDIUM[::-1])], ids=["lost", "corrupt"])
async def test_bad_replica_is_repaired_without_a_second_request(
    cluster: InProcessCluster, tmp_path: Path, part: slice, damage: Callable[[Path], object]
) -> None:
    file, text = chunk_path(tmp_path / "n1" / "chunks", hash_chunk(MEDIUM)), f"bytes={part.start}-{part.stop - 1}"
    cluster.nodes["n1"].service.replicas.store.get_for_ranges(hash_chunk(MEDIUM))
    damage(file)
    async with frame_sender(cluster.urls[0]) as sender:
        assert (await sender.get("medium", Range=text)).body == MEDIUM[part]
    assert file.read_bytes() == MEDIUM


async def test_stalled_disk_blocks_neither_other_reads_nor_the_deadline(
    cluster: InProcessCluster, tmp_path: Path
) -> None:
    await store_file(cluster, "/other", LARGE[:100_000])
    file = chunk_path(tmp_path / "n1" / "chunks", hash_chunk(MEDIUM))
    file.unlink()
    os.mkfifo(file)  # opening it blocks until there is a writer
    try:
        async with frame_sender(cluster.urls[0]) as sender:
            sender.send("medium", MIB, **{"Raftfs-Timeout": "0.7"})
            sender.send("medium", method="HEAD")
            assert [(await sender.receive()).status for _ in range(2)] == [200, 504]
            async with asyncio.timeout(5):
                while (await sender.get("other")).entry is None:  # only the fast path sends one
                    pass
    finally:
        writer = os.open(file, os.O_RDWR)
        file.unlink()
        os.close(writer)


async def test_sender_gets_no_large_frame_by_default(cluster: InProcessCluster) -> None:
    async with frame_sender(cluster.urls[0]) as sender:
        sender.send("medium")
        assert (await sender.receive()).status == 0


async def test_new_connection_gets_large_frames_only_after_it_has_carried_as_much(cluster: InProcessCluster) -> None:
    await store_file(cluster, "/mebibyte", LARGE[:MIB])

    async def get(connection: MultiplexedConnection | None, name: str) -> bool:
        assert connection is not None
        return await connection.request("GET", f"/v1/files/{name}", {}, b"") is not None

    pool, url = MultiplexedPool(), cluster.urls[0]
    pool.connect_in_background(url, True)
    await until(lambda: pool.get(url, True) is not None)
    assert not await get(pool.get(url, True), "mebibyte")
    while not await get(pool.get(url, True), "mebibyte"):
        assert await get(pool.get(url, True), "medium")
    await pool.close()


@pytest.mark.parametrize("is_multiplexed", [False, True])
async def test_responses_that_nobody_reads_hold_bounded_memory(cluster: InProcessCluster, is_multiplexed: bool) -> None:
    await store_file(cluster, "/mebibyte", LARGE[:MIB])
    app = cluster.nodes["n1"].app
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, fast_path=app.fast_path) as server:
        memory = server.dispatcher.response_memory
        if is_multiplexed:
            async with frame_sender(server.url) as sender, frame_sender(server.url) as second:
                while not memory.is_full or app.metrics.in_flight:
                    if not memory.is_full:
                        sender.send("mebibyte", MIB)
                    await asyncio.sleep(0.002)
                assert (await second.get("medium")).status == 0
        else:
            with socket.create_connection(("127.0.0.1", int(server.url.rpartition(":")[2]))) as client:
                client.sendall(request("GET", "/v1/files/mebibyte") * 50)
                await until(lambda: memory.used == MIB and not app.metrics.in_flight)
        await until(lambda: not memory.used)


@pytest.mark.parametrize("size", [100, 200_000, MIB, 2 * MIB])
async def test_get_waits_for_one_barrier(cluster: InProcessCluster, http: aiohttp.ClientSession, size: int) -> None:
    """Each barrier costs a round trip between members, whether or not the response fits into a frame."""
    await store_file(cluster, "/file", LARGE[:size])
    async with counting_frontend(cluster.urls) as (frontend, counter), GatewayClient(cluster.urls[0]) as gateway:
        await warm_up_fast_path(http, frontend, counter)
        for url, headers in [(cluster.urls[0], {}), (frontend, {}), (frontend, {"Accept-Language": "en"})]:
            before = cluster.log.barriers
            async with http.get(f"{url}/v1/files/file", headers=headers) as response:
                assert await response.read() == LARGE[:size]
            assert cluster.log.barriers == before + 1, (url, headers)
        for _ in range(5):  # the first reads open the multiplexed connection
            before = cluster.log.barriers
            assert await gateway.read("/file") == LARGE[:size]
            assert cluster.log.barriers == before + 1


async def test_concurrent_reads_share_barriers(cluster: InProcessCluster) -> None:
    reads = 16
    async with frame_sender(cluster.urls[0]) as sender:
        barriers = cluster.log.barriers
        for _ in range(reads):
            sender.send("medium", MIB, True, Range="bytes=0-99")
        for _ in range(reads):
            assert (await sender.receive()).body == MEDIUM[:100]
    assert cluster.log.barriers - barriers <= reads // 4


async def test_only_reads_beyond_a_batch_count_as_waiting(cluster: InProcessCluster) -> None:
    waits = waits_at("short_chunk_reads")
    async with frame_sender(cluster.urls[0]) as sender:
        before_s = waits.total_s()
        await sender.get("medium")
        assert waits.total_s() == before_s
        while waits.total_s() == before_s:  # admission control may split the first bursts
            for _ in range(64):
                sender.send("medium", MIB, True, Range="bytes=0-99")
            for _ in range(64):
                await sender.receive()
        after_s = waits.total_s()
        await sender.get("medium")
        assert waits.total_s() == after_s


@pytest.fixture
def disk_path() -> Iterator[Path]:
    """A directory on a file system that can tell what is cached. ``tmp_path`` may be in memory."""
    with tempfile.TemporaryDirectory(dir="/var/tmp" if sys.platform == "linux" else None) as directory:
        probe = Path(directory, "probe")
        probe.write_bytes(b"x")
        with probe.open("rb") as file:
            if not can_read_without_waiting(file.fileno()):
                pytest.skip("the file system cannot tell what is cached")
        yield Path(directory)


async def test_cached_chunk_is_read_while_all_workers_wait_for_the_disk(disk_path: Path) -> None:
    disk_responds = threading.Event()
    async with InProcessCluster(disk_path, nodes=1) as cluster, frame_sender(cluster.urls[0]) as sender:
        await store_file(cluster, "/medium", MEDIUM)
        await sender.get("medium")  # loads it into the page cache
        workers = cluster.nodes["n1"].service.context.workers
        stalled = [asyncio.create_task(workers.run(disk_responds.wait)) for _ in range(workers.threads)]
        try:
            assert (await sender.get("medium")).body == MEDIUM
        finally:
            disk_responds.set()
            await asyncio.gather(*stalled)


async def test_read_does_not_share_a_barrier_that_started_before_it(cluster: InProcessCluster) -> None:
    """That barrier does not cover a write that was acknowledged in the meantime."""
    await store_file(cluster, "/file", b"old")
    log, app = cluster.log, cluster.nodes["n2"].app
    log.slow.add("n2")
    log.barrier_release = asyncio.Event()
    counter = CountingFastPath(app.fast_path)
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, fast_path=counter) as follower:
        barriers = log.barriers
        earlier = asyncio.create_task(send(follower.url, "GET", "/v1/files/file"))
        await until(lambda: log.barriers > barriers)
        await store_file(cluster, "/file", b"new")
        later = asyncio.create_task(send(follower.url, "GET", "/v1/files/file"))
        await until(lambda: counter.accepted == 2)
        log.barrier_release.set()
        assert (await earlier).status == 200
        assert (await later).body == b"new"


async def test_every_token_of_a_batch_is_checked_after_the_barrier(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, auth=AUTH) as cluster:
        leader, follower, _ = cluster.urls
        await send(leader, "PUT", "/v1/files/file", ROOT, b"secret")
        tokens = [await new_token(leader, name, "reader:/") for name in ("valid", "revoked")]
        cluster.log.slow.add("n2")  # it admits both tokens to the fast path
        assert (await send(leader, "DELETE", "/v1/tokens/revoked", ROOT)).status == 204
        barriers = cluster.log.barriers
        async with frame_sender(follower) as sender:
            for token in tokens:
                sender.send("file", MIB, Authorization=f"Bearer {token}")
            assert [(await sender.receive()).status for _ in tokens] == [200, 401]
        assert cluster.log.barriers == barriers + 1, "the reads were not in one batch"


async def test_frontend_that_gets_only_reads_finds_the_leader(
    cluster: InProcessCluster, http: aiohttp.ClientSession
) -> None:
    """A follower's barrier takes two round trips."""
    cluster.log.set_leader("n3")
    traffic, in_a_row = cluster.nodes["n3"].service.cluster.traffic, 0
    async with counting_frontend(cluster.urls) as (url, _):
        for _attempt in range(200):
            before = traffic.reads
            async with http.head(f"{url}/v1/files/medium"):
                in_a_row = in_a_row + 1 if traffic.reads > before else 0
            if in_a_row == 10:
                break
    assert in_a_row == 10


async def test_frontend_relays_not_modified_without_a_body(cluster: InProcessCluster) -> None:
    async with counting_frontend(cluster.urls) as (url, _):  # its first request is not multiplexed
        received = await exchange(url, request("GET", "/v1/files/medium", If_None_Match="*"))
    assert received.startswith(b"HTTP/1.1 304 ")
    assert b"chunked" not in received


async def test_frontend_forwards_the_range(cluster: InProcessCluster, http: aiohttp.ClientSession) -> None:
    async with counting_frontend(cluster.urls) as (url, counter):
        await warm_up_fast_path(http, url, counter)
        before = counter.accepted
        async with http.get(f"{url}/v1/files/m%65dium", headers={"Range": "bytes=5-99999"}) as response:
            assert (response.status, await response.read()) == (206, MEDIUM[5:100_000])
        assert counter.accepted == before + 1
