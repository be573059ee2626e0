"""Counts of each slot's complete replicas, from the placement table and the members' status reports. Without a table
there are no slots, so none is under-replicated."""

from collections.abc import Container, Mapping
from typing import Protocol

from raftfs.server.state.commands import Placement


class MemberChunkStatus(Protocol):
    """The fields of a member's ``NodeStatus`` that describe its chunks."""

    @property
    def table_number(self) -> int: ...
    @property
    def complete_index(self) -> int: ...
    @property
    def has_all_chunks(self) -> bool: ...


def has_assigned_chunks(status: MemberChunkStatus | None, table: Placement, index: int) -> bool:
    """Return True if a member responded and has all chunks that ``table`` assigns to it, as of this log index."""
    return status is not None and status.table_number == table.number and status.complete_index >= index


def count_replicas_per_slot(table: Placement, complete: Container[str]) -> list[int]:
    return [sum(member in complete for member in owners) for owners in table.slots]


def count_under_replicated_slots(table: Placement, statuses: Mapping[str, MemberChunkStatus | None]) -> int:
    """Count the slots whose reachable, complete owners are fewer than the replication factor."""
    complete = {
        name
        for name, status in statuses.items()
        if status is not None and has_assigned_chunks(status, table, 1) and status.has_all_chunks
    }
    return sum(count < table.replicas for count in count_replicas_per_slot(table, complete))
