from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    """A single-node cluster."""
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
