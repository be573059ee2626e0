"""Phases of the deploy test: machine failures and membership changes."""

from __future__ import annotations

import asyncio
import random
from typing import Final

from tests.deploy.harness.fleet import DATA
from tests.deploy.scenario import backup_phases
from tests.deploy.scenario.runner import Trial, Wrong

_AWAY: Final = "/mnt/away"
_ELSEWHERE: Final = "192.0.2.99"
_CALL_FROM: Final = "ip route replace 192.0.2.0/24 dev eth0 proto kernel scope link src {}"
_SPARE: Final = "n4"
_MORE: Final = ("n5", "n6")
_LARGE_BYTES: Final = 3_000_000


async def power_off(trial: Trial) -> None:
    """The leader's machine loses power. The others continue; the machine reboots and catches up."""
    site, leader = trial.site, await trial.leader()
    await asyncio.to_thread(site.machine(leader).cut)
    await trial.more()
    if await trial.leader() == leader:
        raise Wrong(f"{leader}, whose machine has no power, is said to lead")
    looked = await site.play("doctor.yml", refused=True)
    backup_phases.expect_said(looked, f"{leader} is unreachable over SSH")
    backup_phases.expect_said(looked, "raftfs doctor found problems")
    await asyncio.to_thread(trial.fleet.boot, [site.places[leader]])
    await site.settled()


async def late_disk(trial: Trial) -> None:
    """A member's data disk is missing at startup. systemd keeps retrying without using another disk, and the member
    serves once the disk is mounted."""
    site, leader = trial.site, await trial.leader()
    late = next(name for name in site.members if name != leader)
    away = f"systemctl stop raftfs-node && mkdir -p {_AWAY} && mount --bind {DATA} {_AWAY} && umount {DATA}"
    await site.run(late, f"{away} && systemctl start --no-block raftfs-node")

    async def tried_again() -> bool:
        return int(await site.run(late, "systemctl show --property=NRestarts --value raftfs-node")) > 1

    await trial.until(f"{late} is started again and again", tried_again)
    if found := await site.run(late, f"ls -A {DATA}"):
        raise Wrong(f"{late} began on the disk below the mount point: {found}")
    await site.run(late, f"mount --bind {_AWAY} {DATA} && umount {_AWAY}")
    await site.settled()


async def replace(trial: Trial) -> None:
    """A machine is lost permanently, and a new one replaces it."""
    site, leader = trial.site, await trial.leader()
    gone = next(name for name in site.members if name != leader)
    await asyncio.to_thread(site.machine(gone).cut)
    await trial.more()
    await asyncio.to_thread(trial.fleet.boot, [_SPARE])
    site.place(gone, _SPARE)
    site.cluster.emptied[gone] += 1
    trial.working.renew()
    await site.play("replace_node.yml", variables={"raftfs_replace": gone})
    await site.settled()


async def move(trial: Trial) -> None:
    """A machine gets a new address, and then its old one again. Its member retains its data."""
    site, leader = trial.site, await trial.leader()
    moved = next(name for name in site.members if name != leader)
    # It must also connect from the new address, because the other members' firewalls identify it by its address.
    await site.run(moved, f"ip address add {_ELSEWHERE}/24 dev eth0 && {_CALL_FROM.format(_ELSEWHERE)}")
    identity = await site.run(moved, f"cat {DATA}/node.json")
    recap = await site.play("site.yml", hosts={moved: {"raftfs_address": _ELSEWHERE}}, refused=True)
    backup_phases.expect_said(recap, "Run move_node.yml to move it")
    await site.play("move_node.yml", hosts={moved: {"raftfs_address": _ELSEWHERE}})
    async with site.connect() as client:
        peers = {member.id: member.peer for member in (await client.cluster_status()).members}
    if peers[moved] != f"{_ELSEWHERE}:7411":
        raise Wrong(f"{moved} has moved to {_ELSEWHERE}, and the cluster knows {peers}")
    await trial.more()
    await site.run(moved, _CALL_FROM.format(site.machine(moved).address))
    await site.play("move_node.yml")
    await site.settled()
    if await site.run(moved, f"cat {DATA}/node.json") != identity:
        raise Wrong(f"{moved} has lost its data")


async def grow_and_shrink(trial: Trial) -> None:
    """Add two machines, set a replication factor of 3 for large files, and remove the two machines again."""
    site = trial.site
    await asyncio.to_thread(trial.fleet.boot, _MORE)
    for name in _MORE:
        site.place(name, name)
    await site.play("add_node.yml", members=[*site.members, *_MORE])
    site.members += _MORE
    trial.working.renew()
    await site.settled()
    large = {f"/large/{number}": random.randbytes(_LARGE_BYTES) for number in range(6)}
    async with site.connect() as client:
        await client.cluster_place(copies=3)
        for path, data in large.items():
            await client.write(path, data, parents=True)
    await site.settled()
    await trial.more()
    for name in _MORE:  # from now on, clients use only the other members
        site.members.remove(name)
    trial.working.renew()
    await site.play("remove_node.yml", members=[*site.members, *_MORE], variables={"raftfs_remove": ",".join(_MORE)})
    await site.settled()
    await trial.more()
    async with site.connect() as client:
        if wrong := [path for path, data in large.items() if await client.read(path) != data]:
            raise Wrong(f"{wrong} are not what was written")
    count = f"find {DATA}/chunks/[0-9a-f][0-9a-f] -type f | wc -l"
    counts = {name: await site.run(name, count) for name in site.members}
    if any(int(count) < len(large) for count in counts.values()):
        raise Wrong(f"each of the three that are left should have all large files, and they have {counts}")
