from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver
from tests.support.empty_state import create_state_if_missing


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    """A single-node cluster."""
    create_state_if_missing(tmp_path / "n1" / "state.db")
    async with InProcessCluster(tmp_path, nodes=1) as cluster:
        yield cluster


@pytest.fixture
def url(cluster: InProcessCluster) -> str:
    return cluster.urls[0]


@pytest.fixture
def api(cluster: InProcessCluster) -> ApiDriver:
    return ApiDriver(cluster.nodes["n1"].app)


@pytest.fixture
async def http() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(auto_decompress=False) as session:
        yield session
