"""Backfill: finds the chunks that this node should have but lacks, and fetches them newest first at a bounded rate."""

import asyncio
import logging
from collections.abc import Iterable, Sequence, Set
from functools import partial
from itertools import islice
from typing import Final

from raftfs import limits
from raftfs.common.disk.cached_reads import NotCached, if_cached
from raftfs.common.wording import plural
from raftfs.errors import RaftfsError
from raftfs.server.chunks import FOLDERS
from raftfs.server.service.chunk_replication import backfill_scans
from raftfs.server.service.chunk_replication.backfill_cursor import BackfillCursor, CursorFile
from raftfs.server.service.chunk_replication.backfill_transfers import BackfillTransfers
from raftfs.server.service.chunk_replication.missing_chunks import (
    Backlog,
    MissingChunk,
    MissingChunks,
    MissingChunkTotals,
    Shortfall,
)
from raftfs.server.service.chunk_replication.peer_requests import parse_digests
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.state import Reader
from raftfs.server.state.commands import ChunkRef
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from raftfs.server.state.reads.chunks import estimate_chunks_after_seq, find_chunks, last_chunk_seq

_log = logging.getLogger(__name__)

_SCAN_DELAY_S_MAX: Final = 60.0
"""If a scan is this late, the chunks that wait for it are reported as under-replicated: nothing would fetch them."""


class Backfill:
    """Finds missing chunks and fetches them, in rounds. Serves ``chunk.reclaim``, ``chunk.search`` and ``chunk.lost``.

    A new node compares all chunk file names with the state, once. Later rounds follow the state's list of newly
    referenced chunks, add local replicas that were found corrupt, and compare only the directories that another program
    has changed. A restart continues from the saved cursor. A new chunk is fetched only if it is missing in two rounds,
    because it may already be in flight.

    With a placement table, only the chunks of this node's slots count. A new table restarts the scan, because it may
    assign old chunks to this node.

    A chunk is *lost* if every member has reported that it lacks the chunk. A member that joins or reconnects later may
    still have it, so this node is not complete until it has queried that member too.
    """

    def __init__(self, context: ServiceContext, replicas: Replicas) -> None:
        self._me = context.config.id
        self._replicas, self._reader, self._thread = replicas, context.reader, context.housekeeping
        self._workers, self._consensus = context.workers, context.consensus
        self._period_s, self._timeout_s = context.config.backfill_period_s, context.config.request_deadline_s
        self._store = replicas.store
        self._clock = context.clock
        self._transfers = BackfillTransfers(context, replicas)
        self._cursor_file = CursorFile(context.config.data_dir, replicas.store.directories)
        self._table_number = 0  # the placement table that the scan is based on
        self._owned_slots: Set[int] = frozenset(range(FOLDERS))  # this node's slots in that table
        # Invariant: each assigned chunk up to this number is stored, in ``missing``, in ``_corrupt_digests``, or in one
        # of ``_slots_to_compare``. None until the first round has read it from the cursor or the state.
        self._scanned_seq: int | None = None
        self.missing = MissingChunks()
        self._corrupt_digests: set[bytes] = set()  # local replicas found corrupt since the last round
        self._arriving_digests: set[bytes] = set()  # queued, but probably in flight: none has had to be fetched since
        self._slots_to_compare: set[int] = set()
        self._is_counted = False  # the first comparison under this table has ended
        self._scanned_index = 0  # the chunks referenced at this log index have been scanned
        self._scanned_s = context.clock.monotonic()  # when the last scan ended
        self._complete_index = 0
        self._queried_peers: set[tuple[str, str]] = set()  # (id, directory UUID) queried for all lost chunks
        self._disconnected_peers: set[str] = set()  # disconnected at some time since that query
        self._needs_full_scan = False  # a chunk may be missing that earlier rounds did not find
        self._logged_lost_digests: frozenset[bytes] = frozenset()
        replicas.on_corruption = self.report_corrupt
        self._transport = context.transport
        self._transport.set_handler("chunk.reclaim", self._on_replica_restore_request)
        self._transport.set_handler("chunk.search", self._on_full_scan_request)
        self._transport.set_handler("chunk.lost", self._on_lost_query)

    def __repr__(self) -> str:
        return f"<Backfill, complete to entry {self.backfilled_index}, {len(self.missing.queued)} chunks queued>"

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
        if not self.missing.lost:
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
    def has_caught_up(self) -> bool:
        """Like ``is_complete``, but chunks may be in flight for several rounds, as they are on a slow link."""
        if self.missing.backlog or not self.missing.queued.keys() <= self._arriving_digests:
            return False
        return self.backfilled_index > 0

    @property
    def _has_pending_work(self) -> bool:
        is_fetching = bool(self.missing.queued or self.missing.backlog or self._corrupt_digests)
        return is_fetching or bool(self._slots_to_compare) or self._needs_full_scan

    @property
    def shortfall(self) -> Shortfall | None:
        """The assigned chunks that may be absent. None while directories are being compared with the state."""
        if self._scanned_seq is None or self._slots_to_compare or not self._uses_latest_table:
            return None
        unscanned = self._estimate_chunks_after(self._scanned_seq)
        missing = self.missing.totals.plus(unscanned).plus((len(self._corrupt_digests), 0))
        if self._clock.monotonic() - self._scanned_s > self._period_s + _SCAN_DELAY_S_MAX:
            return Shortfall(missing, unchecked=MissingChunkTotals(0, 0))
        unchecked = MissingChunkTotals(*unscanned)
        if self._complete_index:  # otherwise the node is catching up, and what it lacks is hardly in flight
            unchecked = unchecked.plus(MissingChunkTotals.from_chunks(self.missing.new.values()))
        return Shortfall(missing, unchecked)

    def _estimate_chunks_after(self, seq: int) -> tuple[int, int]:
        try:
            return if_cached(self._reader.run_query, estimate_chunks_after_seq, seq, self._owned_slots)
        except NotCached:  # a member whose status waits for the disk would look unreachable
            count = max(0, self._reader.run_query(last_chunk_seq) - seq)
            return count, count * limits.CHUNK_BYTES

    @property
    def lost_chunk_count(self) -> int:
        return self.missing.lost_count

    async def lost_flags(self, digests: Sequence[bytes]) -> bytes:
        """Return one byte for each of these absent chunks: 1 if all current members have reported that they lack it."""
        unlisted = set()
        if self.missing.lost_backlog:
            found = await self._thread.call(lambda reader: reader.run_query(find_chunks, digests))
            owned = [(seq, ref) for seq, ref in found if ref.digest[0] in self._owned_slots]
            unlisted = {ref.digest for seq, ref in owned if self.missing.lost_backlog.covers(seq)}
        if self._unqueried_peers():
            return bytes(len(digests))
        return bytes(digest in self.missing.lost or digest in unlisted for digest in digests)

    async def _on_lost_query(self, peer: str, payload: memoryview) -> bytes:
        return await self.lost_flags(parse_digests(payload, limits.BACKFILL_PAGE_CHUNKS))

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
        if digest[0] not in self._owned_slots or not self._is_counted or not self._uses_latest_table:
            return
        if seq > (self._scanned_seq or 0) or self.missing.backlog.covers(seq):
            return  # a scan will find it
        if self._is_listed(digest) or self.missing.lost_backlog.covers(seq):
            return
        if len(self._corrupt_digests) < self.missing.room:
            _log.error("chunk %s has disappeared from the disk", digest.hex())
            self._replicas.record_corruption(digest)
        else:  # too many to list
            self._slots_to_compare.add(digest[0])
            self._complete_index = 0

    def _is_listed(self, digest: bytes) -> bool:
        return self.missing.is_listed(digest) or digest in self._corrupt_digests

    def request_full_scan(self) -> None:
        """Make the next round compare all chunk files with the state, and query all members for the lost chunks."""
        self._needs_full_scan = True
        self._complete_index = 0

    async def _on_full_scan_request(self, peer: str, payload: memoryview) -> bytes:
        self.request_full_scan()
        return b""

    async def run_round(self) -> None:
        """Fetch the chunks that are still missing since the last round, for at most one period, then scan for more."""
        if self._scanned_seq is None:
            await self._try_resume_from_cursor()
        self._restart_scan_if_needed()
        await self._note_foreign_changes()
        await self._queue_corrupt_chunks()
        await self._query_peers_for_lost_chunks()
        await self._queue_new_chunks()
        await self._fetch_missing_chunks()
        self._update_backfilled_index()
        await self._compare_slots()
        await self._scan_new_chunks()
        self._update_backfilled_index()
        await self._save_cursor()

    def _update_backfilled_index(self) -> None:
        if not (self.missing.new or self._has_pending_work):
            self._complete_index = self._scanned_index

    # --- the cursor ----------------------------------------------------------------------------------------------

    @property
    def _directory_uuid(self) -> str:
        record = self._consensus.configuration.get(self._me)
        return "" if record is None else record.uuid

    async def _try_resume_from_cursor(self) -> None:
        if not self._store.directories.is_enabled:
            return
        loaded = await self._workers.run(self._cursor_file.load)
        if loaded is None:
            return
        cursor, changed_slots = loaded
        table = self._reader.placement()
        if (cursor.directory_uuid, cursor.table_number) != (self._directory_uuid, table.number):
            return
        owned_slots = {slot for slot in range(FOLDERS) if table.owns_slot(self._me, slot)}
        # A power failure can take the state back. Chunks that it does not have yet must be scanned when they return.
        scanned_seq = min(cursor.scanned_seq, self._reader.run_query(last_chunk_seq))

        def find_missing(reader: Reader) -> list[MissingChunk]:
            suspects = {*cursor.listed, *self._store.quarantined_digests()}
            owned = [digest for digest in sorted(suspects) if digest[0] in owned_slots]
            return backfill_scans.find_missing(self._store, owned, reader)

        found = await self._thread.call(find_missing)
        self._table_number = table.number
        self._owned_slots = owned_slots
        self._scanned_seq = scanned_seq
        self.missing.backlog = Backlog(cursor.backlog)
        self.missing.enqueue(chunk for chunk in found if chunk.seq <= scanned_seq)
        self._slots_to_compare = changed_slots & owned_slots
        self._is_counted = not self._slots_to_compare
        if self._is_counted:
            self._cursor_file.start_marking()

    async def _save_cursor(self) -> None:
        if self._scanned_seq is None or self._slots_to_compare or not self._store.directories.is_enabled:
            return
        backlog = Backlog(self.missing.backlog.ranges)
        backlog.add(*self.missing.lost_backlog.ranges)  # a new process asks the members again
        listed = sorted({*self.missing.listed_digests(), *self._corrupt_digests})
        cursor = BackfillCursor(self._directory_uuid, self._table_number, self._scanned_seq, listed, backlog.ranges)
        await self._workers.run(self._cursor_file.save, cursor)

    # --- finding missing chunks ----------------------------------------------------------------------------------

    def _restart_scan_if_needed(self) -> None:
        """Start from scratch if there is no cursor, the placement table has changed, or a full scan was requested. This
        must run before the scan reads the applied index, so that the log contains the table at every index scanned
        under it."""
        table = self._reader.placement()
        if self._needs_full_scan:
            self._needs_full_scan = False
            self._queried_peers = set()
        elif self._scanned_seq is not None and table.number == self._table_number:
            return
        self._table_number = table.number
        self._owned_slots = {slot for slot in range(FOLDERS) if table.owns_slot(self._me, slot)}
        self._slots_to_compare = set(self._owned_slots)
        self._is_counted = False
        self._scanned_seq = self._reader.run_query(last_chunk_seq)
        self._scanned_index = self._complete_index = 0
        self.missing.lost_backlog = Backlog()
        self.missing.backlog = Backlog()
        for digest in self.missing.listed_digests():
            if digest[0] not in self._owned_slots:
                self._stop_tracking_missing_chunk(digest)

    async def _note_foreign_changes(self) -> None:
        if self._store.directories.is_enabled:
            changed = await self._workers.run(self._store.directories.take_foreign_changes)
            self._slots_to_compare |= changed & self._owned_slots
        if self._slots_to_compare:
            self._complete_index = 0
            await self._workers.run(self._cursor_file.delete)

    async def _compare_slots(self) -> None:
        """Compare the directories of ``_slots_to_compare`` with the state."""
        if not self._slots_to_compare:
            return
        self.missing.retry_unlisted_lost()  # a vanished chunk would otherwise hide among them
        scanned_seq = self._scanned_seq or 0
        counted = Backlog(self.missing.backlog.ranges)

        def is_wanted(digest: bytes, seq: int) -> bool:
            return seq <= scanned_seq and not self._is_listed(digest) and not (counted and counted.covers(seq))

        # Each slot once per round, even if the scrub reports it again.
        waiting = sorted(self._slots_to_compare)
        while waiting:
            found = await self._thread.call(partial(backfill_scans.compare_slots, self._store, waiting, is_wanted))
            waiting = waiting[len(found.slots) :]
            if self._is_counted:
                for chunk in found.newest:
                    self.report_absent(chunk.ref.digest, chunk.seq)
            self.missing.add_new(chunk for chunk in found.newest if chunk.ref.digest not in self._corrupt_digests)
            if found.others is not None:
                self.missing.backlog.add(found.others)
            self._slots_to_compare.difference_update(found.slots)

    async def _scan_new_chunks(self) -> None:
        self._is_counted = True
        index = await self._thread.call(lambda reader: reader.applied_position().index)
        while True:
            first_seq = (self._scanned_seq or 0) + 1
            page = await self._thread.call(
                partial(backfill_scans.scan_newer_chunks, self._store, self._owned_slots, first_seq)
            )
            # No await in between: ``shortfall`` adds the chunks after ``_scanned_seq`` to the known ones.
            self._scanned_seq = page.next_seq - 1
            self.missing.add_new(page.missing)
            if page.is_last:
                break
        self._scanned_index = index
        self._scanned_s = self._clock.monotonic()

    async def _queue_new_chunks(self) -> None:
        """A queued chunk counts as under-replicated, so first drop those that were only in flight."""
        newest = islice(reversed(self.missing.new.values()), limits.BACKFILL_PAGE_CHUNKS)
        refs = [chunk.ref for chunk in newest]
        if refs and self._complete_index:
            await self._untrack_unneeded_chunks(refs)
            self._arriving_digests |= self.missing.new.keys()
        self.missing.enqueue_new()
        self._arriving_digests &= self.missing.queued.keys()

    async def _queue_corrupt_chunks(self) -> None:
        if corrupt := self._corrupt_digests.copy():
            owned = [digest for digest in sorted(corrupt) if digest[0] in self._owned_slots]
            found = await self._thread.call(lambda reader: reader.run_query(find_chunks, owned))
            self.missing.enqueue(MissingChunk(seq, ref) for seq, ref in found)
            self._corrupt_digests -= corrupt
            for digest in corrupt - {ref.digest for _, ref in found}:
                self._replicas.resolve_corruption(digest, None)

    async def _queue_page_of_backlog(self) -> list[ChunkRef]:
        """Queue the missing chunks among the newest of the backlog, and return them."""
        count = min(self.missing.capacity // 2, self.missing.room)  # many, so that each directory gets several
        newest = self.missing.backlog.ranges[-1]
        page = await self._thread.call(
            partial(backfill_scans.scan_range_downwards, self._store, self._owned_slots, newest, count)
        )
        found = [chunk for chunk in page.missing if not self._is_listed(chunk.ref.digest)]
        self.missing.backlog.shorten_newest_range(page.next_seq, MissingChunkTotals.from_chunks(found))
        self.missing.enqueue(found)
        return [chunk.ref for chunk in found]

    # --- fetching missing chunks ---------------------------------------------------------------------------------

    async def _fetch_missing_chunks(self) -> None:
        """Fetch missing chunks for at most one period, and determine which chunks no member has."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._period_s
        fetched_before = self._replicas.counters.fetched
        waiting = sorted(self.missing.queued.values(), key=lambda chunk: chunk.seq, reverse=True)
        nowhere = set[bytes]()
        while waiting or (self.missing.backlog and self.missing.room):
            if waiting:
                page = await self._replicas.fetcher.filter_not_in_flight(
                    [chunk.ref for chunk in waiting[: limits.BACKFILL_PAGE_CHUNKS]]
                )
                del waiting[: limits.BACKFILL_PAGE_CHUNKS]
                page = await self._untrack_unneeded_chunks(page)
            else:
                page = await self._queue_page_of_backlog()
                for digest in (await self._transfers.try_fetch_from_owners(page)).stored:
                    self._stop_tracking_missing_chunk(digest)
                page = [ref for ref in page if ref.digest in self.missing.queued]
            if not await self._fetch_page(page, nowhere) or loop.time() >= deadline_s:
                break
        else:
            await self._retry_lost_chunks()
        if fetched := self._replicas.counters.fetched - fetched_before:
            left = self.missing.totals.chunks
            _log.info("backfill: fetched %d chunks, %d are still missing on this node", fetched, left)
        await self._confirm_lost_chunks(nowhere)
        await self._log_newly_lost_chunks()

    async def _fetch_page(self, refs: list[ChunkRef], nowhere: set[bytes]) -> bool:
        """Fetch these queued chunks, and add those that no member has to ``nowhere``. Return False if the disk takes no
        more chunks, which ends the round."""
        if not refs:
            return True
        self._arriving_digests.clear()
        sources, all_responded = await self._replicas.locate_replicas([ref.digest for ref in refs])
        if unavailable := [digest for digest, peers in sources.items() if not peers]:
            restored = await self._replicas.restore_local_replicas(unavailable)
            for digest in restored:
                self._stop_tracking_missing_chunk(digest)
            if all_responded:
                nowhere |= set(unavailable) - restored
        outcome = await self._transfers.fetch([ref for ref in refs if sources[ref.digest]], sources)
        for digest in outcome.stored:
            self._stop_tracking_missing_chunk(digest)
        return outcome.can_store

    async def _untrack_unneeded_chunks(self, page: list[ChunkRef]) -> list[ChunkRef]:
        """Return the chunks that are still absent and referenced, and stop tracking the others."""

        def check(reader: Reader) -> tuple[set[bytes], set[bytes]]:
            absent = [ref.digest for ref in page if not self._store.has(ref.digest)]
            return set(absent), {ref.digest for _, ref in reader.run_query(find_chunks, absent)}

        absent, needed = await self._thread.call(check)
        for ref in page:
            if ref.digest not in needed:
                self._stop_tracking_missing_chunk(ref.digest, None if ref.digest in absent else "an upload")
        return [ref for ref in page if ref.digest in needed]

    def _stop_tracking_missing_chunk(self, digest: bytes, source: str | None = None) -> None:
        """Stop tracking a missing chunk, because it arrived from ``source`` or is no longer needed on this node."""
        self.missing.discard(digest)
        self._replicas.resolve_corruption(digest, source)

    # --- lost chunks ---------------------------------------------------------------------------------------------

    async def _retry_lost_chunks(self) -> None:
        """Look for one page of the lost chunks again."""
        lost = self.missing.lost
        page = [chunk.ref for chunk in islice(lost.values(), limits.BACKFILL_PAGE_CHUNKS)]
        if not page:
            return
        for ref in page:  # move them to the end, so that the next round retries others
            lost[ref.digest] = lost.pop(ref.digest)
        lost[page[0].digest] = lost.pop(page[0].digest)  # and starts with another one
        page = await self._untrack_unneeded_chunks(page)
        # Try to restore only one per round: a failing disk is slow to report an error.
        if page and await self._replicas.restore_local_replica(page[0].digest):
            self._stop_tracking_missing_chunk(page.pop(0).digest)
        sources, _ = await self._replicas.locate_replicas([ref.digest for ref in page])
        if found := [ref for ref in page if sources[ref.digest]]:
            self._requeue_lost_chunks(ref.digest for ref in found)
            self.missing.retry_unlisted_lost()
            self._queried_peers.clear()  # the same peers may have more lost chunks
            await self._fetch_page(found, set())

    async def _query_peers_for_lost_chunks(self) -> None:
        directories = self._replicas.peer_data_dir_uuids()
        if not self.missing.lost:
            self._queried_peers, self._disconnected_peers = directories, set()
            return
        self._disconnected_peers |= {name for name, _ in directories if not self._transport.connected(name)}
        for name, uuid in sorted(self._unqueried_peers()):
            if await self._try_query_peer_for_lost_chunks(name):
                if self.missing.lost_backlog:
                    self.missing.retry_unlisted_lost()
                    self._complete_index = 0
                self._queried_peers.add((name, uuid))
                self._disconnected_peers.discard(name)

    async def _try_query_peer_for_lost_chunks(self, peer: str) -> bool:
        """Queue the lost chunks that a peer has or can restore. Return False if the peer does not respond."""
        lost = list(self.missing.lost)
        for start in range(0, len(lost), limits.BACKFILL_FETCH_CHUNKS):
            page = lost[start : start + limits.BACKFILL_FETCH_CHUNKS]
            await self._request_replica_restore(peer, b"".join(page))
            found = await self._replicas.query_chunk_presence(peer, b"".join(page))
            if found is None:
                return False
            self._requeue_lost_chunks(digest for digest, there in zip(page, found, strict=False) if there)
        return True

    def _requeue_lost_chunks(self, digests: Iterable[bytes]) -> None:
        if chunks := [self.missing.lost[digest] for digest in digests]:
            self.missing.enqueue(chunks)
            self._complete_index = 0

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
        restored = await self._replicas.restore_local_replicas(digests)
        return bytes(digest in restored for digest in digests)

    async def _confirm_lost_chunks(self, nowhere: Set[bytes]) -> None:
        """Mark the chunks that no member has as lost."""
        if not nowhere:
            return
        # The local state may lag and still reference chunks that the other members have correctly deleted.
        await self._consensus.barrier(timeout_s=self._timeout_s)
        restored = await self._restore_replicas_on_all_peers(sorted(nowhere)) if self._table_number else set()
        queued = self.missing.queued
        refs = [queued[digest].ref for digest in sorted(nowhere - restored) if digest in queued]
        self.missing.mark_lost(ref.digest for ref in await self._untrack_unneeded_chunks(refs))

    async def _log_newly_lost_chunks(self) -> None:
        """Name the affected files if there are more lost chunks than before. That takes a scan of the database."""
        digests = frozenset(self.missing.lost)
        if digests - self._logged_lost_digests:
            uses = await self._thread.call(lambda reader: reader.run_query(find_chunk_uses, digests))
            shown = "; ".join(
                f"{use.path} ({use.kind} of revision {use.revision})" for use in uses[: limits.LOST_FILES_LOGGED_MAX]
            )
            affected = plural(len(uses), "file")
            if self.missing.lost_backlog or self.missing.backlog:
                affected = f"at least {affected}"
            chunks = plural(self.missing.lost_count, "chunk")
            _log.error("no member has an intact replica of %s. This affects %s: %s", chunks, affected, shown)
        self._logged_lost_digests = digests
