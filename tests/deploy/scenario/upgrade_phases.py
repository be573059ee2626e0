"""Phases of the deploy test: upgrades to a working release and to a broken one."""

import time
from collections.abc import Sequence
from typing import Final

from raftfs.common.disk.fsync import FSYNC_FAILED_EXIT
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.deploy.harness.controller import PlaybookResult
from tests.deploy.harness.wheels import BAD_VERSION, FIRST_VERSION, SECOND_VERSION
from tests.deploy.scenario import checks
from tests.deploy.scenario.runner import CheckFailed, Scenario
from tests.support.next_release import NEXT_FORMAT

_RESTARTED: Final = "Scheduled restart job"


async def broken_upgrade(trial: Scenario) -> None:
    """Upgrade to a release whose nodes exit as if their disk had failed. The first member is rolled back, no other
    member is touched, and all keep serving. systemd does not restart a node after that exit code."""
    site = trial.site
    since = f"--since=@{int(time.time())}"
    recap = await site.play("rolling_upgrade.yml", variables={"raftfs_wheel": str(trial.wheels.bad)}, must_fail=True)
    if "did not start with" not in recap.output:
        raise CheckFailed(f"the upgrade stopped, but not because a node did not start:\n{recap.output[-2000:]}")
    await _expect_release(trial, FIRST_VERSION)
    logs = {name: await site.run(name, f"journalctl --quiet --unit raftfs-node {since}") for name in site.members}
    tried = [name for name, log in logs.items() if BAD_VERSION in log or f"status={FSYNC_FAILED_EXIT}" in log]
    if len(tried) != 1:
        raise CheckFailed(f"one member should have tried the bad release, not {tried}")
    if _RESTARTED in logs[tried[0]]:
        raise CheckFailed(f"systemd started {tried[0]} again after exit code {FSYNC_FAILED_EXIT}")
    await site.wait_healthy()
    await trial.wait_for_writes()


async def upgrade(trial: Scenario) -> None:
    """Upgrade one member at a time, the leader last and after a leadership transfer. The last restart switches the data
    format. The release brings another Python, and the previous one stays for a downgrade."""
    await wait_for_format(trial, FORMAT_VERSION)
    trial.site.variables["raftfs_wheel"] = str(trial.wheels.second)
    leader = await trial.leader()
    previous_python = await checks.node_python(trial.site, leader)
    expect_upgrade_order(await trial.site.play("rolling_upgrade.yml"), trial.site.members, leader)
    await _expect_release(trial, SECOND_VERSION)
    if await checks.node_python(trial.site, leader) == previous_python:
        raise CheckFailed(f"{leader} still runs on {previous_python}")
    await trial.site.run(leader, f"{previous_python}/bin/python3 --version")
    await wait_for_format(trial, NEXT_FORMAT)
    await trial.wait_for_writes()


def expect_upgrade_order(recap: PlaybookResult, members: Sequence[str], leader: str) -> None:
    """Raise ``CheckFailed`` unless each member restarted once, the leader last and after transferring leadership."""
    restarted, handed_over = (
        recap.hosts_changed_by("raftfs : Restart the node"),
        recap.hosts_changed_by("raftfs : Transfer leadership to another member"),
    )
    if sorted(restarted) != sorted(members) or restarted[-1] != leader or handed_over != [leader]:
        raise CheckFailed(
            f"{leader} led; restarted were {restarted}, in this order, and {handed_over} handed over before"
        )


async def _expect_release(trial: Scenario, version: str) -> None:
    site = trial.site
    for name in (*site.members, *site.frontends):
        output = await site.run(name, "/opt/raftfs/current/bin/raftfs --version")
        if output.split() != ["raftfs", version]:
            raise CheckFailed(f"{name} has {output.strip()}, not {version}")


async def wait_for_format(trial: Scenario, expected: int) -> None:
    async def is_reached() -> bool:
        found = await trial.workload.watch.poll_statuses()
        return len(found) == len(trial.site.members) and {status["format"] for status in found.values()} == {expected}

    await trial.wait_until(f"format {expected} everywhere", is_reached)
