"""Rebalancing plans for many disk sizes and previous placement tables."""

import random
from collections import Counter

import pytest

from raftfs.server.service.placement.rebalance_plan import (
    SLOT_COUNT,
    capacity_of_assignment,
    cluster_capacity,
    plan_slot_owners,
    usable_bytes,
)
from raftfs.server.state.commands import Placement

TB = 10**12


def table(slots: list[list[str]], copies: int) -> Placement:
    return Placement(1, copies, slots)


def count_moves(before: list[list[str]], after: list[list[str]]) -> int:
    return sum(len({*new} - {*old}) for old, new in zip(before, after, strict=True))


@pytest.mark.parametrize(
    ("sizes", "usable"),
    [
        ((8, 8, 8), 8),
        ((8, 8, 8, 8), 10.667),
        ((8, 8, 8, 8, 8), 13.333),
        ((8,) * 7, 18.667),
        ((16, 8, 8, 4), 10),
        ((16, 16, 8, 8, 8, 4, 4), 21.333),
        ((100, 100, 1), 1),
        ((8, 8), 0),
    ],
)
def test_usable_capacity_with_a_replication_factor_of_three(sizes, usable):
    disks = {f"n{number}": size * TB for number, size in enumerate(sizes)}
    assert usable_bytes(disks, 3) == pytest.approx(usable * TB, rel=1e-4)
    if usable:
        assert (
            capacity_of_assignment(disks, [{*slot} for slot in plan_slot_owners(disks, 3, Placement())])
            >= 0.98 * usable * TB
        )


@pytest.mark.deep
def test_every_plan_has_enough_owners_and_uses_nearly_all_capacity():
    rng = random.Random(1)
    for _ in range(60):
        copies = rng.choice((2, 3, 3, 5))
        disks = {f"n{number}": rng.randrange(1, 20) * TB for number in range(rng.randrange(copies, 10))}
        slots = plan_slot_owners(disks, copies, Placement())
        for _ in range(3):
            # Replace some disks, and add and remove machines.
            for member in rng.sample(sorted(disks), 1):
                disks[member] = rng.randrange(1, 20) * TB
            if len(disks) < 9 and rng.random() < 0.5:
                disks[f"new{len(disks)}"] = rng.randrange(1, 20) * TB
            if len(disks) > copies and rng.random() < 0.5:
                del disks[rng.choice(sorted(disks))]
            slots = plan_slot_owners(disks, copies, table(slots, copies))
            assert len(slots) == SLOT_COUNT
            assert all(len({*slot}) == len(slot) == copies and {*slot} <= disks.keys() for slot in slots)
            # A share is a whole number of slots, so the smallest disks may lose up to one slot.
            least = min(SLOT_COUNT * size / usable_bytes(disks, copies) for size in disks.values())
            assert capacity_of_assignment(disks, [{*slot} for slot in slots]) >= usable_bytes(disks, copies) * least / (
                least + 1
            )


def test_new_member_gets_its_share_and_no_other_slot_moves():
    disks = {f"n{number}": 8 * TB for number in range(11)}
    before = plan_slot_owners(disks, 3, Placement())
    after = plan_slot_owners({**disks, "new": 8 * TB}, 3, table(before, 3))
    assert count_moves(before, after) == Counter(member for slot in after for member in slot)["new"] == 64


def test_only_the_slots_of_a_removed_member_move():
    disks = {f"n{number}": 8 * TB for number in range(5)}
    before = plan_slot_owners(disks, 3, Placement())
    del disks["n4"]
    after = plan_slot_owners(disks, 3, table(before, 3))
    assert count_moves(before, after) == Counter(member for slot in before for member in slot)["n4"]
    assert plan_slot_owners(disks, 3, table(after, 3)) == after


def test_plan_is_rejected_if_too_few_members_have_free_space():
    with pytest.raises(ValueError, match="factor of 3 requires 3 members with free space"):
        plan_slot_owners({"a": TB, "b": TB, "c": 0}, 3, Placement())


def test_cluster_capacity_with_and_without_a_placement_table():
    voters = {"a", "b", "c"}
    assert cluster_capacity(Placement(), voters, {"a": 5, "b": 1, "c": 3, "learner": 9}) == 3  # limited by a majority
    assert cluster_capacity(Placement(), voters, {"a": 5, "learner": 9}) is None
    half = table([["a", "b"]] * 128 + [["b", "c"]] * 128, 2)
    assert cluster_capacity(half, voters, {"a": 50, "b": 70, "c": 200}) == 70
    assert cluster_capacity(half, voters, {"a": 50, "c": 200}) == 100  # substitutes replace b
    assert cluster_capacity(half, voters, {}) is None
