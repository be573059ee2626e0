"""Rejoining: the safe return of a member that lost a part of its data.

The other members rely on the votes and acknowledgements that a member has given. A member whose log, state or term was
damaged, or rolled back to an older copy, no longer knows them, so it *rejoins*, in three stages. A mark on its disk
says which one, also after a restart:

- ``terms``: the member does not know its term, and so not for whom it has voted. It ignores all messages until every
  other member has told its term. Then it adopts the highest term, with its vote in that term given to itself.
- ``log``: the member receives the log, but does not count: it grants no vote and no pre-vote, does not stand for
  election, confirms no ReadIndex probe, and its acknowledgements count for no majority. It asks the leader for the last
  index of the leader's log. The stage ends when its own log, verified against this leader in this term, is durable up
  to that index.
- ``state``: the member votes and counts again, but its state may be far behind. It refuses reads until it has applied
  the leader's commit index.

If the other members cannot form a majority without those that were rolled back, no leader could end the stage ``log``.
Once such a member has heard every voter, it therefore takes part with a *vote floor*: it supports only candidates whose
log is at least as new as the newest one of all voters.

docs/design/membership.md explains why this is safe. Sans-IO.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final, Literal

import msgspec

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import Context

log = logging.getLogger(__name__)

Stage = Literal["terms", "log", "state"]
STAGES: Final[tuple[Stage, ...]] = ("terms", "log", "state")

_ELECTIONS: Final = (m.VoteRequest, m.PreVote, m.TimeoutNow, m.VoteGrant, m.PreVoteGrant)


class RejoinMark:
    """The stage of a member that rejoins; None if it does not rejoin. This class keeps it in memory only,
    ``RejoinFile`` on disk."""

    def __init__(self, stage: Stage | None = None) -> None:
        self.stage = stage
        self._rolled_back = False

    @property
    def rolled_back(self) -> bool:
        """True if the member rejoins only because its data directory is an older copy: nothing in it is damaged."""
        return self._rolled_back

    def note_rollback(self, detail: str) -> None:
        """Enter the stage ``terms``, durably when it returns, as the data directory is an older copy."""
        self._rolled_back, self.stage = self.stage is None or self._rolled_back, "terms"

    def set_stage(self, stage: Stage | None) -> None:
        """Set the stage, durably when it returns. None: the member has rejoined."""
        self.stage = stage
        self._rolled_back &= stage is not None


class _Target(msgspec.Struct, frozen=True):
    """A leader's answer: this member's log is complete again when it reaches ``last_index``, and its state when it has
    applied ``commit_index`` (None: the leader does not know it yet)."""

    leader: str
    term: int
    last_index: int
    commit_index: int | None


class Rejoin:
    """A member's way through the stages of a rejoin; does nothing while ``mark.stage`` is None.

    ``verified_index()``: the index up to which the log is durable here and equals that of the present term's leader, 0
    if that is not known. ``adopt(term)`` makes a term the current one, durably, with this member's vote in it used up.
    ``learned()``: as ``known_voters`` of ``Hooks``. ``voters()``: index and voters of the newest configuration in the
    log.
    """

    def __init__(
        self, context: Context, mark: RejoinMark, *, verified_index: Callable[[], int], adopt: Callable[[int], None],
        learned: Callable[[], frozenset[str]], voters: Callable[[], tuple[int, frozenset[str]]],
    ) -> None:  # fmt: skip
        self.withdrawn: str | None = None
        """why the state here must not be read although the member votes and counts: only its state is damaged"""
        self._state, _, self._emit, self._clock, rng, _ = context
        self._patience_s = context.patience_s
        self._verified_index, self._adopt_term, self._learned, self._mark = verified_index, adopt, learned, mark
        self._voters, self._rng = voters, rng
        self._vote_floor: tuple[int, int] | None = None  # term and index of the last entry of the newest log
        self._least_term = 0  # a term that this member is known to have reached
        self._polled_s = float("-inf")  # when all voters were last asked
        self._state.takes_part = self.takes_part
        # Number of the open question. It is random at first, so that no late answer to an earlier process fits it.
        self._number = rng.getrandbits(62) if mark.stage is not None else 0
        self._asked_s = self._looked_s = float("-inf")  # when the last question was sent; when ``tick`` last ran
        self._asked: tuple[str, int] | None = None  # the (leader, term) that the open question went to
        self._terms: dict[str, m.RejoinAnswer] = {}  # member → its latest answer
        self._target: _Target | None = None  # the last answer of a leader
        self._applied_index = 0  # of the state here, when ``tick`` last ran

    def __repr__(self) -> str:
        return f"<Rejoin, stage {self._mark.stage}, target {self._target}>"

    @property
    def stage(self) -> Stage | None:
        """The present stage; None if this member does not rejoin."""
        return self._mark.stage

    @property
    def takes_part(self) -> bool:
        """True if this member may vote, lead, confirm reads, and count for majorities."""
        return self._is_sure or self._vote_floor is not None

    @property
    def _is_sure(self) -> bool:
        """True if this member has all that it has acknowledged and promised."""
        return self.stage not in ("terms", "log")

    @property
    def may_stand(self) -> bool:
        """False if this member's log is below its vote floor."""
        return self._vote_floor is None or self._state.last_entry >= self._vote_floor

    def begin_after_rollback(self, detail: str) -> None:
        """Begin a rejoin, as the data directory is an older copy. Raises OSError if the mark cannot be written."""
        log.error(
            "this member is running on an older copy of its data directory (a restored snapshot or image): %s. It "
            "neither votes nor serves reads until it has caught up; keep all other members running",
            detail,
        )
        self._state.takes_part, self._vote_floor = False, None
        self._mark.note_rollback(detail)
        self._number, self._terms, self._asked, self._target = self._rng.getrandbits(61), {}, None, None
        self._polled_s = self._looked_s = float("-inf")

    def note_term(self, term: int) -> None:
        """Record that this member had reached ``term``, so that the stage ``terms`` adopts no lower one."""
        self._least_term = max(self._least_term, term)

    def ignores(self, message: m.Message) -> bool:
        """Return True if a message must be ignored in the present stage."""
        if self.stage == "terms":
            return not isinstance(message, m.RejoinQuestion | m.RejoinAnswer)
        if self._vote_floor is None:
            return self.stage == "log" and isinstance(message, _ELECTIONS)
        if isinstance(message, m.VoteRequest | m.PreVote):
            return (message.last_log_term, message.last_log_index) < self._vote_floor
        return isinstance(message, m.TimeoutNow) and not self.may_stand

    def progress(self) -> str | None:
        """Return a text for people that says how far the rejoin is, or why reads are refused; None if all data are
        there."""
        if self.stage is None:
            return self.withdrawn
        cause = "its data directory is an older copy; " if self._mark.rolled_back else ""
        return cause + self._describe_stage()

    def _describe_stage(self) -> str:
        if self.stage == "terms":
            cause = "" if self._mark.rolled_back else "the term file was lost; "
            return f"{cause}waiting for {', '.join(sorted(self._unheard()))} to report the current Raft term"
        target = self._current_target()
        if target is None:
            return "waiting for a leader"
        if self.stage == "log":
            return f"the Raft log is verified up to index {self._verified_index()} of {target.last_index}"
        return (
            f"the state database has applied index {self._applied_index} of {target.commit_index or 'an unknown total'}"
        )

    @property
    def due_s(self) -> float:
        """The time at which ``tick`` must be called even if no message comes."""
        return float("inf") if self.stage is None else self._looked_s + self._patience_s

    # --- questions to the other members --------------------------------------------------------------------------

    def tick(self, applied_index: int) -> None:
        """Send the questions of the present stage, and enter the next one when its condition is met."""
        if self.stage is None:
            return
        self._applied_index, self._looked_s = applied_index, self._clock()
        if self.stage == "terms":
            self._ask_for_terms()
            return
        self._ask_leader()
        self._advance()
        if self.stage == "log" and self._mark.rolled_back:
            self._poll_voters()
            self._update_vote_floor()

    def _ask_for_terms(self) -> None:
        if self._terms_suffice() or self._newest_log() is not None:
            self._adopt(max(self._state.term, self._least_term, *(answer.term for answer in self._terms.values())))
        else:
            self._poll_voters()

    def _poll_voters(self) -> None:
        """Ask all voters, and again after a while: they may complete their own rejoin, or remove a silent voter."""
        if self._clock() - self._polled_s >= self._patience_s:
            self._polled_s = self._clock()
            for peer in sorted(self._electors()):
                self._emit(peer, m.RejoinQuestion(self._state.term, self._number))

    def _electors(self) -> frozenset[str]:
        """All members for which this member may have voted, as far as it knows, except those whose removal is
        committed."""
        logs = [answer.log for answer in self._terms.values() if answer.log is not None]
        committed = max((one.configuration_index for one in logs if one.configuration_committed), default=0)
        if committed <= self._voters()[0]:
            return self._state.peers | self._learned()
        voters = {name for one in logs if one.configuration_index >= committed for name in one.voters}
        return frozenset(voters - {self._state.me})

    def _newest_log(self) -> tuple[int, int] | None:
        """Return the last entry of the newest log of all voters if this member needs a vote floor: it was rolled back,
        all voters have answered, none is damaged, and those that are sure are no majority. Otherwise return None."""
        electors = self._electors()
        if not self._mark.rolled_back or not electors <= self._terms.keys():
            return None
        answers = [self._terms[peer] for peer in electors]
        logs = [one.log for one in answers if one.log is not None and (one.sure or one.log.rolled_back)]
        if len(logs) < len(answers) or sum(one.sure for one in answers) > (len(electors) + 1) // 2:
            return None
        return max([self._state.last_entry, *((one.last_term, one.last_index) for one in logs)])

    def _update_vote_floor(self) -> None:
        """Set the vote floor, or lower it: the newest log may have ended with entries that were not durable."""
        newest = self._newest_log()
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
        self._state.takes_part = True

    def _unheard(self) -> frozenset[str]:
        """The members whose term is still needed: they have not answered, or were not sure of it."""
        if self._mark.rolled_back and (silent := self._electors() - self._terms.keys()):
            return silent
        return self._electors() - {peer for peer, answer in self._terms.items() if answer.sure}

    def _terms_suffice(self) -> bool:
        """Return True if all members have answered, and so many of them are sure of their term that every majority
        includes one."""
        electors = self._electors()
        sure = sum(self._terms[peer].sure for peer in electors & self._terms.keys())
        return electors <= self._terms.keys() and sure > len(electors) // 2

    def _adopt(self, term: int) -> None:
        self._adopt_term(term)
        self._enter_stage("log")

    def _ask_leader(self) -> None:
        """Ask the leader for the end of its log, unless it has answered in this term."""
        leader, term = self._state.leader_id, self._state.term
        if leader is None or self._state.is_leader:
            return
        if self._asked != (leader, term):
            self._asked, self._asked_s = (leader, term), float("-inf")
            self._number += 1
        target = self._current_target()
        needs = target is None or (self.stage == "state" and target.commit_index is None)
        if needs and self._should_ask():
            self._emit(leader, m.RejoinQuestion(term, self._number))

    def _should_ask(self) -> bool:
        """Return True if the question should be sent now: for the first time, or again as it may have been lost with
        its connection. Notes the time if so."""
        if self._clock() - self._asked_s < self._patience_s:
            return False
        self._asked_s = self._clock()
        return True

    def _current_target(self) -> _Target | None:
        """The answer of the present leader in the present term, None if there is none; older answers do not count."""
        target = self._target
        if target is None or (target.leader, target.term) != (self._state.leader_id, self._state.term):
            return None
        return target

    def _advance(self) -> None:
        target = self._current_target()
        if self._vote_floor is not None and self._state.is_leader:
            self._enter_stage(None)  # it has the newest log, so there is nothing to catch up with
        if self.stage == "log" and target is not None and self._verified_index() >= self._log_target(target):
            self._enter_stage("state")
        if self.stage == "state" and self._state_is_back(target):
            self._enter_stage(None)

    def _log_target(self, target: _Target) -> int:
        return target.last_index

    def _state_is_back(self, target: _Target | None) -> bool:
        if self._state.leads_with_committed_term:
            return self._applied_index >= self._state.commit_index
        return target is not None and target.commit_index is not None and self._applied_index >= target.commit_index

    def _enter_stage(self, stage: Stage | None) -> None:
        """Enter a stage, None for the end. The mark is made durable before the member acts on it, so that a crash never
        brings back an earlier stage than the one in which it voted."""
        self._mark.set_stage(stage)
        self._vote_floor = None
        self._state.takes_part = self.takes_part

    def receive_answer(self, peer: str, message: m.RejoinAnswer) -> None:
        """Note an answer, if it belongs to the open question."""
        if message.number != self._number:
            return
        self._terms[peer] = message
        if self.stage == "terms" or self._asked != (peer, message.term) or message.last_index is None:
            return
        if self.stage == "state" or self._current_target() is None:  # under load, a moving target is never reached
            self._target = _Target(peer, message.term, message.last_index, message.commit_index)

    # --- answers to other members' questions ---------------------------------------------------------------------

    def receive_question(self, peer: str, message: m.RejoinQuestion) -> None:
        """Answer a member that rejoins."""
        state = self._state
        last = state.last_index if state.is_leader else None
        commit = state.commit_index if state.leads_with_committed_term else None
        index, voters = self._voters()
        summary = m.LogSummary(
            *state.last_entry, index, index <= state.commit_index, sorted(voters), self._mark.rolled_back
        )
        self._emit(peer, m.RejoinAnswer(state.term, message.number, self._is_sure, last, commit, summary))
