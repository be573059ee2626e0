"""``SetReadHolds``: records and releases read holds (see ``version_tables.read_holds``)."""

import sqlite3
from contextlib import suppress

from raftfs.errors import Pruned
from raftfs.server.state.commands import Code, ReadHold, Result, SetReadHolds
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.snapshots import delete_snapshot, require_revision_not_pruned
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.queries.listing import TreeView
from raftfs.server.state.rejections import check_path, check_range
from raftfs.server.state.tables.namespace import VERSION_COLUMNS, VersionRow
from raftfs.server.state.tables.revision_spans import effective_read_revision
from raftfs.server.state.version_tables.kept_versions import find_imported_version_at
from raftfs.server.state.version_tables.read_holds import READ_HOLD_PREFIX, find_held_version, snapshot_name_of
from raftfs.server.state.version_tables.retained_versions import find_retained_version_at


def find_entry_of_hold(db: sqlite3.Connection, hold: ReadHold) -> VersionRow | None:
    """Return the file or directory that the hold's reader sees, or None if it is too late to protect it.

    The result decides what a log entry does, so it can change only with a data format. That is why it does not share
    the lookup of ``reads.entries``, which may change in any release, and also fails for a pruned directory.
    """
    found = find_held_version(db, hold.path, hold.revision) or find_imported_version_at(db, hold.path, hold.revision)
    if found is not None:
        return found
    try:
        require_revision_not_pruned(db, hold.revision)
        # A directory has entries to protect even if its own attributes are pruned.
        found = TreeView(db, effective_read_revision(db, hold.revision), placeholders=True).find(hold.path)
    except Pruned:
        return find_retained_version_at(db, hold.path, hold.revision)
    if found is not None and found.is_placeholder and not found.is_directory:
        return find_retained_version_at(db, hold.path, hold.revision)
    return found


def is_readable_without_holds(db: sqlite3.Connection, hold: ReadHold) -> bool:
    """Return True if the history, a snapshot or a retained copy has what a hold refers to. No command depends on it."""
    if _is_revision_in_history(db, hold.revision):
        with suppress(Pruned):
            found = TreeView(db, effective_read_revision(db, hold.revision), placeholders=True).find(hold.path)
            if found is not None and (found.is_directory or not found.is_placeholder):
                return True
    if find_imported_version_at(db, hold.path, hold.revision) is not None:
        return True
    return find_retained_version_at(db, hold.path, hold.revision) is not None


def _is_revision_in_history(db: sqlite3.Connection, revision: int) -> bool:
    query = (
        "SELECT 1 FROM pruning WHERE oldest <= :revision"
        " UNION ALL SELECT 1 FROM snapshot WHERE revision = :revision AND name NOT GLOB :holds LIMIT 1"
    )
    return db.execute(query, {"revision": revision, "holds": f"{READ_HOLD_PREFIX}*"}).fetchone() is not None


class ReadHoldRecorder:
    def __init__(self, tree: FileTree) -> None:
        self._contents = tree.contents
        self._db = tree.db
        self._meta = tree.meta

    def set(self, _context: CommandContext, command: SetReadHolds) -> Result:
        self._validate([*command.added, *command.released])
        # Additions come first, because a released hold may be what keeps their revision readable.
        for hold in command.added:
            self._add(hold)
        for hold in command.released:
            self._release(hold)
        return Result(Code.OK, self._meta.revision)

    def _validate(self, holds: list[ReadHold]) -> None:
        rules = self._meta.rules
        check_range("number of holds", len(holds), 0, rules.prune_rows_max)
        check_range("number of names", sum(hold.path.count("/") for hold in holds), 0, rules.undelete_rows_max)
        for hold in holds:
            check_path(hold.path, rules)
            check_range("revision", hold.revision, 0, self._meta.revision)

    def _add(self, hold: ReadHold) -> None:
        found = find_entry_of_hold(self._db, hold)
        if found is None:
            return
        if found.is_directory:
            row = (snapshot_name_of(hold), effective_read_revision(self._db, hold.revision), self._meta.clock_ms)
            self._db.execute("INSERT OR IGNORE INTO snapshot (name, revision, created_ms) VALUES (?, ?, ?)", row)
            return
        inserted = self._db.execute(
            f"INSERT OR IGNORE INTO read_hold (path, revision, {VERSION_COLUMNS}) VALUES (?{', ?' * 9})",
            (hold.path, hold.revision, *found),
        )
        if inserted.rowcount:
            self._contents.add_reference(found.content)

    def _release(self, hold: ReadHold) -> None:
        version = find_held_version(self._db, hold.path, hold.revision)
        if version is not None:
            self._db.execute("DELETE FROM read_hold WHERE path = ? AND revision = ?", (hold.path, hold.revision))
            self._contents.release(version.content)
        name = snapshot_name_of(hold)
        snapshot = self._db.execute("SELECT revision FROM snapshot WHERE name = ?", (name,)).fetchone()
        if snapshot is not None:
            delete_snapshot(self._db, name, snapshot[0])
