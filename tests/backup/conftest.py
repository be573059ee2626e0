from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from raftfs.client import AsyncClient
from raftfs.fault_injection.in_memory.cluster import InProcessCluster


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AsyncClient]:
    async with _single_node_client(tmp_path / "cluster") as client:
        yield client


@pytest.fixture
async def other(tmp_path: Path) -> AsyncIterator[AsyncClient]:
    """A client of a second, empty cluster."""
    async with _single_node_client(tmp_path / "other") as client:
        yield client


@asynccontextmanager
async def _single_node_client(directory: Path) -> AsyncIterator[AsyncClient]:
    async with InProcessCluster(directory, nodes=1) as cluster, AsyncClient(cluster.urls[0]) as client:
        yield client
