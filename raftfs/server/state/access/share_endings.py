"""Ends shares with their file or directory, so that the next owner of its name is not published.

After every operation, each share's path has an entry of the kind that was shared. ``CommandExecutor`` keeps that true
for all commands at once, from the change that it reports to watches.
"""

import sqlite3
from typing import Final

from raftfs.common import paths
from raftfs.server.state.access.shares import (
    delete_shares,
    find_shares_within,
    has_shares_below,
    mark_shares_of_files,
    select_shares,
)
from raftfs.server.state.commands import Share
from raftfs.server.state.context import CommandContext
from raftfs.server.state.queries.events import Change
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.batch_insert import InsertBuffer

_DIRECTORIES_CACHED_MAX: Final = 4096


class ShareEndings:
    def __init__(self, db: sqlite3.Connection, rows: InsertBuffer) -> None:
        self._db = db
        self._rows = rows
        self._unshared = set[str]()  # directories without shares below them, so that deleting a file needs no query

    def reset_cache(self) -> None:
        """Call this before any command that may create a share, and after a rollback."""
        self._unshared.clear()

    def end_after(self, context: CommandContext, change: Change) -> list[Share]:
        """End the shares whose file or directory ``change`` has taken away, and return them."""
        ended = []
        if change.kind == "removed":
            ended += self._find_within(context, change.path)
        elif change.kind == "renamed":
            assert change.source is not None
            ended += self._find_within(context, change.source)
        if change.replaced and (overwritten := self._find_within(context, change.path)):
            self._rows.flush()
            ended += [share for share in overwritten if not _has_entry(self._db, share)]
            # These stay, so each operation of a transaction could look them up again.
            context.progress.searched_rows += sum(share.path.count("/") for share in overwritten)
        if ended:
            delete_shares(self._db, ended)
        return ended

    def _find_within(self, context: CommandContext, path: str) -> list[Share]:
        parent, _ = paths.split(path)
        if parent in self._unshared:
            return []
        # A transaction that is rejected brings back the shares that it has ended, so it must not fill the cache.
        if context.transaction is not None or has_shares_below(self._db, parent):
            return find_shares_within(self._db, path)
        if len(self._unshared) >= _DIRECTORIES_CACHED_MAX:
            self._unshared.clear()
        self._unshared.add(parent)
        return []


def end_shares_without_entry(db: sqlite3.Connection) -> None:
    """End the shares that an earlier format has left behind. A standby may have stored one before its file arrived."""
    mark_shares_of_files(db)
    delete_shares(db, [share for share in select_shares(db, "TRUE") if not _has_entry(db, share)])


def _has_entry(db: sqlite3.Connection, share: Share) -> bool:
    found = namespace.find(db, share.path)
    return found is not None and found.is_directory != share.is_of_file
