"""Provides an in-process cluster of three nodes for each test."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest_asyncio

from tests.support.three_services import FakeCluster, fake_cluster


@pytest_asyncio.fixture
async def three(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    async with fake_cluster(tmp_path) as cluster:
        yield cluster
