"""A member that lags beyond the start of the log receives a state snapshot, and then the remaining entries."""

import time

import pytest

from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.seeds import next_seed
from tests.support.write_ledger import WriteLedger, Writers, fetcher
from tests.system.operations.short_log import SHORT_LOG, oldest_segment


def make_follower_lag(cluster: LocalCluster, ledger: WriteLedger) -> str:
    """Kill a follower, and write until the other members have truncated the log entries that it needs."""
    away = next(node for node in cluster.nodes if node != cluster.leader())
    with Writers(ledger, cluster.url, seed=next_seed(), clients=4):
        wait_until("the first writes", lambda: ledger.acknowledged >= 20)
        cluster.kill(away)
        others = [cluster.data_dir(node) / "journal" for node in cluster.nodes if node != away]
        wait_until("the logs to be cut", lambda: all(oldest_segment(log) > 8 for log in others))
    return away


def assert_no_lost_writes(cluster: LocalCluster, ledger: WriteLedger) -> None:
    verify_converged(cluster)
    for name, url in cluster.node_urls.items():
        complaints = ledger.check(fetcher(url))
        assert not complaints, f"through {name}: {complaints}"


def test_member_beyond_the_log_start_catches_up_while_writes_continue() -> None:
    with run_cluster(**SHORT_LOG) as cluster:
        ledger = WriteLedger()
        away = make_follower_lag(cluster, ledger)
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4):
            goal = ledger.acknowledged + 30
            cluster.start(away)
            wait_until("the snapshot to be installed", lambda: "installing the snapshot" in cluster.log_tail(away, 200))
            wait_until("writes meanwhile", lambda: ledger.acknowledged >= goal)
        print(f"the longest time without an acknowledgement was {ledger.longest_pause_s:.2f} s")
        assert_no_lost_writes(cluster, ledger)


@pytest.mark.deep
def test_member_killed_repeatedly_during_state_transfer_always_restarts() -> None:
    with run_cluster(**SHORT_LOG) as cluster:
        ledger = WriteLedger()
        away = make_follower_lag(cluster, ledger)
        seed = next_seed()
        print(f"seed {seed}")
        for life in range(8):
            cluster.start(away, wait=False)
            time.sleep((seed >> (life * 4) & 15) / 15 * 1.2)
            if cluster.pid(away) is not None:
                cluster.kill(away)
        cluster.start(away)
        assert_no_lost_writes(cluster, ledger)
