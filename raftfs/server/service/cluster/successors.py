"""Chooses who leads next, whatever the reason for the transfer.

``choose_successors`` ranks the other voters by their worst handicap. A leader that can stay names the worst handicap
that it accepts, and stays if nobody qualifies. A leader that must hand over leaves the ranking to Raft, which falls
back to any voter that has the log. Neither waits for a status: both use the last poll.
"""

from collections.abc import Mapping, Set
from contextlib import suppress
from enum import IntEnum, auto
from typing import NamedTuple

from raftfs import limits
from raftfs.errors import CorruptData
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.state.commands import Placement


class Handicap(IntEnum):
    """Why a member would be a poor leader, from the mildest reason to the worst."""

    NONE = auto()
    SLOW_DISK = auto()  # it has recently given up the leadership for that reason
    NO_STATUS = auto()  # it may just have restarted; Raft knows whether it responds
    DRAINING = auto()
    WITNESS = auto()
    LAGGING = auto()
    PARTITIONED = auto()  # it cannot connect to a member that the leader reaches
    WRONG_CLOCK = auto()
    FULL_DISK = auto()
    STORAGE_FAULT = auto()
    REJOINING = auto()


class ClusterFacts(NamedTuple):
    """What the leader knows about the other members."""

    leader: str
    voters: Set[str]
    table: Placement
    statuses: Mapping[str, NodeStatus | None]
    commit_index: int  # the leader's, when it requested the statuses
    faulty: Set[str]  # those that last reported a storage fault, even if they no longer respond


def choose_successors(facts: ClusterFacts, worst: Handicap | None) -> dict[str, Handicap]:
    """Return the possible successors, best first; among equals, the most up to date. They have reported a status and no
    handicap beyond ``worst``. None returns all other voters, for a leader that must hand over."""
    ranked = []
    for name in facts.voters - {facts.leader}:
        status = facts.statuses.get(name)
        handicap = _find_worst_handicap(name, facts)
        if worst is None or (status is not None and handicap <= worst):
            applied_index = 0 if status is None else status.applied_index
            ranked.append((handicap, -applied_index, name))
    return {name: handicap for handicap, _, name in sorted(ranked)}


def _find_worst_handicap(name: str, facts: ClusterFacts) -> Handicap:
    status = facts.statuses.get(name)
    applies = {
        Handicap.NO_STATUS: status is None,
        Handicap.DRAINING: name in facts.table.draining,
        Handicap.WITNESS: name == facts.table.witness,
        Handicap.STORAGE_FAULT: name in facts.faulty,
    }
    if status is not None:
        reachable = {facts.leader} | {peer for peer, one in facts.statuses.items() if one is not None}
        applies |= {
            Handicap.SLOW_DISK: status.was_slow_leader,
            Handicap.LAGGING: facts.commit_index - status.applied_index > limits.PROMOTION_LAG_ENTRIES_MAX,
            Handicap.PARTITIONED: not reachable.isdisjoint(status.cannot_connect or ()),
            Handicap.WRONG_CLOCK: abs(status.clock_ahead_ms or 0) > limits.CLOCK_WRONG_MS,
            Handicap.FULL_DISK: status.full,
            Handicap.STORAGE_FAULT: status.storage_fault is not None or name in facts.faulty,
            Handicap.REJOINING: status.rejoining is not None,
        }
    return max((handicap for handicap, has_it in applies.items() if has_it), default=Handicap.NONE)


class Succession:
    """Supplies ``choose_successors`` with facts, and Raft with its result."""

    def __init__(self, context: ServiceContext, cluster: ClusterView) -> None:
        self._consensus = context.consensus
        self._reader = context.reader
        self._cluster = cluster
        self._table = Placement()
        self._statuses: Mapping[str, NodeStatus | None] = {}
        self._commit_index = 0
        cluster.on_peer_statuses = self._record_poll

    def choose(self, worst: Handicap | None) -> dict[str, Handicap]:
        """See ``choose_successors``."""
        with suppress(CorruptData):  # a leader with a corrupt state needs a successor, too
            self._table = self._reader.placement()
        facts = ClusterFacts(
            leader=self._cluster.node_id,
            voters=self._consensus.configuration.voters,
            table=self._table,
            statuses=self._statuses,
            commit_index=self._commit_index,
            faulty={name for name, fault in self._cluster.peer_storage_faults.items() if fault},
        )
        return choose_successors(facts, worst)

    async def hand_over(self, *, timeout_s: float) -> bool:
        """Transfer the leadership to the best voter that can take it. Return False if this node still leads."""
        self._consensus.leadership.set_successor_ranks(self.choose(worst=None))
        return await self._consensus.leadership.transfer_leadership(timeout_s=timeout_s)

    def _record_poll(self, statuses: Mapping[str, NodeStatus | None], commit_index: int) -> None:
        """Raft needs the ranking in advance: it acts by itself when the disk hangs."""
        self._statuses = dict(statuses)
        self._commit_index = commit_index
        self._consensus.leadership.set_successor_ranks(self.choose(worst=None))
