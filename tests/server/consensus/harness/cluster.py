"""The base class that lets clusters of unmodified PySyncObj and of raftfs run the same schedules.

A node acts only when the test delivers a message to it, ticks it, or proposes through it.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Any

from tests.fault_injection.checkers.invariants import LogEntry
from tests.fault_injection.in_memory.virtual_time import VirtualClock, VirtualNetwork

ELECTION_WAIT_S = 2.0  # exceeds the election timeouts of PySyncObj (1.4 s) and raftfs (0.8 s)


class VirtualCluster(ABC):
    def __init__(self, names: Iterable[str], clock: VirtualClock) -> None:
        self.clock = clock
        self.names = sorted(names)
        self.network: VirtualNetwork[Any] = VirtualNetwork(self.names, self._deliver, self._on_connection_change)
        self.nodes: dict[str, Any] = {}

    @abstractmethod
    def _deliver(self, source: str, target: str, message: Any) -> None: ...

    @abstractmethod
    def _on_connection_change(self, name: str, peer: str, up: bool) -> None: ...

    @abstractmethod
    def start(self, name: str) -> None:
        """Start a node from the contents of its disk, without connections."""

    @abstractmethod
    def crash(self, name: str, *, power: bool = False) -> None:
        """Kill a node. With ``power``, its disk also loses whatever is not known to be durable."""

    @abstractmethod
    def tick(self, *names: str) -> None: ...

    @abstractmethod
    def put(self, name: str, value: Any) -> Any:
        """Propose through a node. The result has ``value`` and ``acknowledged``."""

    @abstractmethod
    def is_leader(self, name: str) -> bool: ...

    @abstractmethod
    def term(self, name: str) -> int: ...

    @abstractmethod
    def values(self, name: str) -> list[Any]:
        """Return the values that the node has applied, in order."""

    @abstractmethod
    def log(self, name: str, first: int = 1) -> Sequence[LogEntry]:
        """Return the node's log entries from index ``first`` on."""

    @abstractmethod
    def applied_index(self, name: str) -> int: ...

    @abstractmethod
    def disk_step(self, name: str) -> None:
        """Let a node's disk make progress on its pending writes."""

    def start_all(self) -> None:
        for name in self.names:
            self.start(name)
        self.network.connect_all()

    def restart(self, name: str) -> None:
        """Start a node and connect it to all running nodes."""
        self.start(name)
        for other in self.nodes:
            if other != name:
                self.network.connect(name, other)

    def close(self) -> None:
        for name in list(self.nodes):
            self.crash(name)

    def run(self, seconds: float, step_s: float = 0.05) -> None:
        """Advance time for all nodes, with no network latency."""
        for _ in range(round(seconds / step_s)):
            self.clock.advance(step_s)
            self.tick(*self.nodes)
            self.network.drain()

    def run_only(self, name: str, seconds: float, step_s: float = 0.2) -> None:
        """Tick only one node and deliver all unblocked messages. The other nodes only respond."""
        for _ in range(round(seconds / step_s)):
            self.clock.advance(step_s)
            self.tick(name)
            self.network.drain()

    def elect(self, name: str) -> None:
        """Make a node the leader by ticking it first after an election timeout."""
        self.clock.advance(ELECTION_WAIT_S)
        self.tick(name)
        self.network.drain()
        assert self.is_leader(name)
