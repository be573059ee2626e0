"""Each critical alert fires on its cause, and clears after its remedy."""

from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from tests.support.alert_rules import ALERTS_FILE
from tests.support.clusters import WAIT_S_MAX, run_cluster, wait_until
from tests.support.host_resources import MIB
from tests.support.prometheus import INTERVAL_S, Prometheus, run_prometheus
from tests.support.small_disks import small_disk
from tests.system.alerts.provocations import PROVOCATIONS, SMALL_NODE


def test_every_critical_alert_has_a_provocation() -> None:
    rules = [rule for group in yaml.safe_load(ALERTS_FILE.read_text())["groups"] for rule in group["rules"]]
    assert {rule["alert"] for rule in rules if rule["labels"]["severity"] == "critical"} == PROVOCATIONS.keys()


def is_calm(prometheus: Prometheus) -> bool:
    """An alert also resolves if its series disappear, so all members must have been visible at the last evaluation."""
    recently = f"[{2 * INTERVAL_S}s]"
    if prometheus.query(f"min_over_time(up{recently}) == 0 or min_over_time(raftfs_member_reachable{recently}) == 0"):
        return False
    return not prometheus.blind_spots() and prometheus.alerts().keys().isdisjoint(PROVOCATIONS)


@pytest.mark.deep
@pytest.mark.parametrize("alert", PROVOCATIONS)
def test_alert_fires_and_clears(alert: str, tmp_path: Path) -> None:
    provocation = PROVOCATIONS[alert]
    with ExitStack() as stack:
        if provocation.needs_small_disk:
            directory = tmp_path / "cluster" / SMALL_NODE / "data"
            directory.mkdir(parents=True)
            stack.enter_context(small_disk(directory, 64 * MIB))
        cluster = stack.enter_context(run_cluster(tmp_path / "cluster", provocation.nodes))
        fs = stack.enter_context(cluster.client(deadline_s=WAIT_S_MAX))
        prometheus = stack.enter_context(run_prometheus(tmp_path / "prometheus", cluster, lambda _: 2 * INTERVAL_S))
        wait_until("a healthy cluster", lambda: is_calm(prometheus))
        with provocation.cause(cluster, fs):
            wait_until(f"{alert} to fire", lambda: prometheus.alerts().get(alert) == "firing")
        wait_until(f"{alert} to clear", lambda: is_calm(prometheus))
