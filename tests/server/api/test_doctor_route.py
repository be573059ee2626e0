"""``GET /v1/cluster/doctor`` finds what ``raftfs doctor`` finds."""

import socket
import time
from dataclasses import asdict
from pathlib import Path
from typing import NoReturn

import aiohttp
import pytest

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.doctor import diagnose
from raftfs.common.net.addresses import split_address
from raftfs.diagnosis import diagnose_cluster
from raftfs.models import ClusterStatus
from raftfs.server.state.commands import Envelope, ReportReplicationLag, SetLifecycle, encode
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.standby_markers import Lag
from tests.fault_injection.in_memory.cluster import InProcessCluster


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


class FailingQueries:
    """The queries of a cluster that reports its status, but responds to everything else with ``error``."""

    endpoints = ()

    def __init__(self, status: ClusterStatus, error: errors.RaftfsError) -> None:
        self._status = status
        self._error = error

    async def status(self) -> ClusterStatus:
        return self._status

    async def status_at(self, url: str) -> ClusterStatus:
        return self._status

    async def _fail(self, *_: object) -> NoReturn:
        raise self._error

    get_at = bindings = diverged_standbys = lifecycles = buckets = history_policies = standby_paths = _fail
    disk_usage = _fail


@pytest.mark.parametrize(
    ("error", "is_reported"),
    [(errors.Overloaded("busy"), True), (errors.Forbidden("denied"), False)],
)
async def test_failed_check_does_not_pass_for_a_healthy_result(
    cluster: InProcessCluster, error: errors.RaftfsError, is_reported: bool
) -> None:
    status = await cluster.nodes["n1"].service.cluster.status()
    with socket.create_server(split_address(status.members[0].peer)):  # an in-process member has no peer port
        found = await diagnose_cluster(FailingQueries(status, error), repeat_s=0)
    unchecked = [one.what for one in found.findings if one.about == "unchecked"]
    subjects = (
        "replication to standby clusters",
        "the lifecycle rules",
        "the buckets and history policies",
        "the identity providers",
    )
    expected = [f"cannot check {subject}: busy" for subject in subjects]
    assert unchecked == (expected if is_reported else [])
