"""The table ``forgotten``: versions and removals that the history of a path must not list any more.

The row of a forgotten version often has to stay for a while: a client may be reading it, a snapshot shows it, or
another path had the same file. And a removal has no row of its own, but follows from the version before it, which may
stay. So this table lists what history has to leave out: for a path, the version with a revision, or the removal at that
revision. ``inode`` is set if the version's row has to be deleted as soon as it is not needed any more, and 0 otherwise.
"""

from __future__ import annotations

import sqlite3
from typing import Final, NamedTuple

from raftfs.server.state.commands import Forget
from raftfs.server.state.formats import COMMANDS_SINCE

FORGOTTEN_SINCE: Final = COMMANDS_SINCE[Forget]
"""The data format in which the table was added."""


def has_forgotten(db: sqlite3.Connection) -> bool:
    """Return True if the table exists and has rows."""
    if db.execute("PRAGMA user_version").fetchone()[0] < FORGOTTEN_SINCE:
        return False
    return bool(db.execute("SELECT EXISTS (SELECT 1 FROM forgotten)").fetchone()[0])


class Forgotten(NamedTuple):
    """A version or removal that is left out of a path's history up to the revision ``until``.

    If the same version became the present one again, as later ones were forgotten, ``back`` is the revision at which it
    did, and ``since`` the first revision at which the path had it originally. Both are 0 otherwise.
    """

    until: int
    back: int
    since: int


def load_forgotten(db: sqlite3.Connection, path: str) -> dict[int, Forgotten]:
    """Return the rows of a path, by the revision of the version or removal."""
    rows = db.execute(
        "SELECT revision, max(until), max(back), max(since) FROM forgotten WHERE path = ? GROUP BY revision", (path,)
    ).fetchall()
    return {revision: Forgotten(*row) for revision, *row in rows}


def add_forgotten(
    db: sqlite3.Connection, path: str, revision: int, until: int, *, inode: int = 0, back: int = 0, since: int = 0
) -> None:
    db.execute(
        "INSERT INTO forgotten VALUES (:path, :revision, :inode, :until, :back, :since)"
        " ON CONFLICT DO UPDATE SET until = max(until, :until), back = max(back, :back), since = max(since, :since)",
        {"path": path, "revision": revision, "inode": inode, "until": until, "back": back, "since": since},
    )


def delete_waiting(db: sqlite3.Connection, inode: int, revision: int) -> bool:
    """Delete the row of a forgotten version that waited for its deletion. Returns True if there was one."""
    return db.execute("DELETE FROM forgotten WHERE inode = ? AND revision = ?", (inode, revision)).rowcount > 0


_UNREADABLE: Final = (
    "until <= (SELECT min(oldest, COALESCE((SELECT min(revision) FROM snapshot), oldest)) FROM pruning)"
)


def has_unreadable(db: sqlite3.Connection) -> bool:
    """Return True if the table has rows for versions that no kept revision and no snapshot can show any more."""
    return bool(db.execute(f"SELECT EXISTS (SELECT 1 FROM forgotten WHERE {_UNREADABLE})").fetchone()[0])


def delete_unreadable(db: sqlite3.Connection, limit: int) -> int:
    """Delete up to ``limit`` rows for such versions. Returns how many there were."""
    return db.execute(
        "DELETE FROM forgotten WHERE (path, revision, inode) IN"
        f" (SELECT path, revision, inode FROM forgotten WHERE {_UNREADABLE} ORDER BY until LIMIT ?)",
        (limit,),
    ).rowcount
