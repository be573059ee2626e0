"""Repair of small contents whose bytes in a pack are corrupt or missing, while the member continues to serve and vote.

The bytes are fetched from another member and written to a new location. A read that hits corruption waits for the
repair. Failed repairs are retried periodically, and the affected files are logged. Memory is bounded: contents are
repaired in batches, and the packs are rescanned if more contents are corrupt than can be tracked.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
from cachetools import FIFOCache

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.errors import ChunkUnavailable, CorruptData, StorageFull
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.collector import run_periodically
from raftfs.server.service.repair.peer_contents import PeerContentExchange, StateHashes
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state.queries.chunk_usage import ChunkUse, find_content_uses
from raftfs.server.state.reads.contents import (
    find_missing_or_truncated_packs,
    find_still_corrupt_contents,
    verify_packed_contents,
)
from raftfs.server.state.storage.corrupt_contents import repair_corrupt_contents
from raftfs.server.state.storage.packs import NO_PACK, CorruptContent

_log = logging.getLogger(__name__)

REPAIRS_AT_ONCE_MAX: Final = 4  # concurrent repair batches for reads that are waiting
REPAIR_ROUND_S: Final = 1.0  # how often a node processes the corrupt small contents that it has encountered
REPAIR_RETRY_S: Final = 5.0  # between two attempts to repair a small content
REPAIR_RETRY_CONTENTS_MAX: Final = 32  # small contents that are retried with one request
REPAIR_MEMORY_BYTES_MAX: Final = 64 * 1024 * 1024  # repaired contents that a node with a full disk keeps in memory
REPAIR_RESCAN_S: Final = 3600.0  # how often a node verifies all packs while it has more corrupt contents than that


class _UnrepairedContent(msgspec.Struct):
    detail: str  # pack and offset
    is_tried: bool = False
    is_lost: bool = False  # every other member has reported that its replica is corrupt too
    files: str | None = None  # the files that use the content; None until they are looked up


def describe_uses(uses: Mapping[int, Sequence[ChunkUse]], content: int) -> str:
    """Describe the files and old versions that use a content. ``uses`` is a result of ``find_content_uses``."""
    named = [f"{use.path} ({use.kind} of revision {use.revision})" for use in uses.get(content, ())]
    return "; ".join(named[: limits.LOST_FILES_LOGGED_MAX]) or f"content {content}"


def _split_into_batches(contents: Sequence[int]) -> Iterator[Sequence[int]]:
    size = REPAIR_RETRY_CONTENTS_MAX
    return (contents[start : start + size] for start in range(0, len(contents), size))


class ContentRepair:
    """Finds and repairs this node's corrupt contents. ``substitutes`` (content → bytes) is shared with the database
    readers, and holds repaired bytes that could not be written to disk."""

    def __init__(
        self,
        context: ServiceContext,
        thread: DatabaseReaderThread,
        hashes: Callable[[], StateHashes],
        substitutes: dict[int, bytes],
    ) -> None:
        self._consensus, self._space, self._clock = context.consensus, context.space, context.clock
        self._thread, self._housekeeping, self._background = thread, context.housekeeping, context.background
        self._peer_exchange = PeerContentExchange(context, thread, hashes, self.record_corruption)
        self._in_memory_repairs = substitutes
        self._unrepaired: dict[int, _UnrepairedContent] = {}
        self._recent_repairs = FIFOCache[int, tuple[str, str]](
            limits.DAMAGES_SHOWN_MAX
        )  # content → (description, source member)
        self._repairs_in_flight: dict[int, asyncio.Task[set[int]]] = {}  # keyed by the content that a read waits for
        self._repair_semaphore = asyncio.Semaphore(REPAIRS_AT_ONCE_MAX)
        self._suspect_packs = set[int]()  # packs with corruption, which the next round verifies
        self._has_overflowed = False  # more contents are corrupt than ``_unrepaired`` can hold
        self._retry_at_s = self._rescan_at_s = 0.0
        self.repaired_count = 0
        self.on_corruption: Callable[[], None] = lambda: None

    def __repr__(self) -> str:
        return f"<ContentRepair, {len(self._unrepaired)} not repaired>"

    # --- reads ---------------------------------------------------------------------------------------------------

    async def read_with_repair[T](self, read: Callable[[], Awaitable[T]], what: str, lost: set[int] | None = None) -> T:
        """Return the result of ``read``, repairing any corrupt contents that it hits. ``what`` names the data in error
        messages. Raise CorruptData if no member has an intact replica, unless ``lost`` is given: such contents are then
        added to ``lost``, and ``read`` must skip them. Raise ChunkUnavailable if a member may have a replica but none
        was received."""
        tried = set[int]()
        while True:
            try:
                return await read()
            except CorruptContent as found:
                corruption = found
            if corruption.content in tried:
                raise ChunkUnavailable(
                    f"{what} cannot be read on this member: {corruption.detail}, and no other member has sent an "
                    "intact replica yet. Start the members that are down, or read from another member",
                    outcome="not_applied",
                    retry_after_s=1.0,
                )
            tried.add(corruption.content)
            unrecoverable = await asyncio.shield(self._start_repair(corruption.content))
            if lost is not None:
                lost |= unrecoverable
            elif corruption.content in unrecoverable:
                raise CorruptData(
                    f"{what} is corrupt, and no member has an intact replica ({corruption.detail}). Restore it from a "
                    "backup, overwrite it or delete it",
                    outcome="not_applied",
                )

    def _start_repair(self, content: int) -> asyncio.Task[set[int]]:
        if (task := self._repairs_in_flight.get(content)) is None:
            task = self._repairs_in_flight[content] = self._background.spawn(
                self._repair_this_and_following(content), "content repair"
            )
            task.add_done_callback(lambda _: self._repairs_in_flight.pop(content))
        return task

    async def _repair_this_and_following(self, content: int) -> set[int]:
        """Repair a content and the corrupt contents after it, because corruption rarely stops at a record boundary."""
        async with self._repair_semaphore:
            if content in self._unrepaired and self._unrepaired[content].is_lost:
                return await self._repair_batch(await self._untrack_unless_corrupt([content]))
            _, _, corruptions = await self._thread.run_query(verify_packed_contents, after=content - 1)
            return await self._repair_batch(corruptions)

    # --- background work -----------------------------------------------------------------------------------------

    def record_corruption(self, corruption: CorruptContent) -> None:
        if corruption.content in self._unrepaired:
            return
        if len(self._unrepaired) >= limits.UNREPAIRED_CONTENTS_MAX:
            self._has_overflowed = True
            return
        self._unrepaired[corruption.content] = _UnrepairedContent(corruption.detail)
        self._suspect_packs.add(corruption.pack)
        self.on_corruption()

    async def run(self) -> None:
        """Repair the contents that were missing at startup, then call ``run_round`` periodically."""
        self._suspect_packs.update([NO_PACK, *await self._thread.run_query(find_missing_or_truncated_packs)])
        while self._consensus.leader_id is None:  # noqa: ASYNC110 - no member is connected yet
            await asyncio.sleep(REPAIR_ROUND_S)
        await run_periodically(REPAIR_ROUND_S, self.run_round, "content repair")

    async def run_round(self) -> None:
        """Repair the contents that the state machine or a peer request found corrupt, and verify the rest of their
        packs. Periodically retry the repairs that failed."""
        in_packs = await self._consensus.run_between_entries(lambda machine: machine.integrity.take_corrupt_contents())
        for corruption in in_packs:
            self.record_corruption(corruption)
        for batch in _split_into_batches([content for content, one in self._unrepaired.items() if not one.is_tried]):
            await self._repair_batch(await self._untrack_unless_corrupt(batch))
        now_s, repaired = self._clock.monotonic(), self.repaired_count
        if now_s >= self._retry_at_s:
            self._retry_at_s = now_s + REPAIR_RETRY_S
            await self._retry_failed_repairs()
        if self._has_overflowed and (
            self.repaired_count > repaired or not self._unrepaired or now_s >= self._rescan_at_s
        ):
            self._has_overflowed, self._rescan_at_s = False, now_s + REPAIR_RESCAN_S
            await self.scan()
        elif packs := self._suspect_packs.copy():
            await self.scan(packs)
            self._suspect_packs -= packs
        await self._log_affected_files()

    async def scan(self, packs: Collection[int] | None = None) -> None:
        """Verify and repair the contents of these packs, or of all packs if ``packs`` is None."""
        after: int | None = 0
        while after is not None:
            after, _ = await self.verify_and_repair_batch(after, packs)

    async def verify_and_repair_batch(self, after: int, packs: Collection[int] | None = None) -> tuple[int | None, int]:
        """Verify and repair one batch of contents. Return the last content id (None at the end) and the bytes read."""
        last, size, corruptions = await self._housekeeping.run_query(verify_packed_contents, after=after, packs=packs)
        await self._repair_batch(corruptions)
        return last, size

    async def recheck_unrepaired(self) -> None:
        """Recheck the unrepaired contents and log the affected files. Call this after verifying all packs."""
        for batch in _split_into_batches([*self._unrepaired]):
            await self._untrack_unless_corrupt(batch)
        await self._log_affected_files()

    async def _retry_failed_repairs(self) -> None:
        """Retry batches until one makes no progress. The next call starts with other contents."""
        for batch in _split_into_batches([*self._unrepaired]):
            await self._repair_batch(await self._untrack_unless_corrupt(batch))
            left = {content: self._unrepaired.pop(content) for content in batch if content in self._unrepaired}
            self._unrepaired |= left
            if len(left) == len(batch):
                return

    async def _untrack_unless_corrupt(self, contents: Sequence[int]) -> list[CorruptContent]:
        """Return the errors of the contents that are still corrupt, and stop tracking deleted or readable ones."""
        corruptions = await self._thread.run_query(find_still_corrupt_contents, contents=contents)
        for content in set(contents).difference(one.content for one in corruptions):
            self._stop_tracking_content(content)
        return corruptions

    async def _repair_batch(self, corruptions: Sequence[CorruptContent]) -> set[int]:
        """Repair as many of the contents as possible. Return those of which no member has an intact replica."""
        if not corruptions:
            return set()
        for error in corruptions:
            self.record_corruption(error)
        found, lost = await self._peer_exchange.fetch({error.content: error.length for error in corruptions})
        # Tracking ends only for what is on disk. Bytes that are held in memory are repaired again later.
        stored = await self._store_repaired({content: data for content, (data, _) in found.items()})
        for error in corruptions:
            if error.content in stored:
                repair = error.detail, found[error.content][1]
                self._recent_repairs[error.content] = repair
                self._stop_tracking_content(error.content)
            elif (one := self._unrepaired.get(error.content)) is not None:
                one.is_tried, one.is_lost = True, error.content in lost
        if stored:
            self.repaired_count += len(stored)
            first = next(error for error in corruptions if error.content in stored)
            more = f", along with {plural(len(stored) - 1, 'more small file')}" if len(stored) > 1 else ""
            _log.warning("%s: repaired the corruption from %s%s", first.detail, found[first.content][1], more)
        return lost

    async def _store_repaired(self, contents: dict[int, bytes]) -> set[int]:
        """Write contents to disk, and return the ids that were repaired. If the disk is full, cache them in memory."""
        if not contents:
            return set()
        size = sum(map(len, contents.values()))
        try:
            # Leave half of the reserve for the log and for deletions.
            if self._space.full and self._space.free_bytes - size < self._space.reserve_bytes // 2:
                raise StorageFull(self._space.describe())
            return await self._consensus.run_between_entries(partial(repair_corrupt_contents, contents=contents))
        except StorageFull:
            if size + sum(map(len, self._in_memory_repairs.values())) > REPAIR_MEMORY_BYTES_MAX:
                self._in_memory_repairs.clear()
            self._in_memory_repairs.update(contents)
            return set()

    def _stop_tracking_content(self, content: int) -> None:
        self._unrepaired.pop(content, None)
        self._in_memory_repairs.pop(content, None)

    # --- reports -------------------------------------------------------------------------------------------------

    async def _log_affected_files(self) -> None:
        new = {content: one for content, one in self._unrepaired.items() if one.is_tried and one.files is None}
        if not new:
            return
        uses = await self._housekeeping.call(lambda reader: reader.run_query(find_content_uses, new.keys()))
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
    def unrepaired_count(self) -> int:
        """The number of contents whose repair has failed so far, up to UNREPAIRED_CONTENTS_MAX."""
        return sum(one.is_tried for one in self._unrepaired.values())

    @property
    def lost_count(self) -> int:
        """The number of tracked contents of which no member has an intact replica."""
        return sum(one.is_lost for one in self._unrepaired.values())

    def list_corruptions(self) -> Iterator[tuple[str, str | None]]:
        """Yield (description, source member) for recent repairs, then (description, None) for pending ones."""
        yield from self._recent_repairs.values()
        for one in [*self._unrepaired.values()][: limits.DAMAGES_SHOWN_MAX]:
            yield one.detail if one.files is None else f"{one.files}: {one.detail}", None
