"""State snapshots: a member that needs log entries that the leader has deleted fetches a copy of the leader's database.

The snapshot is fetched in pieces, verified as a whole, and marked as ready. At the node's next start,
``install_state_snapshot`` replaces the state and the log with it, in steps that a crash may interrupt at any point. The
term, the vote and the node's guarantees are preserved (docs/design/consensus.md).
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
import shutil
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.disk import fsync
from raftfs.disk.space import Volume
from raftfs.errors import CorruptData, DataTooNew, InvalidRequest, NotFound, RaftfsError
from raftfs.net.decoding import UNDECODABLE
from raftfs.server.consensus import NO_OP, Journal
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.pack_eviction import PackEvictor, register_snapshot_size_handler
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.state import StateMachine, copy_database, copy_size_upper_bound, verify_database_copy
from raftfs.server.state.storage.packs import PackReader

log = logging.getLogger(__name__)


class _SnapshotInfo(msgspec.Struct, frozen=True, array_like=True):
    number: int  # sequence number on the providing node
    index: int  # index and term of the last applied entry
    term: int
    size: int  # in bytes
    digest: bytes  # BLAKE3 of the whole file


class _SnapshotPieceRequest(msgspec.Struct, frozen=True, array_like=True):
    number: int
    offset: Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class _SnapshotReadyMarker(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``ready.json``, which records that ``incoming.db`` is a complete, verified state snapshot."""

    index: int
    term: int
    digest: bytes  # BLAKE3 of the whole file
    renews: bool = False  # True if it replaces a corrupt state while the log is intact


_NOT_READY = _SnapshotInfo(0, 0, 0, 0, b"")
"""The response while the snapshot is still being created."""
_ACCEPTS_NOT_READY = b"ask again"
"""The payload with which a member signals that it understands ``_NOT_READY``."""
_SLACK_FILE = "slack"
"""A file next to ``incoming.db`` that reserves disk space for the installation."""
_decode_snapshot_info = msgspec.msgpack.Decoder(_SnapshotInfo).decode
_decode_piece_request = msgspec.msgpack.Decoder(_SnapshotPieceRequest).decode


class StateSnapshotSource:
    """Creates state snapshots for other members, one at a time, and serves their pieces. While a snapshot is in use,
    the log retains the entries after it. ``require_agreement`` raises Unavailable if the local state may be wrong."""

    def __init__(
        self, context: ServiceContext, repair: ContentRepair, *, require_agreement: Callable[[], Awaitable[None]],
        on_corruption: Callable[[], None],
    ) -> None:  # fmt: skip
        self._database_path, self._space = context.config.data_dir / "state.db", context.space
        self._verify_pages, self._on_corruption = context.verify_pages, on_corruption
        self._require_agreement, self._repair = require_agreement, repair
        self._directory = context.config.data_dir / "snapshot-out"
        shutil.rmtree(self._directory, ignore_errors=True)
        self._consensus, self._workers = context.consensus, context.workers
        self._clock, self._background = context.clock, context.background
        self._creation_lock = asyncio.Lock()
        self._snapshot: _SnapshotInfo | None = None
        self._recipients: set[str] = set()  # members that were offered the current snapshot
        self._active_readers: dict[str, float] = {}  # member with pieces left to fetch → time of its last request
        self._transport = context.transport
        self._open_tasks: dict[str, asyncio.Task[_SnapshotInfo]] = {}  # member → task preparing its snapshot
        self._last_request_s = 0.0  # monotonic
        context.transport.set_handler("snapshot.open", self._on_snapshot_info_request)
        context.transport.set_handler("snapshot.read", self._on_snapshot_piece_request)
        register_snapshot_size_handler(context)

    def __repr__(self) -> str:
        return f"<StateSnapshotSource, {self._snapshot}, for {sorted(self._recipients)}>"

    async def _on_snapshot_info_request(self, peer: str, payload: memoryview) -> bytes:
        """Respond with the snapshot's metadata, or ``_NOT_READY`` after a while: creation can outlast any timeout."""
        opening = self._open_tasks.get(peer)
        if opening is None:
            opening = self._open_tasks[peer] = self._background.spawn(
                self._get_or_create_snapshot(peer), f"snapshot for {peer}"
            )
        await asyncio.wait({opening}, timeout=limits.SNAPSHOT_ANSWER_S if payload == _ACCEPTS_NOT_READY else None)
        if not opening.done():
            return msgspec.msgpack.encode(_NOT_READY)
        del self._open_tasks[peer]
        return msgspec.msgpack.encode(opening.result())

    async def _get_or_create_snapshot(self, peer: str) -> _SnapshotInfo:
        """Return the current snapshot, or create one if there is none or this peer has already received it."""
        await self._require_agreement()
        async with self._creation_lock:
            if self._snapshot is not None and peer not in self._recipients:
                # Another member is fetching this snapshot, and would lose it if a new one were created.
                self._recipients.add(peer)
                self._last_request_s = self._clock.monotonic()
                return self._snapshot
            number = 1 if self._snapshot is None else self._snapshot.number + 1
            log.info("creating a state snapshot for %s", peer)
            # After installing the snapshot, the member also needs the log entries that follow it.
            self._consensus.retain_log_from(self._consensus.status().applied_index)
            self._snapshot = None
            try:
                self._snapshot = await self._repair_and_create_snapshot(number)
            except CorruptData:
                self._on_corruption()
                raise
            finally:
                if self._snapshot is None:  # creation failed, for example on a full disk
                    self._consensus.retain_log_from(None)
            self._recipients, self._active_readers = {peer}, {}
            self._last_request_s = self._clock.monotonic()
            self._background.spawn(self._delete_snapshot_when_idle(number), "snapshot copy")
            return self._snapshot

    async def _repair_and_create_snapshot(self, number: int) -> _SnapshotInfo:
        """Repair corrupt contents, then create the snapshot: the state that it will replace may be their only copy."""
        repaired = self._repair.repaired_count
        copy, is_complete = await self._workers.run(self._create_snapshot, number)
        if not is_complete:
            await self._repair.scan()
            if self._repair.repaired_count > repaired:
                copy, _ = await self._workers.run(self._create_snapshot, number)
        return copy

    def _create_snapshot(self, number: int) -> tuple[_SnapshotInfo, bool]:
        """Return the new snapshot's metadata, and whether the snapshot contains all contents."""
        shutil.rmtree(self._directory, ignore_errors=True)
        path = self._directory / f"{number}.db"
        try:
            with self._space.admit_write(copy_size_upper_bound(self._database_path), may_use_headroom=True):
                self._directory.mkdir(mode=0o700)
                is_complete = copy_database(self._database_path, path)
            applied = verify_database_copy(path)
            for first in itertools.count(1, limits.SCRUB_PAGES):  # a corrupt page must not reach another member
                if not self._verify_pages(first, limits.SCRUB_PAGES):
                    break
            return _SnapshotInfo(
                number, applied.index, applied.term, path.stat().st_size, _file_digest(path)
            ), is_complete
        except BaseException:
            shutil.rmtree(self._directory, ignore_errors=True)
            raise

    async def _on_snapshot_piece_request(self, peer: str, payload: memoryview) -> bytes:
        try:
            piece = _decode_piece_request(payload)
        except UNDECODABLE:
            raise InvalidRequest("invalid request for a part of a state snapshot") from None
        if self._snapshot is None or self._snapshot.number != piece.number or self._consensus.rejoin_reason is not None:
            raise NotFound("this state snapshot is no longer available; request a new one")
        self._last_request_s = self._clock.monotonic()
        self._active_readers.pop(peer, None)
        if piece.offset + limits.SNAPSHOT_PIECE_BYTES < self._snapshot.size:
            self._active_readers[peer] = self._last_request_s
        return await self._workers.run(_read_piece, self._directory / f"{piece.number}.db", piece.offset)

    async def _delete_snapshot_when_idle(self, number: int) -> None:
        while self._snapshot is not None and self._snapshot.number == number:
            idle_s = self._clock.monotonic() - self._last_request_s
            for (
                peer,
                requested_s,
            ) in self._active_readers.items():  # over a slow link, one piece may take longer than that
                if self._clock.monotonic() - requested_s < limits.SNAPSHOT_COPY_S_MAX:
                    idle_s = min(
                        idle_s, asyncio.get_running_loop().time() - self._transport.link_state(peer).last_activity_s
                    )
            if idle_s >= limits.SNAPSHOT_IDLE_S_MAX:
                self._snapshot = None
                self._consensus.retain_log_from(None)
                await self._workers.run(shutil.rmtree, self._directory, ignore_errors=True)
                return
            await asyncio.sleep(limits.SNAPSHOT_IDLE_S_MAX - idle_s)


class StateSnapshotFetcher:
    """Fetches a state snapshot from the leader when this member's log lags too far or its state is corrupt."""

    def __init__(self, context: ServiceContext) -> None:
        self._directory, self._space = context.config.data_dir / "snapshot", context.space
        self._consensus, self._transport = context.consensus, context.transport
        self._workers, self._background = context.workers, context.background
        self._task: asyncio.Task[None] | None = None
        self._eviction, self._lacked_space = PackEvictor(context), False
        # Whether the snapshot replaces a corrupt state, and the lowest applied index that it may have.
        self._replaces_corrupt_state, self._min_index = False, 0
        self._replacement_lock, self._source_member = asyncio.Lock(), ""  # set once the snapshot has arrived
        # Set when a snapshot is waiting to be installed, or ``format_error`` is set.
        self.restart_needed = asyncio.Event()
        self.format_error: DataTooNew | None = None
        """Set if the cluster has upgraded to a data format that this release does not support. The node must stop."""

    def __repr__(self) -> str:
        return f"<StateSnapshotFetcher{', ready' if self.restart_needed.is_set() else ''}>"

    def start_catch_up(self, leader: str) -> None:
        """Fetch a snapshot in the background, because the leader has deleted log entries that this node needs."""
        if not (self.restart_needed.is_set() or self._replaces_corrupt_state) and (
            self._task is None or self._task.done()
        ):
            self._task = self._background.spawn(self._fetch_and_request_restart(leader), "snapshot")

    async def run_round(self) -> None:
        """Fetch a snapshot if this follower's disk is too full to apply the log and the leader's state is small enough
        to restore its reserve of free space."""
        leader = self._consensus.leader_id
        is_stuck = self._space.is_reserve_exhausted and not self._consensus.is_leader
        if is_stuck and leader is not None and await self._eviction.would_eviction_help(leader):
            self.start_catch_up(leader)

    async def fetch_replacement_state(self, sources: Callable[[], Awaitable[list[str]]]) -> str:
        """Fetch a snapshot from the leader to replace the corrupt local state, keeping the intact log. Return the
        member that sent it; the caller then sets ``restart_needed``. Concurrent calls share one snapshot. If this node
        is the leader, it first transfers the leadership to one of the voters that ``sources`` returns."""
        async with self._replacement_lock:
            if not self._source_member:
                self._source_member = await self._fetch_until_success(sources)
            return self._source_member

    async def _fetch_until_success(self, sources: Callable[[], Awaitable[list[str]]]) -> str:
        self._replaces_corrupt_state = True
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        consensus = self._consensus
        self._min_index = consensus.status().applied_index
        consensus.retain_log_from(self._min_index)  # the node reapplies the entries after the snapshot
        for tries in itertools.count():
            if consensus.is_leader and (others := await sources()):
                await consensus.transfer_leadership(
                    timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=others[tries % len(others)]
                )
            leader = consensus.leader_id
            if leader is not None and not consensus.is_leader and await self._try_fetch_snapshot(leader):
                return leader
            await asyncio.sleep(limits.SNAPSHOT_RETRY_S)
        raise AssertionError("it tries for ever")

    async def _fetch_and_request_restart(self, leader: str) -> None:
        """Fetch a snapshot that is newer than the local state, and request a restart to install it."""
        self._min_index = self._consensus.status().applied_index + 1
        if await self._try_fetch_snapshot(leader):
            self.restart_needed.set()
        elif self._eviction.has_evicted:
            self._background.spawn(self._replace_state_after_eviction(), "snapshot")

    async def _replace_state_after_eviction(self) -> None:
        """Fetch a snapshot from any leader, then request a restart: without its evicted packs, the state is useless."""

        async def other_voters() -> list[str]:
            return sorted(self._consensus.configuration.voters - {self._consensus.leader_id})

        await self.fetch_replacement_state(other_voters)
        self.restart_needed.set()

    async def _try_fetch_snapshot(self, leader: str) -> bool:
        """Fetch a snapshot and mark it as ready, or set ``format_error``. Return False if the attempt failed."""
        try:
            if self._lacked_space and not await self._eviction.may_snapshot_fit(
                leader
            ):  # spare the leader useless work
                await asyncio.sleep(limits.SNAPSHOT_RETRY_S)
                return False
            while not (info := await self._request_snapshot_info(leader)).number:
                log.info("%s is still creating a state snapshot for this node", leader)
            if info.index < self._min_index:
                return False
            log.info("fetching a state snapshot of %d bytes at index %d from %s", info.size, info.index, leader)
            self._lacked_space = info.size > self._space.free_bytes
            if self._lacked_space:
                await self._eviction.evict_packs(leader, info.size)
            # On a full disk the snapshot may use the reserve: it replaces the old state, and the node needs it.
            path = await self._workers.run(self._space.retry_with_reserve, partial(self._prepare_download, info.size))
            for offset in range(0, info.size, limits.SNAPSHOT_PIECE_BYTES):
                request = msgspec.msgpack.encode(_SnapshotPieceRequest(info.number, offset))
                piece = await self._transport.request(
                    leader, "snapshot.read", request, timeout_s=limits.SNAPSHOT_IDLE_S_MAX
                )
                await self._workers.run(self._space.retry_with_reserve, partial(_write_piece, path, offset, piece))
            await self._workers.run(self._space.retry_with_reserve, partial(self._verify_and_mark_ready, path, info))
        except DataTooNew as error:
            self.format_error = error
        except (RaftfsError, OSError, *UNDECODABLE) as error:
            # The leader will report again that this node lags, which triggers the next attempt.
            await self._workers.run(shutil.rmtree, self._directory, ignore_errors=True)
            log.warning("could not fetch a state snapshot from %s: %s", leader, error)
            await asyncio.sleep(limits.SNAPSHOT_RETRY_S)
            return False
        return True

    async def _request_snapshot_info(self, leader: str) -> _SnapshotInfo:
        # Older releases respond only once the snapshot exists.
        timeout_s = limits.SNAPSHOT_COPY_S_MAX
        return _decode_snapshot_info(
            await self._transport.request(leader, "snapshot.open", _ACCEPTS_NOT_READY, timeout_s=timeout_s)
        )

    def _prepare_download(self, size: int) -> Path:
        shutil.rmtree(self._directory, ignore_errors=True)
        self._directory.mkdir(mode=0o700)
        fsync.sync_directory(self._directory.parent)
        path = self._directory / "incoming.db"
        if self._eviction.has_evicted:  # otherwise the log entries that this member lacks would take the space
            Volume().set_allocation(path, size)
            with suppress(OSError):
                Volume().set_allocation(self._directory / _SLACK_FILE, limits.SNAPSHOT_RESERVE_BYTES + size // 256)
        return path

    def _verify_and_mark_ready(self, path: Path, info: _SnapshotInfo) -> None:
        if path.stat().st_size != info.size or _file_digest(path) != info.digest:
            raise CorruptData(f"the state snapshot in {path} does not match what was sent; it will be fetched again")
        applied = verify_database_copy(path)
        if (applied.index, applied.term) != (info.index, info.term):
            raise CorruptData(
                f"the state snapshot in {path} is at index {applied.index}, but index {info.index} was expected"
            )
        with path.open("rb") as file:
            fsync.sync_data(file.fileno(), path)
        fsync.sync_directory(self._directory)
        if (slack := self._directory / _SLACK_FILE).exists():
            os.truncate(slack, slack.stat().st_size // 2)
        renews = self._replaces_corrupt_state or self._eviction.has_evicted
        write_snapshot_ready_marker(self._directory / "ready.json", info.index, info.term, info.digest, renews=renews)


def write_snapshot_ready_marker(path: Path, index: int, term: int, digest: bytes, *, renews: bool = False) -> None:
    fsync.write_durably(path, msgspec.json.encode(_SnapshotReadyMarker(index, term, digest, renews)))


def install_state_snapshot(data_dir: Path) -> bool:
    """Replace the state and the log with a fetched snapshot; return True if there was one. Call at startup, before
    anything is opened. Resumes after a crash: every step is idempotent, and ``ready.json`` is deleted last."""
    directory = data_dir / "snapshot"
    ready = _load_snapshot_ready_marker(directory)
    if ready is None:
        shutil.rmtree(directory, ignore_errors=True)  # the download was incomplete
        return False
    incoming, state = directory / "incoming.db", data_dir / "state.db"
    (directory / _SLACK_FILE).unlink(missing_ok=True)
    if incoming.exists() and not _is_snapshot_intact(incoming, ready):
        log.error("the state snapshot in %s became corrupt after it was fetched; discarded it", directory)
    elif incoming.exists() and not _is_snapshot_superseded(data_dir, ready):
        log.info("installing the snapshot at index %d", ready.index)
        if not (ready.renews and _log_contains_snapshot_entry(data_dir, ready)):
            Journal.reset_to_entry(data_dir / "journal", ready.index, ready.term, NO_OP)
        for suffix in ("-wal", "-shm", "-sums"):
            state.with_name(state.name + suffix).unlink(missing_ok=True)
        # Make the unlinks durable first, or SQLite could replay the old write-ahead log into the new database.
        fsync.sync_directory(data_dir)
        os.replace(incoming, state)
        fsync.sync_directory(data_dir)
        for pack in PackReader(state).directory.glob("*.pack"):  # delete now: opening the new database needs space
            pack.unlink()
    (directory / "ready.json").unlink()
    fsync.sync_directory(directory)
    shutil.rmtree(directory)
    return True


def verify_pending_snapshot(data_dir: Path) -> bool:
    """Return True if a fetched snapshot is waiting for the next start. Raise CorruptData if it is corrupt."""
    directory = data_dir / "snapshot"
    ready, incoming = _load_snapshot_ready_marker(directory), directory / "incoming.db"
    if ready is None or not incoming.exists():
        return False
    if not _is_snapshot_intact(incoming, ready):
        raise CorruptData(
            f"{incoming} does not match the state snapshot that was fetched (from offset 0 to "
            f"{incoming.stat().st_size})"
        )
    return True


def _load_snapshot_ready_marker(directory: Path) -> _SnapshotReadyMarker | None:
    path = directory / "ready.json"
    try:
        return msgspec.json.decode(path.read_bytes(), type=_SnapshotReadyMarker)
    except FileNotFoundError:
        return None
    except UNDECODABLE as error:
        raise CorruptData(f"{path} is corrupt at offset 0: {error}; delete the directory {directory}") from error


def _is_snapshot_intact(incoming: Path, ready: _SnapshotReadyMarker) -> bool:
    """Return True if the snapshot still has the recorded digest, index and term. Otherwise it can be deleted safely,
    unless the log was already reset for it; the log then reports that it does not match the state."""
    if _file_digest(incoming) != ready.digest:
        return False
    applied = verify_database_copy(incoming)
    return (applied.index, applied.term) == (ready.index, ready.term)


def _is_snapshot_superseded(data_dir: Path, ready: _SnapshotReadyMarker) -> bool:
    """Return True if the log or state advanced past the snapshot after it was fetched, under a leader with a longer
    log. Those entries may be acknowledged, so they must be kept. A log that starts at the snapshot's index, with an
    older state, indicates an interrupted installation. If the state is corrupt, only the log counts: its entries after
    the snapshot are reapplied."""
    if ready.renews:
        with closing(Journal(data_dir / "journal", commit_floor=None, read_only=True)) as journal:
            return journal.first_index > ready.index
    with closing(StateMachine(data_dir / "state.db")) as state:
        applied = state.applied_index
    return applied >= ready.index or _log_contains_snapshot_entry(data_dir, ready, after_first=True)


def _log_contains_snapshot_entry(data_dir: Path, ready: _SnapshotReadyMarker, *, after_first: bool = False) -> bool:
    """Return True if the log contains the snapshot's last entry, and can therefore continue from it."""
    with closing(Journal(data_dir / "journal", commit_floor=None, read_only=True)) as journal:
        first, last = journal.first_index + after_first, journal.last_index
        return first <= ready.index <= last and journal.term(ready.index) == ready.term


def _file_digest(path: Path) -> bytes:
    return blake3(max_threads=1).update_mmap(path).digest()


def _read_piece(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(limits.SNAPSHOT_PIECE_BYTES)


def _write_piece(path: Path, offset: int, piece: bytes) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
        file.seek(offset)
        file.write(piece)
