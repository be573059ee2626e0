"""The revisions of commands that take several of them: transactions, and copies of directories.

Such a command is atomic, so no read may show half of it. A read at any of its revisions shows the tree of the last one.
So each version can be read at its own revision. The table ``jump`` has the first and last revision of each such
command.
"""

from __future__ import annotations

import sqlite3


def add_revision_span(db: sqlite3.Connection, first: int, last: int) -> None:
    """Note that a command took the revisions from ``first`` to ``last``. Does nothing if that is only one."""
    if last > first:
        db.execute("INSERT INTO jump VALUES (?, ?)", (first, last))


def visible_revision(db: sqlite3.Connection, revision: int) -> int:
    """Return the revision whose tree a read at ``revision`` shows. A revision that was pruned is returned unchanged."""
    around = _span_around(db, revision)
    return revision if around is None or revision < _oldest(db) else around[1]


def last_shown_before(db: sqlite3.Connection, revision: int) -> int:
    """Return the last revision at which a read does not yet show the change that came with ``revision``."""
    around = _span_around(db, revision - 1)
    return revision - 1 if around is None else around[0] - 1


def first_with(db: sqlite3.Connection, revision: int) -> int:
    """Return the first revision of the command that took ``revision``."""
    row = db.execute(
        "SELECT first, last FROM jump WHERE first <= ? ORDER BY first DESC LIMIT 1", (revision,)
    ).fetchone()
    return row[0] if row is not None and revision <= row[1] else revision


def forget_revision_spans(db: sqlite3.Connection, limit: int) -> int:
    """Delete up to ``limit`` rows for revisions that cannot be read any more. Returns how many there were."""
    return db.execute(
        "DELETE FROM jump WHERE first IN"
        " (SELECT first FROM jump WHERE first <= :oldest AND last <= :oldest ORDER BY first LIMIT :limit)",
        {"oldest": _oldest(db), "limit": limit},
    ).rowcount


def _span_around(db: sqlite3.Connection, revision: int) -> tuple[int, int] | None:
    """Return the first and last revision of the command that took ``revision``. None if ``revision`` is the last or
    only one of them."""
    row: tuple[int, int] | None = db.execute(
        "SELECT first, last FROM jump WHERE first <= ? ORDER BY first DESC LIMIT 1", (revision,)
    ).fetchone()
    return row if row is not None and revision < row[1] else None


def _oldest(db: sqlite3.Connection) -> int:
    return int(db.execute("SELECT oldest FROM pruning").fetchone()[0])
