"""The catalog of planted bugs, each of which the simulator must find.

Each bug omits a rule of docs/design/consensus.md or membership.md, or returns wrong results to clients.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec import structs

from raftfs.errors import RaftfsError, Unavailable, UnknownOutcome
from raftfs.fault_injection.simulation.environment.chunk_files import CHUNK
from raftfs.fault_injection.simulation.environment.plain_pysyncobj import PlainRaft
from raftfs.fault_injection.simulation.faults import full_disks
from raftfs.fault_injection.simulation.planted import chunk_faults, eviction_faults
from raftfs.fault_injection.simulation.simulation import Plant
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.cluster_time import Bounds, Clocks
from raftfs.server.consensus.core.elections import Elections
from raftfs.server.consensus.core.progress import Progress
from raftfs.server.consensus.core.proposals import Proposals
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs.server.consensus.interfaces import Components
from raftfs.server.consensus.log.membership import Configuration
from raftfs.server.consensus.recovery.rollback_detection import RollbackDetector
from raftfs.server.consensus.transport.roster import Roster
from raftfs.server.service.service import Service
from raftfs.server.state import Code, Forget, Result, StateMachine, Transaction
from raftfs.server.state.commands import GiveBack, LockSet


class AcksBeforeDurable(Raft):
    """Planted bug (rule 1): entries count as stored, locally and in acknowledgements, before they are durable."""

    def _cap_at_durable(self, index: int) -> int:
        return index


class IgnoresRollbacks(RollbackDetector):
    """Planted bug: a member that runs on an older copy of its data directory votes as if it had lost nothing."""

    def check(self, position: m.Position) -> bool:
        return False


class SendsAgain(Raft):
    """A Raft variant that resends old entries after new ones, as PySyncObj often does. This alone is not a bug."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._before: dict[str, m.Append] = {}

    def _emit_append(self, peer: str, progress: Progress, prev: int, commit: int, taken: list[m.WireEntry]) -> None:
        super()._emit_append(peer, progress, prev, commit, taken)
        again = self._before.get(peer)
        if again is not None and again.term == progress.term:
            self._emit(peer, again)
        if taken:
            self._before[peer] = m.Append(progress.term, self._seq, prev, self.journal.term(prev), commit, taken)


class CutsWhatMatches(SendsAgain):
    """Planted bug (rule 2): PySyncObj is given entries that the log already has, and truncates the log there."""

    def _skip_known(self, prev: int, entries: list[m.WireEntry]) -> tuple[int, list[m.WireEntry]]:
        return prev, entries


class CountsEveryAck(Raft):
    """Planted bug (rule 3): acknowledgements from earlier terms are counted."""

    def step(self, peer: str, message: m.Message) -> None:
        if isinstance(message, m.AppendAck) and message.term < self.state.term and not message.reset:
            next_index = message.match_index + 1
            self._engine.deliver(peer, type="next_node_idx", next_node_idx=next_index, reset=False, success=True)
        else:
            super().step(peer, message)


class CommitsUnverified(Raft):
    """Planted bug (rule 4): PySyncObj adopts the leader's commit index without checking that the entries match."""

    def _verified_commit(self, append: m.Append, verified: int) -> int:
        return append.commit_index


class SendsAllAtOnce(Raft):
    """Planted bug (rule 8): the bytes in flight to a follower are unlimited."""

    def _begin_replication(self, peer: str) -> None:
        super()._begin_replication(peer)
        if peer in self._progress:
            self._progress[peer].bytes_max = 2**62


class BelievesMembers(Raft):
    """Planted bug (rule 9): any well-formed message is accepted, even one that no correct member would send."""

    def _check_entries(self, message: m.Append) -> None:
        pass

    def _receive_ack(self, peer: str, message: m.AppendAck) -> None:
        if message.match_index > self.journal.last_index and message.term == self.state.term:
            next_index = message.match_index + 1
            self._engine.deliver(peer, type="next_node_idx", next_node_idx=next_index, reset=False, success=True)
        else:
            super()._receive_ack(peer, message)


class Disloyal(Elections):
    """Planted bug (rule 5): pre-votes and votes are granted even while there is a live leader."""

    def _follows_live_leader(self) -> bool:
        return self._state.is_leader


class AsksForVotesAtOnce(Elections):
    """Planted bug (rule 5): a node that hears no leader starts a new term and requests votes without a pre-vote."""

    def _ask(self, now_s: float) -> None:
        self._quiet_since_s, self._timeout_s = now_s, self._draw_timeout()
        self._begin()


class WaitsForTheTimeout(Elections):
    """Planted bug (rule 6): losing the connection to the leader does not start an election."""

    def lost(self, peer: str) -> None:
        pass


class LeadsWithoutQuorum(Raft):
    """Planted bug (rule 5, check-quorum): a leader does not step down when it receives no responses."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._tick_engine = self._engine.tick
        self._engine.tick = self._tick_as_if_all_answered  # type: ignore[method-assign]

    def _tick_as_if_all_answered(self) -> None:
        for peer in self.state.peers:
            self._engine.heard(peer)
        self._tick_engine()


class AppliesBeforeDurable(Raft):
    """Planted bug: entries are applied as soon as they are committed, even if they are not yet durable locally."""

    @property
    def safe_index(self) -> int:
        return self.state.commit_index


class ReadsUnconfirmed(ReadIndex):
    """Planted bug: a leader serves reads without confirming that it is still the leader."""

    def _begin_round(self) -> None:
        callbacks, self._waiting = self._waiting, []
        for callback in callbacks:
            callback(self._state.commit_index)


class ReadsAtOnce(ReadIndex):
    """Planted bug: a new leader serves reads with a stale commit index, before it commits an entry of its own term."""

    def tick(self) -> None:
        if self._state.is_leader and self._round is None and self._waiting:
            self._begin_round()
        super().tick()


class AnswersForOthers(Proposals):
    """Planted bug: an entry's results are returned to every proposal at its index, even those from another term."""

    def applied(self, index: int, term: int, results: Sequence[Any]) -> None:
        self._open[index] = [(term, batch) for _, batch in self._open.pop(index, ()) if len(batch) == len(results)]
        super().applied(index, term, results)


class WaitsForEver(Proposals):
    """Planted bug (rule 7): as in PySyncObj, proposals never time out, nor fail when their entry is overwritten."""

    async def submit(self, command: bytes, wake: Callable[[], None], *, timeout_s: float) -> Any:
        return await super().submit(command, wake, timeout_s=3e8)

    def applied(self, index: int, term: int, results: Sequence[Any]) -> None:
        self._open[index] = [(mine, batch) for mine, batch in self._open.pop(index, ()) if mine == term]
        super().applied(index, term, results)

    def give_up(self, why: str) -> None:
        pass


class SaysNotApplied(Proposals):
    """Planted bug: a proposal that times out is reported as not applied, although its outcome is unknown."""

    async def submit(self, command: bytes, wake: Callable[[], None], *, timeout_s: float) -> Any:
        try:
            return await super().submit(command, wake, timeout_s=timeout_s)
        except UnknownOutcome as error:
            wrong: RaftfsError = Unavailable(error.detail, outcome="not_applied")
            raise wrong from error


class LetsAnybodyIn(Roster):
    """Planted bug (rule 9): connections from non-members are accepted."""

    def admit(self, name: str, uuid: str, fresh: bool) -> str | None:
        super().admit(name, uuid, fresh)
        return None


class TrustsNames(Roster):
    """Planted bug: a node that uses a member's name is admitted with any data directory."""

    def admit(self, name: str, uuid: str, fresh: bool) -> str | None:
        refused = super().admit(name, uuid, fresh)
        return refused if self.other_members.get(name) is None else None

    @property
    def may_vote(self) -> bool:
        return True


class ListenersCount(Raft):
    def _apply_configuration(self) -> None:
        self._change_peers(self.configuration.ids - {self.state.me}, frozenset())


class ChangesAtOnce(Raft):
    """Planted bug: a membership change does not wait for the previous change to be committed."""

    def check_change(self, new: Configuration) -> None:
        if not self.state.leads_with_committed_term or self.state.me not in new.voters:
            raise ValueError("not now")


class LeavesAtOnce(Roster):
    """Planted bug: a removed member is rejected immediately, although its removal may never be committed."""

    def follow(self, index: int, configuration: Configuration) -> None:
        super().follow(index, configuration)
        if self._leaving:
            self._leaving.clear()
            self.on_change()


class GoesByItsOwnClock(Clocks):
    """Planted bug: the leader derives the cluster time from its own clock alone."""

    def bounds(self) -> Bounds:
        return Bounds(self._wall_ms(), self._wall_ms())


def undo_nothing(machine: StateMachine) -> None:
    """Planted bug: a rejected transaction keeps the changes that it made before the error."""
    machine._handlers[Transaction].__self__._undo = lambda before: None  # type: ignore[attr-defined]


def forget_the_past_alone(machine: StateMachine) -> None:
    """Planted bug: deleting the current version of a file from history leaves that version in place."""
    forgetting = machine._handlers[Forget].__self__  # type: ignore[attr-defined]
    forgetting._restore_previous = lambda _path, _place, _wanted, _past: Result(Code.OK, machine._meta.revision)


def lock_what_is_delegated(service: Service) -> None:
    """Planted bug: a lock is granted without recalling the file's delegation."""

    async def no_recall(_path: str, _inode: int | None, _timeout_s: float) -> None:
        return

    service.locking._recall = no_recall  # type: ignore[method-assign, assignment]


def ignore_delegations(machine: StateMachine) -> None:
    """Planted bug: the state machine grants locks on a file whose locks are delegated."""
    machine._handlers[LockSet].__self__._refuse_delegated = lambda _command: None  # type: ignore[attr-defined]


def drop_delegated_locks(machine: StateMachine) -> None:
    """Planted bug: locks that were granted under a delegation are lost when the delegation is returned."""
    give_back = machine._handlers[GiveBack]
    machine._handlers[GiveBack] = lambda command: give_back(GiveBack(command.path, command.lease, command.number, []))


def ignore_leases(machine: StateMachine) -> None:
    """Planted bug: a mount can still write after its lease has expired."""
    apply = machine._apply_one
    machine._apply_one = lambda envelope: apply(envelope and structs.replace(envelope, lease=None))  # type: ignore[method-assign]


def remember_other_hashes(machine: StateMachine) -> None:
    """Planted bug: each node reports a different state hash for the first entry."""
    machine._hashes = ((1, bytes(machine._path)),)


def compose_of_what_was(machine: StateMachine) -> None:
    """Planted bug: a file is composed from the content that its source had when the request started."""
    machine._tree._check_source = lambda source: None  # type: ignore[method-assign]


def _in_data_directory(path: Path) -> bool:
    """Return True for names directly in the data directory: journal, node.json, founder, state.db."""
    return len(path.parts) == 1


@dataclass(frozen=True)
class Planted:
    """A planted bug that one of the seeds in ``range(max_seeds)`` must find. ``intact_components`` replace the buggy
    components in the control run."""

    plant: Plant
    within: int
    intact: Components = field(default_factory=Components)

    @property
    def control(self) -> Plant:
        """The same scenario without the bug: a control run that must find no violation."""
        whole = Plant()
        return replace(
            self.plant, parts=self.intact, forgets=None, forgets_names=whole.forgets_names, keys=True,
            roster=whole.roster, machine=whole.machine, store=whole.store, service=whole.service,
        )  # fmt: skip


def _raft(raft: type[Raft], *harm: str) -> Plant:
    return Plant(Components(raft=raft), harm=harm)


def _elections(elections: type[Elections], trial: str) -> Plant:
    return Plant(Components(raft=partial(Raft, elections=elections)), trial=trial)


def _reads(reads: type[ReadIndex]) -> Plant:
    return Plant(Components(raft=partial(Raft, reads=reads)), harm=("depose",))


def _changing(raft: type[Raft]) -> Plant:
    return Plant(Components(raft=raft), changes=("add", "remove"), harm=("depose", "isolate", "partition"))


def _chunks(**options: Any) -> Plant:
    return Plant(uploads=True, **options)


def _hasty(**fault: Any) -> Plant:
    """Return a scenario of two nodes with a short grace period for chunks, and with disks that may be slow."""
    return _chunks(**fault, nodes=2, slow=_SLOW, grace_s=0.2, harm=("slow_down", "pause"))


def _placed(**options: Any) -> Plant:
    """Return a scenario of five nodes with a placement table."""
    return _chunks(**options, places=True, nodes=5)


def _scripted(script: str, **options: Any) -> Plant:
    return _chunks(**options, script=script, nodes=5, harm=("pause",))


_SLOW: Final = (1.0, 100.0)

PLANTS: Final[dict[str, Planted]] = {
    "plain PySyncObj": Planted(Plant(Components(raft=PlainRaft), harm=("depose", "restart_all"), slow=_SLOW), 100),
    "rule 1: acknowledgements before durability": Planted(
        Plant(Components(raft=AcksBeforeDurable), harm=("depose", "restart_all"), slow=_SLOW), 200
    ),
    "rule 2: removal of what matches": Planted(
        _raft(CutsWhatMatches, "break_wire", "kill"), 200, Components(raft=SendsAgain)
    ),
    "rule 3: every acknowledgement counts": Planted(
        Plant(Components(raft=CountsEveryAck), trial="deliver_an_old_answer", nodes=5), 20
    ),
    "rule 4: unverified entries are committed": Planted(
        Plant(Components(raft=CommitsUnverified), harm=("strand",), append_bytes=100), 100
    ),
    "rule 5: no loyalty to a live leader": Planted(_elections(Disloyal, "break_a_link"), 20),
    "rule 5: no pre-vote": Planted(_elections(AsksForVotesAtOnce, "break_a_link"), 20),
    "rule 5: no check-quorum": Planted(Plant(Components(raft=LeadsWithoutQuorum), trial="silence_the_leader"), 20),
    "rule 6: no quick failover": Planted(_elections(WaitsForTheTimeout, "kill_the_leader"), 20),
    "rule 7: proposals without an end": Planted(Plant(Components(proposals=WaitsForEver), harm=("depose",)), 100),
    "rule 8: no bound of what is in flight": Planted(_raft(SendsAllAtOnce, "starve"), 100),
    "rule 9: members are believed": Planted(_raft(BelievesMembers, "talk_nonsense", "kill"), 20),
    "rule 9: strangers are let in": Planted(Plant(roster=LetsAnybodyIn, harm=("come_as_a_stranger",)), 20),
    "application before durability": Planted(
        Plant(Components(raft=AppliesBeforeDurable), harm=("restart_all",), slow=_SLOW), 200
    ),
    "reads without confirmation": Planted(_reads(ReadsUnconfirmed), 300),
    "reads at once in a new term": Planted(_reads(ReadsAtOnce), 300),
    "answers of another entry": Planted(Plant(Components(proposals=AnswersForOthers), harm=("depose",)), 300),
    "unknown called not applied": Planted(Plant(Components(proposals=SaysNotApplied), harm=("depose",)), 200),
    "votes are forgotten": Planted(Plant(forgets="term"), 150),
    "journal is not synced": Planted(Plant(forgets=".segment"), 50),
    "contents are not synced": Planted(Plant(forgets=".pack", harm=("restart_all",)), 50),
    "names are not synced": Planted(Plant(forgets_names=_in_data_directory), 50),
    "members: names are trusted": Planted(
        Plant(roster=TrustsNames, changes=("empty",), harm=("come_as_a_stranger", "isolate", "depose")), 50
    ),
    "members: an older copy is trusted": Planted(
        Plant(Components(raft=partial(Raft, rollback=IgnoresRollbacks)), rollbacks=True, harm=("starve",), nodes=3), 100
    ),
    "members: listeners count": Planted(_changing(ListenersCount), 100),
    "members: two changes at once": Planted(_changing(ChangesAtOnce), 100),
    "members: a removed member is refused at once": Planted(
        Plant(roster=LeavesAtOnce, changes=("remove",), harm=("depose", "isolate")), 200
    ),
    "time: the leader's clock decides": Planted(Plant(Components(clocks=GoesByItsOwnClock), harm=("jump_wall",)), 20),
    "retries without a key": Planted(Plant(keys=False), 50),
    "half of a transaction stays": Planted(Plant(machine=undo_nothing), 20),
    "files are made of what was": Planted(Plant(machine=compose_of_what_was, composes=True), 20),
    "what was forgotten stays": Planted(Plant(machine=forget_the_past_alone, forgets_versions=True), 20),
    "locks: a delegation is ignored": Planted(
        Plant(machine=ignore_delegations, service=lock_what_is_delegated, locks=True), 20
    ),
    "locks: they end with their delegation": Planted(Plant(machine=drop_delegated_locks, locks=True), 20),
    "locks: a mount writes after its lease": Planted(Plant(machine=ignore_leases, locks=True), 100),
    "states that are one are said to differ": Planted(Plant(machine=remember_other_hashes), 5),
    "full disks: a pack is copied before it is freed": Planted(
        Plant(machine=full_disks.copy_before_freeing, fills_disks=True, harm=("pause",)), 8
    ),
    "full disks: only the leader reclaims space": Planted(
        Plant(service=full_disks.reclaim_only_as_leader, fills_disks=True, harm=("pause",)), 8
    ),
    "chunks: bytes are not synced": Planted(_chunks(forgets=CHUNK), 20),
    "chunks: names are not synced": Planted(_chunks(forgets_names=chunk_faults.is_chunk), 20),
    "chunks: a put is forgotten": Planted(_hasty(store=chunk_faults.ForgetsPuts), 100),
    "chunks: no grace period": Planted(_chunks(store=chunk_faults.DeletesAtOnce), 100),
    "chunks: collection by an old state": Planted(_hasty(service=chunk_faults.collect_by_an_old_state), 100),
    "chunks: members change while chunks are missing": Planted(
        _chunks(
            service=chunk_faults.believe_members_complete,
            changes=("add", "remove"),
            nodes=3,
            harm=("fill_disk", "isolate"),
        ),
        100,
    ),
    "chunks: old copies count": Planted(_hasty(service=chunk_faults.rely_on_old_copies), 150),
    "trimming: one yes is enough": Planted(
        _placed(service=eviction_faults.ask_one_holder, harm=("slow_down", "fill_disk")), 20
    ),
    "trimming: a table without holders": Planted(
        _placed(
            service=eviction_faults.believe_the_table, machine=eviction_faults.accept_any_table, harm=("slow_down",)
        ),
        5,
    ),
    "trimming: a yes without reading": Planted(
        _placed(service=eviction_faults.vouch_without_reading, loses_chunks=True, harm=("slow_down",)), 50
    ),
    "trimming: a yes before the name is durable": Planted(
        _scripted("lose_a_name", service=eviction_faults.vouch_before_durable), 3
    ),
    "trimming: a yes is no put": Planted(
        _scripted("vouch_for_what_is_old", service=eviction_faults.vouch_without_a_put, grace_s=6.0), 3
    ),
    "trimming: a yes by an old table": Planted(
        _scripted("vouch_by_an_old_table", service=eviction_faults.vouch_without_holding), 3
    ),
    "trimming: a newer table is ignored": Planted(
        _scripted("hold_again", service=eviction_faults.give_up_by_an_old_table, changes=("end_removed",)), 3
    ),
    "trimming: a put is ignored": Planted(_scripted("put_again", store=eviction_faults.GivesUpWhatWasPut), 3),
    "trimming: old answers count": Planted(
        _scripted("sleep_too_long", service=eviction_faults.give_up_by_old_answers), 3
    ),
}
