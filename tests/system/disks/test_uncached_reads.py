"""What clients see of a node whose data is not cached."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from raftfs.server.service.loop_reads import DISK_READ_THREADS
from tests.support.clusters import WAIT_S_MAX
from tests.support.corruption import flip_bit_of_marker
from tests.support.polling import until
from tests.system.disks.cold_cluster import ColdCluster, content_of, run_cold_cluster
from tests.system.security.token_requests import ROOT


@asynccontextmanager
async def stalled_disk(cluster: ColdCluster) -> AsyncIterator[None]:
    """Unlike ``SlowDisk.hold``, this ends by itself if the loop is blocked."""
    cluster.disk.step()
    try:
        yield
    finally:
        cluster.disk.step(is_last=True)


async def test_cached_requests_overtake_those_that_wait_for_the_disk(tmp_path: Path) -> None:
    async with run_cold_cluster(tmp_path) as cluster:
        http = cluster.http
        await cluster.add_files("/bucket/warm", 200)
        await cluster.add_files("/bucket/cold", 600)
        await cluster.empty_caches()
        cached = [
            "/v1/files/bucket/warm/0001",
            "/v1/files/bucket/warm/0001?consistency=stale",
            "/v1/dirs/bucket/warm?limit=5",
            "/v1/dirs/bucket/warm",  # too long for the event loop
            "/v1/history/bucket/warm/0001",
        ]
        expected = [(await http.send("GET", target)).body for target in cached]
        paths = [f"/bucket/cold/{300 + number:04}" for number in range(2 * DISK_READ_THREADS)]

        async with stalled_disk(cluster):
            reads = [asyncio.create_task(http.send("GET", f"/v1/files{path}")) for path in paths]
            listings = [asyncio.create_task(http.do("GET", "/v1/dirs/bucket/cold")) for _ in range(10)]
            impatient = await http.send("GET", f"/v1/files{paths[0]}", headers={"Raftfs-Timeout": "0.5"})
            assert impatient.code == "deadline_exceeded"
            assert [(await http.send("GET", target)).body for target in cached] == expected
            await http.do("GET", "/v1/cluster")
            assert not any(task.done() for task in reads + listings)

        assert [response.body for response in await asyncio.gather(*reads)] == list(map(content_of, paths))
        assert {len(page["entries"]) for page in await asyncio.gather(*listings)} == {600}


async def test_pipelined_request_survives_a_table_that_is_not_resident(tmp_path: Path) -> None:
    async with run_cold_cluster(tmp_path) as cluster:
        await cluster.add_files("/bucket", 20)
        caller = await cluster.http.create_token("uncached", "reader", "/")
        await cluster.empty_caches()
        cluster.leader._state._db.verifier.wal.resident.replace({})  # as if all tables were too large
        request = "GET /v1/files/bucket/0001 HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {}\r\n\r\n"
        reader, writer = await asyncio.open_connection("127.0.0.1", int(cluster.http.url.rpartition(":")[2]))
        writer.write((request.format(ROOT) + request.format(caller.token)).encode())
        async with asyncio.timeout(60):
            for _ in range(2):
                assert (await reader.readuntil(content_of("/bucket/0001"))).startswith(b"HTTP/1.1 200")
        writer.close()
        await writer.wait_closed()


@pytest.mark.deep
async def test_corruption_of_uncached_data_is_repaired(tmp_path: Path) -> None:
    async with run_cold_cluster(tmp_path, nodes=3) as cluster:
        await cluster.add_files("/bucket/a", 400)
        node = next(node for node in cluster.nodes if node is not cluster.leader)
        await node._consensus.barrier(timeout_s=60)
        await node._consensus.run_between_entries(lambda machine: machine.wal.try_empty())
        target = "/v1/files/bucket/a/0300"
        content = content_of("/bucket/a/0300")

        (pack,) = (node.config.data_dir / "state.db-packs").glob("*.pack")
        flip_bit_of_marker(pack, content)
        async with cluster.cold("corrupt pack"):
            assert (await cluster.http.send("GET", target, url=node.url)).body == content
            await until(lambda: node.service.repair.repaired_count == 1, WAIT_S_MAX)
        assert not cluster.finder.waits, "\n".join(cluster.finder.waits)

        corrupt = node._state
        fd = corrupt._db.verifier.fd
        await cluster.empty_caches()
        os.pwrite(fd, os.pread(fd, 2**26, 0).replace(b"0300", b"03x0"), 0)
        async with cluster.cold("corrupt page"):
            assert (await cluster.http.send("GET", target, url=node.url)).status == 503
            await until(lambda: not node._is_serving or node._state is not corrupt, WAIT_S_MAX)
        await until(lambda: node._is_serving and node._consensus.rejoin_reason is None, WAIT_S_MAX)
        assert (await cluster.http.send("GET", target, url=node.url)).body == content
        # SQLite itself reads a corrupt page again, once, before the node gives up its database.
        assert [wait for wait in cluster.finder.waits if "in _recheck" not in wait] == []
