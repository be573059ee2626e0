"""Rejoin: the safe return of a member that has lost data. docs/design/membership.md explains why it is safe. Sans-IO.

Other members rely on the votes and acknowledgements that a member has given. A member whose log, state or term was
corrupted or rolled back has forgotten them, so it *rejoins* in three stages, which a mark on disk records:

- ``terms``: the member does not know its term or vote. It ignores all messages until every other member has reported
  its term. It then adopts the highest term and votes for itself in that term.
- ``log``: the member receives the log, but grants no vote or pre-vote, does not campaign, confirms no ReadIndex probe,
  and counts towards no majority. It requests the leader's last index. The stage ends when its own log is durable up to
  that index and verified against that leader in that term.
- ``state``: the member votes and counts again, but rejects reads until it has applied the leader's commit index.

If no majority can be formed without the rolled-back members, no leader could end the ``log`` stage. Once such a member
has heard from every voter, it therefore participates with a *vote floor*: it supports only candidates whose log is at
least as new as the newest log of all voters.
"""

import logging
from collections.abc import Callable
from typing import Final, Literal

import msgspec

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.hard_state import Write, write_now
from raftfs.server.consensus.raft_state import RaftContext

log = logging.getLogger(__name__)

RejoinStage = Literal["terms", "log", "state"]
REJOIN_STAGES: Final[tuple[RejoinStage, ...]] = ("terms", "log", "state")

_ELECTION_MESSAGES: Final = (m.VoteRequest, m.PreVote, m.TimeoutNow, m.VoteGrant, m.PreVoteGrant)


class RejoinState:
    """A member's rejoin stage, or None if it is not rejoining. Held in memory; ``RejoinFile`` stores it on disk."""

    def __init__(self, stage: RejoinStage | None = None) -> None:
        self.stage = stage
        self._rolled_back = False
        self.schedule_write: Callable[[str, Write], None] = write_now
        """a running member queues the writes with the rest of its hard state"""

    @property
    def rolled_back(self) -> bool:
        """Whether the member is rejoining only because of a rollback, with no corruption in its data directory."""
        return self._rolled_back

    def record_rollback(self, detail: str) -> None:
        """Enter the ``terms`` stage because the data directory is an older copy."""
        self._rolled_back, self.stage = self.stage is None or self._rolled_back, "terms"

    def set_stage(self, stage: RejoinStage | None) -> None:
        """Set the stage. None means that the rejoin is complete."""
        self.stage = stage
        self._rolled_back &= stage is not None


class _CatchUpTarget(msgspec.Struct, frozen=True):
    """The indexes that a rejoining member must reach, as reported by the leader: ``last_index`` for its log, and
    ``commit_index`` for its state machine (None if the leader does not know it yet)."""

    leader: str
    term: int
    last_index: int
    commit_index: int | None


class Rejoin:
    """Drives a member through the stages of a rejoin. Does nothing while ``mark.stage`` is None.

    ``verified_index`` and ``adopt``: see ``Raft.index_matching_leader`` and ``Raft.adopt_term``.
    ``known_voters``: see ``RaftHooks``. ``voters()`` returns the index and the voters of the newest
    configuration in the log.
    """

    def __init__(
        self,
        context: RaftContext,
        mark: RejoinState,
        *,
        verified_index: Callable[[], int],
        adopt: Callable[[int], None],
        known_voters: Callable[[], frozenset[str]],
        voters: Callable[[], tuple[int, frozenset[str]]],
    ) -> None:
        self.invalid_state_reason: str | None = None
        """why the local state must not be read although the member still votes and counts: only its state is corrupt"""
        self._state, _, self._emit, self._clock, rng, _ = context
        self._retry_interval_s = context.retry_interval_s
        self._verified_index, self._adopt_term = verified_index, adopt
        self._known_voters, self._mark = known_voters, mark
        self._voters, self._rng = voters, rng
        self._vote_floor: tuple[int, int] | None = None  # (term, index) of the last entry of the newest log
        self._min_term = 0  # a term that this member is known to have reached
        self._polled_s = float("-inf")  # when all voters were last polled
        self._state.is_participating = self.may_participate
        # Starts at a random value, so that no late response to an earlier process matches the pending request.
        self._request_number = rng.getrandbits(62) if mark.stage is not None else 0
        self._requested_s = self._last_tick_s = float("-inf")
        self._requested_from: tuple[str, int] | None = None  # (leader, term) of the pending request
        self._responses: dict[str, m.RejoinAnswer] = {}  # member → its latest response
        self._target: _CatchUpTarget | None = None  # the last response from a leader
        self._applied_index = 0  # as of the last ``tick``

    def __repr__(self) -> str:
        return f"<Rejoin, stage {self._mark.stage}, target {self._target}>"

    @property
    def stage(self) -> RejoinStage | None:
        return self._mark.stage

    @property
    def may_participate(self) -> bool:
        """Whether this member may vote, lead, confirm reads and count towards a majority."""
        return self._has_intact_log or self._vote_floor is not None

    @property
    def _has_intact_log(self) -> bool:
        """Whether this member has every entry that it acknowledged and every vote that it cast."""
        return self.stage not in ("terms", "log")

    @property
    def may_campaign(self) -> bool:
        """Whether this member may campaign: False if its log is older than it requires of any candidate."""
        return self._vote_floor is None or self._state.last_entry >= self._vote_floor

    def start_after_rollback(self, detail: str) -> None:
        """Start a rejoin because the data directory is an older copy."""
        log.error(
            "this member is running on an older copy of its data directory (a restored snapshot or image): %s. It "
            "neither votes nor serves reads until it has caught up; keep all other members running",
            detail,
        )
        self._state.is_participating, self._vote_floor = False, None
        self._mark.record_rollback(detail)
        self._request_number = self._rng.getrandbits(61)
        self._responses, self._requested_from, self._target = {}, None, None
        self._polled_s = self._last_tick_s = float("-inf")

    def record_min_term(self, term: int) -> None:
        """Record that this member once reached ``term``, so that the ``terms`` stage adopts no lower term."""
        self._min_term = max(self._min_term, term)

    def ignores(self, message: m.Message) -> bool:
        """Return True if ``message`` must be ignored in the current stage."""
        if self.stage == "terms":
            return not isinstance(message, m.RejoinQuestion | m.RejoinAnswer)
        if self._vote_floor is None:
            return self.stage == "log" and isinstance(message, _ELECTION_MESSAGES)
        if isinstance(message, m.VoteRequest | m.PreVote):
            return (message.last_log_term, message.last_log_index) < self._vote_floor
        return isinstance(message, m.TimeoutNow) and not self.may_campaign

    def describe_progress(self) -> str | None:
        """Describe the progress of the rejoin, or why reads are rejected. Return None if no data is missing."""
        if self.stage is None:
            return self.invalid_state_reason
        cause = "its data directory is an older copy; " if self._mark.rolled_back else ""
        return cause + self._describe_stage()

    def _describe_stage(self) -> str:
        if self.stage == "terms":
            cause = "" if self._mark.rolled_back else "the term file was lost; "
            voters = ", ".join(sorted(self._voters_with_unknown_term()))
            return f"{cause}waiting for {voters} to report the current Raft term"
        target = self._current_catch_up_target()
        if target is None:
            return "waiting for a leader"
        if self.stage == "log":
            return f"the Raft log is verified up to index {self._verified_index()} of {target.last_index}"
        total = target.commit_index or "an unknown total"
        return f"the state database has applied index {self._applied_index} of {total}"

    @property
    def next_deadline_s(self) -> float:
        """The time at which ``tick`` must be called even if no message arrives."""
        return float("inf") if self.stage is None else self._last_tick_s + self._retry_interval_s

    # --- requests to other members -------------------------------------------------------------------------------

    def tick(self, applied_index: int) -> None:
        """Send the requests of the current stage, and enter the next stage once its condition is met."""
        if self.stage is None:
            return
        self._applied_index, self._last_tick_s = applied_index, self._clock()
        if self.stage == "terms":
            self._collect_voter_terms()
            return
        self._request_catch_up_target()
        self._advance_stage()
        if self.stage == "log" and self._mark.rolled_back:
            self._poll_voters()
            self._update_vote_floor()

    def _collect_voter_terms(self) -> None:
        if self._has_enough_voter_terms() or self._compute_vote_floor() is not None:
            self._adopt_term_and_start_catch_up(
                max(self._state.term, self._min_term, *(response.term for response in self._responses.values()))
            )
        else:
            self._poll_voters()

    def _poll_voters(self) -> None:
        """Request the term of all voters periodically, as they may finish their own rejoin or remove a silent voter."""
        if self._clock() - self._polled_s >= self._retry_interval_s:
            self._polled_s = self._clock()
            for peer in sorted(self._possible_voters()):
                self._emit(peer, m.RejoinQuestion(self._state.term, self._request_number))

    def _possible_voters(self) -> frozenset[str]:
        """Return all members that this member may have voted for, except those whose removal is committed."""
        logs = [response.log for response in self._responses.values() if response.log is not None]
        committed = max((one.configuration_index for one in logs if one.configuration_committed), default=0)
        if committed <= self._voters()[0]:
            return self._state.peers | self._known_voters()
        voters = {name for one in logs if one.configuration_index >= committed for name in one.voters}
        return frozenset(voters - {self._state.me})

    def _compute_vote_floor(self) -> tuple[int, int] | None:
        """Return the (term, index) that a candidate's log must reach: the end of the newest log among the voters.
        Return None unless this member was rolled back, all voters have responded, none is corrupt, and the intact
        voters are not a majority."""
        voters = self._possible_voters()
        if not self._mark.rolled_back or not voters <= self._responses.keys():
            return None
        responses = [self._responses[peer] for peer in voters]
        logs = [one.log for one in responses if one.log is not None and (one.term_is_certain or one.log.rolled_back)]
        if len(logs) < len(responses) or sum(one.term_is_certain for one in responses) > (len(voters) + 1) // 2:
            return None
        return max([self._state.last_entry, *((one.last_term, one.last_index) for one in logs)])

    def _update_vote_floor(self) -> None:
        """Set or lower the minimum log that this member requires of candidates, and resume voting. The minimum can fall
        because the newest log may have ended with entries that were not durable."""
        newest = self._compute_vote_floor()
        if newest is None:
            return
        if self._vote_floor is None:
            log.warning(
                "the members that were not rolled back do not form a majority: continuing from the most recent Raft "
                "log among the voters, which ends at index %d of term %d. Any later writes are lost",
                newest[1],
                newest[0],
            )
        self._vote_floor = min(newest, self._vote_floor or newest)
        self._state.is_participating = True

    def _voters_with_unknown_term(self) -> frozenset[str]:
        """Return the members whose term is still needed: they have not responded, or were not certain of it."""
        if self._mark.rolled_back and (silent := self._possible_voters() - self._responses.keys()):
            return silent
        return self._possible_voters() - {
            peer for peer, response in self._responses.items() if response.term_is_certain
        }

    def _has_enough_voter_terms(self) -> bool:
        """Return True if the ``terms`` stage can end: all voters have responded, and every majority includes a voter
        that has not forgotten its term."""
        voters = self._possible_voters()
        certain = sum(self._responses[peer].term_is_certain for peer in voters & self._responses.keys())
        return voters <= self._responses.keys() and certain > len(voters) // 2

    def _adopt_term_and_start_catch_up(self, term: int) -> None:
        # The term and the used vote are durable before the stage is, so a crash in between repeats this stage.
        self._adopt_term(term)
        self._enter_stage("log")

    def _request_catch_up_target(self) -> None:
        """Request the leader's last log index, unless the leader has already responded in this term."""
        leader, term = self._state.leader_id, self._state.term
        if leader is None or self._state.is_leader:
            return
        if self._requested_from != (leader, term):
            self._requested_from, self._requested_s = (leader, term), float("-inf")
            self._request_number += 1
        target = self._current_catch_up_target()
        needs = target is None or (self.stage == "state" and target.commit_index is None)
        if needs and self._try_start_request():
            self._emit(leader, m.RejoinQuestion(term, self._request_number))

    def _try_start_request(self) -> bool:
        """Return True, and record the time, if a request is due: the first one, or a retry because it may be lost."""
        if self._clock() - self._requested_s < self._retry_interval_s:
            return False
        self._requested_s = self._clock()
        return True

    def _current_catch_up_target(self) -> _CatchUpTarget | None:
        """Return the indexes to catch up to, if the current leader has reported them in the current term."""
        target = self._target
        if target is None or (target.leader, target.term) != (self._state.leader_id, self._state.term):
            return None
        return target

    def _advance_stage(self) -> None:
        target = self._current_catch_up_target()
        if self._vote_floor is not None and self._state.is_leader:
            self._enter_stage(None)  # it has the newest log, so there is nothing to catch up with
        if self.stage == "log" and target is not None and self._verified_index() >= self._log_target_index(target):
            self._enter_stage("state")
        if self.stage == "state" and self._has_state_caught_up(target):
            self._enter_stage(None)

    def _log_target_index(self, target: _CatchUpTarget) -> int:
        return target.last_index

    def _has_state_caught_up(self, target: _CatchUpTarget | None) -> bool:
        if self._state.leads_with_committed_term:
            return self._applied_index >= self._state.commit_index
        return target is not None and target.commit_index is not None and self._applied_index >= target.commit_index

    def _enter_stage(self, stage: RejoinStage | None) -> None:
        """Enter a rejoin stage, or finish with None. The stage is durable before the next message is sent, so that a
        crash never restores a stage earlier than the one in which the member voted."""
        self._mark.set_stage(stage)
        self._vote_floor = None
        self._state.is_participating = self.may_participate

    def receive_response(self, peer: str, message: m.RejoinAnswer) -> None:
        """Record a peer's response to this member's rejoin request, unless it belongs to an earlier request."""
        if message.number != self._request_number:
            return
        self._responses[peer] = message
        if self.stage == "terms" or self._requested_from != (peer, message.term) or message.last_index is None:
            return
        if (
            self.stage == "state" or self._current_catch_up_target() is None
        ):  # under load, a moving target is never reached
            self._target = _CatchUpTarget(peer, message.term, message.last_index, message.commit_index)

    # --- responses to other members' requests --------------------------------------------------------------------

    def receive_request(self, peer: str, message: m.RejoinQuestion) -> None:
        state = self._state
        last = state.last_index if state.is_leader else None
        commit = state.commit_index if state.leads_with_committed_term else None
        index, voters = self._voters()
        summary = m.LogSummary(
            *state.last_entry, index, index <= state.commit_index, sorted(voters), self._mark.rolled_back
        )
        self._emit(peer, m.RejoinAnswer(state.term, message.number, self._has_intact_log, last, commit, summary))
