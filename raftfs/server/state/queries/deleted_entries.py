"""Lists deleted entries that can be restored: those of one directory by name, or those of a subtree newest first."""

import heapq
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from itertools import groupby, islice
from operator import itemgetter

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.errors import Pruned
from raftfs.server.state.queries.events import iter_stored_events
from raftfs.server.state.queries.gradual_deletion import find_gradual_deletion, was_only_for_delete_marker
from raftfs.server.state.queries.key_history import KeyHistoryPage
from raftfs.server.state.queries.path_history import (
    EntryFilter,
    HistoryPage,
    NameBinding,
    PastVersion,
    PathHistory,
    VersionSpan,
    name_bindings,
)
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.locked_versions import BELOW_SQL, rows_of_revision, select_locked_rows
from raftfs.server.state.version_tables.retained_versions import next_retained_path


class _RestorePoints:
    """Moves the ``at`` of emptied directories to before their deletion began. ``scanned`` counts the work for that."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self.scanned = 0

    def adjust(self, entries: list[PastVersion]) -> Iterator[PastVersion]:
        for deleted in entries:
            path = deleted.stat.path
            if not deleted.stat.is_directory:
                yield deleted
            elif (deletion := find_gradual_deletion(self._db, path, deleted.until)) is not None:
                self.scanned += len(deletion.names)
                yield msgspec.structs.replace(deleted, at=deletion.before)
            elif not was_only_for_delete_marker(self._db, path, deleted.until):
                yield deleted


def list_deleted_entries(
    db: sqlite3.Connection,
    directory: int,
    path: str,
    after: str,
    limit: int,
    current: int,
    shows: EntryFilter | None = None,
) -> KeyHistoryPage:
    """Return a page of the entries deleted from ``path``, whose inode is ``directory``: the last version of each name
    after ``after`` that no longer exists and was not renamed. ``current``: the current revision."""
    history, found = PathHistory(db, current, shows), list[PastVersion]()
    points = _RestorePoints(db)
    names = _iter_former_names(db, directory, path, after)
    if history.has_retained_versions:
        merged = heapq.merge(names, _iter_retained_names(db, directory, path, after))
        names = (max(same) for _, same in groupby(merged, key=itemgetter(0)))
    start = after
    for scanned, (name, is_removed) in enumerate(names):
        if after != start and (len(found) == limit or scanned + points.scanned >= limits.PAGE_SCAN_ENTRIES_MAX):
            return KeyHistoryPage(found, [], after)
        count = len(found)
        if is_removed:
            found += points.adjust(_last_version_if_deleted(db, history, paths.join(path, name)))
        if shows is None or len(found) > count or _was_name_in(db, directory, name):
            after = name
    return KeyHistoryPage(found, [])


def _was_name_in(db: sqlite3.Connection, directory: int, name: str) -> bool:
    query = "SELECT 1 FROM dirent_past WHERE parent = ? AND name = ?"
    return db.execute(query, (directory, name)).fetchone() is not None


def _last_version_if_deleted(db: sqlite3.Connection, history: PathHistory, path: str) -> list[PastVersion]:
    """Return the last version of a path that does not exist. A retained version counts even if it was first replaced by
    a version that has since been pruned."""
    return [
        msgspec.structs.replace(one, removed=True)
        for one in history.read_page(path, 1).entries
        if one.removed or one.is_kept or (history.has_locked_versions and rows_of_revision(db, path, one.stat.revision))
    ]


def _iter_retained_names(db: sqlite3.Connection, directory: int, path: str, after: str) -> Iterator[tuple[str, bool]]:
    """Yield (name, is deleted) for each file of a directory that has retained versions. A subdirectory with such
    versions is yielded as ("name/", False), so that the caller can bound the work."""
    top = path.rstrip("/")
    while True:
        start = f"{after[:-1]}0" if after.endswith("/") else f"{after}\0"
        if (found := next_retained_path(db, f"{top}/{start}", f"{top}0")) is None:
            return
        name, slash, _ = found[len(top) + 1 :].partition("/")
        after = name + slash
        yield after, not slash and namespace.lookup_inode(db, directory, name) is None


def _iter_former_names(db: sqlite3.Connection, directory: int, path: str, after: str) -> Iterator[tuple[str, bool]]:
    """Yield (name, is still deleted) for each former entry of a directory. Skip entries from when the directory was not
    at ``path``: they are not in this path's history, and a page cursor would leak their names."""
    unread = (binding for binding in name_bindings(db, path) if binding is not None)
    bindings: list[NameBinding] = []
    read_back_to = INTEGER_MAX
    query = (
        "SELECT name, max(rev_from), rev_to, gone AND NOT EXISTS"  # gone comes from the row with the maximum
        " (SELECT 1 FROM dirent WHERE dirent.parent = dirent_past.parent AND dirent.name = dirent_past.name)"
        " FROM dirent_past WHERE parent = ? AND name > ? GROUP BY name ORDER BY name"
    )
    with closing(db.execute(query, (directory, after))) as rows:
        for name, since, until, is_removed in rows:
            raise_if_read_cancelled()
            while since < read_back_to and (older := next(unread, None)) is not None:
                read_back_to = older.since
                if older.inode == directory:
                    bindings.append(older)
            if any(since < binding.until and binding.since < until for binding in bindings):
                yield name, bool(is_removed)


def list_recent_deletions(
    db: sqlite3.Connection, path: str, before: int | None, limit: int, current: int, shows: EntryFilter | None = None
) -> HistoryPage:
    """Return a page of the entries deleted in the subtree ``path`` before the revision ``before``, newest first.

    That includes those whose path is in use again, replaced directories, and ``path`` itself if it was deleted or
    replaced with an ancestor. ``current``: the current revision.
    """
    history, found = PathHistory(db, current, shows), list[PastVersion]()
    points = _RestorePoints(db)
    query = (
        "SELECT revision, path, EXISTS (SELECT 1 FROM dirent_past WHERE rev_to = revision AND gone) FROM removal"
        " WHERE revision < ? ORDER BY revision DESC"
    )
    before = INTEGER_MAX if before is None else before
    with closing(db.execute(query, (before,))) as rows:
        locked = _iter_locked_removals(db, before) if history.has_locked_versions else ()
        merged = groupby(heapq.merge(rows, locked, key=itemgetter(0), reverse=True), key=itemgetter(0))
        for scanned, (revision, same) in enumerate(merged):
            if len(found) == limit or scanned + points.scanned >= limits.PAGE_SCAN_ENTRIES_MAX:
                return HistoryPage(found, [], before)
            before = revision
            count = len(found)
            for _, removed, is_gone in same:
                if removed is None:
                    if len(found) == count:
                        found += _locked_versions_deleted_at(db, history, path, revision, limit - count)
                elif not is_gone:  # it was undeleted
                    continue
                elif paths.is_inside(removed, path):
                    found += points.adjust(_version_deleted_at(db, history, removed, revision))
                elif paths.is_inside(path, removed) and _existed_at(db, path, revision - 1):
                    found += _version_deleted_at(db, history, path, revision)
    return HistoryPage(found, [])


def _iter_locked_removals(db: sqlite3.Connection, before: int | None) -> Iterator[tuple[int, None, bool]]:
    """Yield the revisions that deleted files with locked versions, newest first, like rows of ``removal``."""
    query = "SELECT max(removed_at) FROM locked_version WHERE removed_at < ?"
    while (before := db.execute(query, (before,)).fetchone()[0]) is not None:
        yield before, None, False


def _locked_versions_deleted_at(
    db: sqlite3.Connection, history: PathHistory, top: str, revision: int, limit: int
) -> list[PastVersion]:
    """Return the locked versions of up to ``limit`` files below ``top`` that are missing since ``revision``."""
    clauses = f"removed_at = :at AND {BELOW_SQL.replace('path', '+path')} LIMIT :limit"
    return [
        one
        for row in select_locked_rows(db, clauses, at=revision, top=top, limit=limit)
        for one in _last_version_if_deleted(db, history, row.path)
        if one.since == row.since
    ]


def _existed_at(db: sqlite3.Connection, path: str, revision: int) -> bool:
    try:
        return namespace.find(db, path, revision) is not None
    except Pruned:
        return False


def _version_deleted_at(db: sqlite3.Connection, history: PathHistory, path: str, revision: int) -> list[PastVersion]:
    """Return the version of a path that was deleted at ``revision``, unless it is gone or has been restored."""
    for one in islice(history.iter_for_read(path, revision), limits.PAGE_SCAN_ENTRIES_MAX):
        if isinstance(one, VersionSpan):
            if one.until != revision or _has_same_data_now(db, path, one):
                break
            return [one._replace(removed=True).to_past_version(db, path)]
        if isinstance(one, int) and 0 < one < revision:  # all that follows has ended earlier
            break
    return []


def _has_same_data_now(db: sqlite3.Connection, path: str, deleted: VersionSpan) -> bool:
    """Return True if a file is back at its path as a copy, as after a rollback."""
    present = namespace.find(db, path) if deleted.is_file else None
    return present is not None and (present.content, present.size) == (deleted.version.content, deleted.version.size)


def backfill_removal_table(db: sqlite3.Connection) -> None:
    """Fill the ``removal`` table from the retained events. The names in an event are looked up in order, because a
    transaction may have deleted several."""
    for event in iter_stored_events(db):
        last = event.since
        for change in event.changes:
            if change.kind != "removed":
                continue
            (found,) = db.execute(
                "SELECT min(rev_to) FROM dirent_past WHERE rev_to > ? AND rev_to <= ? AND name = ? AND gone",
                (last, event.revision, paths.split(change.path)[1]),
            ).fetchone()
            if found is not None:
                record_removal(db, found, change.path)
                last = found


def record_removal(db: sqlite3.Connection, revision: int, path: str) -> None:
    db.execute("INSERT INTO removal VALUES (?, ?)", (revision, path))


def prune_removals(db: sqlite3.Connection, oldest: int) -> None:
    """Delete the ``removal`` rows up to and including the revision ``oldest``."""
    db.execute("DELETE FROM removal WHERE revision <= ?", (oldest,))
