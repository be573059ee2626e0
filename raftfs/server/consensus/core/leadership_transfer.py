"""Leadership transfer with the shortest possible pause in writes. Sans-IO: driven by ``tick``.

The leader accepts proposals until a successor has all committed entries. It then pauses new proposals until the whole
log is committed, and tells the successor to start an election (Raft dissertation, section 3.10). The paused proposals
go to the new leader. If the successor is too slow, the leader resumes proposals for a while, then tries another voter.
"""

from collections.abc import Callable

from raftfs.server.consensus.raft_state import RaftContext


class LeadershipTransfer:
    """One leadership transfer. Each attempt on a voter pauses proposals for at most the minimum election timeout.
    ``successors(index)`` returns the voters whose log is durable up to ``index``, best first. ``notify`` tells a voter
    to start an election immediately. ``to`` is the desired leader, or None for any voter. Those with the lowest
    ``rank`` then have one election timeout to catch up, in which proposals continue."""

    def __init__(
        self,
        context: RaftContext,
        successors: Callable[[int], list[str]],
        notify: Callable[[str], None],
        to: str | None,
        rank: Callable[[str], float] = lambda voter: 0,
    ) -> None:
        self._state, self._clock, self._successors = context.state, context.clock, successors
        self._notify_successor, self._target = notify, to
        self._attempt_timeout_s = context.times.election_timeout_ms_min / 1000
        self._rank = rank
        self._any_rank_from_s = self._clock() + self._attempt_timeout_s
        self._paused_until_s = self._next_attempt_s = float("-inf")
        self._tried_voters: set[str] = set()
        self._has_notified = False  # whether a successor was notified in the current attempt

    def __repr__(self) -> str:
        return f"<LeadershipTransfer to {self._target or 'any voter'}, asked {sorted(self._tried_voters)}>"

    @property
    def is_pausing_proposals(self) -> bool:
        return self._clock() < self._paused_until_s

    def tick(self) -> None:
        """As leader, start an attempt if a successor is ready, and notify the successor once the log is committed."""
        now_s, last = self._clock(), self._state.last_index
        if now_s >= self._next_attempt_s and self._choose_successor(self._state.commit_index) is not None:
            self._paused_until_s = now_s + self._attempt_timeout_s
            self._next_attempt_s = now_s + 2 * self._attempt_timeout_s
            self._has_notified = False
        can_notify = self.is_pausing_proposals and not self._has_notified and self._is_log_replicated(now_s)
        if can_notify and (to := self._choose_successor(last)):
            self._has_notified = True
            self._tried_voters.add(to)
            self._notify_successor(to)

    def _is_log_replicated(self, now_s: float) -> bool:
        """Return True if the whole log is committed. The leader's own disk may be too slow for that, so after half of
        the pause it suffices that a majority of other members has the log, which the successor will commit."""
        state = self._state
        if state.commit_index == state.last_index:
            return True
        is_late = now_s >= self._paused_until_s - self._attempt_timeout_s / 2
        return is_late and len(self._successors(state.last_index)) >= state.quorum_size

    def _choose_successor(self, index: int) -> str | None:
        """Return the best successor that has the log up to ``index``, preferring voters not tried before."""
        candidates = [name for name in self._successors(index) if self._target in (None, name)]
        if self._target is None and self._clock() < self._any_rank_from_s:
            best = min(map(self._rank, self._state.peers), default=0)
            candidates = [name for name in candidates if self._rank(name) == best]
        return min(candidates, key=self._tried_voters.__contains__, default=None)
