"""No member is stopped while the quorum needs it."""

import runpy

import pytest

from tests.support.repository import ROOT

FILTERS = runpy.run_path(str(ROOT / "deploy/filter_plugins/raftfs_restarts.py"))
OUTDATED = {"is_running": True, "has_to_start": True}


def status(voters, down="", learners=""):
    roles = dict.fromkeys(voters, "follower") | dict.fromkeys(learners, "learner")
    members = [{"id": name, "role": role, "reachable": name not in down} for name, role in roles.items()]
    return {"quorum": 2 * len(down) < len(voters), "format": 1, "leader": {"id": "a"}, "members": members}


@pytest.mark.parametrize(
    ("cluster", "excluded", "turns"),
    [
        (status("a"), "", "leader"),
        (status("abc"), "", "leader follower follower"),
        (status("abc", down="c"), "", "leader follower down"),
        (status("abc", down="c"), "c", "postponed postponed"),
        (status("abc", down="c", learners="de"), "cde", "postponed postponed"),
        (status("abc", down="bc"), "c", "down down"),
        (status("abcd", down="d"), "d", "postponed postponed postponed"),
        (status("abcde", down="e"), "ce", "leader follower follower"),
        (status("abcde", down="de"), "de", "postponed postponed postponed"),
    ],
)
def test_restart_order(cluster, excluded, turns):
    outside = [{"id": name, "address": name, "client_port": 7401} for name in excluded]
    down = FILTERS["absent"](outside, cluster, ["c:7401"])
    inside = [member["id"] for member in cluster["members"] if member["id"] not in excluded]
    assert [FILTERS["turn"](cluster, name, OUTDATED, down) for name in inside] == turns.split()


def test_unchanged_member_needs_no_spare_vote():
    assert FILTERS["turn"](status("abc", down="c"), "a", OUTDATED | {"has_to_start": False}, ["c"]) == "never"


def test_one_member_that_sees_a_quorum_outweighs_the_others():
    results = [{"skipped": True}, {"status": {}}, {"status": status("abc", down="bc")}, {"status": status("abc", "a")}]
    assert FILTERS["best_status"](results)["quorum"]
    assert FILTERS["best_status"](results[:2]) == {}
