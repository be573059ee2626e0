"""The ``version_change`` table: the paths whose versions have changed without an event.

Permanent deletions, locks and the tags of noncurrent versions do not advance the revision. A replicator reads this feed
to find them without comparing all versions. A *cursor* names a row by its number and time, so that a cursor from before
a rollback does not name a later row with the same number.

*Background* changes are listed only for backups, because a standby makes them itself: versions that are kept by a job
or that expire, locks that end, and corrected times. The root stands for all paths.

The feed reaches back at least as far as the events, as a reader that has missed events compares everything.
"""

import sqlite3
from typing import Final, NamedTuple

from raftfs.common.protocol.replication import OLDEST_CHANGE
from raftfs.compatibility.formats import Since
from raftfs.errors import Pruned
from raftfs.server.state import commands
from raftfs.server.state.command_properties import Changes
from raftfs.server.state.storage.schema import StateMeta

_EXPORT_EDITION: Final = 2
"""Part of each cursor. Raise it when the export gains versions that it used to omit: backups and standbys then compare
everything once. The cursors of release 0.3.0, which omitted some versions of restored buckets, have none."""
_START: Final = f"0-0-{_EXPORT_EDITION}"
_BACKGROUND: Final = -1  # in place of the revision, which only replicators need


class VersionChanges(NamedTuple):
    """``cursor``: where the next page starts. ``has_more``: that page is not empty."""

    paths: list[str]
    cursor: str
    has_more: bool


def record_changes_without_events(db: sqlite3.Connection, meta: StateMeta, command: commands.Command) -> None:
    """Handle a successful command, or one operation of a transaction."""
    if command.properties.changes is Changes.VERSIONS:
        for path in command.changed_histories():
            record_version_change(db, meta, path)


def record_version_change(db: sqlite3.Connection, meta: StateMeta, path: str, *, background: bool = False) -> None:
    if meta.format < Since.KEPT_VERSIONS:
        return
    row = (_BACKGROUND if background else meta.revision, meta.clock_ms, path)
    number = db.execute("INSERT INTO version_change VALUES (NULL, ?, ?, ?)", row).lastrowid
    db.execute("DELETE FROM version_change WHERE number <= ? - ?", (number, meta.rules.events_max))
    _prune_oldest_change(db)


def _prune_oldest_change(db: sqlite3.Connection) -> None:
    """Delete the oldest row if even the next one precedes all events. The newest of such rows stays, because the cursor
    of a reader that is up to date may still name it."""
    db.execute(
        "DELETE FROM version_change WHERE number = (SELECT min(number) FROM version_change)"
        " AND (SELECT time_ms FROM version_change ORDER BY number LIMIT 1 OFFSET 1)"
        " < (SELECT time_ms FROM event ORDER BY revision LIMIT 1)"
    )


def read_version_changes(
    db: sqlite3.Connection, after: str | None, until: int, limit: int, *, with_background: bool = False
) -> VersionChanges:
    """Return up to ``limit`` changes after a cursor that were made at revisions up to ``until``. Without a cursor,
    return none, and the cursor of the latest. Raises Pruned if the cursor is unknown."""
    if after is None:
        latest = db.execute("SELECT number, time_ms FROM version_change ORDER BY number DESC LIMIT 1").fetchone()
        return VersionChanges([], _START if latest is None else _format_cursor(*latest), False)
    query = "SELECT number, time_ms, revision, path FROM version_change WHERE number > ? ORDER BY number LIMIT ?"
    changed = dict[str, None]()  # an ordered set
    cursor = after
    start = 0 if after == OLDEST_CHANGE else _find_cursor(db, after)
    rows = db.execute(query, (start, limit + 1)).fetchall()
    if not start and not rows:
        cursor = _START
    for count, (number, time_ms, revision, path) in enumerate(rows):
        if revision > until:
            break
        if count == limit:
            return VersionChanges(list(changed), cursor, True)
        if with_background or revision != _BACKGROUND:
            changed[path] = None
        cursor = _format_cursor(number, time_ms)
    return VersionChanges(list(changed), cursor, False)


def _format_cursor(number: int, time_ms: int) -> str:
    return f"{number}-{time_ms}-{_EXPORT_EDITION}"


def _find_cursor(db: sqlite3.Connection, cursor: str) -> int:
    """Return the number of the row that a cursor names, or 0 for the start."""
    if cursor == _START:
        (first,) = db.execute("SELECT min(number) FROM version_change").fetchone()
        if first in (None, 1):
            return 0
    else:
        row = db.execute("SELECT number, time_ms FROM version_change WHERE number = ?", (cursor.partition("-")[0],))
        found = row.fetchone()
        if found is not None and _format_cursor(*found) == cursor:
            return int(found[0])
    raise Pruned("the changes of versions after this cursor are no longer retained: compare all versions")
