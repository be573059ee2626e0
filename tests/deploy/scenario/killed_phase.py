"""A phase of the deploy test: playbooks are killed at random tasks while the clients work, and then repeated."""

import random
import zipfile
from pathlib import Path
from typing import Final

from tests.deploy.harness.controller import KillPoint
from tests.deploy.harness.wheels import copy_release
from tests.deploy.scenario import checks
from tests.deploy.scenario.runner import CheckFailed, Scenario, log_progress

_STAGES: Final = {"Set up certificates": 25, "Restart the followers": 30}
"""Each playbook is killed once within this many tasks of each of these plays' start."""


async def killed_playbooks(trial: Scenario) -> None:
    """A change of settings and an upgrade both converge. The history check finds lost writes."""
    site = trial.site
    dice = random.Random(trial.report.seed)
    before = await checks.invocations(site)
    site.variables["raftfs_watchdog_s"] = 45
    site.variables["raftfs_client_sources"] = [*site.variables["raftfs_client_sources"], "203.0.113.7"]
    await _kill_and_repeat(trial, "site.yml", dice)
    await checks.expect_restarted(site, before, set(before) - {"mount on f1"})
    for name in site.members:
        await site.run(name, "nft list table inet raftfs | grep 203.0.113.7")

    before = await checks.invocations(site)
    site.variables["raftfs_wheel"] = str(_another_build(Path(site.variables["raftfs_wheel"]), trial.folder))
    await _kill_and_repeat(trial, "rolling_upgrade.yml", dice)
    await checks.expect_restarted(site, before, set(before))
    if left := (await site.play("site.yml", "--check")).changed_hosts:
        raise CheckFailed(f"the repeated runs have left changes undone: {left}")


async def _kill_and_repeat(trial: Scenario, playbook: str, dice: random.Random) -> None:
    for play, tasks in _STAGES.items():
        point = KillPoint(play, dice.randint(1, tasks), dice.random())
        recap = await trial.site.play(playbook, must_fail=True, kill=point)
        if recap.code > 0:
            raise CheckFailed(f"{playbook} failed before it was killed:\n{recap.output[-2000:]}")
        log_progress(f"killed {playbook} at: {recap.output.rpartition('TASK [')[2].partition(']')[0]}")
        await trial.wait_for_writes()
    await trial.site.play(playbook)
    await trial.site.wait_healthy()


def _another_build(wheel: Path, folder: Path) -> Path:
    copy = copy_release(wheel, folder / "another-build")
    with zipfile.ZipFile(copy, "a") as archive:
        archive.comment = b"another build"
    return copy
