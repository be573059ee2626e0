"""A gateway's report of its local reads becomes part of the status that a node sends to its peers."""

import pytest

from raftfs.server.api.access.local_reads import HEARTBEAT_TARGET
from tests.support.clusters import run_cluster, wait_caught_up
from tests.support.http_requests import send


@pytest.mark.cluster
def test_node_stays_reachable_after_huge_byte_counts():
    with run_cluster() as cluster:
        for _ in range(3):
            assert send(cluster.url_of("n1"), "GET", f"{HEARTBEAT_TARGET}?bytes={2**63 - 1}").status == 204
        wait_caught_up(cluster)  # includes that every member gets every other one's status
