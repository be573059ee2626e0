"""The Raft state that all components of a member share, named as in figure 2 of the Raft paper."""

from collections.abc import Callable
from random import Random
from typing import Final, NamedTuple

import msgspec

from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.config import RaftTimes
from raftfs.server.consensus.messages import Message

_RETRY_AFTER_HEARTBEATS: Final = 4


class RaftState(msgspec.Struct):
    """This member's Raft state, refreshed from the engine after each of the engine's steps. ``commit_index <=
    last_index`` always holds. ``last_index`` may exceed the durable index."""

    me: str
    peers: frozenset[str]
    """the other voters in the newest configuration in this member's log"""
    term: int = 0
    is_leader: bool = False
    leader_id: str | None = None
    """the leader of ``term``, even if it has become silent; None if unknown"""
    commit_index: int = 0
    last_term: int = 0
    last_index: int = 0
    leads_with_committed_term: bool = False
    """whether this node leads and has committed an entry of its own term; only then is its commit index known to be up
    to date (Raft dissertation, section 6.4)"""
    leader_heard_s: float = float("-inf")
    """when this node last heard from the leader of its term"""
    is_participating: bool = True
    """whether this member votes, leads, confirms reads and counts in majorities; False in rejoin stages 1 and 2"""

    @property
    def last_entry(self) -> tuple[int, int]:
        """The (term, index) of the last log entry. Comparing these tuples tells which log is more up to date."""
        return self.last_term, self.last_index

    @property
    def quorum_size(self) -> int:
        """Number of voters that form a majority, including this member."""
        return (len(self.peers) + 1) // 2 + 1


class RaftContext(NamedTuple):
    """The dependencies shared by all sans-IO components of a member. ``emit(peer, message)`` sends a message without
    blocking, or drops it if there is no connection. ``clock`` returns monotonic seconds. ``adaptive_timeout`` tracks
    how late the leader's messages arrive."""

    state: RaftState
    times: RaftTimes
    emit: Callable[[str, Message], None]
    clock: Callable[[], float]
    rng: Random
    adaptive_timeout: AdaptiveTimeout

    @property
    def contact_timeout_s(self) -> float:
        """Seconds of silence after which a leader has lost its quorum, or a follower its leader: the maximum election
        timeout, extended under load."""
        return self.adaptive_timeout.load_adjusted_timeout_s(self.times.election_timeout_ms_max / 1000)

    @property
    def idle_heartbeat_s(self) -> float:
        """The interval between the heartbeats of an idle leader: doubled, if four still fit in an election timeout."""
        interval_ms = min(2 * self.times.heartbeat_ms, self.times.election_timeout_ms_min / 4)
        return max(interval_ms, self.times.heartbeat_ms) / 1000

    @property
    def retry_interval_s(self) -> float:
        """Seconds after which a request to another member is repeated if there is no response."""
        return _RETRY_AFTER_HEARTBEATS * self.times.heartbeat_ms / 1000
