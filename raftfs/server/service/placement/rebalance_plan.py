"""Planning of the placement table: maximize the usable capacity while moving as few slots as possible.

A plan depends only on the members' disk sizes and the current table. The log stores the resulting table, so a better
planner needs no new data format.
"""

from collections import Counter, deque
from collections.abc import Mapping, Sequence, Set
from itertools import count, islice
from typing import Final

from raftfs.server.state.commands import Placement

SLOT_COUNT: Final = 256

OwnersBySlot = Sequence[Set[str]]


def usable_bytes(sizes: Mapping[str, int], copies: int) -> int:
    """Return how many bytes of chunks fit on disks of these sizes, with each chunk on ``copies`` different disks."""
    largest = sorted(sizes.values(), reverse=True)
    if len(largest) < copies:
        return 0
    # A disk larger than the whole store holds one replica of everything; the other disks hold the remaining replicas.
    return min(sum(largest[full:]) // (copies - full) for full in range(copies))


def capacity_of_assignment(sizes: Mapping[str, int], slots: OwnersBySlot) -> int:
    """Return how many bytes of chunks fit under this slot assignment before the first disk is full."""
    counts = Counter(member for owners in slots for member in owners)
    return min((sizes.get(member, 0) * SLOT_COUNT // number for member, number in counts.items()), default=0)


def cluster_capacity(table: Placement, voters: Set[str], disks: Mapping[str, int]) -> int | None:
    """Return how many bytes of chunks fit in the given space per member, or None if too few members are known. Without
    a placement table, every member gets every chunk, and a majority of the ``voters`` must store it."""
    if table.slots:
        return capacity_of_assignment(disks, [disks.keys() & owners for owners in table.slots]) if disks else None
    sizes = sorted((size for member, size in disks.items() if member in voters), reverse=True)
    majority = len(voters) // 2 + 1
    return sizes[majority - 1] if len(sizes) >= majority else None


def plan_slot_owners(sizes: Mapping[str, int], copies: int, present: Placement) -> list[list[str]]:
    """Return ``copies`` replica owners for each slot. ``sizes`` maps member ids to their capacity in bytes. Raise
    ValueError if too few members have free space."""
    if usable_bytes(sizes, copies) <= 0:
        raise ValueError(
            f"a replication factor of {copies} requires {copies} members with free space; available members: "
            f"{', '.join(sorted(sizes)) or 'none'}"
        )
    shares = _target_slot_counts(sizes, copies)
    if not present.slots:  # every member has every chunk, so no assignment moves data
        return [sorted(slot) for slot in _assign_round_robin(shares)]
    planner = _Rebalancer(shares, [{*owners} for owners in present.slots])
    planner.remove_surplus_owners(copies)
    planner.add_missing_owners(copies)
    return [sorted(slot) for slot in planner.slots]


def _target_slot_counts(sizes: Mapping[str, int], copies: int) -> dict[str, int]:
    """Return how many slots each member should own, in proportion to its disk size."""
    usable = usable_bytes(sizes, copies)
    exact = {member: SLOT_COUNT * min(size, usable) / usable for member, size in sizes.items()}
    shares = {member: int(share) for member, share in exact.items()}
    rest = SLOT_COUNT * copies - sum(shares.values())
    by_remainder = sorted(exact, key=lambda member: (shares[member] - exact[member], member))
    for member in islice((m for _ in count() for m in by_remainder if shares[m] < SLOT_COUNT), rest):
        shares[member] += 1
    return shares


def _assign_round_robin(shares: Mapping[str, int]) -> list[set[str]]:
    """Give each member in turn its share of consecutive slots, wrapping around after the last slot."""
    slots: list[set[str]] = [set() for _ in range(SLOT_COUNT)]
    at = 0
    for member, share in sorted(shares.items()):
        for _ in range(share):
            slots[at % SLOT_COUNT].add(member)
            at += 1
    return slots


class _Rebalancer:
    """Reassigns the owners in ``slots``, in place, until each member owns its target number of slots."""

    def __init__(self, shares: Mapping[str, int], slots: list[set[str]]) -> None:
        self.slots = slots
        counts = Counter(member for slot in slots for member in slot)
        self._slot_deficit = {member: share - counts[member] for member, share in shares.items()}
        self._added_assignments = set[tuple[int, str]]()  # (slot, member) pairs that this plan added

    def remove_surplus_owners(self, copies: int) -> None:
        """Unassign members that have left or exceed their share, and owners beyond the replication factor."""
        for slot in self.slots:
            slot.intersection_update(self._slot_deficit)
            while len(slot) > copies:
                self._remove_owner(slot, min(slot, key=lambda member: (self._slot_deficit[member], member)))
        for least in reversed(range(copies)):  # every slot loses one owner before any loses two
            for slot in self.slots:
                for member in sorted(slot):
                    if self._slot_deficit[member] < 0 and len(slot) > least:
                        self._remove_owner(slot, member)

    def _remove_owner(self, slot: set[str], member: str) -> None:
        slot.remove(member)
        self._slot_deficit[member] += 1

    def add_missing_owners(self, copies: int) -> None:
        for number, slot in enumerate(self.slots):
            while len(slot) < copies:
                # Move an existing assignment only as a last resort.
                if not (self._try_add_owner(number, only_new=True) or self._try_add_owner(number, only_new=False)):
                    raise AssertionError("no member can take the slot")

    def _try_add_owner(self, number: int, *, only_new: bool) -> bool:
        """Add an owner to a slot using the shortest chain of moves: if every candidate already has its share, one of
        them passes another slot on. Return False if no such chain exists."""
        before: dict[str, tuple[int, str] | None] = dict.fromkeys(self._slot_deficit.keys() - self.slots[number])
        waiting = deque(sorted(before, key=lambda member: (-self._slot_deficit[member], member)))
        while waiting:
            member = waiting.popleft()
            if self._slot_deficit[member] > 0:
                self._slot_deficit[member] -= 1
                self._apply_move_chain(number, member, before)
                return True
            rest = self._slot_deficit.keys() - before.keys()
            for other, slot in enumerate(self.slots) if rest else ():
                if other != number and member in slot and (not only_new or (other, member) in self._added_assignments):
                    takers = sorted(rest - slot)
                    before |= dict.fromkeys(takers, (other, member))
                    waiting.extend(takers)
                    rest &= slot
        return False

    def _apply_move_chain(self, number: int, taker: str, before: Mapping[str, tuple[int, str] | None]) -> None:
        while (step := before[taker]) is not None:
            slot, giver = step
            self.slots[slot].remove(giver)
            self.slots[slot].add(taker)
            self._added_assignments.discard((slot, giver))
            self._added_assignments.add((slot, taker))
            taker = giver
        self.slots[number].add(taker)
        self._added_assignments.add((number, taker))
