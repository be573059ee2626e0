"""The revision ranges of commands that use several revisions: transactions and directory copies.

Such a command is atomic, so a read at any of its revisions sees the tree at its last one. This also keeps each version
readable at its own revision. The ``jump`` table has the first and last revision of each such command.
"""

import sqlite3


def add_revision_span(db: sqlite3.Connection, first: int, last: int) -> None:
    """Record that a command used the revisions ``first`` to ``last``, unless they are the same."""
    if last > first:
        db.execute("INSERT INTO jump VALUES (?, ?)", (first, last))


def effective_read_revision(db: sqlite3.Connection, revision: int) -> int:
    """Return the revision whose tree a read at ``revision`` sees. A pruned revision is returned unchanged."""
    around = _enclosing_span(db, revision)
    return revision if around is None or revision < _oldest_revision(db) else around[1]


def last_revision_before_command(db: sqlite3.Connection, revision: int) -> int:
    """Return the last revision before the command that used ``revision``, so a read at it sees none of its changes."""
    around = _enclosing_span(db, revision - 1)
    return revision - 1 if around is None else around[0] - 1


def first_revision_of_command(db: sqlite3.Connection, revision: int) -> int:
    row = db.execute(
        "SELECT first, last FROM jump WHERE first <= ? ORDER BY first DESC LIMIT 1", (revision,)
    ).fetchone()
    return row[0] if row is not None and revision <= row[1] else revision


def last_revision_of_command(db: sqlite3.Connection, revision: int) -> int:
    around = _enclosing_span(db, revision)
    return revision if around is None else around[1]


def prune_revision_spans(db: sqlite3.Connection, limit: int) -> int:
    """Delete up to ``limit`` spans whose revisions are no longer readable, and return the number deleted."""
    return db.execute(
        "DELETE FROM jump WHERE first IN"
        " (SELECT first FROM jump WHERE first <= :oldest AND last <= :oldest ORDER BY first LIMIT :limit)",
        {"oldest": _oldest_revision(db), "limit": limit},
    ).rowcount


def _enclosing_span(db: sqlite3.Connection, revision: int) -> tuple[int, int] | None:
    """Return the first and last revision of the command that used ``revision``, or None if ``revision`` is its last."""
    row: tuple[int, int] | None = db.execute(
        "SELECT first, last FROM jump WHERE first <= ? ORDER BY first DESC LIMIT 1", (revision,)
    ).fetchone()
    return row if row is not None and revision < row[1] else None


def _oldest_revision(db: sqlite3.Connection) -> int:
    return int(db.execute("SELECT oldest FROM pruning").fetchone()[0])
