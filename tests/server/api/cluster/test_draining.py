"""Draining and removing a member over HTTP while each chunk is on only some of the members."""

from pathlib import Path

import aiohttp
import pytest

from raftfs import AsyncClient
from raftfs.errors import Conflict
from raftfs.server.state.commands import SetPlacement
from tests.fault_injection.in_memory.cluster import InProcessCluster


async def _under_replicated_slots(client: AsyncClient, http: aiohttp.ClientSession, url: str) -> int:
    """Return the count from the cluster status, after checking that the metric agrees."""
    found = (await client.admin.cluster.status()).slots_short
    async with http.get(f"{url}/metrics") as response:
        assert f"raftfs_slots_short {float(found)}" in await response.text()
    return found


async def test_member_must_be_drained_before_removal(tmp_path: Path, http: aiohttp.ClientSession) -> None:
    rest = ["n1", "n2", "n3"]
    async with InProcessCluster(tmp_path, nodes=4) as cluster, AsyncClient(cluster.urls[0]) as client:

        async def backfill(*names: str) -> None:
            for name in names * 2:
                await cluster.nodes[name].service.backfill.run_round()

        propose = cluster.nodes["n1"].service.proposer.propose
        assert await _under_replicated_slots(client, http, cluster.urls[0]) == 0
        await propose(SetPlacement(0, 3, [["n1", "n2", "n4"]] * 100 + [rest] * 156))
        await backfill("n1", "n2", "n3")
        assert await _under_replicated_slots(client, http, cluster.urls[0]) == 100
        with pytest.raises(Conflict, match="raftfs cluster place --without n4"):
            await client.admin.cluster.remove("n4")
        await propose(SetPlacement(1, 3, [rest] * 256, ["n4"]))
        await backfill(*rest)
        assert [member.id for member in (await client.admin.cluster.status()).members if member.leaving] == ["n4"]
        assert await _under_replicated_slots(client, http, cluster.urls[0]) == 0
        await client.admin.cluster.remove("n4")
        assert [member.id for member in (await client.admin.cluster.status()).members] == rest
