"""Checks Raft's safety properties after each step of a test. The checks work with any implementation of Raft.

The properties are named as in figure 3 of the Raft paper: election safety, log matching, leader completeness and state
machine safety. The guarantee to clients is checked too: every node applies an acknowledged command exactly once, and
after all commands that were acknowledged before it was proposed.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

LogEntry = tuple[int, int, bytes]
"""(index, term, payload)"""


class Violation(Exception):
    """A guarantee was violated. ``rule`` is the name of the guarantee."""

    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


@dataclass
class Acknowledged:
    """An acknowledged command, with the numbers of the test steps in which it was proposed and acknowledged."""

    command: bytes
    proposed_at: int
    acknowledged_at: int


@dataclass
class Checker:
    """Observes all nodes of a cluster, and raises ``Violation`` as soon as a guarantee is violated."""

    leaders_by_term: dict[int, str] = field(default_factory=dict)
    terms: dict[str, int] = field(default_factory=dict)
    entries: dict[tuple[int, int], tuple[bytes, int]] = field(default_factory=dict)
    """Maps (index, term) to the entry's payload and the term of the previous entry. If these match on all nodes, then
    by induction the logs match up to that index."""
    applied_entries: dict[int, tuple[int, bytes, int]] = field(default_factory=dict)
    """Maps an index to the entry's term and payload, and the lowest term in which any node applied the entry."""
    applied_indexes: dict[str, int] = field(default_factory=dict)

    def observe(self, name: str, *, term: int, leads: bool, log: Sequence[LogEntry]) -> None:
        """Check a node's current term, role and log. ``log`` may omit a prefix that was observed before."""
        if term < self.terms.get(name, 0):
            raise Violation("terms never go back", f"{name} was in term {self.terms[name]}, and is in {term} now")
        self.terms[name] = term
        self._check_log(name, log)
        if leads:
            known = self.leaders_by_term.setdefault(term, name)
            if known != name:
                raise Violation("election safety", f"{known} and {name} lead term {term}")
            self._check_leader_completeness(name, term, log)

    def _check_log(self, name: str, log: Sequence[LogEntry]) -> None:
        previous_term, expected = -1, log[0][0] if log else 0
        for index, term, data in log:
            if index != expected or term < previous_term:
                raise Violation("log matching", f"{name} holds index {index} of term {term} at {expected}")
            known = self.entries.setdefault((index, term), (data, previous_term))
            if known[0] != data or (previous_term >= 0 and known[1] not in (-1, previous_term)):
                raise Violation("log matching", f"two different logs end with index {index} of term {term}")
            previous_term, expected = term, expected + 1

    def _check_leader_completeness(self, name: str, leader_term: int, log: Sequence[LogEntry]) -> None:
        first = log[0][0] if log else 1
        for index, (term, data, applied_in_term) in self.applied_entries.items():
            if applied_in_term >= leader_term or index < first:
                continue
            if index - first >= len(log) or log[index - first][1:] != (term, data):
                raise Violation("leader completeness", f"{name} leads term {leader_term} without the entry {index}")

    def apply(self, name: str, *, node_term: int, index: int, term: int, data: bytes) -> None:
        """Check state machine safety for a log entry that the node ``name`` applied while it was in ``node_term``."""
        position = self.applied_indexes.get(name, 0)
        if index != position + 1:
            raise Violation("state machine safety", f"{name} applied {index} after {position}")
        self.applied_indexes[name] = index
        known = self.applied_entries.setdefault(index, (term, data, node_term))
        if known[:2] != (term, data):
            raise Violation("state machine safety", f"{name} applied another entry {index} than a node before it")
        if node_term < known[2]:
            self.applied_entries[index] = (term, data, node_term)

    def record_restart(self, name: str, applied_index: int) -> None:
        """Record that a node restarted with a state that includes all entries up to ``applied_index``."""
        self.applied_indexes[name] = applied_index

    def check_final_states(self, states: Mapping[str, Sequence[bytes]], acknowledged: Iterable[Acknowledged]) -> None:
        """Run the final checks, once all nodes are idle. ``states`` lists each node's applied commands in order."""
        for name, commands in states.items():
            positions: dict[bytes, int] = {}
            for at, command in enumerate(commands):
                if positions.setdefault(command, at) != at:
                    raise Violation("exactly once", f"{name} applied {command!r} twice")
            self._check_acks(name, positions, acknowledged)
        if len({tuple(commands) for commands in states.values()}) > 1:
            raise Violation("state machine safety", "the nodes came to rest in different states")

    def _check_acks(self, name: str, positions: Mapping[bytes, int], acknowledged: Iterable[Acknowledged]) -> None:
        acks = list(acknowledged)
        for ack in acks:
            if ack.command not in positions:
                raise Violation("durability", f"{name} does not have {ack.command!r}, which was acknowledged")
        by_ack_time = sorted(acks, key=lambda promise: promise.acknowledged_at)
        furthest, done = -1, 0
        for ack in sorted(acks, key=lambda promise: promise.proposed_at):
            while done < len(by_ack_time) and by_ack_time[done].acknowledged_at < ack.proposed_at:
                furthest = max(furthest, positions[by_ack_time[done].command])
                done += 1
            if positions[ack.command] < furthest:
                raise Violation("real-time order", f"{ack.command!r} was applied before its time")
