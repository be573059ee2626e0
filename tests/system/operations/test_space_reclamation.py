"""Every node reclaims the space of deleted files: the live data is written and deleted fifty times."""

import asyncio
import random

import pytest

from raftfs.client import AsyncClient
from raftfs.server.chunks import hash_chunk
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, run_cluster, verify_converged, wait_until
from tests.support.host_resources import chunk_files

ROUNDS = 50
SIZES = [200_000] * 3 + [30_000] * 5  # chunks, and files that are stored in the database
DATABASE_FILE_BYTES = sum(size for size in SIZES if size == 30_000)


async def _rewrite_files(url: str) -> list[bytes]:
    """In each round, write all files and remove those of the previous round. Return the final contents."""
    async with AsyncClient(url, deadline_s=120.0) as client:
        await client.admin.cluster.set_settings({"history_age_s": 0})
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
def test_disk_usage_stays_bounded_when_files_are_rewritten_fifty_times() -> None:
    with run_cluster(**NO_ELECTIONS, chunk_grace_s=2.0) as cluster:
        live = asyncio.run(_rewrite_files(cluster.url))
        needed = {hash_chunk(data).hex() for data in live if len(data) == 200_000}
        wait_until("chunks that nobody needs to go", lambda: _chunks(cluster) == [needed] * len(cluster.nodes))
        verify_converged(cluster)
        sizes = [(cluster.data_dir(node) / "state.db").stat().st_size for node in cluster.nodes]
        print(f"{ROUNDS} times {DATABASE_FILE_BYTES} bytes went through databases that have {sizes} now")
        assert max(sizes) < ROUNDS * DATABASE_FILE_BYTES / 3
