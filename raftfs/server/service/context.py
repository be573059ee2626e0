"""The dependencies of the service layer: protocols for consensus, peer transport and clocks, and ``ServiceContext``.

A node passes in ``raftfs.server.consensus`` and ``SystemClock``; in-process tests use ``in_memory.fakes``.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec

from raftfs.common.disk.space import Space
from raftfs.server.consensus import ClusterClock, Configuration, ConsensusStatus, WriteLatency, wall_ms
from raftfs.server.consensus.transport.link_state import BulkTransferState
from raftfs.server.service.bucket_cache import BucketCache
from raftfs.server.service.read_holds import ReadHolds
from raftfs.server.service.workers import BackgroundTasks, DatabaseReaderThread, WorkerPool
from raftfs.server.state import Reader, StateMachine
lazy from raftfs.config import NodeConfig

_BOOTTIME: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # macOS has none
Buffer = bytes | bytearray | memoryview
PeerRequestHandler = Callable[[str, memoryview], Awaitable[bytes | memoryview]]


class RetainedLogPort(Protocol):
    """What the Raft log retains, as documented in ``consensus.retained_log``."""

    @property
    def durable_log_segments(self) -> list[tuple[Path, int | None]]:
        """The segment files of the durable log; see ``Journal.durable_segment_files``."""

    def log_bytes_after(self, index: int) -> int:
        """Return the approximate size of the log entries after ``index``."""

    def is_compacted(self, index: int) -> bool:
        """Return True if a member whose log ends at ``index`` needs a state snapshot."""

    def schedule_segment_deletion(self, path: Path) -> None:
        """Delete a corrupt log segment as soon as all its entries are in the durable state."""

    @property
    def retained_index(self) -> int | None: ...
    def seal_log_segment_containing(self, index: int) -> int | None:
        """Close the segment that has entry ``index``. Return the first index of the next segment, if there is one."""

    def schedule_log_expiry(self, below: int) -> None:
        """Delete the segments before the one that has entry ``below``, regardless of the configured retention."""

    def retain_log_from(self, index: int | None) -> None: ...
    def request_log_compaction(self, segment_bytes: int) -> None: ...

    @property
    def log_retained_from_index(self) -> int:
        """The lowest log index that may still be on disk."""


class LeadershipPort(Protocol):
    """The contact with the leader and leadership transfers, as documented in ``consensus.leadership``."""

    async def transfer_leadership(self, *, timeout_s: float, to: str | None = None) -> bool: ...
    def set_successor_ranks(self, ranks: Mapping[str, int]) -> None: ...
    def set_storage_fault(self, has_fault: bool) -> None: ...
    def since_leader_contact_s(self) -> float | None: ...


class ConsensusPort(Protocol):
    """The replicated log, as documented in :class:`raftfs.server.consensus.Consensus`. Commands enter the log in the
    order of the calls to ``propose``."""

    async def propose(self, command: bytes, *, timeout_s: float, weight: int = 0, is_urgent: bool = False) -> Any:
        """Replicate a command and return its result on this node. Raises NotLeader, Unavailable or Overloaded (not
        applied), or UnknownOutcome (maybe applied). ``weight``: see ``command_weights``. ``is_urgent``: it overtakes
        the commands that are not in the log yet."""

    def propose_nowait(self, command: bytes, *, timeout_s: float, weight: int = 0) -> asyncio.Future[Any]:
        """Like ``propose``, but return a future. If this call itself raises, nothing was proposed. The result may
        arrive before the entry counts as applied."""

    async def barrier(self, *, timeout_s: float) -> int:
        """Wait until all writes committed before this call are applied here. Raises Unavailable, DeadlineExceeded."""

    async def run_between_entries[T](self, work: Callable[[StateMachine], T]) -> T:
        """Run ``work`` in the apply thread between two log entries, for changes that are local to this node. It blocks
        the log, so it must be short. Its exceptions propagate to the caller."""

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
        """The index of the last entry applied to the local state. It advances before ``propose`` returns."""

    @property
    def clocks(self) -> ClusterClock:
        """The cluster time, and the offsets of the members' clocks from it."""

    @property
    def rejoin_reason(self) -> str | None: ...
    def invalidate_state(self, reason: str) -> None: ...
    def fail(self, error: BaseException) -> None:
        """Stop this node because of an error."""

    @property
    def members_awaited_before_voting(self) -> list[str]: ...
    def staleness_s(self) -> float | None: ...
    def status(self) -> ConsensusStatus: ...
    @property
    def configuration(self) -> Configuration: ...
    async def change_members(self, change: Callable[[Configuration], Configuration], *, timeout_s: float) -> None: ...
    @property
    def log_latency(self) -> WriteLatency: ...
    def set_watched(self, is_watched: bool) -> None: ...
    @property
    def retention(self) -> RetainedLogPort: ...
    @property
    def leadership(self) -> LeadershipPort: ...


class TransportPort(Protocol):
    """Bulk requests between members, as documented in :class:`raftfs.server.consensus.PeerTransport`."""

    def set_handler(self, kind: str, handler: PeerRequestHandler) -> None: ...
    async def request(self, peer: str, kind: str, payload: bytes | Sequence[Buffer], *, timeout_s: float) -> bytes: ...
    async def request_view(self, peer: str, kind: str, payload: bytes, *, timeout_s: float) -> memoryview: ...
    def connected(self, peer: str) -> bool: ...
    def has_lost_data_directory(self, peer: str) -> bool: ...
    def link_state(self, peer: str) -> BulkTransferState: ...
    def describe_missing_bbr(self) -> str | None: ...


class Clock(Protocol):
    """The local clocks, injected so that a simulator can control them. ``monotonic``: seconds, for deadlines and ages.
    ``boottime``: the same, but includes time in suspend. ``wall_ms``: milliseconds since the epoch, for display.
    Timestamps and expiry times in the state use the cluster time instead (``ConsensusPort.clocks``)."""

    def monotonic(self) -> float: ...
    def boottime(self) -> float: ...
    def wall_ms(self) -> int: ...


class SystemClock:
    def monotonic(self) -> float:
        return time.monotonic()

    def boottime(self) -> float:
        return time.clock_gettime(_BOOTTIME)

    def wall_ms(self) -> int:
        return wall_ms()


class ServiceContext(msgspec.Struct, frozen=True, eq=False):
    config: NodeConfig
    consensus: ConsensusPort
    transport: TransportPort
    clock: Clock
    space: Space  # of the data directory: the log, the database and the packs
    chunk_space: Space  # the same object, unless the chunks have their own disk
    reader: Reader  # reads the node's database on the event loop
    housekeeping: DatabaseReaderThread  # reads the database in a thread, for background work
    workers: WorkerPool  # for reads and hashing
    writers: WorkerPool  # for bulk writes, which wait for their turn at the disk
    background: BackgroundTasks
    verify_pages: Callable[[int, int], int]  # see IntegrityChecker.verify_pages
    buckets: BucketCache
    holds: ReadHolds = msgspec.field(default_factory=ReadHolds)

    @property
    def spaces(self) -> tuple[Space, ...]:
        """One for each disk."""
        return (self.space,) if self.chunk_space is self.space else (self.space, self.chunk_space)

    @property
    def has_full_disk(self) -> bool:
        return self.space.full or self.chunk_space.full
