"""How many members have all chunks of a slot, by the table that says which members hold which chunks and by what they
say of themselves. Without a table there are no slots, and none is short of copies."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import TYPE_CHECKING

from raftfs.server.state import Placement

if TYPE_CHECKING:
    from raftfs.server.service.cluster.status import NodeStatus


def has_own_chunks(answer: NodeStatus | None, table: Placement, index: int) -> bool:
    """Return True if a member has every chunk that it should have by this table and that was referenced at this index
    of the log. ``answer``: its status; None if it does not answer."""
    return answer is not None and answer.placement == table.number and answer.complete_index >= index


def count_copies(table: Placement, whole: Container[str]) -> list[int]:
    """Return for each slot how many of its holders are in ``whole``."""
    return [sum(member in whole for member in holders) for holders in table.slots]


def count_short(table: Placement, answers: Mapping[str, NodeStatus | None]) -> int:
    """Return how many slots have fewer than ``copies`` holders that answer and lack nothing."""
    whole = {
        name
        for name, answer in answers.items()
        if answer is not None and has_own_chunks(answer, table, 1) and answer.complete
    }
    return sum(count < table.copies for count in count_copies(table, whole))
