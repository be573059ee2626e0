"""Interfaces that the use cases need (consensus, connections to the peers, clocks), and what the parts of one node
share.

A node passes in ``raftfs.server.consensus`` and ``SystemClock``; ``raftfs.fault_injection.in_memory.fakes`` has
in-memory implementations.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

import msgspec

from raftfs.disk.space import Space
from raftfs.server.consensus import Clocks, Configuration, ConsensusStatus, wall_ms
from raftfs.server.consensus.transport.link_state import LinkState
from raftfs.server.service.revision_holds import RevisionHolds
from raftfs.server.service.workers import Background, ReaderThread, Workers
from raftfs.server.state import Reader, StateMachine

if TYPE_CHECKING:
    from raftfs.settings import NodeSettings

_BOOTTIME: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # macOS has none
T = TypeVar("T")
Buffer = bytes | bytearray | memoryview
Handler = Callable[[str, memoryview], Awaitable[bytes]]


class ConsensusPort(Protocol):
    """The replicated log; :class:`raftfs.server.consensus.Consensus` explains the methods. Commands enter the log in
    the order in which ``propose`` is called."""

    async def propose(self, command: bytes, *, timeout_s: float) -> Any:
        """Return the result of the command on this node. Raises NotLeader, Unavailable, Overloaded (not applied) or
        UnknownOutcome (perhaps applied)."""

    def begin(self, command: bytes, *, timeout_s: float) -> asyncio.Future[Any]:
        """Do the same as ``propose``, for a caller without a task: return a future for the result. It raises some of
        the errors itself; then nothing was proposed."""

    async def barrier(self, *, timeout_s: float) -> int:
        """Return when the local state is as new as the cluster was at the call. Raises Unavailable,
        DeadlineExceeded."""

    async def between_entries(self, work: Callable[[StateMachine], T]) -> T:
        """Call ``work`` in the thread that applies entries, between two of them, for changes that concern only this
        node. Entries wait meanwhile, so it has to be short. Its exceptions are the caller's."""

    @property
    def leader_id(self) -> str | None: ...
    @property
    def is_leader(self) -> bool: ...
    @property
    def term(self) -> int: ...
    @property
    def commit_index(self) -> int: ...
    @property
    def applied_index(self) -> int:
        """Index of the last entry that the local state has. Entries are answered after it has changed."""

    @property
    def clocks(self) -> Clocks:
        """The cluster's time, and how the members' clocks differ from it."""

    @property
    def rejoining(self) -> str | None: ...
    @property
    def log_files(self) -> list[tuple[Path, int | None]]:
        """The files of the durable log; see Journal.durable_files."""

    def discard_log(self, path: Path) -> None:
        """Delete a damaged file of the log as soon as the durable state holds all of its entries."""

    @property
    def log_start(self) -> int:
        """The disk has no entry of the log before this index."""

    def end_segment(self, index: int) -> int | None:
        """See Journal.end_segment_of."""

    def expire_log(self, below: int) -> None:
        """See Journal.expire."""

    def withdraw(self, reason: str) -> None: ...
    def fail(self, error: BaseException) -> None:
        """Stop this node because of an error."""

    @property
    def awaited(self) -> list[str]: ...
    def last_contact_s(self) -> float | None: ...
    def age_s(self) -> float | None: ...
    def status(self) -> ConsensusStatus: ...
    @property
    def configuration(self) -> Configuration: ...
    async def change_members(self, change: Callable[[Configuration], Configuration], *, timeout_s: float) -> None: ...
    async def transfer(self, *, timeout_s: float, to: str | None = None) -> bool: ...
    def retain_log(self, index: int | None) -> None: ...
    @property
    def retained_index(self) -> int | None: ...
    def shorten_log(self, segment_bytes: int) -> None: ...


class TransportPort(Protocol):
    """Bulk requests between members, as :class:`raftfs.server.consensus.PeerTransport` explains them."""

    def handle(self, kind: str, handler: Handler) -> None: ...
    async def request(self, peer: str, kind: str, payload: bytes | Sequence[Buffer], *, timeout_s: float) -> bytes: ...
    def connected(self, peer: str) -> bool: ...
    def link(self, peer: str) -> LinkState: ...


class Clock(Protocol):
    """Time, passed in so that a simulator can control it. ``monotonic``: seconds, for deadlines and ages. ``boottime``:
    the same, but it goes on while the machine sleeps. ``wall_ms``: milliseconds since the epoch, for people. Dates and
    expiries in the state go by the cluster's time instead (``ConsensusPort.clocks``)."""

    def monotonic(self) -> float: ...
    def boottime(self) -> float: ...
    def wall_ms(self) -> int: ...


class SystemClock:
    """The clocks of this machine."""

    def monotonic(self) -> float:
        return time.monotonic()

    def boottime(self) -> float:
        return time.clock_gettime(_BOOTTIME)

    def wall_ms(self) -> int:
        return wall_ms()


class Context(msgspec.Struct, frozen=True, eq=False):
    """The parts of a node that its use cases share."""

    config: NodeSettings
    consensus: ConsensusPort
    transport: TransportPort
    clock: Clock
    space: Space
    reader: Reader  # reads the node's database on the loop
    housekeeping: ReaderThread  # reads it in a thread, for background work
    workers: Workers
    background: Background
    verify_pages: Callable[[int, int], int]  # as StateMachine.verify_pages
    holds: RevisionHolds = msgspec.field(default_factory=RevisionHolds)
