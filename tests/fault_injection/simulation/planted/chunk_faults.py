"""Planted bugs in chunk storage, for ``catalog``. Each omits a rule of docs/design/storage.md."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from operator import itemgetter
from pathlib import Path

from msgspec.structs import replace

from raftfs.server.chunks import GarbageCollectionReport
from raftfs.server.chunks.garbage_queue import GarbageQueue, QueueContents
from raftfs.server.chunks.store import Data, StagedChunk
from raftfs.server.service.chunk_replication.relay.sender import Leg, RelaySender
from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.context import Buffer
from raftfs.server.service.service import Service
from tests.fault_injection.overrides import OverridingProxy, override
from tests.fault_injection.simulation.environment.chunk_files import SimChunkStore


def is_chunk_path(path: Path) -> bool:
    return path.parts[0] == "chunks"


@contextmanager
def keeping_grace_periods(garbage: GarbageQueue, digests: Iterable[bytes]) -> Iterator[None]:
    """Let the running grace periods of these chunks continue, although the block ends them."""
    waiting = garbage._waiting_since_s
    kept = {digest: waiting[digest] for digest in digests if digest in waiting}
    try:
        yield
    finally:
        if kept:
            garbage._waiting_since_s = dict(sorted((garbage._waiting_since_s | kept).items(), key=itemgetter(1)))


class KeepsGarbageMarkOnPut(SimChunkStore):
    """Planted bug: storing a chunk again does not clear the mark that schedules it for garbage collection."""

    def write(self, chunks: Mapping[bytes, Data], *, verified: bool = False) -> list[StagedChunk]:
        with keeping_grace_periods(self.garbage, chunks):
            return super().write(chunks, verified=verified)


class SkipsGracePeriod(SimChunkStore):
    """Planted bug: unreferenced chunks are deleted without a grace period."""

    def collect(
        self, is_referenced: Callable[[bytes], bool], due_s: float, is_spared: Callable[[bytes], bool] = lambda _: False
    ) -> GarbageCollectionReport:
        return super().collect(is_referenced, math.inf, is_spared)


def keep_grace_period_on_release(garbage: GarbageQueue) -> None:
    """Planted bug: a chunk that is referenced and released during its grace period does not get a new one."""
    add = garbage.add

    def add_without_restart(contents: QueueContents) -> None:
        with keeping_grace_periods(garbage, contents.digests):
            add(contents)

    override(garbage, add=add_without_restart)


def collect_from_stale_state(service: Service) -> None:
    """Planted bug: garbage collection skips the read barrier, and so may use a stale state."""

    async def barrier(*, timeout_s: float) -> int:
        return 0

    override(service.collector, _consensus=OverridingProxy(service.collector._consensus, barrier=barrier))


def skip_resending_old_chunks(service: Service) -> None:
    """Planted bug: the leader commits references to chunks that were pushed long ago, without pushing them again."""

    async def never_resend(copies: object, _resend: object) -> object:
        return copies

    override(service.chunk_sender, resend_if_old=never_resend)


def collect_undecided_chunks(service: Service) -> None:
    """Planted bug: the leader does not report the chunks of proposals that may yet be committed."""
    override(service.cluster, undecided_chunks=tuple)


def assume_members_have_all_chunks(service: Service) -> None:
    """Planted bug: during a membership change, the leader assumes that every member has every chunk."""
    members, cluster = service.members, service.members._cluster

    async def query_statuses() -> dict[str, NodeStatus | None]:
        statuses = await cluster.query_statuses()
        return {name: one and replace(one, complete_index=2**62) for name, one in statuses.items()}

    async def find_no_objection(*_: object, **__: object) -> str:
        return ""

    override(members, _cluster=OverridingProxy(cluster, query_statuses=query_statuses))
    override(members, _find_data_objection=find_no_objection)


@contextmanager
def relay_acknowledges_for_others() -> Iterator[None]:
    """Planted bug: once a relay has a chunk, its word counts as the replica of the next member."""
    store = RelaySender.store

    async def trust_relay(sender: RelaySender, leg: Leg, data: Buffer) -> float | None:
        if leg.previous is not None:
            await leg.previous.released.wait()
            if leg.previous.has_arrived:
                leg.has_arrived = True
                return sender._clock.monotonic()
        return await store(sender, leg, data)

    override(RelaySender, store=trust_relay)
    try:
        yield
    finally:
        override(RelaySender, store=store)
