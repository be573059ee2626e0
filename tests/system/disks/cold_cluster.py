"""Real nodes on the test's event loop and on one slow disk, whose caches a test can empty."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import MemberConfig, NodeConfig, RaftTimes
from raftfs.server.consensus.log.write_latency import WriteLatency
from raftfs.server.node import Node
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import CommitFile, Transaction
from raftfs.testing.ports import free_ports
from tests.fault_injection.overrides import override
from tests.fault_injection.slow_disk import SlowDisk
from tests.support.clusters import NO_ELECTIONS, SMALL_RESERVE_BYTES, WAIT_S_MAX
from tests.support.polling import until
from tests.support.sandbox import as_root
from tests.support.slow_disks import slow_disk
from tests.system.disks.loop_waits import LoopWaitFinder
from tests.system.security.canary_cluster import CanaryCluster
from tests.system.security.token_requests import AUTH

Job = Callable[[], Awaitable[object]]


def content_of(path: str) -> bytes:
    """Return the bytes of a file of ``add_files``. They are long enough to be stored in a pack."""
    return path.encode().ljust(5000, b".")


class ColdCluster:
    """The periodic jobs run only when a test calls them, because they would fill the cache."""

    def __init__(self, disk: SlowDisk, session: aiohttp.ClientSession) -> None:
        self.disk = disk
        self.finder = LoopWaitFinder(disk)
        self.http = CanaryCluster(session, "")
        self.evicts_chunks = False
        """Finding them takes most of the time. Opening a chunk needs the disk anyway."""
        self.nodes: list[Node] = []
        self.jobs: dict[str, list[Job]] = {}  # by name, for each node

    @property
    def leader(self) -> Node:
        return next(node for node in self.nodes if node.service.cluster.is_leader)

    @property
    def followers(self) -> list[Node]:
        return [node for node in self.nodes if node is not self.leader]

    async def register_job(self, _period_s: float, work: Job, name: str) -> None:
        self.jobs.setdefault(name, []).append(work)
        try:
            await asyncio.Event().wait()
        finally:
            self.jobs[name].remove(work)

    async def run_job(self, name: str) -> None:
        for work in list(self.jobs[name]):
            await self.nodes[0].service.context.background.spawn(work(), name)

    async def add_files(self, directory: str, count: int) -> None:
        for first in range(0, count, 20):
            paths = [f"{directory}/{number:04}" for number in range(first, first + 20)]
            files = [CommitFile(path, len(content_of(path)), data=content_of(path), parents=True) for path in paths]
            await self.leader.service.proposer.propose(Transaction([], files))

    async def empty_caches(self) -> None:
        """Empty those of the kernel and of SQLite. Only the resident pages remain."""
        for node in self.nodes:
            await node.service.context.consensus.barrier(timeout_s=60)
            # A real kernel does not evict new pages in the seconds before the next scan.
            override(node.service._loop_reads, _next_scan_s=0)
            # The worst case: the disk was fast until now, so the leader applies small writes on its loop.
            fast = WriteLatency()
            fast.record(0, 0)
            override(node._consensus._deferred, _suspended_until_s=0, _latency=fast)
        await self.run_job("resident tables")
        skipped = [] if self.evicts_chunks else ["chunks"]
        await asyncio.to_thread(self.disk.evict_cache, *skipped)
        for node in self.nodes:
            service = node.service
            await service.context.consensus.run_between_entries(_empty_sqlite_cache)
            await service.list_thread.call(_empty_sqlite_cache)
            await service.context.housekeeping.call(_empty_sqlite_cache)
            _empty_sqlite_cache(service.reader)
            _empty_sqlite_cache(service.bucket_cache._reader)
            service.bucket_cache._states.clear()
            service.reader._db.packs.cached_reads._opened_s.clear()

    @asynccontextmanager
    async def cold(self, label: str) -> AsyncIterator[None]:
        """Empty the caches, and add the loop's waits during the block to ``finder.waits``."""
        await self.empty_caches()
        async with self.finder.watching(label):
            yield


def _empty_sqlite_cache(owner: Reader | StateMachine) -> None:
    owner._db.execute("PRAGMA shrink_memory")
    owner._db.packs.close_files()


def _configure_nodes(directory: Path, count: int, options: dict[str, Any]) -> list[NodeConfig]:
    addresses = (f"127.0.0.1:{port}" for port in free_ports(2 * count))
    members = [
        MemberConfig(id=f"n{i + 1}", peer=next(addresses), url=f"http://{next(addresses)}") for i in range(count)
    ]
    return [
        NodeConfig(
            id=member.id,
            cluster_id="cold",
            data_dir=directory / member.id,
            members=members,
            auth=AUTH,
            times=RaftTimes(**NO_ELECTIONS["times"]),
            reserve_bytes=SMALL_RESERVE_BYTES,
            request_deadline_s=120,
            **options,
        )
        for member in members
    ]


@asynccontextmanager
async def run_cold_cluster(directory: Path, nodes: int = 1, **options: Any) -> AsyncIterator[ColdCluster]:
    async with AsyncExitStack() as stack:
        disk = stack.enter_context(slow_disk(directory / "disk", size_bytes=2 * 1024**3))
        as_root(_disable_readahead, disk)
        cluster = ColdCluster(disk, await stack.enter_async_context(aiohttp.ClientSession()))
        for config in _configure_nodes(disk.path, nodes, options):
            cluster.nodes.append(await stack.enter_async_context(Node(config, run_job=cluster.register_job)))
        await until(lambda: all(node._state.active_format == FORMAT_VERSION for node in cluster.nodes), WAIT_S_MAX)
        cluster.http.url = cluster.leader.url
        await cluster.run_job("backfill")  # a node is not ready before
        yield cluster


def _disable_readahead(disk: SlowDisk) -> None:
    """Otherwise a few reads would load all of a small database."""
    Path("/sys/block", Path(disk.device).name, "queue/read_ahead_kb").write_text("0")
