"""Returns unused space of the database and its packs to the file system, and reports the chunks to collect."""

import sqlite3
from enum import Enum, auto
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.server.state.storage.defragmentation import Defragmenter
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.page_checksums import PAGE_BYTES
from raftfs.server.state.storage.released_chunks import ChunkTurnover, ReleasedChunks
from raftfs.server.state.storage.repacking import DiskPressure, ReclaimStepBudget, Repacker
from raftfs.server.state.storage.schema import shrink_database_file, translate_error_or_abort
from raftfs.server.state.upkeep.checkpoint_pacing import CheckpointPacer
from raftfs.server.state.upkeep.wal import WriteAheadLog

RECLAIM_STEP_BYTES: Final = 1024 * 1024  # copied in one step of repacking, during which no entry is applied
RECLAIM_STEP_ROWS: Final = 500  # contents or database pages that are moved in one step


class ReclaimProgress(Enum):
    """The outcome of one step of ``SpaceReclaimer.reclaim``."""

    ALL = auto()
    PART = auto()
    BLOCKED = auto()  # by a read transaction or a write-back, which prevents emptying the write-ahead log (WAL)


class SpaceReclaimer:
    def __init__(
        self,
        path: Path,
        db: StateConnection,
        packs: PackWriter,
        wal: WriteAheadLog,
        pacer: CheckpointPacer,
        repacker: Repacker,
    ) -> None:
        self._path = path
        self._db = db
        self._packs = packs
        self._wal = wal
        self._pacer = pacer
        self._repacker = repacker
        self._defragmenter = Defragmenter(db)

    def reclaim(self, free_bytes: int, pressure: DiskPressure) -> ReclaimProgress:
        """Run one step of returning unused pack and database space to the file system.

        Call this regularly between entries: ``free_bytes``, the free disk space, also sets the WAL's size limit. A step
        uses only a fraction of it. Under disk ``pressure``, each step is checkpointed before the next starts. Raises
        CorruptData, or StorageFull, after which entries can still be applied and a later call may succeed.
        """
        usable = max(free_bytes // limits.RECLAIM_FREE_PARTS, PAGE_BYTES)
        self._pacer.limit_size(usable)
        budget = ReclaimStepBudget(min(usable, RECLAIM_STEP_BYTES), min(usable // PAGE_BYTES, RECLAIM_STEP_ROWS))
        is_urgent = pressure is not DiskPressure.NONE
        is_due = (
            (is_urgent and not self._wal.is_empty()) or self._pacer.is_too_large() or not self._packs.is_wal_droppable
        )
        empty_wal = self._wal.empty if is_urgent else self._pacer.empty_gradually
        if is_due and not empty_wal():
            return ReclaimProgress.BLOCKED
        try:
            if shrink_database_file(self._db, budget.rows, keeps_spare=not is_urgent):
                self._wal.checksum_new_frames()
                self._wal.is_shrink_pending = True
                return ReclaimProgress.PART
            if self._repacker.step(budget, pressure) or (is_urgent and self._defragmenter.step(budget)):
                self._wal.checksum_new_frames()
                return ReclaimProgress.PART
        except sqlite3.DatabaseError as error:
            raise translate_error_or_abort(self._path, error) from error
        if (self._wal.is_shrink_pending or self._packs.has_pending_shrink) and not empty_wal():
            return ReclaimProgress.BLOCKED
        return ReclaimProgress.ALL

    @property
    def chunk_cuts(self) -> int:
        """A number that grows whenever an entry may have made a content use only the start of a chunk."""
        return self._db.chunk_cuts

    @property
    def chunk_turnover(self) -> ChunkTurnover:
        return ChunkTurnover(self._db.added_chunk_bytes, self._db.released_chunk_bytes)

    def take_released_chunks(self) -> ReleasedChunks:
        """Return the chunks that have lost a reference since the last call."""
        released = self._db.released_chunks
        self._db.released_chunks = ReleasedChunks()
        return released
