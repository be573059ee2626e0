"""The lists of removed files and directories that can be brought back: from one directory, by name, and from all
directories below one, the newest first."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Final

from raftfs import limits, paths
from raftfs.server.state.commands import SetClock
from raftfs.server.state.formats import COMMANDS_SINCE
from raftfs.server.state.queries.events import stored_events
from raftfs.server.state.queries.key_history import KeyHistoryPage
from raftfs.server.state.queries.path_history import HistoryPage, Past, PastVersion, name_bindings
from raftfs.server.state.storage.cancellation import check_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX

REMOVALS_SINCE: Final = COMMANDS_SINCE[SetClock]
"""The first data format with the table ``removal``."""


def read_removed(
    db: sqlite3.Connection, directory: int, path: str, after: str, limit: int, current: int
) -> KeyHistoryPage:
    """Return a page of the files and directories that were removed from a directory: for each name after the name
    ``after`` that does not exist any more, the last version, unless it was renamed. ``directory``: the inode of
    ``path``; ``current``: the present revision."""
    past, found = Past(db, current), list[PastVersion]()
    for looked_at, (name, is_removed) in enumerate(_ended(db, directory, path, after)):
        if len(found) == limit or looked_at == limits.PAGE_SCAN_ENTRIES_MAX:
            return KeyHistoryPage(found, [], after)
        after = name
        if is_removed:
            found += [one for one in past.page(paths.join(path, name), 1).entries if one.removed]
    return KeyHistoryPage(found, [])


def _ended(db: sqlite3.Connection, directory: int, path: str, after: str) -> Iterator[tuple[str, bool]]:
    """Yield all names of the past in a directory, and whether the last file or directory with the name was removed and
    the name does not exist now. Names from a time when the directory had another path are left out: they are not part
    of this path's history, and a page that ends at one would reveal it."""
    stays = [stay for stay in name_bindings(db, path) if stay and stay.inode == directory] if path != paths.ROOT else []
    query = (
        "SELECT name, max(rev_from), rev_to, gone AND NOT EXISTS"  # gone is that of the row with the maximum
        " (SELECT 1 FROM dirent WHERE dirent.parent = dirent_past.parent AND dirent.name = dirent_past.name)"
        " FROM dirent_past WHERE parent = ? AND name > ? GROUP BY name ORDER BY name"
    )
    with closing(db.execute(query, (directory, after))) as rows:
        for name, since, until, is_removed in rows:
            check_cancelled()
            if path == paths.ROOT or any(since < stay.until and stay.since < until for stay in stays):
                yield name, bool(is_removed)


def read_removals(db: sqlite3.Connection, path: str, before: int | None, limit: int, current: int) -> HistoryPage:
    """Return a page of the files and directories that were removed from the directory ``path`` and all below it, the
    newest first, from before the revision ``before`` (None: from the newest on).

    A file is left out if another one was at its path later, whose history has it. A directory is not, as its history
    does not show what was in it. ``current``: the present revision.
    """
    past, found = Past(db, current), list[PastVersion]()
    query = (
        "SELECT revision, path, EXISTS (SELECT 1 FROM dirent_past WHERE rev_to = revision AND gone) FROM removal"
        " WHERE revision < ? ORDER BY revision DESC"
    )
    before = INTEGER_MAX if before is None else before
    with closing(db.execute(query, (before,))) as rows:
        for looked_at, (revision, removed, is_gone) in enumerate(rows):
            if len(found) == limit or looked_at == limits.PAGE_SCAN_ENTRIES_MAX:
                return HistoryPage(found, [], before)
            before = revision
            if is_gone and paths.is_inside(removed, path):  # not, if it was brought back
                found += _removed_at(past, removed, revision)
    return HistoryPage(found, [])


def _removed_at(past: Past, path: str, revision: int) -> list[PastVersion]:
    """Return the version of a path that its removal ended, unless it is a file and others were at the path later."""
    last = past.page(path, 1).entries
    if last and last[0].until != revision:
        last = [one for one in past.page(path, 1, revision).entries if one.stat.is_directory]
    return [one for one in last if one.removed and one.until == revision]


def note_earlier_removals(db: sqlite3.Connection) -> None:
    """Fill the table of removals with those that the events still tell. The names of each event are looked up in their
    order, as a transaction may have removed several."""
    for event in stored_events(db):
        last = event.since
        for change in event.changes:
            if change.kind != "removed":
                continue
            (found,) = db.execute(
                "SELECT min(rev_to) FROM dirent_past WHERE rev_to > ? AND rev_to <= ? AND name = ? AND gone",
                (last, event.revision, paths.split(change.path)[1]),
            ).fetchone()
            if found is not None:
                note_removal(db, found, change.path)
                last = found


def note_removal(db: sqlite3.Connection, revision: int, path: str) -> None:
    """Remember that the file or directory at a path was removed with this revision."""
    db.execute("INSERT INTO removal VALUES (?, ?)", (revision, path))


def forget_removals(db: sqlite3.Connection, oldest: int) -> None:
    """Delete the removals that led to revisions up to ``oldest``."""
    db.execute("DELETE FROM removal WHERE revision <= ?", (oldest,))
