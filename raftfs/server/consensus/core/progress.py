"""The leader's view of one follower or learner: the entries sent to it in this term, and those still in flight."""

from collections import deque
from typing import Literal

import msgspec

from raftfs.limits import PEER_BYTES_IN_FLIGHT_MAX, PEER_ENTRIES_IN_FLIGHT_MAX

ReplicationMode = Literal["probe", "replicate", "snapshot"]
"""How the leader replicates to a follower.

``probe``: send empty appends to find out whether the follower has the first entry of the leader's log. ``replicate``:
send entries. ``snapshot``: like ``probe``, but the follower is known to lack that entry and needs a state snapshot.
"""


class FollowerProgress(msgspec.Struct):
    """The leader's replication progress for one peer, per connection and term. ``0 <= match_index <= sent_index``."""

    term: int
    sent_index: int
    """the last index that the peer will have if everything sent arrives and matches"""
    bytes_max: int = PEER_BYTES_IN_FLIGHT_MAX
    """entries are sent while fewer bytes than this are unacknowledged, so the last entry may exceed the limit"""
    state: ReplicationMode = "replicate"
    match_index: int = 0
    """the peer's durable log matches the leader's up to this index"""
    counts_in_quorum: bool = True
    """whether the peer's acknowledgements count towards a majority; False while it reports that it is rejoining"""
    waits_for_leader: bool = False
    """whether ``match_index`` exceeds the leader's durable index; the excess counts once it is durable on the leader"""
    commit_sent: int = 0
    sent_at_s: float = float("-inf")
    reset_floor: int = 0
    """resets in response to an append with a lower ``seq`` than this are stale"""
    first_seq: int = 0
    """``seq`` of the last append that probed whether the peer has the first entry of the leader's log"""
    snapshot_notified_s: float = float("-inf")
    loaded: dict[int, bytes] = msgspec.field(default_factory=dict)
    """index → data of the entries that were read from the disk for this peer in this term, and are not sent yet"""
    is_loading: bool = False
    _unacked: deque[tuple[int, int]] = msgspec.field(default_factory=deque)
    """(index, size in bytes) of each unacknowledged entry, in order"""
    _unacked_bytes: int = 0

    def reset_for_term(self, term: int, index: int) -> None:
        """Start replicating after ``index`` in a new term, discarding all progress of earlier terms."""
        self.term, self.match_index, self.commit_sent, self.waits_for_leader = term, 0, 0, False
        self.loaded.clear()
        self.resume_replication_after(index)

    def resume_replication_after(self, index: int) -> None:
        """Send the entries after ``index`` next, and stop waiting for acknowledgements of those sent earlier."""
        self.state, self.sent_index = "replicate", index
        self._unacked.clear()
        self._unacked_bytes = 0

    def start_probing(self, first_index: int) -> None:
        """Send no entries until the peer confirms that it has ``first_index``, the leader's first entry: it may lack
        entries that were compacted. An acknowledgement of entries still in flight also serves as confirmation."""
        state: ReplicationMode = "snapshot" if self.state == "snapshot" else "probe"
        self.resume_replication_after(first_index)
        self.state = state

    def mark_state_snapshot_required(self, first_index: int) -> None:
        """Record that the peer lacks the entry ``first_index`` and therefore needs a state snapshot."""
        self.resume_replication_after(first_index)
        self.state = "snapshot"

    @property
    def can_send_entry(self) -> bool:
        below_limits = self._unacked_bytes < self.bytes_max and len(self._unacked) < PEER_ENTRIES_IN_FLIGHT_MAX
        return below_limits and self.state == "replicate"

    def record_sent(self, index: int, size: int) -> None:
        self.sent_index = index
        self._unacked.append((index, size))
        self._unacked_bytes += size

    def record_ack(self, match_index: int) -> None:
        self.state = "replicate"
        self.match_index = max(self.match_index, match_index)
        self.sent_index = max(self.sent_index, match_index)
        while self._unacked and self._unacked[0][0] <= match_index:
            self._unacked_bytes -= self._unacked.popleft()[1]
