"""Watches through a frontend: the event stream, reconnection, and the isolation of slow or broken watchers."""

import asyncio
import json
import socket
from contextlib import aclosing
from typing import Any
from urllib.parse import urlsplit

import aiohttp
import msgspec
import pytest

from raftfs import AsyncClient
from raftfs.errors import InvalidRequest, Pruned
from raftfs.limits import WATCH_HEARTBEAT_S
from raftfs.models import WatchEvent
from raftfs.server.state.rules import RULES
from tests.fault_injection.in_memory.cluster import InProcessCluster


async def read_sse_blocks(response: aiohttp.ClientResponse, number: int) -> list[dict[str, str]]:
    """Read the next ``number`` blocks of an event stream, and parse them as a browser does."""
    found = []
    for _ in range(number):
        text = (await response.content.readuntil(b"\n\n")).decode()
        found.append(dict(line.split(": ", 1) for line in text.splitlines() if line and not line.startswith(":")))
    return found


async def test_watch_streams_server_sent_events_and_honours_last_event_id(
    url: str, http: aiohttp.ClientSession
) -> None:
    async with AsyncClient(url) as fs:
        await fs.write("/a/b/ü\n", b"12", parents=True)
        async with http.get(f"{url}/v1/watch?prefix=/a") as response:
            assert (response.status, response.content_type) == (200, "text/event-stream")
            (begin,) = await read_sse_blocks(response, 1)
            timeline = (await fs.history.bookmark()).timeline
            assert begin.pop("timeline") == timeline
            assert begin == {"retry": "500", "event": "begin", "id": "1", "data": '{"revision":1}'}
            await fs.write("/elsewhere", b"")
            await fs.rename("/a/b/ü\n", "/a/c")
            (event,) = await read_sse_blocks(response, 1)
        assert event["id"] == "3"
        data = json.loads(event["data"])
        assert data.pop("time_ms") > 0
        assert data.pop("timeline") == (await fs.history.bookmark()).timeline
        change: dict[str, Any] = {"change": "renamed", "path": "/a/c", "from": "/a/b/ü\n", "replaced": False}
        assert data == {"revision": 3, "changes": [{**change, "type": "file", "size": 2, "revision": 1}]}
        # On a reconnection, Last-Event-ID overrides the original query.
        async with http.get(f"{url}/v1/watch?since=0", headers={"Last-Event-ID": "2"}) as response:
            begin, event = await read_sse_blocks(response, 2)
            assert (begin["id"], event["id"]) == ("2", "3")
            await fs.write("/a/d", b"")
            assert [block["id"] for block in await read_sse_blocks(response, 1)] == ["4"]


async def test_watch_from_a_pruned_revision_or_with_invalid_parameters_is_rejected(
    cluster: InProcessCluster, url: str, http: aiohttp.ClientSession
) -> None:
    for machine in cluster.log.machines.values():
        machine._meta.formats = {
            version: msgspec.structs.replace(rules, events_max=2) for version, rules in RULES.items()
        }
        machine._meta.switch_format(machine._meta.format)
    async with AsyncClient(url) as fs:
        for name in "abcd":
            await fs.write(f"/{name}", b"")
        with pytest.raises(Pruned):
            await anext(aiter(fs.watch(since=1)))
        with pytest.raises(InvalidRequest, match="does not exist yet"):
            await anext(aiter(fs.watch(since=5)))
    for query, headers, status in (
        ("since=1", {}, 410),
        ("", {"Last-Event-ID": "1"}, 410),
        ("", {"Last-Event-ID": "x"}, 400),
        ("since=-1", {}, 400),
        ("prefix=/../a", {}, 400),
        ("path=/a", {}, 400),
    ):
        async with http.get(f"{url}/v1/watch?{query}", headers=headers) as response:
            assert response.status == status, query


async def test_watch_resumes_without_gaps_when_its_node_stops(cluster: InProcessCluster, url: str) -> None:
    """Every node is stopped once, which includes the node that serves the watch."""
    seen: list[WatchEvent] = []

    async def watch() -> None:
        async with AsyncClient(url) as fs:
            async for event in fs.watch("/d", since=0):
                seen.append(event)
                if event.changes[0].path == "/d/last":
                    return

    watching = asyncio.create_task(watch())
    async with AsyncClient(url) as fs:
        await fs.mkdir("/d")
        for round_, node in enumerate(cluster.nodes.values()):
            await fs.write(f"/d/{round_}", b"")
            cluster.log.set_leader(next(name for name in cluster.nodes if name != node.id))
            await node.stop()
            await fs.write(f"/d/{round_}", b"2")
            await node.start()
        await fs.write("/d/last", b"")
    async with asyncio.timeout(60):
        await watching
    assert [event.revision for event in seen] == [*range(1, 9)]


@pytest.mark.deep
async def test_stalled_watcher_blocks_nobody_and_misses_no_events(cluster: InProcessCluster) -> None:
    """The node does not read ahead for a stalled watcher."""
    node, number, long = cluster.nodes["n1"], 1_500, "/".join(["x" * 200] * 18)
    address = urlsplit(node.url)
    with socket.socket() as sleeper:
        sleeper.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        sleeper.connect((address.hostname, address.port))
        sleeper.sendall(b"GET /v1/watch?since=0 HTTP/1.1\r\nHost: test\r\n\r\n")
        async with AsyncClient(node.url) as fs, aclosing(fs.watch(since=0)) as awake:
            await fs.mkdir(f"/{long}", parents=True)
            for _ in range(number // 100):
                await asyncio.gather(*(fs.write(f"/{long}/f", b"") for _ in range(100)))
            heard = [(await anext(awake)).revision for _ in range(number + 1)]
            assert heard == [*range(1, number + 2)]
            (asleep,) = (watch for watch in node.service.watches.open_watches if watch.revision <= number)
            reader, writer = await asyncio.open_connection(sock=sleeper.dup())
            for revision in range(1, number + 2):
                while not (line := await reader.readline()).startswith(b'data: {"revision":%d,' % revision):
                    assert not line.startswith(b'data: {"revision":') or revision == 1, line[:50]
            writer.close()
            assert asleep.revision == number + 1


async def test_idle_watch_stays_open_and_advances_its_revision(url: str, http: aiohttp.ClientSession) -> None:
    """The ID follows changes to other paths; otherwise a reconnection could find its revision pruned."""
    async with AsyncClient(url) as fs, http.get(f"{url}/v1/watch?prefix=/a") as response:
        await read_sse_blocks(response, 1)
        await fs.write("/elsewhere", b"")
        async with asyncio.timeout(WATCH_HEARTBEAT_S * 10):
            assert await read_sse_blocks(response, 1) == [
                {"id": "1", "timeline": (await fs.history.bookmark()).timeline}
            ]
