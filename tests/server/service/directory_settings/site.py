"""A cluster whose directories have settings of every kind, and a log that takes its time to commit."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from raftfs.common.buckets import BucketConfiguration
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.caller import Caller
from raftfs.server.service.context import Clock
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.object_lock_records import DefaultRetention
from raftfs.server.state.reads.access import read_tokens
from tests.fault_injection.in_memory.fakes import FakeConsensus, FakeLog
from tests.support.three_services import FakeCluster, fake_cluster

APP = "reader,put,delete"
UNLIMITED = c.HistoryPolicy()
NO_VERSIONS = c.HistoryPolicy(versions=0)
POLICIES = {
    "/bucket/scratch": NO_VERSIONS,
    "/bucket/work/logs": c.HistoryPolicy(versions=2),
    "/plain/prod": UNLIMITED,
    "/plain/staging": NO_VERSIONS,
    "/plain/team/books": UNLIMITED,
}
QUOTA = "/plain/home/ann"


class PipelinedConsensus(FakeConsensus):
    """Commits proposals in order, but only after other tasks have run, and not before ``resumed`` is set. As in Raft, a
    proposal is committed even if its task has been cancelled."""

    def __init__(self, log: FakeLog, me: str, clock: Clock) -> None:
        super().__init__(log, me, clock)
        self.resumed = asyncio.Event()
        self.resumed.set()
        self.in_flight = deque[asyncio.Task[c.Result]]()

    async def propose(self, command: bytes, *, timeout_s: float, weight: int = 0, is_urgent: bool = False) -> c.Result:
        earlier = self.in_flight[-1] if self.in_flight else None
        self.in_flight.append(asyncio.create_task(self._commit(command, earlier)))
        return await asyncio.shield(self.in_flight[-1])

    async def _commit(self, command: bytes, earlier: asyncio.Task[c.Result] | None) -> c.Result:
        if earlier is not None:
            await earlier
        await self.resumed.wait()
        self.in_flight.popleft()
        return self._log.append(self._me, command)


class Site:
    """/bucket has versioning, /locked has object lock, and /plain has neither. See also POLICIES and QUOTA."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self._written = 0

    @property
    def reader(self) -> Reader:
        return self.cluster.leader.reader

    @property
    def consensus(self) -> PipelinedConsensus:
        consensus = self.cluster.leader.context.consensus
        assert isinstance(consensus, PipelinedConsensus)
        return consensus

    async def populate(self) -> None:
        directories = ("/bucket/reports", "/locked/a", QUOTA, *POLICIES)
        await self.run(None, *(c.MakeDirectory(path, parents=True) for path in directories))
        await self.run(None, c.ConfigureBucket("/bucket", ["versioning"], BucketConfiguration(versioning="Enabled")))
        await self.run(None, c.ConfigureObjectLock("/locked", DefaultRetention("compliance", years=1)))
        await self.run(None, c.SetQuota(QUOTA, files=100))
        for path, policy in POLICIES.items():
            await self.run(None, c.SetHistoryPolicy(path, policy))
        await self.run(None, *(self.write(f"{path}/f") for path in directories))
        await self.run(None, self.write("/bucket/reports/f"), self.write("/plain/prod/f"))

    def write(self, path: str) -> c.CommitFile:
        """Return a command that writes data of a size that no other version has."""
        self._written += 1
        return c.CommitFile(path, self._written, bytes(self._written), parents=True)

    async def caller(self, role: str, prefix: str = "/") -> Caller:
        name = f"token-{len(self.reader.run_query(read_tokens))}"
        await self.run(None, c.TokenCreate(name, [c.Grant(role, prefix)], hash_chunk(name.encode())))
        return await self.cluster.leader.access.authenticate(digest=hash_chunk(name.encode()), timeout_s=30)

    async def run(self, caller: Caller | None, *operations: c.Command, key: str | None = None) -> c.Result:
        """Propose one command, or several as a transaction. None stands for a cluster without access control."""
        leader = self.cluster.leader
        command = operations[0] if len(operations) == 1 else c.Transaction([], list(operations))
        if caller is None:
            return await leader.proposer.write(command, WriteOptions(key=key))
        with leader.access.acting_as(caller):
            return await leader.proposer.write(command, WriteOptions(key=key))


@asynccontextmanager
async def populated_site(folder: Path, nodes: int = 1) -> AsyncIterator[Site]:
    folder.mkdir(exist_ok=True)
    async with fake_cluster(folder, nodes, consensus=PipelinedConsensus) as cluster:
        site = Site(cluster)
        await site.populate()
        yield site
