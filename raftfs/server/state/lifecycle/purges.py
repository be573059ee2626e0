"""The ``rule_purge`` table: whose lifecycle rules have permanently deleted old versions, where and when.

Such a deletion has no event, so this is how an undo learns of it. A directory has one row for each author.
"""

import sqlite3
from typing import Final, NamedTuple

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Author
from raftfs.server.state.storage.active_format import active_format

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Author).decode


class Purge(NamedTuple):
    """Rules of ``author`` deleted versions below ``path``, first at the revision ``first`` and last at ``last``."""

    path: str
    author: Author
    first: int
    last: int


def record_purge(db: sqlite3.Connection, path: str, author: Author, revision: int) -> None:
    """Also delete a row that is older than all events, which no undo can ask for."""
    db.execute(
        "DELETE FROM rule_purge WHERE last < (SELECT since FROM event ORDER BY revision LIMIT 1)"
        " AND (path, author) = (SELECT path, author FROM rule_purge ORDER BY last, path, author LIMIT 1)"
    )
    db.execute(
        "INSERT INTO rule_purge VALUES (:path, :author, :revision, :revision)"
        " ON CONFLICT (path, author) DO UPDATE SET last = :revision",
        {"path": path, "author": _encode(author), "revision": revision},
    )


def list_purges(db: sqlite3.Connection, since: int, until: int) -> list[Purge]:
    """Return the purges that may have happened while a revision from ``since`` to ``until`` was current."""
    if active_format(db) < Since.RULE_AUTHORS:
        return []
    query = "SELECT path, author, first, last FROM rule_purge WHERE last >= ? AND first <= ? ORDER BY path"
    return [
        Purge(path, _decode(author), first, last) for path, author, first, last in db.execute(query, (since, until))
    ]
