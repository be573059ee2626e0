"""A frontend for three nodes: requests are forwarded, and failovers are transparent to the client."""

import asyncio
import io
import os
import re

import aiohttp
import pytest

from raftfs import AsyncClient
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.models import ClusterStatus
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import ScriptedNode, never_respond


async def put(http: aiohttp.ClientSession, url: str, name: str, data: bytes = b"x", **headers: str) -> int:
    named = {key.replace("_", "-"): value for key, value in headers.items()}
    async with http.put(f"{url}/v1/files/{name}", data=io.BytesIO(data), headers=named) as response:
        await response.read()
        return response.status


async def test_response_without_content_ends_with_its_head(url: str) -> None:
    host = url.removeprefix("http://")
    reader, writer = await asyncio.open_connection(*host.split(":"))
    for target, connection in (("/v1/local-reads/heartbeat", "keep-alive"), ("/livez", "close")):
        writer.write(f"GET {target} HTTP/1.1\r\nHost: {host}\r\nConnection: {connection}\r\n\r\n".encode())
    first, _, second = (await reader.read()).partition(b"\r\n\r\n")
    writer.close()
    assert first.startswith(b"HTTP/1.1 204")
    assert second.startswith(b"HTTP/1.1 200")


async def test_file_operations_work_through_a_frontend(url: str, http: aiohttp.ClientSession) -> None:
    data = os.urandom(3_000_000)
    assert await put(http, url, "big", data, Content_Type="image/png", Raftfs_Meta_a="b%20c") == 201
    async with http.get(f"{url}/v1/files/big") as response:
        assert (response.status, response.headers["Content-Type"]) == (200, "image/png")
        assert (response.headers["Raftfs-Meta-a"], response.content_length) == ("b%20c", len(data))
        assert await response.read() == data
        tag = response.headers["ETag"]
    async with http.get(f"{url}/v1/files/big", headers={"Range": "bytes=5-9"}) as response:
        assert (response.status, await response.read()) == (206, data[5:10])
    async with http.get(f"{url}/v1/files/big", headers={"If-None-Match": tag}) as response:
        assert response.status == 304
    async with http.head(f"{url}/v1/files/big") as response:
        assert (response.status, response.headers["Content-Length"]) == (200, str(len(data)))
    async with http.post(f"{url}/v1/rename", json={"from": "/big", "to": "/bäg ü"}) as response:
        assert response.status == 200
    async with http.get(f"{url}/v1/files/b%C3%A4g%20%C3%BC") as response:
        assert await response.read() == data
    async with http.patch(f"{url}/v1/files/b%C3%A4g%20%C3%BC", json={"metadata": {"k": "v"}}) as response:
        assert (await response.json())["metadata"] == {"a": "b c", "k": "v"}
    async with http.put(f"{url}/v1/dirs/d") as response:
        assert response.status == 201
    async with http.get(f"{url}/v1/dirs/") as response:
        assert [entry["path"] for entry in (await response.json())["entries"]] == ["/bäg ü", "/d"]
    async with http.delete(f"{url}/v1/files/b%C3%A4g%20%C3%BC") as response:
        assert response.status == 204
    async with http.get(f"{url}/v1/files/none") as response:
        assert (response.status, (await response.json())["code"]) == (404, "not_found")
    async with http.get(f"{url}/v1/cluster") as response:
        assert len(ClusterStatus.model_validate_json(await response.read()).members) == 3


async def test_cluster_queries_are_sent_to_the_leader(
    cluster: InProcessCluster, http: aiohttp.ClientSession, open_frontend: OpenFrontend
) -> None:
    """Another node may have been rejected by the cluster, and so know nothing about it."""
    for leader in ("n1", "n2", "n3"):
        cluster.log.set_leader(leader)
        async with open_frontend(cluster.urls) as frontend, http.get(f"{frontend.url}/v1/cluster/leader") as response:
            assert (await response.json())["node"] == leader


async def test_any_node_accepts_small_and_large_writes(cluster: InProcessCluster, http: aiohttp.ClientSession) -> None:
    for node in cluster.nodes.values():
        assert await put(http, node.url, f"small-{node.id}") == 201
        assert await put(http, node.url, f"big-{node.id}", os.urandom(2_000_000)) == 201
    async with http.get(f"{cluster.urls[2]}/v1/dirs/") as response:
        assert len((await response.json())["entries"]) == 6


async def test_forward_never_redirects_to_the_leader(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    target = "/v1/files/a%20b?parents=true&forward=never"
    for base in (url, cluster.urls[1]):
        async with http.put(base + target, data=b"x", allow_redirects=False) as response:
            assert response.status == 307
            assert response.headers["Location"] == cluster.urls[0] + target
    async with http.put(cluster.urls[0] + target, data=b"x", allow_redirects=False) as response:
        assert response.status == 201


async def test_forward_never_redirects_a_read_to_a_node(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    data = os.urandom(100_000)
    assert await put(http, url, "a b", data) == 201
    async with http.get(f"{url}/v1/files/a%20b?forward=never") as response:
        assert await response.read() == data
        assert response.history[0].status == 307
        assert str(response.url).startswith(tuple(cluster.urls))


async def test_forwarded_write_is_not_forwarded_again(cluster: InProcessCluster, http: aiohttp.ClientSession) -> None:
    headers = {"Raftfs-Forwarded": "1"}
    async with http.put(f"{cluster.urls[1]}/v1/files/a", data=b"x", headers=headers) as response:
        problem = await response.json()
        assert (response.status, problem["code"], problem["outcome"]) == (503, "not_leader", "not_applied")
        assert response.headers["Raftfs-Leader"] == cluster.urls[0]
        assert "Retry-After" in response.headers


@pytest.mark.parametrize("size", [10, 2_000_000])
async def test_write_succeeds_after_the_leader_dies(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession, size: int
) -> None:
    assert await put(http, url, "a") == 201
    await cluster.nodes["n1"].stop()
    cluster.log.set_leader(None)

    async def elect() -> None:
        await asyncio.sleep(0.2)
        cluster.log.set_leader("n2")

    election = asyncio.create_task(elect())
    assert await put(http, url, "b", os.urandom(size)) == 201
    await election
    assert await put(http, cluster.urls[2], "c", os.urandom(size)) == 201


@pytest.mark.parametrize("size", [10, 2_000_000])
async def test_writes_follow_leadership_changes(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession, size: int
) -> None:
    for leader in ("n1", "n2", "n3", "n1"):
        cluster.log.set_leader(leader)
        assert await put(http, url, f"to-{leader}", os.urandom(size)) in (200, 201)


async def test_write_with_a_lost_result_is_retried_and_applied_once(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    cluster.log.responses_to_drop = 2
    async with http.put(f"{url}/v1/files/a", data=b"x", headers={"If-None-Match": "*"}) as response:
        assert response.status == 201
        assert "Idempotent-Replayed" not in response.headers
    cluster.log.responses_to_drop = 1
    async with http.delete(f"{url}/v1/files/a") as response:
        assert response.status == 204
    cluster.log.responses_to_drop = 1
    async with http.put(f"{cluster.urls[0]}/v1/files/b", data=b"x") as response:
        problem = await response.json()  # at the leader itself, no forwarder adds a key
        assert (response.status, problem["code"], problem["outcome"]) == (504, "unknown_outcome", "unknown")
    cluster.log.responses_to_drop = 1
    headers = {"Idempotency-Key": "mine"}
    async with http.put(f"{cluster.urls[0]}/v1/files/c", data=b"x", headers=headers) as response:
        assert (response.status, response.headers["Idempotent-Replayed"]) == (201, "true")


async def test_write_without_a_leader_fails_at_its_deadline(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    cluster.log.set_leader(None)
    for base in (url, cluster.urls[1]):
        for size in (1, 2_000_000):
            headers = {"Raftfs-Timeout": "0.4"}
            async with http.put(f"{base}/v1/files/a", data=io.BytesIO(bytes(size)), headers=headers) as response:
                problem = await response.json()
                assert (response.status, problem["code"], problem["outcome"]) == (503, "unavailable", "not_applied")
                assert "Retry-After" in response.headers


async def test_last_surviving_node_serves_stale_reads_and_rejects_the_rest(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    assert await put(http, url, "a", b"still here") == 201
    await cluster.nodes["n1"].stop()
    await cluster.nodes["n2"].stop()
    for _ in range(4):
        async with http.get(f"{url}/v1/files/a?consistency=stale") as response:
            assert (response.status, await response.read()) == (200, b"still here")
            assert response.headers["Raftfs-Stale"] == "true"
    headers = {"Raftfs-Timeout": "0.4"}
    async with http.get(f"{url}/v1/files/a", headers=headers) as response:
        assert (response.status, (await response.json())["code"]) == (503, "unavailable")
        assert "Retry-After" in response.headers
    async with http.put(f"{url}/v1/files/a", data=b"y", headers=headers) as response:
        assert (response.status, (await response.json())["outcome"]) == (503, "not_applied")
    async with http.get(f"{url}/v1/cluster") as response:
        status = ClusterStatus.model_validate_json(await response.read())
        assert (status.quorum, sum(member.reachable for member in status.members)) == (False, 1)


async def test_requests_fail_over_from_a_frozen_leader(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    """The connection to the frozen leader stays open but silent."""
    assert await put(http, url, "a") == 201
    await cluster.nodes["n1"].stop()
    async with ScriptedNode(never_respond, port=int(cluster.urls[0].rpartition(":")[2])) as frozen:
        frozen.frozen = True
        cluster.log.set_leader("n2")
        for size in (10, 2_000_000):
            assert await put(http, url, f"f-{size}", os.urandom(size)) == 201
            assert await put(http, cluster.urls[2], f"n-{size}", os.urandom(size)) == 201
        for _ in range(3):
            async with http.get(f"{url}/v1/files/f-10") as response:
                assert response.status == 200


async def test_linearizable_reads_go_to_the_leader_and_stale_reads_to_all_nodes(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    assert await put(http, url, "a") == 201
    for query in (*["consistency=stale"] * 12, *["consistency=linearizable"] * 3):
        async with http.get(f"{url}/v1/files/a?{query}") as response:
            assert response.status == 200
            assert [len(response.headers.getall(name)) for name in ("Date", "Server", "Content-Length")] == [1, 1, 1]
    counts = []
    for base in cluster.urls:
        async with http.get(f"{base}/metrics") as response:
            found = re.search(r'_seconds_count{method="GET",route="files",status="200"} (.*)', await response.text())
            counts.append(0 if found is None else float(found[1]))
    assert sorted(counts) == [4, 4, 7]


async def test_forwarding_loop_is_detected(open_frontend: OpenFrontend, http: aiohttp.ClientSession) -> None:
    async with (
        open_frontend(["http://127.0.0.1:1"]) as first,
        open_frontend([first.url]) as second,
        http.get(f"{second.url}/v1/files/a", headers={"Raftfs-Forwarded": "3"}) as response,
    ):
        assert (response.status, (await response.json())["code"]) == (503, "unavailable")


async def test_frontend_and_nodes_serve_health_checks_metrics_and_the_dashboard(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    for base in (url, *cluster.urls):
        for path in ("/livez", "/readyz"):
            async with http.get(base + path) as response:
                assert (response.status, await response.text()) == (200, "ok\n")
        async with http.get(f"{base}/readyz?verbose") as response:
            assert "[+] leader" in await response.text()
        async with http.get(f"{base}/") as response:
            page = await response.text()
            assert "<title>raftfs</title>" in page
            assert "http://" not in page  # the page needs no external resources
            assert "https://" not in page
        async with http.get(f"{base}/metrics") as response:
            assert "raftfs_http_request_seconds_bucket" in await response.text()
        for accept, version in (
            ("*/*", "0.0.4"),
            ("text/plain; version=0.0.4", "0.0.4"),
            ("application/openmetrics-text;version=1.0.0;q=0.6, text/plain;version=1.0.0;q=0.4, */*;q=0.2", "1.0.0"),
            ("text/plain; version=9.9.9", "0.0.4"),
        ):
            async with http.get(f"{base}/metrics", headers={"Accept": accept}) as response:
                assert response.headers["Content-Type"] == f"text/plain; version={version}; charset=utf-8"
    async with http.get(f"{cluster.urls[0]}/metrics") as response:
        text = await response.text()
        for line in (
            "raftfs_raft_is_leader 1.0",
            "raftfs_raft_has_quorum 1.0",
            'raftfs_member_reachable{member="n3"} 1.0',
            f"raftfs_format_version {FORMAT_VERSION}.0",
            f'raftfs_member_format_version_max{{member="n3"}} {FORMAT_VERSION}.0',
        ):
            assert line in text
    cluster.log.set_leader(None)
    for base in (url, cluster.urls[0]):
        async with http.get(f"{base}/readyz") as response:
            assert response.status == 503


async def test_metadata_of_the_maximum_size_can_be_read_back(url: str, http: aiohttp.ClientSession) -> None:
    """Percent-encoding triples its length, all in one header."""
    metadata = {"k": "é" * 4000}
    async with http.put(f"{url}/v1/files/m", data=b"x") as response:
        assert response.status == 201
    async with http.patch(f"{url}/v1/files/m", json={"metadata": metadata}) as response:
        assert response.status == 200
    async with AsyncClient(url, deadline_s=5) as client:
        assert (await client.stat("/m")).metadata == metadata
        assert await client.read("/m") == b"x"
