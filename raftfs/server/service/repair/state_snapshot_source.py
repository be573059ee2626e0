"""Creates state snapshots for other members, and serves their pieces."""

import asyncio
import itertools
import logging
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.common.disk.read_errors import UnreadableData, open_checked
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import CorruptData, InvalidRequest, NotFound
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.pack_eviction import register_state_snapshot_size_handler
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.service.repair.log_retention import LogRetention
from raftfs.server.service.repair.state_snapshot_protocol import (
    ACCEPTS_NOT_READY,
    NOT_READY,
    PieceRequest,
    StateSnapshotInfo,
    hash_piece,
)
from raftfs.server.state import copy_database, copy_size_upper_bound, verify_database_copy

log = logging.getLogger(__name__)

SNAPSHOT_ANSWER_S: Final = 2.0  # how often a waiting member hears that its state snapshot is still being created

_decode_piece_request = msgspec.msgpack.Decoder(PieceRequest).decode


class StateSnapshotSource:
    """Keeps at most one snapshot, whether or not this node still leads. ``require_agreement`` raises Unavailable if the
    local state may be wrong."""

    def __init__(
        self,
        context: ServiceContext,
        repair: ContentRepair,
        retention: LogRetention,
        *,
        require_agreement: Callable[[], Awaitable[None]],
        on_corruption: Callable[[], None],
    ) -> None:
        self._database_path, self._space = context.config.data_dir / "state.db", context.space
        self._verify_pages, self._on_corruption = context.verify_pages, on_corruption
        self._require_agreement, self._repair = require_agreement, repair
        self._are_reads_verified = context.reader.verifies_pages
        self._retention = retention
        self._directory = context.config.data_dir / "snapshot-out"
        shutil.rmtree(self._directory, ignore_errors=True)
        self._consensus, self._workers = context.consensus, context.workers
        self._clock, self._background = context.clock, context.background
        self._files_lock = asyncio.Lock()  # held while a snapshot is created or deleted
        self._snapshot: StateSnapshotInfo | None = None
        self._is_complete = True  # the snapshot has the data of all small files
        self._last_number = 0
        self._recipients: set[str] = set()  # members that were offered the current snapshot
        self._unfinished: set[str] = set()  # those of them that have not requested its last piece
        self._open_tasks: dict[str, asyncio.Task[StateSnapshotInfo]] = {}  # member → task preparing its snapshot
        self._last_request_s = 0.0  # monotonic
        context.transport.set_handler("snapshot.open", self._on_snapshot_info_request)
        context.transport.set_handler("snapshot.read", self._on_snapshot_piece_request)
        register_state_snapshot_size_handler(context)

    def __repr__(self) -> str:
        index = None if self._snapshot is None else self._snapshot.index
        return f"<StateSnapshotSource, index {index}, for {sorted(self._recipients)}>"

    async def _on_snapshot_info_request(self, peer: str, payload: memoryview) -> bytes:
        """Respond with the snapshot's metadata, or ``NOT_READY`` after a while: creation can outlast any timeout."""
        opening = self._open_tasks.get(peer)
        if opening is None:
            opening = self._open_tasks[peer] = self._background.spawn(
                self._get_or_create_snapshot(peer), f"snapshot for {peer}"
            )
        timeout_s = SNAPSHOT_ANSWER_S if bytes(payload) == ACCEPTS_NOT_READY else None
        await asyncio.wait({opening}, timeout=timeout_s)
        if not opening.done():
            return msgspec.msgpack.encode(NOT_READY)
        self._open_tasks.pop(peer, None)  # a request from an earlier connection may have waited too
        return msgspec.msgpack.encode(opening.result())

    async def _get_or_create_snapshot(self, peer: str) -> StateSnapshotInfo:
        """Return the current snapshot, which another member may be fetching. Create one if there is none, or if this
        peer was already offered it: a peer that can still use a snapshot just continues to read it."""
        # Before any copy is offered: a diverged state must not spread.
        await self._require_agreement()
        async with self._files_lock:
            if self._snapshot is None or peer in self._recipients:
                self._snapshot = None
                self._recipients = set()
                self._unfinished = set()
                self._snapshot = await self._create_snapshot_for(peer)
            elif not self._is_complete:
                # This peer may have been down during the repair, and is about to delete its own replicas.
                await self._repair.scan()
            self._recipients.add(peer)
            self._unfinished.add(peer)
            self._last_request_s = self._clock.monotonic()
            self._retention.retain_for_member(peer, self._snapshot.index)
            return self._snapshot

    async def _create_snapshot_for(self, peer: str) -> StateSnapshotInfo:
        log.info("creating a state snapshot for %s", peer)
        self._last_number += 1
        # Before the copy starts, because its index is not known yet and the log is compacted meanwhile.
        self._retention.retain_for_member(peer, self._consensus.applied_index)
        try:
            return await self._repair_and_create_snapshot(self._last_number)
        except BaseException as error:  # for example on a full disk
            self._retention.release(peer)
            if isinstance(error, CorruptData):
                self._on_corruption()
            raise

    async def _repair_and_create_snapshot(self, number: int) -> StateSnapshotInfo:
        """Repair corrupt contents, then create the snapshot: the state that it will replace may be their only copy."""
        repaired = self._repair.repaired_count
        copy, self._is_complete = await self._workers.run(self._create_snapshot, number)
        if not self._is_complete:
            await self._repair.scan()
            if self._repair.repaired_count > repaired:
                copy, self._is_complete = await self._workers.run(self._create_snapshot, number)
        return copy

    def _create_snapshot(self, number: int) -> tuple[StateSnapshotInfo, bool]:
        """Return the new snapshot's metadata, and whether the snapshot contains all contents."""
        shutil.rmtree(self._directory, ignore_errors=True)
        path = self._directory / f"{number}.db"
        try:
            with self._space.admit_write(copy_size_upper_bound(self._database_path), may_use_headroom=True):
                self._directory.mkdir(mode=0o700)
                is_complete = copy_database(self._database_path, path, self._clock.monotonic)
            applied = verify_database_copy(path)
            if not self._are_reads_verified:
                self._verify_own_database()  # a corrupt page must not reach another member
            digest, piece_digests = _hash_file_and_pieces(path)
            size = path.stat().st_size
            return StateSnapshotInfo(number, applied.index, applied.term, size, digest, piece_digests), is_complete
        except BaseException:
            shutil.rmtree(self._directory, ignore_errors=True)
            raise

    def _verify_own_database(self) -> None:
        for first in itertools.count(1, limits.SCRUB_PAGES):
            if not self._verify_pages(first, limits.SCRUB_PAGES):
                return

    async def _on_snapshot_piece_request(self, peer: str, payload: memoryview) -> bytes:
        try:
            request = _decode_piece_request(payload)
        except UNDECODABLE:
            raise InvalidRequest("invalid request for a part of a state snapshot") from None
        snapshot = self._snapshot
        gone = NotFound("this state snapshot is no longer available; request a new one")
        if snapshot is None or self._consensus.rejoin_reason is not None:
            raise gone
        if request.number != snapshot.number or request.digest not in (b"", snapshot.digest):
            raise gone
        self._last_request_s = self._clock.monotonic()
        self._retention.retain_for_member(peer, snapshot.index)
        if request.offset + limits.SNAPSHOT_PIECE_BYTES >= snapshot.size:
            self._unfinished.discard(peer)
        try:
            return await self._workers.run(_read_piece, self._directory / f"{request.number}.db", request.offset)
        except FileNotFoundError:
            raise gone from None
        except UnreadableData as error:
            log.error("%s; discarding this state snapshot", error.detail)
            await self._discard(snapshot)
            self._on_corruption()
            raise gone from None

    async def _discard(self, snapshot: StateSnapshotInfo) -> None:
        async with self._files_lock:
            if self._snapshot is snapshot:
                self._snapshot = None
                await self._workers.run(shutil.rmtree, self._directory, ignore_errors=True)

    async def run_round(self) -> None:
        """Update the retention of the log, and delete the snapshot if no member needs it. The snapshot must not outlive
        that retention, which is what makes the erasure of deleted versions wait for it."""
        await self._retention.run_round()
        if self._files_lock.locked() or self._snapshot is None or self._is_needed(self._snapshot):
            return
        await self._discard(self._snapshot)

    def _is_needed(self, snapshot: StateSnapshotInfo) -> bool:
        # Wait longer for a member that may resume after a restart, or whose link takes long for one piece.
        idle_s_max = limits.SNAPSHOT_RESUME_S_MAX if self._unfinished else limits.SNAPSHOT_IDLE_S_MAX
        is_recent = self._clock.monotonic() - self._last_request_s < idle_s_max
        return is_recent and self._retention.is_retained_for_a_member(snapshot.index)


def _hash_file_and_pieces(path: Path) -> tuple[bytes, bytes]:
    whole = blake3()
    piece_digests = []
    with open_checked(path) as file:
        while piece := file.read(limits.SNAPSHOT_PIECE_BYTES):
            whole.update(piece)
            piece_digests.append(hash_piece(piece))
    return whole.digest(), b"".join(piece_digests)


def _read_piece(path: Path, offset: int) -> bytes:
    with open_checked(path) as file:
        file.seek(offset)
        return file.read(limits.SNAPSHOT_PIECE_BYTES)
