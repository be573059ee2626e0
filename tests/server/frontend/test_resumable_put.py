"""Large PUTs during which the leader changes."""

import asyncio
import io
import os
from collections.abc import AsyncIterator

import aiohttp
import pytest

from raftfs.common.outgoing.upload_spool import PART_BYTES_MAX
from raftfs.common.protocol.upload_names import private_owner
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.frontend.conftest import OpenFrontend
from tests.server.frontend.scripted_node import Exchange, ScriptedNode

DATA = os.urandom(30_000_000)


async def test_new_leader_receives_only_the_bytes_that_are_not_durable(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    got, data = [], bytes(PART_BYTES_MAX) + DATA

    async def dies(exchange: Exchange) -> None:
        if len(old.requests) == 1:
            got.append(await exchange.read_body())
            await exchange.respond(204, b"", Upload_Offset=str(PART_BYTES_MAX))
            return
        await exchange.send_continue()
        got.append(await exchange.reader.readexactly(20_000_000))
        new.durable_bytes, new.leader_url = PART_BYTES_MAX + 8_388_608, new.url
        exchange.abort()

    async def works(exchange: Exchange) -> None:
        got.append(await exchange.read_body())
        await exchange.respond(201, Idempotent_Replayed="true")

    async with ScriptedNode(dies) as old, ScriptedNode(works) as new:
        new.leader_url, new.term = old.url, 2
        async with open_frontend([old.url, new.url]) as frontend:
            headers = {"If-None-Match": "*"}
            async with http.put(
                f"{frontend.url}/v1/files/a?parents", data=io.BytesIO(data), headers=headers
            ) as response:
                assert (response.status, "Idempotent-Replayed" in response.headers) == (201, False)
        sent = [*old.requests, *new.requests]
    assert got == [data[:PART_BYTES_MAX], DATA[:20_000_000], DATA[8_388_608:]]
    name = sent[0].target.removeprefix("/v1/files/a?parents&upload=").partition("&")[0]
    assert private_owner(name) is not None
    for exchange, offset in zip(sent, (0, PART_BYTES_MAX, PART_BYTES_MAX + 8_388_608), strict=True):
        assert exchange.target == f"/v1/files/a?parents&upload={name}&offset={offset}&size={len(data)}"
        for header in ("idempotency-key", "if-none-match"):
            assert exchange.headers[header] == sent[0].headers[header]


async def test_lost_response_to_the_last_part_is_recovered_by_a_retry(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    """The upload has become a file and no longer exists, but the idempotency key identifies the result."""

    async def script(exchange: Exchange) -> None:
        if len(node.requests) == 1:
            await exchange.read_body()
            exchange.abort()
        else:
            assert exchange.headers["expect"] == "100-continue"
            await exchange.respond(201)

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a", data=io.BytesIO(DATA)) as response:
            assert response.status == 201
        assert len(node.requests) == 2
        assert len({exchange.headers["idempotency-key"] for exchange in node.requests}) == 1


@pytest.mark.parametrize(("status", "code"), [(409, "conflict"), (400, "incomplete_body")])
async def test_put_resumes_again_if_the_abandoned_attempt_reaches_the_leader_late(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession, status: int, code: str
) -> None:
    got = []

    async def script(exchange: Exchange) -> None:
        if len(node.requests) == 1:
            await exchange.send_continue()
            await exchange.reader.readexactly(5_000_000)
            exchange.abort()
        elif len(node.requests) == 2:
            node.durable_bytes = 4_500_000
            await exchange.respond(status, b"{}", Raftfs_Error=code, Raftfs_Outcome="not_applied")
        else:
            got.append(await exchange.read_body())
            await exchange.respond(201)

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a", data=io.BytesIO(DATA)) as response:
            assert response.status == 201, await response.text()
        assert got == [DATA[4_500_000:]]


async def test_upload_with_a_client_supplied_offset_is_not_resumed_by_the_frontend(
    open_frontend: OpenFrontend, http: aiohttp.ClientSession
) -> None:
    async def script(exchange: Exchange) -> None:
        await exchange.send_continue()
        await exchange.reader.readexactly(5_000_000)
        exchange.abort()

    async with ScriptedNode(script) as node, open_frontend([node.url]) as frontend:
        async with http.put(f"{frontend.url}/v1/files/a?upload={'n' * 32}&offset=0", data=io.BytesIO(DATA)) as response:
            assert (response.status, (await response.json())["outcome"]) == (503, "not_applied")
        assert [exchange.target for exchange in node.requests] == [f"/v1/files/a?upload={'n' * 32}&offset=0"]


async def data_with_leader_changes(cluster: InProcessCluster) -> AsyncIterator[bytes]:
    """Yield ``DATA``, changing the leader three times along the way."""
    leaders = iter(["n2", "n3", "n2"])
    for at in range(0, len(DATA), 1_000_000):
        yield DATA[at : at + 1_000_000]
        if at in (9_000_000, 17_000_000, 25_000_000):
            cluster.log.set_leader(None)
            await asyncio.sleep(0.05)
            cluster.log.set_leader(next(leaders))


@pytest.mark.sample(1)
@pytest.mark.parametrize("chunked", [False, True])
@pytest.mark.parametrize("door", ["frontend", "n2", "n3"])
async def test_put_survives_leader_changes_in_the_middle_of_its_body(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession, door: str, chunked: bool
) -> None:
    """This includes the case in which the forwarding node becomes the leader itself."""
    target = f"{url if door == 'frontend' else cluster.nodes[door].url}/v1/files/a"
    headers = {} if chunked else {"Content-Length": str(len(DATA))}
    async with http.put(target, data=data_with_leader_changes(cluster), headers=headers) as response:
        assert response.status == 201, await response.text()
    for each in cluster.urls:
        async with http.get(f"{each}/v1/files/a") as response:
            assert await response.read() == DATA
    async with http.get(f"{cluster.urls[1]}/v1/dirs/") as response:
        assert (await response.json())["revision"] == 1, "done once"


@pytest.mark.sample(1)
@pytest.mark.parametrize("chunked", [False, True])
async def test_staged_upload_survives_leader_changes_in_the_middle_of_its_body(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession, chunked: bool
) -> None:
    """The S3 and WebDAV gateways read a body only once, so they cannot resume an upload themselves."""
    name, headers = "u" * 32, {} if chunked else {"Content-Length": str(len(DATA))}
    target, data = f"{url}/v1/uploads?upload={name}&path=/a", data_with_leader_changes(cluster)
    async with http.put(target, data=data, headers=headers) as response:
        assert (response.status, response.headers.get("Upload-Offset")) == (204, str(len(DATA))), await response.text()
    commit = {"do": [{"op": "write", "path": "/a", "upload": name, "size": len(DATA)}]}
    async with http.post(f"{url}/v1/transactions", json=commit) as response:
        assert response.status == 200, await response.text()
    async with http.get(f"{url}/v1/files/a") as response:
        assert await response.read() == DATA


async def test_put_survives_the_leader_dying_in_the_middle_of_its_body(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    async def body() -> AsyncIterator[bytes]:
        for at in range(0, len(DATA), 1_000_000):
            yield DATA[at : at + 1_000_000]
            if at == 15_000_000:
                cluster.log.set_leader("n3")
                await cluster.nodes["n1"].stop()

    async with http.put(f"{url}/v1/files/a", data=body(), headers={"Content-Length": str(len(DATA))}) as response:
        assert response.status == 201
    async with http.get(f"{cluster.urls[2]}/v1/files/a") as response:
        assert await response.read() == DATA
