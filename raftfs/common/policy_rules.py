"""Derives a user's grants from the rules of its access policies (docs/design/security.md).

A rule is a grant or a *denial*. Both have the form ``ROLE:PATH``, and the path may contain USER_NAME. A denial names
the actions that no policy of the user can grant there. Only grants leave this module.

The state machine uses ``user_grants``, so a change to its results needs a new data format.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from raftfs.common import paths, permissions
from raftfs.common.permissions import GrantLike, PlainGrant

USER_NAME: Final = "${aws:username}"
ADMIN_DENIAL: Final = PlainGrant("admin", paths.ROOT)
"""Denies only what the role admin has beyond the actions. Every other denial denies that too."""


def names_user(rules: Iterable[GrantLike]) -> bool:
    return any(USER_NAME in rule.prefix for rule in rules)


def user_grants(user: str, grants: Iterable[GrantLike], denials: Iterable[GrantLike]) -> list[PlainGrant]:
    """Return the grants of the user with this name. They never allow what a denial names.

    A grant cannot have a hole, so it loses an action everywhere if that is denied anywhere within it. The nodes reject
    such combinations beforehand (``find_conflict``), but safety does not depend on that check."""
    denials = _for_user(user, denials)
    remaining = []
    for grant in _for_user(user, grants):
        denied = _denied_within(grant, denials)
        if not denied:
            remaining.append(grant)
            continue
        actions = permissions.actions_of(grant.role) - denied
        if grant.prefix != paths.ROOT:  # it would show a bucket whose listing is denied
            actions -= {"list-buckets"}
        if actions:
            remaining.append(permissions.with_actions(grant, actions))
    return list(dict.fromkeys(remaining))


def find_conflict(user: str, grants: Iterable[GrantLike], denials: Iterable[GrantLike]) -> str | None:
    """Return why ``user_grants`` would allow less than the rules do, or None if it is exact."""
    denials = _for_user(user, denials)
    action_denials = [denial for denial in denials if denial != ADMIN_DENIAL]
    for grant in _for_user(user, grants):
        denied = _denied_within(grant, denials)
        if "admin" in denied:
            return "the permissions of an administrator cannot be restricted by a Deny"
        if not denied:
            continue
        partly_denied = denied - permissions.actions_throughout(action_denials, grant)
        for denial in action_denials:
            actions = partly_denied & permissions.actions_of(denial.role)
            if actions and _overlap(grant, denial):
                return (
                    f"{permissions.format_role(actions)} would be allowed in {_describe(grant)} except in "
                    f"{_describe(denial)}, but a permission always applies to a whole directory. Allow only the "
                    "buckets or directories that are needed, or deny the action in all of them"
                )
    return None


def _for_user(user: str, rules: Iterable[GrantLike]) -> list[PlainGrant]:
    return [PlainGrant(rule.role, rule.prefix.replace(USER_NAME, user)) for rule in rules]


def _denied_within(grant: GrantLike, denials: Sequence[PlainGrant]) -> frozenset[str]:
    """Return the actions of the grant that are denied at any of its paths."""
    denied = {"admin"} if denials else set()
    for denial in denials:
        if _overlap(grant, denial) and denial != ADMIN_DENIAL:
            denied |= permissions.actions_of(denial.role)
    return permissions.actions_of(grant.role) & denied


def _overlap(first: GrantLike, second: GrantLike) -> bool:
    return permissions.applies_to(first, second.prefix) or permissions.applies_to(second, first.prefix)


def _describe(rule: GrantLike) -> str:
    return rule.prefix + "*" if permissions.has_wildcard(rule) else rule.prefix
