"""Decides when this member begins an election, and which requests for votes it answers.

PySyncObj's own election timer never fires: its timeouts are set to years. A follower that hears no leader for its
timeout first asks the others whether they would vote for it (pre-vote: Raft dissertation, section 9.6). Only a majority
of grants starts a real election, so a node that was cut off does not come back with a higher term. No member grants a
pre-vote or a vote while it hears a live leader (section 4.2.3).

A leader whose process dies closes its connections. A follower that sees this asks for pre-votes at once instead of
waiting for its timeout; the others grant them only if they have lost the leader too, so one broken link deposes no
leader. A member that still hears the leader when it is asked remembers the request, and grants it as soon as it loses
the leader itself: followers notice a dead leader one after the other, and the first one should not have to ask twice.
Sans-IO: driven by ``tick``, ``receive_*`` and ``lost``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import Context

_TRY_SPREAD_S: Final = 0.005  # random delay, so that followers that lost the same leader do not ask at once
_TRY_AGAIN_S: Final = 0.1  # time for an election, this member's or another's, before this member asks again


class Elections:
    """The election timer, the pre-votes asked for and granted, and the connection to the leader.

    ``begin`` starts a real election at the next tick. The only voter of a cluster elects itself at once.
    """

    def __init__(self, context: Context, begin: Callable[[], None]) -> None:
        self._state, self._times, self._emit, self._clock, self._rng, self._lateness = context
        self._begin = begin
        self.votes = True  # whether this member grants votes and pre-votes
        self.stands = True  # whether it asks for them
        self.heard_s: dict[str, float] = {}
        """member → when its last message came"""
        self._lost: set[str] = set()  # members that closed their connection, and have sent nothing since
        self._asked_term = 0  # the term for which pre-votes are being gathered, 0 if none
        self._granted: set[str] = set()  # members that granted a pre-vote for it
        self._postponed: dict[str, tuple[m.PreVote, float]] = {}
        """member → its request for a pre-vote that was not granted as a leader was heard here, and when it came"""
        self._quiet_since_s = self._clock()  # last time that this member asked, voted, led or could not stand
        self._timeout_s = self._draw_timeout() if self._state.peers else 0.0  # an only voter need not wait for others
        self._next_try_s: float | None = None  # when to ask because the leader's connection was lost

    def _draw_timeout(self) -> float:
        return self._rng.uniform(self._times.election_timeout_ms_min, self._times.election_timeout_ms_max) / 1000

    # --- signs of a live leader ----------------------------------------------------------------------------------

    def heard_leader(self, peer: str, term: int) -> None:
        """An append came from ``peer``, the leader of ``term``. Note how long it was silent."""
        state, now_s = self._state, self._clock()
        if (peer, term) == (state.leader_id, state.term):
            self._lateness.note(now_s - state.leader_heard_s - self._times.heartbeat_ms / 1000)
        state.leader_heard_s = now_s

    def heard(self, peer: str) -> None:
        """A message came from ``peer``."""
        self._lost.discard(peer)
        self.heard_s[peer] = self._clock()

    def majority_heard_s(self) -> float:
        """The latest time since which a majority of the voters, this node included, has been heard."""
        needed = self._state.majority - 1
        times = sorted((self.heard_s.get(peer, float("-inf")) for peer in self._state.peers), reverse=True)
        return times[needed - 1] if needed else self._clock()

    def lost(self, peer: str) -> None:
        """Note that ``peer`` closed its connection to this member."""
        self._lost.add(peer)
        if peer == self._state.leader_id and not self._state.is_leader:
            self._next_try_s = self._clock() + self._rng.uniform(0, _TRY_SPREAD_S)

    def _follows_live_leader(self) -> bool:
        """Return True if this node leads, or heard a leader that is still connected within the shortest election
        timeout."""
        if self._state.is_leader:
            return True
        leader = self._state.leader_id
        if leader is None or leader in self._lost:
            return False
        return self._clock() - self._state.leader_heard_s < self._times.election_timeout_ms_min / 1000

    # --- as a candidate ------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Ask for pre-votes if the timeout has passed without a leader, and grant those that were put off if the leader
        is lost."""
        now_s = self._clock()
        if self._follows_live_leader():
            self._asked_term = 0
        elif self._postponed:
            self._grant_postponed(now_s)
        if self._state.is_leader or not self.stands:
            self._quiet_since_s, self._next_try_s, self._asked_term = now_s, None, 0
            return
        if self._next_try_s is not None and now_s >= self._next_try_s:
            self._next_try_s = None
            if not self._follows_live_leader():
                self._ask(now_s)
                self._delay_next_try(now_s)
        elif now_s - max(self._quiet_since_s, self._state.leader_heard_s) > self._lateness.allow(self._timeout_s):
            self._ask(now_s)

    def _delay_next_try(self, now_s: float) -> None:
        """Give an election that may be under way time to end, before this node asks again for pre-votes."""
        self._next_try_s = now_s + _TRY_AGAIN_S * (1 + self._rng.random())

    @property
    def due_s(self) -> float:
        """The time at which ``tick`` must be called even if no message comes."""
        if self._state.is_leader:
            return float("inf")
        heard_s, due_s = self._state.leader_heard_s, float("inf")
        if self._postponed:
            due_s = heard_s + self._times.election_timeout_ms_min / 1000
        if self.stands:
            due_s = min(due_s, max(self._quiet_since_s, heard_s) + self._lateness.allow(self._timeout_s))
            if self._next_try_s is not None:
                due_s = min(due_s, self._next_try_s)
        return due_s

    def _ask(self, now_s: float) -> None:
        self._quiet_since_s, self._timeout_s = now_s, self._draw_timeout()
        self._asked_term = self._state.term + 1
        self._granted = set()
        last_term, last_index = self._state.last_entry
        for peer in self._state.peers:
            self._emit(peer, m.PreVote(self._asked_term, last_index, last_term))
        self._begin_if_granted()

    def receive_grant(self, peer: str, message: m.PreVoteGrant) -> None:
        if peer in self._state.peers and message.term == self._asked_term == self._state.term + 1:
            self._granted.add(peer)
            self._begin_if_granted()

    def _begin_if_granted(self) -> None:
        if not self._follows_live_leader() and len(self._granted & self._state.peers) + 1 >= self._state.majority:
            self._asked_term = 0
            self._begin()

    # --- as a voter ----------------------------------------------------------------------------------------------

    def receive_pre_vote(self, peer: str, message: m.PreVote) -> None:
        """Grant a pre-vote, refuse it, or put it off. A grant changes neither term nor vote; it only delays this
        member's own next election."""
        if message.term <= self._state.term:
            self._emit(peer, m.StaleTerm(self._state.term))
            return
        if not self.votes:
            return
        if self._follows_live_leader():
            self._postponed[peer] = message, self._clock()
        elif self._may_lead(peer, message):
            self._grant(peer, message)

    def _may_lead(self, peer: str, message: m.PreVote) -> bool:
        """Return True if ``peer`` may get a pre-vote: its log is newer than this member's, or as new and ``peer`` wins
        the tie between two candidates."""
        theirs, ours = (message.last_log_term, message.last_log_index), self._state.last_entry
        # If both ask at the same moment with equal logs, the lower id must give way, or the votes split.
        return theirs > ours or (theirs == ours and not (self._asked_term and peer < self._state.me))

    def _grant(self, peer: str, message: m.PreVote) -> None:
        self._asked_term = 0
        self.voted()
        self._emit(peer, m.PreVoteGrant(message.term))

    def _grant_postponed(self, now_s: float) -> None:
        """Grant a pre-vote to the member with the newest log among those that asked lately, as this node has now lost
        the leader, too."""
        recent_s = now_s - self._times.election_timeout_ms_min / 1000
        asked = [
            ((message.last_log_term, message.last_log_index, peer), message)
            for peer, (message, asked_s) in self._postponed.items()
            if asked_s >= recent_s and message.term > self._state.term and self._may_lead(peer, message)
        ]
        self._postponed.clear()
        if asked:
            (_, _, peer), message = max(asked, key=lambda one: one[0])
            self._grant(peer, message)

    def refuses(self, message: m.VoteRequest) -> bool:
        """Return True if a vote request is ignored: this member does not vote, or it hears a live leader that did not
        itself ask for the election."""
        if not self.votes:
            return True
        return self._follows_live_leader() and not self._state.is_leader and not message.transfer

    def voted(self) -> None:
        """Note that this member granted a vote or pre-vote. It waits a whole timeout before it asks for votes itself,
        so that the election can end."""
        self._quiet_since_s = now_s = self._clock()
        if self._next_try_s is not None:
            self._delay_next_try(now_s)
