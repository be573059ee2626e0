"""The ``lasting_change`` table: who has changed what an undo cannot reverse, because the history does not cover it.

These changes have no event, and use no revision. A row has the revision that was current, so it belongs to every range
that includes or begins at that revision. Rows are kept as long as the events, and at most as many.
"""

import sqlite3
from collections.abc import Generator
from contextlib import closing
from enum import StrEnum
from typing import Final, NamedTuple

from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import StateMeta

UNDO_SNAPSHOT_PREFIX: Final = "before-undo-r"  # followed by the revision at which the undo began


class Kind(StrEnum):
    """The values are stored."""

    SHARE = "share"
    TOKEN = "token"
    BINDING = "binding"
    ACCESS_POLICY = "access_policy"
    QUOTA = "quota"
    RULE = "rule"
    ALL_RULES = "all_rules"  # of a directory that was deleted, moved or replaced
    HISTORY_POLICY = "history_policy"
    OBJECT_LOCK = "object_lock"
    SNAPSHOT = "snapshot"
    SETTING = "setting"
    CORS_ORIGINS = "cors_origins"

    # These have no state that could be compared later.
    PERSON = "person"
    DESCENDANTS = "descendants"
    VERSION_LOCK = "version_lock"
    OLD_VERSION = "old_version"
    FORGOTTEN = "forgotten"
    UNDO = "undo"  # marks where an undo by the author began


class Subject(NamedTuple):
    """``path`` is the root for what concerns the whole cluster. ``name`` is empty if the path identifies it."""

    kind: Kind
    path: str
    name: str = ""


class LastingChange(NamedTuple):
    """``old``, ``new``: the subject's state (see ``undo.subject_states``), or None while it did not exist. For
    FORGOTTEN, ``old`` is the revision of the oldest deleted version if the author had written all, and otherwise 0."""

    number: int
    revision: int
    time_ms: int
    subject: Subject
    old: str | None
    new: str | None


def record_lasting_change(
    db: sqlite3.Connection, meta: StateMeta, author: str, subject: Subject, old: str | None, new: str | None
) -> None:
    row = (author, meta.revision, meta.clock_ms, subject.kind.value, subject.path, subject.name, old, new)
    number = db.execute("INSERT INTO lasting_change VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?)", row).lastrowid
    db.execute("DELETE FROM lasting_change WHERE number <= ? - ?", (number, meta.rules.events_max))
    # One row that precedes all events stays, as the evidence that no later one is missing.
    db.execute(
        "DELETE FROM lasting_change WHERE number = (SELECT min(number) FROM lasting_change)"
        " AND (SELECT revision FROM lasting_change ORDER BY number LIMIT 1 OFFSET 1)"
        " < (SELECT since FROM event ORDER BY revision LIMIT 1)"
    )


def iter_lasting_changes(
    db: sqlite3.Connection, author: str, first: int, last: int, *, newest_first: bool = False
) -> Generator[LastingChange]:
    """Yield the changes that an author has made while a revision from ``first`` to ``last`` was current."""
    if active_format(db) < Since.LASTING_CHANGES:
        return
    order = "DESC" if newest_first else "ASC"
    query = (
        "SELECT number, revision, time_ms, kind, path, name, old, new FROM lasting_change"
        f" WHERE author = ? AND revision BETWEEN ? AND ? ORDER BY revision {order}, number {order}"
    )
    with closing(db.execute(query, (author, first, last))) as rows:
        for number, revision, time_ms, kind, path, name, old, new in rows:
            yield LastingChange(number, revision, time_ms, Subject(Kind(kind), path, name), old, new)


def are_lasting_changes_retained(db: sqlite3.Connection, since: int) -> bool:
    """Return False if rows from this revision on may have been deleted for their number."""
    if active_format(db) < Since.LASTING_CHANGES:
        return True
    oldest = db.execute("SELECT number, revision FROM lasting_change ORDER BY number LIMIT 1").fetchone()
    if oldest is None:
        return True
    number, revision = oldest
    return bool(number == 1 or revision < since)
