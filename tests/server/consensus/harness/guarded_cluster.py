"""Several raftfs members (``Raft`` and a journal with real files) in one process, on virtual time and network.

The schedule drives what ``consensus.member`` does with threads and an event loop: ticks (:meth:`GuardedCluster.tick`),
disk writes (:meth:`GuardedCluster.disk_step`), and crashes in the middle of a write.
"""

import os
import random
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from raftfs.config import RaftTimes
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import Raft, RaftHooks
from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.entries import COMMANDS_TYPE, decode_batch, encode_batch
from raftfs.server.consensus.log.hard_state import Write
from raftfs.server.consensus.log.journal import BEGUN_FILE_NAME, Journal, PendingWriteBatch
from raftfs.server.consensus.log.membership import CONFIGURATION_TYPE, Configuration, decode_configuration
from raftfs.server.consensus.log.term_file import TermFile
from raftfs.server.consensus.recovery.rejoin import REJOIN_STAGES, Rejoin, RejoinStage, RejoinState
from tests.fault_injection.checkers.invariants import LogEntry, Violation
from tests.fault_injection.in_memory.virtual_time import VirtualClock
from tests.server.consensus.harness.cluster import ELECTION_WAIT_S, VirtualCluster

SECTOR_BYTES = 64  # the unit of a torn write; smaller than a real sector because the entries are small


@dataclass
class Proposal:
    value: str
    rejected: bool = False
    acknowledged: bool = False
    lost: bool = False
    """another entry replaced it, so it was definitely not applied"""


@dataclass
class BarrierRead:
    """A linearizable read. It must see the ``expected`` values, which were acknowledged before it started."""

    expected: list[str]
    index: int | None = None
    completed: bool = False


@dataclass
class StoredState:
    """A node's state machine: the applied entries, and how many of them survive a power failure."""

    applied: list[LogEntry] = field(default_factory=list)
    durable: int = 0
    mark: RejoinState = field(default_factory=RejoinState)
    corruption_count: int = 0

    def values(self) -> list[str]:
        return [decode_batch(data[1:])[0].decode() for _, _, data in self.applied if data[0] == COMMANDS_TYPE]

    def configuration(self, bootstrap: Configuration) -> tuple[int, Configuration]:
        for index, _, data in reversed(self.applied):
            if data[0] == CONFIGURATION_TYPE:
                return index, decode_configuration(data)
        return 0, bootstrap


class GuardedMember:
    def __init__(self, cluster: GuardedCluster, name: str, state: StoredState, journal: Journal) -> None:
        self.state = state
        self.journal = journal
        self.flush: PendingWriteBatch | None = None
        self.pending: dict[int, list[tuple[int, Proposal]]] = {}
        self.reads: list[BarrierRead] = []
        self.clock = cluster.clock
        self.entry_reads: list[Callable[[], None]] = []
        self.term_write: Write | None = None
        self.term_write_started_s = 0.0
        self.durable_stage = state.mark.stage
        self.term_of_loaded_log = journal.last_term  # a member that has lost its term file starts in this term
        self.claimed_term = 0
        self.claimed_vote: tuple[int, str | None] = (0, None)

        def emit(peer: str, message: m.Message) -> None:
            if isinstance(message, m.VoteRequest | m.VoteGrant):
                self.claimed_vote = (message.term, peer if isinstance(message, m.VoteGrant) else name)
            if not isinstance(message, m.PreVote | m.PreVoteGrant | m.ProbeAck | m.ReadIndexRequest):
                self.claimed_term = max(self.claimed_term, message.term)
            cluster.network.send(name, peer, m.encode(message))

        index, configuration = state.configuration(Configuration.from_ids(cluster.voters))
        self.raft = cluster.raft(
            me=name,
            base=configuration,
            base_index=index,
            journal=journal,
            times=cluster.times,
            emit=emit,
            clock=cluster.clock,
            rng=random.Random(f"{name}{state.corruption_count or ''}"),
            mark=state.mark,
            read_entries=lambda stored, on_read: self.entry_reads.append(partial(on_read, journal.read(stored))),
            rejoin=cluster.rejoin,
            reads=cluster.reads,
        )
        self.snapshot_sources: list[str] = []
        self.raft.hooks = RaftHooks(snapshot_required=self.snapshot_sources.append)

    def apply(self, limit: int) -> None:
        for index in range(len(self.state.applied) + 1, limit + 1):
            term = self.journal.term(index)
            self.state.applied.append((index, term, self.journal.data(index)))
            for proposed_term, proposal in self.pending.pop(index, ()):
                proposal.acknowledged = proposed_term == term
                proposal.lost = proposed_term != term

    def write_term(self, duration_s: float) -> None:
        """Start to write a changed term, and finish the writes that have lasted ``duration_s``."""
        while not self.journal.hard_state.is_durable:
            if self.term_write is None:
                self.term_write = self.journal.hard_state.take()
                self.term_write_started_s = self.clock()
            elapsed_s = self.clock() - self.term_write_started_s
            if elapsed_s < duration_s:
                return
            self.term_write()
            self.term_write = None
            self.raft.on_hard_state_written(elapsed_s)
        self.durable_stage = self.state.mark.stage

    def check_claims(self, term_file: Path) -> None:
        """Check that the disk has every term and vote that this member has sent."""
        with closing(TermFile(term_file, read_only=True)) as stored:
            term, vote = self.claimed_vote
            durable_term = max(stored.term, self.term_of_loaded_log)
            if durable_term < self.claimed_term or (vote and stored.term == term and stored.voted_for != vote):
                raise Violation("durable votes", f"sent term {self.claimed_term} and {self.claimed_vote}: {stored}")

    def take_disk_step(self) -> None:
        """Finish the reads and the write in progress, and start the next write if entries are waiting."""
        while self.entry_reads:
            self.entry_reads.pop(0)()
        if self.flush is not None:
            self.journal.write(self.flush)
            self.journal.mark_durable(self.flush)
            self.raft.flush_deferred_acks()
        self.flush = self.journal.take()

    def close(self) -> None:
        self.raft.close()


class GuardedCluster(VirtualCluster):
    """A cluster of raftfs members with their files in ``directory``. With ``lazy_disk``, writes happen only in
    :meth:`disk_step`; otherwise they are durable immediately, except on the nodes in ``stalled_disks``. ``voters`` are
    the initial members (default: all). Terms are independent of that: writing one takes a node's ``term_write_s``."""

    def __init__(
        self,
        names: Iterable[str],
        clock: VirtualClock,
        directory: Path,
        *,
        voters: Iterable[str] | None = None,
        raft: type[Raft] = Raft,
        rejoin: type[Rejoin] = Rejoin,
        reads: type[ReadIndex] = ReadIndex,
        journal: type[Journal] = Journal,
        damages: bool = False,
        lazy_disk: bool = False,
        apply_what_is_not_durable: bool = False,
        forget_votes: bool = False,
        **journal_options: int,
    ) -> None:
        super().__init__(names, clock)
        self.directory = directory
        self.times = RaftTimes()
        self.voters = sorted(voters or names)
        self.raft = raft
        self.rejoin = rejoin
        self.reads = reads
        self.journal = journal
        self.damages = damages
        self.lazy_disk = lazy_disk
        self.apply_what_is_not_durable = apply_what_is_not_durable
        self.forget_votes = forget_votes
        self.stalled_disks: set[str] = set()
        self.term_write_s: dict[str, float] = {}
        self.journal_options = journal_options
        self.states = {name: StoredState() for name in self.names}
        self.start_all()

    def start(self, name: str) -> None:
        state = self.states[name]
        directory = self.directory / name
        journal = self.journal(directory, commit_floor=len(state.applied), **self.journal_options)
        self.nodes[name] = GuardedMember(self, name, state, journal)
        self._settle(name)

    def crash(self, name: str, *, power: bool = False, torn: random.Random | None = None) -> None:
        """Kill a node. With ``torn``, random parts of the write in progress reach the disk."""
        node: GuardedMember = self.nodes.pop(name)
        self.network.isolate(name)
        self.network.drop_late_messages_to(name)
        if torn is not None and node.term_write is not None and torn.random() < 0.5:
            node.term_write()
        node.close()
        if node.term_write is not None:
            node.check_claims(self.directory / name / "term")
            if node.durable_stage == "terms":  # the next stage is written after the term
                node.state.mark.stage = "terms"
        if torn is not None and node.flush is not None:
            _write_torn(self.directory / name, node.flush, torn)
        if power:
            del node.state.applied[node.state.durable :]
            if self.forget_votes:
                (self.directory / name / "term").unlink()
                TermFile.create(self.directory / name / "term")

    def corrupt_and_repair(self, name: str, *, log: bool = False, state: bool = False, term: bool = False) -> None:
        """Make a stopped node lose data, and repair it as ``fsck --repair`` does: without a log it has only its
        state, and a complete log rebuilds the state."""
        directory, stored = self.directory / name, self.states[name]
        if state and not log:  # an earlier repair may have compacted the log
            with closing(Journal(directory, commit_floor=None, read_only=True)) as journal:
                log = journal.first_index > 1
        stages: list[RejoinStage] = ["terms" if term else "log" if log else "state", stored.mark.stage or "state"]
        stored.mark.set_stage(min(stages, key=REJOIN_STAGES.index))
        stored.corruption_count += 1
        if term:
            (directory / "term").unlink()
            TermFile.create(directory / "term")
        if state:
            stored.applied.clear()
        if log:
            for path in (directory / BEGUN_FILE_NAME, *directory.glob("*.segment")):
                path.unlink(missing_ok=True)
            if stored.applied:
                Journal.reset_to_entry(directory, *stored.applied[-1])
        stored.durable = len(stored.applied)

    def install_state_snapshot(self, name: str) -> bool:
        """If a leader has told a node to fetch a state snapshot, restart it with that leader's state. Return whether
        it was restarted."""
        sources = self.nodes[name].snapshot_sources
        if not sources or self.applied_index(sources[-1]) <= self.applied_index(name):
            return False
        self.crash(name)
        stored = self.states[name]
        stored.applied = list(self.states[sources[-1]].applied)
        stored.durable = len(stored.applied)
        Journal.reset_to_entry(self.directory / name, *stored.applied[-1])
        self.restart(name)
        return True

    def _deliver(self, source: str, target: str, message: bytes) -> None:
        if target in self.nodes:
            self.nodes[target].raft.step(source, m.decode(message))
            self._settle(target)

    def _on_connection_change(self, name: str, peer: str, up: bool) -> None:
        if name in self.nodes:
            raft = self.nodes[name].raft
            (raft.on_connected if up else raft.on_disconnected)(peer)
        if not up and peer in self.nodes:
            self.nodes[peer].raft.elections.on_connection_lost(name)  # the other end sees the connection close

    def tick(self, *names: str) -> None:
        for name in names:
            self.nodes[name].raft.tick(self.applied_index(name))
            self._settle(name)

    def disk_step(self, name: str) -> None:
        self.nodes[name].take_disk_step()
        self._apply(name)

    def flush_disk(self, name: str) -> None:
        """Complete all pending writes of a node."""
        node: GuardedMember = self.nodes[name]
        node.take_disk_step()
        while node.flush is not None:
            node.take_disk_step()
        self._apply(name)

    def _settle(self, name: str) -> None:
        self.nodes[name].write_term(self.term_write_s.get(name, 0.0))
        if not self.lazy_disk and name not in self.stalled_disks:
            self.flush_disk(name)
        self._apply(name)

    def _apply(self, name: str) -> None:
        raft = self.nodes[name].raft
        self.nodes[name].apply(raft.state.commit_index if self.apply_what_is_not_durable else raft.max_applicable_index)

    def put(self, name: str, value: str) -> Proposal:
        """Propose a value, which is appended or rejected immediately."""
        proposal = Proposal(value)
        node: GuardedMember = self.nodes[name]
        entry_id = node.raft.propose(encode_batch([value.encode()]))
        if entry_id is None:
            proposal.rejected = True
        else:
            node.pending.setdefault(entry_id[0], []).append((entry_id[1], proposal))
        self._settle(name)
        return proposal

    def elect(self, name: str) -> None:
        """Make a node the leader, with a round of pre-votes before the votes."""
        self.clock.advance(ELECTION_WAIT_S)
        self.tick(name)
        self.network.drain()
        self.tick(name)
        self.network.drain()
        assert self.is_leader(name)

    def start_read(self, name: str, expected: list[str]) -> BarrierRead:
        """Request a read index. The request is sent at the node's next tick."""
        read = BarrierRead(expected)
        node: GuardedMember = self.nodes[name]
        node.reads.append(read)

        def on_read_index(index: int | None) -> None:
            read.index, read.completed = index, True

        node.raft.reads.request(on_read_index)
        return read

    def is_leader(self, name: str) -> bool:
        return bool(self.nodes[name].raft.state.is_leader)

    def term(self, name: str) -> int:
        return int(self.nodes[name].raft.state.term)

    def values(self, name: str) -> list[str]:
        return self.states[name].values()

    def log(self, name: str, first: int = 1) -> list[LogEntry]:
        journal: Journal = self.nodes[name].journal
        run = range(max(first, journal.first_index), journal.last_index + 1)
        return [(index, journal.term(index), journal.data(index)) for index in run]

    def applied_index(self, name: str) -> int:
        return len(self.states[name].applied)

    def inject(self, source: str, target: str, message: m.Message) -> None:
        """Deliver a message to a node as if it came from ``source``."""
        self._deliver(source, target, m.encode(message))


def _write_torn(directory: Path, flush: PendingWriteBatch, torn: random.Random) -> None:
    """Simulate a power failure during a write: only random sectors of the first part reach the disk."""
    number, offset, buffers = flush.parts[0]
    data = b"".join(buffers)
    fd = os.open(segments.segment_path(directory, number), os.O_RDWR | os.O_CREAT, 0o600)
    try:
        for start in range(0, len(data), SECTOR_BYTES):
            if torn.random() < 0.5:
                os.pwrite(fd, data[start : start + SECTOR_BYTES], offset + start)
    finally:
        os.close(fd)


GuardedFactory = Callable[..., GuardedCluster]
