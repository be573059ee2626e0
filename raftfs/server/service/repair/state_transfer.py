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
from raftfs.server.service.context import Context
from raftfs.server.service.garbage_collection.pack_eviction import PackEviction, serve_sizes
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.state import StateMachine, check_copy, copied_bytes, copy_database
from raftfs.server.state.storage.packs import Packs

log = logging.getLogger(__name__)


class _Copy(msgspec.Struct, frozen=True, array_like=True):
    """The metadata of a state snapshot that other members can fetch."""

    number: int  # sequence number on the providing node
    index: int  # index and term of the last applied entry
    term: int
    size: int  # in bytes
    digest: bytes  # BLAKE3 of the whole file


class _Piece(msgspec.Struct, frozen=True, array_like=True):
    number: int
    offset: Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class _Ready(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``ready.json``, which records that ``incoming.db`` is a complete, verified state snapshot."""

    index: int
    term: int
    digest: bytes  # BLAKE3 of the whole file
    renews: bool = False  # True if it replaces a corrupt state while the log is intact


_NOT_READY = _Copy(0, 0, 0, 0, b"")
"""The response while the snapshot is still being created."""
_MAY_WAIT = b"ask again"
"""The payload with which a member signals that it understands ``_NOT_READY``."""
_SLACK = "slack"
"""A file next to ``incoming.db`` that reserves disk space for the installation."""
_decode_copy = msgspec.msgpack.Decoder(_Copy).decode
_decode_piece = msgspec.msgpack.Decoder(_Piece).decode


class SnapshotSource:
    """Creates state snapshots for other members, one at a time, and serves their pieces. While a snapshot is in use,
    the log retains the entries after it. ``require_agreement`` raises Unavailable if the local state may be wrong."""

    def __init__(
        self, context: Context, repair: ContentRepair, *, require_agreement: Callable[[], Awaitable[None]],
        on_damage: Callable[[], None],
    ) -> None:  # fmt: skip
        self._state, self._space = context.config.data_dir / "state.db", context.space
        self._verify_pages, self._on_damage = context.verify_pages, on_damage
        self._require_agreement, self._repair = require_agreement, repair
        self._folder = context.config.data_dir / "snapshot-out"
        shutil.rmtree(self._folder, ignore_errors=True)
        self._consensus, self._workers = context.consensus, context.workers
        self._clock, self._background = context.clock, context.background
        self._copy_lock = asyncio.Lock()
        self._copy: _Copy | None = None
        self._recipients: set[str] = set()  # members that were offered the current snapshot
        self._unfinished: dict[str, float] = {}  # member with pieces left to fetch → time of its last request
        self._transport = context.transport
        self._openings: dict[str, asyncio.Task[_Copy]] = {}  # member → task preparing its snapshot
        self._used_s = 0.0  # monotonic
        context.transport.handle("snapshot.open", self._on_open)
        context.transport.handle("snapshot.read", self._on_read)
        serve_sizes(context)

    def __repr__(self) -> str:
        return f"<SnapshotSource, {self._copy}, for {sorted(self._recipients)}>"

    async def _on_open(self, peer: str, payload: memoryview) -> bytes:
        """Respond with the snapshot's metadata, or with ``_NOT_READY`` after a while: creating a large snapshot can
        outlast any fixed timeout."""
        opening = self._openings.get(peer)
        if opening is None:
            opening = self._openings[peer] = self._background.spawn(self._open(peer), f"snapshot for {peer}")
        await asyncio.wait({opening}, timeout=limits.SNAPSHOT_ANSWER_S if payload == _MAY_WAIT else None)
        if not opening.done():
            return msgspec.msgpack.encode(_NOT_READY)
        del self._openings[peer]
        return msgspec.msgpack.encode(opening.result())

    async def _open(self, peer: str) -> _Copy:
        """Return the current snapshot, or create one if there is none or this peer has already received it."""
        await self._require_agreement()
        async with self._copy_lock:
            if self._copy is not None and peer not in self._recipients:
                # Another member is fetching this snapshot, and would lose it if a new one were created.
                self._recipients.add(peer)
                self._used_s = self._clock.monotonic()
                return self._copy
            number = 1 if self._copy is None else self._copy.number + 1
            log.info("creating a state snapshot for %s", peer)
            # After installing the snapshot, the member also needs the log entries that follow it.
            self._consensus.retain_log(self._consensus.status().applied_index)
            self._copy = None
            try:
                self._copy = await self._make_repaired_copy(number)
            except CorruptData:
                self._on_damage()
                raise
            finally:
                if self._copy is None:  # creation failed, for example on a full disk
                    self._consensus.retain_log(None)
            self._recipients, self._unfinished = {peer}, {}
            self._used_s = self._clock.monotonic()
            self._background.spawn(self._delete_unused(number), "snapshot copy")
            return self._copy

    async def _make_repaired_copy(self, number: int) -> _Copy:
        """Repair corrupt contents for the snapshot: the state that it replaces may hold their only intact bytes."""
        repaired = self._repair.repaired
        copy, is_complete = await self._workers.run(self._make_copy, number)
        if not is_complete:
            await self._repair.scan()
            if self._repair.repaired > repaired:
                copy, _ = await self._workers.run(self._make_copy, number)
        return copy

    def _make_copy(self, number: int) -> tuple[_Copy, bool]:
        """Return the new snapshot's metadata, and whether the snapshot contains all contents."""
        shutil.rmtree(self._folder, ignore_errors=True)
        path = self._folder / f"{number}.db"
        try:
            with self._space.taking(copied_bytes(self._state)):
                self._folder.mkdir(mode=0o700)
                is_complete = copy_database(self._state, path)
            applied = check_copy(path)
            for first in itertools.count(1, limits.SCRUB_PAGES):  # a corrupt page must not reach another member
                if not self._verify_pages(first, limits.SCRUB_PAGES):
                    break
            return _Copy(number, applied.index, applied.term, path.stat().st_size, _digest(path)), is_complete
        except BaseException:
            shutil.rmtree(self._folder, ignore_errors=True)
            raise

    async def _on_read(self, peer: str, payload: memoryview) -> bytes:
        try:
            piece = _decode_piece(payload)
        except UNDECODABLE:
            raise InvalidRequest("invalid request for a part of a state snapshot") from None
        if self._copy is None or self._copy.number != piece.number or self._consensus.rejoining is not None:
            raise NotFound("this state snapshot is no longer available; request a new one")
        self._used_s = self._clock.monotonic()
        self._unfinished.pop(peer, None)
        if piece.offset + limits.SNAPSHOT_PIECE_BYTES < self._copy.size:
            self._unfinished[peer] = self._used_s
        return await self._workers.run(_read, self._folder / f"{piece.number}.db", piece.offset)

    async def _delete_unused(self, number: int) -> None:
        """Delete the snapshot once no member has requested it for SNAPSHOT_IDLE_S_MAX."""
        while self._copy is not None and self._copy.number == number:
            idle_s = self._clock.monotonic() - self._used_s
            for peer, asked_s in self._unfinished.items():  # over a slow link, one piece may take longer than that
                if self._clock.monotonic() - asked_s < limits.SNAPSHOT_COPY_S_MAX:
                    idle_s = min(idle_s, asyncio.get_running_loop().time() - self._transport.link(peer).moved_s)
            if idle_s >= limits.SNAPSHOT_IDLE_S_MAX:
                self._copy = None
                self._consensus.retain_log(None)
                await self._workers.run(shutil.rmtree, self._folder, ignore_errors=True)
                return
            await asyncio.sleep(limits.SNAPSHOT_IDLE_S_MAX - idle_s)


class SnapshotFetcher:
    """Fetches a state snapshot from the leader when this member's log lags too far or its state is corrupt."""

    def __init__(self, context: Context) -> None:
        self._folder, self._space = context.config.data_dir / "snapshot", context.space
        self._consensus, self._transport = context.consensus, context.transport
        self._workers, self._background = context.workers, context.background
        self._task: asyncio.Task[None] | None = None
        self._eviction, self._lacked_space = PackEviction(context), False
        # Whether the snapshot replaces a corrupt state, and the lowest applied index that it may have.
        self._renews, self._least_index = False, 0
        self._renew_lock, self._source = asyncio.Lock(), ""  # set once the snapshot has arrived
        # Set when a snapshot is waiting to be installed, or ``format_error`` is set.
        self.ready = asyncio.Event()
        self.too_new: DataTooNew | None = None
        """Set if the cluster has upgraded to a data format that this release does not support. The node must stop."""

    def __repr__(self) -> str:
        return f"<SnapshotFetcher{', ready' if self.ready.is_set() else ''}>"

    def behind(self, leader: str) -> None:
        """Fetch a snapshot in the background, because the leader has deleted log entries that this node needs."""
        if not (self.ready.is_set() or self._renews) and (self._task is None or self._task.done()):
            self._task = self._background.spawn(self._catch_up(leader), "snapshot")

    async def round(self) -> None:
        """Fetch a snapshot if the exhausted reserve blocks the log and the leader's smaller state would free it."""
        leader = self._consensus.leader_id
        is_stuck = self._space.exhausted and not self._consensus.is_leader
        if is_stuck and leader is not None and await self._eviction.would_help(leader):
            self.behind(leader)

    async def renew(self, sources: Callable[[], Awaitable[list[str]]]) -> str:
        """Fetch a snapshot from the leader to replace the corrupt local state, keeping the intact log. Return the
        member that sent it; the caller then sets ``restart_needed``. Concurrent calls share one snapshot. If this node
        is the leader, it first transfers the leadership to one of the voters that ``sources`` returns."""
        async with self._renew_lock:
            if not self._source:
                self._source = await self._renew(sources)
            return self._source

    async def _renew(self, sources: Callable[[], Awaitable[list[str]]]) -> str:
        self._renews = True
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        consensus = self._consensus
        self._least_index = consensus.status().applied_index
        consensus.retain_log(self._least_index)  # the node reapplies the entries after the snapshot
        for tries in itertools.count():
            if consensus.is_leader and (others := await sources()):
                await consensus.transfer(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=others[tries % len(others)])
            leader = consensus.leader_id
            if leader is not None and not consensus.is_leader and await self._fetch(leader):
                return leader
            await asyncio.sleep(limits.SNAPSHOT_RETRY_S)
        raise AssertionError("it tries for ever")

    async def _catch_up(self, leader: str) -> None:
        """Fetch a snapshot that is newer than the local state, and request a restart to install it."""
        self._least_index = self._consensus.status().applied_index + 1
        if await self._fetch(leader):
            self.ready.set()
        elif self._eviction.has_evicted:
            self._background.spawn(self._replace_evicted(), "snapshot")

    async def _replace_evicted(self) -> None:
        """Retry with any leader until a snapshot arrives: the local state is useless without its evicted packs."""

        async def other_voters() -> list[str]:
            return sorted(self._consensus.configuration.voters - {self._consensus.leader_id})

        await self.renew(other_voters)
        self.ready.set()

    async def _fetch(self, leader: str) -> bool:
        """Fetch a snapshot and mark it as ready, or set ``format_error``. Return False if the attempt failed."""
        try:
            if self._lacked_space and not await self._eviction.may_fit(leader):  # spare the leader useless work
                await asyncio.sleep(limits.SNAPSHOT_RETRY_S)
                return False
            while not (copy := await self._open(leader)).number:
                log.info("%s is still creating a state snapshot for this node", leader)
            if copy.index < self._least_index:
                return False
            log.info("fetching a state snapshot of %d bytes at index %d from %s", copy.size, copy.index, leader)
            self._lacked_space = copy.size > self._space.free_bytes
            if self._lacked_space:
                await self._eviction.make_space(leader, copy.size)
            # On a full disk the snapshot may use the reserve: it replaces the old state, and the node needs it.
            path = await self._workers.run(self._space.with_reserve, partial(self._prepare, copy.size))
            for offset in range(0, copy.size, limits.SNAPSHOT_PIECE_BYTES):
                request = msgspec.msgpack.encode(_Piece(copy.number, offset))
                piece = await self._transport.request(
                    leader, "snapshot.read", request, timeout_s=limits.SNAPSHOT_IDLE_S_MAX
                )
                await self._workers.run(self._space.with_reserve, partial(_write, path, offset, piece))
            await self._workers.run(self._space.with_reserve, partial(self._announce, path, copy))
        except DataTooNew as error:
            self.too_new = error
        except (RaftfsError, OSError, *UNDECODABLE) as error:
            # The leader will report again that this node lags, which triggers the next attempt.
            await self._workers.run(shutil.rmtree, self._folder, ignore_errors=True)
            log.warning("could not fetch a state snapshot from %s: %s", leader, error)
            await asyncio.sleep(limits.SNAPSHOT_RETRY_S)
            return False
        return True

    async def _open(self, leader: str) -> _Copy:
        # Older releases respond only once the snapshot exists.
        timeout_s = limits.SNAPSHOT_COPY_S_MAX
        return _decode_copy(await self._transport.request(leader, "snapshot.open", _MAY_WAIT, timeout_s=timeout_s))

    def _prepare(self, size: int) -> Path:
        shutil.rmtree(self._folder, ignore_errors=True)
        self._folder.mkdir(mode=0o700)
        fsync.sync_directory(self._folder.parent)
        path = self._folder / "incoming.db"
        if self._eviction.has_evicted:  # otherwise the log entries that this member lacks would take the space
            Volume().reserve(path, size)
            with suppress(OSError):
                Volume().reserve(self._folder / _SLACK, limits.SNAPSHOT_SLACK_BYTES + size // 256)
        return path

    def _announce(self, path: Path, copy: _Copy) -> None:
        if path.stat().st_size != copy.size or _digest(path) != copy.digest:
            raise CorruptData(f"the state snapshot in {path} does not match what was sent; it will be fetched again")
        applied = check_copy(path)
        if (applied.index, applied.term) != (copy.index, copy.term):
            raise CorruptData(
                f"the state snapshot in {path} is at index {applied.index}, but index {copy.index} was expected"
            )
        with path.open("rb") as file:
            fsync.sync_data(file.fileno(), path)
        fsync.sync_directory(self._folder)
        if (slack := self._folder / _SLACK).exists():
            os.truncate(slack, slack.stat().st_size // 2)
        renews = self._renews or self._eviction.has_evicted
        announce(self._folder / "ready.json", copy.index, copy.term, copy.digest, renews=renews)


def announce(path: Path, index: int, term: int, digest: bytes, *, renews: bool = False) -> None:
    """Durably record in the file ``path`` that the snapshot next to it is complete and verified."""
    fsync.write_durably(path, msgspec.json.encode(_Ready(index, term, digest, renews)))


def install(data_dir: Path) -> bool:
    """Replace the state and the log with a fetched snapshot, and return True if there was one. Call this at startup,
    before anything is opened. Every step is idempotent and ``ready.json`` is deleted last, so an installation that a
    crash interrupted is resumed."""
    folder = data_dir / "snapshot"
    ready = _read_ready(folder)
    if ready is None:
        shutil.rmtree(folder, ignore_errors=True)  # the download was incomplete
        return False
    incoming, state = folder / "incoming.db", data_dir / "state.db"
    (folder / _SLACK).unlink(missing_ok=True)
    if incoming.exists() and not _is_undamaged(incoming, ready):
        log.error("the state snapshot in %s became corrupt after it was fetched; discarded it", folder)
    elif incoming.exists() and not _is_superseded(data_dir, ready):
        log.info("installing the snapshot at index %d", ready.index)
        if not (ready.renews and _log_has(data_dir, ready)):
            Journal.begin_at(data_dir / "journal", ready.index, ready.term, NO_OP)
        for suffix in ("-wal", "-shm", "-sums"):
            state.with_name(state.name + suffix).unlink(missing_ok=True)
        # Make the unlinks durable first, or SQLite could replay the old write-ahead log into the new database.
        fsync.sync_directory(data_dir)
        os.replace(incoming, state)
        fsync.sync_directory(data_dir)
        for pack in Packs(state).folder.glob("*.pack"):  # delete now: opening the new database needs space
            pack.unlink()
    (folder / "ready.json").unlink()
    fsync.sync_directory(folder)
    shutil.rmtree(folder)
    return True


def check_fetched(data_dir: Path) -> bool:
    """Return True if a fetched snapshot is waiting for the next start. Raise CorruptData if it is corrupt."""
    folder = data_dir / "snapshot"
    ready, incoming = _read_ready(folder), folder / "incoming.db"
    if ready is None or not incoming.exists():
        return False
    if not _is_undamaged(incoming, ready):
        raise CorruptData(
            f"{incoming} does not match the state snapshot that was fetched (from offset 0 to "
            f"{incoming.stat().st_size})"
        )
    return True


def _read_ready(folder: Path) -> _Ready | None:
    path = folder / "ready.json"
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Ready)
    except FileNotFoundError:
        return None
    except UNDECODABLE as error:
        raise CorruptData(f"{path} is corrupt at offset 0: {error}; delete the directory {folder}") from error


def _is_undamaged(incoming: Path, ready: _Ready) -> bool:
    """Return True if the snapshot still has the recorded digest, index and term. Otherwise it can be deleted safely,
    unless the log was already reset for it; the log then reports that it does not match the state."""
    if _digest(incoming) != ready.digest:
        return False
    applied = check_copy(incoming)
    return (applied.index, applied.term) == (ready.index, ready.term)


def _is_superseded(data_dir: Path, ready: _Ready) -> bool:
    """Return True if the log or state advanced past the snapshot after it was fetched, under a leader with a longer
    log. Those entries may be acknowledged, so they must be kept. A log that starts at the snapshot's index, with an
    older state, indicates an interrupted installation. If the state is corrupt, only the log counts: its entries after
    the snapshot are reapplied."""
    if ready.renews:
        with closing(Journal(data_dir / "journal", commit_floor=None, read_only=True)) as journal:
            return journal.first_index > ready.index
    with closing(StateMachine(data_dir / "state.db")) as state:
        applied = state.applied_index
    return applied >= ready.index or _log_has(data_dir, ready, behind_first=True)


def _log_has(data_dir: Path, ready: _Ready, *, behind_first: bool = False) -> bool:
    """Return True if the log contains the snapshot's last entry, and can therefore continue from it."""
    with closing(Journal(data_dir / "journal", commit_floor=None, read_only=True)) as journal:
        first, last = journal.first_index + behind_first, journal.last_index
        return first <= ready.index <= last and journal.term(ready.index) == ready.term


def _digest(path: Path) -> bytes:
    return blake3(max_threads=1).update_mmap(path).digest()


def _read(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(limits.SNAPSHOT_PIECE_BYTES)


def _write(path: Path, offset: int, piece: bytes) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
        file.seek(offset)
        file.write(piece)
