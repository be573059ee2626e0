"""The eviction rule, checked against a small model: one chunk, five members, changing placement tables, members that
lag, crash or lose their disk, and the chunk store's record of pending evictions."""

import random
from collections.abc import Sequence

import pytest

from raftfs.server.service.placement import eviction_rule
from raftfs.server.service.placement.eviction_rule import (
    CONDITIONS,
    TRIM_ANSWERS_S_MAX,
    Condition,
    EvictionInputs,
    may_confirm_replicas,
    may_evict,
)
from raftfs.server.state.commands import Placement

MEMBERS = ("a", "b", "c", "d", "e")
COPIES = 3
DISK_FAILURE_GAP_S = TRIM_ANSWERS_S_MAX
"""The minimum time between two disk failures."""
EVENT_WEIGHTS = {
    "place": 1,
    "apply": 6,
    "ask": 4,
    "answer": 16,
    "give_up": 6,
    "fetch": 4,
    "crash": 0.5,
    "sleep": 0.7,
    "die": 0.5,
}


def table(number: int, owners: Sequence[str], leaving: Sequence[str] = ()) -> Placement:
    return Placement(number, COPIES, [list(owners)] * 256, list(leaving))


class EvictionModel:
    """The members and their replicas of the chunk. Initially every member has one. ``EVENT_WEIGHTS`` names the methods
    that are events."""

    def __init__(
        self,
        seed: int,
        conditions: Sequence[Condition] = CONDITIONS,
        *,
        yes_is_put: bool = True,
        holds: bool = True,
        bad_tables: bool = False,
    ) -> None:
        self.rng = random.Random(seed)
        self.conditions, self.yes_is_put, self.holds, self.bad_tables = conditions, yes_is_put, holds, bad_tables
        self.tables = [table(1, MEMBERS[:COPIES])]
        self.applied = dict.fromkeys(MEMBERS, 0)
        self.copies = set(MEMBERS)
        self.pending_evictions: dict[str, EvictionInputs] = {}
        self.now_s = self.last_failure_s = 0.0
        self.guaranteed_replicas = COPIES

    def latest_table(self, member: str) -> Placement:
        return self.tables[self.applied[member]]

    def run(self, steps: int) -> bool:
        """Run random events. Return False as soon as fewer replicas remain than are guaranteed."""
        for name in self.rng.choices(list(EVENT_WEIGHTS), list(EVENT_WEIGHTS.values()), k=steps):
            getattr(self, name)(self.rng.choice(MEMBERS))
            if len(self.copies) < self.guaranteed_replicas:
                return False
            if self.now_s - self.last_failure_s >= DISK_FAILURE_GAP_S and len(self.copies) >= COPIES:
                self.guaranteed_replicas = COPIES
        return True

    def place(self, _member: str) -> None:
        owners = self.rng.sample(MEMBERS, COPIES - (self.bad_tables and self.rng.randrange(COPIES + 1)))
        others = [member for member in MEMBERS if member not in owners]
        self.tables.append(table(len(self.tables) + 1, owners, others[: self.rng.randrange(2)]))

    def apply(self, member: str) -> None:
        self.applied[member] = min(self.applied[member] + self.rng.randint(1, 3), len(self.tables) - 1)

    def ask(self, member: str) -> None:
        newest = self.latest_table(member)
        if member in self.copies and not newest.owns_slot(member, 0):
            self.pending_evictions[member] = EvictionInputs(
                member, 0, newest, self.now_s, frozenset(), newest, self.now_s
            )

    def answer(self, holder: str) -> None:
        for member, case in list(self.pending_evictions.items()):
            if holder not in case.table_at_request.slots[0] or holder not in self.copies:
                continue
            if may_confirm_replicas(holder, 0, self.latest_table(holder)) or not self.holds:
                if self.yes_is_put:
                    self.pending_evictions.pop(holder, None)
                self.pending_evictions[member] = case._replace(agreed=case.agreed | {holder})

    def give_up(self, member: str) -> None:
        case = self.pending_evictions.get(member)
        if case is not None and may_evict(
            case._replace(newest=self.latest_table(member), now_s=self.now_s), self.conditions
        ):
            self.copies.discard(member)
            del self.pending_evictions[member]

    def fetch(self, member: str) -> None:
        if self.copies and self.latest_table(member).owns_slot(member, 0):
            self.copies.add(member)
            self.pending_evictions.pop(member, None)

    def crash(self, member: str) -> None:
        """Crash a member, which may revert its state to an older table."""
        self.applied[member] = self.rng.randint(max(self.applied[member] - 3, 0), self.applied[member])
        self.pending_evictions.pop(member, None)

    def sleep(self, _member: str) -> None:
        self.now_s += self.rng.choice((1.0, DISK_FAILURE_GAP_S / 3, DISK_FAILURE_GAP_S))

    def die(self, member: str) -> None:
        """Empty a member's disk, but only long after the last failure and while the chunk is fully replicated."""
        if (
            self.now_s - self.last_failure_s >= DISK_FAILURE_GAP_S
            and self.guaranteed_replicas == COPIES
            and len(self.copies) >= COPIES
        ):
            self.last_failure_s = self.now_s
            self.copies.discard(member)
            self.pending_evictions.pop(member, None)
            self.guaranteed_replicas -= 1


def first_failing_seed(seeds: int, conditions: Sequence[Condition] = CONDITIONS, **options: bool) -> int | None:
    """Return the first seed with which too few replicas remain, or None."""
    return next((seed for seed in range(seeds) if not EvictionModel(seed, conditions, **options).run(400)), None)


def conditions_without(*left_out: Condition) -> list[Condition]:
    return [condition for condition in CONDITIONS if condition not in left_out]


def test_eviction_rule_preserves_the_replication_factor() -> None:
    assert first_failing_seed(400) is None


def test_eviction_rule_is_safe_with_tables_that_name_too_few_owners() -> None:
    assert first_failing_seed(200, bad_tables=True) is None


@pytest.mark.parametrize(
    ("conditions", "options"),
    [
        (conditions_without(eviction_rule.all_owners_confirmed, eviction_rule.enough_owners_confirmed), {}),
        (conditions_without(eviction_rule.enough_owners_confirmed), {"bad_tables": True}),
        (conditions_without(eviction_rule.confirmations_are_fresh), {}),
        (conditions_without(eviction_rule.table_is_unchanged), {"yes_is_put": False}),
        (CONDITIONS, {"yes_is_put": False, "holds": False}),
    ],
)
def test_replicas_are_lost_if_part_of_the_rule_is_omitted(
    conditions: Sequence[Condition], options: dict[str, bool]
) -> None:
    assert first_failing_seed(4000, conditions, **options) is not None


def test_treating_confirmations_as_puts_is_safe_without_table_checks() -> None:
    assert first_failing_seed(200, conditions_without(eviction_rule.table_is_unchanged), holds=False) is None


CASE = EvictionInputs("d", 7, table(4, "abc"), 100.0, frozenset("abc"), table(4, "abc"), 101.0)


def test_eviction_is_allowed_when_all_owners_confirm() -> None:
    assert may_evict(CASE)


@pytest.mark.parametrize(
    ("condition", "case"),
    [
        (
            eviction_rule.is_surplus_replica,
            CASE._replace(member="a", agreed=frozenset("abcd"), table_at_request=table(4, "abcd")),
        ),
        (eviction_rule.all_owners_confirmed, CASE._replace(table_at_request=table(4, "abce"))),
        (eviction_rule.enough_owners_confirmed, CASE._replace(table_at_request=table(4, "ab"))),
        (
            eviction_rule.enough_owners_confirmed,
            CASE._replace(table_at_request=table(4, "ab"), agreed=frozenset("abd")),
        ),
        (eviction_rule.table_is_unchanged, CASE._replace(newest=table(5, "abc"))),
        (eviction_rule.confirmations_are_fresh, CASE._replace(now_s=100.0 + TRIM_ANSWERS_S_MAX)),
        (eviction_rule.confirmations_are_fresh, CASE._replace(now_s=99.0)),
    ],
)
def test_each_condition_alone_prevents_an_eviction(condition: Condition, case: EvictionInputs) -> None:
    assert not may_evict(case)
    assert not condition(case)
    if condition is not eviction_rule.enough_owners_confirmed:
        assert may_evict(case, conditions_without(condition))


def test_only_an_owner_that_is_not_draining_may_confirm() -> None:
    assert may_confirm_replicas("a", 7, table(1, "abc"))
    assert may_confirm_replicas("d", 7, Placement())
    assert not may_confirm_replicas("d", 7, table(1, "abc"))
    assert not may_confirm_replicas("a", 7, table(1, "abc", "a"))
