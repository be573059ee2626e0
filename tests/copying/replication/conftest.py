from collections.abc import AsyncIterator

import pytest

from raftfs.client import AsyncClient
from tests.copying.replication.clusters import ClusterFactory
from tests.fault_injection.in_memory.cluster import InProcessCluster


@pytest.fixture
async def sites(tmp_path) -> AsyncIterator[tuple[AsyncClient, AsyncClient]]:
    async with (
        InProcessCluster(tmp_path / "a", nodes=1, cluster_id="a") as one,
        InProcessCluster(tmp_path / "b", nodes=1, cluster_id="b") as other,
        AsyncClient(one.urls[0]) as source,
        AsyncClient(other.urls[0]) as target,
    ):
        yield source, target


@pytest.fixture
async def clusters(tmp_path) -> AsyncIterator[ClusterFactory]:
    async with ClusterFactory(tmp_path) as made:
        yield made
