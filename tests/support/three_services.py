"""A cluster of services, three by default, on the in-memory fakes of consensus, network and clock."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from raftfs.common.disk.space import Space
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import MemberConfig, NodeConfig
from raftfs.server.chunks import ChunkStore
from raftfs.server.chunks.store import Data
from raftfs.server.service import ReadOptions, Service, WriteOptions
from raftfs.server.service.cluster.membership import initial_configuration
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import Code, CommitFile, Result, Stat
from tests.fault_injection.in_memory.fakes import (
    FakeConsensus,
    FakeLog,
    FakeNetwork,
    FakeTransport,
    FakeVolume,
    ManualClock,
)
from tests.support.empty_state import create_state_if_missing

GRACE_S = 100.0
STALE = ReadOptions(consistency="stale")
PUTS = ("chunk.put", "chunk.add")
LINEAR = ReadOptions()


class RecordingStore(ChunkStore):
    """A chunk store that records the digests of writes and reads, in order."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.written: list[bytes] = []
        self.read: list[bytes] = []
        super().__init__(*args, **kwargs)

    def put(self, digest: bytes, data: Data, *, verified: bool = False) -> bool:
        self.written.append(digest)
        return super().put(digest, data, verified=verified)

    def get(self, digest: bytes) -> bytes:
        self.read.append(digest)
        return super().get(digest)


class FakeCluster:
    """Services named n1 (the leader), n2, n3 and so on."""

    def __init__(
        self,
        folder: Path,
        count: int = 3,
        *,
        version: int = FORMAT_VERSION,
        store: type[ChunkStore] = ChunkStore,
        verify_reads: bool = True,
        consensus: type[FakeConsensus] = FakeConsensus,
        **settings: Any,
    ) -> None:
        self.folder = folder
        self._verify_reads = verify_reads
        self._consensus = consensus
        self.names = [f"n{n}" for n in range(1, count + 1)]
        members = [
            MemberConfig(id=name, peer=f"127.0.0.1:{7410 + n}", url=f"http://127.0.0.1:{7400 + n}")
            for n, name in enumerate(self.names, 1)
        ]
        self.clock = ManualClock()
        self.network = FakeNetwork(self.names)
        for name in self.names:
            create_state_if_missing(folder / name / "state.db", version)
        self.machines = {
            name: StateMachine(folder / name / "state.db", version=version, verify_reads=verify_reads)
            for name in self.names
        }
        self.log = FakeLog(self.network, self.machines, "n1", initial_configuration(members))
        self.volumes = {name: FakeVolume() for name in self.names}
        self.spaces = {name: Space(folder / name, volume=self.volumes[name]) for name in self.names}
        self.stores = {
            name: store(folder / name / "chunks", clock=self.clock.monotonic, space=self.spaces[name])
            for name in self.names
        }
        self.settings = {"members": members, "chunk_grace_s": GRACE_S, "request_deadline_s": 30.0, **settings}
        self.services = {name: self._create_service(name) for name in self.names}

    def _create_service(self, name: str) -> Service:
        data_dir = self.folder / name
        return Service(
            config=NodeConfig(id=name, cluster_id="c", data_dir=data_dir, **self.settings),
            consensus=self._consensus(self.log, name, self.clock),
            transport=FakeTransport(self.network, name),
            chunks=self.stores[name],
            open_reader=lambda: Reader(data_dir / "state.db"),
            clock=self.clock,
            space=self.spaces[name],
            verify_pages=(lambda first, count: 0) if self._verify_reads else self.machines[name].integrity.verify_pages,
            hashes=lambda: self.machines[name].recent_state_hashes,
        )

    async def restart(self, name: str) -> Service:
        """Restart a service, keeping its state."""
        await self.services[name].stop()
        self.services[name] = self._create_service(name)
        return self.services[name]

    @property
    def leader(self) -> Service:
        assert self.log.leader is not None
        return self.services[self.log.leader]

    async def close(self) -> None:
        for service in self.services.values():
            await service.stop()
        for machine in self.machines.values():
            machine.close()

    async def put(
        self,
        path: str,
        body: bytes | AsyncIterator[bytes],
        *,
        size: int | None = None,
        write: WriteOptions | None = None,
        **options: Any,
    ) -> tuple[Stat, bool]:
        """Return the file's Stat, and whether the file was created."""
        done = await self.commit(path, body, size=size, write=write, **options)
        assert done.stat is not None
        return done.stat, done.code is Code.CREATED

    async def commit(
        self,
        path: str,
        body: bytes | AsyncIterator[bytes],
        *,
        size: int | None = None,
        write: WriteOptions | None = None,
        **options: Any,
    ) -> Result:
        if isinstance(body, bytes):
            size = len(body)
            body = pieces(body)
        how = {name: options.pop(name) for name in ("sha256", "name") if name in options}
        bytes_in = UploadBody(body, size, start=options.pop("offset", 0))
        return await self.leader.uploads.put(CommitFile(path, 0, **options), bytes_in, write or WriteOptions(), **how)

    async def read(self, name: str, path: str, read: ReadOptions = LINEAR) -> bytes:
        opened = await self.services[name].files.open(path, read)
        return b"".join([piece async for piece in opened.read(0, opened.stat.size)])

    def chunk_file(self, name: str, digest: bytes) -> Path:
        return self.folder / name / "chunks" / digest.hex()[:2] / digest.hex()

    def digests(self, name: str) -> set[bytes]:
        return set(self.stores[name].digests())

    async def collect_garbage(self) -> None:
        """Let every node find its unreferenced chunks, and collect them after the grace period."""
        for seconds in (0, GRACE_S + 1):
            self.clock.advance(seconds)
            for service in self.services.values():
                await service.collector.run_round()

    @asynccontextmanager
    async def member_down(self, name: str) -> AsyncIterator[None]:
        """Disconnect a member during the block, and reconnect it once no chunk transfer to it is pending. A transfer
        that the write quorum did not need is retried once in the background, and would otherwise still reach the
        member."""
        self.network.down.add(name)
        yield
        await until(lambda: not any(task.get_name().endswith(f" to {name}") for task in asyncio.all_tasks()))
        self.network.down.discard(name)

    def missing_chunks(self, name: str) -> int | None:
        """Return the number of chunks that a member reports as missing."""
        shortfall = self.services[name].backfill.shortfall
        return None if shortfall is None else shortfall.missing.chunks

    async def backfill(self, name: str) -> None:
        """Run two backfill rounds: the first detects missing chunks, and the second fetches them."""
        for _ in range(2):
            await self.services[name].backfill.run_round()


@asynccontextmanager
async def fake_cluster(folder: Path, count: int = 3, **settings: Any) -> AsyncIterator[FakeCluster]:
    cluster = FakeCluster(folder, count, **settings)
    try:
        yield cluster
    finally:
        await cluster.close()


async def pieces(data: bytes, size: int = 100_000) -> AsyncIterator[bytes]:
    """Yield a body in pieces, as a socket would."""
    for at in range(0, len(data), size):
        yield data[at : at + size]


async def until(condition: Callable[[], bool]) -> None:
    """Wait for a condition that is certain to become true. Only the test's timeout limits the wait."""
    while not condition():  # noqa: ASYNC110 - the conditions are of many kinds, most without an event
        await asyncio.sleep(0.005)


def only(values: Iterable[bytes]) -> bytes:
    (value,) = values
    return value


def block_puts(three: FakeCluster, *peers: str) -> None:
    """Make these peers hang on requests to store chunks."""
    for peer in peers:
        for kind in PUTS:
            three.network.block(peer, kind)


def unblock_puts(three: FakeCluster, *peers: str) -> None:
    for peer in peers:
        for kind in PUTS:
            three.network.unblock(peer, kind)
