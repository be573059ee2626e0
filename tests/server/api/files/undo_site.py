"""A cluster with several authors, whose changes the tests undo."""

import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import AsyncClient
from raftfs.models.undo import UndoResult
from tests.copying.replication.standby_checker import EXPECTED_ERRORS, add_random_operation
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT


class Site(NamedTuple):
    cluster: InProcessCluster
    admin: AsyncClient
    thief: AsyncClient
    other: AsyncClient


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(InProcessCluster(tmp_path, nodes=1, auth=AUTH))
        clients = [await stack.enter_async_context(AsyncClient(cluster.urls[0], token=ROOT))]
        for name in ("thief", "other"):
            token = await clients[0].admin.tokens.create(name, ["writer:/", "admin:/d/tree"])  # which gets a quota
            clients.append(await stack.enter_async_context(AsyncClient(cluster.urls[0], token=token)))
        yield Site(cluster, *clients)


async def write_all(client: AsyncClient, *paths: str, data: bytes = b"") -> int:
    for path in paths:
        await client.write(path, data or path.encode(), parents=True)
    return await client.revision()


def results(done: UndoResult) -> dict[str, str]:
    return {one.path: one.result for one in done.changes}


async def change_randomly(client: AsyncClient, rng: random.Random, count: int) -> None:
    for _ in range(count):
        with suppress(*EXPECTED_ERRORS):
            async with client.transaction() as txn:
                for _ in range(rng.choice([1, 1, 1, 2, 3])):
                    add_random_operation(txn, rng)
