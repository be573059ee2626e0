"""When the witness has to stand in for a data node, and how long it can. No I/O, no clock.

The witness is a voter that owns no slot. It stores chunks only as a substitute; see docs/design/storage.md.
"""

from collections.abc import Mapping, Set
from typing import Protocol

from raftfs import limits, models
from raftfs.server.consensus import Configuration
from raftfs.server.state.commands import Placement


class MemberDiskStatus(Protocol):
    """The fields of a member's ``NodeStatus`` that describe its disk."""

    @property
    def full(self) -> bool: ...
    @property
    def storage_fault(self) -> str | None: ...
    @property
    def free_bytes(self) -> int | None: ...
    @property
    def headroom_bytes(self) -> int: ...
    @property
    def reserve_bytes(self) -> int | None: ...
    @property
    def write_bytes_per_s(self) -> int | None: ...


def active_witness(table: Placement, members: Configuration) -> str | None:
    """Return the witness, unless it is draining or has been removed."""
    return table.witness if table.witness in members.ids and table.witness not in table.draining else None


def free_bytes_for_chunks(witness: MemberDiskStatus) -> int:
    """Return how many more bytes of chunks the witness accepts; 0 if a whole chunk does not fit."""
    free_bytes = (witness.free_bytes or 0) - (witness.reserve_bytes or 0) - witness.headroom_bytes
    return 0 if witness.full or free_bytes < limits.CHUNK_BYTES else free_bytes


def data_nodes(table: Placement, members: Configuration) -> frozenset[str]:
    """Return the members, other than the witness, that accept new chunks. A learner does if it owns slots."""
    owners = members.ids & set[str]().union(*table.slots)
    return (members.voters | owners).difference([table.witness], table.draining)


def stands_in_for(table: Placement, members: Configuration, unavailable: Set[str]) -> list[str]:
    """Return the ``unavailable`` data nodes if the others form a write quorum only together with the witness."""
    nodes = data_nodes(table, members)
    return sorted(nodes & unavailable) if len(nodes - unavailable) + 1 == table.write_quorum else []


def report_witness(
    table: Placement, members: Configuration, statuses: Mapping[str, MemberDiskStatus | None]
) -> models.WitnessReport | None:
    if table.witness not in members.ids:
        return None
    status = statuses.get(table.witness)
    if status is None or table.witness in table.draining:
        return models.WitnessReport(id=table.witness)
    free_bytes, rate = free_bytes_for_chunks(status), status.write_bytes_per_s
    unavailable = {name for name, one in statuses.items() if one is None or one.full or one.storage_fault}
    nodes = data_nodes(table, members)
    if nodes & unavailable and len(nodes - unavailable) + 1 < table.write_quorum:
        return models.WitnessReport(
            id=table.witness,
            free_bytes=free_bytes,
            write_bytes_per_s=rate,
            outage_s=0,
            cannot_stand_in_for=sorted(nodes & unavailable),
        )
    return models.WitnessReport(
        id=table.witness,
        free_bytes=free_bytes,
        write_bytes_per_s=rate,
        outage_s=free_bytes // rate if rate else None if free_bytes else 0,
        stands_in_for=stands_in_for(table, members, unavailable),
    )
