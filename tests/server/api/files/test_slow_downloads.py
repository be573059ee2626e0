"""A slow ZIP download pins its revision, and cannot lock out other downloads."""

import asyncio
import io
import zipfile
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.limits import ARCHIVE_ENTRIES_MAX, ARCHIVE_OVERHEAD_ENTRIES
from raftfs.server.service.caller import Caller
from raftfs.server.service.files.download_limit import ZipDownloadLimiter
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver
from tests.support.three_services import until

LARGE = bytes(24 * 1024 * 1024)  # larger than the socket buffers


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path, nodes=3) as cluster:
        yield cluster


@pytest.fixture
async def client(url: str, api: ApiDriver) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(url) as client:
        await client.write("/d/a-video", LARGE, parents=True)
        await client.write("/d/log", b"first")
        assert (await api("PATCH", "cluster/settings", {"history_age_s": 0}))[0] == 200
        yield client


@pytest.fixture
async def link(client: AsyncClient) -> str:
    return f"{URL(await client.shares.create('/d')).path}?download"


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_revision_is_pinned_until_the_download_ends(
    cluster: InProcessCluster, api: ApiDriver, client: AsyncClient, link: str, http: aiohttp.ClientSession, node: str
) -> None:
    prune, log = cluster.nodes["n1"].service.retention.prune_history, await client.stat("/d/log")
    async with http.get(cluster.nodes[node].url + link) as download:
        await client.write("/d/log", b"second")
        await client.history.delete("/d/log", [log.revision])
        await client.remove("/d", recursive=True)
        await prune()
        assert (await api("GET", "snapshots"))[1] == {"snapshots": []}
        assert zipfile.ZipFile(io.BytesIO(await download.read())).read("d/log") == b"first"
    await until(lambda: not cluster.nodes[node].service.files.holds.revisions())
    await prune()
    with pytest.raises(errors.Pruned):
        await client.read("/d/log", revision=log.revision)


async def test_snapshot_names_reserved_for_downloads_are_rejected(api: ApiDriver) -> None:
    assert (await api("POST", "snapshots", {"name": "/download-0"}))[0] == 400
    assert (await api("DELETE", "snapshots/%2Fdownload-0"))[0] == 400


async def test_download_limit_reserves_slots_for_users_and_evicts_stalled_downloads(
    cluster: InProcessCluster, url: str, link: str, http: aiohttp.ClientSession
) -> None:
    cluster.nodes["n1"].service.files.archive_slots.entries_max = 4 * (ARCHIVE_OVERHEAD_ENTRIES + 10)
    visitors = [await http.get(url + link) for _ in range(3)]
    users = [await http.get(f"{url}/v1/archive/d") for _ in range(3)]
    try:
        for *accepted, rejected in (visitors, users):
            assert {download.status for download in accepted} == {200}
            assert (rejected.status, rejected.headers["Raftfs-Error"]) == (503, "overloaded")
        cluster.nodes["n1"].service.files.archive_slots.stall_timeout_s = 0.2
        while (admitted := await http.get(url + link)).status != 200:
            await admitted.read()
            await asyncio.sleep(0.05)
        assert zipfile.ZipFile(io.BytesIO(await admitted.read())).read("d/log") == b"first"
        results = await asyncio.gather(*(one.read() for one in visitors[:-1]), return_exceptions=True)
        assert sum(isinstance(result, aiohttp.ClientPayloadError) for result in results) == 1
    finally:
        for download in visitors + users:
            download.close()
    await until(lambda: not cluster.nodes["n1"].service.files.holds.revisions())


@pytest.mark.parametrize(("entries", "admitted"), [(300, 1000), (ARCHIVE_ENTRIES_MAX, 7)])
async def test_one_token_cannot_take_all_download_slots(entries: int, admitted: int) -> None:
    slots, greedy = ZipDownloadLimiter(), Caller("greedy", [])
    with ExitStack() as downloads:
        for _ in range(admitted):
            downloads.enter_context(slots.acquire(greedy, entries))
        with pytest.raises(errors.Overloaded, match="greedy"):
            downloads.enter_context(slots.acquire(greedy, entries))
        downloads.enter_context(slots.acquire(Caller("other", []), entries))


async def test_idle_open_file_keeps_its_version(cluster: InProcessCluster, client: AsyncClient) -> None:
    async with client.open("/d/log", "rb") as file:
        await until(lambda: any(node.service.files.holds.has_open_files for node in cluster.nodes.values()))
        unprotected = await client.write("/d/log", b"second")
        await client.remove("/d", recursive=True)
        await cluster.nodes["n1"].service.retention.prune_history()
        with pytest.raises(errors.Pruned):
            await client.read("/d/log", revision=unprotected.revision)
        assert await file.read() == b"first"


async def test_visitor_of_a_share_cannot_hold_a_revision(
    client: AsyncClient, url: str, http: aiohttp.ClientSession
) -> None:
    await client.shares.create("/d", public=True)
    for query, status in (("public=true", 200), ("public=true&hold=true", 403)):
        async with http.head(f"{url}/v1/files/d/log?{query}") as response:
            assert response.status == status
