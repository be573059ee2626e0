"""Every node reclaims the space of deleted files: the live data is written and deleted fifty times."""

from __future__ import annotations

import asyncio
import random

import pytest

from raftfs.client import AsyncClient
from raftfs.server.chunks import hash_chunk
from raftfs.testing import LocalCluster
from tests.support.clusters import CALM, running, settle, wait_until
from tests.support.host_resources import chunk_files

ROUNDS = 50
SIZES = [200_000] * 3 + [30_000] * 5  # chunks, and files that are stored in the database
IN_DATABASE = sum(size for size in SIZES if size == 30_000)


async def _write_again_and_again(url: str) -> list[bytes]:
    """In each round, write all files and remove those of the previous round. Return the final contents."""
    async with AsyncClient(url, deadline_s=120.0) as client:
        await client.cluster_configure({"history_age_s": 0})
        for number in range(ROUNDS):
            live = [random.randbytes(size) for size in SIZES]
            writes = (client.write(f"/{number}/{at}", data, parents=True) for at, data in enumerate(live))
            await asyncio.gather(*writes)
            if number:
                await client.remove(f"/{number - 1}", recursive=True)
    return live


def _chunks(cluster: LocalCluster) -> list[set[str]]:
    return [set(chunk_files(cluster.data_dir(node))) for node in cluster.nodes]


@pytest.mark.deep
def test_fifty_times_the_live_files_leave_no_more_than_these() -> None:
    with running(**CALM, chunk_grace_s=2.0) as cluster:
        live = asyncio.run(_write_again_and_again(cluster.url))
        needed = {hash_chunk(data).hex() for data in live if len(data) == 200_000}
        wait_until("chunks that nobody needs to go", lambda: _chunks(cluster) == [needed] * len(cluster.nodes))
        settle(cluster)
        sizes = [(cluster.data_dir(node) / "state.db").stat().st_size for node in cluster.nodes]
        print(f"{ROUNDS} times {IN_DATABASE} bytes went through databases that have {sizes} now")
        assert max(sizes) < ROUNDS * IN_DATABASE / 3
