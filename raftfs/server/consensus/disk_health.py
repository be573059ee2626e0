"""Decides if this node's disk is good enough to lead: it must have room, and keep up with the other members' disks.

A leader counts no entry before the entry is durable on its own disk. A disk that hangs without reporting an error would
therefore hold up every write, while heartbeats go on and no other member stands for election. So the durable parts of
the logs are compared: if a majority without this node has held an entry durably for long, that majority can do without
this node. Where all disks are equally slow, no member is better, and the leader stays. Sans-IO: driven by ``tick``.
"""

from __future__ import annotations

from raftfs.limits import DISK_HANG_TIMEOUTS_MAX
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.raft_state import Context


class DiskWatch:
    """Follows how far the log is durable on this node's disk, and on the leader also on the other members'."""

    def __init__(self, context: Context, journal: Journal) -> None:
        self._journal, self._clock, self._context = journal, context.clock, context
        self.full = False
        """whether the disk had no room for the log or the state; set by the member before each tick"""
        self._durable_index = journal.durable_index  # as it was when ``_progress_s`` was set
        self._progress_s = self._clock()  # when the log was last durable to its end, or more of it became durable
        self._ahead: tuple[int, float] | None = None
        """an index that a majority without this node held durably when this node did not, and the time it was noted;
        None once it is durable here"""

    def __repr__(self) -> str:
        return f"<DiskWatch, durable to entry {self._durable_index}{', full' if self.full else ''}>"

    @property
    def patience_s(self) -> float:
        """Seconds that a write of the log may take before the disk counts as hanging."""
        return DISK_HANG_TIMEOUTS_MAX * self._context.longest_s

    def tick(self, held_by_others: int) -> None:
        """Compare the logs. ``held_by_others``: on a leader, the index up to which a majority without it holds the log
        durably; 0 on other members."""
        now_s, durable = self._clock(), self._journal.durable_index
        if durable != self._durable_index or durable == self._journal.last_index:
            self._durable_index, self._progress_s = durable, now_s
        if self._ahead is not None and (durable >= self._ahead[0] or not held_by_others):
            self._ahead = None
        if self._ahead is None and held_by_others > durable:
            self._ahead = held_by_others, now_s

    @property
    def may_lead(self) -> bool:
        """True if this node should stand for election: its disk is not full, and no write has hung on it for longer
        than ``patience_s``."""
        return not self.full and self._clock() - self._progress_s <= self.patience_s

    @property
    def should_yield(self) -> bool:
        """True if this leader should hand over: a majority without it holds an entry that is not durable here, and has
        held it for longer than ``patience_s`` or this node's disk is full."""
        if self._ahead is None:
            return False
        return self.full or self._clock() - self._ahead[1] > self.patience_s
