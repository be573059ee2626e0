"""Repair of small contents whose bytes in a pack are corrupt or missing, while the member continues to serve and vote.

The bytes are fetched from another member and written to a new location. A read that hits corruption waits for the
repair. Failed repairs are retried periodically, and the affected files are logged. Memory is bounded: contents are
repaired in batches, and the packs are rescanned if more contents are corrupt than can be tracked.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import TypeVar

import msgspec

from raftfs import limits
from raftfs.errors import ChunkUnavailable, CorruptData, StorageFull
from raftfs.server.service.context import Context
from raftfs.server.service.garbage_collection.collector import periodically
from raftfs.server.service.lru import remember
from raftfs.server.service.repair.peer_contents import Hashes, PeerContents
from raftfs.server.service.workers import ReaderThread
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.queries.chunk_usage import ChunkUse
from raftfs.server.state.storage.corrupt_contents import restore_contents
from raftfs.server.state.storage.packs import NO_PACK, ContentDamaged
from raftfs.wording import plural

_log = logging.getLogger(__name__)
T = TypeVar("T")


class _Unrepaired(msgspec.Struct):
    detail: str  # pack and offset
    is_tried: bool = False
    is_lost: bool = False  # every other member has reported that its replica is corrupt too
    files: str | None = None  # the files that use the content; None until they are looked up


def describe_uses(uses: Mapping[int, Sequence[ChunkUse]], content: int) -> str:
    """Describe the files and old versions that use a content. ``uses`` is a result of ``Reader.content_uses``."""
    named = [f"{use.path} ({use.kind} of revision {use.revision})" for use in uses.get(content, ())]
    return "; ".join(named[: limits.LOST_FILES_LOGGED_MAX]) or f"content {content}"


def _batches(contents: Sequence[int]) -> Iterator[Sequence[int]]:
    most = limits.REPAIR_RETRY_CONTENTS_MAX
    return (contents[start : start + most] for start in range(0, len(contents), most))


class ContentRepair:
    """Finds and repairs this node's corrupt contents. ``substitutes`` (content → bytes) is shared with the database
    readers, and holds repaired bytes that could not be written to disk."""

    def __init__(
        self, context: Context, thread: ReaderThread, hashes: Callable[[], Hashes], substitutes: dict[int, bytes]
    ) -> None:
        self._consensus, self._space, self._clock = context.consensus, context.space, context.clock
        self._thread, self._housekeeping, self._background = thread, context.housekeeping, context.background
        self._peers, self._substitutes = PeerContents(context, thread, hashes, self.note), substitutes
        self._unrepaired: dict[int, _Unrepaired] = {}
        self._repairs: dict[int, tuple[str, str]] = {}  # content → (description, source member)
        self._running: dict[int, asyncio.Task[set[int]]] = {}  # keyed by the content that a read waits for
        self._slots = asyncio.Semaphore(limits.REPAIRS_AT_ONCE_MAX)
        self._suspect = set[int]()  # packs with corruption, which the next round verifies
        self._has_overflowed = False  # more contents are corrupt than ``_unrepaired`` can hold
        self._retry_at_s = self._rescan_at_s = 0.0
        self.repaired = 0
        self.on_found: Callable[[], None] = lambda: None

    def __repr__(self) -> str:
        return f"<ContentRepair, {len(self._unrepaired)} not repaired>"

    # --- reads ---------------------------------------------------------------------------------------------------

    async def retrying(self, read: Callable[[], Awaitable[T]], what: str, lost: set[int] | None = None) -> T:
        """Return the result of ``read``, repairing any corrupt contents that it hits. ``what`` names the data in
        errors.

        Raise CorruptData if no member has an intact replica, unless ``lost`` is given: such contents are then added to
        it, and ``read`` must skip them. Raise ChunkUnavailable if a member may have a replica but none was received.
        """
        tried = set[int]()
        while True:
            try:
                return await read()
            except ContentDamaged as found:
                damage = found
            if damage.content in tried:
                raise ChunkUnavailable(
                    f"{what} cannot be read on this member: {damage.detail}, and no other member has sent an intact "
                    "replica yet. Start the members that are down, or read from another member",
                    outcome="not_applied",
                    retry_after_s=1.0,
                )
            tried.add(damage.content)
            nowhere = await asyncio.shield(self._start(damage.content))
            if lost is not None:
                lost |= nowhere
            elif damage.content in nowhere:
                raise CorruptData(
                    f"{what} is corrupt, and no member has an intact replica ({damage.detail}). Restore it from a "
                    "backup, overwrite it or delete it",
                    outcome="not_applied",
                )

    def _start(self, content: int) -> asyncio.Task[set[int]]:
        if (task := self._running.get(content)) is None:
            task = self._running[content] = self._background.spawn(self._repair_from(content), "content repair")
            task.add_done_callback(lambda _: self._running.pop(content))
        return task

    async def _repair_from(self, content: int) -> set[int]:
        """Repair a content and the corrupt contents after it, because corruption rarely stops at a record boundary."""
        async with self._slots:
            if content in self._unrepaired and self._unrepaired[content].is_lost:
                return await self._repair(await self._check([content]))
            _, _, damages = await self._thread.call(partial(Reader.verify_contents, after=content - 1))
            return await self._repair(damages)

    # --- background work -----------------------------------------------------------------------------------------

    def note(self, damage: ContentDamaged) -> None:
        """Queue a corrupt content for the next round."""
        if damage.content in self._unrepaired:
            return
        if len(self._unrepaired) >= limits.UNREPAIRED_CONTENTS_MAX:
            self._has_overflowed = True
            return
        self._unrepaired[damage.content] = _Unrepaired(damage.detail)
        self._suspect.add(damage.pack)
        self.on_found()

    async def run(self) -> None:
        """Repair the contents that were missing at startup, then call ``run_round`` periodically."""
        self._suspect.update([NO_PACK, *await self._thread.call(Reader.incomplete_packs)])
        while self._consensus.leader_id is None:  # noqa: ASYNC110 - no member is connected yet
            await asyncio.sleep(limits.REPAIR_ROUND_S)
        await periodically(limits.REPAIR_ROUND_S, self.round, "content repair")

    async def round(self) -> None:
        """Repair the contents that the state machine or a peer request found corrupt, and verify the rest of their
        packs. Periodically retry the repairs that failed."""
        for damage in await self._consensus.between_entries(StateMachine.take_damaged_contents):
            self.note(damage)
        for batch in _batches([content for content, one in self._unrepaired.items() if not one.is_tried]):
            await self._repair(await self._check(batch))
        now_s, repaired = self._clock.monotonic(), self.repaired
        if now_s >= self._retry_at_s:
            self._retry_at_s = now_s + limits.REPAIR_RETRY_S
            await self._retry()
        if self._has_overflowed and (self.repaired > repaired or not self._unrepaired or now_s >= self._rescan_at_s):
            self._has_overflowed, self._rescan_at_s = False, now_s + limits.REPAIR_RESCAN_S
            await self.scan()
        elif packs := self._suspect.copy():
            await self.scan(packs)
            self._suspect -= packs
        await self._name_files()

    async def scan(self, packs: Collection[int] | None = None) -> None:
        """Verify and repair the contents of these packs, or of all packs if ``packs`` is None."""
        after: int | None = 0
        while after is not None:
            after, _ = await self.verify(after, packs)

    async def verify(self, after: int, packs: Collection[int] | None = None) -> tuple[int | None, int]:
        """Verify and repair one batch of contents. Return the last content id (None at the end) and the bytes read."""
        last, size, damages = await self._housekeeping.call(partial(Reader.verify_contents, after=after, packs=packs))
        await self._repair(damages)
        return last, size

    async def settle(self) -> None:
        """Recheck the unrepaired contents and look up their files. Call this after a full verification."""
        for batch in _batches([*self._unrepaired]):
            await self._check(batch)
        await self._name_files()

    async def _retry(self) -> None:
        """Retry batches until one makes no progress. The next call starts with other contents."""
        for batch in _batches([*self._unrepaired]):
            await self._repair(await self._check(batch))
            left = {content: self._unrepaired.pop(content) for content in batch if content in self._unrepaired}
            self._unrepaired |= left
            if len(left) == len(batch):
                return

    async def _check(self, contents: Sequence[int]) -> list[ContentDamaged]:
        """Return the errors of the contents that are still corrupt, and stop tracking deleted or readable ones."""
        damages = await self._thread.call(partial(Reader.check_contents, contents=contents))
        for content in set(contents).difference(damage.content for damage in damages):
            self._forget(content)
        return damages

    async def _repair(self, damages: Sequence[ContentDamaged]) -> set[int]:
        """Repair as many of the contents as possible. Return those of which no member has an intact replica."""
        if not damages:
            return set()
        for damage in damages:
            self.note(damage)
        found, lost = await self._peers.fetch({damage.content: damage.length for damage in damages})
        stored = await self._store({content: data for content, (data, _) in found.items()})
        for damage in damages:
            if damage.content in stored:
                repair = damage.detail, found[damage.content][1]
                remember(self._repairs, damage.content, repair, limits.DAMAGES_SHOWN_MAX)
                self._forget(damage.content)
            elif (one := self._unrepaired.get(damage.content)) is not None:
                one.is_tried, one.is_lost = True, damage.content in lost
        if stored:
            self.repaired += len(stored)
            first = next(damage for damage in damages if damage.content in stored)
            more = f", along with {plural(len(stored) - 1, 'more small file')}" if len(stored) > 1 else ""
            _log.warning("%s: repaired the corruption from %s%s", first.detail, found[first.content][1], more)
        return lost

    async def _store(self, contents: dict[int, bytes]) -> set[int]:
        """Write contents to disk, and return the ids that were repaired. If the disk is full, cache them in memory."""
        if not contents:
            return set()
        size = sum(map(len, contents.values()))
        try:
            # Leave half of the reserve for the log and for deletions.
            if self._space.full and self._space.free_bytes - size < self._space.reserve_bytes // 2:
                raise StorageFull(self._space.describe())
            return await self._consensus.between_entries(partial(restore_contents, contents=contents))
        except StorageFull:
            if size + sum(map(len, self._substitutes.values())) > limits.REPAIR_MEMORY_BYTES_MAX:
                self._substitutes.clear()
            self._substitutes.update(contents)
            return set()

    def _forget(self, content: int) -> None:
        self._unrepaired.pop(content, None)
        self._substitutes.pop(content, None)

    # --- reports -------------------------------------------------------------------------------------------------

    async def _name_files(self) -> None:
        """Look up and log the files of the contents whose repair has failed for the first time."""
        new = {content: one for content, one in self._unrepaired.items() if one.is_tried and one.files is None}
        if not new:
            return
        uses = await self._housekeeping.call(lambda reader: reader.content_uses(new.keys()))
        for content, one in new.items():
            one.files = describe_uses(uses, content)
        for is_lost, verdict in (
            (True, "no member has an intact replica. Restore the files from a backup, overwrite them or delete them"),
            (
                False,
                "the repair requires another member with an intact replica, and free space on this node. It will be "
                "retried",
            ),
        ):
            if files := [one.files or "" for one in new.values() if one.is_lost == is_lost]:
                shown = "; ".join(files[: limits.LOST_FILES_LOGGED_MAX])
                _log.error("found corruption in %s: %s. Affected: %s", plural(len(files), "small file"), verdict, shown)

    @property
    def unrepaired(self) -> int:
        """The number of contents whose repair has failed so far, up to UNREPAIRED_CONTENTS_MAX."""
        return sum(one.is_tried for one in self._unrepaired.values())

    @property
    def lost(self) -> int:
        """The number of tracked contents of which no member has an intact replica."""
        return sum(one.is_lost for one in self._unrepaired.values())

    def damages(self) -> Iterator[tuple[str, str | None]]:
        """Yield (description, source member) for recent repairs, then (description, None) for pending ones."""
        yield from self._repairs.values()
        for one in [*self._unrepaired.values()][: limits.DAMAGES_SHOWN_MAX]:
            yield one.detail if one.files is None else f"{one.files}: {one.detail}", None
