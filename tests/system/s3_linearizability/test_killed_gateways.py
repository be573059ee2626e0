"""S3 is linearizable while its gateways are killed (tests/README.md)."""

import random
import time

import pytest

from tests.support.clusters import run_cluster
from tests.support.seeds import next_seed
from tests.system.s3_linearizability.gateways import Gateway, connections_of, run_gateways
from tests.system.s3_linearizability.traffic import Traffic

pytestmark = pytest.mark.cluster

KILLS_MAX = 30
REQUIRED_OUTCOMES = {
    *(f"{call} OK" for call in ("DeleteVersion", "Complete", "Head", "ListVersions")),
    *(f"{call} PreconditionFailed" for call in ("Put", "Copy", "Delete")),
}


def kill_during_a_write(gateway: Gateway, traffic: Traffic, draw: random.Random) -> None:
    gateway.write_sent.clear()
    traffic.wait_until("a write", lambda: gateway.write_sent.wait(1))
    time.sleep(draw.uniform(0, 0.02))
    gateway.kill()
    gateway.start()
    traffic.wait_until("the restarted gateway", gateway.is_ready)


def assert_coverage(traffic: Traffic) -> None:
    traffic.wait_until("every mix and connection", traffic.covers_everything)
    traffic.wait_until("every required outcome", lambda: traffic.outcomes().keys() >= REQUIRED_OUTCOMES)


def test_s3_is_linearizable_while_gateways_are_killed() -> None:
    draw = random.Random(next_seed())
    with (
        run_cluster(nodes=1, auth=True) as cluster,
        run_gateways(cluster) as gateways,
        Traffic(connections_of(gateways)) as traffic,
    ):
        for number in range(KILLS_MAX):
            traffic.wait_for_episodes(3)
            if number >= len(gateways) and any(outcome.endswith("unknown") for outcome in traffic.outcomes()):
                break
            kill_during_a_write(gateways[number % len(gateways)], traffic, draw)
        else:
            pytest.fail("no kill has interrupted a write")
        assert_coverage(traffic)


@pytest.mark.deep
def test_s3_is_linearizable_while_gateways_and_leaders_are_killed() -> None:
    draw = random.Random(next_seed())
    with run_cluster(auth=True) as cluster, run_gateways(cluster) as gateways:
        with Traffic(connections_of(gateways)) as traffic:
            for _ in range(2):
                for gateway in gateways * 2:
                    traffic.wait_for_episodes(3)
                    kill_during_a_write(gateway, traffic, draw)
                leader = cluster.leader()
                cluster.kill(leader)
                cluster.start(leader)
            assert_coverage(traffic)
        traffic.verify_again()
