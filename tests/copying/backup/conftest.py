import pytest

from raftfs.client import AsyncClient
from tests.copying.portable.conftest import Clusters, clusters

__all__ = ["clusters"]


@pytest.fixture
async def client(clusters: Clusters) -> AsyncClient:
    return await clusters.start("cluster", auth=None, cluster_id="test")


@pytest.fixture
async def other(clusters: Clusters) -> AsyncClient:
    """A client of a second, empty cluster."""
    return await clusters.start("other", auth=None, cluster_id="test")
