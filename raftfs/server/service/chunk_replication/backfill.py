"""Backfill: find and count the chunks that this node should have and lacks, and fetch them from the peers, the newest
first and at a bounded rate."""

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
    """The number of missing chunks and their total length."""

    chunks: int
    bytes: int

    @classmethod
    def of(cls, lacks: Iterable[_MissingChunk]) -> Self:
        lengths = [lack.ref.length for lack in lacks]
        return cls(len(lengths), sum(lengths))

    def plus(self, other: tuple[int, int]) -> Missing:
        return Missing(self.chunks + other[0], self.bytes + other[1])


class _MissingChunk(NamedTuple):
    """A referenced chunk that this node does not have. ``seq``: its number in the order in which the state first
    referred to chunks."""

    seq: int
    ref: ChunkRef


class Backfill:
    """Finds missing chunks and fetches them, in rounds.

    The first round compares the names of all chunk files with the state. Later rounds follow the state's list of newly
    referenced chunks, and include chunks whose copy on this node was found damaged. A chunk is fetched only if it is
    missing in two rounds, as it may be on its way already. No position is stored: after a restart, the first round
    finds what is still missing.

    If a table says which members hold which chunks, only those of this node's slots count. Another table begins the
    search anew, as it may give this node chunks to which the state has referred for years.

    A chunk is *lost* if every member has reported that it lacks it. That says nothing about a member that joins or
    returns later, so this node is not complete until it has asked that member, too.

    Answers the peers' requests ``chunk.reclaim`` and ``chunk.search``.
    """

    def __init__(self, context: Context, replicas: Replicas) -> None:
        self._me = context.config.id
        self._replicas, self._reader, self._thread = replicas, context.reader, context.housekeeping
        self._workers, self._consensus = context.workers, context.consensus
        self._throttle = Throttle(context.config.backfill_mb_per_s * 1e6)
        self._period_s, self._timeout_s = context.config.backfill_period_s, context.config.request_deadline_s
        self._placement = 0  # number of the table by which chunks are looked for
        self._slots: Container[int] = range(FOLDERS)  # those of which this node should have the chunks, by that table
        self._seq: int | None = None  # chunks up to this number were looked for; None before the first look has ended
        # digest → chunk that was missing in an earlier round: to be fetched
        self._still_missing: dict[bytes, _MissingChunk] = {}
        self._newly_missing: dict[bytes, _MissingChunk] = {}  # digest → chunk that was found missing in the last round
        # missing too, but too many to remember: looked for again when those in _still_missing are here
        self._unlisted = Missing(0, 0)
        self._damaged: set[bytes] = set()  # digests of chunks whose copy here was found damaged, since the last round
        self._searched_index = 0  # of the log: chunks that the state referred to at this index were looked for
        self._complete_index = 0
        # digest → chunk that every other member said it does not have either
        self._lost: dict[bytes, _MissingChunk] = {}
        self._asked: set[tuple[str, str]] = set()  # data directories that were searched for all lost chunks
        self._away: set[str] = set()  # members that were disconnected since then
        self._must_search = False  # a chunk may be missing that the rounds so far have not found
        self._logged_lost: frozenset[bytes] = frozenset()  # the lost chunks that were last reported in the log
        self.lost_files: list[ChunkUse] = []
        """Files, versions and uploads that are incomplete, because no member has some chunk of them any more."""
        replicas.on_damage = self.damaged
        self._transport = context.transport
        self._transport.handle("chunk.reclaim", self._on_reclaim)
        self._transport.handle("chunk.search", self._on_search)

    def __repr__(self) -> str:
        return f"<Backfill, complete to entry {self.complete_index}, {len(self._still_missing)} chunks to fetch>"

    @property
    def placement(self) -> int:
        """The number of the table that says which chunks this node should have, as the last round found it. All that
        this object tells goes by that table."""
        return self._placement

    @property
    def _is_current(self) -> bool:
        """False if there is a newer table, by which the next round will look."""
        return self._reader.placement().number == self._placement

    @property
    def complete_index(self) -> int:
        """Every chunk that was referenced at this index of the log, and that this node should have, is here, except
        those that no present member has; 0 if unknown. If it is not 0, the log had the table ``placement`` by then."""
        return self._complete_index if self._is_current and not self._unasked() else 0

    def _unasked(self) -> set[tuple[str, str]]:
        """Return the members that may have lost chunks, as they have joined or returned since the last search."""
        if not self._lost:
            return set()
        returned = set(filter(self._transport.connected, self._away))
        return {one for one in self._replicas.peer_directories() if one not in self._asked or one[0] in returned}

    @property
    def is_complete(self) -> bool:
        """True if this node has every chunk that it should have, but for those that came last and may be on their
        way."""
        return self.complete_index > 0 and not self._lacks

    @property
    def _lacks(self) -> bool:
        return bool(self._still_missing or self._unlisted.chunks or self._damaged or self._must_search)

    @property
    def missing(self) -> Missing | None:
        """The chunks that should be here, and are not or were not looked for yet; zero of them means that every one is
        here. None until the first look by the present table has ended."""
        if self._seq is None or not self._is_current:
            return None
        known = Missing.of([*self._still_missing.values(), *self._newly_missing.values(), *self._lost.values()])
        new = self._reader.chunks_since(self._seq, self._slots)
        return known.plus(self._unlisted).plus(new).plus((len(self._damaged), 0))

    @property
    def lost(self) -> int:
        """The number of chunks that no member has any more."""
        return len(self._lost)

    def damaged(self, digest: bytes) -> None:
        """Note that the copy of a chunk on this node is damaged, so that the next round fetches it. A copy that need
        not be here is not fetched again."""
        if digest[0] in self._slots:
            self._damaged.add(digest)
            self._complete_index = 0
        else:
            self._replicas.resolve_damage(digest, None)

    def absent(self, digest: bytes, seq: int) -> None:
        """Note that this node has no file for a chunk to which the state refers under the number ``seq``. If backfill
        does not know of it yet, and it should be here, the file has disappeared, which is damage."""
        if digest[0] not in self._slots:
            return
        if self._seq is None or self._unlisted.chunks or seq > self._seq or not self._is_current:
            return  # the next search will find it
        if not any(digest in known for known in (self._still_missing, self._newly_missing, self._lost, self._damaged)):
            _log.error("chunk %s has disappeared from the disk", digest.hex())
            self._replicas.note_damage(digest)

    def search_again(self) -> None:
        """Compare all chunk files with the state in the next round, and ask all members for the lost chunks."""
        self._must_search, self._complete_index = True, 0

    async def _on_search(self, peer: str, payload: memoryview) -> bytes:
        self.search_again()
        return b""

    async def round(self) -> None:
        """Fetch what was missing in the last round and still is, for at most the period of a round; then look for
        more."""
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
        """Update ``complete_index`` if no chunk is missing or damaged."""
        if not (self._newly_missing or self._lacks):
            self._complete_index = self._searched_index

    def _follow_placement(self) -> None:
        """Begin the search anew if there is another table, or on request. This comes before the search reads how far
        the log is applied: so the log has this table at every index up to which chunks were looked for by it."""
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
        """Look for chunks that are missing here: among all chunks the first time, later among newly referenced ones."""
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
                # without an await in between, as ``missing`` counts the chunks behind ``_seq`` and those that are noted
                self._note_newly_missing(newest)
            self._searched_index = index

    def _note_newly_missing(self, newest: list[_MissingChunk]) -> None:
        self._newly_missing = {lack.ref.digest: lack for lack in newest if lack.ref.digest not in self._still_missing}

    async def _queue_damaged(self) -> None:
        """Have the damaged chunks fetched that should be here, and to which something still refers."""
        if damaged := self._damaged.copy():
            due = [digest for digest in damaged if digest[0] in self._slots]
            found = await self._thread.call(lambda reader: list(map(reader.find_chunk, due)))
            needed = {chunk[1].digest: _MissingChunk(*chunk) for chunk in found if chunk is not None}
            self._still_missing |= needed
            self._damaged -= damaged
            for digest in damaged - needed.keys():
                self._replicas.resolve_damage(digest, None)

    async def _find_absent(self, refs: list[ChunkRef]) -> list[ChunkRef]:
        """Return those of the chunks for which this node has no file."""
        there = await self._workers.run(self._replicas.have, [ref.digest for ref in refs])
        return [ref for ref, have in zip(refs, there, strict=True) if not have]

    async def _search_lost(self) -> None:
        """Ask the members that have joined or returned for all lost chunks."""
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
        """Queue the lost chunks that a peer has, or can put back. Returns False if it does not respond."""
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
        """Note that a peer has these chunks, which counted as lost."""
        for digest in digests:
            self._still_missing[digest] = self._lost.pop(digest)
            self._complete_index = 0

    # --- fetching them -------------------------------------------------------------------------------------------

    async def _fetch(self) -> None:
        """Fetch missing chunks for at most the period of a round, and find out which ones no member has."""
        loop = asyncio.get_running_loop()
        ends_s, before = loop.time() + self._period_s, len(self._still_missing)
        # The newest chunk is the last of the list. Lost chunks are asked for again after all others, some in each
        # round.
        again = dict(islice(self._lost.items(), limits.BACKFILL_PAGE_CHUNKS))
        waiting = [*again.values(), *sorted(self._still_missing.values())]
        nowhere, oldest = set[bytes](), next(iter(again), None)
        while waiting:
            page = [waiting.pop().ref for _ in range(min(len(waiting), limits.BACKFILL_FETCH_CHUNKS))]
            wanted = await self._still_wanted(await self._replicas.fetcher.not_coming(page))
            holders, everybody = await self._replicas.who_has([ref.digest for ref in wanted])
            if back := [digest for digest, peers in holders.items() if peers and digest in self._lost]:
                self._queue_lost(back)
                self._asked.clear()  # where these were, there may be more
            for digest in [digest for digest, peers in holders.items() if not peers]:
                # Of the lost chunks, one in each round: a failing disk takes long to report an error.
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
            self._lost[digest] = self._lost.pop(digest)  # to the end, so that the next round asks for others

    async def _still_wanted(self, page: list[ChunkRef]) -> list[ChunkRef]:
        """Return the chunks of a page that are still missing and referenced. The others came by another way, or nothing
        refers to them any more."""
        absent = await self._find_absent(page)
        wanted = await self._thread.call(lambda reader: [ref for ref in absent if reader.is_referenced(ref.digest)])
        for ref in page:
            if ref not in wanted:
                self._note_found(ref.digest, None if ref in absent else "an upload")
        return wanted

    async def _fetch_page(self, refs: list[ChunkRef], holders: dict[bytes, list[str]]) -> bool:
        """Fetch chunks from the peers that hold them. Returns False if the disk had no room for one: the round ends
        then, as fetching what cannot be kept is of no use."""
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
                    room = False  # it was fetched, but the disk had no room for it
                else:
                    self._note_found(ref.digest)

        async with asyncio.TaskGroup() as group:
            for ref in refs:
                group.create_task(fetch(ref))
        return room

    def _note_found(self, digest: bytes, source: str | None = None) -> None:
        """Note that a chunk is not missing any more: it came from ``source``, or it need not be here."""
        for known in (self._still_missing, self._newly_missing, self._lost):
            known.pop(digest, None)
        self._replicas.resolve_damage(digest, source)

    async def _ask_to_reclaim(self, digests: Sequence[bytes]) -> set[bytes]:
        """Have every peer look at its copies that were moved aside, and return the chunks that are back now. A peer
        that is no holder does not look by itself."""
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
        """Put back the copies of these chunks that were moved aside here and are undamaged. Answers which ones there
        were: one byte, 1 or 0, for each digest."""
        digests = read_digests(payload, limits.BACKFILL_FETCH_CHUNKS)
        return bytes([await self._replicas.reclaim(digest) for digest in digests])

    async def _note_lost(self, nowhere: Set[bytes]) -> None:
        """Move chunks that no member has to ``_lost``, and log once which files are incomplete because of them."""
        if nowhere:
            # The state here may lag and still refer to chunks that the others have rightly deleted.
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
    """Compare the chunk files of these slots with the state. Returns the applied index, the number of the newest chunk,
    the newest missing chunks, and the count of the other missing ones."""
    index, seq = reader.applied().index, reader.newest_chunk()

    def missing() -> Iterator[_MissingChunk]:
        for first in filter(slots.__contains__, range(FOLDERS)):
            held = reader.chunks_under(first)
            for digest in held.keys() - store.names(first) - lost:
                number, length = held[digest]
                yield _MissingChunk(number, ChunkRef(digest, length))

    return index, seq, *_newest(missing())


def _newest(lacks: Iterable[_MissingChunk]) -> tuple[list[_MissingChunk], Missing]:
    """Return the newest of the missing chunks, at most BACKFILL_QUEUE_CHUNKS_MAX, and the count of the others."""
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
