"""Records the author of each revision, and thereby who created and who ended every version and name.

The ``authorship`` table has one row per *run*: consecutive revisions with the same author. A run starts at ``revision``
and ends where the next one starts, so a client that keeps writing adds no rows. Rows hold the names themselves, which
outlive tokens and sessions. ``history.authorship_pruning`` deletes runs that nothing refers to, and stores the end of
the others in ``until``.

A run is ``delayed`` if its author did the work at an earlier time, and a restore or a replicator only copied it here.
"""

import json
import sqlite3
from collections.abc import Generator, Iterable
from contextlib import closing
from typing import Final

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Author
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.batch_insert import InsertBuffer

LIFECYCLE: Final = Author("system", "lifecycle")

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Author | None).decode


def author_id(author: Author) -> str:
    """Return the ``id`` of ``raftfs.models.Author``."""
    if author.type == "person":
        return f"person:{author.provider}:{author.subject}"
    return author.name if author.type == "token" else f"{author.type}:{author.name}"


def has_authorship(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.AUTHORS


def load_authors(db: sqlite3.Connection, revisions: Iterable[int | None]) -> dict[int | None, Author]:
    """Return the authors of those ``revisions`` that have one."""
    if not has_authorship(db):
        return {}
    rows = db.execute(
        "SELECT value, author FROM json_each(?) CROSS JOIN authorship"
        " ON revision = (SELECT max(revision) FROM authorship WHERE revision <= value)"
        " WHERE coalesce(value < until, 1)",
        (json.dumps([*{*revisions}]),),
    )
    return {revision: author for revision, data in rows if (author := _decode(data)) is not None}


def is_delayed(db: sqlite3.Connection, revision: int) -> bool:
    """Return True if a revision belongs to a delayed run. That is certain only if it has an author."""
    query = "SELECT delayed FROM authorship WHERE revision <= ? ORDER BY revision DESC LIMIT 1"
    row = db.execute(query, (revision,)).fetchone()
    return row is not None and bool(row[0])


def is_followed_by_delayed_run(db: sqlite3.Connection, revision: int) -> bool:
    query = "SELECT delayed FROM authorship WHERE revision > ? ORDER BY revision LIMIT 1"
    row = db.execute(query, (revision,)).fetchone()
    return row is not None and bool(row[0])


def iter_runs(db: sqlite3.Connection, after: int) -> Generator[tuple[int, int, Author]]:
    """Yield (first, until, author) for the revisions above ``after`` that have an author, oldest first. ``until`` is
    exclusive, and INTEGER_MAX for the last run. Requires format 5."""
    query = (
        "SELECT max(revision, :first), coalesce(until, (SELECT min(revision) FROM authorship"
        " WHERE revision > run.revision), :end), author FROM authorship run WHERE revision >="
        " coalesce((SELECT max(revision) FROM authorship WHERE revision <= :first), 0) ORDER BY revision"
    )
    with closing(db.execute(query, {"first": after + 1, "end": INTEGER_MAX})) as rows:
        for first, until, data in rows:
            if first < until and (author := _decode(data)) is not None:
                yield first, until, author


def is_valid_author(author: Author, rules: Rules) -> bool:
    """Validate an author that an administrator has given."""
    fields = author.name, author.provider, author.subject
    if any(len(one) > rules.author_characters_max or rules.control.search(one) for one in fields):
        return False
    if author.type == "person":
        return bool(author.provider and author.subject)
    is_plain = not (author.provider or author.subject) and rules.token_name.fullmatch(author.name) is not None
    return is_plain and author.type in ("token", "root", "member", "system")


class AuthorshipRecorder:
    def __init__(self, db: sqlite3.Connection, rows: InsertBuffer) -> None:
        self._db, self._rows = db, rows
        self._last: tuple[bytes, bool] | None = None  # the last run, cached so that a write needs no query

    def reset_cache(self) -> None:
        self._last = None

    def record(self, first: int, author: Author | None, *, delayed: bool = False) -> None:
        """Make ``author`` the author of the revisions from ``first`` on. Requires format 5."""
        if self._last is None:
            row = self._db.execute("SELECT author, delayed FROM authorship ORDER BY revision DESC LIMIT 1").fetchone()
            self._last = row or (_encode(None), False)
        if (run := (_encode(author), delayed)) != self._last:
            self._rows.add("authorship (revision, author, delayed)", (first, *run))
            self._last = run
