"""Single-node clusters in this process, with authentication."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient
from raftfs.common.net.tokens import digest_of, make_token
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import AuthConfig
from tests.fault_injection.in_memory.cluster import InProcessCluster

ROOT_TOKEN = make_token()


class Clusters:
    def __init__(self, directory: Path, stack: AsyncExitStack) -> None:
        self._directory = directory
        self._stack = stack

    async def start(self, name: str, version: int = FORMAT_VERSION, **options: Any) -> AsyncClient:
        """Return an administrator's client. ``options`` are those of ``InProcessCluster``."""
        options = {"auth": AuthConfig(root_tokens=[digest_of(ROOT_TOKEN).hex()]), "cluster_id": name, **options}
        cluster = InProcessCluster(self._directory / name, nodes=1, version=version, **options)
        await self._stack.enter_async_context(cluster)
        token = ROOT_TOKEN if options["auth"] else None
        return await self._stack.enter_async_context(AsyncClient(cluster.urls[0], token=token))

    async def connect(self, root: AsyncClient, token: str) -> AsyncClient:
        return await self._stack.enter_async_context(AsyncClient(root.options.endpoints[0], token=token))


@pytest.fixture
async def clusters(tmp_path: Path) -> AsyncIterator[Clusters]:
    async with AsyncExitStack() as stack:
        yield Clusters(tmp_path, stack)
