"""kill -9 of the leader, a follower or all nodes during writes. No acknowledged write may be lost, no partial write may
be visible, and the cluster must recover without intervention."""

import random
from typing import Any

import pytest

from raftfs.testing import LocalCluster
from tests.support.clusters import kill_all, run_cluster, start_all, verify_converged, wait_until
from tests.support.referenced_chunks import check_chunks
from tests.support.seeds import next_seed
from tests.support.write_ledger import WriteLedger, Writers, fetcher

CRASH_OPTIONS: dict[str, Any] = {"chunk_grace_s": 4.0}
"""A short grace period, so that garbage collection runs while nodes are killed."""


def _wait_for_more_writes(ledger: WriteLedger, number: int) -> None:
    goal = ledger.acknowledged + number
    wait_until(f"{number} more acknowledged writes", lambda: ledger.acknowledged >= goal)


def _check_all_endpoints(cluster: LocalCluster, ledger: WriteLedger) -> None:
    print(ledger)
    for name, url in {"frontend": cluster.url, **cluster.node_urls}.items():
        complaints = ledger.check(fetcher(url))
        assert not complaints, f"through {name}: {complaints}"


def _check_own_disk(cluster: LocalCluster, node: str, ledger: WriteLedger) -> None:
    """Check that a node serves every byte from its own disk, with the other nodes stopped."""
    check_chunks(cluster.data_dir(node))
    others = [other for other in cluster.nodes if other != node]
    for other in others:
        cluster.stop(other)
    complaints = ledger.check(fetcher(cluster.node_urls[node], "?consistency=stale"))
    assert not complaints, f"{node} alone: {complaints}"
    for other in others:
        cluster.start(other, wait=False)
    cluster.wait_ready()


@pytest.mark.deep
def test_killing_a_follower_then_the_leader_loses_no_acknowledged_write() -> None:
    ledger = WriteLedger()
    with run_cluster(**CRASH_OPTIONS) as cluster:
        for victim in ("follower", "leader"):
            with Writers(ledger, cluster.url, seed=next_seed()):
                _wait_for_more_writes(ledger, 50)
                leader = cluster.leader()
                dead = leader if victim == "leader" else next(node for node in cluster.nodes if node != leader)
                ledger.reset_longest_pause()
                cluster.kill(dead)
                _wait_for_more_writes(ledger, 50)
            print(f"the longest time without an acknowledgement was {ledger.longest_pause_s:.2f} s")
            print(f"killed {dead}, the {victim}; {cluster.leader()} leads; {ledger}")
            for node in cluster.nodes:
                complaints = [] if node == dead else ledger.check(fetcher(cluster.node_urls[node]))
                assert not complaints, f"through {node}: {complaints}"
            with Writers(ledger, cluster.url, seed=next_seed()):
                cluster.start(dead, wait=False)
                _wait_for_more_writes(ledger, 50)
            assert not ledger.visible_failures()
        verify_converged(cluster)
        _check_all_endpoints(cluster, ledger)
        _check_own_disk(cluster, dead, ledger)
        verify_converged(cluster)


def test_repeatedly_killing_all_nodes_at_once_loses_no_acknowledged_write() -> None:
    rounds = 3
    with run_cluster(**CRASH_OPTIONS) as cluster:
        ledger = WriteLedger()
        with Writers(ledger, cluster.url, seed=next_seed(), clients=5):
            for number in range(rounds):
                _wait_for_more_writes(ledger, 30)
                kill_all(cluster)
                start_all(cluster)
                print(f"round {number + 1} of {rounds}: {ledger.acknowledged} acknowledged, {cluster.leader()} leads")
            _wait_for_more_writes(ledger, 20)
        verify_converged(cluster)
        _check_all_endpoints(cluster, ledger)


@pytest.mark.deep
def test_back_to_back_kills_and_restarts_lose_no_acknowledged_write() -> None:
    seed = next_seed()
    print(f"seed of the victims: {seed}")
    rng = random.Random(seed)
    with run_cluster(**CRASH_OPTIONS) as cluster:
        ledger = WriteLedger()
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4):
            for _ in range(4):
                dead = rng.choice([cluster.leader(), *cluster.nodes])
                cluster.kill(dead)
                _wait_for_more_writes(ledger, 15)
                cluster.start(dead)
        assert not ledger.visible_failures()
        verify_converged(cluster)
        _check_all_endpoints(cluster, ledger)
