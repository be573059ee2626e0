"""The work of a member that depends on time or on a change of leadership, and when it is next due."""

from typing import Final

from raftfs.config import RaftTimes
from raftfs.server.consensus.apply_loop import ApplyLoop
from raftfs.server.consensus.core.proposals import ProposalQueue
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.disk_space import DiskSpace
from raftfs.server.consensus.identity import MemberIdentity
from raftfs.server.consensus.leader_tracker import LEADERLESS_S_MAX
from raftfs.server.consensus.leadership import Leadership
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.read_barrier import ReadBarrier
from raftfs.server.consensus.staleness import StalenessTracker
from raftfs.server.consensus.steady_state import SteadyState
from raftfs.server.consensus.transport.roster import Roster

_LEADER_TICK_S_MAX: Final = 0.02  # a leader with work in progress checks its followers at least this often


class FullTick:
    def __init__(
        self,
        *,
        raft: Raft,
        journal: Journal,
        roster: Roster,
        proposals: ProposalQueue,
        read_barrier: ReadBarrier,
        apply_loop: ApplyLoop,
        leadership: Leadership,
        identity: MemberIdentity,
        staleness: StalenessTracker,
        space: DiskSpace,
        steady: SteadyState,
        times: RaftTimes,
    ) -> None:
        self._raft = raft
        self._journal = journal
        self._roster = roster
        self._proposals = proposals
        self._read_barrier = read_barrier
        self._apply_loop = apply_loop
        self._leadership = leadership
        self._identity = identity
        self._staleness = staleness
        self._space = space
        self._steady = steady
        self._state = raft.state
        self.busy_interval_s = min(_LEADER_TICK_S_MAX, times.heartbeat_ms / 3000)

    def run(self) -> None:
        raft = self._raft
        state = self._state
        self._roster.become_founder_if_all_empty(self._journal.hard_state.add)
        raft.disk.is_full = self._space.is_full
        raft.elections.may_vote = self._roster.may_vote
        raft.tick(self._apply_loop.answered_index)
        self._leadership.update_tracker()
        self._read_barrier.fail_if_leaderless()
        self._roster.record_commit_index(state.commit_index)
        self._identity.bind_members_to_data_dirs()
        if state.is_leader:
            heard_s = raft.elections.last_majority_contact_s()
            self._staleness.record_commit_index(heard_s, state.term, state.commit_index, self._apply_loop.applied_index)
            self._leadership.advance_transfer()
        else:
            self._fail_stranded_proposals()
        if self._is_steady_state():
            self._steady.enter()
        else:
            self._steady.leave()

    def _fail_stranded_proposals(self) -> None:
        leadership = self._leadership
        # After a transfer, hold waiting proposals until the new leader is known, so that they can go there.
        if leadership.tracker.leader is not None or not leadership.is_pausing_proposals:
            self._proposals.reject_queued_proposals()
        if leadership.tracker.leaderless_s() > LEADERLESS_S_MAX:
            self._proposals.fail_in_flight_as_unknown("this node lost its quorum")
        elif leadership.is_cut_off_by_disk():
            self._proposals.fail_in_flight_as_unknown("this node's disk hangs")

    def _is_steady_state(self) -> bool:
        """Return True if partial ticks suffice: there is a leader, the disk is not full, and
        no membership change, leadership transfer or rejoin is in progress."""
        raft, roster = self._raft, self._roster
        members = (
            roster.may_vote
            and not roster.has_uncommitted_changes
            and raft.configuration_index <= self._state.commit_index
        )
        others = not self._leadership.is_transferring and raft.rejoin.stage is None and not self._space.is_full
        return members and others and self._leadership.tracker.leader is not None

    def next_deadline_s(self, now_s: float) -> float:
        """Return the time of the next tick if no event occurs."""
        if self._state.is_leader:
            busy_due_s = now_s + self.busy_interval_s
            if not self._is_idle_leader():
                return busy_due_s
            quorum_ends_s = self._raft.elections.last_majority_contact_s() + self._raft.context.contact_timeout_s
            return min(self._raft.next_heartbeat_s, max(quorum_ends_s, busy_due_s))
        longest_s = self._raft.context.contact_timeout_s
        due_s = min(self._raft.next_deadline_s, now_s + longest_s)
        if self._leadership.tracker.leader is not None:
            due_s = min(due_s, self._state.leader_heard_s + longest_s)
        return due_s

    def _is_idle_leader(self) -> bool:
        """Return True if this leader has nothing to do until its next heartbeats, which saves most of its ticks."""
        if not self._steady.was_entered or self._apply_loop.applied_index != self._state.last_index:
            return False
        return self._raft.has_announced_commit_index and self._raft.next_heartbeat_s < float("inf")
