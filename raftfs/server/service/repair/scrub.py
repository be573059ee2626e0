"""Scrubbing: a node periodically reads its log, database and chunks, to find corruption while intact replicas exist.

Every byte is read from the disk itself and verified against its checksum, at the pace of ``scrub_pace``. A corrupt
chunk is quarantined, and backfill replaces it. A corrupt small content is fetched immediately. A corrupt log segment is
deleted once its entries are durable in the database. A corrupt database is replaced by a state snapshot from the
leader, and the node serves no reads until then. If no member can provide one, single flipped bits are corrected. The
same repair starts as soon as a query meets a corrupt page. An unreadable block is corruption too, but if the whole disk
has failed, the node repairs nothing and stops.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal

import msgspec
from pydantic import ValidationError

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import (
    DISK_ERRNOS,
    DiskFailed,
    UnreadableData,
    raise_for_metadata_error,
    require_working_disk,
)
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import CorruptData, RaftfsError
from raftfs.models import Damage, ScrubReport
from raftfs.server.chunks import FOLDERS
from raftfs.server.consensus import verify_segment
from raftfs.server.service.caller import NODE, CallerScope
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.repair.chunk_scrub import ChunkScrubber
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.service.repair.record_scrub import find_corrupt_records
from raftfs.server.service.repair.scrub_pace import ScrubPace, ScrubStep
from raftfs.server.service.repair.state_transfer import StateSnapshotFetcher
from raftfs.server.service.workers import Throttle
from raftfs.server.state import PAGE_BYTES, copy_size_upper_bound
from raftfs.server.state.commands import UploadAbort

_log = logging.getLogger(__name__)

STATE_REST_S: Final = 3600.0  # between two replacements of a diverged state
SCRUB_NOTE_S: Final = 60.0  # how often the scrub's position is saved
SCRUB_RETRY_S: Final = 10.0  # backoff after running out of memory or file descriptors
SCRUB_LOOK_S: Final = 60.0  # how often a node checks whether the next scrub is due

_START_PASS_REQUEST: Final = b"start"
_APPEND_ENTRY_REQUEST: Final = b"entry"
_PROGRESS_FILE: Final = "scrub.json"
_STATE_TIME_FRACTION: Final = 0.25  # of the time for a pass that the database and the packs may take at most
_LOG_SEGMENT_TIME_FRACTION: Final = 0.01  # likewise, for each segment of the log
_FILES_PER_CONTENT_BATCH: Final = 100  # chunk files that cost about as much CPU time as a full batch of small contents


class _ScrubPass(msgspec.Struct):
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
    chunk_bytes: int = 0  # the part of ``bytes`` that was read from chunks
    is_behind: bool = False  # this pass cannot finish within the period, or did not
    # False if 0.4.0 or older began this pass. Those did not check what they wrote, so the next pass is due at once.
    checks_lengths: bool = False

    def next_pass(self, now_ms: int, *, hurried: bool) -> _ScrubPass:
        return _ScrubPass(
            now_ms,
            last_ms=self.last_ms,
            found=self.found,
            hurried=hurried,
            differed_ms=self.differed_ms,
            checks_lengths=True,
        )


def _last_digest(progress: _ScrubPass) -> bytes:
    """Return the last chunk that was read, or the first byte of its slot."""
    try:
        return bytes.fromhex(progress.place or "00")
    except ValueError:  # the file is corrupt
        return b"\0"


def _load_pass(path: Path, now_ms: int) -> _ScrubPass:
    """Return the persisted progress, or a new pass if the file is unreadable, which is harmless."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=_ScrubPass)
    except (OSError, *UNDECODABLE):
        return _ScrubPass(now_ms, checks_lengths=True)


def request_scrub_at_startup(data_dir: Path, now_ms: int) -> None:
    """Make a stopped node scrub all of its data at full speed when it starts."""
    path = data_dir / _PROGRESS_FILE
    fsync.write_durably(path, msgspec.json.encode(_load_pass(path, now_ms).next_pass(now_ms, hurried=True)))


class Scrub:
    def __init__(
        self,
        context: ServiceContext,
        replicas: Replicas,
        backfill: Backfill,
        snapshots: StateSnapshotFetcher,
        repair: ContentRepair,
        cluster: ClusterView,
        proposer: Proposer,
    ) -> None:
        config = context.config
        self._me, self._path = config.id, config.data_dir / _PROGRESS_FILE
        self._replicas, self._backfill, self._snapshot_fetcher = replicas, backfill, snapshots
        self._workers, self._background = context.workers, context.background
        self._consensus, self._transport, self._clock = context.consensus, context.transport, context.clock
        self._verify_pages, self._cluster, self._proposer = context.verify_pages, cluster, proposer
        self._database_path = config.data_dir / "state.db"
        self._chunks = ChunkScrubber(context, replicas.store, backfill)
        self._pace = ScrubPace(config.scrub_period_days * 86400, config.scrub_mb_per_s * 1e6)
        self._throttle = Throttle(1.0)  # in seconds per second
        self._pass = _load_pass(self._path, self._clock.wall_ms())
        self._last_saved_s = 0.0  # monotonic time at which the progress was last persisted
        self._warned_pass: _ScrubPass | None = None  # the last pass that was logged as behind schedule
        self._pass_task: asyncio.Task[None] | None = None
        self._state_repair: asyncio.Task[None] | None = None  # once started, it ends with a restart of the node
        self._repair, repair.on_corruption = repair, self._increment_corruption_count
        self.bytes_read = 0  # since the process started
        # Intervals: between checks whether a pass is due, between saves of the progress, and between retries.
        self.poll_s, self.save_s, self.retry_s = SCRUB_LOOK_S, SCRUB_NOTE_S, SCRUB_RETRY_S
        self._transport.set_handler("scrub", self._on_scrub_request)

    def __repr__(self) -> str:
        return f"<Scrub of {self._me}, {self._pass}>"

    # --- schedule ------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Start a pass whenever one is due, or resume the pass that a restart interrupted."""
        if not self._pass.hurried:
            await asyncio.sleep(self.poll_s)
        while True:
            if not self._is_running and self._state_repair is None and self._try_prepare_due_pass():
                self._start_pass_task()
            await asyncio.sleep(self.poll_s)

    def start_unthrottled_pass(self) -> None:
        """Start a pass at full disk speed now, replacing a throttled pass that is running."""
        if self._is_running and self._pass.hurried:
            return
        if self._pass_task is not None:
            self._pass_task.cancel()
        damages = self._pass.damages
        self._pass = self._pass.next_pass(self._clock.wall_ms(), hurried=True)
        if self._state_repair is None:
            self._start_pass_task()
        else:  # the pass starts after the restart, and reports the repair
            self._pass.damages = damages

    @property
    def _is_running(self) -> bool:
        return self._pass_task is not None and not self._pass_task.done()

    @property
    def _elapsed_s(self) -> float:
        return (self._clock.wall_ms() - self._pass.began_ms) / 1000

    def _try_prepare_due_pass(self) -> bool:
        if self._pass.part != "done":
            return True
        # A start time in the future came from a wrong clock, so a new pass is due.
        if self._pass.checks_lengths and 0 <= self._elapsed_s < self._pace.period_s:
            return False
        self._pass = self._pass.next_pass(self._clock.wall_ms(), hurried=False)
        return True

    def _start_pass_task(self) -> None:
        self._pass_task = self._background.spawn(self._run_pass_or_log(), "scrub")

    async def _save_progress(self) -> None:
        self._last_saved_s = self._clock.monotonic()
        try:
            await self._workers.run(fsync.write_durably, self._path, msgspec.json.encode(self._pass))
        except OSError as error:  # a full disk must prevent neither the scrub nor a repair
            _log.warning("cannot record the progress of the scrub in %s: %s", self._path, error)

    # --- reading -------------------------------------------------------------------------------------------------

    async def _run_pass_or_log(self) -> None:
        try:
            await self._run_pass()
        except DiskFailed as error:
            self._consensus.fail(error)
        except RaftfsError as error:
            _log.warning("the scrub was interrupted and will resume: %s", error.detail)
        except Exception:
            _log.exception("the scrub failed and will resume")

    async def _run_pass(self) -> None:
        progress = self._pass
        if progress.part == "log":
            for problem in await self._read(partial(self._workers.run, find_corrupt_records, self._path.parent)):
                self._report_unrepaired(problem)
            await self._scrub_log()
            progress.part = "state"
        if progress.part == "state":
            try:
                await self._scrub_state()
            except CorruptData as error:
                return self._start_state_repair(error)
            progress.part, progress.place = "chunks", ""
        slot = _last_digest(progress)[0]
        while slot < FOLDERS:
            try:
                slot = await self._read(partial(self._chunks.skip_empty_slots, slot))
                await self._scrub_slot(slot)
            except UnreadableData as error:  # of a directory or an inode, which only a file system check can repair
                self._report_unrepaired(f"{error.detail}; check the file system")
            slot += 1
        progress.part, progress.last_ms, progress.hurried = "done", self._clock.wall_ms(), False
        await self._save_progress()
        _log.info("scrub: verified %d bytes of the Raft log, the state database and chunks", progress.bytes)
        return None

    def _report_unrepaired(self, problem: str) -> None:
        _log.error("%s", problem)
        if (problem, None) not in self._pass.damages:  # a resumed pass repeats some work
            self._pass.damages.append((problem, None))
            self._pass.found += 1

    async def _scrub_log(self) -> None:
        for path, last in self._consensus.retention.durable_log_segments:
            try:
                with suppress(FileNotFoundError):  # the log was compacted in the meantime
                    size = await self._read(partial(self._workers.run, verify_segment, path, last))
                    await self._count_and_wait(ScrubStep(size, end=_LOG_SEGMENT_TIME_FRACTION))
            except CorruptData as error:
                _log.error(
                    "%s: the segment will be deleted once the state database contains all of its entries", error.detail
                )
                self._pass.damages.append((error.detail, self._me))
                self._pass.found += 1
                self._consensus.retention.schedule_segment_deletion(path)
                self._background.spawn(self._advance_log_past_segment(path), "new log segment")

    async def _advance_log_past_segment(self, path: Path) -> None:
        """Append log entries until a corrupt segment is deleted. The newest segment can be deleted only after another
        entry, so on an idle cluster it would remain and prevent the node from restarting."""
        while any(path == present for present, _ in self._consensus.retention.durable_log_segments):
            if (leader := self._consensus.leader_id) == self._me:
                await self._propose_no_op()
            elif leader is not None:
                await self._request_report(leader, _APPEND_ENTRY_REQUEST)
            await asyncio.sleep(self.retry_s)

    async def _propose_no_op(self) -> None:
        with CallerScope(NODE), suppress(RaftfsError):  # no upload has this id, so the command changes nothing
            await self._proposer.propose(UploadAbort(0))

    async def _scrub_state(self) -> None:
        """Verify the database, then the packs. Progress is saved as a page number, or ``+`` and a content id."""
        page, _, content = self._pass.place.partition("+")
        total_bytes = await self._measure_state()

        async def count_and_wait(size: int, files: int = 0) -> None:
            share = max(size, files * PAGE_BYTES) / total_bytes  # contents that are in their rows add no bytes
            await self._count_and_wait(ScrubStep(size, files, end=_STATE_TIME_FRACTION * min(share, 1.0)))

        if not content:
            first = int(page or "1")
            while pages := await self._read(partial(self._workers.run, self._verify_database_pages, first)):
                await count_and_wait(pages * PAGE_BYTES)
                first += limits.SCRUB_PAGES
                self._pass.place = str(first)
        last: int | None = int(content or "0")
        while last is not None:
            self._pass.place = f"+{last}"
            last, size = await self._read(partial(self._repair.verify_and_repair_batch, last))
            await count_and_wait(size, 0 if last is None else _FILES_PER_CONTENT_BATCH)
        await self._repair.recheck_unrepaired()

    def _verify_database_pages(self, first: int) -> int:
        try:
            return self._verify_pages(first, limits.SCRUB_PAGES)
        except FileNotFoundError as error:  # the next start recreates the checksum file
            _log.warning("scrub: cannot verify the state database: %s", error)
            return 0

    async def _measure_state(self) -> int:
        while True:
            with suppress(FileNotFoundError):  # a pack was deleted in the meantime
                return max(await self._read(partial(self._workers.run, copy_size_upper_bound, self._database_path)), 1)
            await asyncio.sleep(self.retry_s)

    def _increment_corruption_count(self) -> None:
        self._pass.found += 1

    @property
    def _is_only_voter(self) -> bool:
        return self._consensus.configuration.voters == {self._me}

    async def replace_diverged_state(self, error: CorruptData) -> None:
        """Replace a diverged state like a corrupt one. If it also diverged recently, first wait out a cooldown
        without serving reads: the cause persists, and the node would serve wrong data between replacements."""
        self._consensus.invalidate_state(error.detail)
        before_ms, now_ms = self._pass.differed_ms, self._clock.wall_ms()
        if before_ms is not None and 0 <= now_ms - before_ms < STATE_REST_S * 1000:
            cooldown_s = STATE_REST_S - (now_ms - before_ms) / 1000
            again = (
                f"{error.detail}, for the second time: this member serves no reads for {cooldown_s / 60:.0f} minutes, "
                "then fetches a state snapshot"
            )
            _log.critical("%s. Check which releases the members run, and test this machine's RAM", again)
            self._consensus.invalidate_state(again)
            await asyncio.sleep(cooldown_s)
        self._pass.differed_ms = self._clock.wall_ms()
        self._start_state_repair(error)

    async def repair_state_when_corrupt(self, corruption: Future[CorruptData]) -> None:
        """Wait until a query meets corruption, then repair the database, and scrub the rest of the disk afterwards."""
        error = await asyncio.wrap_future(corruption)
        self.start_unthrottled_pass()
        self._start_state_repair(error)

    def _start_state_repair(self, error: CorruptData) -> None:
        if self._state_repair is not None:
            return
        if self._pass_task is not None:
            self._pass_task.cancel()
        self._state_repair = self._background.spawn(self._repair_state_or_stop(error), "database repair")

    async def _repair_state_or_stop(self, error: CorruptData) -> None:
        try:
            await self._repair_state(error)
        except Exception as failure:
            self._consensus.fail(failure)

    async def _repair_state(self, error: CorruptData) -> None:
        """Replace the corrupt or diverged local state with a state snapshot from another member, or else correct it in
        place. The node then restarts, which ends this service."""
        _log.error("%s: this member serves no reads until its database is repaired", error.detail)
        self._consensus.invalidate_state(f"{error.detail}; waiting for a state snapshot from another member")
        # SQLite reports a read from a failed disk as corruption.
        await self._read(partial(self._workers.run, require_working_disk, self._database_path.parent))
        await self._save_progress()  # a start reads few pages, so after a crash this pass must find the corruption
        corruptions = self._pass.damages
        corruptions.append((error.detail, None))
        self._pass.found += 1
        # A correction can be wrong, so it is tried only if no other member can provide a database.
        if self._is_only_voter and not await self._try_correct_flipped_bits(error):
            return self._consensus.fail(error)
        source = self._me if self._is_only_voter else await self._fetch_or_correct_state(error)
        _log.warning("%s: repaired from %s", error.detail, "its checksum" if source == self._me else source)
        corruptions[-1], self._pass.place = (error.detail, source), ""
        await self._save_progress()
        self._snapshot_fetcher.restart_needed.set()
        return None

    async def _fetch_or_correct_state(self, error: CorruptData) -> str:
        """Fetch a state snapshot, or else correct the corruption in place. Return the member with the correct data."""
        copying = self._background.spawn(
            self._snapshot_fetcher.fetch_replacement_state(self._intact_voters), "copy of the state"
        )
        try:
            while not copying.done() and await self._intact_voters():
                await asyncio.wait([copying], timeout=limits.SNAPSHOT_RETRY_S)
            if not copying.done():
                if await self._try_correct_flipped_bits(error):
                    return self._me
                _log.critical(
                    "no reachable member has an intact state database to copy. Start the members that are down; if "
                    "all are corrupt, see 'Corruption on all members' on the Troubleshooting page"
                )
            return await copying
        finally:
            copying.cancel()

    async def _intact_voters(self) -> list[str]:
        statuses, voters = await self._cluster.query_peer_statuses(), self._consensus.configuration.voters
        return [name for name in sorted(voters) if (status := statuses.get(name)) and status.rejoining is None]

    async def _try_correct_flipped_bits(self, error: CorruptData) -> bool:
        try:
            return await self._consensus.run_between_entries(
                lambda machine: machine.integrity.try_correct_bit_flips(error)
            )
        except OSError as failure:
            _log.error("cannot correct the state database: %s", failure)
            return False

    async def _scrub_slot(self, slot: int) -> None:
        progress = self._pass
        after: bytes | None = max(_last_digest(progress), bytes([slot]))
        while after is not None:
            progress.place = after.hex()
            after, step = await self._read(partial(self._chunks.verify_next_batch, after))
            await self._count_and_wait(step)
            progress.chunk_bytes += step.size
            self._check_schedule(step.end)
        await self._read(partial(self._chunks.report_unreferenced_files, slot))

    async def _read[T](self, read: Callable[[], Awaitable[T]]) -> T:
        """Return the result of ``read``, which verifies some data. Running out of file descriptors or memory is not
        corruption, so it is then retried. Raises CorruptData or DiskFailed."""
        if self._clock.monotonic() - self._last_saved_s >= self.save_s:
            await self._save_progress()
        while True:
            try:
                return await read()
            except FileNotFoundError, DiskFailed:
                raise
            except (OSError, MemoryError) as error:
                if isinstance(error, OSError) and error.errno in DISK_ERRNOS:  # from a call other than a read
                    await self._workers.run(raise_for_metadata_error, error, self._database_path)
                _log.warning("scrub: a read failed and will be retried: %s", error)
                await asyncio.sleep(self.retry_s)

    async def _count_and_wait(self, step: ScrubStep) -> None:
        self._pass.bytes += step.size
        self.bytes_read += step.size
        if not self._pass.hurried and (step.size or step.files):
            await self._throttle.acquire(self._pace.duration_s(step, self._elapsed_s))

    def _check_schedule(self, position: float) -> None:
        """Warn when it becomes apparent that this pass takes longer than the period."""
        progress, pace = self._pass, self._pace
        progress.is_behind = not progress.hurried and pace.is_behind(self._elapsed_s, position, progress.chunk_bytes)
        if not progress.is_behind or self._warned_pass is progress:
            return
        self._warned_pass = progress
        needed_bytes_per_s = pace.estimate_total_bytes(position, progress.chunk_bytes) / (pace.period_s / 2)
        if needed_bytes_per_s > pace.bytes_per_s_max:
            advice = f"Set scrub_mb_per_s to at least {needed_bytes_per_s / 1e6:.3g}, or increase scrub_period_days"
        else:
            advice = "Unless this node was stopped for long, check the load on its disk, or increase scrub_period_days"
        _log.warning(
            "the scrub cannot finish within its period of %g days: it has read %.0f %% of the chunks in %.1f days. %s",
            pace.period_s / 86400,
            100 * position,
            self._elapsed_s / 86400,
            advice,
        )

    # --- reports -------------------------------------------------------------------------------------------------

    @property
    def corruption_count(self) -> int:
        """The number of corruptions ever found in this node's log, database and packs."""
        return self._pass.found

    def report(self) -> ScrubReport:
        """Return the progress and findings of the latest pass, with the corrupt chunks found since startup."""
        return ScrubReport(
            id=self._me,
            reachable=True,
            running=self._is_running or self._pass.hurried,
            unthrottled=self._pass.hurried,
            part=self._pass.part,
            bytes=self._pass.bytes,
            began_ms=self._pass.began_ms,
            finished_ms=self._pass.last_ms,
            damages=[Damage(what=what, repaired_from=source) for what, source in self._list_corruptions()],
            behind_schedule=self._pass.is_behind,
            lost_contents=self._repair.lost_count,
            lost_chunks=self._backfill.lost_chunk_count,
        )

    def _list_corruptions(self) -> Iterator[tuple[str, str | None]]:
        yield from self._pass.damages
        yield from self._repair.list_corruptions()
        for digest, source in self._replicas.recent_corruptions.items():
            yield f"chunk {digest.hex()}", source

    async def collect_member_reports(self, *, start: bool = False) -> list[ScrubReport]:
        """Return every member's report. With ``start``, each member first starts an unthrottled pass."""
        if start:
            self.start_unthrottled_pass()
        others = [member.id for member in self._consensus.configuration.members if member.id != self._me]
        reports = await asyncio.gather(
            *(self._request_report(peer, _START_PASS_REQUEST if start else b"") for peer in others)
        )
        return sorted([self.report(), *reports], key=lambda report: report.id)

    async def member_report(self, member: str, start: bool) -> ScrubReport:
        """Like ``collect_member_reports``, for one member."""
        if member != self._me:
            return await self._request_report(member, _START_PASS_REQUEST if start else b"")
        if start:
            self.start_unthrottled_pass()
        return self.report()

    async def _request_report(self, peer: str, payload: bytes) -> ScrubReport:
        try:
            response = await self._transport.request(peer, "scrub", payload, timeout_s=limits.STATUS_S_MAX)
            return ScrubReport.model_validate_json(bytes(response), strict=True)
        except RaftfsError, ValidationError:
            return ScrubReport(id=peer, reachable=False)

    async def _on_scrub_request(self, peer: str, payload: memoryview) -> bytes:
        if bytes(payload) == _START_PASS_REQUEST:
            self.start_unthrottled_pass()
        elif bytes(payload) == _APPEND_ENTRY_REQUEST:
            await self._propose_no_op()
        return self.report().model_dump_json().encode()
