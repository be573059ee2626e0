"""The table of access policies: named grants and denials, each with the IAM document that they were translated from.

The state machine never parses a document, so the translation can change between releases. Requires data format 6.
The column ``denials`` exists since format 7, which is also when a user's name began to replace its variable.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any, Final

import msgspec

from raftfs.common import policy_rules
from raftfs.server.state.commands import AccessPolicy, Grant

_FORMAT_6_COLUMNS: Final = 3
_USERS_CACHED_MAX: Final = 256
_decode_grants = msgspec.msgpack.Decoder(list[Grant]).decode


def find_access_policy(db: sqlite3.Connection, name: str) -> AccessPolicy | None:
    row = _select_row(db, name)
    return None if row is None else _policy_from_row(row)


def iter_access_policies(db: sqlite3.Connection, after: str = "") -> Iterator[AccessPolicy]:
    return map(_policy_from_row, db.execute("SELECT * FROM access_policy WHERE name > ? ORDER BY name", (after,)))


def store_access_policy(db: sqlite3.Connection, policy: AccessPolicy) -> None:
    row = (policy.name, msgspec.msgpack.encode(policy.grants), policy.document)
    db.execute("REPLACE INTO access_policy (name, grants, document) VALUES (?, ?, ?)", row)
    if policy.denials:
        denials = msgspec.msgpack.encode(policy.denials)
        db.execute("UPDATE access_policy SET denials = ? WHERE name = ?", (denials, policy.name))


def grants_of_user(db: sqlite3.Connection, user: str, policy_names: Iterable[str]) -> list[Grant]:
    """Return what these policies together allow the user with this name."""
    rows = [row for name in policy_names if (row := _select_row(db, name)) is not None]
    policies = list(map(_policy_from_row, rows))
    grants = tuple(grant for policy in policies for grant in policy.grants)
    if any(len(row) == _FORMAT_6_COLUMNS for row in rows):
        return list(dict.fromkeys(grants))
    denials = tuple(denial for policy in policies for denial in policy.denials)
    return list(_derive_grants(user, grants, denials))


@lru_cache(maxsize=_USERS_CACHED_MAX)
def _derive_grants(user: str, grants: tuple[Grant, ...], denials: tuple[Grant, ...]) -> tuple[Grant, ...]:
    """Every request of a user needs this, and it compares each grant with each denial."""
    return tuple(Grant(*grant) for grant in policy_rules.user_grants(user, grants, denials))


def _select_row(db: sqlite3.Connection, name: str) -> tuple[Any, ...] | None:
    row: tuple[Any, ...] | None = db.execute("SELECT * FROM access_policy WHERE name = ?", (name,)).fetchone()
    return row


def _policy_from_row(row: tuple[Any, ...]) -> AccessPolicy:
    name, grants, document, *newer = row
    denials = _decode_grants(newer[0]) if newer and newer[0] is not None else []
    return AccessPolicy(name, document, _decode_grants(grants), denials)
