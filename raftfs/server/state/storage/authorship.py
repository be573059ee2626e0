"""Records the author of each revision, and thereby who created and who ended every version and name.

The ``authorship`` table has one row per *run*: consecutive revisions with the same author. A run starts at ``revision``
and ends where the next one starts, so a client that keeps writing adds no rows. Rows hold the names themselves, which
outlive tokens and sessions. ``history.authorship_pruning`` deletes runs that nothing refers to, and stores the end of
the others in ``until``.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Final

from raftfs.server.state.commands import Author
from raftfs.server.state.formats import AUTHORS_SINCE
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.batch_insert import InsertBuffer
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta

LIFECYCLE: Final = Author("system", "lifecycle")

_COLUMNS: Final = "type, name, provider, subject"
_NOBODY: Final = Author("", "")  # stored for a run without an author


def has_authorship(db: sqlite3.Connection) -> bool:
    return bool(db.execute("PRAGMA user_version").fetchone()[0] >= AUTHORS_SINCE)


def load_authors(db: sqlite3.Connection, revisions: Iterable[int | None]) -> dict[int | None, Author]:
    """Return the authors of those ``revisions`` that have one."""
    if not has_authorship(db):
        return {}
    rows = db.execute(
        f"SELECT value, run.{_COLUMNS} FROM json_each(?) CROSS JOIN authorship run"
        " ON revision = (SELECT max(revision) FROM authorship WHERE revision <= value)"
        " WHERE run.type != '' AND coalesce(value < until, 1)",
        (json.dumps([*{*revisions}]),),
    )
    return {revision: Author(*fields) for revision, *fields in rows}


def iter_runs(db: sqlite3.Connection, after: int) -> Iterator[tuple[int, int, Author]]:
    """Yield (first, until, author) for the revisions above ``after`` that have an author, oldest first. ``until`` is
    exclusive, and INTEGER_MAX for the last run. Requires format 5."""
    query = (
        "SELECT max(revision, :first), coalesce(until, (SELECT min(revision) FROM authorship"
        f" WHERE revision > run.revision), :end), {_COLUMNS} FROM authorship run WHERE type != '' AND revision >="
        " coalesce((SELECT max(revision) FROM authorship WHERE revision <= :first), 0) ORDER BY revision"
    )
    with closing(db.execute(query, {"first": after + 1, "end": INTEGER_MAX})) as rows:
        for first, until, *fields in rows:
            if first < until:
                yield first, until, Author(*fields)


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
    def __init__(self, db: sqlite3.Connection, meta: StateMeta, rows: InsertBuffer) -> None:
        self._db, self._meta, self._rows = db, meta, rows
        self._last: Author | None = None  # of the last run; cached so that a write needs no query

    def reset_cache(self) -> None:
        self._last = None

    def record(self, first: int, author: Author | None) -> None:
        """Make ``author`` the author of the revisions from ``first`` on."""
        author = author or _NOBODY
        if author is self._last or self._meta.format < AUTHORS_SINCE:
            return
        if self._last is None:
            row = self._db.execute(f"SELECT {_COLUMNS} FROM authorship ORDER BY revision DESC LIMIT 1").fetchone()
            self._last = _NOBODY if row is None else Author(*row)
        if author != self._last:
            self._rows.add("authorship", (first, author.type, author.name, author.provider, author.subject, None, 0))
        self._last = author
