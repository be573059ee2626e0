"""Decides whether this node's disk is healthy enough to lead: it needs free space and must not hang.

A leader counts no entry until it is durable on the leader's own disk. A disk that hangs without an error would thus
block all writes, while heartbeats continue and prevent an election. The leader therefore yields if its disk finishes
nothing for seconds, although a majority of other members is ahead. A disk that finishes any write is merely slow, which
``service.cluster.slow_leader`` judges over a longer time. Sans-IO.
"""

from typing import Final

from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.raft_state import RaftContext

DISK_HANG_TIMEOUTS_MAX: Final = 5  # a disk hangs if no write to the log ends in this many maximum election timeouts
STORAGE_FAULT_CAMPAIGN_TIMEOUTS: Final = 3  # election timeouts for which a member with a fault lets the others try


class DiskHealth:
    def __init__(self, context: RaftContext, journal: Journal) -> None:
        self._journal, self._clock, self._context = journal, context.clock, context
        self.is_full = False
        """whether the log or the state machine ran out of space; set by the member before each tick"""
        self.has_storage_fault = False
        """whether the node cannot write chunks or packs, although its log may work"""
        self._durable_index = journal.durable_index  # its value at ``_last_progress_s``
        self._last_progress_s = self._clock()  # when the log was last fully durable, or the durable index advanced
        self._behind_since_s: float | None = None
        """since when a majority of other members has been ahead of ``_durable_index``"""
        self._starved_s = 0.0  # since then, in which this process got no CPU time

    def __repr__(self) -> str:
        return f"<DiskHealth, durable to entry {self._durable_index}{', full' if self.is_full else ''}>"

    @property
    def hang_timeout_s(self) -> float:
        return DISK_HANG_TIMEOUTS_MAX * self._context.times.election_timeout_ms_max / 1000

    @property
    def stalled_s(self) -> float:
        """For how long entries have been waiting without any becoming durable, to within one tick."""
        return self._clock() - self._last_progress_s

    def tick(self, others_durable_index: int) -> None:
        """Detect a local disk that lags behind the others. ``others_durable_index``: on a leader, the index that is
        durable on a majority that excludes the leader; 0 on other members."""
        now_s, durable = self._clock(), self._journal.durable_index
        if durable != self._durable_index or durable == self._journal.last_index:
            self._durable_index, self._last_progress_s = durable, now_s
            self._behind_since_s = None
        if others_durable_index <= durable:
            self._behind_since_s = None
        elif self._behind_since_s is None:
            self._behind_since_s = now_s
            self._starved_s = 0.0

    def exclude_starvation(self, seconds: float) -> None:
        """Do not blame the disk for ``seconds`` without CPU time. The leader is the busiest member, so on overloaded
        machines its log lags behind the others, and so would that of its successor."""
        self._starved_s += max(seconds, 0.0)

    @property
    def may_lead(self) -> bool:
        """Whether this node should campaign: its disk is not full, and no write has exceeded an election timeout. With
        a storage fault, it lets the others try first, but a cluster in which all have one still elects a leader."""
        if self.has_storage_fault:
            leaderless_s = self._clock() - self._context.state.leader_heard_s
            if leaderless_s < STORAGE_FAULT_CAMPAIGN_TIMEOUTS * self._context.contact_timeout_s:
                return False
        return not self.is_full and self.stalled_s <= self._context.contact_timeout_s

    @property
    def should_step_down(self) -> bool:
        """Whether this leader should transfer the leadership: an entry is durable on a majority but not here, and
        this node's disk is full or has finished nothing for ``hang_timeout_s`` since."""
        if self._behind_since_s is None:
            return False
        allowed_s = self.hang_timeout_s + min(self._starved_s, self.hang_timeout_s)
        return self.is_full or self._clock() - self._behind_since_s > allowed_s
