"""A leader that is stopped gracefully (SIGTERM) transfers leadership first, and no write is lost."""

import re

from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.seeds import next_seed
from tests.support.write_ledger import WriteLedger, Writers, fetcher

ROUNDS_MAX = 8
_LEADER_LOG_LINE = re.compile(r"term \d+: (\w+) is the leader")


def test_stopping_leader_transfers_leadership_first() -> None:
    """The stopping leader logs its successor, which it could not know if the election came after its exit. On a busy
    machine the transfer may not finish within the shutdown timeout, so the test allows several attempts."""
    ledger, successors = WriteLedger(), list[tuple[str, str | None]]()
    with run_cluster() as cluster:
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4, large=False):
            while len(successors) < ROUNDS_MAX and not _has_transferred(successors):
                goal = ledger.acknowledged + 10
                wait_until("acknowledged writes", lambda goal=goal: ledger.acknowledged >= goal)
                leader = cluster.leader()
                cluster.stop(leader)
                successors.append((leader, _last_leader(cluster, leader)))
                cluster.start(leader)
        leader = cluster.leader()
        cluster.kill(leader)
        assert _last_leader(cluster, leader) == leader, "who has no time to hand over knows no successor"
        cluster.start(leader)
        print(successors)
        assert _has_transferred(successors)
        assert not ledger.visible_failures()
        verify_converged(cluster)
        for name, url in cluster.node_urls.items():
            complaints = ledger.check(fetcher(url))
            assert not complaints, f"through {name}: {complaints}"


def _has_transferred(successors: list[tuple[str, str | None]]) -> bool:
    return any(leader != successor for leader, successor in successors)


def _last_leader(cluster: LocalCluster, node: str) -> str | None:
    """Return the last leader that ``node`` logged."""
    leaders = _LEADER_LOG_LINE.findall(cluster.log_tail(node, 1000))
    return leaders[-1] if leaders else None
