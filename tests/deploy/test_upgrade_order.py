"""The check of the restart order of a rolling upgrade, which parses the playbook's output, detects wrong orders."""

import pytest

from tests.deploy.harness.controller import PlaybookResult
from tests.deploy.scenario.runner import CheckFailed
from tests.deploy.scenario.upgrade_phases import expect_upgrade_order

MEMBERS = ("n1", "n2", "n3")


def playbook_result(*steps: tuple[str, str]) -> PlaybookResult:
    """Return the output that ansible-playbook prints for these tasks, each given with the host that it changed."""
    tasks = [f"TASK [raftfs : {task}] ********\n--- before\n+++ after\nchanged: [{host}]\n" for task, host in steps]
    return PlaybookResult(
        0,
        "\n".join(
            [
                "PLAY [Followers] ****\n",
                "TASK [raftfs : Transfer leadership to another member] ***\nskipping: [n1]\n",
                *tasks,
            ]
        ),
    )


def test_restarting_the_leader_last_after_a_transfer_is_accepted() -> None:
    steps = [("Restart the node", "n1"), ("Restart the node", "n3"), ("Transfer leadership to another member", "n2")]
    expect_upgrade_order(playbook_result(*steps, ("Restart the node", "n2")), MEMBERS, "n2")


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param(
            [("Transfer leadership to another member", "n2"), *(("Restart the node", n) for n in ("n2", "n1", "n3"))],
            id="first",
        ),
        pytest.param([("Restart the node", n) for n in ("n1", "n3", "n2")], id="without a transfer"),
        pytest.param(
            [("Restart the node", "n1"), ("Transfer leadership to another member", "n2"), ("Restart the node", "n2")],
            id="one left out",
        ),
        pytest.param([], id="nothing done"),
    ],
)
def test_any_other_restart_order_is_rejected(steps: list[tuple[str, str]]) -> None:
    with pytest.raises(CheckFailed, match="n2 led"):
        expect_upgrade_order(playbook_result(*steps), MEMBERS, "n2")
