"""Counts of each slot's complete replicas, from the placement table and the members' status reports. Without a table
there are no slots, so none is under-replicated."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import TYPE_CHECKING

from raftfs.server.state import Placement

if TYPE_CHECKING:
    from raftfs.server.service.cluster.status import NodeStatus


def has_own_chunks(answer: NodeStatus | None, table: Placement, index: int) -> bool:
    """Return True if a member responded and has all chunks that ``table`` assigns to it, as of this log index."""
    return answer is not None and answer.placement == table.number and answer.complete_index >= index


def count_copies(table: Placement, whole: Container[str]) -> list[int]:
    return [sum(member in whole for member in holders) for holders in table.slots]


def count_short(table: Placement, answers: Mapping[str, NodeStatus | None]) -> int:
    """Count the slots whose reachable, complete owners are fewer than the replication factor."""
    whole = {
        name
        for name, answer in answers.items()
        if answer is not None and has_own_chunks(answer, table, 1) and answer.complete
    }
    return sum(count < table.copies for count in count_copies(table, whole))
