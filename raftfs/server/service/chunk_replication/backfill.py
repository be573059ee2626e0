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
from raftfs.server.service.chunk_replication.peer_requests import parse_digests
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.workers import Throttle
from raftfs.server.state import ChunkUse, Reader
from raftfs.server.state.commands import ChunkRef
from raftfs.wording import plural

_log = logging.getLogger(__name__)


class MissingChunkTotals(NamedTuple):
    chunks: int
    bytes: int

    @classmethod
    def from_chunks(cls, missing: Iterable[_MissingChunk]) -> Self:
        lengths = [chunk.ref.length for chunk in missing]
        return cls(len(lengths), sum(lengths))

    def plus(self, other: tuple[int, int]) -> MissingChunkTotals:
        return MissingChunkTotals(self.chunks + other[0], self.bytes + other[1])


class _MissingChunk(NamedTuple):
    """A referenced chunk that this node lacks. ``seq`` numbers the chunks in the order of their first reference."""

    seq: int
    ref: ChunkRef


class Backfill:
    """Finds missing chunks and fetches them, in rounds. Serves ``chunk.reclaim`` and ``chunk.search`` to peers.

    The first round compares all chunk file names with the state. Later rounds follow the state's list of newly
    referenced chunks, and add local replicas that were found corrupt. A chunk is fetched only if it is missing in two
    rounds, because it may already be in flight. No progress is persisted: a restart begins with a full scan.

    With a placement table, only the chunks of this node's slots count. A new table restarts the scan, because it may
    assign old chunks to this node.

    A chunk is *lost* if every member has reported that it lacks the chunk. A member that joins or reconnects later may
    still have it, so this node is not complete until it has queried that member too.
    """

    def __init__(self, context: ServiceContext, replicas: Replicas) -> None:
        self._me = context.config.id
        self._replicas, self._reader, self._thread = replicas, context.reader, context.housekeeping
        self._workers, self._consensus = context.workers, context.consensus
        self._throttle = Throttle(context.config.backfill_mb_per_s * 1e6)
        self._period_s, self._timeout_s = context.config.backfill_period_s, context.config.request_deadline_s
        self._table_number = 0  # the placement table that the scan is based on
        self._owned_slots: Container[int] = range(FOLDERS)  # this node's slots in that table
        self._scanned_seq: int | None = None  # highest chunk number scanned; None until the first scan ends
        # Chunks that were missing in an earlier round, and are queued for fetching.
        self._still_missing: dict[bytes, _MissingChunk] = {}
        self._newly_missing: dict[bytes, _MissingChunk] = {}  # first found missing in the last round
        # Missing chunks that did not fit in the queue. They are rescanned once ``_still_missing`` is empty.
        self._queue_overflow = MissingChunkTotals(0, 0)
        self._corrupt_digests: set[bytes] = set()  # local replicas found corrupt since the last round
        self._scanned_index = 0  # the chunks referenced at this log index have been scanned
        self._complete_index = 0
        self._lost_chunks: dict[bytes, _MissingChunk] = {}
        self._queried_peers: set[tuple[str, str]] = set()  # (id, directory UUID) queried for all lost chunks
        self._disconnected_peers: set[str] = set()  # disconnected at some time since that query
        self._needs_full_scan = False  # a chunk may be missing that earlier rounds did not find
        self._logged_lost_digests: frozenset[bytes] = frozenset()
        self.lost_files: list[ChunkUse] = []
        """Files, versions and uploads that reference a lost chunk."""
        replicas.on_corruption = self.report_corrupt
        self._transport = context.transport
        self._transport.set_handler("chunk.reclaim", self._on_replica_restore_request)
        self._transport.set_handler("chunk.search", self._on_full_scan_request)

    def __repr__(self) -> str:
        return f"<Backfill, complete to entry {self.backfilled_index}, {len(self._still_missing)} chunks to fetch>"

    @property
    def placement_table_number(self) -> int:
        """The number of the placement table that the last round used. All other properties refer to that table."""
        return self._table_number

    @property
    def _uses_latest_table(self) -> bool:
        return self._reader.placement().number == self._table_number

    @property
    def backfilled_index(self) -> int:
        """The log index as of which this node has all its assigned chunks, except lost ones; 0 if unknown. A nonzero
        index is never older than the log entry of the placement table ``placement_table_number``."""
        return self._complete_index if self._uses_latest_table and not self._unqueried_peers() else 0

    def _unqueried_peers(self) -> set[tuple[str, str]]:
        """Return the peers that joined or reconnected since the last query for the lost chunks."""
        if not self._lost_chunks:
            return set()
        returned = set(filter(self._transport.connected, self._disconnected_peers))
        return {
            one for one in self._replicas.peer_data_dir_uuids() if one not in self._queried_peers or one[0] in returned
        }

    @property
    def is_complete(self) -> bool:
        """Whether this node has every chunk assigned to it, except the newest ones, which may be in flight."""
        return self.backfilled_index > 0 and not self._has_pending_work

    @property
    def _has_pending_work(self) -> bool:
        return bool(
            self._still_missing or self._queue_overflow.chunks or self._corrupt_digests or self._needs_full_scan
        )

    @property
    def missing_chunk_totals(self) -> MissingChunkTotals | None:
        """The count and size of the assigned chunks that are absent or not scanned yet; zero means that all are
        present. None until the first scan under the current placement table has ended."""
        if self._scanned_seq is None or not self._uses_latest_table:
            return None
        known = MissingChunkTotals.from_chunks(
            [*self._still_missing.values(), *self._newly_missing.values(), *self._lost_chunks.values()]
        )
        new = self._reader.estimate_chunks_after_seq(self._scanned_seq, self._owned_slots)
        return known.plus(self._queue_overflow).plus(new).plus((len(self._corrupt_digests), 0))

    @property
    def lost_chunk_count(self) -> int:
        return len(self._lost_chunks)

    def report_corrupt(self, digest: bytes) -> None:
        """Queue a corrupt local replica for the next round, unless the chunk is not assigned to this node."""
        if digest[0] in self._owned_slots:
            self._corrupt_digests.add(digest)
            self._complete_index = 0
        else:
            self._replicas.resolve_corruption(digest, None)

    def report_absent(self, digest: bytes, seq: int) -> None:
        """Report that the referenced chunk number ``seq`` has no file on this node. If the chunk is assigned to this
        node and not known to be missing, its file has disappeared, which counts as corruption."""
        if digest[0] not in self._owned_slots:
            return
        if (
            self._scanned_seq is None
            or self._queue_overflow.chunks
            or seq > self._scanned_seq
            or not self._uses_latest_table
        ):
            return  # the next scan will find it
        if not any(
            digest in known
            for known in (self._still_missing, self._newly_missing, self._lost_chunks, self._corrupt_digests)
        ):
            _log.error("chunk %s has disappeared from the disk", digest.hex())
            self._replicas.record_corruption(digest)

    def request_full_scan(self) -> None:
        """Make the next round compare all chunk files with the state, and query all members for the lost chunks."""
        self._needs_full_scan, self._complete_index = True, 0

    async def _on_full_scan_request(self, peer: str, payload: memoryview) -> bytes:
        self.request_full_scan()
        return b""

    async def run_round(self) -> None:
        """Fetch the chunks that are still missing since the last round, for at most one period, then scan for more."""
        self._restart_scan_if_needed()
        await self._queue_corrupt_chunks()
        await self._query_peers_for_lost_chunks()
        self._still_missing |= self._newly_missing
        self._newly_missing = {}
        await self._fetch_missing_chunks()
        self._update_backfilled_index()
        await self._scan_for_missing_chunks()
        self._update_backfilled_index()

    def _update_backfilled_index(self) -> None:
        if not (self._newly_missing or self._has_pending_work):
            self._complete_index = self._scanned_index

    def _restart_scan_if_needed(self) -> None:
        """Restart the scan if the placement table has changed or a full scan was requested. This must run before the
        scan reads the applied index, so that the log contains the table at every index scanned under it."""
        table = self._reader.placement()
        if self._needs_full_scan:
            self._needs_full_scan, self._queried_peers = False, set()
        elif table.number == self._table_number:
            return
        self._table_number = table.number
        self._owned_slots = {n for n in range(FOLDERS) if table.owns_slot(self._me, n)}
        self._scanned_seq, self._scanned_index, self._complete_index = None, 0, 0
        self._queue_overflow = MissingChunkTotals(0, 0)
        for digest in {*self._still_missing, *self._newly_missing, *self._lost_chunks}:
            if digest[0] not in self._owned_slots:
                self._stop_tracking_missing_chunk(digest)

    # --- finding missing chunks ----------------------------------------------------------------------------------

    async def _scan_for_missing_chunks(self) -> None:
        """Scan all chunks the first time and after a queue overflow, otherwise only the newly referenced ones."""
        if self._scanned_seq is None or (self._queue_overflow.chunks and not self._still_missing):
            found = await self._thread.call(
                partial(_scan_all_chunks, self._replicas.store, self._lost_chunks.keys(), self._owned_slots)
            )
            self._scanned_index, self._scanned_seq, newest, self._queue_overflow = found
            self._set_newly_missing_chunks(newest)
        else:
            index = await self._thread.call(lambda reader: reader.applied_position().index)
            newest = []
            while changes := await self._thread.call(partial(_read_new_chunk_references, self._scanned_seq)):
                owned = [ref for _, ref in changes if ref.digest[0] in self._owned_slots]
                absent = set(await self._filter_absent_chunks(owned))
                newest, others = _select_newest_missing(
                    [*newest, *(_MissingChunk(*change) for change in changes if change[1] in absent)]
                )
                self._scanned_seq, self._queue_overflow = changes[-1][0], self._queue_overflow.plus(others)
                # No await in between: ``missing`` adds the chunks after ``_scanned_seq`` to the recorded ones.
                self._set_newly_missing_chunks(newest)
            self._scanned_index = index

    def _set_newly_missing_chunks(self, newest: list[_MissingChunk]) -> None:
        self._newly_missing = {one.ref.digest: one for one in newest if one.ref.digest not in self._still_missing}

    async def _queue_corrupt_chunks(self) -> None:
        if corrupt := self._corrupt_digests.copy():
            owned = [digest for digest in corrupt if digest[0] in self._owned_slots]
            found = await self._thread.call(lambda reader: list(map(reader.find_chunk, owned)))
            needed = {chunk[1].digest: _MissingChunk(*chunk) for chunk in found if chunk is not None}
            self._still_missing |= needed
            self._corrupt_digests -= corrupt
            for digest in corrupt - needed.keys():
                self._replicas.resolve_corruption(digest, None)

    async def _filter_absent_chunks(self, refs: list[ChunkRef]) -> list[ChunkRef]:
        present = await self._workers.run(self._replicas.local_presence_flags, [ref.digest for ref in refs])
        return [ref for ref, have in zip(refs, present, strict=True) if not have]

    async def _query_peers_for_lost_chunks(self) -> None:
        directories = self._replicas.peer_data_dir_uuids()
        if not self._lost_chunks:
            self._queried_peers, self._disconnected_peers = directories, set()
            return
        self._disconnected_peers |= {name for name, _ in directories if not self._transport.connected(name)}
        for name, uuid in sorted(self._unqueried_peers()):
            if await self._try_query_peer_for_lost_chunks(name):
                self._queried_peers.add((name, uuid))
                self._disconnected_peers.discard(name)

    async def _try_query_peer_for_lost_chunks(self, peer: str) -> bool:
        """Queue the lost chunks that a peer has or can restore. Return False if the peer does not respond."""
        lost = list(self._lost_chunks)
        for start in range(0, len(lost), limits.BACKFILL_FETCH_CHUNKS):
            page = lost[start : start + limits.BACKFILL_FETCH_CHUNKS]
            await self._request_replica_restore(peer, b"".join(page))
            found = await self._replicas.query_chunk_presence(peer, b"".join(page))
            if found is None:
                return False
            self._requeue_lost_chunks(digest for digest, there in zip(page, found, strict=False) if there)
        return True

    def _requeue_lost_chunks(self, digests: Iterable[bytes]) -> None:
        for digest in digests:
            self._still_missing[digest] = self._lost_chunks.pop(digest)
            self._complete_index = 0

    # --- fetching missing chunks ---------------------------------------------------------------------------------

    async def _fetch_missing_chunks(self) -> None:
        """Fetch missing chunks for at most one period, and determine which chunks no member has."""
        loop = asyncio.get_running_loop()
        deadline_s, before = loop.time() + self._period_s, len(self._still_missing)
        # The list is popped from its end: newest chunk first, and one page of lost chunks last.
        retried = dict(islice(self._lost_chunks.items(), limits.BACKFILL_PAGE_CHUNKS))
        waiting = [*retried.values(), *sorted(self._still_missing.values())]
        nowhere, oldest = set[bytes](), next(iter(retried), None)
        while waiting:
            page = [waiting.pop().ref for _ in range(min(len(waiting), limits.BACKFILL_FETCH_CHUNKS))]
            needed = await self._untrack_unneeded_chunks(await self._replicas.fetcher.filter_not_in_flight(page))
            sources, all_responded = await self._replicas.locate_replicas([ref.digest for ref in needed])
            if found := [digest for digest, peers in sources.items() if peers and digest in self._lost_chunks]:
                self._requeue_lost_chunks(found)
                self._queried_peers.clear()  # the same peers may have more lost chunks
            for digest in [digest for digest, peers in sources.items() if not peers]:
                # Try to restore only one lost chunk per round: a failing disk is slow to report an error.
                if (digest not in retried or digest == oldest) and await self._replicas.restore_local_replica(digest):
                    self._stop_tracking_missing_chunk(digest)
                elif all_responded and digest not in retried:
                    nowhere.add(digest)
            has_space = await self._try_fetch_chunks([ref for ref in needed if sources[ref.digest]], sources)
            if not has_space or loop.time() >= deadline_s:
                break
        if (missing := len(self._still_missing)) < before:
            _log.info("backfill: fetched %d chunks, %d are still missing on this node", before - missing, missing)
        await self._confirm_and_record_lost_chunks(nowhere)
        for digest in retried.keys() & self._lost_chunks.keys():
            self._lost_chunks[digest] = self._lost_chunks.pop(
                digest
            )  # move to the end, so the next round retries others

    async def _untrack_unneeded_chunks(self, page: list[ChunkRef]) -> list[ChunkRef]:
        """Return the chunks that are still absent and referenced, and stop tracking the others."""
        absent = await self._filter_absent_chunks(page)
        needed = await self._thread.call(
            lambda reader: [ref for ref in absent if reader.is_chunk_referenced(ref.digest)]
        )
        for ref in page:
            if ref not in needed:
                self._stop_tracking_missing_chunk(ref.digest, None if ref in absent else "an upload")
        return needed

    async def _try_fetch_chunks(self, refs: list[ChunkRef], sources: dict[bytes, list[str]]) -> bool:
        """Fetch chunks from the peers that have them. Return False if the disk is full, which ends the round."""
        if self._replicas.store.full:
            return False
        loop = asyncio.get_running_loop()
        has_space, deadline_s = True, loop.time() + self._period_s
        semaphore = asyncio.Semaphore(self._replicas.fetcher.max_concurrent_fetches())

        async def fetch(ref: ChunkRef) -> None:
            nonlocal has_space
            async with semaphore:
                if not has_space or loop.time() >= deadline_s:
                    return
                await self._throttle.acquire(ref.length)
                try:
                    await self._replicas.fetch(ref, sources[ref.digest])
                except RaftfsError as error:
                    _log.debug("cannot backfill yet: %s", error.detail)
                    return
                if await self._filter_absent_chunks([ref]):
                    has_space = False  # fetched, but it could not be stored
                else:
                    self._stop_tracking_missing_chunk(ref.digest)

        async with asyncio.TaskGroup() as group:
            for ref in refs:
                group.create_task(fetch(ref))
        return has_space

    def _stop_tracking_missing_chunk(self, digest: bytes, source: str | None = None) -> None:
        """Stop tracking a missing chunk, because it arrived from ``source`` or is no longer needed on this node."""
        for known in (self._still_missing, self._newly_missing, self._lost_chunks):
            known.pop(digest, None)
        self._replicas.resolve_corruption(digest, source)

    async def _restore_replicas_on_all_peers(self, digests: Sequence[bytes]) -> set[bytes]:
        """Make every peer restore its evicted or quarantined replicas of these chunks, and return the restored digests.
        A peer that does not own a chunk never does so on its own."""
        peers = [member.id for member in self._consensus.configuration.members if member.id != self._me]
        restored = set[bytes]()
        for start in range(0, len(digests), limits.BACKFILL_FETCH_CHUNKS):
            page = digests[start : start + limits.BACKFILL_FETCH_CHUNKS]
            for response in await asyncio.gather(
                *(self._request_replica_restore(peer, b"".join(page)) for peer in peers)
            ):
                restored |= {digest for digest, found in zip(page, response, strict=False) if found}
        return restored

    async def _request_replica_restore(self, peer: str, digests: bytes) -> bytes:
        try:
            return await self._transport.request(peer, "chunk.reclaim", digests, timeout_s=limits.CHUNK_GET_S_MAX)
        except RaftfsError:
            return b""

    async def _on_replica_restore_request(self, peer: str, payload: memoryview) -> bytes:
        """Restore the intact evicted or quarantined replicas of these chunks. Respond with 1 or 0 for each digest."""
        digests = parse_digests(payload, limits.BACKFILL_FETCH_CHUNKS)
        return bytes([await self._replicas.restore_local_replica(digest) for digest in digests])

    async def _confirm_and_record_lost_chunks(self, nowhere: Set[bytes]) -> None:
        """Mark the chunks that no member has as lost, and log the affected files once."""
        if nowhere:
            # The local state may lag and still reference chunks that the other members have correctly deleted.
            await self._consensus.barrier(timeout_s=self._timeout_s)
            restored = await self._restore_replicas_on_all_peers(sorted(nowhere)) if self._table_number else set()
            refs = [self._still_missing[digest].ref for digest in nowhere - restored if digest in self._still_missing]
            lost = [ref.digest for ref in await self._untrack_unneeded_chunks(refs)]
            self._lost_chunks |= {digest: self._still_missing.pop(digest) for digest in lost}
        if self._lost_chunks.keys() == self._logged_lost_digests:
            return
        digests, more = frozenset(self._lost_chunks), self._lost_chunks.keys() - self._logged_lost_digests
        self.lost_files = await self._thread.call(lambda reader: reader.find_chunk_uses(digests)) if digests else []
        self._logged_lost_digests = digests
        if more:
            files = [f"{each.path} ({each.kind} of revision {each.revision})" for each in self.lost_files]
            shown = "; ".join(files[: limits.LOST_FILES_LOGGED_MAX])
            chunks, affected = plural(len(digests), "chunk"), plural(len(files), "file")
            _log.error("no member has an intact replica of %s. This affects %s: %s", chunks, affected, shown)


def _scan_all_chunks(
    store: ChunkStore, lost: Set[bytes], slots: Container[int], reader: Reader
) -> tuple[int, int, list[_MissingChunk], MissingChunkTotals]:
    """Compare the chunk files of these slots with the state. Return the applied index, the newest chunk's number, the
    newest missing chunks, and the totals of the other missing chunks."""
    index, seq = reader.applied_position().index, reader.last_chunk_seq()

    def missing() -> Iterator[_MissingChunk]:
        for slot in filter(slots.__contains__, range(FOLDERS)):
            referenced = reader.chunks_in_slot(slot)
            for digest in referenced.keys() - store.digests_in_slot(slot) - lost:
                number, length = referenced[digest]
                yield _MissingChunk(number, ChunkRef(digest, length))

    return index, seq, *_select_newest_missing(missing())


def _select_newest_missing(missing: Iterable[_MissingChunk]) -> tuple[list[_MissingChunk], MissingChunkTotals]:
    """Return the newest missing chunks that fit in the queue, and the totals of the others."""
    count = size = 0

    def counted() -> Iterator[_MissingChunk]:
        nonlocal count, size
        for chunk in missing:
            count, size = count + 1, size + chunk.ref.length
            yield chunk

    newest = heapq.nlargest(limits.BACKFILL_QUEUE_CHUNKS_MAX, counted())
    return newest, MissingChunkTotals(count - len(newest), size - MissingChunkTotals.from_chunks(newest).bytes)


def _read_new_chunk_references(after: int, reader: Reader) -> list[tuple[int, ChunkRef]]:
    return reader.chunks_in_sequence_order(after, limits.BACKFILL_PAGE_CHUNKS)
