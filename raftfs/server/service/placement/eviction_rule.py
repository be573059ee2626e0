"""The safety rule for evicting a replica that the placement table does not assign to its member. No I/O.

A member that does not own a chunk's slot evicts its replica only after the chunk has been *put* to every owner:

1. It requests confirmations from the owners in its latest table. An owner confirms if ``may_confirm_replicas`` allows
   it, after treating the request as a put of an existing chunk (``ChunkStore.confirm``): it reads and verifies the
   chunk, restarts its grace period and makes its name durable.
2. With the chunk's directory locked, it evicts the replica if all ``CONDITIONS`` hold and (as the chunk store checks)
   the chunk is not pinned and was not put locally since the request. Confirming a replica counts as a put.

Confirmations are kept only in memory, and are lost when the process exits.

**Why enough replicas remain.** Confirming a replica aborts any eviction of it that is in progress. So if an owner later
evicts that replica, its request started after the request that it confirmed. Among all evicted replicas, take the one
whose request started last: every member that confirmed it still has its replica. The argument does not depend on the
order of tables, so it holds even if a crash reverts a member's state to an older table.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from raftfs.server.state.commands import Placement

TRIM_ANSWERS_S_MAX: Final = 60.0  # a replica is evicted only on the basis of newer responses from other members


class EvictionInputs(NamedTuple):
    """The inputs that decide whether a member may evict its replica of a chunk."""

    member: str
    slot: int
    table_at_request: Placement  # the member's latest table when it requested the confirmations
    requested_s: float  # on a clock that keeps running while the machine is suspended
    agreed: frozenset[str]  # members that confirmed their replicas
    newest: Placement  # the member's latest table now
    now_s: float


def is_surplus_replica(case: EvictionInputs) -> bool:
    """Return True unless the member owns the slot, in which case others may be relying on its replica."""
    return not case.table_at_request.owns_slot(case.member, case.slot)


def all_owners_confirmed(case: EvictionInputs) -> bool:
    return case.agreed.issuperset(case.table_at_request.slots[case.slot])


def enough_owners_confirmed(case: EvictionInputs) -> bool:
    """Return True if the confirmations of other owners meet the replication factor, and number at least two."""
    others = case.agreed.intersection(case.table_at_request.slots[case.slot]) - {case.member}
    # Without this, a table with no owners would be confirmed by all of them, and delete everything.
    return len(others) >= max(2, case.table_at_request.replicas)


def table_is_unchanged(case: EvictionInputs) -> bool:
    """Return True if no newer table, which might rely on this replica, has arrived since the request."""
    return case.newest.number == case.table_at_request.number


def confirmations_are_fresh(case: EvictionInputs) -> bool:
    """Return True if the owners confirmed so recently that two disks cannot have failed and been replaced since."""
    return 0 <= case.now_s - case.requested_s < TRIM_ANSWERS_S_MAX


Condition = Callable[[EvictionInputs], bool]
CONDITIONS: Final[tuple[Condition, ...]] = (
    is_surplus_replica,
    all_owners_confirmed,
    enough_owners_confirmed,
    table_is_unchanged,
    confirmations_are_fresh,
)


def may_evict(case: EvictionInputs, conditions: Sequence[Condition] = CONDITIONS) -> bool:
    return all(condition(case) for condition in conditions)


def may_confirm_replicas(member: str, slot: int, newest: Placement) -> bool:
    """Return True if a member may confirm its replicas: in its latest table it owns the slot and is not draining."""
    # Any other member could be about to evict its own replica.
    return newest.owns_slot(member, slot) and member not in newest.draining
