"""Phases of the deploy test: backups, restores, and the recovery of a cluster that lost its quorum."""

import asyncio
import json
import shutil
from typing import Final

from raftfs import AsyncClient
from tests.deploy.harness.controller import PlaybookResult
from tests.deploy.harness.managed_cluster import ManagedCluster
from tests.deploy.scenario.runner import CheckFailed, Scenario

_FILES: Final = {"/kept/small.txt": b"small\n", "/kept/deep/large.bin": bytes(range(256)) * 30_000}
_HOST: Final = "f1"
_BACKUPS: Final = "/var/backups/raftfs"
_SECOND_MEMBERS: Final = ("r1", "r2", "r3")
_COPY: Final = "/srv/backups"

# Keeps the service running after its backup is complete, as a long verification or off-site step does.
_DROP_INS: Final = "/run/systemd/system/raftfs-backup.service.d"
_PROLONG_SERVICE: Final = f"""mkdir {_DROP_INS}
printf '[Service]\\nExecStart=/bin/sleep 20\\n' > {_DROP_INS}/prolong.conf
systemctl daemon-reload"""


async def back_up(trial: Scenario) -> None:
    """The timer catches up on a missed backup. Another is requested while that one runs, and its restore rehearsed."""
    site = trial.site
    async with site.connect() as client:
        for path, data in _FILES.items():
            await client.write(path, data, parents=True)
    await site.run(_HOST, _PROLONG_SERVICE)
    timer = "raftfs-backup.timer"
    stamp = f"/var/lib/systemd/timers/stamp-{timer}"
    await site.run(_HOST, f"systemctl stop {timer}; touch --date '2 days ago' {stamp}; systemctl start {timer}")

    async def has_one_backup() -> bool:
        return await _count_backups(trial) == 1

    await trial.wait_until("the timer has taken a backup", has_one_backup)
    await site.play("backup.yml")
    if (count := await _count_backups(trial)) != 2:
        raise CheckFailed(f"there should be two backups, not {count}")
    await site.run(_HOST, f"rm -r {_DROP_INS} && systemctl daemon-reload")
    expect_output(await site.play("restore.yml", variables={"raftfs_restore_rehearse": True}), "Rehearsed: backup")


async def restore_paths(trial: Scenario) -> None:
    """Restore deleted and overwritten files from the backup while other clients write."""
    site = trial.site
    small, large = _FILES
    async with site.connect() as client:
        await client.remove(small)
        await client.write(large, b"something else")
        values = {"raftfs_restore_paths": "/kept", "raftfs_restore_existing": "replace"}
        await site.play("restore.yml", variables=values)
        await _expect_files(client)


async def restore_to_new_cluster(trial: Scenario) -> None:
    """Restore the whole backup into a new cluster on new machines."""
    await asyncio.to_thread(trial.fleet.boot, _SECOND_MEMBERS)
    second = ManagedCluster(
        trial.fleet, trial.wheels, trial.folder / "second", "deploy-test-2", members=_SECOND_MEMBERS
    )
    machines = trial.fleet.machines
    source, target = machines[_HOST].root / _BACKUPS[1:], machines[_SECOND_MEMBERS[0]].root / _COPY[1:]
    await asyncio.to_thread(shutil.copytree, source, target)
    await second.play("site.yml")
    values = {"raftfs_restore_on": _SECOND_MEMBERS[0], "raftfs_restore_from": _COPY}
    values["raftfs_restore_identity"] = str(trial.site.trust.folder / "backup_secrets.key")
    await second.play("restore.yml", variables=values)
    async with second.connect() as client:
        await _expect_files(client)
    trial.second = second


async def recover(trial: Scenario) -> None:
    """Lose two of three machines. After a dry run, the survivor becomes a single-member cluster with all files."""
    second = trial.second
    assert second is not None
    *lost, survivor = _SECOND_MEMBERS
    for name in lost:
        await asyncio.to_thread(second.machine(name).cut_power)
    dry_run = await second.play("recover.yml")
    expect_output(dry_run, f"The best survivor is {survivor}")
    expect_output(dry_run, "checksums verified")
    values = {"raftfs_recover": second.cluster_id, "raftfs_recover_lost": ",".join(lost)}
    await second.play("recover.yml", variables=values)
    second.members[:] = [survivor]
    await second.wait_healthy()
    async with second.connect() as client:
        await _expect_files(client)
        await client.write("/kept/after.txt", b"it goes on")
    await asyncio.to_thread(second.machine(survivor).cut_power)  # no longer needed, and CPU is scarce


async def _count_backups(trial: Scenario) -> int:
    """Return the number of complete backups."""
    output = await trial.site.run(_HOST, f"raftfs backup list {_BACKUPS} --json", check=False)
    return len(json.loads(output)["backups"]) if output else 0


async def _expect_files(client: AsyncClient) -> None:
    for path, data in _FILES.items():
        if await client.read(path) != data:
            raise CheckFailed(f"{path} is not what was backed up")


def expect_output(recap: PlaybookResult, text: str) -> None:
    """Raise ``CheckFailed`` unless the playbook's output contains ``text``, ignoring YAML's wrapping and quoting."""
    if text not in " ".join(recap.output.replace("''", "'").split()):
        raise CheckFailed(f"the playbook did not say {text!r}:\n{recap.output[-2000:]}")
