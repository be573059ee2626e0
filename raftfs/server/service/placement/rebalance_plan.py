"""Planning of the placement table: maximize the usable capacity while moving as few slots as possible.

A plan depends only on the members' disk sizes and the current table. The log stores the resulting table, so a better
planner needs no new data format.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Mapping, Sequence, Set
from itertools import count, islice
from typing import Final

from raftfs.server.state import Placement

SLOTS: Final = 256

Slots = Sequence[Set[str]]


def usable_bytes(sizes: Mapping[str, int], copies: int) -> int:
    """Return how many bytes of chunks fit on disks of these sizes, with each chunk on ``copies`` different disks."""
    largest = sorted(sizes.values(), reverse=True)
    if len(largest) < copies:
        return 0
    # A disk larger than the whole store holds one replica of everything; the other disks hold the remaining replicas.
    return min(sum(largest[full:]) // (copies - full) for full in range(copies))


def held_bytes(sizes: Mapping[str, int], slots: Slots) -> int:
    """Return how many bytes of chunks fit under this slot assignment before the first disk is full."""
    numbers = Counter(member for holders in slots for member in holders)
    return min((sizes.get(member, 0) * SLOTS // number for member, number in numbers.items()), default=0)


def room(table: Placement, voters: Set[str], disks: Mapping[str, int]) -> int | None:
    """Return how many bytes of chunks fit in the given space per member, or None if too few members are known. Without
    a placement table, every member gets every chunk, and a majority of the ``voters`` must store it."""
    if table.slots:
        return held_bytes(disks, [disks.keys() & holders for holders in table.slots]) if disks else None
    sizes = sorted((size for member, size in disks.items() if member in voters), reverse=True)
    majority = len(voters) // 2 + 1
    return sizes[majority - 1] if len(sizes) >= majority else None


def plan(sizes: Mapping[str, int], copies: int, present: Placement) -> list[list[str]]:
    """Return ``copies`` replica owners for each slot. ``sizes`` maps member ids to their capacity in bytes. Raise
    ValueError if too few members have free space."""
    if usable_bytes(sizes, copies) <= 0:
        raise ValueError(
            f"a replication factor of {copies} requires {copies} members with free space; available members: "
            f"{', '.join(sorted(sizes)) or 'none'}"
        )
    shares = _shares(sizes, copies)
    if not present.slots:  # every member has every chunk, so no assignment moves data
        return [sorted(slot) for slot in _evenly(shares)]
    planner = _Planner(shares, [{*holders} for holders in present.slots])
    planner.give_up(copies)
    planner.fill(copies)
    return [sorted(slot) for slot in planner.slots]


def _shares(sizes: Mapping[str, int], copies: int) -> dict[str, int]:
    """Return how many slots each member should own, in proportion to its disk size."""
    usable = usable_bytes(sizes, copies)
    exact = {member: SLOTS * min(size, usable) / usable for member, size in sizes.items()}
    shares = {member: int(share) for member, share in exact.items()}
    rest = SLOTS * copies - sum(shares.values())
    by_remainder = sorted(exact, key=lambda member: (shares[member] - exact[member], member))
    for member in islice((m for _ in count() for m in by_remainder if shares[m] < SLOTS), rest):
        shares[member] += 1
    return shares


def _evenly(shares: Mapping[str, int]) -> list[set[str]]:
    """Give each member in turn its share of consecutive slots, wrapping around after the last slot."""
    slots: list[set[str]] = [set() for _ in range(SLOTS)]
    at = 0
    for member, share in sorted(shares.items()):
        for _ in range(share):
            slots[at % SLOTS].add(member)
            at += 1
    return slots


class _Planner:
    """Modifies ``slots`` in place until each member owns its share."""

    def __init__(self, shares: Mapping[str, int], slots: list[set[str]]) -> None:
        self.slots = slots
        numbers = Counter(member for slot in slots for member in slot)
        self._spare = {member: share - numbers[member] for member, share in shares.items()}
        self._new = set[tuple[int, str]]()  # (slot, member) pairs that this plan added

    def give_up(self, copies: int) -> None:
        """Unassign members that have left or exceed their share, and owners beyond the replication factor."""
        for slot in self.slots:
            slot.intersection_update(self._spare)
            while len(slot) > copies:
                self._take(slot, min(slot, key=lambda member: (self._spare[member], member)))
        for least in reversed(range(copies)):  # every slot loses one owner before any loses two
            for slot in self.slots:
                for member in sorted(slot):
                    if self._spare[member] < 0 and len(slot) > least:
                        self._take(slot, member)

    def _take(self, slot: set[str], member: str) -> None:
        slot.remove(member)
        self._spare[member] += 1

    def fill(self, copies: int) -> None:
        for number, slot in enumerate(self.slots):
            while len(slot) < copies:
                # Move an existing assignment only as a last resort.
                if not (self._add(number, only_new=True) or self._add(number, only_new=False)):
                    raise AssertionError("no member can take the slot")

    def _add(self, number: int, *, only_new: bool) -> bool:
        """Add an owner to a slot using the shortest chain of moves: if every candidate already has its share, one of
        them passes another slot on. Return False if no such chain exists."""
        before: dict[str, tuple[int, str] | None] = dict.fromkeys(self._spare.keys() - self.slots[number])
        waiting = deque(sorted(before, key=lambda member: (-self._spare[member], member)))
        while waiting:
            member = waiting.popleft()
            if self._spare[member] > 0:
                self._spare[member] -= 1
                self._pass_on(number, member, before)
                return True
            rest = self._spare.keys() - before.keys()
            for other, slot in enumerate(self.slots) if rest else ():
                if other != number and member in slot and (not only_new or (other, member) in self._new):
                    takers = sorted(rest - slot)
                    before |= dict.fromkeys(takers, (other, member))
                    waiting.extend(takers)
                    rest &= slot
        return False

    def _pass_on(self, number: int, taker: str, before: Mapping[str, tuple[int, str] | None]) -> None:
        while (step := before[taker]) is not None:
            slot, giver = step
            self.slots[slot].remove(giver)
            self.slots[slot].add(taker)
            self._new.discard((slot, giver))
            self._new.add((slot, taker))
            taker = giver
        self.slots[number].add(taker)
        self._new.add((number, taker))
