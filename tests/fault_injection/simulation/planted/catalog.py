"""The catalog of planted bugs, each of which the simulator must find.

Each bug omits a rule of docs/design/consensus.md or membership.md, or returns wrong results to clients.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec import structs

from raftfs.errors import RaftfsError, StorageFull, Unavailable, UnknownOutcome
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.cluster_time import ClusterClock, ClusterTimeBounds
from raftfs.server.consensus.core.elections import ElectionTimer
from raftfs.server.consensus.core.outbox import Outbox
from raftfs.server.consensus.core.progress import FollowerProgress
from raftfs.server.consensus.core.proposals import ProposalQueue
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs.server.consensus.interfaces import MemberComponents
from raftfs.server.consensus.log.membership import Configuration
from raftfs.server.consensus.recovery.rollback_detection import RollbackDetector
from raftfs.server.consensus.transport.roster import Roster
from raftfs.server.service.service import Service
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Code, Forget, Result, ReturnDelegation, SetFileLock, Transaction
from tests.fault_injection.overrides import override
from tests.fault_injection.simulation.environment.chunk_files import CHUNK_PSEUDO_SUFFIX
from tests.fault_injection.simulation.environment.plain_pysyncobj import StockPySyncObjRaft
from tests.fault_injection.simulation.faults import full_disks
from tests.fault_injection.simulation.planted import (
    chunk_faults,
    eviction_faults,
    lifecycle_faults,
    protection_faults,
    retention_faults,
    slow_disk_faults,
)
from tests.fault_injection.simulation.planted.handler_table import handlers_of
from tests.fault_injection.simulation.simulation import RETENTION_SCENARIO, SHORTAGE_SCENARIO, BugSpec


class AcksBeforeDurable(Raft):
    """Planted bug: log entries are acknowledged and counted before they are durable (consensus.md, rule 1)."""

    def _cap_at_durable_index(self, index: int) -> int:
        return index


class SendsBeforeTermIsDurable(Outbox):
    """Planted bug: votes and acknowledgements are sent while the term is still being written (consensus.md, rule 1)."""

    def send(self, peer: str, message: m.Message) -> None:
        self._emit(peer, message)


class IgnoresRollbacks(RollbackDetector):
    """Planted bug: a member that runs on an older copy of its data directory votes as if it had lost nothing."""

    def start_rejoin_if_rolled_back(self, position: m.LogPosition) -> bool:
        return False


class ResendsOldEntries(Raft):
    """A Raft variant that resends old entries after new ones, as PySyncObj often does. This alone is not a bug."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._last_sent: dict[str, m.Append] = {}

    def _emit_append(
        self, peer: str, progress: FollowerProgress, prev: int, commit: int, taken: list[m.WireEntry]
    ) -> None:
        super()._emit_append(peer, progress, prev, commit, taken)
        previous = self._last_sent.get(peer)
        if previous is not None and previous.term == progress.term:
            self._emit(peer, previous)
        if taken:
            self._last_sent[peer] = m.Append(progress.term, self._seq, prev, self.journal.term(prev), commit, taken)


class TruncatesMatchingEntries(ResendsOldEntries):
    """Planted bug: a follower truncates its log at entries that it already has (consensus.md, rule 2)."""

    def _skip_known_entries(self, prev: int, entries: list[m.WireEntry]) -> tuple[int, list[m.WireEntry]]:
        return prev, entries


class CountsStaleAcks(Raft):
    """Planted bug: a leader counts acknowledgements from earlier terms (consensus.md, rule 3)."""

    def step(self, peer: str, message: m.Message) -> None:
        if isinstance(message, m.AppendAck) and message.term < self.state.term and not message.reset:
            next_index = message.match_index + 1
            self._engine.deliver_message(
                peer, type="next_node_idx", next_node_idx=next_index, reset=False, success=True
            )
        else:
            super().step(peer, message)


class CommitsUnverifiedEntries(Raft):
    """Planted bug: a follower commits entries without checking that they match the leader's (consensus.md, rule 4)."""

    def _capped_leader_commit_index(self, append: m.Append, verified: int) -> int:
        return append.commit_index


class IgnoresFlowControl(Raft):
    """Planted bug: the bytes in flight to a follower are unlimited (consensus.md, rule 8)."""

    def _start_replication(self, peer: str) -> None:
        super()._start_replication(peer)
        if peer in self._progress:
            self._progress[peer].bytes_max = 2**62


class SkipsMessageValidation(Raft):
    """Planted bug: even messages that no correct member would send are accepted (consensus.md, rule 9)."""

    def _check_entries(self, message: m.Append) -> None:
        pass

    def _receive_ack(self, peer: str, message: m.AppendAck) -> None:
        if message.match_index > self.journal.last_index and message.term == self.state.term:
            next_index = message.match_index + 1
            self._engine.deliver_message(
                peer, type="next_node_idx", next_node_idx=next_index, reset=False, success=True
            )
        else:
            super()._receive_ack(peer, message)


class VotesDespiteLiveLeader(ElectionTimer):
    """Planted bug: pre-votes and votes are granted even while there is a live leader (consensus.md, rule 5)."""

    def _has_live_leader(self) -> bool:
        return self._state.is_leader


class SkipsPreVote(ElectionTimer):
    """Planted bug: a node starts a new term and requests votes without a pre-vote (consensus.md, rule 5)."""

    def _request_pre_votes(self, now_s: float) -> None:
        self._timer_reset_s, self._timeout_s = now_s, self._random_timeout_s()
        self._start_election()


class SkipsFastFailover(ElectionTimer):
    """Planted bug: losing the connection to the leader does not start an election (consensus.md, rule 6)."""

    def on_connection_lost(self, peer: str) -> None:
        pass


class LeadsWithoutQuorum(Raft):
    """Planted bug: a leader does not step down when it receives no responses (consensus.md, rule 5)."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._tick_engine = self._engine.tick
        self._engine.tick = self._tick_as_if_all_responded  # type: ignore[method-assign]

    def _tick_as_if_all_responded(self) -> None:
        for peer in self.state.peers:
            self._engine.mark_responsive(peer)
        self._tick_engine()


class AppliesBeforeDurable(Raft):
    """Planted bug: entries are applied as soon as they are committed, even if they are not yet durable locally."""

    @property
    def max_applicable_index(self) -> int:
        return self.state.commit_index


class SkipsReadConfirmation(ReadIndex):
    """Planted bug: a leader serves reads without confirming that it is still the leader."""

    def _start_round(self) -> None:
        callbacks, self._waiting = self._waiting, []
        for callback in callbacks:
            callback(self._state.commit_index)


class ReadsBeforeFirstCommit(ReadIndex):
    """Planted bug: a new leader serves reads with a stale commit index, before it commits an entry of its own term."""

    def tick(self) -> None:
        if self._state.is_leader and not self._rounds and self._waiting:
            self._start_round()
        super().tick()


class IgnoresProposalTerm(ProposalQueue):
    """Planted bug: an entry's results are returned to every proposal at its index, even those from another term."""

    def on_applied(self, index: int, term: int, results: Sequence[Any]) -> None:
        self._in_log[index] = [(term, batch) for _, batch in self._in_log.pop(index, ()) if len(batch) == len(results)]
        super().on_applied(index, term, results)


class NeverExpiresProposals(ProposalQueue):
    """Planted bug: proposals never time out, nor fail when their entry is overwritten (consensus.md, rule 7)."""

    def begin(self, command: bytes, wake: Callable[[], None], **options: Any) -> asyncio.Future[Any]:
        options["timeout_s"] = 3e8
        return super().begin(command, wake, **options)

    def on_applied(self, index: int, term: int, results: Sequence[Any]) -> None:
        self._in_log[index] = [(mine, batch) for mine, batch in self._in_log.pop(index, ()) if mine == term]
        super().on_applied(index, term, results)

    def fail_in_flight_as_unknown(self, reason: str) -> None:
        pass


class ReportsUnknownAsNotApplied(ProposalQueue):
    """Planted bug: a proposal that times out is reported as not applied, although its outcome is unknown."""

    def begin(self, command: bytes, wake: Callable[[], None], **options: Any) -> asyncio.Future[Any]:
        result = super().begin(command, wake, **options)
        return asyncio.create_task(_report_unknown_as_not_applied(result))


async def _report_unknown_as_not_applied(result: asyncio.Future[Any]) -> Any:
    try:
        return await result
    except UnknownOutcome as error:
        wrong: RaftfsError = Unavailable(error.detail, outcome="not_applied")
        raise wrong from error


class AdmitsNonMembers(Roster):
    """Planted bug: connections from non-members are accepted (consensus.md, rule 9)."""

    def admit(self, name: str, uuid: str, fresh: bool) -> str | None:
        super().admit(name, uuid, fresh)
        return None


class IgnoresDirectoryUuid(Roster):
    """Planted bug: a node that uses a member's name is admitted with any data directory."""

    def admit(self, name: str, uuid: str, fresh: bool) -> str | None:
        rejection = super().admit(name, uuid, fresh)
        return rejection if self.other_members.get(name) is None else None

    @property
    def may_vote(self) -> bool:
        return True


class CountsLearnersInQuorum(Raft):
    def _apply_configuration(self) -> None:
        self._change_peers(self.configuration.ids - {self.state.me}, frozenset())


class OverlapsMembershipChanges(Raft):
    """Planted bug: a membership change does not wait for the previous change to be committed."""

    def check_configuration_change(self, new: Configuration) -> None:
        if not self.state.leads_with_committed_term or self.state.me not in new.voters:
            raise ValueError("not now")


class RejectsRemovedMemberEarly(Roster):
    """Planted bug: a removed member is rejected immediately, although its removal may never be committed."""

    def set_configuration(self, index: int, configuration: Configuration) -> None:
        super().set_configuration(index, configuration)
        if self._pending_removals:
            self._pending_removals.clear()
            self.on_change()


class TrustsLeaderClock(ClusterClock):
    """Planted bug: the leader derives the cluster time from its own clock alone."""

    def bounds(self) -> ClusterTimeBounds:
        return ClusterTimeBounds(self._wall_ms(), self._wall_ms())


def owner_of_guarded_handler(machine: StateMachine, command: type) -> Any:
    """Return the object that applies a command behind its guards."""
    guarded: Any = handlers_of(machine)[command]
    while isinstance(guarded, partial):
        guarded = guarded.args[-1]
    return guarded.__self__


def skip_transaction_rollback(machine: StateMachine) -> None:
    """Planted bug: a rejected transaction keeps the changes that it made before the error."""
    override(owner_of_guarded_handler(machine, Transaction), _roll_back=lambda before: None)


def keep_forgotten_current_version(machine: StateMachine) -> None:
    """Planted bug: deleting the current version of a file from history leaves that version in place."""
    forgetting = owner_of_guarded_handler(machine, Forget)
    override(forgetting, _restore_previous=lambda *_: Result(Code.OK, machine._meta.revision))


def skip_delegation_recall(service: Service) -> None:
    """Planted bug: a lock is granted without recalling the file's delegation."""

    async def no_recall(_path: str, _inode: int | None, _timeout_s: float) -> None:
        return

    override(service.locking, _recall_delegation=no_recall)


def ignore_delegations(machine: StateMachine) -> None:
    """Planted bug: the state machine grants locks on a file whose locks are delegated."""
    override(owner_of_guarded_handler(machine, SetFileLock), _reject_if_delegated=lambda *_: None)


def drop_delegated_locks(machine: StateMachine) -> None:
    """Planted bug: locks that were granted under a delegation are lost when the delegation is returned."""
    give_back = handlers_of(machine)[ReturnDelegation]
    handlers_of(machine)[ReturnDelegation] = lambda context, command: give_back(
        context, ReturnDelegation(command.path, command.lease, command.number, [])
    )


def ignore_leases(machine: StateMachine) -> None:
    """Planted bug: a mount can still write after its lease has expired."""
    apply = machine._applier._apply_envelope
    override(
        machine._applier,
        _apply_envelope=lambda one, progress: apply(one and structs.replace(one, lease=None), progress),
    )


def report_divergent_hashes(machine: StateMachine) -> None:
    """Planted bug: each node reports a different state hash for the first entry."""
    machine._hash_history = ((1, bytes(machine._path)),)


def compose_from_stale_source(machine: StateMachine) -> None:
    """Planted bug: a file is composed from the content that its source had when the request started."""
    override(machine._parts.tree, _check_source=lambda source: None)


def read_before_deferred_commit(service: Service) -> None:
    """Planted bug: a read barrier does not wait for the commit of entries whose results were delivered."""
    consensus: Any = service.context.consensus
    override(consensus._read_barrier, _applied_index=lambda: consensus._apply_loop.answered_index)


def skip_entries_of_failed_commit(machine: StateMachine) -> None:
    """Planted bug: the entries of a deferred commit count as applied although it was rolled back."""
    commit = machine.commit_deferred

    def commit_or_skip() -> None:
        positions = machine._deferred
        try:
            commit()
        except StorageFull:
            machine._on_committed(positions)

    override(machine, commit_deferred=commit_or_skip)


def _is_directly_in_data_dir(path: Path) -> bool:
    """Return True for names directly in the data directory: journal, node.json, founder, state.db."""
    return len(path.parts) == 1


@dataclass(frozen=True)
class PlantedBugCase:
    """A planted bug that one of the seeds in ``range(max_seeds)`` must find. ``intact_components`` replace the buggy
    components in the control run."""

    spec: BugSpec
    max_seeds: int
    intact_components: MemberComponents = field(default_factory=MemberComponents)

    @property
    def without_bug(self) -> BugSpec:
        """This case's scenario without the planted bug, for a control run that must find no violation."""
        defaults = BugSpec()
        return replace(
            self.spec,
            components=self.intact_components,
            forgets=None,
            forgets_names=defaults.forgets_names,
            idempotency_keys=True,
            roster=defaults.roster,
            machine=defaults.machine,
            store=defaults.store,
            service=defaults.service,
            modules=defaults.modules,
        )


def _raft_bug(raft: type[Raft], *fault_kinds: str) -> BugSpec:
    return BugSpec(MemberComponents(raft=raft), harm=fault_kinds)


def _bug_spec_for_elections(elections: type[ElectionTimer], single_fault: str) -> BugSpec:
    return BugSpec(MemberComponents(raft=partial(Raft, elections=elections)), single_fault=single_fault)


def _bug_spec_for_reads(reads: type[ReadIndex]) -> BugSpec:
    return BugSpec(MemberComponents(raft=partial(Raft, reads=reads)), harm=("depose",))


def _bug_spec_for_membership(raft: type[Raft]) -> BugSpec:
    return BugSpec(MemberComponents(raft=raft), changes=("add", "remove"), harm=("depose", "isolate", "partition"))


def _retention_bug(machine: Callable[[StateMachine], None], harm: str = "kill") -> PlantedBugCase:
    return PlantedBugCase(replace(RETENTION_SCENARIO, machine=machine, harm=(harm,)), 30)


def _chunk_bug(**options: Any) -> BugSpec:
    return BugSpec(uploads=True, **options)


def _gc_bug(**fault: Any) -> BugSpec:
    """Return a scenario of two nodes with a short grace period for chunks, and with disks that may be slow."""
    return _chunk_bug(**fault, nodes=2, slow=_SLOW_DISKS, grace_s=0.2, harm=("slow_down", "pause"))


def _placement_bug(**options: Any) -> BugSpec:
    """Return a scenario of five nodes with a placement table."""
    return _chunk_bug(**options, places=True, nodes=5)


def _scripted_bug(script: str, **options: Any) -> BugSpec:
    return _chunk_bug(**options, script=script, nodes=5, harm=("pause",))


_SLOW_DISKS: Final = (1.0, 100.0)

PLANTED_BUGS: Final[dict[str, PlantedBugCase]] = {
    "plain PySyncObj": PlantedBugCase(
        BugSpec(MemberComponents(raft=StockPySyncObjRaft), harm=("depose", "restart_all"), slow=_SLOW_DISKS), 100
    ),
    "rule 1: acknowledgements before durability": PlantedBugCase(
        BugSpec(MemberComponents(raft=AcksBeforeDurable), harm=("depose", "restart_all"), slow=_SLOW_DISKS), 200
    ),
    "rule 1: votes before durability": PlantedBugCase(
        BugSpec(
            MemberComponents(raft=partial(Raft, outbox=SendsBeforeTermIsDurable)),
            single_fault="crash_while_voting",
            nodes=3,
        ),
        20,
    ),
    "rule 2: matching entries are truncated": PlantedBugCase(
        _raft_bug(TruncatesMatchingEntries, "break_wire", "kill"), 200, MemberComponents(raft=ResendsOldEntries)
    ),
    "rule 3: stale acknowledgements count": PlantedBugCase(
        BugSpec(MemberComponents(raft=CountsStaleAcks), single_fault="deliver_an_old_answer", nodes=5), 20
    ),
    "rule 4: unverified entries are committed": PlantedBugCase(
        BugSpec(MemberComponents(raft=CommitsUnverifiedEntries), harm=("strand",), append_bytes=100), 100
    ),
    "rule 5: votes despite a live leader": PlantedBugCase(
        _bug_spec_for_elections(VotesDespiteLiveLeader, "break_a_link"), 20
    ),
    "rule 5: no pre-vote": PlantedBugCase(_bug_spec_for_elections(SkipsPreVote, "break_a_link"), 20),
    "rule 5: no check-quorum": PlantedBugCase(
        BugSpec(MemberComponents(raft=LeadsWithoutQuorum), single_fault="silence_the_leader"), 20
    ),
    "rule 6: no quick failover": PlantedBugCase(_bug_spec_for_elections(SkipsFastFailover, "kill_the_leader"), 20),
    "rule 7: proposals never time out": PlantedBugCase(
        BugSpec(MemberComponents(proposals=NeverExpiresProposals), harm=("depose",)), 100
    ),
    "rule 8: no flow control": PlantedBugCase(_raft_bug(IgnoresFlowControl, "starve"), 100),
    "rule 9: messages are not validated": PlantedBugCase(
        _raft_bug(SkipsMessageValidation, "talk_nonsense", "kill"), 20
    ),
    "rule 9: non-members are admitted": PlantedBugCase(
        BugSpec(roster=AdmitsNonMembers, harm=("come_as_a_stranger",)), 20
    ),
    "entries are applied before they are durable": PlantedBugCase(
        BugSpec(MemberComponents(raft=AppliesBeforeDurable), harm=("restart_all",), slow=_SLOW_DISKS), 200
    ),
    "reads without confirmation": PlantedBugCase(_bug_spec_for_reads(SkipsReadConfirmation), 300),
    "reads before the first commit of a term": PlantedBugCase(_bug_spec_for_reads(ReadsBeforeFirstCommit), 300),
    "a proposal gets the results of another entry": PlantedBugCase(
        BugSpec(MemberComponents(proposals=IgnoresProposalTerm), harm=("depose",)), 300
    ),
    "an unknown outcome is reported as not applied": PlantedBugCase(
        BugSpec(MemberComponents(proposals=ReportsUnknownAsNotApplied), harm=("depose",)), 200
    ),
    "deferred commit: a read does not wait for it": PlantedBugCase(BugSpec(service=read_before_deferred_commit), 20),
    "deferred commit: a failed one is not repeated": PlantedBugCase(BugSpec(machine=skip_entries_of_failed_commit), 20),
    "votes are forgotten": PlantedBugCase(BugSpec(forgets="term"), 150),
    "journal is not synced": PlantedBugCase(BugSpec(forgets=".segment"), 50),
    "contents are not synced": PlantedBugCase(BugSpec(forgets=".pack", harm=("restart_all",)), 50),
    "names are not synced": PlantedBugCase(BugSpec(forgets_names=_is_directly_in_data_dir), 50),
    "members: the data directory's UUID is ignored": PlantedBugCase(
        BugSpec(roster=IgnoresDirectoryUuid, changes=("empty",), harm=("come_as_a_stranger", "isolate", "depose")), 50
    ),
    "members: a rolled-back disk is trusted": PlantedBugCase(
        BugSpec(
            MemberComponents(raft=partial(Raft, rollback=IgnoresRollbacks)), rollbacks=True, harm=("starve",), nodes=3
        ),
        100,
    ),
    "members: learners count toward the quorum": PlantedBugCase(_bug_spec_for_membership(CountsLearnersInQuorum), 100),
    "members: two changes at once": PlantedBugCase(_bug_spec_for_membership(OverlapsMembershipChanges), 100),
    "members: a removed member is refused at once": PlantedBugCase(
        BugSpec(roster=RejectsRemovedMemberEarly, changes=("remove",), harm=("depose", "isolate")), 200
    ),
    "time: the leader's clock decides": PlantedBugCase(
        BugSpec(MemberComponents(clocks=TrustsLeaderClock), harm=("jump_wall",)), 20
    ),
    "retries without a key": PlantedBugCase(BugSpec(idempotency_keys=False), 50),
    "a rejected transaction is not rolled back": PlantedBugCase(BugSpec(machine=skip_transaction_rollback), 20),
    "a file is composed from a stale source": PlantedBugCase(
        BugSpec(machine=compose_from_stale_source, composes=True), 20
    ),
    "a permanently deleted version remains": PlantedBugCase(
        BugSpec(machine=keep_forgotten_current_version, forgets_versions=True), 20
    ),
    "lifecycle: a replaced rule applies": PlantedBugCase(
        BugSpec(machine=lifecycle_faults.ignore_rules_version, expires=True), 20
    ),
    "lifecycle: a rewritten file expires": PlantedBugCase(
        BugSpec(machine=lifecycle_faults.ignore_revision, expires=True), 20
    ),
    "lifecycle: the prefix is ignored": PlantedBugCase(
        BugSpec(machine=lifecycle_faults.ignore_prefix, expires=True), 20
    ),
    "lifecycle: the age is ignored": PlantedBugCase(BugSpec(machine=lifecycle_faults.ignore_age, expires=True), 100),
    "locks: a delegation is ignored": PlantedBugCase(
        BugSpec(machine=ignore_delegations, service=skip_delegation_recall, locks=True), 20
    ),
    "locks: they end with their delegation": PlantedBugCase(BugSpec(machine=drop_delegated_locks, locks=True), 20),
    "locks: a mount writes after its lease": PlantedBugCase(BugSpec(machine=ignore_leases, locks=True), 100),
    "equal states report different hashes": PlantedBugCase(BugSpec(machine=report_divergent_hashes), 5),
    "full disks: a pack is copied before it is freed": PlantedBugCase(
        BugSpec(machine=full_disks.skip_truncation_during_repack, fills_disks=True, harm=("pause",)), 8
    ),
    "full disks: only the leader reclaims space": PlantedBugCase(
        BugSpec(service=full_disks.reclaim_only_as_leader, fills_disks=True, harm=("pause",)), 8
    ),
    "shortage: the read window is ignored": PlantedBugCase(
        replace(SHORTAGE_SCENARIO, modules=protection_faults.ignore_read_window), 5
    ),
    "shortage: holds are ignored": PlantedBugCase(
        replace(SHORTAGE_SCENARIO, modules=protection_faults.ignore_read_holds), 5
    ),
    "retention: Forget ignores locks": _retention_bug(retention_faults.forget_locked_versions),
    "retention: a lock has no reference": _retention_bug(retention_faults.omit_content_reference),
    "retention: locked snapshots can be deleted": _retention_bug(retention_faults.delete_locked_snapshots),
    "retention: clock steps count": _retention_bug(retention_faults.count_clock_steps, "jump_wall"),
    "chunks: bytes are not synced": PlantedBugCase(_chunk_bug(forgets=CHUNK_PSEUDO_SUFFIX), 20),
    "chunks: names are not synced": PlantedBugCase(_chunk_bug(forgets_names=chunk_faults.is_chunk_path), 20),
    "chunks: a new put keeps the garbage mark": PlantedBugCase(_gc_bug(store=chunk_faults.KeepsGarbageMarkOnPut), 100),
    "chunks: a relay acknowledges for another member": PlantedBugCase(
        _chunk_bug(modules=chunk_faults.relay_acknowledges_for_others, nodes=5), 20
    ),
    "chunks: no grace period": PlantedBugCase(_chunk_bug(store=chunk_faults.SkipsGracePeriod), 100),
    "chunks: garbage collection uses a stale state": PlantedBugCase(
        _gc_bug(service=chunk_faults.collect_from_stale_state), 100
    ),
    "chunks: members change while chunks are missing": PlantedBugCase(
        _scripted_bug("remove_replicas", service=chunk_faults.assume_members_have_all_chunks, changes=("end_removed",)),
        3,
    ),
    "chunks: replicas sent long ago are not sent again": PlantedBugCase(
        _scripted_bug("confirm_late", service=chunk_faults.skip_resending_old_chunks, grace_s=1.0), 3
    ),
    "chunks: undecided chunks are collected": PlantedBugCase(
        _scripted_bug("commit_late", service=chunk_faults.collect_undecided_chunks, grace_s=1.0), 3
    ),
    "eviction: one confirmation is enough": PlantedBugCase(
        _placement_bug(service=eviction_faults.evict_after_one_confirmation, harm=("slow_down", "fill_disk")), 20
    ),
    "eviction: a slot without owners needs no confirmation": PlantedBugCase(
        _placement_bug(
            service=eviction_faults.evict_without_replica_minimum,
            machine=eviction_faults.accept_ownerless_slots,
            harm=("slow_down",),
        ),
        5,
    ),
    "eviction: an unverified replica is confirmed": PlantedBugCase(
        _placement_bug(service=eviction_faults.confirm_without_reading, loses_chunks=True, harm=("slow_down",)), 50
    ),
    "eviction: a replica is confirmed before it is durable": PlantedBugCase(
        _scripted_bug("lose_a_name", service=eviction_faults.confirm_before_durable), 3
    ),
    "eviction: a confirmation does not renew the grace period": PlantedBugCase(
        _scripted_bug("vouch_for_what_is_old", service=eviction_faults.confirm_without_renewing_grace, grace_s=6.0), 3
    ),
    "eviction: a member confirms a slot that it does not own": PlantedBugCase(
        _scripted_bug("vouch_by_an_old_table", service=eviction_faults.confirm_without_owning_slot), 3
    ),
    "eviction: a newer placement table is ignored": PlantedBugCase(
        _scripted_bug("hold_again", service=eviction_faults.evict_with_stale_table, changes=("end_removed",)), 3
    ),
    "eviction: a new put is ignored": PlantedBugCase(
        _scripted_bug("put_again", store=eviction_faults.EvictsDespiteNewPut), 3
    ),
    "eviction: stale confirmations count": PlantedBugCase(
        _scripted_bug("sleep_too_long", service=eviction_faults.evict_with_stale_confirmations), 3
    ),
    "slow disks: nothing is prefetched": PlantedBugCase(
        BugSpec(slow_disks=True, service=slow_disk_faults.skip_prefetching), 3
    ),
    "slow disks: large commands are admitted together": PlantedBugCase(
        BugSpec(slow_disks=True, service=slow_disk_faults.admit_all_large_commands), 3
    ),
    "slow disks: smaller commands are admitted without a bound": PlantedBugCase(
        BugSpec(slow_disks=True, service=slow_disk_faults.admit_all_smaller_commands), 3
    ),
    "slow disks: a slow leader stays": PlantedBugCase(
        BugSpec(slow_disks=True, service=slow_disk_faults.accept_any_disk), 3
    ),
    "slow disks: a leader yields to equally slow members": PlantedBugCase(
        BugSpec(slow_disks=True, service=slow_disk_faults.assume_others_are_faster), 3
    ),
}
