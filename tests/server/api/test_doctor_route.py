"""``GET /v1/cluster/doctor`` finds what ``raftfs doctor`` finds."""

from __future__ import annotations

import time
from dataclasses import asdict
from pathlib import Path

import aiohttp

from raftfs.client import AsyncClient
from raftfs.client.doctor import diagnose
from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from raftfs.server.state import Envelope, encode
from raftfs.server.state.commands import ReportReplicationLag, SetLifecycle
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.standby_markers import Lag


async def test_node_and_client_report_the_same_problems(tmp_path: Path, http: aiohttp.ClientSession) -> None:
    commands = (
        SetLifecycle("/", [LifecycleRule("r", expire_s=1000)]),  # an in-process leader runs no passes
        ReportReplicationLag("test", "standby", Lag(0, 0, 0, is_diverged=True)),
    )
    async with InProcessCluster(tmp_path / "two", nodes=2) as cluster, AsyncClient(cluster.urls[0]) as client:
        for command in commands:
            envelope = Envelope(command, int(time.time() - 1800) * 1000)
            await cluster.nodes["n1"].consensus.propose(encode(envelope), timeout_s=60)
        async with http.get(f"{cluster.urls[0]}/v1/cluster/doctor") as response:
            by_node = (await response.json())["findings"]
        by_client = [asdict(one) for one in (await diagnose(client)).findings]
    kinds = ("replication", "lifecycle", "redundancy")  # other findings can depend on this machine's load
    for findings in (by_node, by_client):
        assert tuple(one["about"] for one in findings if one["about"] in kinds) == kinds
    assert by_node[0] == by_client[0]
