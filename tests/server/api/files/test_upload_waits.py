"""A node's metrics name the limit that holds up its uploads."""

import asyncio

import aiohttp
import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftfs import AsyncClient, limits
from raftfs.server.service.files.uploading.upload_window import UPLOADS_INITIAL_BYTES
from tests.fault_injection.in_memory.cluster import InProcessCluster

LIMITS = (
    "upload_slots",
    "upload_quota",
    "bytes_per_upload",
    "link_congestion",
    "upload_window",
    "upload_memory",
    "push_batch",
)
DATA = bytes(limits.CHUNK_BYTES + 1)


async def scrape_waits(url: str) -> dict[str, float]:
    async with aiohttp.request("GET", f"{url}/metrics") as response:
        families = text_string_to_metric_families(await response.text())
    [family] = [family for family in families if family.name == "raftfs_limit_wait_seconds"]
    totals = {sample.labels["limit"]: sample.value for sample in family.samples}
    return {limit: totals[limit] for limit in LIMITS}


@pytest.mark.parametrize("limit", ["upload_window", "upload_memory"])
async def test_only_the_limit_that_holds_up_a_put_reports_a_wait(
    cluster: InProcessCluster, url: str, limit: str
) -> None:
    memory = cluster.nodes["n1"].service.chunk_sender.memory
    if limit == "upload_window":
        exhausted = memory.window.hold(UPLOADS_INITIAL_BYTES)
    else:
        exhausted = memory.hold(limits.UPLOADS_BYTES_MAX)
    before = await scrape_waits(url)  # the totals belong to the process, so they include earlier tests
    async with AsyncClient(url) as client:
        async with exhausted:
            put = asyncio.create_task(client.write("/held", DATA))
            while await scrape_waits(url) == before:
                assert not put.done()
        await put
        after = await scrape_waits(url)
        assert [name for name in LIMITS if after[name] > before[name]] == [limit]

        await client.write("/idle", DATA)
        assert await scrape_waits(url) == after
