"""Clients that disconnect, send malformed requests or do not speak HTTP get a clear error or a closed connection. No
partial data becomes visible, and nothing leaks on disk, in the log, in memory or as open files."""

import itertools
import random
import secrets
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import pytest

from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, run_cluster, verify_converged, wait_until
from tests.support.host_resources import MIB, ResourceUsage, memory_bytes, server_pids
from tests.support.http_requests import (
    address_of,
    get,
    put,
    repeat_block,
    send,
    send_and_disconnect,
    send_raw,
    status_of,
)
from tests.support.referenced_chunks import orphaned_chunks

GIB = 1024 * MIB
ANNOUNCED_BYTES, SENT_BYTES = 24 * MIB, 13 * MIB
MEMORY_GROWTH_BYTES_MAX = 48 * MIB
EXTRA_OPEN_FILES_MAX = 6
"""Allows for connections between the servers. A leak grows with the number of requests and exceeds this."""

EndpointName = str


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(**NO_ELECTIONS, chunk_grace_s=4.0, upload_expiry_s=5.0) as cluster:
        for url in [cluster.url, *cluster.node_urls.values()]:
            # Warm up all connections between the servers, so that they do not count as leaks.
            assert put(url, "/kept", random.randbytes(5 * MIB)).status in (200, 201)
            assert get(url, "/kept").status == 200
            assert put(url, "/small", b"0123456789").status in (200, 201)
        yield cluster


@pytest.fixture
def doors(cluster: LocalCluster) -> dict[EndpointName, str]:
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node != leader)
    return {
        "frontend": cluster.url,
        "leader": cluster.node_urls[leader],
        "follower": cluster.node_urls[follower],
    }


@contextmanager
def _assert_no_leaks(cluster: LocalCluster) -> Iterator[None]:
    """Assert that the servers survive the block under the same leader, and return to their earlier resource usage."""
    verify_converged(cluster)
    before, pids, term = (
        ResourceUsage.measure(cluster),
        server_pids(cluster),
        status_of(cluster.node_urls["n1"])["term"],
    )
    yield
    assert server_pids(cluster) == pids, "a server ended"
    after: list[ResourceUsage] = []

    def is_back_to_baseline() -> bool:
        after[:] = [ResourceUsage.measure(cluster)]
        return _matches_baseline(before, after[0])

    try:
        wait_until("nothing to be left", is_back_to_baseline)
    finally:
        print(f"before: {before}\nafter:  {after[0]}")
    view = status_of(cluster.node_urls["n1"])
    assert view["term"] == term, "the leader lost its place"
    assert put(cluster.url, "/still", b"alive").status in (200, 201)


def _matches_baseline(before: ResourceUsage, now: ResourceUsage) -> bool:
    return (
        now.chunks == before.chunks
        and not any(now.temporary.values())
        and not any(now.uploads.values())
        and all(now.files[name] <= before.files[name] + EXTRA_OPEN_FILES_MAX for name in before.files)
    )


def test_leak_check_detects_every_kind_of_leak(cluster: LocalCluster) -> None:
    before = ResourceUsage.measure(cluster)
    assert _matches_baseline(before, before)
    for planted in (
        replace(before, chunks={**before.chunks, "n2": before.chunks["n2"] | {"00" * 32}}),
        replace(before, chunks={**before.chunks, "n2": frozenset()}),
        replace(before, temporary={**before.temporary, "n3": ["left"]}),
        replace(before, uploads={**before.uploads, "n1": 1}),
        replace(before, files={**before.files, "frontend": before.files["frontend"] + 10}),
    ):
        assert not _matches_baseline(before, planted)


def _assert_absent(cluster: LocalCluster, path: str) -> None:
    for name, url in {"frontend": cluster.url, **cluster.node_urls}.items():
        assert get(url, path).status == 404, f"{path} is visible through {name}"


def _put_head(path: str, *headers: str) -> bytes:
    return "\r\n".join([f"PUT /v1/files{path} HTTP/1.1", "Host: x", *headers, "", ""]).encode()


def _chunked(pieces: Iterable[bytes]) -> Iterator[bytes]:
    for piece in pieces:
        yield f"{len(piece):x}\r\n".encode() + piece + b"\r\n"


def test_abandoned_uploads_leave_nothing_behind(cluster: LocalCluster, doors: dict[EndpointName, str]) -> None:
    paths = []
    with _assert_no_leaks(cluster):
        for endpoint, url in doors.items():
            for size in (1000, 500_000, SENT_BYTES):
                path = f"/gone-{endpoint}-{size}"
                body = list(repeat_block(size, secrets.token_bytes(MIB)))
                send_and_disconnect(address_of(url), [_put_head(path, f"Content-Length: {ANNOUNCED_BYTES}"), *body])
                send_and_disconnect(
                    address_of(url), [_put_head(path + "-c", "Transfer-Encoding: chunked"), *_chunked(body)]
                )
                paths += [path, path + "-c"]
            # Confirm that there was something to clean up.
            wait_until(
                "chunks of an abandoned upload",
                lambda: any(orphaned_chunks(cluster.data_dir(n)) for n in cluster.nodes),
            )
        for path in paths:
            _assert_absent(cluster, path)
    for path in paths:
        _assert_absent(cluster, path)


def test_truncated_bodies_are_rejected(cluster: LocalCluster, doors: dict[EndpointName, str]) -> None:
    with _assert_no_leaks(cluster):
        for endpoint, url in doors.items():
            for size in (0, 1000, 500_000, SENT_BYTES):
                path = f"/short-{endpoint}-{size}"
                pieces = [
                    _put_head(path, f"Content-Length: {ANNOUNCED_BYTES}"),
                    *repeat_block(size, secrets.token_bytes(MIB)),
                ]
                result = send_raw(address_of(url), pieces, finish=True)
                print(f"{endpoint}: {size} of {ANNOUNCED_BYTES} bytes: {result.status}, closed: {result.closed}")
                assert result.closed
                assert result.status in (400, None)
                if result.status is not None:
                    assert b"incomplete_body" in result.received
                _assert_absent(cluster, path)


def test_malformed_chunked_encoding_is_rejected(cluster: LocalCluster, doors: dict[EndpointName, str]) -> None:
    with _assert_no_leaks(cluster):
        for url in doors.values():
            for broken in (
                b"zz\r\nabc\r\n",
                b"5\r\nabcdefgh\r\n",
                b"-5\r\nabc\r\n",
                b"ffffffffffffffffffff\r\nabc\r\n",
            ):
                start = _chunked(repeat_block(SENT_BYTES, secrets.token_bytes(MIB)))
                result = send_raw(
                    address_of(url), [_put_head("/broken", "Transfer-Encoding: chunked"), *start, broken], finish=True
                )
                assert result.closed
                assert result.status in (400, None), result.received[:500]
        _assert_absent(cluster, "/broken")


def test_unescaped_bytes_in_a_path_are_rejected(cluster: LocalCluster, doors: dict[EndpointName, str]) -> None:
    with _assert_no_leaks(cluster):
        for url in doors.values():
            for path in (b"/a\xff\xfe", b"/a\x00b", b"/a\x7fb", b"/a b"):
                request = b"PUT /v1/files" + path + b" HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx"
                result = send_raw(address_of(url), [request], finish=True)
                assert result.closed
                assert result.status in (400, None), result.received[:500]
    names = [entry["name"] for entry in send(cluster.url, "GET", "/v1/dirs/").json["entries"]]
    assert names == ["kept", "small", "still"]


ENDLESS_REQUESTS = {
    "one header": (b"GET /v1/files/small HTTP/1.1\r\nHost: x\r\nX-Endless: ", b"a" * 65536),
    "many headers": (b"GET /v1/files/small HTTP/1.1\r\nHost: x\r\n", b"X-More: and more and more\r\n" * 2000),
    "request line": (b"GET /v1/files/", b"a" * 65536),
    "method": (b"", b"A" * 65536),
    "trailer": (_put_head("/x", "Transfer-Encoding: chunked") + b"0\r\nX: ", b"a" * 65536),
}


def _with_pause_after_start(start: bytes, rest: Iterable[bytes]) -> Iterator[bytes]:
    """Yield ``start``, then pause, so that the server is already processing it when the rest arrives."""
    yield start
    time.sleep(0.1)
    yield from rest


def test_gigabyte_header_is_cut_off_with_bounded_memory(cluster: LocalCluster, doors: dict[EndpointName, str]) -> None:
    with _assert_no_leaks(cluster):
        before = {server: memory_bytes(pid, "VmRSS") for server, pid in server_pids(cluster).items()}
        for (name, (start, block)), (endpoint, url) in itertools.product(ENDLESS_REQUESTS.items(), doors.items()):
            short = send_raw(address_of(url), [start, block])
            assert short.closed
            assert short.status in (400, 431), short.received[:500]
            result = send_raw(address_of(url), _with_pause_after_start(start, repeat_block(GIB, block)))
            print(f"{name}, {endpoint}: cut off after {result.sent / MIB:.1f} of 1024 MiB, answer {result.status}")
            assert result.closed
            assert result.sent < GIB // 4
            assert result.status in (400, 431, None)
        grown = {server: memory_bytes(pid, "VmRSS") - before[server] for server, pid in server_pids(cluster).items()}
        print(f"memory grew by (MiB): { {server: round(more / MIB, 1) for server, more in grown.items()} }")
        assert max(grown.values()) < MEMORY_GROWTH_BYTES_MAX


GARBAGE = {
    "noise": secrets.token_bytes(100_000),
    "zeros": bytes(1_000_000),
    "TLS hello": bytes.fromhex("16030100c8010000c40303") + secrets.token_bytes(200),
    "a length beyond all bounds": b"\xff" * 64,
    "HTTP/2": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "two lengths": b"PUT /v1/files/x HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nxy",
    "length and chunks": b"PUT /v1/files/x HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n"
    b"\r\n1\r\nx\r\n0\r\n\r\n",
    "negative length": b"PUT /v1/files/x HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\nx",
    "length that is no number": b"PUT /v1/files/x HTTP/1.1\r\nHost: x\r\nContent-Length: many\r\n\r\nx",
    "half a request": b"GET /v1/files/sm",
}


def test_garbage_on_the_client_port_is_rejected(cluster: LocalCluster, doors: dict[EndpointName, str]) -> None:
    with _assert_no_leaks(cluster):
        for name, garbage in GARBAGE.items():
            for url in [*doors.values()] * 5:
                result = send_raw(address_of(url), [garbage], finish=True)
                assert result.closed, name
                assert result.status is None or 400 <= result.status < 500, (name, result.received[:300])
        _assert_absent(cluster, "/x")


def test_garbage_on_the_peer_port_closes_the_connection(cluster: LocalCluster) -> None:
    peers = [address_of("http://" + member["peer"]) for member in status_of(cluster.node_urls["n1"])["members"]]
    with _assert_no_leaks(cluster):
        for (name, garbage), peer in itertools.product(GARBAGE.items(), peers):
            for _ in range(5):
                assert send_raw(peer, [garbage], finish=True).closed, name
            result = send_raw(peer, repeat_block(64 * MIB, garbage * 10))
            assert result.closed, name
            assert len(result.received) < 1000, name


def test_silent_connections_to_the_peer_port_are_closed(cluster: LocalCluster) -> None:
    peers = [address_of("http://" + member["peer"]) for member in status_of(cluster.node_urls["n1"])["members"]]
    with _assert_no_leaks(cluster):
        started = time.monotonic()
        with ThreadPoolExecutor(len(peers)) as pool:
            exchanges = list(pool.map(lambda peer: send_raw(peer, [], wait_s=30), peers))
        assert all(exchange.closed for exchange in exchanges), "a stranger who says nothing is not let go"
        print(f"{len(peers)} silent strangers were let go within {time.monotonic() - started:.1f} s")
