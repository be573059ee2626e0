"""Lists the changes of one author: those of the tree, and those that an undo cannot reverse."""

import sqlite3
from typing import NamedTuple

from raftfs.common import buckets, paths
from raftfs.server.state.queries.events import Change, Event
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.tables.lasting_changes import Kind, LastingChange
from raftfs.server.state.undo.changes import Selection, read_changes
from raftfs.server.state.undo.lasting import LISTED_CHANGES_MAX, describe, list_lasting_changes
from raftfs.server.state.undo.path_states import state_at


class ListedChange(NamedTuple):
    """``change`` is None unless it is a change of the tree. The others are as in ``models.undo.AuthorChange``."""

    kind: str
    path: str
    detail: str
    change: Change | None = None


class ListedEvent(NamedTuple):
    revision: int
    time_ms: int
    changes: list[ListedChange]


def list_changes(
    db: sqlite3.Connection, selection: Selection, current: int, limit: int
) -> tuple[list[ListedEvent], int | None]:
    """Return one page, newest first, and the ``until`` of the next (None after the last)."""
    events, next_until = read_changes(db, selection, current, limit)
    lasting = list_lasting_changes(db, selection, selection.since if next_until is None else next_until + 1)
    listed = [_list_lasting_change(one) for one in lasting[:LISTED_CHANGES_MAX]]
    for first_omitted in lasting[LISTED_CHANGES_MAX:]:
        more = ListedChange("configured", paths.ROOT, "made more such changes: list a shorter range")
        listed.append(ListedEvent(first_omitted.revision, first_omitted.time_ms, [more]))
    (oldest,) = db.execute("SELECT oldest FROM pruning").fetchone()
    for event in events:
        is_retained = event.since >= oldest
        changes = [
            ListedChange(one.kind, one.path, _describe_access(db, event, one) if is_retained else "", one)
            for one in event.changes
        ]
        listed.append(ListedEvent(event.revision, event.time_ms, changes))
    # Stable, so an event follows the other changes at its revision, which were made after it.
    listed.sort(key=lambda one: one.revision, reverse=True)
    return listed, next_until


def _list_lasting_change(change: LastingChange) -> ListedEvent:
    kind = "erased" if change.subject.kind is Kind.FORGOTTEN else "configured"
    return ListedEvent(change.revision, change.time_ms, [ListedChange(kind, change.subject.path, describe(change))])


def _describe_access(db: sqlite3.Connection, event: Event, change: Change) -> str:
    """Name the ACL and the bucket settings that a change has set, which its kind does not reveal."""
    if change.kind not in ("created", "modified", "metadata", "copied"):
        return ""
    raise_if_read_cancelled()
    after = state_at(db, change.path, event.revision)
    if not (after.is_public or change.kind == "metadata"):
        return ""
    before = state_at(db, change.path, event.since)
    if before.is_pruned or after.is_pruned:
        return ""
    found = [
        f"changed the bucket's setting {name}"
        for name, key in buckets.SETTING_KEYS.items()
        if before.configuration.get(key) != after.configuration.get(key)
    ]
    if after.is_public and not (before.is_public and change.kind == "metadata"):
        found.append("set the ACL public-read")
    elif before.is_public and not after.is_public:
        found.append("removed the ACL public-read")
    return ", ".join(found)
