"""Several raftfs members (``Raft`` and a journal with real files) in one process, on virtual time and network.

The schedule drives what ``consensus.member`` does with threads and an event loop: ticks (:meth:`GuardedCluster.tick`),
disk writes (:meth:`GuardedCluster.disk_step`), and crashes in the middle of a write.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from raftfs.config import RaftTimes
from raftfs.fault_injection.checkers.invariants import LogEntry
from raftfs.fault_injection.in_memory.virtual_time import Clock
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.entries import COMMANDS, decode_batch, encode_batch
from raftfs.server.consensus.log.journal import BEGUN, Flush, Journal
from raftfs.server.consensus.log.membership import CONFIGURATION, Configuration, decode_configuration
from raftfs.server.consensus.log.term_file import TermFile
from raftfs.server.consensus.recovery.rejoin import STAGES, Rejoin, RejoinMark, Stage
from tests.server.consensus.harness.cluster import ELECTION_S, Cluster

SECTOR_BYTES = 64  # the unit of a torn write; smaller than a real sector because the entries are small


@dataclass
class Proposal:
    value: str
    refused: bool = False
    acknowledged: bool = False
    lost: bool = False
    """another entry replaced it, so it was definitely not applied"""


@dataclass
class Read:
    """A linearizable read. It must see the ``expected`` values, which were acknowledged before it started."""

    promised: list[str]
    index: int | None = None
    answered: bool = False


@dataclass
class State:
    """A node's state machine: the applied entries, and how many of them survive a power failure."""

    applied: list[LogEntry] = field(default_factory=list)
    durable: int = 0
    mark: RejoinMark = field(default_factory=RejoinMark)
    damages: int = 0

    def values(self) -> list[str]:
        return [decode_batch(data[1:])[0].decode() for _, _, data in self.applied if data[0] == COMMANDS]

    def configuration(self, bootstrap: Configuration) -> tuple[int, Configuration]:
        for index, _, data in reversed(self.applied):
            if data[0] == CONFIGURATION:
                return index, decode_configuration(data)
        return 0, bootstrap


class Member:
    def __init__(self, cluster: GuardedCluster, name: str, state: State, journal: Journal) -> None:
        self.state = state
        self.journal = journal
        self.flush: Flush | None = None
        self.open: dict[int, list[tuple[int, Proposal]]] = {}
        self.reads: list[Read] = []

        def emit(peer: str, message: m.Message) -> None:
            cluster.network.send(name, peer, m.encode(message))

        index, configuration = state.configuration(Configuration.of(cluster.voters))
        self.raft = cluster.raft(
            me=name, base=configuration, base_index=index, journal=journal, times=cluster.times, emit=emit,
            clock=cluster.clock, rng=random.Random(f"{name}{state.damages or ''}"), mark=state.mark,
            rejoin=cluster.rejoin, reads=cluster.reads,
        )  # fmt: skip

    def apply(self, limit: int) -> None:
        for index in range(len(self.state.applied) + 1, limit + 1):
            term = self.journal.term(index)
            self.state.applied.append((index, term, self.journal.data(index)))
            for proposed_term, proposal in self.open.pop(index, ()):
                proposal.acknowledged = proposed_term == term
                proposal.lost = proposed_term != term

    def take_disk_step(self) -> None:
        """Finish the write in progress, and start the next one if entries are waiting."""
        if self.flush is not None:
            self.journal.write(self.flush)
            self.journal.complete(self.flush)
            self.raft.release_acks()
        self.flush = self.journal.take()

    def close(self) -> None:
        self.raft.close()


class GuardedCluster(Cluster):
    """A cluster of raftfs members with their files in ``directory``. With ``lazy_disk``, writes happen only in
    :meth:`disk_step`; otherwise they are durable immediately, except on the nodes in ``stalled_disks``. ``voters`` are
    the initial members (default: all)."""

    def __init__(
        self,
        names: Iterable[str],
        clock: Clock,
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
        self.held_disks: set[str] = set()
        self.journal_options = journal_options
        self.states = {name: State() for name in self.names}
        self.start_all()

    def start(self, name: str) -> None:
        state = self.states[name]
        directory = self.directory / name
        journal = self.journal(directory, commit_floor=len(state.applied), **self.journal_options)
        self.nodes[name] = Member(self, name, state, journal)
        self._settle(name)

    def crash(self, name: str, *, power: bool = False, torn: random.Random | None = None) -> None:
        """Kill a node. With ``torn``, random parts of the write in progress reach the disk."""
        node: Member = self.nodes.pop(name)
        self.network.isolate(name)
        self.network.forget(name)
        node.close()
        if torn is not None and node.flush is not None:
            _write_parts(self.directory / name, node.flush, torn)
        if power:
            del node.state.applied[node.state.durable :]
            if self.forget_votes:
                (self.directory / name / "term").unlink()
                TermFile.create(self.directory / name / "term")

    def damage(self, name: str, *, log: bool = False, state: bool = False, term: bool = False) -> None:
        """Make a stopped node lose data, and repair it as ``raftfs fsck --repair`` does: without a log it has only its
        state, and a complete log rebuilds the state."""
        directory, kept = self.directory / name, self.states[name]
        if state and not log:  # an earlier repair may have compacted the log
            with closing(Journal(directory, commit_floor=None, read_only=True)) as journal:
                log = journal.first_index > 1
        stages: list[Stage] = ["terms" if term else "log" if log else "state", kept.mark.stage or "state"]
        kept.mark.set_stage(min(stages, key=STAGES.index))
        kept.damages += 1
        if term:
            (directory / "term").unlink()
            TermFile.create(directory / "term")
        if state:
            kept.applied.clear()
        if log:
            for path in (directory / BEGUN, *directory.glob("*.segment")):
                path.unlink(missing_ok=True)
            if kept.applied:
                Journal.begin_at(directory, *kept.applied[-1])
        kept.durable = len(kept.applied)

    def _deliver(self, source: str, target: str, message: bytes) -> None:
        if target in self.nodes:
            self.nodes[target].raft.step(source, m.decode(message))
            self._settle(target)

    def _announce(self, name: str, peer: str, up: bool) -> None:
        if name in self.nodes:
            raft = self.nodes[name].raft
            (raft.connected if up else raft.disconnected)(peer)
        if not up and peer in self.nodes:
            self.nodes[peer].raft.elections.lost(name)  # the other end sees the connection close

    def tick(self, *names: str) -> None:
        for name in names:
            self.nodes[name].raft.tick(self.applied_index(name))
            self._settle(name)

    def disk_step(self, name: str) -> None:
        self.nodes[name].take_disk_step()
        self._apply(name)

    def sync(self, name: str) -> None:
        """Complete all pending writes of a node."""
        node: Member = self.nodes[name]
        node.take_disk_step()
        while node.flush is not None:
            node.take_disk_step()
        self._apply(name)

    def _settle(self, name: str) -> None:
        if not self.lazy_disk and name not in self.held_disks:
            self.sync(name)
        self._apply(name)

    def _apply(self, name: str) -> None:
        raft = self.nodes[name].raft
        self.nodes[name].apply(raft.state.commit_index if self.apply_what_is_not_durable else raft.safe_index)

    def put(self, name: str, value: str) -> Proposal:
        """Propose a value, which is appended or rejected immediately."""
        proposal = Proposal(value)
        node: Member = self.nodes[name]
        place = node.raft.propose(encode_batch([value.encode()]))
        if place is None:
            proposal.refused = True
        else:
            node.open.setdefault(place[0], []).append((place[1], proposal))
        self._settle(name)
        return proposal

    def elect(self, name: str) -> None:
        """Make a node the leader, with a round of pre-votes before the votes."""
        self.clock.advance(ELECTION_S)
        self.tick(name)
        self.network.drain()
        self.tick(name)
        self.network.drain()
        assert self.is_leader(name)

    def ask(self, name: str, promised: list[str]) -> Read:
        """Request a read index. The request is sent at the node's next tick."""
        read = Read(promised)
        node: Member = self.nodes[name]
        node.reads.append(read)

        def answer(index: int | None) -> None:
            read.index, read.answered = index, True

        node.raft.reads.ask(answer)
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


def _write_parts(directory: Path, flush: Flush, torn: random.Random) -> None:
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


GuardedMaker = Callable[..., GuardedCluster]
