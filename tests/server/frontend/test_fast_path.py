"""The frontend's fast path: which requests it accepts, and how the slow path resumes its attempts."""

import asyncio
import json

import aiohttp
import pytest

from raftfs import AsyncClient
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.fast_path_servers import PUT_VARIANTS, requires_fast_path
from tests.server.frontend.fast_path_frontend import counting_frontend, warm_up_fast_path

pytestmark = requires_fast_path


class SlowLeader:
    """Claims to be the leader, and responds to a write only while ``may_respond`` is set."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.may_respond, self.writes, self.url = HttpMetrics(), asyncio.Event(), 0, ""
        self.write_received = asyncio.Event()
        self.may_respond.set()

    def hold_writes(self) -> None:
        self.may_respond.clear()
        self.write_received.clear()
        self.writes = 0

    async def respond(self, request: Request) -> Response:
        if request.route == "cluster/leader":
            body = {"leader": {"id": "n1", "url": self.url}, "term": 1, "node": "n1", "members": []}
            return Response(json.dumps(body).encode())
        if request.write:
            self.writes += 1
            self.write_received.set()
            await self.may_respond.wait()
        return Response(b"done")


async def test_fast_path_survives_leader_changes_and_lost_results(
    cluster: InProcessCluster, http: aiohttp.ClientSession
) -> None:
    async with counting_frontend(cluster.urls) as (url, counter):
        await warm_up_fast_path(http, url, counter)
        for number in range(12):
            before = counter.accepted
            async with http.put(f"{url}/v1/files/there", data=b"%d" % number) as response:
                assert response.status == 200, await response.text()
                assert "Idempotent-Replayed" not in response.headers
            async with http.get(f"{url}/v1/files/there") as response:
                assert await response.read() == b"%d" % number
            assert counter.accepted > before or number % 4 == 0
            if number % 4 == 3:
                cluster.log.set_leader(f"n{number // 4 % 3 + 1}")
            if number % 4 == 1:
                cluster.log.responses_to_drop = 1  # the next write is applied, but reported as unknown


async def test_write_in_place_keeps_the_identity_of_the_file(
    cluster: InProcessCluster, http: aiohttp.ClientSession
) -> None:
    async with counting_frontend(cluster.urls) as (url, counter), AsyncClient(url, direct=False) as fs:
        await warm_up_fast_path(http, url, counter)
        created = await fs.write("/f", b"")
        before = counter.accepted
        modified = await fs.write("/f", b"data", in_place=True)
        assert (modified.file_id, counter.accepted) == (created.file_id, before + 1)


async def test_write_to_a_slow_leader_is_sent_only_once(http: aiohttp.ClientSession) -> None:
    node = SlowLeader()
    async with (
        HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server,
        counting_frontend([server.url]) as (url, counter),
    ):
        node.url = server.url
        await warm_up_fast_path(http, url, counter)
        node.hold_writes()
        before = counter.accepted
        asyncio.get_running_loop().call_later(1.0, node.may_respond.set)
        async with http.put(f"{url}/v1/files/a", data=b"x") as response:
            assert (response.status, await response.read()) == (200, b"done")
        assert (node.writes, counter.accepted) == (1, before + 1)


async def test_write_outcome_stays_unknown_if_the_leader_dies(http: aiohttp.ClientSession) -> None:
    """Retries end at the client's deadline, which is much earlier than the frontend's default."""
    node = SlowLeader()
    async with HttpServer(node, "127.0.0.1:0", grace_s=0.1) as server:
        node.url = server.url
        async with counting_frontend([server.url]) as (url, counter):
            await warm_up_fast_path(http, url, counter)
            node.hold_writes()
            before = counter.accepted
            put = asyncio.create_task(http.put(f"{url}/v1/files/a", data=b"x", headers={"Raftfs-Timeout": "1.5"}))
            await node.write_received.wait()
            await server.__aexit__()
            response = await put
            assert (response.status, response.headers["Raftfs-Outcome"]) == (504, "unknown")
            assert counter.accepted == before + 1


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_read_responses_through_a_frontend_are_identical_on_both_paths(
    cluster: InProcessCluster, http: aiohttp.ClientSession, method: str
) -> None:
    async with counting_frontend(cluster.urls) as (url, counter):
        await warm_up_fast_path(http, url, counter)
        for name, size, kind in (("empty", 0, "a/b"), ("small", 32 * 1024, "text/plain"), ("long", 300_000, "c/d")):
            async with http.put(f"{url}/v1/files/{name}", data=bytes(size), headers={"Content-Type": kind}) as response:
                assert response.status == 201
        for name in ("empty", "small", "long", "missing"):
            before, found = counter.accepted, []
            for headers in ({}, {"Cookie": "a=b"}):  # a cookie forces the slow path
                async with http.request(method, f"{url}/v1/files/{name}", headers=headers) as response:
                    stable = {key: value for key, value in response.headers.items() if key != "Date"}
                    found.append((response.status, stable, await response.read()))
            assert found[0] == found[1]
            assert counter.accepted == before + 1


async def test_puts_keep_their_parameters_metadata_and_conditions(
    cluster: InProcessCluster, http: aiohttp.ClientSession
) -> None:
    async with counting_frontend(cluster.urls) as (url, counter):
        await warm_up_fast_path(http, url, counter)
        before = counter.accepted
        for target, headers, status in PUT_VARIANTS:
            sent = {name.replace("_", "-"): value for name, value in headers.items()}
            async with http.put(f"{url}/v1/files/{target}", data=b"x", headers=sent) as response:
                assert response.status == status, await response.text()
        async with http.put(f"{url}/v1/files/a?forward=never", data=b"x", allow_redirects=False) as response:
            assert response.status == 307
        assert counter.accepted == before + len(PUT_VARIANTS)
        async with AsyncClient(url) as fs:
            assert (await fs.stat("/d/e/f")).metadata == {"colour": "röt", "b": "2"}


async def test_delete_whose_result_is_lost_is_applied_once(
    cluster: InProcessCluster, http: aiohttp.ClientSession
) -> None:
    async with counting_frontend(cluster.urls) as (url, counter):
        await warm_up_fast_path(http, url, counter)
        before, cluster.log.responses_to_drop = counter.accepted, 1
        for status in (204, 404):
            async with http.delete(f"{url}/v1/files/there") as response:
                assert (response.status, response.headers.get("Idempotent-Replayed")) == (status, None)
        assert counter.accepted == before + 2
