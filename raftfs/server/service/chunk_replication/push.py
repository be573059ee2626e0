"""Puts new chunks on the members that are to have them, and returns when enough of them do.
``chunk_replication/write_quorum.py`` says which members these are."""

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
"""Digest → bytes of a chunk."""


class Copies(msgspec.Struct, frozen=True, eq=False):
    """The copies of new chunks, as ``ChunkPutter.put`` has made them. ``since``: the moment (monotonic) after which
    enough of them were put. ``coming``: further copies on their way, each with its member."""

    since: float
    spread: Spread
    coming: dict[asyncio.Task[None], str]


class _Put(msgspec.Struct, eq=False):
    """Chunks that are being put on the members."""

    chunks: Chunks
    spread: Spread
    retry: Callable[[], bool]  # whether a peer that failed to take them is asked again
    grouped: bool  # more chunks follow, and may become durable together with these
    tasks: dict[asyncio.Task[None], tuple[str, int]] = msgspec.field(default_factory=dict)  # → member, bytes
    news: asyncio.Event = msgspec.field(default_factory=asyncio.Event)  # set when a member has them, or has failed
    refusals: dict[str, str] = msgspec.field(default_factory=dict)  # member → why it has not taken them
    full: set[str] = msgspec.field(default_factory=set)  # members without room; they are not asked again
    answered: bool = False  # a member has them
    settled: bool = False  # enough members hold them, or the write has failed: no peer is asked again

    def awaited(self) -> set[str]:
        """Return the members whose first attempt to take the chunks is still under way."""
        return {member for task, (member, _) in self.tasks.items() if not task.done()} - self.refusals.keys()

    def only(self, digests: Sequence[bytes]) -> Chunks:
        return self.chunks if len(digests) == len(self.chunks) else {digest: self.chunks[digest] for digest in digests}


class ChunkPutter:
    """Puts chunks on the members. ``on_short`` is called with the digest and the length of a chunk that has enough
    copies, but fewer than it should have, when no more are on their way."""

    def __init__(self, context: Context, groups: GroupCommit, fitness: Fitness, counters: Counters) -> None:
        self._me, self._consensus, self._groups = context.config.id, context.consensus, groups
        self._transport, self._clock, self._reader = context.transport, context.clock, context.reader
        self._background, self._counters = context.background, counters
        self._sending = defaultdict[str, WeightedSemaphore](
            lambda: WeightedSemaphore(limits.PEER_CHUNK_BYTES_IN_FLIGHT_MAX)
        )
        self._surplus_bytes = Counter[str]()  # peer → bytes on their way to it that were not needed for a majority
        # peers of an older release, which do not know ``chunk.add`` → until when they are not asked for it again
        self._ungrouped_until_s: dict[str, float] = {}
        self.fitness = fitness
        self._open_groups: set[str] = set()  # members that may wait for more chunks of their groups
        self._grouped = 0  # chunks that were sent since these groups began
        self.on_short: Callable[[bytes, int], None] = lambda digest, length: None
        self._on_the_way = defaultdict[str, dict[asyncio.Task[None], Chunks]](dict)  # peer → its unfinished copies
        self._transport.handle("chunk.coming", self._on_coming)

    def __repr__(self) -> str:
        return f"<ChunkPutter of {self._me}, {len(self._sending)} peers>"

    async def put(
        self, chunks: Chunks, *, goal: Goal = "enough", retry: Callable[[], bool], timeout_s: float,
        grouped: bool = False,
    ) -> Copies:  # fmt: skip
        """Make chunks durable on enough members. The caller has just computed the digests. Several chunks have to be
        small. ``grouped``: more chunks will follow, so this one may wait to become durable together with them. A peer
        that fails to take them is asked again while ``retry`` returns True.

        Members that were not needed get the chunks too, as far as their budgets allow; backfill does the rest. Raises
        StorageFull if too many disks are full, or, without a table, that of this node; Unavailable if too few members
        took the chunks and nothing has moved towards the others for ``timeout_s``. Both are not applied.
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
        """Return the members that have a chunk, for the command by which the log refers to it; none if the active
        format does not know them there. Left out are copies that may be collected before."""
        if self._reader.applied().version < PLACEMENT_SINCE:
            return []
        members = self._consensus.configuration.ids
        return [member for member in copies.spread.held_by(digest, copies.since) if member in members]

    async def _finish(self, put: _Put) -> None:
        """Send the chunks to members until enough have them."""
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
        """Answer which of these chunks this node is sending to the peer: one byte, 1 or 0, for each digest."""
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
        """Let a copy that was not needed go on in the background if the write succeeded and the member's budget allows
        it; cancel it otherwise."""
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
        """Put a chunk on this member alone. Raises StorageFull, Unavailable."""
        if member == self._me:
            await self._groups.store({digest: data}, verified=True)
        else:
            async with self._sending[member].take(len(data)):
                await self._send(member, {digest: data})

    async def _send(self, peer: str, chunks: Chunks, *, grouped: bool = False) -> None:
        """Put the chunks on a peer; returns when they are durable there."""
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
            with suppress(InvalidRequest):  # a peer of an older release takes them one by one
                await self._transport.request(peer, "chunk.puts", packed, timeout_s=limits.CHUNK_PUT_S_MAX)
                return
        puts = (
            self._transport.request(peer, "chunk.put", [digest, data], timeout_s=limits.CHUNK_PUT_S_MAX)
            for digest, data in chunks.items()
        )
        await asyncio.gather(*puts)

    # Groups of chunks that become durable together, if members get only some of the chunks of a body

    def _end_groups(self, put: _Put) -> None:
        """Tell members that no more chunks come for now, after as many as a group has, or at the end of a body. They
        would wait for the others, which go elsewhere."""
        members = {member for member, _ in put.tasks.values()}
        if put.grouped:
            self._open_groups |= members
            self._grouped += 1
            if self._grouped < limits.GROUP_CHUNKS_MAX:
                return
        else:
            self._open_groups -= members  # the chunk itself ends the groups there
        for member in sorted(self._open_groups):
            self._background.spawn(self._end_group(member), f"end of a group on {member}")
        self._open_groups.clear()
        self._grouped = 0

    async def _end_group(self, member: str) -> None:
        if member == self._me:
            self._groups.end()
            return
        with suppress(RaftfsError):  # then the group ends by itself
            async with self._sending[member].take(0):  # behind the chunks that wait to be sent
                await self._transport.request(member, "chunk.end", b"", timeout_s=limits.CHUNK_PUT_S_MAX)
