"""In-process clusters that tests can roll back, upgrade, restore and fill up."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

from raftfs import backup, limits
from raftfs.client import AsyncClient
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from raftfs.follow import Rate, follow
from raftfs.server.state import SwitchVersion
from tests.follow.standby_checker import tree, wait_for_status


class Clusters(AsyncExitStack):
    """Creates single-node clusters, each of which is represented by its client."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._folder = folder
        self._made: dict[AsyncClient, tuple[InProcessCluster, str, int]] = {}

    async def new(self, name: str, *files: str, version: int = FORMAT_VERSION) -> AsyncClient:
        """Start a cluster with these files, each of which contains its own path."""
        cluster = InProcessCluster(self._folder / str(len(self._made)), nodes=1, cluster_id=name, version=version)
        await self.enter_async_context(cluster)
        client = await self.enter_async_context(AsyncClient(cluster.urls[0]))
        self._made[client] = cluster, name, version
        for path in files:
            await client.write(path, path.encode(), parents=True)
        return client

    def log_length(self, site: AsyncClient) -> int:
        return len(self._made[site][0].log.entries)

    async def rolled_back(self, site: AsyncClient, log_length: int) -> AsyncClient:
        """Return a copy of the cluster as if started from an older disk image. It must have only small files."""
        old, name, version = self._made[site]
        client = await self.new(name, version=version)
        log = self._made[client][0].log
        log.entries, log.term = old.log.entries[:log_length], old.log.term + 1
        log.catch_up("n1")
        await asyncio.sleep(0.002)  # in format 4, only their timestamps distinguish the new changes from the lost ones
        return client

    async def restored(self, site: AsyncClient, name: str) -> AsyncClient:
        """Return a new cluster restored from a backup of ``site``."""
        client, folder = await self.new(name), self._folder / f"backup-{len(self._made)}"
        await backup.create(site, folder)
        source = backup.open_source(str(folder))
        await backup.restore(client, source)
        source.close()
        return client

    async def upgrade(self, site: AsyncClient) -> None:
        await self._made[site][0].nodes["n1"].service.proposer.propose(SwitchVersion(4, 5, str(id(site)).encode()))

    def set_full(self, site: AsyncClient, is_full: bool = True) -> None:
        """Use up a cluster's free space except for its reserve, or free the space again."""
        node = self._made[site][0].nodes["n1"]
        node.service.context.space.measure()
        node.volume.free_bytes = 0 if is_full else 2**39
        node.service.context.space.measure()


async def files(site: AsyncClient) -> dict[str, bytes]:
    return {path: entry[3] for path, entry in (await tree(site)).items() if entry[0] == "file"}


async def interrupt_large_change(source: AsyncClient, target: AsyncClient, top: str) -> None:
    """Replace the replicated directory ``root`` with a larger one, and stop replication while the change is partial and
    hidden. The change overwrites the file ``0`` and removes all others."""
    async with source.transaction() as asked:
        asked.write("/staging/0", b"", parents=True)
        asked.write("/staging/~large", bytes(2 * limits.CHUNK_BYTES))
    for part in "xy":
        async with source.transaction() as asked:
            for number in range(limits.TRANSACTION_OPERATIONS_MAX * 2 // 3):
                asked.mkdir(f"/staging/{part}{number}")
    await source.rename("/staging", top, replace=True)
    running = asyncio.create_task(follow(source, target, [top], rates=[Rate(10)]))  # it never gets the second chunk
    await wait_for_status(target, lambda status: status.is_hidden)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    for lease in await target.lease_list():
        await target.lease_release(lease.name)
