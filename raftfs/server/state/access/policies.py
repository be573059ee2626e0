"""The table of access policies: named lists of grants, each with the IAM document that it was translated from.

The state machine never parses a document, so the translation can change between releases. Requires data format 6.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator

import msgspec

from raftfs.server.state.commands import AccessPolicy, Grant

_decode_grants = msgspec.msgpack.Decoder(list[Grant]).decode


def find_access_policy(db: sqlite3.Connection, name: str) -> AccessPolicy | None:
    row = db.execute("SELECT document, grants FROM access_policy WHERE name = ?", (name,)).fetchone()
    if row is None:
        return None
    document, grants = row
    return AccessPolicy(name, document, _decode_grants(grants))


def iter_access_policies(db: sqlite3.Connection, after: str = "") -> Iterator[AccessPolicy]:
    query = "SELECT name, document, grants FROM access_policy WHERE name > ? ORDER BY name"
    for name, document, grants in db.execute(query, (after,)):
        yield AccessPolicy(name, document, _decode_grants(grants))


def store_access_policy(db: sqlite3.Connection, policy: AccessPolicy) -> None:
    row = (policy.name, msgspec.msgpack.encode(policy.grants), policy.document)
    db.execute("REPLACE INTO access_policy (name, grants, document) VALUES (?, ?, ?)", row)


def grants_of_policies(db: sqlite3.Connection, names: Iterable[str]) -> list[Grant]:
    """Return the union of the grants of these policies."""
    grants: list[Grant] = []
    for name in names:
        for (encoded,) in db.execute("SELECT grants FROM access_policy WHERE name = ?", (name,)):
            grants += _decode_grants(encoded)
    return list(dict.fromkeys(grants))
