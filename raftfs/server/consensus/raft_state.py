"""A member's Raft state, named as in figure 2 of the Raft paper. It is read from the engine after each of the engine's
steps, and all parts of the member decide by it."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final, NamedTuple

import msgspec

from raftfs.net.overload import Lateness
from raftfs.server.consensus.messages import Message
from raftfs.settings import RaftTimes

_PATIENCE_HEARTBEATS: Final = 4


class RaftState(msgspec.Struct):
    """The state of this member that all parts of its Raft protocol read. ``commit_index <= last_index`` always holds;
    ``last_index`` may be ahead of what is durable."""

    me: str
    """id of this member"""
    peers: frozenset[str]
    """the other voting members, by the newest configuration in this member's log"""
    term: int = 0
    is_leader: bool = False
    leader_id: str | None = None
    """the leader of ``term``; stays if that leader falls silent. None if it is not known"""
    commit_index: int = 0
    last_term: int = 0
    """term of the last entry of the log"""
    last_index: int = 0
    leads_with_committed_term: bool = False
    """whether this node leads and an entry of its own term is committed: only then is its commit index known to be
    current (Raft dissertation, section 6.4)"""
    leader_heard_s: float = float("-inf")
    """when this node last heard the leader of its term"""
    takes_part: bool = True
    """whether this member votes, leads, confirms reads and counts for majorities; False in the first two stages of a
    rejoin"""

    @property
    def last_entry(self) -> tuple[int, int]:
        """Term and index of the last log entry: logs are compared in this order."""
        return self.last_term, self.last_index

    @property
    def majority(self) -> int:
        """Number of voting members that make a majority, this one included."""
        return (len(self.peers) + 1) // 2 + 1


class Context(NamedTuple):
    """The objects that all sans-IO parts of a member share. ``emit(peer, message)`` sends a message, or drops it if
    there is no connection; it never blocks. ``clock``: monotonic seconds. ``lateness``: of the leader's messages."""

    state: RaftState
    times: RaftTimes
    emit: Callable[[str, Message], None]
    clock: Callable[[], float]
    rng: Random
    lateness: Lateness

    @property
    def longest_s(self) -> float:
        """Seconds without a message after which a leader has lost its quorum, or a follower its leader: the longest
        election timeout, and more on a busy machine."""
        return self.lateness.allow(self.times.election_timeout_ms_max / 1000)

    @property
    def patience_s(self) -> float:
        """Seconds after which a question to another member is repeated if no answer has come."""
        return _PATIENCE_HEARTBEATS * self.times.heartbeat_ms / 1000
