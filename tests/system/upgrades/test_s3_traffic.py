"""A rolling upgrade from release 0.4.0, while S3 clients use old and new gateways."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import Unavailable, UnknownOutcome
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, wait_until
from tests.support.http_requests import send
from tests.support.releases import extract_release
from tests.system.s3_linearizability.gateways import Gateway, connections_of, run_gateways
from tests.system.s3_linearizability.traffic import Traffic

OLD_FORMAT = 7


@pytest.mark.deep
def test_s3_stays_consistent_during_a_rolling_upgrade(tmp_path: Path) -> None:
    old = extract_release(OLD_FORMAT, tmp_path / "old")
    cluster = LocalCluster(nodes=3, dir=tmp_path / "cluster", auth=True, **NO_ELECTIONS)
    try:
        for name in cluster.servers:
            cluster.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        with run_gateways(cluster, OLD_FORMAT, old.program) as gateways:
            early, late = gateways
            with Traffic(connections_of(gateways), is_atomic=False) as traffic:
                _upgrade_gateway(early, traffic)
                traffic.wait_for_every_mix()
                _upgrade_cluster(cluster, traffic)
                _upgrade_gateway(late, traffic)
            traffic.verify_again()
            # The early gateway has run since format 7, and must have noticed the switch.
            with Traffic(connections_of(gateways)) as atomic_traffic:
                atomic_traffic.wait_for_every_mix()
        wait_until("equal states", lambda: len(_state_hashes(cluster)) == 1)
    finally:
        cluster.down()


def _upgrade_gateway(gateway: Gateway, traffic: Traffic) -> None:
    gateway.stop()
    gateway.start()
    traffic.wait_until("the new gateway", gateway.is_ready)


def _upgrade_cluster(cluster: LocalCluster, traffic: Traffic) -> None:
    """Let both gateways use a new leader in the old format, with an old follower, and then in the new format."""
    last = cluster.leader()
    followers = [node for node in cluster.nodes if node != last]
    for node in followers:
        _upgrade_server(cluster, node)
    traffic.wait_until("a new leader", lambda: _try_transfer(cluster, followers[0]))
    traffic.wait_for_every_mix()
    with cluster.client() as fs:
        assert fs.admin.cluster.status().format == OLD_FORMAT
        _upgrade_server(cluster, last)
        traffic.wait_until("the new format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
    traffic.wait_for_every_mix()
    _upgrade_server(cluster, "frontend")


def _upgrade_server(cluster: LocalCluster, name: str) -> None:
    cluster.stop(name)
    cluster.start(name)


def _try_transfer(cluster: LocalCluster, target: str) -> bool:
    with cluster.client() as fs, suppress(Unavailable, UnknownOutcome):
        fs.admin.cluster.transfer(target)
    return cluster.leader() == target


def _state_hashes(cluster: LocalCluster) -> set[str]:
    headers = {"Authorization": f"Bearer {cluster.token.read_text().strip()}"}
    return {send(url, "GET", "/v1/cluster", headers=headers).json["state_hash"] for url in cluster.node_urls.values()}
