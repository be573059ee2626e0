"""The leader's view of one follower or learner: what was sent to it in this term, and how much is unacknowledged."""

from __future__ import annotations

from collections import deque
from typing import Literal

import msgspec

from raftfs.limits import PEER_BYTES_IN_FLIGHT_MAX, PEER_ENTRIES_IN_FLIGHT_MAX

State = Literal["probe", "replicate", "snapshot"]
"""The kind of messages that the leader sends to a follower.

``probe``: appends without entries, to learn if the follower has the first entry of the leader's log. ``replicate``:
entries. ``snapshot``: as ``probe``, as the follower lacks that entry and needs a state snapshot.
"""


class Progress(msgspec.Struct):
    """The state of replication over one connection to one peer, while this node leads ``term``.
    ``0 <= match_index <= sent_index``."""

    term: int
    sent_index: int
    """the peer will have the log up to here if all that was sent arrives and matches"""
    bytes_max: int = PEER_BYTES_IN_FLIGHT_MAX
    """entries are sent while fewer bytes than this are unacknowledged, so the last one may go beyond it"""
    state: State = "replicate"
    match_index: int = 0
    """the peer's durable log equals the leader's up to here"""
    counts: bool = True
    """whether the peer's acknowledgements count for majorities, by its last one: not while it rejoins"""
    waits_for_leader: bool = False
    """whether ``match_index`` lies beyond what is durable on the leader: the rest counts once it is durable there"""
    commit_sent: int = 0
    """the commit index in the last append"""
    sent_at_s: float = float("-inf")
    """when the last append was sent"""
    reset_floor: int = 0
    """resets that answer an append with a lower ``seq`` than this are stale"""
    first_seq: int = 0
    """``seq`` of the last append that followed the first entry of the leader's log, and so asked if the peer has it"""
    snapshot_told_s: float = float("-inf")
    """when the peer was last told that it needs a snapshot"""
    _unacked: deque[tuple[int, int]] = msgspec.field(default_factory=deque)
    """(index, bytes) of each entry sent and not acknowledged, in order"""
    _unacked_bytes: int = 0
    """the sum of their bytes"""

    def enter_term(self, term: int, index: int) -> None:
        """Begin a new term as leader, with the entry after ``index``: nothing that was sent or acknowledged in an older
        term counts."""
        self.term, self.match_index, self.commit_sent, self.waits_for_leader = term, 0, 0, False
        self.become_replicate(index)

    def become_replicate(self, index: int) -> None:
        """Send the entries after ``index`` next, and expect no acknowledgement of those sent before."""
        self.state, self.sent_index = "replicate", index
        self._unacked.clear()
        self._unacked_bytes = 0

    def become_probe(self, first_index: int) -> None:
        """Ask first if the peer has the entry ``first_index``, the first of the leader's log: it may lack entries that
        were cut off. It gets no entries until it has answered. An acknowledgement of entries still on their way also
        answers the question."""
        state: State = "snapshot" if self.state == "snapshot" else "probe"
        self.become_replicate(first_index)
        self.state = state

    def become_snapshot(self, first_index: int) -> None:
        """The peer lacks the entry ``first_index``, so it needs a state snapshot instead of entries."""
        self.become_replicate(first_index)
        self.state = "snapshot"

    @property
    def has_room(self) -> bool:
        """True if another entry may be sent now."""
        room = self._unacked_bytes < self.bytes_max and len(self._unacked) < PEER_ENTRIES_IN_FLIGHT_MAX
        return room and self.state == "replicate"

    def sent(self, index: int, size: int) -> None:
        """Count an entry of ``size`` bytes as sent."""
        self.sent_index = index
        self._unacked.append((index, size))
        self._unacked_bytes += size

    def acknowledged(self, match_index: int) -> None:
        """The peer's durable log equals the leader's up to ``match_index``."""
        self.state = "replicate"
        self.match_index = max(self.match_index, match_index)
        self.sent_index = max(self.sent_index, match_index)
        while self._unacked and self._unacked[0][0] <= match_index:
            self._unacked_bytes -= self._unacked.popleft()[1]
