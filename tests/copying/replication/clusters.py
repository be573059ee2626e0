"""In-process clusters that tests can roll back, restore and fill up."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.copying import backup
from raftfs.copying.replication import ScheduledRateLimit, follow
from raftfs.copying.replication.target import Standby
from tests.copying.replication.standby_checker import read_tree, wait_for_status
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT


class ClusterFactory(AsyncExitStack):
    """Creates single-node clusters, each of which is represented by its client."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self._clusters: dict[AsyncClient, tuple[InProcessCluster, str, int]] = {}

    async def new(self, name: str, *files: str, version: int = FORMAT_VERSION, auth: bool = False) -> AsyncClient:
        """Start a cluster with these files, each of which contains its own path."""
        cluster = InProcessCluster(
            self._directory / str(len(self._clusters)),
            nodes=1,
            cluster_id=name,
            version=version,
            auth=AUTH if auth else None,
        )
        await self.enter_async_context(cluster)
        client = await self.enter_async_context(AsyncClient(cluster.urls[0], token=ROOT if auth else None))
        self._clusters[client] = cluster, name, version
        for path in files:
            await client.write(path, path.encode(), parents=True)
        return client

    def log_length(self, site: AsyncClient) -> int:
        return len(self._clusters[site][0].log.entries)

    async def rolled_back(self, site: AsyncClient, log_length: int) -> AsyncClient:
        """Return a copy of the cluster as if started from an older disk image. It must have only small files."""
        old, name, version = self._clusters[site]
        client = await self.new(name, version=version)
        log = self._clusters[client][0].log
        log.entries, log.term = old.log.entries[:log_length], old.log.term + 1
        log.catch_up("n1")
        await asyncio.sleep(0.002)  # for an old marker, only timestamps tell the new changes from the lost ones
        return client

    async def restored(self, site: AsyncClient, name: str) -> AsyncClient:
        """Return a new cluster restored from a backup of ``site``."""
        client, directory = await self.new(name), self._directory / f"backup-{len(self._clusters)}"
        await backup.create(site, directory, secrets=False)
        source = backup.open_source(str(directory))
        await backup.restore(client, source)
        source.close()
        return client

    def set_full(self, site: AsyncClient, is_full: bool = True) -> None:
        """Use up a cluster's free space except for its reserve, or free the space again."""
        self._set_free_bytes(site, 0 if is_full else 2**39)

    def use_up_reserve(self, site: AsyncClient) -> None:
        space = self._clusters[site][0].nodes["n1"].service.context.space
        self._set_free_bytes(site, -space.reserve_bytes)  # the reserve file counts as free space

    def _set_free_bytes(self, site: AsyncClient, free_bytes: int) -> None:
        node = self._clusters[site][0].nodes["n1"]
        node.service.context.space.measure()
        node.volume.free_bytes = free_bytes
        node.service.context.space.measure()


async def strip_marker(target: AsyncClient) -> None:
    """Leave the standby a marker as data format 4 stored it: without the source's identity and timeline."""
    standby = await Standby.load(target)
    await standby.commit(standby.copy_marker_with(source_identity=None, timeline=None, version_cursor=None))


async def read_files(site: AsyncClient) -> dict[str, bytes]:
    return {path: entry[3] for path, entry in (await read_tree(site)).items() if entry[0] == "file"}


async def interrupt_large_change(source: AsyncClient, target: AsyncClient, root: str) -> None:
    """Replace the replicated directory ``root`` with a larger one, and stop replication while the change is partial and
    hidden. The change overwrites the file ``0`` and removes all others."""
    async with source.transaction() as txn:
        txn.write("/staging/0", b"", parents=True)
        txn.write("/staging/~large", bytes(2 * limits.CHUNK_BYTES))
    for part in "xy":
        async with source.transaction() as txn:
            for number in range(limits.TRANSACTION_OPERATIONS_MAX * 2 // 3):
                txn.mkdir(f"/staging/{part}{number}")
    await source.rename("/staging", root, replace=True)
    running = asyncio.create_task(
        follow(source, target, [root], rates=[ScheduledRateLimit(10)])
    )  # it never gets the second chunk
    await wait_for_status(target, lambda status: status.is_hidden)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    for lease in await target.leases.list():
        await target.leases.release(lease.name)
