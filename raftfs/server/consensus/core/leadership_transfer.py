"""Leadership transfer with the shortest possible pause in writes. Sans-IO: driven by ``tick``.

The leader accepts proposals until a successor has all committed entries. It then pauses new proposals until the whole
log is committed, and tells the successor to start an election (Raft dissertation, section 3.10). The paused proposals
go to the new leader. If the successor is too slow, the leader resumes proposals for a while, then tries another voter.
"""

from __future__ import annotations

from collections.abc import Callable

from raftfs.server.consensus.raft_state import Context


class HandOver:
    """One leadership transfer, which may try several voters. Each attempt pauses proposals for at most the minimum
    election timeout.

    ``successors(index)`` returns the voters whose log is durable up to ``index``, best first. ``notify`` tells a voter
    to start an election immediately. ``to`` is the desired leader, or None for the best successor.
    """

    def __init__(
        self, context: Context, successors: Callable[[int], list[str]], ask: Callable[[str], None], to: str | None
    ) -> None:
        self._state, self._clock, self._successors = context.state, context.clock, successors
        self._ask, self._to = ask, to
        self._patience_s = context.times.election_timeout_ms_min / 1000
        self._paused_until_s = self._next_try_s = float("-inf")
        self._asked: set[str] = set()
        self._has_asked = False  # whether a successor was notified in the current attempt

    def __repr__(self) -> str:
        return f"<HandOver to {self._to or 'any voter'}, asked {sorted(self._asked)}>"

    @property
    def pauses_proposals(self) -> bool:
        return self._clock() < self._paused_until_s

    def tick(self) -> None:
        """As leader, start an attempt if a successor is ready, and notify the successor once the log is committed."""
        now_s, last = self._clock(), self._state.last_index
        if now_s >= self._next_try_s and self._choose_successor(self._state.commit_index) is not None:
            self._paused_until_s, self._next_try_s = now_s + self._patience_s, now_s + 2 * self._patience_s
            self._has_asked = False
        can_ask = self.pauses_proposals and not self._has_asked and self._state.commit_index == last
        if can_ask and (to := self._choose_successor(last)):
            self._has_asked = True
            self._asked.add(to)
            self._ask(to)

    def _choose_successor(self, index: int) -> str | None:
        """Return the best successor that has the log up to ``index``, preferring voters not tried before."""
        able = [name for name in self._successors(index) if self._to in (None, name)]
        return min(able, key=self._asked.__contains__, default=None)
