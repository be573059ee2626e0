"""Pushing new chunks to members until a write quorum has them. ``write_quorum`` chooses the members."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import msgspec

from raftfs import limits
from raftfs.disk.space import WAY_OUT
from raftfs.errors import InvalidRequest, RaftfsError, StorageFull, Unavailable
from raftfs.net.stall_timeout import stall_timeout
from raftfs.server.service.chunk_replication.counters import Counters
from raftfs.server.service.chunk_replication.group_commit import GroupCommit
from raftfs.server.service.chunk_replication.peer_health import Fitness
from raftfs.server.service.chunk_replication.peer_requests import read_digests
from raftfs.server.service.chunk_replication.write_quorum import Goal, Spread
from raftfs.server.service.context import Context
from raftfs.server.service.workers import WeightedSemaphore
from raftfs.server.state.chunks.placement import PLACEMENT_SINCE

Chunks = Mapping[bytes, bytes | memoryview]


class Copies(msgspec.Struct, frozen=True, eq=False):
    """The outcome of ``ChunkPusher.put``. ``since``: the monotonic time after which a write quorum of the replicas was
    sent. ``coming``: the transfers still in flight, each with its target member."""

    since: float
    spread: Spread
    coming: dict[asyncio.Task[None], str]


class _Put(msgspec.Struct, eq=False):
    """The state of one call to ``ChunkPusher.put``."""

    chunks: Chunks
    spread: Spread
    retry: Callable[[], bool]  # whether to retry a peer after a failure
    grouped: bool  # more chunks follow and may share an fsync with these
    tasks: dict[asyncio.Task[None], tuple[str, int]] = msgspec.field(default_factory=dict)  # → member, bytes
    news: asyncio.Event = msgspec.field(default_factory=asyncio.Event)  # set when a member succeeds or fails
    refusals: dict[str, str] = msgspec.field(default_factory=dict)  # member → error detail
    full: set[str] = msgspec.field(default_factory=set)  # members out of disk space, which are not retried
    answered: bool = False  # at least one member has stored the chunks
    settled: bool = False  # the write has reached its quorum or failed, so no peer is retried

    def awaited(self) -> set[str]:
        """Return the members whose first attempt is still in flight."""
        return {member for task, (member, _) in self.tasks.items() if not task.done()} - self.refusals.keys()

    def only(self, digests: Sequence[bytes]) -> Chunks:
        return self.chunks if len(digests) == len(self.chunks) else {digest: self.chunks[digest] for digest in digests}


class ChunkPutter:
    """Pushes chunks to members. Calls ``on_under_replicated(digest, length)`` for a chunk that reached its write quorum
    but is still below the replication factor when all of its transfers have ended."""

    def __init__(self, context: Context, groups: GroupCommit, fitness: Fitness, counters: Counters) -> None:
        self._me, self._consensus, self._groups = context.config.id, context.consensus, groups
        self._transport, self._clock, self._reader = context.transport, context.clock, context.reader
        self._background, self._counters = context.background, counters
        self._sending = defaultdict[str, WeightedSemaphore](
            lambda: WeightedSemaphore(limits.PEER_CHUNK_BYTES_IN_FLIGHT_MAX)
        )
        self._surplus_bytes = Counter[str]()  # peer → bytes in flight that the write quorum did not need
        # Peer of an older release without ``chunk.add`` → time until which that request is not tried again.
        self._ungrouped_until_s: dict[str, float] = {}
        self.fitness = fitness
        self._open_groups: set[str] = set()  # their fsync groups may be waiting for more chunks
        self._grouped = 0  # chunks sent since those groups opened
        self.on_short: Callable[[bytes, int], None] = lambda digest, length: None
        self._on_the_way = defaultdict[str, dict[asyncio.Task[None], Chunks]](dict)  # keyed by peer
        self._transport.handle("chunk.coming", self._on_coming)

    def __repr__(self) -> str:
        return f"<ChunkPutter of {self._me}, {len(self._sending)} peers>"

    async def put(
        self, chunks: Chunks, *, goal: Goal = "enough", retry: Callable[[], bool], timeout_s: float,
        grouped: bool = False,
    ) -> Copies:  # fmt: skip
        """Make chunks durable on a write quorum. The caller must have just computed the digests, and a batch must
        consist of small chunks. With ``grouped``, more chunks will follow and may share the fsync. A peer that fails is
        retried while ``retry`` returns True.

        Members beyond the quorum get the chunks too, up to a limit of bytes in flight; backfill does the rest. Raise
        StorageFull if too many disks are full (without a placement table, also if only the local one is). Raise
        Unavailable if the quorum is not reached and no bytes have moved for ``timeout_s``. Both mean "not applied".
        """
        spread = Spread(self._reader.placement(), self._consensus.configuration, self._me, chunks, goal)
        put = _Put(chunks, spread, retry, grouped)
        try:
            with self.fitness.links.waiting_for(put.awaited) as moved_s:
                async with stall_timeout(timeout_s, moved_s):
                    await self._finish(put)
        except TimeoutError:
            raise self._error(put) from None
        finally:
            put.settled = True
            enough = spread.is_enough()
            for task, (member, size) in put.tasks.items():
                if not task.done():
                    self._continue_or_cancel(enough, len(chunks), member, size, task)
        if not spread.choosy or not spread.short():
            return Copies(spread.since(), spread, {})
        coming = {task: member for task, (member, _) in put.tasks.items() if not task.done() and not task.cancelling()}
        self._background.spawn(self._note_short(put, [*coming]), "copies that are still to come")
        return Copies(spread.since(), spread, coming)

    def held_by(self, copies: Copies, digest: bytes) -> list[str]:
        """Return the members to name in the command that references a chunk; empty if the active data format has no
        such field. Omit replicas so old that they may be garbage-collected before the command is applied."""
        if self._reader.applied().version < PLACEMENT_SINCE:
            return []
        members = self._consensus.configuration.ids
        return [member for member in copies.spread.held_by(digest, copies.since) if member in members]

    async def _finish(self, put: _Put) -> None:
        spread, loop, begun_s = put.spread, asyncio.get_running_loop(), 0.0
        while True:
            unfit = self.fitness.unfit() | put.refusals.keys() if spread.choosy else ()
            for member, digests in spread.next(unfit).items():
                self._start(put, member, put.only(digests))
            if not begun_s:
                begun_s = loop.time()
                if spread.divided:
                    self._end_groups(put)
            elif spread.choosy and not put.answered and spread.is_begun():
                put.answered = True
                self.fitness.note_first(loop.time() - begun_s)
            if spread.is_enough():
                return
            coming = set[str]()
            for task, (member, _) in put.tasks.items():
                if not task.done():
                    coming.add(member)
                elif not task.cancelled():
                    task.result()
            if not spread.can_be_enough(coming):
                raise self._error(put)
            put.news.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(self.fitness.silence_s if spread.choosy else None):
                    await put.news.wait()

    def _start(self, put: _Put, member: str, chunks: Chunks) -> None:
        work = self._put_locally(put, chunks) if member == self._me else self._put_on_peer(put, member, chunks)
        task = self._background.spawn(work, f"{len(chunks)} chunks to {member}")
        put.tasks[task] = member, sum(map(len, chunks.values()))
        task.add_done_callback(lambda _: put.news.set())
        self._on_the_way[member][task] = chunks
        task.add_done_callback(self._on_the_way[member].pop)

    async def _on_coming(self, peer: str, payload: memoryview) -> bytes:
        """Respond with one byte for each digest: 1 if this node is sending the chunk to the peer, otherwise 0."""
        coming = {digest for chunks in self._on_the_way[peer].values() for digest in chunks}
        return bytes(digest in coming for digest in read_digests(payload, limits.BACKFILL_FETCH_CHUNKS))

    def _error(self, put: _Put) -> RaftfsError:
        if not put.spread.fits(put.full):
            full = ", ".join(sorted(put.full))
            return StorageFull(f"too many members are out of disk space: {full}. {WAY_OUT}", outcome="not_applied")
        reasons = [f"{member}: {reason}" for member, reason in put.refusals.items()]
        reasons += [f"{member}: no response yet" for member in sorted(put.awaited())]
        return Unavailable(f"{put.spread.describe()} ({'; '.join(reasons)})", outcome="not_applied", retry_after_s=1.0)

    def _continue_or_cancel(self, enough: bool, count: int, member: str, size: int, task: asyncio.Task[None]) -> None:
        """Let a transfer continue in the background if the write succeeded and the member's byte limit allows it."""
        if not enough or self._surplus_bytes[member] + size > self.fitness.links.trailing_bytes_max(member):
            if enough:
                self._counters.skipped += count
            task.cancel()
            return
        self._surplus_bytes[member] += size
        task.add_done_callback(lambda _: self._surplus_bytes.subtract({member: size}))

    async def _note_short(self, put: _Put, coming: Sequence[asyncio.Task[None]]) -> None:
        if coming:
            await asyncio.wait(coming)
        for digest in put.spread.short():
            self.on_short(digest, len(put.chunks[digest]))

    async def _put_locally(self, put: _Put, chunks: Chunks) -> None:
        began = self._clock.monotonic()
        try:
            with self.fitness.asked(self._me):
                await self._groups.store(chunks, verified=True, grouped=put.grouped)
        except StorageFull as error:
            if not put.spread.choosy:
                error.outcome = "not_applied"
                raise
            put.refusals[self._me] = error.detail
            put.full.add(self._me)
            return
        put.spread.note(self._me, chunks, began)

    async def _put_on_peer(self, put: _Put, peer: str, chunks: Chunks) -> None:
        pause = limits.CHUNK_RETRY_S_MIN
        while True:
            try:
                async with self._sending[peer].take(sum(map(len, chunks.values()))):
                    began = self._clock.monotonic()
                    await self._send(peer, chunks, grouped=put.grouped)
                put.spread.note(peer, chunks, began)
                put.refusals.pop(peer, None)
                self._counters.sent += len(chunks)
                return
            except RaftfsError as error:
                put.refusals[peer] = error.detail
                if isinstance(error, StorageFull):
                    put.full.add(peer)
                    self.fitness.note_full(peer)
                if put.settled or peer in put.full or not put.retry():
                    return
                put.news.set()
            await asyncio.sleep(pause)
            pause = min(2 * pause, limits.CHUNK_RETRY_S_MAX)

    async def put_one(self, member: str, digest: bytes, data: bytes) -> None:
        """Store a chunk on a single member, or raise StorageFull or Unavailable."""
        if member == self._me:
            await self._groups.store({digest: data}, verified=True)
        else:
            async with self._sending[member].take(len(data)):
                await self._send(member, {digest: data})

    async def _send(self, peer: str, chunks: Chunks, *, grouped: bool = False) -> None:
        """Send the chunks to a peer, and wait until they are durable there."""
        with self.fitness.asked(peer):
            await self._request(peer, chunks, grouped)

    async def _request(self, peer: str, chunks: Chunks, grouped: bool) -> None:
        if grouped and self._ungrouped_until_s.get(peer, 0.0) < self._clock.monotonic():
            ((digest, data),) = chunks.items()
            with suppress(InvalidRequest):
                await self._transport.request(peer, "chunk.add", [digest, data], timeout_s=limits.CHUNK_PUT_S_MAX)
                return
            self._ungrouped_until_s[peer] = self._clock.monotonic() + limits.CHUNK_GROUPS_PAUSE_S
        if len(chunks) > 1:
            packed = msgspec.msgpack.encode(chunks)
            with suppress(InvalidRequest):  # a peer of an older release accepts only single chunks
                await self._transport.request(peer, "chunk.puts", packed, timeout_s=limits.CHUNK_PUT_S_MAX)
                return
        puts = (
            self._transport.request(peer, "chunk.put", [digest, data], timeout_s=limits.CHUNK_PUT_S_MAX)
            for digest, data in chunks.items()
        )
        await asyncio.gather(*puts)

    # --- fsync groups, when each member gets only some chunks of a body ------------------------------------------

    def _end_groups(self, put: _Put) -> None:
        """Close the members' fsync groups after GROUP_CHUNKS_MAX chunks or at the end of a body. The groups would
        otherwise wait for chunks that go to other members."""
        members = {member for member, _ in put.tasks.values()}
        if put.grouped:
            self._open_groups |= members
            self._grouped += 1
            if self._grouped < limits.GROUP_CHUNKS_MAX:
                return
        else:
            self._open_groups -= members  # an ungrouped chunk closes the group on its recipients
        for member in sorted(self._open_groups):
            self._background.spawn(self._end_group(member), f"end of a group on {member}")
        self._open_groups.clear()
        self._grouped = 0

    async def _end_group(self, member: str) -> None:
        if member == self._me:
            self._groups.end()
            return
        with suppress(RaftfsError):  # the group then closes on its timeout
            async with self._sending[member].take(0):  # queue after the chunks waiting to be sent
                await self._transport.request(member, "chunk.end", b"", timeout_s=limits.CHUNK_PUT_S_MAX)
