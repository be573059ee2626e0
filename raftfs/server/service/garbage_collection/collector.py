"""Periodic work of a node: it deletes unreferenced chunks, expired uploads and old history."""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.errors import InvalidRequest, Pruned, RaftfsError, Unavailable
from raftfs.server.chunks import ChunkStore, CollectReport
from raftfs.server.service.cluster.disk_capacity import DiskCapacity
from raftfs.server.service.cluster.status import Cluster, NodeStatus
from raftfs.server.service.context import Context
from raftfs.server.service.proposals import Proposer
from raftfs.server.state import Reader
from raftfs.server.state.commands import Prune, SnapshotCreate, SnapshotDelete, UploadExpire
from raftfs.server.state.files.snapshots import HELD, HOLDS_SINCE

_log = logging.getLogger(__name__)

_HOLDS_FRESH_S: Final = 1.0  # during a long run of pruning, the members are asked for their holds this often


async def periodically(period_s: float, work: Callable[[], Awaitable[object]], name: str) -> None:
    """Call ``work`` once in each period, for ever; at once if the last call took longer than that. An error is logged,
    and the next round tries again."""
    loop = asyncio.get_running_loop()
    while True:
        due_s = loop.time() + period_s
        try:
            await work()
        except RaftfsError as error:
            _log.info("%s: %s", name, error.detail)
        except Exception:
            _log.exception("background task '%s' failed and will be retried", name)
        await asyncio.sleep(due_s - loop.time())


class GarbageCollector:
    """Deletes chunks that were unreferenced for a grace period, in which members that lag may still ask for them. Each
    round begins with a barrier, as a command that this node has not applied yet may refer to a chunk that it has
    acknowledged. The longest grace period that a member has in its configuration counts for all: the leader relies on
    its own, and expects the others to keep the chunks of a write until the log refers to them."""

    def __init__(self, context: Context, store: ChunkStore, cluster: Cluster) -> None:
        self._store, self._reader, self._consensus = store, context.housekeeping, context.consensus
        self._cluster, self._timeout_s = cluster, context.config.request_deadline_s
        self.collected_index = 0
        """The chunks that were unreferenced at this seal of forgotten versions (see ``erasure``) are deleted."""
        self._seals: deque[tuple[int, float]] = deque()  # later seals, each with the end of the first round after it

    async def round(self) -> CollectReport:
        """Run one collection. Raises Unavailable or DeadlineExceeded if the state here cannot be made current, or is
        damaged, or if the leader does not answer."""
        began_s = self._store.clock()
        await self._consensus.barrier(timeout_s=self._timeout_s)
        answers = await self._cluster.ask_all()
        if answers.get(self._consensus.leader_id or "") is None:
            raise Unavailable(
                "cannot delete unreferenced chunks: the leader did not report its grace period (chunk_grace_s)"
            )
        due_s = began_s - max(answer.chunk_grace_s for answer in answers.values() if answer is not None)
        if self._consensus.rejoining is not None:
            raise Unavailable(
                f"this member cannot determine which chunks are still referenced: {self._consensus.rejoining}"
            )
        return await self._reader.call(lambda reader: self._collect(reader, due_s))

    def _collect(self, reader: Reader, due_s: float) -> CollectReport:
        store, seals, sealed = self._store, self._seals, reader.erasure_indexes().sealed
        report = store.collect(lambda first: reader.chunks_under(first).keys(), reader.is_referenced, due_s)
        if sealed > (seals[-1][0] if seals else self.collected_index) and store.has_noted_all:
            seals.append((sealed, store.clock()))
        oldest_s = store.unreferenced_since_s() if seals else math.inf
        while seals and seals[0][1] < oldest_s:
            self.collected_index = seals.popleft()[0]
        return report


class HoldKeeper:
    """Turns the holds of all members (``revision_holds``) into snapshots, and deletes those that no member needs. Only
    the leader prunes, and it does this first, so a read that ends before the next pruning costs no write."""

    def __init__(self, context: Context, proposer: Proposer, cluster: Cluster) -> None:
        self._reader, self._clock, self._space = context.reader, context.clock, context.space
        self._consensus, self._proposer, self._cluster = context.consensus, proposer, cluster
        self._silent_since_s: dict[tuple[int, str], float] = {}  # by term and member

    async def update(self, *, will_prune: bool) -> None:
        """Raises the errors of proposals."""
        present = self._reader.held_snapshots()
        if not (present or will_prune) or self._reader.applied().version < HOLDS_SINCE:
            return
        answers = await self._cluster.ask_all()
        now_s = self._clock.monotonic()
        silent = [(self._consensus.term, member) for member, answer in answers.items() if answer is None]
        known = self._silent_since_s if present else {}  # without snapshots, there may have been no rounds for long
        self._silent_since_s = {key: known.get(key, now_s) for key in silent}
        wanted = {f"{HELD}{one}": one for answer in answers.values() if answer for one in answer.held_revisions}
        if self._is_cluster_full(answers):  # no reader may keep it from freeing space
            wanted = {}
        elif any(now_s - since_s < limits.HOLD_GRACE_S for since_s in self._silent_since_s.values()):
            present &= wanted.keys()  # the others may be those of a silent member
        for name in sorted(wanted.keys() - present) if will_prune else ():
            with suppress(Pruned, InvalidRequest):  # it is too late for that read; the others still count
                await self._proposer.propose(SnapshotCreate(name, wanted[name], None))
        for name in sorted(present - wanted.keys()):
            await self._proposer.propose(SnapshotDelete(name))

    def _is_cluster_full(self, answers: Mapping[str, NodeStatus | None]) -> bool:
        """Return True if this leader's disk is full, or so many others that large files are rejected."""
        voters = self._consensus.configuration.voters
        full = [answer.full for name, answer in answers.items() if answer is not None and name in voters]
        needed = max(len(voters) // 2 + 1, self._reader.placement().copies_min)
        return self._space.full or (any(full) and full.count(False) < needed)


class Expiry:
    """Ends uploads and history that are past their time. Works on the leader, and only while the cluster's time is
    reliable."""

    def __init__(self, context: Context, proposer: Proposer, cluster: Cluster) -> None:
        self._proposer, self._reader, self._cluster = proposer, context.reader, cluster
        self._consensus, self._clock, self._clocks = context.consensus, context.clock, context.consensus.clocks
        self._holds = HoldKeeper(context, proposer, cluster)
        self._pruning = asyncio.Lock()

    @property
    def _may_end(self) -> bool:
        return self._consensus.is_leader and self._clocks.is_proved and not self._cluster.time_ahead_ms

    async def end_uploads(self) -> None:
        """End the uploads that have expired."""
        if self._may_end and self._reader.has_expired_uploads(self._clocks.time_ms()):
            await self._proposer.propose(UploadExpire())

    async def prune_history(self) -> None:
        """Delete the history that the settings do not keep: all that is due now, in bounded steps with pauses, in which
        other requests go on."""
        async with self._pruning:
            await self._prune()

    async def prune_early(self, capacity: DiskCapacity) -> None:
        """Prune history without waiting for the next period if a member's disk is full."""
        if self._consensus.is_leader and capacity.has_full_member:
            await self.prune_history()

    async def _prune(self) -> None:
        holds_until_s = -math.inf
        if self._may_end and not self._reader.prune_is_due(self._clocks.time_ms()):
            await self._holds.update(will_prune=False)
        while self._may_end and self._reader.prune_is_due(self._clocks.time_ms()):
            if self._clock.monotonic() >= holds_until_s:
                await self._holds.update(will_prune=True)
                holds_until_s = self._clock.monotonic() + _HOLDS_FRESH_S
            began_s = self._clock.monotonic()
            await self._proposer.propose(Prune())
            await asyncio.sleep(limits.PRUNE_REST_TIMES * (self._clock.monotonic() - began_s))
