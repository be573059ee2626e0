from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import aiohttp
import pytest

from raftfs.config import FrontendConfig
from raftfs.server.frontend import Frontend
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.empty_state import create_state_if_missing
from tests.support.ports import free_address

OpenFrontend = Callable[..., AbstractAsyncContextManager[Frontend]]


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    """A three-node cluster whose leader is n1."""
    for name in ("n1", "n2", "n3"):
        create_state_if_missing(tmp_path / name / "state.db")
    async with InProcessCluster(tmp_path, nodes=3) as cluster:
        yield cluster


@pytest.fixture
def open_frontend() -> OpenFrontend:
    """A factory for frontends: ``async with open_frontend(urls, deadline_s=2) as frontend``."""

    def create(nodes: list[str], deadline_s: float = 5.0) -> Frontend:
        listen = free_address()
        return Frontend(FrontendConfig(listen=listen, nodes=nodes, request_deadline_s=deadline_s))

    return create


@pytest.fixture
async def url(cluster: InProcessCluster, open_frontend: OpenFrontend) -> AsyncIterator[str]:
    """The URL of a frontend for the three nodes."""
    async with open_frontend(cluster.urls) as frontend:
        yield frontend.url


@pytest.fixture
async def http() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(auto_decompress=False) as session:
        yield session
