"""Backfill: finds the chunks that this node should have but lacks, and fetches them newest first at a bounded rate."""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections.abc import Container, Iterable, Iterator, Sequence, Set
from functools import partial
from itertools import islice
from typing import NamedTuple, Self

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.chunks import FOLDERS, ChunkStore
from raftfs.server.service.chunk_replication.peer_requests import read_digests
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import Context
from raftfs.server.service.workers import Throttle
from raftfs.server.state import ChunkUse, Reader
from raftfs.server.state.commands import ChunkRef
from raftfs.wording import plural

_log = logging.getLogger(__name__)


class Missing(NamedTuple):
    """The number of missing chunks and their total size."""

    chunks: int
    bytes: int

    @classmethod
    def of(cls, lacks: Iterable[_MissingChunk]) -> Self:
        lengths = [lack.ref.length for lack in lacks]
        return cls(len(lengths), sum(lengths))

    def plus(self, other: tuple[int, int]) -> Missing:
        return Missing(self.chunks + other[0], self.bytes + other[1])


class _MissingChunk(NamedTuple):
    """A referenced chunk that this node lacks. ``seq`` numbers the chunks in the order of their first reference."""

    seq: int
    ref: ChunkRef


class Backfill:
    """Finds missing chunks and fetches them, in rounds. Handles the peer requests ``chunk.reclaim`` and
    ``chunk.search``.

    The first round compares all chunk file names with the state. Later rounds follow the state's list of newly
    referenced chunks, and add local replicas that were found corrupt. A chunk is fetched only if it is missing in two
    rounds, because it may already be in flight. No progress is persisted: a restart begins with a full scan.

    With a placement table, only the chunks of this node's slots count. A new table restarts the scan, because it may
    assign old chunks to this node.

    A chunk is *lost* if every member has reported that it lacks the chunk. A member that joins or reconnects later may
    still have it, so this node is not complete until it has queried that member too.
    """

    def __init__(self, context: Context, replicas: Replicas) -> None:
        self._me = context.config.id
        self._replicas, self._reader, self._thread = replicas, context.reader, context.housekeeping
        self._workers, self._consensus = context.workers, context.consensus
        self._throttle = Throttle(context.config.backfill_mb_per_s * 1e6)
        self._period_s, self._timeout_s = context.config.backfill_period_s, context.config.request_deadline_s
        self._placement = 0  # the placement table that the scan is based on
        self._slots: Container[int] = range(FOLDERS)  # this node's slots in that table
        self._seq: int | None = None  # highest chunk number scanned; None until the first scan ends
        # Chunks that were missing in an earlier round, and are queued for fetching.
        self._still_missing: dict[bytes, _MissingChunk] = {}
        self._newly_missing: dict[bytes, _MissingChunk] = {}  # first found missing in the last round
        # Missing chunks that did not fit in the queue. They are rescanned once ``_still_missing`` is empty.
        self._unlisted = Missing(0, 0)
        self._damaged: set[bytes] = set()  # local replicas found corrupt since the last round
        self._searched_index = 0  # the chunks referenced at this log index have been scanned
        self._complete_index = 0
        self._lost: dict[bytes, _MissingChunk] = {}
        self._asked: set[tuple[str, str]] = set()  # (id, directory UUID) queried for all lost chunks
        self._away: set[str] = set()  # disconnected at some time since that query
        self._must_search = False  # a chunk may be missing that earlier rounds did not find
        self._logged_lost: frozenset[bytes] = frozenset()
        self.lost_files: list[ChunkUse] = []
        """Files, versions and uploads that reference a lost chunk."""
        replicas.on_damage = self.damaged
        self._transport = context.transport
        self._transport.handle("chunk.reclaim", self._on_reclaim)
        self._transport.handle("chunk.search", self._on_search)

    def __repr__(self) -> str:
        return f"<Backfill, complete to entry {self.complete_index}, {len(self._still_missing)} chunks to fetch>"

    @property
    def placement(self) -> int:
        """The number of the placement table that the last round used. All other properties refer to that table."""
        return self._placement

    @property
    def _is_current(self) -> bool:
        return self._reader.placement().number == self._placement

    @property
    def complete_index(self) -> int:
        """A log index at which this node has every referenced chunk assigned to it, except lost ones; 0 if unknown. If
        it is not 0, the log already contained the table ``table_number`` at that index."""
        return self._complete_index if self._is_current and not self._unasked() else 0

    def _unasked(self) -> set[tuple[str, str]]:
        """Return the peers that joined or reconnected since the last query for the lost chunks."""
        if not self._lost:
            return set()
        returned = set(filter(self._transport.connected, self._away))
        return {one for one in self._replicas.peer_directories() if one not in self._asked or one[0] in returned}

    @property
    def is_complete(self) -> bool:
        """Whether this node has every chunk assigned to it, except the newest ones, which may be in flight."""
        return self.complete_index > 0 and not self._lacks

    @property
    def _lacks(self) -> bool:
        return bool(self._still_missing or self._unlisted.chunks or self._damaged or self._must_search)

    @property
    def missing(self) -> Missing | None:
        """The chunks assigned to this node that are absent or not scanned yet. Zero guarantees that all are present.
        None until the first scan under the current placement table has ended."""
        if self._seq is None or not self._is_current:
            return None
        known = Missing.of([*self._still_missing.values(), *self._newly_missing.values(), *self._lost.values()])
        new = self._reader.chunks_since(self._seq, self._slots)
        return known.plus(self._unlisted).plus(new).plus((len(self._damaged), 0))

    @property
    def lost(self) -> int:
        return len(self._lost)

    def damaged(self, digest: bytes) -> None:
        """Queue a corrupt local replica for the next round, unless the chunk is not assigned to this node."""
        if digest[0] in self._slots:
            self._damaged.add(digest)
            self._complete_index = 0
        else:
            self._replicas.resolve_damage(digest, None)

    def absent(self, digest: bytes, seq: int) -> None:
        """Report that the referenced chunk number ``seq`` has no file on this node. If the chunk is assigned to this
        node and not known to be missing, its file has disappeared, which counts as corruption."""
        if digest[0] not in self._slots:
            return
        if self._seq is None or self._unlisted.chunks or seq > self._seq or not self._is_current:
            return  # the next scan will find it
        if not any(digest in known for known in (self._still_missing, self._newly_missing, self._lost, self._damaged)):
            _log.error("chunk %s has disappeared from the disk", digest.hex())
            self._replicas.note_damage(digest)

    def search_again(self) -> None:
        """Make the next round compare all chunk files with the state, and query all members for the lost chunks."""
        self._must_search, self._complete_index = True, 0

    async def _on_search(self, peer: str, payload: memoryview) -> bytes:
        self.search_again()
        return b""

    async def round(self) -> None:
        """Fetch the chunks that are still missing since the last round, for at most one period, then scan for more."""
        self._follow_placement()
        await self._queue_damaged()
        await self._search_lost()
        self._still_missing |= self._newly_missing
        self._newly_missing = {}
        await self._fetch()
        self._note_complete()
        await self._find_missing()
        self._note_complete()

    def _note_complete(self) -> None:
        if not (self._newly_missing or self._lacks):
            self._complete_index = self._searched_index

    def _follow_placement(self) -> None:
        """Restart the scan if the placement table has changed or a full scan was requested. This must run before the
        scan reads the applied index, so that the log contains the table at every index scanned under it."""
        table = self._reader.placement()
        if self._must_search:
            self._must_search, self._asked = False, set()
        elif table.number == self._placement:
            return
        self._placement, self._slots = table.number, {n for n in range(FOLDERS) if table.is_due(self._me, n)}
        self._seq, self._searched_index, self._complete_index = None, 0, 0
        self._unlisted = Missing(0, 0)
        for digest in {*self._still_missing, *self._newly_missing, *self._lost}:
            if digest[0] not in self._slots:
                self._note_found(digest)

    # --- finding missing chunks ----------------------------------------------------------------------------------

    async def _find_missing(self) -> None:
        """Scan all chunks the first time and after a queue overflow, otherwise only the newly referenced ones."""
        if self._seq is None or (self._unlisted.chunks and not self._still_missing):
            found = await self._thread.call(partial(_compare_all, self._replicas.store, self._lost.keys(), self._slots))
            self._searched_index, self._seq, newest, self._unlisted = found
            self._note_newly_missing(newest)
        else:
            index = await self._thread.call(lambda reader: reader.applied().index)
            newest = []
            while changes := await self._thread.call(partial(_changes, self._seq)):
                due = [ref for _, ref in changes if ref.digest[0] in self._slots]
                absent = set(await self._find_absent(due))
                newest, others = _newest(
                    [*newest, *(_MissingChunk(*change) for change in changes if change[1] in absent)]
                )
                self._seq, self._unlisted = changes[-1][0], self._unlisted.plus(others)
                # No await in between: ``missing`` adds the chunks after ``_scanned_seq`` to the recorded ones.
                self._note_newly_missing(newest)
            self._searched_index = index

    def _note_newly_missing(self, newest: list[_MissingChunk]) -> None:
        self._newly_missing = {lack.ref.digest: lack for lack in newest if lack.ref.digest not in self._still_missing}

    async def _queue_damaged(self) -> None:
        """Queue the corrupt chunks that are assigned to this node and still referenced."""
        if damaged := self._damaged.copy():
            due = [digest for digest in damaged if digest[0] in self._slots]
            found = await self._thread.call(lambda reader: list(map(reader.find_chunk, due)))
            needed = {chunk[1].digest: _MissingChunk(*chunk) for chunk in found if chunk is not None}
            self._still_missing |= needed
            self._damaged -= damaged
            for digest in damaged - needed.keys():
                self._replicas.resolve_damage(digest, None)

    async def _find_absent(self, refs: list[ChunkRef]) -> list[ChunkRef]:
        there = await self._workers.run(self._replicas.have, [ref.digest for ref in refs])
        return [ref for ref, have in zip(refs, there, strict=True) if not have]

    async def _search_lost(self) -> None:
        """Query the members that have joined or reconnected for all lost chunks."""
        directories = self._replicas.peer_directories()
        if not self._lost:
            self._asked, self._away = directories, set()
            return
        self._away |= {name for name, _ in directories if not self._transport.connected(name)}
        for name, uuid in sorted(self._unasked()):
            if await self._search_lost_on(name):
                self._asked.add((name, uuid))
                self._away.discard(name)

    async def _search_lost_on(self, peer: str) -> bool:
        """Queue the lost chunks that a peer has or can restore. Return False if the peer does not respond."""
        lost = list(self._lost)
        for start in range(0, len(lost), limits.BACKFILL_FETCH_CHUNKS):
            page = lost[start : start + limits.BACKFILL_FETCH_CHUNKS]
            await self._ask_peer(peer, b"".join(page))
            found = await self._replicas.ask_have(peer, b"".join(page))
            if found is None:
                return False
            self._queue_lost(digest for digest, there in zip(page, found, strict=False) if there)
        return True

    def _queue_lost(self, digests: Iterable[bytes]) -> None:
        for digest in digests:
            self._still_missing[digest] = self._lost.pop(digest)
            self._complete_index = 0

    # --- fetching missing chunks ---------------------------------------------------------------------------------

    async def _fetch(self) -> None:
        """Fetch missing chunks for at most one period, and determine which chunks no member has."""
        loop = asyncio.get_running_loop()
        ends_s, before = loop.time() + self._period_s, len(self._still_missing)
        # The list is popped from its end: newest chunk first, and one page of lost chunks last.
        again = dict(islice(self._lost.items(), limits.BACKFILL_PAGE_CHUNKS))
        waiting = [*again.values(), *sorted(self._still_missing.values())]
        nowhere, oldest = set[bytes](), next(iter(again), None)
        while waiting:
            page = [waiting.pop().ref for _ in range(min(len(waiting), limits.BACKFILL_FETCH_CHUNKS))]
            wanted = await self._still_wanted(await self._replicas.fetcher.not_coming(page))
            holders, everybody = await self._replicas.who_has([ref.digest for ref in wanted])
            if back := [digest for digest, peers in holders.items() if peers and digest in self._lost]:
                self._queue_lost(back)
                self._asked.clear()  # the same peers may have more lost chunks
            for digest in [digest for digest, peers in holders.items() if not peers]:
                # Try to restore only one lost chunk per round: a failing disk is slow to report an error.
                if (digest not in again or digest == oldest) and await self._replicas.reclaim(digest):
                    self._note_found(digest)
                elif everybody and digest not in again:
                    nowhere.add(digest)
            room = await self._fetch_page([ref for ref in wanted if holders[ref.digest]], holders)
            if not room or loop.time() >= ends_s:
                break
        if len(self._still_missing) < before:
            _log.info(
                "backfill: fetched %d chunks, %d are still missing on this node",
                before - len(self._still_missing),
                len(self._still_missing),
            )
        await self._note_lost(nowhere)
        for digest in again.keys() & self._lost.keys():
            self._lost[digest] = self._lost.pop(digest)  # move to the end, so the next round retries others

    async def _still_wanted(self, page: list[ChunkRef]) -> list[ChunkRef]:
        """Return the chunks that are still absent and referenced, and stop tracking the others."""
        absent = await self._find_absent(page)
        wanted = await self._thread.call(lambda reader: [ref for ref in absent if reader.is_referenced(ref.digest)])
        for ref in page:
            if ref not in wanted:
                self._note_found(ref.digest, None if ref in absent else "an upload")
        return wanted

    async def _fetch_page(self, refs: list[ChunkRef], holders: dict[bytes, list[str]]) -> bool:
        """Fetch chunks from the peers that have them. Return False if the disk is full, which ends the round."""
        if self._replicas.store.full:
            return False
        loop = asyncio.get_running_loop()
        room, ends_s = True, loop.time() + self._period_s
        places = asyncio.Semaphore(self._replicas.fetcher.at_once())

        async def fetch(ref: ChunkRef) -> None:
            nonlocal room
            async with places:
                if not room or loop.time() >= ends_s:
                    return
                await self._throttle.take(ref.length)
                try:
                    await self._replicas.fetch(ref, holders[ref.digest])
                except RaftfsError as error:
                    _log.debug("cannot backfill yet: %s", error.detail)
                    return
                if await self._find_absent([ref]):
                    room = False  # fetched, but it could not be stored
                else:
                    self._note_found(ref.digest)

        async with asyncio.TaskGroup() as group:
            for ref in refs:
                group.create_task(fetch(ref))
        return room

    def _note_found(self, digest: bytes, source: str | None = None) -> None:
        """Stop tracking a missing chunk, because it arrived from ``source`` or is no longer needed on this node."""
        for known in (self._still_missing, self._newly_missing, self._lost):
            known.pop(digest, None)
        self._replicas.resolve_damage(digest, source)

    async def _ask_to_reclaim(self, digests: Sequence[bytes]) -> set[bytes]:
        """Make every peer restore its evicted or quarantined replicas of these chunks, and return the restored digests.
        A peer that does not own a chunk never does so on its own."""
        peers = [member.id for member in self._consensus.configuration.members if member.id != self._me]
        back = set[bytes]()
        for start in range(0, len(digests), limits.BACKFILL_FETCH_CHUNKS):
            page = digests[start : start + limits.BACKFILL_FETCH_CHUNKS]
            for answer in await asyncio.gather(*(self._ask_peer(peer, b"".join(page)) for peer in peers)):
                back |= {digest for digest, found in zip(page, answer, strict=False) if found}
        return back

    async def _ask_peer(self, peer: str, digests: bytes) -> bytes:
        try:
            return await self._transport.request(peer, "chunk.reclaim", digests, timeout_s=limits.CHUNK_GET_S_MAX)
        except RaftfsError:
            return b""

    async def _on_reclaim(self, peer: str, payload: memoryview) -> bytes:
        """Restore the intact evicted or quarantined replicas of these chunks. Respond with 1 or 0 for each digest."""
        digests = read_digests(payload, limits.BACKFILL_FETCH_CHUNKS)
        return bytes([await self._replicas.reclaim(digest) for digest in digests])

    async def _note_lost(self, nowhere: Set[bytes]) -> None:
        """Mark the chunks that no member has as lost, and log the affected files once."""
        if nowhere:
            # The local state may lag and still reference chunks that the other members have correctly deleted.
            await self._consensus.barrier(timeout_s=self._timeout_s)
            back = await self._ask_to_reclaim(sorted(nowhere)) if self._placement else set()
            refs = [self._still_missing[digest].ref for digest in nowhere - back if digest in self._still_missing]
            lost = [ref.digest for ref in await self._still_wanted(refs)]
            self._lost |= {digest: self._still_missing.pop(digest) for digest in lost}
        if self._lost.keys() == self._logged_lost:
            return
        digests, more = frozenset(self._lost), self._lost.keys() - self._logged_lost
        self.lost_files = await self._thread.call(lambda reader: reader.chunk_uses(digests)) if digests else []
        self._logged_lost = digests
        if more:
            files = [f"{each.path} ({each.kind} of revision {each.revision})" for each in self.lost_files]
            shown = "; ".join(files[: limits.LOST_FILES_LOGGED_MAX])
            _log.error(
                "no member has an intact replica of %s. This affects %s: %s",
                plural(len(digests), "chunk"),
                plural(len(files), "file"),
                shown,
            )


def _compare_all(
    store: ChunkStore, lost: Set[bytes], slots: Container[int], reader: Reader
) -> tuple[int, int, list[_MissingChunk], Missing]:
    """Compare the chunk files of these slots with the state. Return the applied index, the newest chunk's number, the
    newest missing chunks, and the totals of the other missing chunks."""
    index, seq = reader.applied().index, reader.newest_chunk()

    def missing() -> Iterator[_MissingChunk]:
        for first in filter(slots.__contains__, range(FOLDERS)):
            held = reader.chunks_under(first)
            for digest in held.keys() - store.names(first) - lost:
                number, length = held[digest]
                yield _MissingChunk(number, ChunkRef(digest, length))

    return index, seq, *_newest(missing())


def _newest(lacks: Iterable[_MissingChunk]) -> tuple[list[_MissingChunk], Missing]:
    """Return the newest missing chunks that fit in the queue, and the totals of the others."""
    count = size = 0

    def counted() -> Iterator[_MissingChunk]:
        nonlocal count, size
        for lack in lacks:
            count, size = count + 1, size + lack.ref.length
            yield lack

    newest = heapq.nlargest(limits.BACKFILL_QUEUE_CHUNKS_MAX, counted())
    return newest, Missing(count - len(newest), size - Missing.of(newest).bytes)


def _changes(after: int, reader: Reader) -> list[tuple[int, ChunkRef]]:
    return reader.chunk_changes(after, limits.BACKFILL_PAGE_CHUNKS)
