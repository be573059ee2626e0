"""A frozen server (SIGSTOP) keeps its connections open but never responds, so it is harder to detect than a dead
one."""

import random

import pytest

from tests.support.clusters import NO_ELECTIONS, run_cluster, verify_converged, wait_until
from tests.support.host_resources import MIB
from tests.support.http_requests import get, put
from tests.support.seeds import next_seed
from tests.support.stages import quick_first
from tests.support.write_ledger import WriteLedger, Writers, fetcher


@pytest.mark.deep
@pytest.mark.parametrize("victim", quick_first(1, ["leader", "follower"]))
def test_frozen_node_does_not_block_writes_and_resumes_consistently(victim: str) -> None:
    with run_cluster() as cluster:
        ledger = WriteLedger()
        leader = cluster.leader()
        frozen = leader if victim == "leader" else next(node for node in cluster.nodes if node != leader)
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4):
            wait_until("the first writes", lambda: ledger.acknowledged >= 40)
            cluster.pause(frozen)
            ledger.reset_longest_pause()
            before = ledger.acknowledged
            wait_until("writes while the node is frozen", lambda: ledger.acknowledged >= before + 60)
            pause_s = ledger.longest_pause_s
            cluster.resume(frozen)
            goal = ledger.acknowledged + 40
            wait_until("writes after it woke", lambda: ledger.acknowledged >= goal)
        print(f"{frozen}, the {victim}, was frozen; the longest time without an acknowledgement was {pause_s:.2f} s")
        print(ledger)
        assert not ledger.visible_failures()
        verify_converged(cluster)
        for name, url in {"frontend": cluster.url, **cluster.node_urls}.items():
            complaints = ledger.check(fetcher(url))
            assert not complaints, f"through {name}: {complaints}"


def test_resumed_former_leader_does_not_serve_stale_data() -> None:
    with run_cluster() as cluster:
        assert put(cluster.url, "/f", b"old").status == 201
        frozen = cluster.leader()
        cluster.pause(frozen)
        wait_until("a new leader to take a write", lambda: put(cluster.url, "/f", b"new").status == 200)
        cluster.resume(frozen)
        response = get(cluster.node_urls[frozen], "/f")
        assert (response.status, response.body) == (200, b"new"), str(response)


@pytest.mark.deep
def test_large_upload_does_not_wait_for_a_frozen_follower() -> None:
    data = random.randbytes(100 * MIB)
    with run_cluster(**NO_ELECTIONS) as cluster:
        leader = cluster.leader()
        frozen = next(node for node in cluster.nodes if node != leader)
        cluster.pause(frozen)
        response = put(cluster.url, "/large", data)
        assert response.status == 201, str(response)
        print(f"100 MiB with {frozen} frozen: {len(data) / 1e6 / response.seconds:.0f} MB/s")
        cluster.resume(frozen)
        verify_converged(cluster)
