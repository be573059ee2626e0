"""The rule by which a member may give up its copy of a chunk that is not due to it. Nothing here reads or writes.

The first byte of a chunk's digest is its slot, and a table gives each slot its holders. A member that is no holder
gives up its copy only after it has been *put* to every holder:

1. It asks the holders by its newest table. Each of them says yes if ``may_vouch`` allows it, and after it has done what
   a put does for a chunk that is there already (``ChunkStore.confirm``): read and compared it, begun its grace period
   anew, made its name durable.
2. It gives the copy up, with the chunk's folder locked, if all of ``CONDITIONS`` are met, and (``ChunkStore.give_up``)
   if the chunk is not pinned, and was not put here since the asking began. To say yes to another member is a put, too.

The answers live in memory only, and end with the process.

**Why enough copies stay.** A yes ends whatever asking was under way for that copy. So a holder that gives up its copy
after its yes began to ask after its yes, which is later than the member that got the yes. Of all copies that were given
up, take the one for which the asking began last: all who vouched for it still have theirs. This needs no order of
tables, and holds when a crash takes a member's state back to an older table.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.server.state import Placement


class Case(NamedTuple):
    """The facts that decide whether a member may give up its copy of a chunk."""

    member: str
    slot: int
    asked_by: Placement  # the member's newest table when it began to ask
    began_s: float  # when that was, by a clock that goes on while a machine sleeps
    agreed: frozenset[str]  # members that were asked and have said yes
    newest: Placement  # the member's newest table now
    now_s: float


def is_not_due(case: Case) -> bool:
    """The member does not hold the slot."""
    return not case.asked_by.is_due(case.member, case.slot)


def every_holder_agreed(case: Case) -> bool:
    """Every holder by the member's table has said yes."""
    return case.agreed.issuperset(case.asked_by.slots[case.slot])


def enough_agreed(case: Case) -> bool:
    """As many other holders have said yes as there have to be copies, and at least two, whatever the table says."""
    others = case.agreed.intersection(case.asked_by.slots[case.slot]) - {case.member}
    return len(others) >= max(2, case.asked_by.copies)


def table_is_the_same(case: Case) -> bool:
    """No newer table has come since, which may count on this copy."""
    return case.newest.number == case.asked_by.number


def answers_are_young(case: Case) -> bool:
    """The answers are so young that no two disks can have died and been replaced since."""
    return 0 <= case.now_s - case.began_s < limits.TRIM_ANSWERS_S_MAX


Condition = Callable[[Case], bool]
CONDITIONS: Final[tuple[Condition, ...]] = (
    is_not_due,
    every_holder_agreed,
    enough_agreed,
    table_is_the_same,
    answers_are_young,
)


def may_give_up(case: Case, conditions: Sequence[Condition] = CONDITIONS) -> bool:
    """Return True if the member may give up its copy."""
    return all(condition(case) for condition in conditions)


def may_vouch(member: str, slot: int, newest: Placement) -> bool:
    """Return True if a member may say yes to others: by its newest table, it holds the slot and does not leave."""
    return newest.is_due(member, slot) and member not in newest.leaving
