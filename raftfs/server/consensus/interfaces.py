"""Types around ``Consensus``: the state machine that it drives, its replaceable parts, and its status."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Protocol, TypeVar

import msgspec

from raftfs.limits import JOURNAL_SEGMENT_BYTES, JOURNAL_SEGMENTS_KEPT
from raftfs.server.consensus.cluster_time import Clocks, wall_ms
from raftfs.server.consensus.core.proposals import Proposals
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.log.entries import Entry
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.worker_thread import Worker

T = TypeVar("T")


class Applier(Protocol):
    """The state machine. It is called in a thread of its own, with each entry once, in the order of their indexes."""

    @property
    def applied_index(self) -> int:
        """Index of the last entry that it has applied."""

    @property
    def time_ms(self) -> int:
        """Time of the newest command that it has applied."""

    def apply(self, entries: Sequence[Entry]) -> list[list[Any]]:
        """Apply all entries or only the first of them. Return, for each entry that was applied, the results of its
        commands. Raises StorageFull if the disk has no room for the first one; the call is repeated later. After any
        other exception the node stops, as its state could differ from that of the others."""

    @property
    def is_untidy(self) -> bool:
        """True if ``tidy`` has something to do."""

    def tidy(self) -> None:
        """Clear up after entries whose results are on their way. Called in the same thread as ``apply``."""

    def run_local(self, work: Callable[[Any], T]) -> T:
        """Return the result of ``work`` for the state machine itself. Called in the same thread as ``apply``."""

    def checkpoint(self) -> None:
        """Make all applied entries durable in the state, so that they may be cut off the log. Called in the same thread
        as ``apply``."""


class Environment(msgspec.Struct, frozen=True):
    """The clocks, the random numbers and the threads of a member: a monotonic clock in seconds, and the wall clock in
    milliseconds."""

    clock: Callable[[], float] = time.monotonic
    wall_ms: Callable[[], int] = wall_ms
    rng: Random = msgspec.field(default_factory=Random)
    worker: Callable[[str], Worker] = Worker


class LogSizes(msgspec.Struct, frozen=True):
    """The length of the log on disk: it is cut to ``segments_kept`` segments when it has more than one and a half times
    as many."""

    segment_bytes: int = JOURNAL_SEGMENT_BYTES
    segments_kept: int = JOURNAL_SEGMENTS_KEPT


class Components(msgspec.Struct, frozen=True):
    """The classes that a member is made of. The simulator replaces one by a class that breaks a rule, to prove that its
    checks notice this."""

    journal: Callable[..., Journal] = Journal
    raft: Callable[..., Raft] = Raft
    proposals: Callable[..., Proposals] = Proposals
    clocks: Callable[..., Clocks] = Clocks


class PeerStatus(msgspec.Struct, frozen=True):
    """Another member, as this node sees it."""

    connected: bool
    """whether this node can send it Raft messages"""
    match_index: int | None
    """the index up to which its durable log equals the leader's; None if this node does not lead or is not connected"""
    refused: str | None
    """why there is no connection, if that member refuses this node or this node refuses it"""
    clone_host: str | None = None
    """the host of a second process that connects with a copy of the member's data directory, and is rejected"""
    outage: str | None = None
    """why this node lacks a connection to it, whatever the cause; None if it is connected"""


class ConsensusStatus(msgspec.Struct, frozen=True):
    """The state of this node's consensus at one moment."""

    term: int
    leader_id: str | None
    """the last known leader of ``term``, even if it has fallen silent"""
    is_leader: bool
    commit_index: int
    applied_index: int
    """last entry that the state machine has applied; ``applied_index <= commit_index``"""
    quorum: bool
    """whether this node leads, or has heard the leader within the longest election timeout"""
    peers: dict[str, PeerStatus]
    """the other members by id"""
    outdated: str | None = None
    """the problem and its remedy, if the members have changed while this node was away and it cannot find them"""
    rollback_ms: int = 0
    """when this node last found that it runs on an older copy of its data directory, in ms since 1970; 0 if never"""
