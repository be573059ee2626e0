"""The interfaces of ``Consensus``: the state machine that it drives, its replaceable components, and its status."""

import threading
import time
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Protocol

import msgspec

from raftfs.limits import JOURNAL_SEGMENT_BYTES, JOURNAL_SEGMENTS_KEPT
from raftfs.server.consensus.cluster_time import ClusterClock, wall_ms
from raftfs.server.consensus.core.proposals import ProposalQueue
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.log.entries import CommittedEntry
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.worker_thread import WorkerThread


class StateMachineApplier(Protocol):
    """The state machine. It gets the entries in index order, in a dedicated thread unless a method says otherwise."""

    @property
    def pending_commit(self) -> threading.Event | None:
        """While deferred entries await their commit: an event that is set once it has ended. Thread-safe."""

    @property
    def applied_index(self) -> int:
        """Index of the last applied entry."""

    @property
    def time_ms(self) -> int:
        """Timestamp of the newest applied command."""

    def apply(self, entries: Sequence[CommittedEntry]) -> list[list[Any]]:
        """Apply all entries or a prefix of them, and return the command results of each applied entry. Raises
        StorageFull if there is no space for the first entry; the call is retried later. Raises Unavailable if the state
        is corrupt and will be repaired; nothing more is applied until the next start. Any other exception stops the
        node, because its state could have diverged from the other members'.

        Deferred entries are passed again here. They have no results, unless their commit has failed."""

    def try_apply_deferred(self, index: int, term: int, commands: Sequence[bytes]) -> list[Any] | None:
        """Apply the next entry without writing to the disk, and return its results; None if that is not possible.
        Called on the event loop, while the thread is idle. Raises only NotCached, after which the thread must call
        ``commit_deferred``. The next ``apply`` reports any error."""

    def commit_deferred(self) -> None:
        """Commit the deferred entries, or roll them all back. The next ``apply`` reports any error."""

    @property
    def needs_maintenance(self) -> bool:
        """Whether ``run_maintenance`` has work to do."""

    def run_maintenance(self) -> None:
        """Do the maintenance that ``apply`` deferred until its results were delivered. Called in the apply thread."""

    def run_on_state_machine[T](self, work: Callable[[Any], T]) -> T:
        """Call ``work`` with the state machine and return its result. Called in the apply thread."""

    def checkpoint(self) -> None:
        """Make all applied entries durable, so that the log can be compacted. Called in the apply thread."""


class MemberEnvironment(msgspec.Struct, frozen=True):
    """A member's clocks (monotonic seconds, wall milliseconds), random number generator and worker threads."""

    clock: Callable[[], float] = time.monotonic
    wall_ms: Callable[[], int] = wall_ms
    rng: Random = msgspec.field(default_factory=Random)
    worker: Callable[[str], WorkerThread] = WorkerThread


class LogSizeLimits(msgspec.Struct, frozen=True):
    """Size limits of the Raft log. Above 1.5 times ``segments_kept`` segments, it is compacted to ``segments_kept``."""

    segment_bytes: int = JOURNAL_SEGMENT_BYTES
    segments_kept: int = JOURNAL_SEGMENTS_KEPT


class MemberComponents(msgspec.Struct, frozen=True):
    """The classes that make up a member. The simulator substitutes faulty ones to prove that its checks catch them."""

    journal: Callable[..., Journal] = Journal
    raft: Callable[..., Raft] = Raft
    proposals: Callable[..., ProposalQueue] = ProposalQueue
    clocks: Callable[..., ClusterClock] = ClusterClock


class PeerStatus(msgspec.Struct, frozen=True):
    """Another member, as this node sees it."""

    connected: bool
    """whether this node can send Raft messages to the peer"""
    match_index: int | None
    """the index up to which its durable log matches the leader's; None unless this node leads and is connected to it"""
    rejection: str | None
    """the reason, if either side rejects the connection"""
    clone_host: str | None = None
    """the host of a rejected second process that uses a copy of the member's data directory"""
    outage: str | None = None
    """why this node has no connection to the peer, whatever the cause; None if it is connected"""


class ConsensusStatus(msgspec.Struct, frozen=True):
    """This node's view of the Raft group at one moment."""

    term: int
    """the newest term that is durable on this node, so that no crash can lower it"""
    leader_id: str | None
    """the last known leader, even if it has become silent"""
    is_leader: bool
    commit_index: int
    applied_index: int
    """last entry that the state machine has applied; ``applied_index <= commit_index``"""
    quorum: bool
    """whether this node leads, or has heard from the leader within the maximum election timeout"""
    peers: dict[str, PeerStatus]
    """the other members by id"""
    outdated: str | None = None
    """the problem and its remedy, if this node cannot find the members because they changed while it was offline"""
    rollback_ms: int = 0
    """when this node last detected that it runs on an older copy of its data directory, in Unix ms; 0 if never"""
    is_removed: bool = False
    """whether another member reports that this one was removed or replaced"""
    is_out_of_space: bool = False
    """whether the log or the state machine is waiting for free disk space"""
