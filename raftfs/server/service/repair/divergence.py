"""Detection of diverged state databases by comparing state hashes between members.

Each member checks only itself. If a majority has a different state, the member stops serving reads and writes, and
fetches a state snapshot from the majority. If no majority agrees, all members continue, but none may provide a state
snapshot, because its state may be the wrong one. docs/design/integrity.md explains why this is safe.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Mapping
from typing import Any, NamedTuple

from raftfs.errors import CorruptData, Unavailable
from raftfs.server.service.cluster.status import Cluster
from raftfs.server.service.context import Context

log = logging.getLogger(__name__)


class Verdict(NamedTuple):
    """The result of comparing a member's state hashes with those of the other members."""

    # The members of a majority that agrees on a different state; empty if this member's state may be correct.
    right: tuple[str, ...] = ()
    doubt: tuple[str, ...] = ()  # members with a different state, where no majority decides
    entry: int = 0  # log index of the first known difference; 0 if there is none


def judge(me: str, hashes: Mapping[str, Mapping[int, bytes]], voters: Collection[str]) -> Verdict:
    """Compare the state of ``me`` with the others. ``hashes``: responding member (or ``me``) → log index → hash."""
    wrong, doubt = set[str](), dict[str, int]()
    for index, mine in sorted(hashes[me].items()):
        there = {name: known[index] for name, known in hashes.items() if index in known}
        if set(there.values()) == {mine}:
            continue
        counts = Counter(found for name, found in there.items() if name in voters)
        right = next((found for found, count in counts.items() if count > len(voters) // 2), None)
        if right is not None and right != mine:
            return Verdict(right=tuple(sorted(name for name in there if there[name] == right)), entry=index)
        for name in there:
            if there[name] != mine:
                doubt.setdefault(name, index)
                if right is not None:
                    wrong.add(name)
    left = {name: index for name, index in doubt.items() if name not in wrong}
    return Verdict(doubt=tuple(sorted(left)), entry=min(left.values(), default=0))


class DivergenceMonitor:
    """Periodically compares this member's state with the others. ``renew`` replaces the local state with another
    member's, given the reason, and runs until the node restarts from the state snapshot."""

    def __init__(
        self, context: Context, cluster: Cluster, renew: Callable[[CorruptData], Coroutine[Any, Any, None]]
    ) -> None:
        self._me, self._consensus, self._cluster = context.config.id, context.consensus, cluster
        self._background, self._renew = context.background, renew
        self.doubt: tuple[str, ...] = ()
        """Members whose state differs from the local one, with no majority to decide which is correct."""

    async def round(self) -> None:
        """Compare the states once. If a majority has a different state, stop serving and fetch that state."""
        if self._consensus.rejoining is not None:
            return
        answers = await self._cluster.ask_all()
        hashes = {name: dict(answer.hashes) for name, answer in answers.items() if answer is not None}
        verdict = judge(self._me, hashes, self._consensus.configuration.voters)
        if verdict.right and self._consensus.rejoining is None:
            others = ", ".join(verdict.right)
            error = CorruptData(
                f"this member's state database differs from that of {others} at log entry {verdict.entry}"
            )
            self._consensus.withdraw(error.detail)
            self._background.spawn(self._renew(error), "another state")
        if verdict.doubt and verdict.doubt != self.doubt:
            log.critical(
                "this member's state database differs from that of %s at log entry %d, and there is no majority to "
                "decide which is correct: start the members that are down",
                ", ".join(verdict.doubt),
                verdict.entry,
            )
        self.doubt = verdict.doubt

    async def require_agreement(self) -> None:
        """Raise Unavailable if the local state may be wrong. Call this before providing a state snapshot."""
        await self.round()
        if self._consensus.rejoining is not None:
            raise Unavailable(
                f"this member cannot provide a state snapshot: {self._consensus.rejoining}", retry_after_s=1.0
            )
        if self.doubt:
            raise Unavailable(
                f"this member's state database differs from that of {', '.join(self.doubt)}, and there is no majority "
                "to decide which is correct",
                retry_after_s=1.0,
            )
