"""Phases of the deploy test: upgrades to a working release and to a broken one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.disk.fsync import FSYNC_FAILED_EXIT
from tests.deploy.harness.controller import Recap
from tests.deploy.harness.wheels import BAD_VERSION, FIRST_VERSION, SECOND_VERSION
from tests.deploy.scenario.runner import Trial, Wrong
from tests.support.next_release import NEXT_FORMAT

_RESTARTED: Final = "Scheduled restart job"


async def broken_upgrade(trial: Trial) -> None:
    """Upgrade to a release whose nodes exit as if their disk had failed. The first member is rolled back, no other
    member is touched, and all keep serving. systemd does not restart a node after that exit code."""
    site = trial.site
    recap = await site.play("rolling_upgrade.yml", variables={"raftfs_wheel": str(trial.wheels.bad)}, refused=True)
    if "did not start with" not in recap.said:
        raise Wrong(f"the upgrade stopped, but not because a node did not start:\n{recap.said[-2000:]}")
    await _expect_release(trial, FIRST_VERSION)
    logs = {name: await site.run(name, "journalctl --quiet --unit raftfs-node") for name in site.members}
    tried = [name for name, log in logs.items() if BAD_VERSION in log or f"status={FSYNC_FAILED_EXIT}" in log]
    if len(tried) != 1:
        raise Wrong(f"one member should have tried the bad release, not {tried}")
    if _RESTARTED in logs[tried[0]]:
        raise Wrong(f"systemd started {tried[0]} again after exit code {FSYNC_FAILED_EXIT}")
    await site.settled()
    await trial.more()


async def upgrade(trial: Trial) -> None:
    """Upgrade one member at a time, the leader last and after a leadership transfer. The last restart switches the data
    format."""
    await expect_formats(trial, FORMAT_VERSION)
    trial.site.variables["raftfs_wheel"] = str(trial.wheels.second)
    leader = await trial.leader()
    expect_order(await trial.site.play("rolling_upgrade.yml"), trial.site.members, leader)
    await _expect_release(trial, SECOND_VERSION)
    await expect_formats(trial, NEXT_FORMAT)
    await trial.more()


def expect_order(recap: Recap, members: Sequence[str], leader: str) -> None:
    """Raise ``CheckFailed`` unless each member restarted once, the leader last and after transferring leadership."""
    restarted, handed_over = (
        recap.did("raftfs : Restart the node"),
        recap.did("raftfs : Transfer leadership to another member"),
    )
    if sorted(restarted) != sorted(members) or restarted[-1] != leader or handed_over != [leader]:
        raise Wrong(f"{leader} led; restarted were {restarted}, in this order, and {handed_over} handed over before")


async def _expect_release(trial: Trial, version: str) -> None:
    site = trial.site
    for name in (*site.members, *site.frontends):
        said = await site.run(name, "/opt/raftfs/current/bin/raftfs --version")
        if said.split() != ["raftfs", version]:
            raise Wrong(f"{name} has {said.strip()}, not {version}")


async def expect_formats(trial: Trial, wanted: int) -> None:
    async def there() -> bool:
        found = await trial.working.watch.statuses()
        return len(found) == len(trial.site.members) and {status["format"] for status in found.values()} == {wanted}

    await trial.until(f"format {wanted} everywhere", there)
