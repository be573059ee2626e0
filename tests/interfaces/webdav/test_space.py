"""The free space that the WebDAV gateway reports."""

import asyncio

from raftfs.client import AsyncClient
from raftfs.interfaces.webdav.space import SpaceMeter
from tests.interfaces.webdav.conftest import DavCluster


async def test_callers_that_arrive_during_the_first_query_get_its_result(cluster: DavCluster) -> None:
    meter = SpaceMeter()
    async with AsyncClient(cluster.fs.options.endpoints, token=cluster.token) as store:
        first, second = await asyncio.gather(meter.measure(store, "/"), meter.measure(store, "/"))
    assert first.free
    assert second.free == first.free
