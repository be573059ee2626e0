"""Phases of the deploy test: machine failures and membership changes."""

import asyncio
import random
from typing import Final

from tests.deploy.harness.fleet import DATA
from tests.deploy.scenario import backup_phases
from tests.deploy.scenario.runner import CheckFailed, Scenario

_PARKED_MOUNT: Final = "/mnt/away"
_NEW_ADDRESS: Final = "192.0.2.99"
_SET_SOURCE: Final = "ip route replace 192.0.2.0/24 dev eth0 proto kernel scope link src {}"
_SPARE: Final = "n4"
_MORE: Final = ("n5", "n6")
_LARGE_BYTES: Final = 3_000_000


async def power_off(trial: Scenario) -> None:
    """The leader's machine loses power. The others continue; the machine reboots and catches up."""
    site, leader = trial.site, await trial.leader()
    await asyncio.to_thread(site.machine(leader).cut_power)
    await trial.wait_for_writes()
    if await trial.leader() == leader:
        raise CheckFailed(f"{leader}, whose machine has no power, is said to lead")
    diagnosis = await site.play("doctor.yml", must_fail=True)
    backup_phases.expect_output(diagnosis, f"{leader} is unreachable over SSH")
    backup_phases.expect_output(diagnosis, "raftfs doctor found problems")
    await asyncio.to_thread(trial.fleet.boot, [site.machine_names[leader]])
    await site.wait_healthy()


async def late_disk(trial: Scenario) -> None:
    """A member's data disk is missing at startup. systemd keeps retrying without using another disk, and the member
    serves once the disk is mounted."""
    site, leader = trial.site, await trial.leader()
    late = next(name for name in site.members if name != leader)
    unmount = (
        f"systemctl stop raftfs-node && mkdir -p {_PARKED_MOUNT} && mount --bind {DATA} {_PARKED_MOUNT} && umount "
        f"{DATA}"
    )
    await site.run(late, f"{unmount} && systemctl start --no-block raftfs-node")

    async def has_restarted() -> bool:
        return int(await site.run(late, "systemctl show --property=NRestarts --value raftfs-node")) > 1

    await trial.wait_until(f"{late} is started again and again", has_restarted)
    await site.run(late, f"journalctl --identifier=sh | grep 'The data disk is not mounted at {DATA}'")
    if found := await site.run(late, f"ls -A {DATA}"):
        raise CheckFailed(f"{late} began on the disk below the mount point: {found}")
    await site.run(late, f"mount --bind {_PARKED_MOUNT} {DATA} && umount {_PARKED_MOUNT}")
    await site.wait_healthy()


async def replace_machine(trial: Scenario) -> None:
    """A machine is lost permanently, and a new one replaces it."""
    site, leader = trial.site, await trial.leader()
    lost = next(name for name in site.members if name != leader)
    await asyncio.to_thread(site.machine(lost).cut_power)
    await trial.wait_for_writes()
    await asyncio.to_thread(trial.fleet.boot, [_SPARE])
    site.assign(lost, _SPARE)
    site.cluster.wipe_counts[lost] += 1
    trial.workload.reconnect()
    await site.play("replace_node.yml", variables={"raftfs_replace": lost})
    await site.wait_healthy()


async def move_member(trial: Scenario) -> None:
    """A machine gets a new address, and then its old one again. Its member retains its data."""
    site, leader = trial.site, await trial.leader()
    moved = next(name for name in site.members if name != leader)
    # It must also connect from the new address, because the other members' firewalls identify it by its address.
    await site.run(moved, f"ip address add {_NEW_ADDRESS}/24 dev eth0 && {_SET_SOURCE.format(_NEW_ADDRESS)}")
    identity = await site.run(moved, f"cat {DATA}/node.json")
    recap = await site.play("site.yml", hosts={moved: {"raftfs_address": _NEW_ADDRESS}}, must_fail=True)
    backup_phases.expect_output(recap, "Run move_node.yml to move it")
    await site.play("move_node.yml", hosts={moved: {"raftfs_address": _NEW_ADDRESS}})
    async with site.connect() as client:
        peers = {member.id: member.peer for member in (await client.admin.cluster.status()).members}
    if peers[moved] != f"{_NEW_ADDRESS}:7411":
        raise CheckFailed(f"{moved} has moved to {_NEW_ADDRESS}, and the cluster knows {peers}")
    await trial.wait_for_writes()
    await site.run(moved, _SET_SOURCE.format(site.machine(moved).address))
    await site.play("move_node.yml")
    await site.wait_healthy()
    if await site.run(moved, f"cat {DATA}/node.json") != identity:
        raise CheckFailed(f"{moved} has lost its data")


async def grow_and_shrink(trial: Scenario) -> None:
    """Add two machines, set a replication factor of 3 for large files, and remove the two machines again."""
    site = trial.site
    await asyncio.to_thread(trial.fleet.boot, _MORE)
    for name in _MORE:
        site.assign(name, name)
    await site.play("add_node.yml", members=[*site.members, *_MORE])
    site.members += _MORE
    trial.workload.reconnect()
    await site.wait_healthy()
    large = {f"/large/{number}": random.randbytes(_LARGE_BYTES) for number in range(6)}
    async with site.connect() as client:
        await client.admin.cluster.place(copies=3)
        for path, data in large.items():
            await client.write(path, data, parents=True)
    await site.wait_healthy()
    await trial.wait_for_writes()
    for name in _MORE:  # from now on, clients use only the other members
        site.members.remove(name)
    trial.workload.reconnect()
    await site.play("remove_node.yml", members=[*site.members, *_MORE], variables={"raftfs_remove": ",".join(_MORE)})
    await site.wait_healthy()
    await trial.wait_for_writes()
    async with site.connect() as client:
        if wrong := [path for path, data in large.items() if await client.read(path) != data]:
            raise CheckFailed(f"{wrong} are not what was written")
    count = f"find {DATA}/chunks/[0-9a-f][0-9a-f] -type f | wc -l"
    counts = {name: await site.run(name, count) for name in site.members}
    if any(int(count) < len(large) for count in counts.values()):
        raise CheckFailed(f"each of the three that are left should have all large files, and they have {counts}")
