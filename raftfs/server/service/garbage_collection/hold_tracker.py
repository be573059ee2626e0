"""Decides which recorded read holds are still needed, from where the leader has last seen their readers.

A hold belongs to the tokens that took it in time. Others can read its data meanwhile, but cannot prolong it.

Must never happen: a hold ends before its owner has had HOLD_GRACE_S to renew it after the loss of its node or an
election. The tracker exists only in the leader's memory, so a new leader assumes that anybody may be an owner.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.commands import ReadHold


class NodeProcess(NamedTuple):
    """A member between two restarts, which is how long its holds exist."""

    member: str
    started_s: float


class Sighting(NamedTuple):
    """A hold that a member reports."""

    hold: ReadHold
    token: str
    process: NodeProcess


@dataclass(slots=True)
class _Tracked:
    owners: set[str] = field(default_factory=set)
    processes: Set[NodeProcess] = frozenset()  # that reported an owner in the last round
    grace_until_s: float = -math.inf
    is_inherited: bool = False  # its owners may not have been seen yet

    def belongs_to(self, token: str) -> bool:
        return self.is_inherited or token in self.owners


class HoldTracker:
    """A round consists of ``start_round``, any calls of ``is_owner``, and ``finish_round``."""

    def __init__(self) -> None:
        self._term = 0
        self._holds: dict[ReadHold, _Tracked] = {}

    def start_round(self, term: int, recorded: Set[ReadHold], now_s: float) -> None:
        known = self._holds if term == self._term else {}
        self._term = term
        self._holds = {}
        for hold in recorded:
            if hold in known:
                self._holds[hold] = known[hold]
            else:
                self._holds[hold] = _Tracked(grace_until_s=now_s + limits.HOLD_GRACE_S, is_inherited=True)

    def is_owner(self, sighting: Sighting) -> bool:
        """Return True if the token already holds that path at that revision, or a directory above it."""
        hold, token, _ = sighting
        if self._owns(token, hold):
            return True
        return any(self._owns(token, ReadHold(path, hold.revision)) for path in paths.ancestors(hold.path))

    def _owns(self, token: str, hold: ReadHold) -> bool:
        return hold in self._holds and self._holds[hold].belongs_to(token)

    def finish_round(self, accepted: Iterable[Sighting], responding: Set[NodeProcess], now_s: float) -> set[ReadHold]:
        """Return the holds that are needed. ``now_s`` must not be later than the members' reports."""
        processes = defaultdict[ReadHold, set[NodeProcess]](set)
        for hold, token, process in accepted:
            processes[hold].add(process)
            self._holds.setdefault(hold, _Tracked()).owners.add(token)
        needed = set(processes)
        for hold, tracked in self._holds.items():
            if not tracked.processes <= responding:
                tracked.grace_until_s = now_s + limits.HOLD_GRACE_S
            tracked.processes = processes[hold]
            if now_s < tracked.grace_until_s:
                needed.add(hold)
            else:
                tracked.is_inherited = False
        return needed
