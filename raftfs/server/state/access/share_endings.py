"""Ends shares with their file or directory, so that the next owner of its name is not published.

After every operation, each share's path has an entry of the kind that was shared. ``CommandExecutor`` keeps that true
for all commands at once, from the change that it reports to watches.
"""

import sqlite3

from raftfs.server.state.access.shares import delete_shares, find_shares_within, mark_shares_of_files, select_shares
from raftfs.server.state.commands import Share
from raftfs.server.state.context import CommandContext
from raftfs.server.state.queries.events import Change
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.batch_insert import InsertBuffer


def end_shares_after(
    db: sqlite3.Connection, rows: InsertBuffer, context: CommandContext, change: Change
) -> list[Share]:
    """End the shares whose file or directory ``change`` has taken away, and return them."""
    ended = []
    if change.kind == "removed":
        ended += find_shares_within(db, change.path)
    elif change.kind == "renamed":
        assert change.source is not None
        ended += find_shares_within(db, change.source)
    if change.replaced and (overwritten := find_shares_within(db, change.path)):
        rows.flush()
        ended += [share for share in overwritten if not _has_entry(db, share)]
        # These stay, so each operation of a transaction could look them up again.
        context.progress.searched_rows += sum(share.path.count("/") for share in overwritten)
    if ended:
        delete_shares(db, ended)
    return ended


def end_shares_without_entry(db: sqlite3.Connection) -> None:
    """End the shares that an earlier format has left behind. A standby may have stored one before its file arrived."""
    mark_shares_of_files(db)
    delete_shares(db, [share for share in select_shares(db, "TRUE") if not _has_entry(db, share)])


def _has_entry(db: sqlite3.Connection, share: Share) -> bool:
    found = namespace.find(db, share.path)
    return found is not None and found.is_directory != share.is_of_file
