"""The playbooks reject mistakes in ``raftfs_witness``, and change the witness only as far as the inventory asks."""

import runpy
from typing import Any

import pytest

from tests.support.repository import ROOT

FILTERS = runpy.run_path(str(ROOT / "deploy/filter_plugins/raftfs_witness.py"))
GB = 10**9


def members_of(*names: str) -> list[dict[str, str]]:
    return [{"host": name, "id": name} for name in names]


def capacity_report(copies: int, witness: str | None, **slots: int) -> dict[str, Any]:
    members = [{"id": name, "slots": number, "leaving": False} for name, number in slots.items()]
    return {"copies": copies, "witness": witness and {"id": witness}, "members": members, "used_bytes": 500 * GB}


FULL_REPLICAS = capacity_report(0, None, n1=256, n2=256, n3=256)
WITH_WITNESS = capacity_report(2, "n3", n1=256, n2=256, n3=0)


@pytest.mark.parametrize(
    ("nodes", "values", "groups", "reason"),
    [
        ("n1 n2 n3", {}, {}, ""),
        ("n1 n2 n3", {"n1": "no", "n2": False, "n3": "yes", "f1": False}, {"raftfs_witnesses": ["n3"]}, ""),
        ("n1 n2 n3", {"n2": True, "n3": "True"}, {}, "true for n2, n3, but a cluster has at most one witness"),
        ("n1 n3", {"n3": True}, {}, "needs at least 2 data nodes, but the cluster would have 1"),
        ("n1 n2 n3", {"f1": True}, {}, "f1 has raftfs_witness: true, but is not in raftfs_nodes"),
        ("n1 n2 n3", {}, {"raftfs_witness": ["n3"]}, "The group raftfs_witness has no effect"),
    ],
)
def test_mistakes_in_the_inventory_are_reported(
    nodes: str, values: dict[str, object], groups: dict[str, list[str]], reason: str
) -> None:
    hosts = ["n1", "n2", "n3", "f1"]
    hostvars = {host: {"raftfs_witness": values[host]} if host in values else {} for host in hosts}
    groups = groups | {"all": hosts, "raftfs_nodes": nodes.split()}
    problems = FILTERS["inventory_problems"](members_of(*nodes.split()), hostvars, groups)
    assert [reason in problem for problem in problems] == ([True] if reason else [])


@pytest.mark.parametrize(
    ("values", "disks_gb", "report", "reason"),
    [
        ({"n3": True}, (4000, 4000, 100), {}, ""),
        ({"n3": True}, (3900, 3900, 4000), FULL_REPLICAS, ""),
        ({"n1": True}, (4000, 4000, 100), {}, "n1 has a disk of 4,000.0 GB, but the data node n3 has only 100.0 GB"),
        ({"n3": True}, (600, 600, 4000), WITH_WITNESS, ""),
        ({"n3": False}, (4000, 4000, 510), WITH_WITNESS, "510.0 GB is too small for the cluster's 500.0 GB"),
        ({"n3": False}, (4000, 4000, 600), WITH_WITNESS, ""),
        ({"n1": False}, (4000, 4000, 100), WITH_WITNESS, ""),
    ],
)
def test_disks_must_suit_a_change_of_the_witness(
    values: dict[str, bool], disks_gb: tuple[int, ...], report: dict[str, Any], reason: str
) -> None:
    hostvars = {
        host: {"raftfs_witness": values.get(host), "raftfs_seen": {"disk_bytes": size * GB}}
        for host, size in zip(("n1", "n2", "n3"), disks_gb, strict=True)
    }
    problems = FILTERS["disk_problems"](members_of(*hostvars), hostvars, report)
    assert [reason in problem for problem in problems] == ([True] if reason else [])


FIVE = {"n1": 256, "n2": 256, "n3": 256, "n4": 256, "n5": 256}
SET_N3 = "--copies=2 --witness=n3 --with=n3"


@pytest.mark.parametrize(
    ("chosen", "report", "options"),
    [
        pytest.param({"n3": True}, FULL_REPLICAS, SET_N3, id="new witness"),
        pytest.param({"n3": True}, WITH_WITNESS, "", id="second run"),
        pytest.param({"n1": False}, WITH_WITNESS, "", id="witness that was set by command"),
        pytest.param({"n3": False}, WITH_WITNESS, "--no-witness --copies=all", id="back to full replicas"),
        pytest.param({"n3": False}, capacity_report(2, None, n1=171, n2=171, n3=170), "", id="no witness"),
        pytest.param({"n1": True}, WITH_WITNESS, "--copies=2 --witness=n1 --with=n1", id="another witness"),
        pytest.param({"n4": True}, FULL_REPLICAS, "", id="witness that has not joined"),
        pytest.param({"n3": True}, capacity_report(2, "n3", n1=256, n3=0, n4=0), SET_N3, id="after a recovery"),
        pytest.param({"n5": True}, capacity_report(0, None, **FIVE), "--copies=3 --witness=n5 --with=n5", id="five"),
        pytest.param({"n5": False}, capacity_report(4, "n5", **FIVE | {"n5": 0}), "--no-witness", id="five, back"),
    ],
)
def test_placement_changes_only_as_far_as_the_inventory_asks(
    chosen: dict[str, bool], report: dict[str, Any], options: str
) -> None:
    assert FILTERS["place_options"](chosen, report) == options.split()
