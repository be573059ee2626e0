"""Leadership transfer: the leader hands over to another voter, and writes pause for as short as possible.

The leader accepts proposals until a successor has all that is committed. Then new proposals wait until the whole log is
committed, the successor is asked to stand for election at once (Raft dissertation, section 3.10), and the proposals are
sent to the new leader. If the successor does not take over in time, this leader goes on with proposals for a while
before it asks another voter. Sans-IO: driven by ``tick``.
"""

from __future__ import annotations

from collections.abc import Callable

from raftfs.server.consensus.raft_state import Context


class HandOver:
    """One attempt to hand the leadership over, which may ask several voters in turn.

    ``successors(index)`` returns the voters whose log is durable up to ``index``, the best successor first. ``ask``
    asks a voter to stand for election at once. ``to``: the member that is to lead, None for the best successor.
    Proposals wait for at most the shortest election timeout at a time.
    """

    def __init__(
        self, context: Context, successors: Callable[[int], list[str]], ask: Callable[[str], None], to: str | None
    ) -> None:
        self._state, self._clock, self._successors = context.state, context.clock, successors
        self._ask, self._to = ask, to
        self._patience_s = context.times.election_timeout_ms_min / 1000
        # Proposals wait until the first of these times, and no other try begins before the second.
        self._paused_until_s = self._next_try_s = float("-inf")
        self._asked: set[str] = set()  # voters that were asked in any try
        self._has_asked = False  # whether one was asked in this try

    def __repr__(self) -> str:
        return f"<HandOver to {self._to or 'any voter'}, asked {sorted(self._asked)}>"

    @property
    def pauses_proposals(self) -> bool:
        """True if new proposals have to wait now."""
        return self._clock() < self._paused_until_s

    def tick(self) -> None:
        """On the leader: begin a try if a successor is ready, and ask the successor once the log is committed."""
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
        """Return the best successor that holds the log up to ``index``, None if there is none. Voters that were asked
        before, and did not take over, come last."""
        able = [name for name in self._successors(index) if self._to in (None, name)]
        return min(able, key=self._asked.__contains__, default=None)
