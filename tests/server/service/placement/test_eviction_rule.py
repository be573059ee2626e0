"""The eviction rule, checked against a small model: one chunk, five members, changing placement tables, members that
lag, crash or lose their disk, and the chunk store's record of pending evictions."""

from __future__ import annotations

import random
from collections.abc import Sequence

import pytest

from raftfs import limits
from raftfs.server.service.placement import eviction_rule
from raftfs.server.service.placement.eviction_rule import CONDITIONS, Case, Condition, may_give_up, may_vouch
from raftfs.server.state import Placement

MEMBERS = ("a", "b", "c", "d", "e")
COPIES = 3
DISK_S = limits.TRIM_ANSWERS_S_MAX
"""The minimum time between two disk failures."""
EVENTS = {
    "place": 1, "apply": 6, "ask": 4, "answer": 16, "give_up": 6, "fetch": 4, "crash": 0.5, "sleep": 0.7, "die": 0.5,
}  # fmt: skip


def table(number: int, holders: Sequence[str], leaving: Sequence[str] = ()) -> Placement:
    return Placement(number, COPIES, [list(holders)] * 256, list(leaving))


class Model:
    """The members and their replicas of the chunk. Initially every member has one. ``EVENT_WEIGHTS`` names the methods
    that are events."""

    def __init__(
        self, seed: int, conditions: Sequence[Condition] = CONDITIONS, *, yes_is_put: bool = True, holds: bool = True,
        bad_tables: bool = False,
    ) -> None:  # fmt: skip
        self.rng = random.Random(seed)
        self.conditions, self.yes_is_put, self.holds, self.bad_tables = conditions, yes_is_put, holds, bad_tables
        self.tables = [table(1, MEMBERS[:COPIES])]
        self.applied = dict.fromkeys(MEMBERS, 0)
        self.copies = set(MEMBERS)
        self.asking: dict[str, Case] = {}
        self.now_s = self.died_s = 0.0
        self.promised = COPIES

    def newest(self, member: str) -> Placement:
        return self.tables[self.applied[member]]

    def run(self, steps: int) -> bool:
        """Run random events. Return False as soon as fewer replicas remain than are guaranteed."""
        for name in self.rng.choices(list(EVENTS), list(EVENTS.values()), k=steps):
            getattr(self, name)(self.rng.choice(MEMBERS))
            if len(self.copies) < self.promised:
                return False
            if self.now_s - self.died_s >= DISK_S and len(self.copies) >= COPIES:
                self.promised = COPIES
        return True

    def place(self, _member: str) -> None:
        holders = self.rng.sample(MEMBERS, COPIES - (self.bad_tables and self.rng.randrange(COPIES + 1)))
        others = [member for member in MEMBERS if member not in holders]
        self.tables.append(table(len(self.tables) + 1, holders, others[: self.rng.randrange(2)]))

    def apply(self, member: str) -> None:
        self.applied[member] = min(self.applied[member] + self.rng.randint(1, 3), len(self.tables) - 1)

    def ask(self, member: str) -> None:
        newest = self.newest(member)
        if member in self.copies and not newest.is_due(member, 0):
            self.asking[member] = Case(member, 0, newest, self.now_s, frozenset(), newest, self.now_s)

    def answer(self, holder: str) -> None:
        for member, case in list(self.asking.items()):
            if holder not in case.asked_by.slots[0] or holder not in self.copies:
                continue
            if may_vouch(holder, 0, self.newest(holder)) or not self.holds:
                if self.yes_is_put:
                    self.asking.pop(holder, None)
                self.asking[member] = case._replace(agreed=case.agreed | {holder})

    def give_up(self, member: str) -> None:
        case = self.asking.get(member)
        if case is not None and may_give_up(
            case._replace(newest=self.newest(member), now_s=self.now_s), self.conditions
        ):
            self.copies.discard(member)
            del self.asking[member]

    def fetch(self, member: str) -> None:
        if self.copies and self.newest(member).is_due(member, 0):
            self.copies.add(member)
            self.asking.pop(member, None)

    def crash(self, member: str) -> None:
        """Crash a member, which may revert its state to an older table."""
        self.applied[member] = self.rng.randint(max(self.applied[member] - 3, 0), self.applied[member])
        self.asking.pop(member, None)

    def sleep(self, _member: str) -> None:
        self.now_s += self.rng.choice((1.0, DISK_S / 3, DISK_S))

    def die(self, member: str) -> None:
        """Empty a member's disk, but only long after the last failure and while the chunk is fully replicated."""
        if self.now_s - self.died_s >= DISK_S and self.promised == COPIES and len(self.copies) >= COPIES:
            self.died_s = self.now_s
            self.copies.discard(member)
            self.asking.pop(member, None)
            self.promised -= 1


def fails(seeds: int, conditions: Sequence[Condition] = CONDITIONS, **options: bool) -> int | None:
    """Return the first seed with which too few replicas remain, or None."""
    return next((seed for seed in range(seeds) if not Model(seed, conditions, **options).run(400)), None)


def without(*left_out: Condition) -> list[Condition]:
    return [condition for condition in CONDITIONS if condition not in left_out]


def test_enough_copies_stay() -> None:
    assert fails(400) is None


def test_enough_copies_stay_with_tables_that_name_too_few_holders() -> None:
    assert fails(200, bad_tables=True) is None


@pytest.mark.parametrize(
    ("conditions", "options"),
    [
        (without(eviction_rule.every_holder_agreed, eviction_rule.enough_agreed), {}),
        (without(eviction_rule.enough_agreed), {"bad_tables": True}),
        (without(eviction_rule.answers_are_young), {}),
        (without(eviction_rule.table_is_the_same), {"yes_is_put": False}),
        (CONDITIONS, {"yes_is_put": False, "holds": False}),
    ],
)
def test_copies_are_lost_without_a_part_of_the_rule(conditions: Sequence[Condition], options: dict[str, bool]) -> None:
    assert fails(4000, conditions, **options) is not None


def test_a_yes_that_is_a_put_stands_for_the_order_of_tables() -> None:
    assert fails(200, without(eviction_rule.table_is_the_same), holds=False) is None


CASE = Case("d", 7, table(4, "abc"), 100.0, frozenset("abc"), table(4, "abc"), 101.0)


def test_all_agree() -> None:
    assert may_give_up(CASE)


@pytest.mark.parametrize(
    ("condition", "case"),
    [
        (eviction_rule.is_not_due, CASE._replace(member="a", agreed=frozenset("abcd"), asked_by=table(4, "abcd"))),
        (eviction_rule.every_holder_agreed, CASE._replace(asked_by=table(4, "abce"))),
        (eviction_rule.enough_agreed, CASE._replace(asked_by=table(4, "ab"))),
        (eviction_rule.enough_agreed, CASE._replace(asked_by=table(4, "ab"), agreed=frozenset("abd"))),
        (eviction_rule.table_is_the_same, CASE._replace(newest=table(5, "abc"))),
        (eviction_rule.answers_are_young, CASE._replace(now_s=100.0 + limits.TRIM_ANSWERS_S_MAX)),
        (eviction_rule.answers_are_young, CASE._replace(now_s=99.0)),
    ],
)
def test_each_condition_refuses_alone(condition: Condition, case: Case) -> None:
    assert not may_give_up(case)
    assert not condition(case)
    if condition is not eviction_rule.enough_agreed:
        assert may_give_up(case, without(condition))


def test_only_a_holder_that_stays_vouches() -> None:
    assert may_vouch("a", 7, table(1, "abc"))
    assert may_vouch("d", 7, Placement())
    assert not may_vouch("d", 7, table(1, "abc"))
    assert not may_vouch("a", 7, table(1, "abc", "a"))
