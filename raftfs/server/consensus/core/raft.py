"""One Raft member, sans-IO: ``step`` processes a message, ``tick`` runs due work, ``propose`` appends an entry.

PySyncObj (``engine``) counts votes, matches logs and commits entries. It violates several rules of Raft, so this module
checks and corrects every message to and from it. The rules enforced here, numbered as in docs/design/consensus.md:

1. no entry is acknowledged or counted before it is durable here: ``_acknowledge_append``, ``_report_ack_to_engine``,
   ``flush_deferred_acks``; no message is sent before term and vote are: ``outbox``
2. entries are removed only where they conflict, never at or below the commit index: ``_skip_known_entries``
3. acknowledgements carry term, sequence number and verified index: ``_acknowledge_append``, ``_receive_ack``
4. the commit index advances only over entries verified against this leader: ``_capped_leader_commit_index``
5. a live leader is not deposed, and a member with a stale term is notified immediately: ``step``, ``elections``
8. bytes in flight are bounded, and no entry is sent twice on one connection: ``_replicate``, ``progress``
9. entries that no leader can have written are rejected: ``entries.check_entries``
"""

import logging
from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Final

import msgspec

from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.config import RaftTimes
from raftfs.limits import LATE_S_MIN, PEER_BYTES_IN_FLIGHT_MAX, PEER_ENTRIES_IN_FLIGHT_MAX
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.elections import ElectionTimer
from raftfs.server.consensus.core.engine import RaftEngine
from raftfs.server.consensus.core.outbox import Outbox
from raftfs.server.consensus.core.progress import FollowerProgress
from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs.server.consensus.disk_health import DiskHealth
from raftfs.server.consensus.log.entries import COMMANDS_TYPE, check_entries
from raftfs.server.consensus.log.journal import Journal, StoredEntries
from raftfs.server.consensus.log.membership import (
    Configuration,
    check_configuration_transition,
    decode_configuration,
    encode_configuration,
)
from raftfs.server.consensus.raft_state import RaftContext, RaftState
from raftfs.server.consensus.recovery.positions import KnownLogPositions
from raftfs.server.consensus.recovery.rejoin import Rejoin, RejoinState
from raftfs.server.consensus.recovery.rollback_detection import RollbackDetector

log = logging.getLogger(__name__)

APPEND_MESSAGE_BYTES_MAX: Final = 4 * 1024 * 1024
PEER_ENTRIES_PART_MAX: Final = 128  # per message to a lagging member

_SNAPSHOT_NOTICE_INTERVAL_S: Final = 1.0  # minimum time between StateSnapshotRequired messages to a follower
_IDLE_AFTER_S: Final = 2.0  # without a new entry
_COMMIT_PIGGYBACK_WAIT_S: Final = 0.01  # how long a new commit index waits for entries to be sent with


class SafetyViolation(Exception):
    """A state that Raft rules out. The node stops, because continuing could lose acknowledged writes."""


class RaftHooks(msgspec.Struct, frozen=True):
    """Callbacks through which ``Raft`` notifies and queries the rest of the member."""

    new_configuration: Callable[[int, Configuration], None] = lambda _index, _configuration: None
    """called with each new ``configuration_index`` and ``configuration``"""
    snapshot_required: Callable[[str], None] = lambda _leader: None
    """called with the leader's id when this member needs a state snapshot"""
    commit_index_heard: Callable[[int, int], None] = lambda _term, _commit_index: None
    """called with the term and commit index of each append from the leader"""
    known_voters: Callable[[], frozenset[str]] = frozenset
    """returns the other known voters, including those that peers report: the local configuration may be outdated"""
    entry_budget_bytes: Callable[[str], int] = lambda _peer: APPEND_MESSAGE_BYTES_MAX
    """returns how many more bytes of entries the connection to a peer can deliver soon"""


class Raft:
    """One member's side of the Raft protocol. Not thread-safe. Call ``tick`` after events and at ``next_deadline_s``.

    ``base`` is the configuration in the state machine, from log index ``base_index`` (0 for the bootstrap
    configuration); a newer one in the log replaces it. With ``require_uuids``, learners receive the log only once their
    UUID is known. ``emit``: see ``RaftContext``. ``mark`` holds the rejoin stage, and ``positions`` the members' known
    log positions. ``read_entries`` starts ``Journal.read``, and later passes the result to its callback.
    Tests of the rules replace ``elections``, ``rejoin``, ``reads``, ``rollback`` and ``outbox``.
    """

    def __init__(
        self,
        *,
        me: str,
        base: Configuration,
        base_index: int,
        journal: Journal,
        times: RaftTimes,
        emit: Callable[[str, m.Message], None],
        clock: Callable[[], float],
        rng: Random,
        mark: RejoinState,
        read_entries: Callable[[StoredEntries, Callable[[list[bytes]], None]], None],
        hooks: RaftHooks = RaftHooks(),
        require_uuids: bool = False,
        positions: KnownLogPositions | None = None,
        elections: type[ElectionTimer] = ElectionTimer,
        rejoin: type[Rejoin] = Rejoin,
        reads: type[ReadIndex] = ReadIndex,
        rollback: type[RollbackDetector] = RollbackDetector,
        outbox: type[Outbox] = Outbox,
    ) -> None:
        self.state = RaftState(me, base.voters - {me})
        self.journal = journal
        self._clock = clock
        self._read_entries = read_entries
        self._hard_state = journal.hard_state
        self._outbox = outbox(journal.hard_state, emit)
        self._emit = self._outbox.send
        self.context = context = RaftContext(self.state, times, self._emit, clock, rng, AdaptiveTimeout(clock))
        self._heartbeat_s = times.heartbeat_ms / 1000  # the current interval, see ``_schedule_heartbeats``
        self._log_position = (0, 0, 0)  # term, last index and commit index, as of the last tick
        self._log_changed_s = clock()
        self._base_configuration, self._base_index, self._require_uuids = base, base_index, require_uuids
        # The newest configuration, committed or not, determines majorities.
        self.configuration, self.configuration_index = base, base_index
        self._configuration_entry: tuple[int, bytes] | None = None
        """the journal's newest configuration when ``reload_configuration_from_log`` last ran"""
        self._learners = frozenset[str]()  # only those that receive the log
        self._connected: set[str] = set()  # connected peers, members or not
        self._progress: dict[str, FollowerProgress] = {}  # of the connected voters and learners
        self._seq = 0  # sequence number of the last append that this process sent to any peer
        self._pending_ack: tuple[str, int, int, int] | None = None
        """(leader, term, seq, verified index) of an acknowledgement that is held until the entries are durable here"""
        self._votes: tuple[int, set[str]] = (0, set())  # term of this member's last election, and who voted for it
        self._verified_prefix: tuple[int, int] = (0, 0)  # (term, index up to which the log matches its leader's)
        # Adopting a term: do not send PySyncObj's vote. Transferring: the leader requested the next election.
        self._is_adopting_term = self._is_transferring = False
        self.append_bytes_max, self.in_flight_bytes_max = APPEND_MESSAGE_BYTES_MAX, PEER_BYTES_IN_FLIGHT_MAX
        self.hooks = hooks
        self._engine = RaftEngine(context, journal, self._send_engine_message)
        self.elections = elections(context, self.start_election)
        self.rejoin = rejoin(
            context,
            mark,
            verified_index=lambda: self.index_matching_leader,
            adopt=self.adopt_term,
            known_voters=hooks.known_voters,
            voters=lambda: (self.configuration_index, self.configuration.voters),
        )
        self.rollback = rollback(
            context,
            journal,
            positions or KnownLogPositions(me),
            self.rejoin,
            lambda: self._step_down(me, self.state.term + 1),
        )
        self.reads = reads(context._replace(emit=self._emit_read_index_message))
        self.disk = DiskHealth(context, journal)
        self.successor_ranks: Mapping[str, int] = {}  # set by the service; the lowest is the best leader
        self._last_transfer_s = float("-inf")  # when this leader last started a transfer because of its disk
        self._apply_configuration()
        self.reload_configuration_from_log()

    def __repr__(self) -> str:
        state = self.state
        role = "leads" if state.is_leader else f"follows {state.leader_id}"
        log = f"{state.commit_index} of {state.last_index} entries committed"
        return f"<Raft {state.me} {role} in term {state.term}, {log}>"

    def close(self) -> None:
        self._progress.clear()
        self._engine.close()

    # --- input ---------------------------------------------------------------------------------------------------

    def step(self, peer: str, message: m.Message) -> None:
        """Process a message from another member; the order of the cases matters. Raises ProtocolViolation (close the
        connection) or SafetyViolation (stop this node)."""
        state = self.state
        if isinstance(message, m.READ_INDEX_MESSAGES):  # they change neither term nor log, and prove no live leader
            return self.reads.step(peer, message)
        self.elections.record_contact(peer)
        if isinstance(message, m.Append) and message.positions:
            self.rollback.known_positions.merge(message.positions)
        # A member that has forgotten its term or log must not let PySyncObj act on the message, or it might vote.
        if self.rejoin.ignores(message):
            return None
        match message:
            case m.RejoinQuestion():
                self.rejoin.receive_request(peer, message)
            case m.RejoinAnswer():
                self.rejoin.receive_response(peer, message)
            case m.PreVote() if not self._hard_state.is_durable:
                pass  # a grant would end the election whose vote this member is still writing
            case m.PreVote():  # its term has not started yet, so the cases below do not apply
                self.elections.receive_pre_vote(peer, message)
            case m.PreVoteGrant():
                self.elections.receive_pre_vote_grant(peer, message)
            case m.VoteRequest() if self.elections.should_ignore_vote_request(message):
                pass
            case m.Append() | m.VoteRequest() if message.term < state.term:
                self._emit(peer, m.StaleTerm(state.term))
            case _ if message.term < state.term:
                pass
            case m.AppendAck() | m.StaleTerm() if message.term > state.term:
                self._step_down(peer, message.term)
            case m.Append():
                self._receive_append(peer, message)
            case m.AppendAck():
                self._receive_ack(peer, message)
            case m.StateSnapshotRequired() if message.term == state.term and not state.is_leader:
                state.leader_heard_s = self._clock()
                self.hooks.snapshot_required(peer)
            case m.VoteRequest():
                last = {"last_log_index": message.last_log_index, "last_log_term": message.last_log_term}
                self._engine.deliver_message(peer, type="request_vote", term=message.term, **last)
            case m.VoteGrant():
                self._receive_vote(peer, message)
            case m.TimeoutNow() if (peer, message.term) == (state.leader_id, state.term) and self.is_voter:
                self._is_transferring = True
                self.start_election()
        # An append may have added or truncated a configuration, which takes effect before the next message.
        return self.reload_configuration_from_log()

    def tick(self, applied_index: int) -> None:
        """Run due elections, heartbeats and retries. ``applied_index`` is the state machine's last applied entry."""
        self._yield_if_disk_unhealthy()
        if self._is_election_timer_running:
            self.elections.tick()
        self._engine.tick()
        self._is_transferring = False
        for peer in self._progress:
            self._record_peer_log_position(peer)
        if self.state.is_leader:
            self._schedule_heartbeats()
        # Followers learn the commit index with the next entries, or in a message of its own if none follow soon.
        self._replicate_all(_COMMIT_PIGGYBACK_WAIT_S if applied_index == self.state.last_index else float("inf"))
        self.rejoin.tick(applied_index)
        self.reads.tick()

    def on_hard_state_written(self, elapsed_s: float) -> None:
        """Call this when a write from ``journal.hard_state`` has succeeded, after ``elapsed_s``."""
        self._hard_state.mark_written()
        if self._hard_state.is_durable:
            self.elections.allow_for_slow_votes(elapsed_s)
            self._outbox.release()
            self._replicate_all()

    def on_peer_alive(self, peer: str) -> None:
        """Treat traffic with ``peer`` as a heartbeat or acknowledgement. On a slow network those messages queue behind
        large ones, and their delay must not depose the leader."""
        if self.state.is_leader:
            if (progress := self._progress.get(peer)) is not None and progress.counts_in_quorum:
                self._engine.mark_responsive(peer)
        elif peer == self.state.leader_id:
            self.elections.record_leader_contact(peer, self.state.term)

    def extend_timeouts_after_stall(self, seconds: float) -> None:
        """Exclude ``seconds``, during which this process got no CPU time, from the time that peers have been silent."""
        self.disk.exclude_starvation(seconds)
        if seconds >= LATE_S_MIN:
            self.state.leader_heard_s = min(self.state.leader_heard_s + seconds, self._clock())
            self._engine.extend_timeouts_after_stall(seconds)

    @property
    def next_deadline_s(self) -> float:
        """The time at which a non-leader must call ``tick`` even if no message arrives."""
        due_s = min(self.rejoin.next_deadline_s, self.reads.next_deadline_s)
        return min(due_s, self.elections.next_deadline_s) if self._is_election_timer_running else due_s

    @property
    def _is_election_timer_running(self) -> bool:
        return self.state.is_participating and self._hard_state.is_durable

    @property
    def next_heartbeat_s(self) -> float:
        """The time at which a leader must send its next heartbeat; infinite if it has no followers."""
        last_sent_s = min((progress.sent_at_s for progress in self._progress.values()), default=float("inf"))
        return last_sent_s + self._heartbeat_s

    @property
    def has_announced_commit_index(self) -> bool:
        """Whether a leader has sent its commit index to every follower."""
        return all(progress.commit_sent >= self.state.commit_index for progress in self._progress.values())

    def propose(self, data: bytes) -> tuple[int, int] | None:
        """Append and send an entry with a batch of commands. Return its (index, term), or None if this node is not the
        leader. Another leader may still replace the entry."""
        if not self.state.is_leader:
            return None
        index = self._engine.append(bytes([COMMANDS_TYPE]) + data)
        self._replicate_all()
        return index, self.state.term

    # --- indexes -------------------------------------------------------------------------------------------------

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter in the newest configuration in its log."""
        return self.state.me in self.configuration.voters

    @property
    def max_applicable_index(self) -> int:
        """The last index that may be applied: committed, and durable here, so that the state machine never contains an
        entry that the log loses in a crash."""
        return min(self.state.commit_index, self.journal.durable_index)

    @property
    def index_matching_leader(self) -> int:
        """The index up to which this node's log is durable and matches the current leader's log; 0 if unknown."""
        term, index = self._verified_prefix
        return min(index, self.journal.durable_index) if term == self.state.term else 0

    def match_index(self, peer: str) -> int | None:
        """As leader, return how far the durable log of ``peer`` matches this log, or None if it is disconnected."""
        progress = self._progress.get(peer)
        return None if progress is None or progress.term != self.state.term else progress.match_index

    def match_index_for_quorum(self, peer: str) -> int:
        """Return the match index of ``peer``, or 0 if it is disconnected or still rejoining and so does not count."""
        progress = self._progress.get(peer)
        return self.match_index(peer) or 0 if progress is not None and progress.counts_in_quorum else 0

    # --- members and connections ---------------------------------------------------------------------------------

    def on_connected(self, peer: str) -> None:
        self._outbox.discard(peer)  # they were meant for an earlier connection, and perhaps for another process
        self._connected.add(peer)
        self._start_replication(peer)

    def on_disconnected(self, peer: str) -> None:
        """Stop sending to ``peer``. Messages in flight may be lost."""
        self._connected.discard(peer)
        self._stop_replication(peer)

    def propose_configuration(self, new: Configuration) -> tuple[int, int] | None:
        """Append a configuration entry, as ``propose`` does for commands. It determines majorities immediately, before
        it is committed. Raises ValueError if the change is not allowed now."""
        if not self.state.is_leader:
            return None
        self.check_configuration_change(new)
        index = self._engine.append(encode_configuration(new))
        # A removed member must not receive this entry. It would stop campaigning, and with its longer log would deny
        # other candidates its vote, which is needed until the change is committed.
        self.reload_configuration_from_log()
        self._replicate_all()
        return index, self.state.term

    def check_configuration_change(self, new: Configuration) -> None:
        """Raise ValueError if this leader may not propose ``new`` now.

        The previous change and an entry of this term must be committed first. Otherwise two leaders could change one
        configuration into two with disjoint majorities (Ongaro, raft-dev, July 2015).
        """
        check_configuration_transition(self.configuration, new)
        if not self.state.leads_with_committed_term:
            raise ValueError("the leader was just elected and cannot change the membership yet; try again")
        if self.configuration_index > self.state.commit_index:
            raise ValueError("the previous membership change is still in progress; try again")
        if self.state.me not in new.voters:
            raise ValueError("the leader cannot remove itself; transfer the leadership to another member first")

    def reload_configuration_from_log(self) -> None:
        """Adopt the newest configuration in the log, or else the state machine's. Call after each change of the log."""
        newest = self.journal.configuration
        if newest is self._configuration_entry:
            return
        self._configuration_entry = newest
        if newest is None or newest[0] <= self._base_index:
            self.configuration, self.configuration_index = self._base_configuration, self._base_index
        else:
            self.configuration, self.configuration_index = decode_configuration(newest[1]), newest[0]
        self._apply_configuration()
        self.hooks.new_configuration(self.configuration_index, self.configuration)

    def _apply_configuration(self) -> None:
        me = self.state.me
        learners = frozenset(
            member.id
            for member in self.configuration.members
            if not member.voter and member.id != me and (member.uuid or not self._require_uuids)
        )
        self._change_peers(self.configuration.voters - {me}, learners)
        self.rollback.set_configuration(self.configuration, require_uuids=self._require_uuids)

    def _change_peers(self, voters: frozenset[str], learners: frozenset[str]) -> None:
        """Set the voters and learners to replicate to. A member whose role changes starts with fresh progress: its
        acknowledgements as a learner do not count for it as a voter."""
        changed = (voters ^ self.state.peers) | (learners ^ self._learners)
        for peer in changed:
            self._stop_replication(peer)
        self._engine.change_peers(voters)
        self._learners = learners
        for peer in changed & self._connected:
            self._start_replication(peer)

    def _start_replication(self, peer: str) -> None:
        if peer in self.state.peers or peer in self._learners:
            self._progress[peer] = FollowerProgress(self.state.term, self.state.last_index, self.in_flight_bytes_max)

    def _stop_replication(self, peer: str) -> None:
        self._record_peer_log_position(peer)
        self.rollback.on_disconnected(peer)
        self._progress.pop(peer, None)
        if self._pending_ack is not None and self._pending_ack[0] == peer:
            self._pending_ack = None

    def _record_peer_log_position(self, peer: str) -> None:
        if self.state.is_leader:
            self.rollback.record_match_index(peer, self.match_index(peer) or 0)

    # --- elections and leadership --------------------------------------------------------------------------------

    def start_election(self) -> None:
        """Start an election at the next tick, unless there are other voters and none is connected."""
        if self._progress or not self.state.peers:
            self._engine.start_election()

    def _step_down(self, peer: str, term: int) -> None:
        """Adopt a newer term reported by ``peer``. PySyncObj is sent a vote request that it cannot grant, because no
        other message changes only its term."""
        self._engine.deliver_message(peer, type="request_vote", term=term, last_log_index=-1, last_log_term=-1)

    def adopt_term(self, term: int) -> None:
        """Enter ``term`` and vote for this node, so that no other member can get its vote. To do so, send PySyncObj a
        vote request from this node with the longest possible log, which succeeds unless it has voted in that term."""
        self._is_adopting_term = True
        me, longest = self.state.me, 2**63
        self._engine.deliver_message(me, type="request_vote", term=term, last_log_index=longest, last_log_term=longest)
        self._is_adopting_term = False

    def _receive_vote(self, peer: str, message: m.VoteGrant) -> None:
        """Forward at most one vote per member and term to PySyncObj, which would count duplicates."""
        term, voters = self._votes
        if message.term == term and peer in self.state.peers and peer not in voters:
            voters.add(peer)
            self.rollback.record_vote(peer)
            self._engine.deliver_message(peer, type="response_vote", term=term)
            self._replicate_all()  # in case this vote won the election

    def successors(self, index: int) -> list[str]:
        """As leader, return the voters whose logs are durable up to ``index``, longest log first, as it wins elections.
        Ties go to the best rank, then to the member that was heard from most recently: the others may be frozen."""
        candidates = [peer for peer in sorted(self.state.peers) if self.match_index_for_quorum(peer) >= index]
        heard_s = self.elections.last_heard_s

        def merit(peer: str) -> tuple[int, float, float]:
            return self.match_index_for_quorum(peer), -self.successor_rank(peer), heard_s.get(peer, 0.0)

        return sorted(candidates, key=merit, reverse=True)

    def successor_rank(self, peer: str) -> float:
        """Return the rank of ``peer``, or infinity if it is disconnected or silent, which its rank may not show yet."""
        silent_s = self._clock() - self.elections.last_heard_s.get(peer, float("-inf"))
        if not self.match_index_for_quorum(peer) or silent_s > self.context.contact_timeout_s:
            return float("inf")
        return self.successor_ranks.get(peer, 0)

    def send_timeout_now(self, to: str) -> None:
        """As leader, tell the voter ``to`` to start an election immediately."""
        self._emit(to, m.TimeoutNow(self.state.term))

    def _yield_if_disk_unhealthy(self) -> None:
        """While this node's disk is full or stalled, do not campaign, and as leader transfer the leadership."""
        state = self.state
        self.disk.tick(self._peer_majority_durable_index() if state.is_leader else 0)
        self.elections.may_campaign = (
            self.elections.may_vote and self.is_voter and self.disk.may_lead and self.rejoin.may_campaign
        )
        due = self._clock() - self._last_transfer_s >= self.context.contact_timeout_s
        if state.is_leader and state.peers and due and (self.disk.is_full or self.disk.should_step_down):
            self._last_transfer_s = self._clock()
            # Entries that wait for a stalled disk may exist on no other member, so the successor need not have them.
            if candidates := self.successors(state.commit_index if self.disk.should_step_down else state.last_index):
                log.warning(
                    "this node's disk %s: transferring the leadership to %s",
                    "is full" if self.disk.is_full else "hangs",
                    candidates[0],
                )
                self.send_timeout_now(candidates[0])

    def _peer_majority_durable_index(self) -> int:
        """Return the index up to which the log is durable on a majority that excludes this node; 0 if there is none."""
        matches = sorted(map(self.match_index_for_quorum, self.state.peers), reverse=True)
        return matches[self.state.quorum_size - 1] if self.state.quorum_size <= len(matches) else 0

    # --- PySyncObj's messages ------------------------------------------------------------------------------------

    def _send_engine_message(self, peer: str, message: dict[str, Any]) -> None:
        """Send PySyncObj's vote requests and votes. Drop its other messages, which this class generates itself.
        PySyncObj is in the middle of a call here, so ``state`` is out of date."""
        kind = message["type"]
        if kind == "request_vote":
            self._votes = (message["term"], set())
            last = message["last_log_index"], message["last_log_term"]
            self._emit(peer, m.VoteRequest(message["term"], *last, self._is_transferring))
        elif kind == "response_vote" and not self._is_adopting_term:
            # PySyncObj has already passed term and vote to the journal, so the outbox holds this message.
            self._emit(peer, m.VoteGrant(message["term"]))
            self.elections.record_vote_granted()

    # --- the leader's side: sending ------------------------------------------------------------------------------

    def _replicate_all(self, commit_wait_s: float = float("inf")) -> None:
        if self.state.is_leader:
            for peer, progress in self._progress.items():
                self._replicate(peer, progress, commit_wait_s)

    def _schedule_heartbeats(self) -> None:
        """Make an idle leader wake rarely: lengthen the interval while the log is unchanged, and when one heartbeat is
        due, also send those that are half due."""
        state, now_s = self.state, self._clock()
        position = (state.term, state.last_index, state.commit_index)
        if position != self._log_position:
            self._log_position = position
            self._log_changed_s = now_s
        if now_s - self._log_changed_s >= _IDLE_AFTER_S:
            self._heartbeat_s = self.context.idle_heartbeat_s
        else:
            self._heartbeat_s = self.context.times.heartbeat_ms / 1000
        if now_s >= self.next_heartbeat_s - 0.1 * self._heartbeat_s:
            for progress in self._progress.values():
                if now_s - progress.sent_at_s >= self._heartbeat_s / 2:
                    progress.sent_at_s = float("-inf")

    def _replicate(self, peer: str, progress: FollowerProgress, commit_wait_s: float = float("inf")) -> None:
        """Send a follower the entries that it lacks, within the in-flight limits. Send an empty append if a heartbeat
        is due, or if the commit index has advanced and nothing was sent for ``commit_wait_s``."""
        if not self._hard_state.is_durable:
            return  # a sole voter leads at once, but must not record a log position in a term that it may forget
        state, first = self.state, self.journal.first_index
        if progress.term != state.term:
            progress.reset_for_term(state.term, state.last_index - 1)  # the first new entry is the no-op of this term
        if progress.sent_index < first:
            progress.start_probing(first)  # the log was compacted while the follower was silent
        # PySyncObj commits a sole voter's entries before they are durable. Learners must not apply them yet (rule 1).
        commit = self._cap_at_durable_index(state.commit_index)
        while progress.can_send_entry and progress.sent_index < state.last_index:
            prev, size_max = progress.sent_index, min(self.append_bytes_max, self.hooks.entry_budget_bytes(peer))
            if size_max <= 0:
                break
            if not self.journal.is_cached(prev + 1) and prev + 1 not in progress.loaded:
                self._load_entries(peer, progress)
                break
            self._emit_append(peer, progress, prev, commit, self._take_entries_to_send(progress, size_max))
        quiet_s = self._clock() - progress.sent_at_s
        if quiet_s >= 0.9 * self._heartbeat_s or (quiet_s >= commit_wait_s and commit > progress.commit_sent):
            self._emit_append(peer, progress, progress.sent_index, commit, [])

    def _emit_append(
        self, peer: str, progress: FollowerProgress, prev: int, commit: int, taken: list[m.WireEntry]
    ) -> None:
        self._seq += 1
        progress.sent_at_s, progress.commit_sent = self._clock(), commit
        if prev == self.journal.first_index:
            progress.first_seq = self._seq
        known = self.rollback.positions_to_send(peer, with_entries=bool(taken))
        self._emit(peer, m.Append(progress.term, self._seq, prev, self.journal.term(prev), commit, taken, None, known))

    def _load_entries(self, peer: str, progress: FollowerProgress) -> None:
        """Read the next entries for a lagging follower from the disk, and then resume sending."""
        if progress.is_loading:
            return
        term = progress.term
        first = progress.sent_index + 1

        def resume(found: list[bytes]) -> None:
            progress.is_loading = False
            # In a later term, other entries may have these indexes.
            if self.state.is_leader and self.state.term == term and self._progress.get(peer) is progress:
                progress.loaded = dict(enumerate(found, first))
                self._replicate(peer, progress)

        progress.is_loading = True
        self._read_entries(self.journal.locate(first, first + PEER_ENTRIES_IN_FLIGHT_MAX - 1), resume)

    def _take_entries_to_send(self, progress: FollowerProgress, size_max: int) -> list[m.WireEntry]:
        """Return the next entries to send, as far as they are in memory, and record them as sent."""
        taken, size, first = list[m.WireEntry](), 0, progress.sent_index + 1
        for index in range(first, min(self.state.last_index + 1, first + PEER_ENTRIES_PART_MAX)):
            if not progress.can_send_entry or size >= size_max:
                break
            if self.journal.is_cached(index):
                data = self.journal.data(index)
            elif index in progress.loaded:
                data = progress.loaded.pop(index)
            else:
                break
            taken.append(m.WireEntry(self.journal.term(index), data))
            size += len(data)
            progress.record_sent(index, len(data))
        return taken

    def _emit_read_index_message(self, peer: str, message: m.Message) -> None:
        """Send a ReadIndex message. Precede a response with the commit index, because the follower cannot apply the
        entry at the read index until it knows that the entry is committed."""
        if isinstance(message, m.ReadIndexAnswer) and self.state.is_leader and peer in self._progress:
            self._replicate(peer, self._progress[peer], commit_wait_s=0.0)
        self._emit(peer, message)

    # --- the follower's side: entries ----------------------------------------------------------------------------

    def _receive_append(self, peer: str, message: m.Append) -> None:
        if message.term == self.state.term and self.state.is_leader:
            raise SafetyViolation(f"both {peer} and this node are the leader of term {message.term}")
        self._check_entries(message)
        self.elections.record_leader_contact(peer, message.term)
        self.hooks.commit_index_heard(message.term, message.commit_index)
        prev, entries = message.prev_index, message.entries
        if prev < (first := self.journal.first_index):
            # All entries up to our first one are applied, so they match every leader's and can be skipped.
            prev, entries = first, entries[first - prev :]
        elif not self._has_entry(prev, message.prev_term):
            self._reject_append(peer, message)
            return
        prev, entries = self._skip_known_entries(prev, entries)
        verified = prev + len(entries)
        # Append first: a truncation lowers the durable index, which limits the acknowledgement.
        self._deliver_append_to_engine(peer, message, verified, entries)
        self._acknowledge_append(peer, message, verified)

    def _check_entries(self, message: m.Append) -> None:
        """Reject entries that no correct leader can have written (rule 9). Tests override this to disable the check."""
        check_entries(message)

    def _has_entry(self, index: int, term: int) -> bool:
        """Return True if this log has an entry of ``term`` at ``index``. Raises SafetyViolation if a committed entry
        differs, because every leader has all committed entries (leader completeness)."""
        if index > self.journal.last_index:
            return False
        if self.journal.term(index) == term:
            return True
        if index <= self.state.commit_index:
            raise SafetyViolation(
                f"the leader's entry {index} has term {term}, but this node has committed one with term "
                f"{self.journal.term(index)}"
            )
        return False

    def _reject_append(self, peer: str, message: m.Append) -> None:
        """Reject an append that does not match this log, with a hint of where the two logs may still match."""
        last = self.journal.last_index
        if message.prev_index > last:
            hint = last
        else:
            # All entries of that term may differ: skip them together instead of one per round trip.
            hint = max(self.journal.first_index_of_term(message.prev_index) - 1, self.state.commit_index)
        self._deliver_append_to_engine(peer, message, 0, [])
        self._emit_ack(peer, message.term, message.seq, max(1, hint), reset=True)

    def _skip_known_entries(self, prev: int, entries: list[m.WireEntry]) -> tuple[int, list[m.WireEntry]]:
        """Skip the entries that this log already has (rule 2). Return the last skipped index and the rest."""
        known = 0
        for entry in entries:
            if not self._has_entry(prev + known + 1, entry.term):
                break
            known += 1
        return prev + known, entries[known:]

    def _deliver_append_to_engine(self, peer: str, append: m.Append, verified: int, entries: list[m.WireEntry]) -> None:
        """Let PySyncObj adopt the leader and its commit index and write ``entries``, which end at index ``verified``.
        An empty append must name the end of this log, because PySyncObj deletes every entry after the one named."""
        prev = verified - len(entries) if entries else self.journal.last_index
        self._engine.deliver_message(
            peer,
            type="append_entries",
            term=append.term,
            commit_index=self._capped_leader_commit_index(append, verified),
            prevLogIdx=prev,
            prevLogTerm=self.journal.term(prev),
            entries=[(entry.data, prev + 1 + at, entry.term) for at, entry in enumerate(entries)],
        )

    def _capped_leader_commit_index(self, append: m.Append, verified: int) -> int:
        """Return the leader's commit index, capped at ``verified``, the last index known to match its log (rule 4)."""
        return min(append.commit_index, verified)

    def _acknowledge_append(self, peer: str, append: m.Append, verified: int) -> None:
        """Acknowledge the entries known to match the leader's, once they are durable here (rules 1 and 3)."""
        if self.journal.last_index < verified:
            raise SafetyViolation(f"PySyncObj did not accept the entries up to index {verified}")
        known_in, known = self._verified_prefix
        self._verified_prefix = (append.term, max(known, verified) if known_in == append.term else verified)
        durable = self._cap_at_durable_index(verified)
        if durable < verified:
            self._pending_ack = peer, append.term, append.seq, verified
            if append.entries:
                return  # they are being written, and ``flush_deferred_acks`` will acknowledge them all
        self._emit_ack(peer, append.term, append.seq, durable)

    def _emit_ack(self, peer: str, term: int, seq: int, index: int, *, reset: bool = False) -> None:
        self._emit(peer, m.AppendAck(term, seq, index, reset, self.state.is_participating))

    def _cap_at_durable_index(self, index: int) -> int:
        return min(index, self.journal.durable_index)

    # --- the leader's side: acknowledgements ---------------------------------------------------------------------

    def _receive_ack(self, peer: str, message: m.AppendAck) -> None:
        """Handle an acknowledgement, if it is from this term and within this leader's log (rule 3 of this module)."""
        progress = self._progress.get(peer)
        if progress is None or not self.state.is_leader or progress.term != message.term:
            return
        if message.match_index > self.journal.last_index or message.seq > self._seq:
            raise m.ProtocolViolation(f"{peer} acknowledged index {message.match_index}, which was never sent")
        progress.counts_in_quorum = message.counts
        if message.reset:
            self._on_append_rejected(peer, progress, message)
        else:
            progress.record_ack(message.match_index)
        if message.counts:
            # A rejoining member's acknowledgements are hidden from PySyncObj: they count for neither commit nor quorum.
            self._report_ack_to_engine(peer, progress)
        if self.state.is_leader and (message.reset or progress.sent_index < self.state.last_index):
            self._replicate(peer, progress)

    def _on_append_rejected(self, peer: str, progress: FollowerProgress, message: m.AppendAck) -> None:
        """Handle a rejected append: back up to where the logs may match, or tell the peer to fetch a state snapshot."""
        if message.seq < progress.reset_floor:
            return
        first = self.journal.first_index
        # A hint skips all entries of a term, so it may precede entries that are already verified.
        hint = max(message.match_index, progress.match_index)
        if hint >= first:
            progress.resume_replication_after(hint)
        elif message.seq != progress.first_seq:
            progress.start_probing(first)
            progress.sent_at_s = float("-inf")  # probe immediately
        else:
            # The peer lacks our first entry, which is committed, so none of its entries from there on is committed.
            progress.mark_state_snapshot_required(first)
            if self._clock() - progress.snapshot_notified_s >= _SNAPSHOT_NOTICE_INTERVAL_S:
                progress.snapshot_notified_s = self._clock()
                self._emit(peer, m.StateSnapshotRequired(progress.term, first))
            return
        progress.reset_floor = self._seq + 1

    def _report_ack_to_engine(self, peer: str, progress: FollowerProgress) -> None:
        """Rule 1: report a follower's progress to PySyncObj only up to this node's durable index, because PySyncObj
        counts the leader's own entries immediately."""
        if peer in self.state.peers:
            durable = self._cap_at_durable_index(progress.match_index)
            progress.waits_for_leader = durable < progress.match_index
            self._engine.record_match_index(peer, durable)
            if durable > self.state.commit_index:
                self._engine.tick()  # the commit index may advance

    def flush_deferred_acks(self) -> None:
        """Send and count the acknowledgements that waited for the disk. Call when ``durable_index`` advances."""
        state = self.state
        if self._pending_ack is not None:
            leader, term, seq, verified = self._pending_ack
            index = self._cap_at_durable_index(verified)
            if index == verified or term != state.term:
                self._pending_ack = None
            # In a later term, another leader may have replaced the entries that were verified.
            if term == state.term:
                self._emit_ack(leader, term, seq, index)
        for peer, progress in self._progress.items():
            if progress.waits_for_leader and progress.term == state.term and state.is_leader:
                self._report_ack_to_engine(peer, progress)
        if state.is_leader and not state.peers:
            self._engine.tick()
