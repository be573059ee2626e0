"""Detection of diverged state databases by comparing state hashes between members.

Each member checks only itself. If a majority has a different state, the member stops serving reads and writes, and
fetches a state snapshot from the majority. If no majority agrees, all members continue, but none may provide a state
snapshot, because its state may be the wrong one. docs/design/integrity.md explains why this is safe.
"""

import logging
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Mapping
from typing import Any, NamedTuple

from raftfs.errors import CorruptData, Unavailable
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext

log = logging.getLogger(__name__)


class StateComparison(NamedTuple):
    # The members of a majority that agrees on a different state; empty if this member's state may be correct.
    opposing_majority: tuple[str, ...] = ()
    disputed_with: tuple[str, ...] = ()  # members with a different state, where no majority decides
    first_index: int = 0  # log index of the first known difference; 0 if there is none


def compare_state_hashes(
    me: str, hashes: Mapping[str, Mapping[int, bytes]], voters: Collection[str]
) -> StateComparison:
    """Compare the state of ``me`` with the others. ``hashes``: responding member (or ``me``) → log index → hash."""
    wrong, differing = set[str](), dict[str, int]()
    for index, mine in sorted(hashes[me].items()):
        at_index = {name: known[index] for name, known in hashes.items() if index in known}
        if set(at_index.values()) == {mine}:
            continue
        counts = Counter(found for name, found in at_index.items() if name in voters)
        majority = next((found for found, count in counts.items() if count > len(voters) // 2), None)
        if majority is not None and majority != mine:
            return StateComparison(
                opposing_majority=tuple(sorted(name for name in at_index if at_index[name] == majority)),
                first_index=index,
            )
        for name in at_index:
            if at_index[name] != mine:
                differing.setdefault(name, index)
                if majority is not None:
                    wrong.add(name)
    left = {name: index for name, index in differing.items() if name not in wrong}
    return StateComparison(disputed_with=tuple(sorted(left)), first_index=min(left.values(), default=0))


class DivergenceMonitor:
    """Periodically compares this member's state with the others. ``renew`` replaces the local state with another
    member's, given the reason, and runs until the node restarts from the state snapshot."""

    def __init__(
        self, context: ServiceContext, cluster: ClusterView, renew: Callable[[CorruptData], Coroutine[Any, Any, None]]
    ) -> None:
        self._me, self._consensus, self._cluster = context.config.id, context.consensus, cluster
        self._background, self._replace_state = context.background, renew
        self.disputed_with: tuple[str, ...] = ()
        """Members whose state differs from the local one, with no majority to decide which is correct."""

    async def run_round(self) -> None:
        """Compare the states once. If a majority has a different state, stop serving and fetch that state."""
        if self._consensus.rejoin_reason is not None:
            return
        statuses = await self._cluster.query_statuses()
        hashes = {name: dict(status.hashes) for name, status in statuses.items() if status is not None}
        verdict = compare_state_hashes(self._me, hashes, self._consensus.configuration.voters)
        if verdict.opposing_majority and self._consensus.rejoin_reason is None:
            others = ", ".join(verdict.opposing_majority)
            error = CorruptData(
                f"this member's state database differs from that of {others} at log entry {verdict.first_index}"
            )
            # At once, because the replacement can take long: this stops reads, proposals and garbage collection.
            self._consensus.invalidate_state(error.detail)
            self._background.spawn(self._replace_state(error), "another state")
        if verdict.disputed_with and verdict.disputed_with != self.disputed_with:
            log.critical(
                "this member's state database differs from that of %s at log entry %d, and there is no majority to "
                "decide which is correct: start the members that are down",
                ", ".join(verdict.disputed_with),
                verdict.first_index,
            )
        self.disputed_with = verdict.disputed_with

    async def require_state_not_diverged(self) -> None:
        """Raise Unavailable if the local state may be wrong. Call this before providing a state snapshot."""
        await self.run_round()
        if self._consensus.rejoin_reason is not None:
            raise Unavailable(
                f"this member cannot provide a state snapshot: {self._consensus.rejoin_reason}", retry_after_s=1.0
            )
        if self.disputed_with:
            raise Unavailable(
                f"this member's state database differs from that of {', '.join(self.disputed_with)}, and there is no "
                "majority to decide which is correct",
                retry_after_s=1.0,
            )
