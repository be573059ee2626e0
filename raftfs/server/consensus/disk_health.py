"""Decides whether this node's disk is healthy enough to lead: it needs free space and must keep up with the others.

A leader counts no entry until it is durable on the leader's own disk. A disk that stalls without an error would thus
block all writes, while heartbeats continue and prevent an election. The leader therefore yields if a majority of other
members has long held an entry that is not durable locally. If all disks are equally slow, it stays. Sans-IO.
"""

from __future__ import annotations

from raftfs.limits import DISK_HANG_TIMEOUTS_MAX
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.raft_state import Context


class DiskWatch:
    """Tracks the durable index on this node's disk and, on the leader, compares it with the other members'."""

    def __init__(self, context: Context, journal: Journal) -> None:
        self._journal, self._clock, self._context = journal, context.clock, context
        self.full = False
        """whether the log or the state machine ran out of space; set by the member before each tick"""
        self._durable_index = journal.durable_index  # its value at ``_last_progress_s``
        self._progress_s = self._clock()  # when the log was last fully durable, or the durable index advanced
        self._ahead: tuple[int, float] | None = None
        """(index, time first seen) of an entry that is durable on a majority of other members but not here"""

    def __repr__(self) -> str:
        return f"<DiskWatch, durable to entry {self._durable_index}{', full' if self.full else ''}>"

    @property
    def patience_s(self) -> float:
        """Seconds that a log write may take before the disk counts as stalled."""
        return DISK_HANG_TIMEOUTS_MAX * self._context.longest_s

    def tick(self, held_by_others: int) -> None:
        """Compare this disk with ``others_durable_index``: on a leader, the index that is durable on a majority that
        excludes it; 0 on other members."""
        now_s, durable = self._clock(), self._journal.durable_index
        if durable != self._durable_index or durable == self._journal.last_index:
            self._durable_index, self._progress_s = durable, now_s
        if self._ahead is not None and (durable >= self._ahead[0] or not held_by_others):
            self._ahead = None
        if self._ahead is None and held_by_others > durable:
            self._ahead = held_by_others, now_s

    @property
    def may_lead(self) -> bool:
        """Whether this node should campaign: its disk is not full, and no write has exceeded ``stall_timeout_s``."""
        return not self.full and self._clock() - self._progress_s <= self.patience_s

    @property
    def should_yield(self) -> bool:
        """Whether this leader should transfer the leadership: an entry is durable on a majority but not here, and
        either this has lasted longer than ``stall_timeout_s`` or this node's disk is full."""
        if self._ahead is None:
            return False
        return self.full or self._clock() - self._ahead[1] > self.patience_s
