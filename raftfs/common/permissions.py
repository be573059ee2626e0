"""The permission model that all interfaces share: actions, roles, and the comparison of grants.

A grant is a ``role`` and a ``prefix``, written as ``ROLE:PATH``. The role is a built-in one, or a comma-separated list
of actions, such as ``get,put,delete,list``. A release without actions therefore sees an unknown role and rejects the
grant, where it might ignore an additional field. Grants only add permissions, and apply to the whole subtree.

The state machine uses these functions, so a change to their results needs a new data format.
"""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final, NamedTuple, Protocol

from raftfs.common import paths
from raftfs.errors import InvalidRequest

READER_ACTIONS: Final = (
    "get",  # read the current version of a file
    "list",  # list and watch directories
    "get-versions",  # read earlier versions
    "list-versions",  # list earlier versions, deleted files and snapshots
    "get-tags",
    "get-retention",  # also legal holds
    "get-settings",  # of buckets and directories
    # S3 tells the following apart, so that a policy can allow one alone. The S3 gateway checks them.
    "get-attributes",  # also needs "get"
    "list-buckets",
    "listen",  # for events; also needs "list"
    "get-location",  # this and the next four are each a part of "get-settings"
    "get-versioning",
    "get-lifecycle",
    "get-object-lock",
    "get-policy",
)
WRITER_ACTIONS: Final = (
    "put",  # create and overwrite files, and create directories
    "delete",
    "delete-versions",  # permanently
    "tag",
    "list-uploads",
    "abort-uploads",
    "lock",  # leases and file locks
    "set-retention",
    "set-legal-hold",
    "publish",  # share links, public access and bucket policies
    "create-bucket",
    "delete-bucket",
    "set-versioning",
    "set-lifecycle",
    "set-notifications",
    "configure",  # all other settings of a bucket
    "list-parts",  # of an S3 multipart upload
    "delete-tags",  # S3's DeleteObjectTagging; also needs "tag"
)
ACTIONS: Final = (*READER_ACTIONS, *WRITER_ACTIONS)

BELOW: Final = "below"
"""In a list of actions: the grant does not apply to a file at the prefix itself, like S3's resource ``dir/*``."""
WILDCARD: Final = "wildcard"
"""In a list of actions: the grant applies to every path that starts with the text of the prefix, like S3's resource
``logs-*``. Only access policies and the restrictions of dependent keys have such grants."""
_FILE_ACTIONS: Final = frozenset(
    {"get", "get-versions", "get-tags", "get-retention", "put", "delete", "delete-versions", "tag", "abort-uploads",
     "set-retention", "set-legal-hold", "publish", "get-attributes", "list-parts", "delete-tags"}
)  # fmt: skip

# Largest first: ``format_role`` and ``smallest_role`` rely on this order.
_ROLE_ACTIONS: Final = {
    "admin": frozenset({*ACTIONS, "admin"}),  # no list of actions amounts to this role
    "writer": frozenset(ACTIONS),
    "reader": frozenset(READER_ACTIONS),
}
_ROLES_CACHED_MAX: Final = 1024


class GrantLike(Protocol):
    """A grant of the API or of the replicated state. Its role is valid, and its prefix is normalized."""

    @property
    def role(self) -> str: ...

    @property
    def prefix(self) -> str: ...


class PlainGrant(NamedTuple):
    role: str
    prefix: str


def is_restricted(grant: GrantLike) -> bool:
    """Return True if the grant lists actions instead of naming a built-in role."""
    return grant.role not in _ROLE_ACTIONS


@lru_cache(maxsize=_ROLES_CACHED_MAX)
def actions_of(role: str) -> frozenset[str]:
    """Return the actions of a built-in role or of a list of actions. Raise InvalidRequest for anything else."""
    if role in _ROLE_ACTIONS:
        return _ROLE_ACTIONS[role]
    actions: set[str] = set()
    words = role.split(",")
    if BELOW in words and WILDCARD in words:
        raise InvalidRequest(f"{BELOW!r} cannot be combined with {WILDCARD!r}")
    for word in words:
        if word in ("reader", "writer"):
            actions |= _ROLE_ACTIONS[word]
        elif word in ACTIONS:
            actions.add(word)
        elif word == "admin":
            raise InvalidRequest("the role admin cannot be combined with actions")
        # A word of a later release may be a restriction, so ignoring it could widen the grant.
        elif word not in (BELOW, WILDCARD):
            raise InvalidRequest(
                f"{word!r} is neither a role (reader, writer, admin) nor an action ({', '.join(ACTIONS)})"
            )
    if not actions:
        raise InvalidRequest(f"{role!r} must accompany at least one action")
    return frozenset(actions)


def format_role(actions: Iterable[str], *, below: bool = False, wildcard: bool = False) -> str:
    """Return the canonical role for a non-empty set of actions."""
    remaining = set(actions)
    words = []
    for role, included in _ROLE_ACTIONS.items():
        if included <= remaining:
            words.append(role)
            remaining -= included
    words += sorted(remaining, key=ACTIONS.index)
    if below:
        words.append(BELOW)
    if wildcard:
        words.append(WILDCARD)
    return ",".join(words)


def smallest_role(needed: str) -> str:
    """Return the smallest built-in role that includes a role or a list of actions."""
    return next(role for role in reversed(_ROLE_ACTIONS) if actions_of(needed) <= _ROLE_ACTIONS[role])


def normalize_role(role: str) -> str:
    """Return the canonical spelling of a role. Raise InvalidRequest if it is invalid."""
    return format_role(actions_of(role), below=_is_below(role), wildcard=_is_wildcard(role))


def has_wildcard(grant: GrantLike) -> bool:
    return _is_wildcard(grant.role)


def with_actions(grant: GrantLike, actions: Iterable[str]) -> PlainGrant:
    """Return a grant for the same paths, with another non-empty set of actions."""
    return PlainGrant(format_role(actions, below=_is_below(grant.role), wildcard=has_wildcard(grant)), grant.prefix)


def applies_to(grant: GrantLike, path: str) -> bool:
    """Return True if the grant applies to everything below a normalized path."""
    if not path.startswith(grant.prefix):
        return False
    # A common prefix of the text is not enough: a grant for /a must not cover /ab.
    return paths.is_inside(path, grant.prefix) or has_wildcard(grant)


def reaches(grant: GrantLike, path: str) -> bool:
    """Return True if the grant applies to anything at or below a normalized path."""
    return applies_to(grant, path) or paths.is_inside(grant.prefix, path)


def actions_at(grants: Iterable[GrantLike], path: str, *, is_directory: bool = False) -> frozenset[str]:
    """Return the actions that the grants allow at a normalized path and everywhere below it. ``is_directory``: the
    operation cannot affect a file at the path itself, so grants with BELOW apply in full."""
    allowed: frozenset[str] = frozenset()
    for grant in grants:
        if not applies_to(grant, path):
            continue
        actions = actions_of(grant.role)
        if path == grant.prefix and not is_directory and _is_below(grant.role):
            actions -= _FILE_ACTIONS
        allowed |= actions
    return allowed


def allows(grants: Iterable[GrantLike], needed: str, path: str, *, is_directory: bool = False) -> bool:
    """Return True if the grants allow ``needed`` (an action, a list of actions or a role), as in ``actions_at``."""
    return actions_of(needed) <= actions_at(grants, path, is_directory=is_directory)


def covers(grants: Sequence[GrantLike], others: Iterable[GrantLike]) -> bool:
    """Return True if ``grants`` allow everything that ``others`` allow."""
    return all(actions_of(other.role) <= actions_throughout(grants, other) for other in others)


def actions_throughout(grants: Sequence[GrantLike], other: GrantLike) -> frozenset[str]:
    """Return the actions that the grants allow at every path to which ``other`` applies."""
    if not has_wildcard(other):
        return actions_at(grants, other.prefix, is_directory=_is_below(other.role))
    # A wildcard also covers siblings that do not exist yet, which a plain grant for its prefix does not.
    parent, _ = paths.split(other.prefix)
    wider_wildcards = filter(has_wildcard, grants)
    return actions_at(grants, parent, is_directory=True) | actions_at(wider_wildcards, other.prefix)


def intersect(first: Sequence[GrantLike], second: Sequence[GrantLike]) -> list[PlainGrant]:
    """Return grants that allow exactly what both lists allow, in the form of ``merge``."""
    left_index = _GrantIndex(first)
    right_index = _GrantIndex(second)
    common = []
    for prefix in left_index.by_prefix.keys() | right_index.by_prefix.keys():
        left = left_index.applying_to(prefix)
        right = right_index.applying_to(prefix)
        at_prefix = actions_at(left, prefix) & actions_at(right, prefix)
        below = actions_at(left, prefix, is_directory=True) & actions_at(right, prefix, is_directory=True)
        common += _grants_for(prefix, at_prefix, below)
    for wildcard in (*left_index.wildcards, *right_index.wildcards):
        left = left_index.applying_to(wildcard.prefix)
        right = right_index.applying_to(wildcard.prefix)
        if actions := actions_throughout(left, wildcard) & actions_throughout(right, wildcard):
            common.append(with_actions(wildcard, actions))
    return merge(common)


def merge(grants: Iterable[GrantLike]) -> list[PlainGrant]:
    """Return equivalent grants, sorted by path, without those that the grants of their ancestors include. Grants with a
    wildcard come last."""
    index = _GrantIndex(grants)
    merged = []
    for prefix, own in sorted(index.by_prefix.items()):
        inherited = [grant for grant in index.applying_to(prefix) if grant.prefix != prefix or has_wildcard(grant)]
        if not covers(inherited, own):
            merged += _grants_for(prefix, actions_at(own, prefix), actions_at(own, prefix, is_directory=True))
    for prefix, own in sorted(_index_by_prefix(index.wildcards).items()):
        inherited = [grant for grant in index.applying_to(prefix) if grant.prefix != prefix]
        if not covers(inherited, own):
            merged.append(with_actions(own[0], actions_at(own, prefix)))
    return merged


class _GrantIndex:
    """Finds the grants for a path without comparing it with each of them."""

    def __init__(self, grants: Iterable[GrantLike]) -> None:
        grants = list(grants)
        self.wildcards = [grant for grant in grants if has_wildcard(grant)]
        self.by_prefix = _index_by_prefix(grant for grant in grants if not has_wildcard(grant))

    def applying_to(self, path: str) -> list[GrantLike]:
        found = [grant for above in (path, *paths.ancestors(path)) for grant in self.by_prefix.get(above, ())]
        return found + [grant for grant in self.wildcards if path.startswith(grant.prefix)]


def _index_by_prefix(grants: Iterable[GrantLike]) -> dict[str, list[GrantLike]]:
    by_prefix: dict[str, list[GrantLike]] = {}
    for grant in grants:
        by_prefix.setdefault(grant.prefix, []).append(grant)
    return by_prefix


def _grants_for(prefix: str, at_prefix: frozenset[str], below: frozenset[str]) -> list[PlainGrant]:
    """Return grants for the actions ``at_prefix``, and for their superset ``below``, which excludes a file there."""
    grants = []
    if below - at_prefix:
        grants.append(PlainGrant(format_role(below, below=True), prefix))
        if not at_prefix & _FILE_ACTIONS:
            return grants
    if at_prefix:
        grants.append(PlainGrant(format_role(at_prefix), prefix))
    return grants


def _is_below(role: str) -> bool:
    return BELOW in role.split(",")


@lru_cache(maxsize=_ROLES_CACHED_MAX)
def _is_wildcard(role: str) -> bool:
    return WILDCARD in role.split(",")
