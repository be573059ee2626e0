"""Election timing and pre-vote: when this member starts an election, and which votes it grants. Sans-IO.

PySyncObj's own election timeouts are set to years and never fire. A follower whose timeout expires first requests
pre-votes (Raft dissertation, section 9.6). Only a majority of grants starts a real election, so a partitioned node does
not return with a higher term. No member grants a pre-vote or vote while it hears from a live leader (section 4.2.3).

When the leader's process dies, its connections close, and a follower that notices requests pre-votes immediately. The
others grant them only if they have lost the leader too, so one broken connection cannot depose a leader. Followers
notice the loss at different times, so a member that still hears from the leader postpones the request and grants it as
soon as it loses the leader itself. The first follower then does not have to ask twice.
"""

from collections.abc import Callable
from typing import Final

from raftfs.limits import LATE_TIMES, LATE_WAITS_MAX
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import RaftContext

_PRE_VOTE_JITTER_S: Final = 0.005  # keeps followers that lost the same leader from requesting simultaneously
_PRE_VOTE_RETRY_S: Final = 0.1  # lets any election finish before this member requests pre-votes again


class ElectionTimer:
    """The election timer and the state of pre-votes. The only voter of a cluster elects itself immediately.
    ``start_election`` starts a real election at the next tick."""

    def __init__(self, context: RaftContext, start_election: Callable[[], None]) -> None:
        self._state, self._times, self._emit, self._clock, self._rng, self._adaptive_timeout = context
        self._idle_heartbeat_s = context.idle_heartbeat_s
        self._start_election = start_election
        self.may_vote = True  # whether this member grants votes and pre-votes
        self.may_campaign = True  # whether it requests them
        self.last_heard_s: dict[str, float] = {}
        """member → arrival time of its last message"""
        self._disconnected: set[str] = set()  # members that closed their connection and have been silent since
        self._pre_vote_term = 0  # the term for which pre-votes are being collected, or 0
        self._granted_by: set[str] = set()  # members that granted a pre-vote for that term
        self._postponed_pre_votes: dict[str, tuple[m.PreVote, float]] = {}
        """member → (pre-vote request postponed because the leader was still alive, arrival time)"""
        self._timer_reset_s = self._clock()  # when this member last campaigned, voted, led or was ineligible
        self._timeout_s = self._random_timeout_s() if self._state.peers else 0.0  # a sole voter need not wait
        self._next_pre_vote_s: float | None = None  # set when the leader's connection is lost
        self._votes_due_s = float("-inf")  # until then, the other members may still be writing their votes

    def _random_timeout_s(self) -> float:
        return self._rng.uniform(self._times.election_timeout_ms_min, self._times.election_timeout_ms_max) / 1000

    # --- signs of a live leader ----------------------------------------------------------------------------------

    def record_leader_contact(self, peer: str, term: int) -> None:
        """Record an append from ``peer``, the leader of ``term``, and adapt the timeout to how late it arrived."""
        state, now_s = self._state, self._clock()
        if (peer, term) == (state.leader_id, state.term):
            self._adaptive_timeout.record_delay(now_s - state.leader_heard_s - self._idle_heartbeat_s)
        else:  # the election is over
            self._votes_due_s = float("-inf")
            self._timer_reset_s = min(self._timer_reset_s, now_s)
        state.leader_heard_s = now_s

    def record_contact(self, peer: str) -> None:
        self._disconnected.discard(peer)
        self.last_heard_s[peer] = self._clock()

    def last_majority_contact_s(self) -> float:
        """Return the latest time T such that a majority of voters (counting this node) was heard from at or after T."""
        needed = self._state.quorum_size - 1
        times = sorted((self.last_heard_s.get(peer, float("-inf")) for peer in self._state.peers), reverse=True)
        return times[needed - 1] if needed else self._clock()

    def on_connection_lost(self, peer: str) -> None:
        """Record that ``peer`` closed its connection. If it was the leader, schedule a request for pre-votes."""
        self._disconnected.add(peer)
        if peer == self._state.leader_id and not self._state.is_leader:
            self._next_pre_vote_s = self._clock() + self._rng.uniform(0, _PRE_VOTE_JITTER_S)

    def _has_live_leader(self) -> bool:
        """Return True if this node leads, or has heard from a connected leader within the minimum election timeout."""
        if self._state.is_leader:
            return True
        leader = self._state.leader_id
        if leader is None or leader in self._disconnected:
            return False
        return self._clock() - self._state.leader_heard_s < self._times.election_timeout_ms_min / 1000

    # --- as a candidate ------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Request pre-votes if the election timeout has expired. If the leader is lost, grant a postponed pre-vote."""
        now_s = self._clock()
        if self._has_live_leader():
            self._pre_vote_term = 0
        elif self._postponed_pre_votes:
            self._grant_postponed_pre_vote(now_s)
        if self._state.is_leader or not self.may_campaign:
            self._timer_reset_s, self._next_pre_vote_s, self._pre_vote_term = now_s, None, 0
            return
        if self._next_pre_vote_s is not None and now_s >= self._next_pre_vote_s:
            self._next_pre_vote_s = None
            if not self._has_live_leader():
                self._request_pre_votes(now_s)
                self._delay_next_pre_vote(now_s)
        elif now_s - max(
            self._timer_reset_s, self._state.leader_heard_s
        ) > self._adaptive_timeout.load_adjusted_timeout_s(self._timeout_s):
            self._request_pre_votes(now_s)

    def _delay_next_pre_vote(self, now_s: float) -> None:
        self._next_pre_vote_s = now_s + _PRE_VOTE_RETRY_S * (1 + self._rng.random())

    @property
    def next_deadline_s(self) -> float:
        """The time at which ``tick`` must be called even if no message arrives."""
        if self._state.is_leader:
            return float("inf")
        heard_s, due_s = self._state.leader_heard_s, float("inf")
        if self._postponed_pre_votes:
            due_s = heard_s + self._times.election_timeout_ms_min / 1000
        if self.may_campaign:
            due_s = min(
                due_s,
                max(self._timer_reset_s, heard_s) + self._adaptive_timeout.load_adjusted_timeout_s(self._timeout_s),
            )
            if self._next_pre_vote_s is not None:
                due_s = min(due_s, self._next_pre_vote_s)
        return due_s

    def _request_pre_votes(self, now_s: float) -> None:
        self._timer_reset_s, self._timeout_s = now_s, self._random_timeout_s()
        self._pre_vote_term = self._state.term + 1
        self._granted_by = set()
        last_term, last_index = self._state.last_entry
        for peer in self._state.peers:
            self._emit(peer, m.PreVote(self._pre_vote_term, last_index, last_term))
        self._campaign_if_pre_vote_won()

    def receive_pre_vote_grant(self, peer: str, message: m.PreVoteGrant) -> None:
        if peer in self._state.peers and message.term == self._pre_vote_term == self._state.term + 1:
            self._granted_by.add(peer)
            self._campaign_if_pre_vote_won()

    def _campaign_if_pre_vote_won(self) -> None:
        if not self._has_live_leader() and len(self._granted_by & self._state.peers) + 1 >= self._state.quorum_size:
            self._pre_vote_term = 0
            self._start_election()

    # --- as a voter ----------------------------------------------------------------------------------------------

    def receive_pre_vote(self, peer: str, message: m.PreVote) -> None:
        """Grant, reject or postpone a pre-vote. A grant restarts the election timer, but changes no term or vote."""
        if message.term <= self._state.term:
            self._emit(peer, m.StaleTerm(self._state.term))
            return
        if not self.may_vote:
            return
        if self._has_live_leader():
            self._postponed_pre_votes[peer] = message, self._clock()
        elif self._is_log_eligible_for_pre_vote(peer, message):
            self._grant_pre_vote(peer, message)

    def _is_log_eligible_for_pre_vote(self, peer: str, message: m.PreVote) -> bool:
        """Return True if the log of ``peer`` is newer than this member's, or equally new and ``peer`` wins the tie."""
        theirs, ours = (message.last_log_term, message.last_log_index), self._state.last_entry
        # If both campaign at the same time with equal logs, the lower id must yield, or the votes split.
        return theirs > ours or (theirs == ours and not (self._pre_vote_term and peer < self._state.me))

    def _grant_pre_vote(self, peer: str, message: m.PreVote) -> None:
        self._pre_vote_term = 0
        self.record_vote_granted()
        self._emit(peer, m.PreVoteGrant(message.term))

    def _grant_postponed_pre_vote(self, now_s: float) -> None:
        """After losing the leader, grant a pre-vote to the recent requester with the newest log."""
        recent_s = now_s - self._times.election_timeout_ms_min / 1000
        requests = [
            ((message.last_log_term, message.last_log_index, peer), message)
            for peer, (message, requested_s) in self._postponed_pre_votes.items()
            if requested_s >= recent_s
            and message.term > self._state.term
            and self._is_log_eligible_for_pre_vote(peer, message)
        ]
        self._postponed_pre_votes.clear()
        if requests:
            (_, _, peer), message = max(requests, key=lambda one: one[0])
            self._grant_pre_vote(peer, message)

    def should_ignore_vote_request(self, message: m.VoteRequest) -> bool:
        """Return True if this member may not vote, or follows a live leader that did not request the election."""
        if not self.may_vote:
            return True
        return self._has_live_leader() and not self._state.is_leader and not message.transfer

    def record_vote_granted(self) -> None:
        """Restart the election timer after granting a vote or pre-vote, so that the election has time to finish."""
        self._restart_timer()

    def allow_for_slow_votes(self, write_s: float) -> None:
        """Restart the election timer after writing a term, which took ``write_s``. The other members' disks may be as
        slow, and an election that is repeated before they have written their votes would never finish."""
        allowance_s = min(LATE_TIMES * write_s, LATE_WAITS_MAX * self._times.election_timeout_ms_max / 1000)
        if self._state.peers and self._state.leader_id is None:
            self._votes_due_s = self._clock() + allowance_s
            self._restart_timer()

    def _restart_timer(self) -> None:
        self._timer_reset_s = max(self._clock(), self._votes_due_s)
        if self._next_pre_vote_s is not None:
            self._delay_next_pre_vote(self._timer_reset_s)
