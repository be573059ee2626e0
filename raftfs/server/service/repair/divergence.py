"""Detection of members whose states differ: they compare hashes of their states, and a member that differs from a
majority gets the majority's state.

Each member judges only itself. If a majority has another state, the member stops serving reads and writes, and fetches
a copy of the majority's state. Where no majority agrees, all members go on, and none may copy a state, as it may be the
wrong one. docs/design/integrity.md says why that is safe.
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
    """The result of comparing a member's own state with those of the others."""

    # members of a majority that agrees on another state; empty if this member's state may be right
    right: tuple[str, ...] = ()
    doubt: tuple[str, ...] = ()  # members whose state differs from this one's, where no majority says which is right
    entry: int = 0  # index of the first entry at which the states differ; 0 if they do not


def judge(me: str, hashes: Mapping[str, Mapping[int, bytes]], voters: Collection[str]) -> Verdict:
    """Compare the state of member ``me`` with the others'. ``hashes``: for each member that answered, index → state
    hash, this member included."""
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
    """Compares this member's state with the others' once a round. ``renew``: replaces the state of this node by another
    member's, for the given reason; it runs until the node restarts on the copy."""

    def __init__(
        self, context: Context, cluster: Cluster, renew: Callable[[CorruptData], Coroutine[Any, Any, None]]
    ) -> None:
        self._me, self._consensus, self._cluster = context.config.id, context.consensus, cluster
        self._background, self._renew = context.background, renew
        self.doubt: tuple[str, ...] = ()
        """Members whose state differs from this one's, where no majority says which is right."""

    async def round(self) -> None:
        """Compare the states once. If a majority has another state, withdraw from the service and fetch that."""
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
        """Check the state before another member gets a copy of it. Raises Unavailable if it may be wrong."""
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
