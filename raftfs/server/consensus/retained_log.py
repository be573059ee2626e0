"""Decides which applied entries the Raft log retains, and deletes the others.

**A segment is deleted only after a checkpoint that began when all of its entries were applied.** Everything else here
only chooses among such segments.
"""

import logging
from collections.abc import Callable, Mapping
from pathlib import Path

from raftfs.errors import StorageFull
from raftfs.server.consensus.disk_space import DiskSpace
from raftfs.server.consensus.interfaces import (
    PeerStatus,
)
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.worker_thread import WorkerThread

log = logging.getLogger("raftfs.server.consensus.member")  # log filters select all parts of a member by this name


class RetainedLog:
    """``checkpoint`` (blocking) makes all applied entries durable. ``wake_apply_loop`` has ``compact`` called."""

    def __init__(
        self,
        *,
        journal: Journal,
        segments_retained: int,
        checkpoint: Callable[[], None],
        apply_thread: WorkerThread,
        journal_thread: WorkerThread,
        space: DiskSpace,
        peers: Callable[[], Mapping[str, PeerStatus]],
        wake_apply_loop: Callable[[], None],
    ) -> None:
        self._journal = journal
        self._segments_retained = segments_retained
        self._checkpoint = checkpoint
        self._apply_thread = apply_thread
        self._journal_thread = journal_thread
        self._space = space
        self._peers = peers
        self._wake_apply_loop = wake_apply_loop
        self._should_shorten_log = False  # the next compaction retains as little of the log as possible
        self.retained_index: int | None = None
        """entries from this index on are exempt from compaction"""
        self.log_retained_from_index = journal.first_index
        """the disk holds no entry before this index"""

    async def compact(self, applied_index: int) -> None:
        """If the log is long or disk space is low, checkpoint the state machine and delete the oldest segments."""
        is_low_on_space = self._should_shorten_log or self._space.is_full
        self._should_shorten_log = False
        retained = self._segments_retained
        below = applied_index if self.retained_index is None else min(self.retained_index, applied_index)
        is_forced = self._journal.has_corrupt_segments or self._journal.has_expired_segments
        if self._journal.segment_count <= retained + max(1, retained // 2) and not is_forced:
            if not is_low_on_space or self._journal.segment_count < 2:
                return
            if not self._space.is_full:  # a full leader may lack space for the state snapshot that followers would need
                matched = (peer.match_index or 0 for peer in self._peers().values() if peer.connected)
                below = min([below, *(index for index in matched if index >= self._journal.first_index)])
            retained = 1
        below = max(below, self._journal.first_index)
        if not self._journal.can_compact(keep_segments=retained, below=below):
            return  # retained for another member: a checkpoint would be wasted
        # The state is not synced with each entry, so until this checkpoint the log is the only durable copy. ``below``
        # was chosen before it, and so covers no entry that the checkpoint lacks.
        try:
            await self._apply_thread.call(self._checkpoint)
        except StorageFull:  # leave the log as it is; the next entry triggers another attempt
            await self._apply_thread.call(self._space.reclaim)
            return
        if dropped := self._journal.compact(keep_segments=retained, below=below):
            await self._journal_thread.call(self._journal.delete_segments, dropped)
            self.log_retained_from_index = self._journal.first_index
            log.info("compacted the Raft log: it now begins at index %d", self._journal.first_index)

    def retain_log_from(self, index: int | None) -> None:
        """Exempt the entries from ``index`` on from compaction, because another member is fetching a state snapshot at
        that index and needs the later entries. None lifts the exemption."""
        self.retained_index = index
        self._wake_apply_loop()

    def request_log_compaction(self, segment_bytes: int) -> None:
        """Free disk space by deleting applied entries that no connected member needs. Seal the active segment if it has
        at least ``segment_bytes``, so that a later call can delete it."""
        self._journal.seal_segment(segment_bytes)
        self._should_shorten_log = True
        self._wake_apply_loop()

    def schedule_log_expiry(self, below: int) -> None:
        """Have the apply task delete all log segments before the one that holds the index ``below``."""
        self._journal.mark_segments_expired(below)
        self._wake_apply_loop()

    def schedule_segment_deletion(self, path: Path) -> None:
        """Have compaction delete the corrupt log segment ``path`` once the state machine has all of its entries."""
        self._journal.schedule_corrupt_segment_removal(path)

    def seal_log_segment_containing(self, index: int) -> int | None:
        """Stop appending to the segment that holds entry ``index``. Return the next segment's first index, if any."""
        return self._journal.seal_segment_containing(index)

    @property
    def durable_log_segments(self) -> list[tuple[Path, int | None]]:
        """Return (path, offset of the last durable record) for each log segment; None means fully durable."""
        return self._journal.durable_segment_files

    def log_bytes_after(self, index: int) -> int:
        """Return the approximate size of the entries after ``index`` that this node's log retains."""
        return self._journal.bytes_after(index)

    def is_compacted(self, index: int) -> bool:
        """Return True if a member whose log ends at ``index`` needs a state snapshot to catch up with this node."""
        return max(index, 1) < self._journal.first_index
