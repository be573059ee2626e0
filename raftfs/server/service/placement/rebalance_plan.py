"""Plans which members hold which slots: as much room as the disks give, and as few moves as possible.

A plan is computed from the sizes of the members' disks and the present table, and nothing else. The log gets its
result, so a better planner needs no new data format.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Mapping, Sequence, Set
from itertools import count, islice
from typing import Final

from raftfs.server.state import Placement

SLOTS: Final = 256

Slots = Sequence[Set[str]]
"""The holders of each slot."""


def usable_bytes(sizes: Mapping[str, int], copies: int) -> int:
    """Return how many bytes of chunks fit on disks of these sizes, with each chunk on ``copies`` different ones."""
    largest = sorted(sizes.values(), reverse=True)
    if len(largest) < copies:
        return 0
    # A disk that is larger than the whole store holds all of it, and leaves the rest of the copies to the others.
    return min(sum(largest[full:]) // (copies - full) for full in range(copies))


def held_bytes(sizes: Mapping[str, int], slots: Slots) -> int:
    """Return how many bytes of chunks fit if the slots are held like this: until the first disk is full."""
    numbers = Counter(member for holders in slots for member in holders)
    return min((sizes.get(member, 0) * SLOTS // number for member, number in numbers.items()), default=0)


def room(table: Placement, voters: Set[str], disks: Mapping[str, int]) -> int | None:
    """Return how many bytes of chunks fit if the members' ``disks`` have so much room; None if too few are known.
    Without a table, all members get every chunk, and most of the ``voters`` have to take it."""
    if table.slots:
        return held_bytes(disks, [disks.keys() & holders for holders in table.slots]) if disks else None
    sizes = sorted((size for member, size in disks.items() if member in voters), reverse=True)
    majority = len(voters) // 2 + 1
    return sizes[majority - 1] if len(sizes) >= majority else None


def plan(sizes: Mapping[str, int], copies: int, present: Placement) -> list[list[str]]:
    """Return new holders for each slot: ``copies`` of the members in ``sizes`` (id → bytes of its disk for chunks).
    Raises ValueError if these are too few, or too few of them have room."""
    if usable_bytes(sizes, copies) <= 0:
        raise ValueError(
            f"a replication factor of {copies} requires {copies} members with free space; available members: "
            f"{', '.join(sorted(sizes)) or 'none'}"
        )
    shares = _shares(sizes, copies)
    if not present.slots:  # all members have all chunks, so each choice moves none
        return [sorted(slot) for slot in _evenly(shares)]
    planner = _Planner(shares, [{*holders} for holders in present.slots])
    planner.give_up(copies)
    planner.fill(copies)
    return [sorted(slot) for slot in planner.slots]


def _shares(sizes: Mapping[str, int], copies: int) -> dict[str, int]:
    """Return how many slots each member should hold, by the size of its disk."""
    usable = usable_bytes(sizes, copies)
    exact = {member: SLOTS * min(size, usable) / usable for member, size in sizes.items()}
    shares = {member: int(share) for member, share in exact.items()}
    rest = SLOTS * copies - sum(shares.values())
    by_remainder = sorted(exact, key=lambda member: (shares[member] - exact[member], member))
    for member in islice((m for _ in count() for m in by_remainder if shares[m] < SLOTS), rest):
        shares[member] += 1
    return shares


def _evenly(shares: Mapping[str, int]) -> list[set[str]]:
    """Return holders for each slot, so that each member has its share: the members one after the other take the next
    slots, in a circle."""
    slots: list[set[str]] = [set() for _ in range(SLOTS)]
    at = 0
    for member, share in sorted(shares.items()):
        for _ in range(share):
            slots[at % SLOTS].add(member)
            at += 1
    return slots


class _Planner:
    """Changes ``slots`` until each member has its share."""

    def __init__(self, shares: Mapping[str, int], slots: list[set[str]]) -> None:
        self.slots = slots
        numbers = Counter(member for slot in slots for member in slot)
        self._spare = {member: share - numbers[member] for member, share in shares.items()}
        self._new = set[tuple[int, str]]()  # (slot, member) that this plan has added

    def give_up(self, copies: int) -> None:
        """Take slots from members that left, and from those that have more than their share; and holders from slots
        that have more than there are copies."""
        for slot in self.slots:
            slot.intersection_update(self._spare)
            while len(slot) > copies:
                self._take(slot, min(slot, key=lambda member: (self._spare[member], member)))
        for least in reversed(range(copies)):  # each slot gives up one holder before any gives up two
            for slot in self.slots:
                for member in sorted(slot):
                    if self._spare[member] < 0 and len(slot) > least:
                        self._take(slot, member)

    def _take(self, slot: set[str], member: str) -> None:
        slot.remove(member)
        self._spare[member] += 1

    def fill(self, copies: int) -> None:
        """Give each slot as many holders as there are copies."""
        for number, slot in enumerate(self.slots):
            while len(slot) < copies:
                # Only if nothing else helps, a slot moves that would have stayed where it is.
                if not (self._add(number, only_new=True) or self._add(number, only_new=False)):
                    raise AssertionError("no member can take the slot")

    def _add(self, number: int, *, only_new: bool) -> bool:
        """Give a slot one more holder, with the shortest chain of moves: if all members that could take it have their
        share, one of them passes another slot on. Return False if there is no such chain."""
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
        """Carry out a chain of moves that ends with ``taker``."""
        while (step := before[taker]) is not None:
            slot, giver = step
            self.slots[slot].remove(giver)
            self.slots[slot].add(taker)
            self._new.discard((slot, giver))
            self._new.add((slot, taker))
            taker = giver
        self.slots[number].add(taker)
        self._new.add((number, taker))
