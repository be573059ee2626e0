"""A phase of the deploy test: the lifecycle of a separate cluster with a replication factor of 3 for large files."""

import asyncio
import random
from typing import Final

from raftfs.errors import RaftfsError
from raftfs.limits import CHUNK_BYTES, INLINE_FILE_BYTES_MAX
from raftfs.server.chunks import hash_chunk
from tests.deploy.harness.fleet import DATA
from tests.deploy.harness.managed_cluster import ManagedCluster
from tests.deploy.scenario import backup_phases
from tests.deploy.scenario.runner import CheckFailed, Scenario

_FIRST: Final = ("l1", "l2", "l3")
_MORE: Final = ("l4", "l5")
_SPARE: Final = "l6"
_JOIN: Final = "runuser -u raftfs -- raftfs cluster recover --join --yes --config /etc/raftfs/node.toml"


class _Writer:
    """Writes new files continuously, and records those that were acknowledged."""

    def __init__(self, site: ManagedCluster) -> None:
        self._site, self.files = site, dict[str, bytes]()
        self._task = asyncio.create_task(self._write())

    async def _write(self) -> None:
        async with self._site.connect() as client:
            for number in range(10_000):
                path, data = f"/life/{number}", random.randbytes(random.choice((100, 1_000_000, 6_000_000)))
                await client.write(path, data, parents=True)
                self.files[path] = data
                await asyncio.sleep(2)

    async def stop(self) -> None:
        if self._task.done():
            self._task.result()  # it has failed
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)


async def cluster_lifecycle(trial: Scenario) -> None:
    """Grow from three machines to five during writes, and set a replication factor of 3. Replace one lost machine, and
    remove another. Then lose half of the machines permanently, and rebuild from the data of the two survivors."""
    await asyncio.to_thread(trial.fleet.boot, (*_FIRST, *_MORE, _SPARE))
    site = ManagedCluster(trial.fleet, trial.wheels, trial.folder / "life", "deploy-test-life", members=_FIRST)
    site.variables["raftfs_even_members"] = True
    await site.play("site.yml")
    writer = _Writer(site)
    for name in _MORE:
        site.assign(name, name)
    await site.play("add_node.yml", members=[*_FIRST, *_MORE])
    site.members += _MORE
    async with site.connect() as client:
        await client.admin.cluster.place(copies=3)
    await site.wait_healthy()

    await asyncio.to_thread(site.machine("l2").cut_power)
    site.assign("l2", _SPARE)
    await site.play("replace_node.yml", variables={"raftfs_replace": "l2"})
    await site.wait_healthy()
    site.members.remove("l5")
    await site.play("remove_node.yml", members=[*site.members, "l5"], variables={"raftfs_remove": "l5"})
    await site.wait_healthy()
    await writer.stop()
    await _check_files_and_replicas(site, writer.files)

    await _lose_half(site)
    await site.wait_healthy()
    await _check_files_and_replicas(site, writer.files)
    for name in site.members:  # no later phase uses these machines, and CPU is scarce
        await asyncio.to_thread(site.machine(name).cut_power)


async def _lose_half(site: ManagedCluster) -> None:
    """Lose two of four machines permanently. One survivor is recovered, and the other joins it."""
    lost = ("l3", "l4")
    for name in lost:
        await asyncio.to_thread(site.machine(name).cut_power)
    dry_run = await site.play("recover.yml")
    values = {"raftfs_recover": site.cluster_id, "raftfs_recover_lost": ",".join(lost)}
    await site.play("recover.yml", variables=values)
    best = next((name for name in ("l1", "l2") if f"The best survivor is {name}" in dry_run.output), "")
    backup_phases.expect_output(dry_run, f"The best survivor is {best}")
    (other,) = {"l1", "l2"} - {best}
    site.members[:] = [best]
    await site.wait_healthy()
    await site.run(other, _JOIN)
    await site.play("site.yml")
    await site.play("add_node.yml", members=[best, other])
    site.members.append(other)
    async with site.connect() as client:
        await client.admin.cluster.place(copies=2, without=[])


async def _check_files_and_replicas(site: ManagedCluster, files: dict[str, bytes]) -> None:
    """Read all files through every member, and count the replicas on the disks."""
    urls = dict(site.cluster.urls)
    for name in site.members:
        async with site.connect_to(urls[name]) as client:
            try:
                wrong = [path for path, data in files.items() if await client.read(path) != data]
            except RaftfsError as error:
                raise CheckFailed(f"{name} does not have every file: {error}") from error
            if wrong:
                raise CheckFailed(f"{name} has other bytes in {wrong}")
    found = f"find {DATA}/chunks/[0-9a-f][0-9a-f] -type f -printf '%f\\n'"
    held = [{*(await site.run(name, found)).split()} for name in site.members]
    chunks = {
        hash_chunk(data[at : at + CHUNK_BYTES]).hex()
        for data in files.values()
        for at in range(0, len(data), CHUNK_BYTES)
        if len(data) > INLINE_FILE_BYTES_MAX
    }
    least = min(3, len(site.members))
    if under_replicated := [chunk for chunk in chunks if sum(chunk in one for one in held) < least]:
        raise CheckFailed(
            f"of {len(under_replicated)} of {len(chunks)} chunks there are fewer than {least} copies on the disks"
        )
