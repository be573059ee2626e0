"""Scrubbing: a node periodically reads its log, database and chunks, to find corruption while intact replicas exist.

Every byte is read from the disk itself and verified against its checksum, at a bounded rate. A corrupt chunk is
quarantined, and backfill replaces it. A corrupt small content is fetched immediately. A corrupt log segment is deleted
once its entries are durable in the database. A corrupt database is replaced by a state snapshot from the leader, and
the node serves no reads until then. If no member can provide one, single flipped bits are corrected.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal

import msgspec

from raftfs import limits
from raftfs.disk import fsync
from raftfs.errors import CorruptData, RaftfsError
from raftfs.net.decoding import UNDECODABLE
from raftfs.server.chunks import FOLDERS, ChunkCorrupt, ChunkMissing
from raftfs.server.consensus import verify_segment
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.cluster.status import Cluster
from raftfs.server.service.context import Context
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.service.repair.state_transfer import SnapshotFetcher
from raftfs.server.service.reports import Damage, ScrubReport
from raftfs.server.service.workers import Throttle
from raftfs.server.state import PAGE_BYTES, StateMachine, UploadAbort
from raftfs.server.state.storage.page_checksums import PageDamaged

_log = logging.getLogger(__name__)

_START: Final = b"start"
_ENTRY: Final = b"entry"
_FILE: Final = "scrub.json"
_decoder: Final = msgspec.json.Decoder(ScrubReport)


class _Pass(msgspec.Struct):
    """The progress of one pass over all data, persisted in ``scrub.json``."""

    began_ms: int
    part: Literal["log", "state", "chunks", "done"] = "log"
    place: str = ""  # cursor: the last page or chunk read in this part
    bytes: int = 0
    last_ms: int | None = None  # end time of the last complete pass
    # Corruption of the log and database found in this pass: (description, member from which it was repaired).
    damages: list[tuple[str, str | None]] = msgspec.field(default_factory=list)
    found: int = 0  # corruptions of the log, database and packs, over all passes
    hurried: bool = False  # unthrottled, because a client is waiting or other corruption was found
    differed_ms: int | None = None  # when the local state was last replaced because it had diverged

    def next(self, now_ms: int, *, hurried: bool) -> _Pass:
        return _Pass(now_ms, last_ms=self.last_ms, found=self.found, hurried=hurried, differed_ms=self.differed_ms)


def _load_pass(path: Path, now_ms: int) -> _Pass:
    """Return the persisted progress, or a new pass if the file is unreadable, which is harmless."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Pass)
    except (OSError, *UNDECODABLE):
        return _Pass(now_ms)


def request_pass(data_dir: Path, now_ms: int) -> None:
    """Make a stopped node scrub all of its data at full speed when it starts."""
    path = data_dir / _FILE
    fsync.write_durably(path, msgspec.json.encode(_load_pass(path, now_ms).next(now_ms, hurried=True)))


class Scrub:
    """Reads all of this node's data once per period, and triggers the repair of any corruption."""

    def __init__(
        self, context: Context, replicas: Replicas, backfill: Backfill, snapshots: SnapshotFetcher,
        repair: ContentRepair, cluster: Cluster, proposer: Proposer,
    ) -> None:  # fmt: skip
        config = context.config
        self._me, self._path = config.id, config.data_dir / _FILE
        self._replicas, self._backfill, self._snapshots = replicas, backfill, snapshots
        self._thread, self._workers, self._background = context.housekeeping, context.workers, context.background
        self._consensus, self._transport, self._clock = context.consensus, context.transport, context.clock
        self._verify_pages, self._cluster, self._proposer = context.verify_pages, cluster, proposer
        self._throttle, self._period_s = Throttle(config.scrub_mb_per_s * 1e6), config.scrub_period_days * 86400
        self._pass = _load_pass(self._path, self._clock.wall_ms())
        self._stored_s = 0.0  # monotonic time at which the progress was last persisted
        self._running: asyncio.Task[None] | None = None
        self._repair, repair.on_found = repair, self._count_damage
        self.bytes_read = 0  # since the process started
        # Intervals: between checks whether a pass is due, between saves of the progress, and between retries.
        self.look_s, self.note_s, self.retry_s = limits.SCRUB_LOOK_S, limits.SCRUB_NOTE_S, limits.SCRUB_RETRY_S
        self._transport.handle("scrub", self._on_ask)

    def __repr__(self) -> str:
        return f"<Scrub of {self._me}, {self._pass}>"

    # --- schedule ------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Start a pass whenever one is due, or resume the pass that a restart interrupted."""
        if not self._pass.hurried:
            await asyncio.sleep(self.look_s)
        while True:
            if not self._is_running and self._is_due():
                self._begin()
            await asyncio.sleep(self.look_s)

    def now(self) -> None:
        """Start a pass at full disk speed now, replacing a throttled pass that is running."""
        if self._is_running and self._pass.hurried:
            return
        if self._running is not None:
            self._running.cancel()
        self._pass = self._pass.next(self._clock.wall_ms(), hurried=True)
        self._begin()

    @property
    def _is_running(self) -> bool:
        return self._running is not None and not self._running.done()

    def _is_due(self) -> bool:
        if self._pass.part != "done":
            return True
        # A start time in the future came from a wrong clock, so a new pass is due.
        if 0 <= self._clock.wall_ms() - self._pass.began_ms < self._period_s * 1000:
            return False
        self._pass = self._pass.next(self._clock.wall_ms(), hurried=False)
        return True

    def _begin(self) -> None:
        self._running = self._background.spawn(self._read_all(), "scrub")

    async def _store_pass(self) -> None:
        self._stored_s = self._clock.monotonic()
        await self._workers.run(fsync.write_durably, self._path, msgspec.json.encode(self._pass))

    # --- reading -------------------------------------------------------------------------------------------------

    async def _read_all(self) -> None:
        done = self._pass
        if done.part == "log":
            await self._read_log()
            done.part = "state"
        if done.part == "state":
            try:
                await self._read_state()
            except CorruptData as error:
                return await self.renew_state(error)
            done.part, done.place = "chunks", ""
        for first in range(int(done.place[:2] or "0", 16), FOLDERS):
            await self._read_folder(first)
        done.part, done.last_ms, done.hurried = "done", self._clock.wall_ms(), False
        await self._store_pass()
        _log.info("scrub: verified %d bytes of the Raft log, the state database and chunks", done.bytes)
        return None

    async def _read_log(self) -> None:
        for path, last in self._consensus.log_files:
            try:
                await self._verify(partial(self._workers.run, verify_segment, path, last))
            except CorruptData as error:
                _log.error(
                    "%s: the segment will be deleted once the state database contains all of its entries", error.detail
                )
                self._pass.damages.append((error.detail, self._me))
                self._pass.found += 1
                self._consensus.discard_log(path)
                self._background.spawn(self._replace_segment(path), "new log segment")

    async def _replace_segment(self, path: Path) -> None:
        """Append log entries until a corrupt segment is deleted. The newest segment can be deleted only after another
        entry, so on an idle cluster it would remain and prevent the node from restarting."""
        while any(path == present for present, _ in self._consensus.log_files):
            if (leader := self._consensus.leader_id) == self._me:
                await self._write_entry()
            elif leader is not None:
                await self._ask(leader, _ENTRY)
            await asyncio.sleep(self.retry_s)

    async def _write_entry(self) -> None:
        with suppress(RaftfsError):  # no upload has this id, so the command changes nothing
            await self._proposer.propose(UploadAbort(0))

    async def _read_state(self) -> None:
        """Verify the database, then the packs. The cursor is the next page, or ``+`` and the last content id."""
        page, _, content = self._pass.place.partition("+")
        if not content:
            first = int(page or "1")
            while await self._verify(partial(self._workers.run, self._check_pages, first)):
                first += limits.SCRUB_PAGES
                self._pass.place = str(first)
        last: int | None = int(content or "0")

        async def look() -> int:
            nonlocal last
            last, size = await self._repair.verify(last or 0)
            return size

        while last is not None:
            self._pass.place = f"+{last}"
            await self._verify(look)
        await self._repair.settle()

    def _count_damage(self) -> None:
        self._pass.found += 1

    @property
    def _is_alone(self) -> bool:
        return self._consensus.configuration.voters == {self._me}

    async def replace_state(self, error: CorruptData) -> None:
        """Replace a diverged state using ``repair_state``. If the state diverged shortly before too, first wait out a
        cooldown without serving reads: the cause persists, and the node would serve wrong data between replacements."""
        self._consensus.withdraw(error.detail)
        before_ms, now_ms = self._pass.differed_ms, self._clock.wall_ms()
        if before_ms is not None and 0 <= now_ms - before_ms < limits.STATE_REST_S * 1000:
            rest_s = limits.STATE_REST_S - (now_ms - before_ms) / 1000
            again = (
                f"{error.detail}, for the second time: this member serves no reads for {rest_s / 60:.0f} minutes, "
                "then fetches a state snapshot"
            )
            _log.critical("%s. Check which releases the members run, and test this machine's RAM", again)
            self._consensus.withdraw(again)
            await asyncio.sleep(rest_s)
        self._pass.differed_ms = self._clock.wall_ms()
        await self.renew_state(error)

    async def renew_state(self, error: CorruptData) -> None:
        """Replace the corrupt or diverged local state with a state snapshot from another member, or else correct it in
        place. The node then restarts, which ends this service."""
        _log.error("%s: this member serves no reads until its database is repaired", error.detail)
        damages = self._pass.damages
        damages.append((error.detail, None))
        self._pass.found += 1
        self._consensus.withdraw(f"{error.detail}; waiting for a state snapshot from another member")
        if self._is_alone and not await self._correct(error):
            return self._consensus.fail(error)
        source = self._me if self._is_alone else await self._copy_or_correct(error)
        _log.warning("%s: repaired from %s", error.detail, "its checksum" if source == self._me else source)
        damages[-1], self._pass.place = (error.detail, source), ""
        await self._store_pass()
        self._snapshots.ready.set()
        return None

    async def _copy_or_correct(self, error: CorruptData) -> str:
        """Fetch a state snapshot or, if no member can provide one, try to correct the corruption in place. Return the
        member that had the correct data."""
        copying = self._background.spawn(self._snapshots.renew(self._undamaged_voters), "copy of the state")
        try:
            while not copying.done() and await self._undamaged_voters():
                await asyncio.wait([copying], timeout=limits.SNAPSHOT_RETRY_S)
            if not copying.done():
                if await self._correct(error):
                    return self._me
                _log.critical(
                    "no reachable member has an intact state database to copy. Start the members that are down; if "
                    "all are corrupt, see 'Corruption on all members' on the Troubleshooting page"
                )
            return await copying
        finally:
            copying.cancel()

    async def _undamaged_voters(self) -> list[str]:
        statuses, voters = await self._cluster.ask_all(), self._consensus.configuration.voters
        return [name for name in sorted(voters) if (status := statuses.get(name)) and status.rejoining is None]

    async def _correct(self, error: CorruptData) -> bool:
        """Correct single flipped bits in the database. Return False if that does not repair the corruption, including
        when the page was rewritten in the meantime and may still contain it."""
        if not isinstance(error, PageDamaged):
            return False
        try:
            return error.page in await self._consensus.between_entries(StateMachine.correct_pages)
        except (CorruptData, OSError):
            return False

    def _check_pages(self, first: int) -> int:
        return PAGE_BYTES * self._verify_pages(first, limits.SCRUB_PAGES)

    async def _read_folder(self, first: int) -> None:
        store, done = self._replicas.store, self._pass
        names = await self._workers.run(store.names, first)
        for digest in sorted(names):
            if digest.hex() > done.place:
                await self._verify(partial(self._workers.run, store.verify, digest))
                done.place = digest.hex()
        held = await self._thread.call(lambda reader: reader.chunks_under(first))
        for digest in held.keys() - await self._workers.run(store.names, first):
            self._backfill.absent(digest, held[digest][0])

    async def _verify(self, look: Callable[[], Awaitable[int]]) -> int:
        """Call ``step``, which verifies some data, and return the bytes read (0 if the file is gone). Running out of
        file descriptors or memory is not corruption, so the step is then retried."""
        if self._clock.monotonic() - self._stored_s >= self.note_s:
            await self._store_pass()
        while True:
            try:
                size = await look()
                break
            except (FileNotFoundError, ChunkMissing):
                return 0  # deleted or garbage-collected in the meantime
            except ChunkCorrupt:
                return 0  # the store has quarantined the chunk, and backfill replaces it
            except (OSError, MemoryError) as error:
                _log.warning("scrub: a read failed and will be retried: %s", error)
                await asyncio.sleep(self.retry_s)
        self._pass.bytes += size
        self.bytes_read += size
        if not self._pass.hurried:
            await self._throttle.take(size)
        return size

    # --- reports -------------------------------------------------------------------------------------------------

    @property
    def found(self) -> int:
        """The number of corruptions ever found in this node's log, database and packs."""
        return self._pass.found

    def report(self) -> ScrubReport:
        """Return the progress and findings of the latest pass, with the corrupt chunks found since startup."""
        return ScrubReport(
            id=self._me,
            reachable=True,
            running=self._is_running or self._pass.hurried,
            part=self._pass.part,
            bytes=self._pass.bytes,
            began_ms=self._pass.began_ms,
            finished_ms=self._pass.last_ms,
            damages=[Damage(what=what, repaired_from=source) for what, source in self._damages()],
            lost_contents=self._repair.lost,
            lost_chunks=self._backfill.lost,
        )

    def _damages(self) -> Iterator[tuple[str, str | None]]:
        yield from self._pass.damages
        yield from self._repair.damages()
        for digest, source in self._replicas.damages.items():
            yield f"chunk {digest.hex()}", source

    async def report_all(self, *, start: bool = False) -> list[ScrubReport]:
        """Return every member's report. With ``start``, each member first starts an unthrottled pass."""
        if start:
            self.now()
        others = [member.id for member in self._consensus.configuration.members if member.id != self._me]
        answers = await asyncio.gather(*(self._ask(peer, _START if start else b"") for peer in others))
        return sorted([self.report(), *answers], key=lambda report: report.id)

    async def _ask(self, peer: str, payload: bytes) -> ScrubReport:
        try:
            answer = await self._transport.request(peer, "scrub", payload, timeout_s=limits.STATUS_S_MAX)
            return _decoder.decode(answer)
        except (RaftfsError, *UNDECODABLE):
            return ScrubReport(id=peer, reachable=False)

    async def _on_ask(self, peer: str, payload: memoryview) -> bytes:
        if bytes(payload) == _START:
            self.now()
        elif bytes(payload) == _ENTRY:
            await self._write_entry()
        return msgspec.json.encode(self.report())
