"""Grants with wildcards, and denials, agree with a model that asks each rule about each path."""

import itertools
import random

import pytest

from raftfs.common import permissions, policy_rules
from raftfs.common.permissions import PlainGrant

ACTIONS = ("get", "put", "list")
USER = "ab"
PREFIXES = ("/a", "/ab", "/abc", "/b", "/a/a", "/a/ab", "/ab/a", "/a/a/a", "/${aws:username}", "/a/${aws:username}")
NAMES = ("a", "ab", "abc", "abcd", "ax", "abx", "b", "bx", "x")
PATHS = ["/" + "/".join(parts) for depth in (1, 2, 3) for parts in itertools.product(NAMES, repeat=depth)]
PATHS += ["/a/a/a/x"]


def random_rules(generator: random.Random, prefixes=PREFIXES) -> list[PlainGrant]:
    rules = []
    for _ in range(generator.randint(0, 4)):
        words = generator.sample(ACTIONS, generator.randint(1, 3))
        if generator.random() < 0.1:
            rules.append(PlainGrant(",".join(words), "/"))
            continue
        words += generator.choice([[], ["below"], ["wildcard"]])
        rules.append(PlainGrant(",".join(words), generator.choice(prefixes)))
    return rules


def modelled(rules: list[PlainGrant]) -> set[tuple[str, str]]:
    """Return each action with each path at which a rule names it."""
    pairs = set()
    for rule in rules:
        words = rule.role.split(",")
        prefix = rule.prefix.replace("${aws:username}", USER)
        stem = prefix if "wildcard" in words or prefix == "/" else prefix + "/"
        for action in set(words) & set(ACTIONS):
            pairs |= {(action, path) for path in PATHS if path.startswith(stem)}
            if prefix != "/" and (action == "list" or "below" not in words):
                pairs.add((action, prefix))
    return pairs


def evaluated(grants: list[PlainGrant]) -> set[tuple[str, str]]:
    return {(action, path) for path in PATHS for action in permissions.actions_at(grants, path)}


@pytest.mark.parametrize("seed", range(4))
def test_operations_on_grants_with_wildcards(seed: int) -> None:
    generator = random.Random(seed)
    for _ in range(60):
        first = random_rules(generator, PREFIXES[:-2])
        second = random_rules(generator, PREFIXES[:-2])
        assert evaluated(permissions.merge(first)) == modelled(first), first
        assert evaluated(permissions.intersect(first, second)) == modelled(first) & modelled(second), (first, second)
        assert permissions.covers(first, second) == (modelled(first) >= modelled(second)), (first, second)


@pytest.mark.parametrize("seed", range(4))
def test_denials_are_never_granted_and_a_conflict_is_reported_exactly_if_more_is_lost(seed: int) -> None:
    generator = random.Random(seed)
    conflicts = 0
    for _ in range(100):
        grants = random_rules(generator)
        denials = random_rules(generator)
        wanted = modelled(grants) - modelled(denials)
        derived = evaluated(policy_rules.user_grants(USER, grants, denials))
        conflict = policy_rules.find_conflict(USER, grants, denials)
        assert derived <= wanted, (grants, denials)
        assert (conflict is None) == (derived == wanted), (grants, denials, conflict)
        conflicts += conflict is not None
    assert 0 < conflicts < 100


def test_any_denial_ends_administration() -> None:
    admin = [PlainGrant("admin", "/")]
    assert policy_rules.user_grants(USER, admin, []) == admin
    assert policy_rules.user_grants(USER, admin, [policy_rules.ADMIN_DENIAL]) == [PlainGrant("writer", "/")]
    assert policy_rules.user_grants(USER, [PlainGrant("writer", "/")], [policy_rules.ADMIN_DENIAL]) == [("writer", "/")]
    assert not permissions.allows(policy_rules.user_grants(USER, admin, [PlainGrant("put", "/a")]), "admin", "/b")
