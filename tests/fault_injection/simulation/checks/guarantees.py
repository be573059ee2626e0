"""Checks the guarantees on each node after every step, and in the clients' results at the end.

During the run: Raft's invariants hold (``checkers.invariants``), equal applied indexes have equal state hashes, and no
command's timestamp is ahead of a majority of the clocks (``cluster_time``).

At the end: each acknowledged write was applied once, each write with an unknown outcome at most once, and each rejected
write never; each read, even a stale one, returned the content at the revision in its response; and the history is
linearizable (``checkers.linearizability``).
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from raftfs.server.consensus.core.raft import SafetyViolation
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    Code,
    CommitFile,
    DeleteKeys,
    Envelope,
    Forget,
    PruneExpendable,
    Remove,
    Result,
    Transaction,
    decode_envelope,
)
from tests.fault_injection.checkers.history import Operation
from tests.fault_injection.checkers.invariants import Checker, Violation
from tests.fault_injection.checkers.linearizability import check, find_revision_violations
from tests.fault_injection.simulation.checks.cluster_time import ClusterTimeChecker
from tests.fault_injection.simulation.checks.large_files import ChunkDurabilityChecker, LargeFileModel
from tests.fault_injection.simulation.checks.lifecycle import ExpiryChecker
from tests.fault_injection.simulation.checks.retention_replica import RetentionReplica
lazy from raftfs.server.consensus.core.raft import Raft
lazy from tests.fault_injection.simulation.environment.node import SimNode

_FULL_LOG_CHECK_INTERVAL = 64
_CALL_DURATION_S_MAX = 3.0  # twice the clients' timeout
_SUCCESS_CODES = (Code.OK, Code.CREATED, Code.REPLACED)
COMPOSED_METADATA_KEY = "composed"
"""The metadata key that marks a composed file. Its value is unique, and is also the suffix of the file's content."""


@dataclass
class ObservedRead:
    """The result of a read: at ``revision``, ``path`` had the content ``value`` (None: no file)."""

    path: str
    revision: int
    value: bytes | None
    client: str


@dataclass
class ObservedWrite:
    """The outcome of a change. ``key`` is the written value, or the idempotency key of a deletion. ``expected_times``
    says how often the change must have been applied: "once", "never" or "perhaps"."""

    key: str
    expected_times: str
    label: str


@dataclass
class Oracle:
    """The test oracle: checks the guarantees on all ``nodes``, and calls ``fail`` with any ``Violation``."""

    fail: Callable[[BaseException], None]
    nodes: Mapping[str, SimNode]
    invariants: Checker = field(default_factory=Checker)
    history: list[Operation] = field(default_factory=list)
    reads: list[ObservedRead] = field(default_factory=list)
    writes: list[ObservedWrite] = field(default_factory=list)
    state_hashes: dict[int, bytes] = field(default_factory=dict)  # by applied index; must match on all nodes
    applied_at: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    """Maps the key of each ``ObservedWrite`` to the indexes of the log entries that applied it."""
    versions: dict[str, dict[int, bytes | None]] = field(default_factory=lambda: defaultdict(dict))
    """Maps path and revision to content, for all versions that have not been deleted from history."""
    timeline: dict[str, list[tuple[int, bytes | None]]] = field(default_factory=lambda: defaultdict(list))
    """Maps each path to its (revision, content) after each change, in order. A content of None means no file."""
    pruned_for_space_until: int = 0  # the revision that the pruning of expendable history has reached
    cluster_time: ClusterTimeChecker = field(init=False)
    large_files: LargeFileModel = field(default_factory=LargeFileModel)
    expiry: ExpiryChecker = field(default_factory=ExpiryChecker)
    retention: RetentionReplica | None = None  # replaces ``expiry``, which follows only one directory's rule
    chunks: ChunkDurabilityChecker = field(init=False)
    _last_observed: dict[str, tuple[int, bool, int, int]] = field(default_factory=dict)
    """Maps each node to (term, is leader, last log index, last log term) at its previous check."""
    _checked_commits: dict[str, int] = field(default_factory=dict)  # highest checked commit index, by leader
    _log_check_count: int = 0

    def __post_init__(self) -> None:
        self.cluster_time = ClusterTimeChecker(self.nodes)
        self.chunks = ChunkDurabilityChecker(self.fail, self.nodes)

    def record_restart(self, name: str, state: StateMachine) -> None:
        self._last_observed.pop(name, None)
        self._checked_commits.pop(name, None)
        self.invariants.record_restart(name, state.applied_index)

    def record_disk_loss(self, node: SimNode) -> None:
        self.chunks.record_replica_loss(node, node.machine.disk.chunks.digests())

    def record_clock_offsets(self) -> None:
        self.cluster_time.record_clock_offsets()

    def reset_raft_history(self) -> None:
        """Forget the observed Raft history, because the cluster is formed again. No entry may have been applied."""
        self.invariants = Checker()
        self._last_observed.clear()
        self._checked_commits.clear()

    def report_node_failure(self, name: str, error: BaseException) -> None:
        """Report a node that stopped itself, which is always a bug: the simulator never corrupts the log or state."""
        if isinstance(error, Violation):
            self.fail(error)
        elif isinstance(error, SafetyViolation):
            self.fail(Violation("a node stops itself", f"{name}: {error}"))
        else:
            self.fail(Violation("a node goes on", f"{name}: {type(error).__name__}: {error}"))

    def check_node(self, node: SimNode) -> None:
        self._check_rejoin_follows_rollback(node)
        has_withdrawn = node.consensus._raft.rejoin.invalid_state_reason is not None
        if (
            has_withdrawn and not node.service.snapshot_fetcher._eviction.has_evicted
        ) or node.service.divergence.disputed_with:
            self.fail(Violation("one state", f"{node.label} finds that its state differs from the others'"))
        raft, journal = node.consensus._raft, node.consensus._journal
        last = self._last_observed.get(node.label)
        is_leader = raft.state.is_leader
        if is_leader and raft.max_applicable_index > self._checked_commits.get(node.label, 0):
            self._check_commit_durability(node.label, raft)
        if not journal.hard_state.is_durable:
            return  # a crash may still undo its term, of which no other node knows
        if last is not None and is_leader == last[1] and not node.take_journal_dirty_flag():
            return
        now = raft.state.term, is_leader, journal.last_index, journal.last_term
        if now == last:
            return
        self._last_observed[node.label] = now
        term, _, last_index, _ = now
        self._log_check_count += 1
        first = journal.first_index
        if first > 1:
            first += 1  # after a state snapshot, the log starts with a placeholder for the snapshot's last entry
        became_leader = is_leader and (last is None or not last[1] or last[0] != term)
        if last is not None and not became_leader and self._log_check_count % _FULL_LOG_CHECK_INTERVAL:
            # If the previously observed last entry is unchanged, all earlier entries are unchanged too.
            known = min(last[2], last_index)
            if known >= first and (known < last[2] or journal.term(known) == last[3]):
                first = known
        log = [(index, journal.term(index), journal.data(index)) for index in range(first, last_index + 1)]
        try:
            self.invariants.observe(node.label, term=term, leads=is_leader, log=log)
        except Violation as violation:
            self.fail(violation)

    def _check_rejoin_follows_rollback(self, node: SimNode) -> None:
        """Check that a node starts the rejoin protocol only after its disk was rolled back, and at most once."""
        if not node.consensus._journal.hard_state.is_durable:
            return  # a crash may still undo the start or the end of the rejoin
        if node.consensus._raft.rejoin.stage is None:
            if node.rollback_status == "rejoining":
                node.rollback_status = None
        elif node.rollback_status is None:
            self.fail(Violation("no false alarm", f"{node.label} rejoins although it was not rolled back"))
        else:
            node.rollback_status = "rejoining"

    def _check_commit_durability(self, label: str, raft: Raft) -> None:
        """Check that the entry at a leader's commit index is durable on a majority (Raft paper, section 5.3). Nodes
        that are down, or have since lost their data, count as having the entry."""
        index = self._checked_commits[label] = raft.max_applicable_index
        term = raft.journal.term(index)
        if term != raft.state.term or raft.configuration_index > index:
            return  # committed by an earlier leader, or under a different membership
        voters = raft.configuration.voters
        holders = [name for name in voters if not self._lacks_durable_entry(name, raft, index, term)]
        if 2 * len(holders) <= len(voters):
            detail = f"{label} calls {index} committed, and only {sorted(holders)} may have it"
            self.fail(Violation("commitment", detail))

    def _lacks_durable_entry(self, name: str, raft: Raft, index: int, term: int) -> bool:
        node, record = self.nodes.get(name), raft.configuration.get(name)
        if node is None or record is None or not node.up or node.rollback_status or record.uuid not in ("", node.uuid):
            return False
        journal = node.consensus._journal
        if index < journal.first_index:
            return False
        return index > journal.durable_index or journal.term(index) != term

    def check_applied_entry(
        self,
        node: SimNode,
        index: int,
        term: int,
        commands: Sequence[bytes],
        results: Sequence[Result],
        state_hash: bytes,
    ) -> None:
        consensus = node.consensus
        try:
            self.invariants.apply(
                node.label, node_term=consensus.term, index=index, term=term, data=consensus._journal.data(index)
            )
        except Violation as violation:
            self.fail(violation)
            return
        known = self.state_hashes.get(index)
        if known is None:
            self.state_hashes[index] = state_hash
            for command, result in zip(commands, results, strict=True):
                envelope = decode_envelope(command)
                self._record_applied_command(index, envelope, result)
                try:
                    if self.retention is None:
                        self.expiry.check_command(envelope, result)
                    else:
                        self.retention.adopt_state_hash(self.state_hashes[index - 1])
                        self.retention.apply_command(index, envelope, result, node.machine.loop.now_s)
                    self.cluster_time.check_command_time_not_ahead(envelope.time_ms, node.machine.loop.now_s)
                except Violation as violation:
                    self.fail(violation)
        elif known != state_hash:
            self.fail(Violation("equal states", f"{node.name} has another state at index {index} than others"))

    def _record_applied_command(self, index: int, envelope: Envelope, result: Result) -> None:
        if result.replayed or result.code not in _SUCCESS_CODES:
            return
        command = envelope.command
        if isinstance(command, PruneExpendable) and result.pruned:
            self.pruned_for_space_until = max(self.pruned_for_space_until, *(one.until for one in command.versions))
        if (changed := self.large_files.apply_command(command, envelope.key or "")) is not None:
            path, content = changed
            self.applied_at[envelope.key or ""].append(index)
            self.timeline[path].append((result.revision, content))
            return
        for one in command.operations if isinstance(command, Transaction) else [command]:
            if isinstance(one, CommitFile):
                value = one.metadata.get(COMPOSED_METADATA_KEY)
                if value is not None:
                    self._check_composed_content(one, value)
                self.applied_at[value or (one.data or b"").decode()].append(index)
                self.timeline[one.path].append((result.revision, one.data))
                self.versions[one.path][result.revision] = one.data
            elif isinstance(one, Remove):
                if one is command:  # a transaction is keyed by the value that it writes
                    self.applied_at[envelope.key or ""].append(index)
                self.timeline[one.path].append((result.revision, None))
                self.versions[one.path][result.revision] = None
            elif isinstance(one, DeleteKeys):  # nobody reads these paths
                self.applied_at[envelope.key or ""].append(index)
            elif isinstance(one, Forget):
                self.applied_at[envelope.key or ""].append(index)
                remaining = self.versions[one.path]
                for revision in one.revisions:
                    remaining.pop(revision, None)
                self.timeline[one.path].append((result.revision, remaining[max(remaining)] if remaining else None))

    def _check_composed_content(self, composed: CommitFile, value: str) -> None:
        """Check that a composed file contains the content that its source had at the same revision."""
        (source,) = composed.sources
        changes = self.timeline[source.path]
        current = changes[-1][1] if changes else None
        if current is None or composed.data != current + value.encode():
            detail = f"{source.path} held {current!r}, and {composed.data!r} was made of it"
            self.fail(Violation("composed of what is there", detail))

    def check_no_stuck_calls(self, name: str, oldest_call_s: float | None, now_s: float) -> None:
        """Check that every call ends by its deadline, whether it is applied, rejected or of unknown outcome."""
        if oldest_call_s is not None and now_s - oldest_call_s > _CALL_DURATION_S_MAX:
            raise Violation("every call ends", f"{name} has not answered for {now_s - oldest_call_s:.1f} s")

    def check_client_results(self) -> None:
        for write in self.writes:
            times = len(self.applied_at.get(write.key, ()))
            if times > 1:
                raise Violation("exactly once", f"{write.label} was done {times} times")
            if write.expected_times == "once" and times == 0:
                raise Violation("durability", f"{write.label} was acknowledged and is not there")
            if write.expected_times == "never" and times:
                raise Violation("exactly once", f"{write.label} was done, and its client was told that it was not")
        for read in self.reads:
            changes = self.timeline[read.path]
            at = bisect_right(changes, read.revision, key=lambda change: change[0])
            value = changes[at - 1][1] if at else None
            if value != read.value:
                raise Violation(
                    "reads are of their revision",
                    f"{read.client}: {read.path} at revision {read.revision} gave {read.value!r}, not {value!r}",
                )
        for problem in find_revision_violations(self.history):
            raise Violation("revisions follow real time", problem)
        verdict = check(self.history)
        if not verdict.linearizable:
            raise Violation("linearizability", str(next(iter(verdict.violations), "the search for an order gave up")))
