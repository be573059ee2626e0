"""``Prune``: deletes history beyond the retention settings, a bounded number of rows per command.

Past rows (old versions and names) are scanned twice, each time in the order of the revisions at which they ended:

- *By age*: rows that ended before the retention period are deleted. Revisions before ``oldest`` become unreadable.
- *By count*: when a version has ended, its file may have one old version too many. The oldest is then deleted, even if
  the rest of its revisions is still readable. From the revision ``whole`` on, no row is missing.

``version_limit`` decides which versions count. Rows that a snapshot or a read hold keeps (see ``protection``) are
rescanned when it is deleted. A forgotten version (see ``forgetting``) is always deleted.

Removing a directory only ends its name. The rows below it stay live until that name is pruned; then they end too, as of
the revision of the removal, and are pruned accordingly.
"""

import sqlite3
from contextlib import closing

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Prune, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.quotas import Quotas
from raftfs.server.state.files.snapshots import Snapshots, do_snapshots_need_prune
from raftfs.server.state.history.authorship_pruning import does_authorship_need_pruning, prune_authorship
from raftfs.server.state.history.index_pruning import do_indexes_need_pruning, prune_indexes
from raftfs.server.state.history.version_limit import CountedVersion, Successor, excess_versions
from raftfs.server.state.queries.deleted_entries import prune_removals
from raftfs.server.state.queries.protection import Deletion, EndedRow, LastName, Protections, read_window_s
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.clock_rewinds import load_clock_rewind
from raftfs.server.state.tables.contents import ContentRefCounts
from raftfs.server.state.tables.namespace import PRUNED_INODE
from raftfs.server.state.tables.revision_spans import prune_revision_spans
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.tables.time_index import prune_minute_index
from raftfs.server.state.tables.version_changes import record_version_change
from raftfs.server.state.version_tables.ended_object_locks import do_object_locks_need_pruning, take_ended_rows
from raftfs.server.state.version_tables.forgotten import (
    delete_obsolete_forgotten_rows,
    has_forgotten_rows,
    has_obsolete_forgotten_rows,
    pop_pending_deletion,
)
from raftfs.server.state.version_tables.locked_versions import delete_locked_row
from raftfs.server.state.version_tables.pruning_cursors import (
    PastRow,
    find_next_row,
    load_cursors,
    read_rows_after,
    store_cursors,
)
from raftfs.server.state.versioning.change_tracker import ChangeTracker, do_kept_versions_need_pruning

# A file whose last version was forgotten does not count as removed: an older version may have replaced it.
_IS_NAME_COUNTED = "gone OR inode = 0 OR EXISTS (SELECT 1 FROM version WHERE inode = d.inode)"
_VERSION_NOT_FORGOTTEN = " AND NOT EXISTS (SELECT 1 FROM forgotten WHERE inode = p.inode AND revision = p.rev_from)"


def _retention_start_ms(db: sqlite3.Connection, now_ms: int, rules: Rules) -> int:
    return now_ms - load_settings(db, rules)["history_age_s"] * 1000


def is_prune_due(db: sqlite3.Connection, now_ms: int, rules: Rules) -> bool:
    waiting = (
        "SELECT EXISTS (SELECT 1 FROM content_freed) OR EXISTS (SELECT 1 FROM directory_gone)"
        " OR COALESCE((SELECT last FROM jump ORDER BY first LIMIT 1) <= (SELECT oldest FROM pruning), 0)"
    )
    if do_snapshots_need_prune(db, now_ms, rules) or load_clock_rewind(db) is not None:
        return True
    if db.execute(waiting).fetchone()[0] or (has_forgotten_rows(db) and has_obsolete_forgotten_rows(db)):
        return True
    if do_object_locks_need_pruning(db, now_ms, rules) or does_authorship_need_pruning(db, rules):
        return True
    if do_kept_versions_need_pruning(db, now_ms, rules) or do_indexes_need_pruning(db):
        return True
    (oldest,) = db.execute("SELECT oldest FROM pruning").fetchone()
    by_age, by_count = load_cursors(db)
    first = find_next_row(db, by_age)
    if first is not None and (first.ended_ms <= _retention_start_ms(db, now_ms, rules) or first.rev_to <= oldest):
        return True
    first = find_next_row(db, by_count)
    return first is not None and first.ended_ms <= now_ms - 1000 * read_window_s(db, rules)


class HistoryPruner:
    def __init__(
        self,
        db: sqlite3.Connection,
        meta: StateMeta,
        contents: ContentRefCounts,
        snapshots: Snapshots,
        quotas: Quotas,
        tracker: ChangeTracker,
    ) -> None:
        self._db, self._meta, self._contents, self._snapshots = db, meta, contents, snapshots
        self._quotas = quotas
        self._tracker = tracker

    def prune(self, context: CommandContext, _command: Prune) -> Result:
        rules = self._meta.rules
        # Both precede the step, which reads the snapshots, the cursors and the keeping jobs' limit once.
        expired = self._snapshots.delete_expired_snapshots()
        kept = self._tracker.prune(context)
        step = _PruneStep(self._db, self._meta, self._contents, self._quotas)
        # The steps share one budget, so their order decides what an entry deletes, and is part of the data format.
        step.delete_unreferenced_contents()
        step.prune_removed_subtrees()
        step.prune_by_age(_retention_start_ms(self._db, self._meta.clock_ms, rules))
        step.prune_by_count(load_settings(self._db, rules)["history_versions"])
        # The remaining steps delete what lies behind the new horizon, and most read it from the table.
        step.save_progress()
        step.prune_revision_spans()
        step.prune_forgotten_table()
        step.release_ended_object_locks(self._meta)
        step.prune_authorship()
        step.prune_indexes()
        return Result(Code.OK, self._meta.revision, pruned=expired + kept + step.rows_done)


class _PruneStep:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta, contents: ContentRefCounts, quotas: Quotas) -> None:
        self._db = db
        self._version = meta.format
        self._rules = meta.rules
        self._contents = contents
        self._quotas = quotas
        self._by_age = Protections(db, meta, Deletion.AGE)
        self._by_count = Protections(db, meta, Deletion.COUNT)
        self._permanent = Protections(db, meta, Deletion.PERMANENT)
        self._oldest_readable, self._oldest_complete = db.execute("SELECT oldest, whole FROM pruning").fetchone()
        self._age_cursor, self._count_cursor = load_cursors(db)
        self._has_forgotten = has_forgotten_rows(db)
        self._rows_searched = 0  # older rows of the same files and names that pruning by count has read
        self.rows_done = 0

    @property
    def _remaining_row_budget(self) -> int:
        return max(0, self._rules.prune_rows_max - self.rows_done)

    def save_progress(self) -> None:
        self._db.execute("UPDATE pruning SET oldest = ?, whole = ?", (self._oldest_readable, self._oldest_complete))
        store_cursors(self._db, self._age_cursor, self._count_cursor)
        if Since.MINUTES <= self._version < Since.BOUNDED_STEPS:
            prune_minute_index(self._db, self._oldest_readable)
            prune_removals(self._db, self._oldest_readable)

    def prune_indexes(self) -> None:
        """These rows are cheap to delete, so they have a budget of their own."""
        if self._version >= Since.BOUNDED_STEPS:
            deleted = prune_indexes(self._db, self._oldest_readable, self._rules.prune_rows_max)
            self.rows_done = max(self.rows_done, deleted)

    def prune_revision_spans(self) -> None:
        self.rows_done += prune_revision_spans(self._db, self._remaining_row_budget)

    def prune_forgotten_table(self) -> None:
        if self._has_forgotten:
            self.rows_done += delete_obsolete_forgotten_rows(self._db, self._remaining_row_budget)

    def release_ended_object_locks(self, meta: StateMeta) -> None:
        if self._version >= Since.OBJECT_LOCK:
            rows, has_cursor_moved = take_ended_rows(self._db, meta, self._remaining_row_budget)
            if has_cursor_moved and not rows:
                self.rows_done = max(self.rows_done, 1)
            for row in rows:
                delete_locked_row(self._db, self._contents, row)
                record_version_change(self._db, meta, row.path, background=True)
                self.rows_done += 1

    def prune_authorship(self) -> None:
        self.rows_done += prune_authorship(self._db, self._remaining_row_budget, self._rules, self._version)

    def delete_unreferenced_contents(self) -> None:
        self.rows_done += self._contents.delete_unreferenced(self._remaining_row_budget)

    def prune_removed_subtrees(self) -> None:
        """Prune the entries that were left behind below deleted directories which have themselves been pruned."""
        path_column = "path" if self._version >= Since.PATHS_OF_REMOVED_TREES else "NULL"
        query = f"SELECT inode, rev_to, ended_ms, {path_column} FROM directory_gone ORDER BY inode LIMIT 1"
        while self._remaining_row_budget:
            directory = self._db.execute(query).fetchone()
            if directory is None:
                return
            parent, rev_to, ended_ms, path = directory
            children = self._db.execute(
                "SELECT name, inode, rev_from FROM dirent WHERE parent = ? ORDER BY name LIMIT ?",
                (parent, self._remaining_row_budget),
            ).fetchall()
            # Only a short page shows that no child is left, which nothing else would lead to.
            if len(children) < self._remaining_row_budget:
                self._db.execute("DELETE FROM directory_gone WHERE inode = ?", (parent,))
            for name, inode, rev_from in children:
                self._db.execute("DELETE FROM dirent WHERE parent = ? AND name = ?", (parent, name))
                if self._by_age.keeps(EndedRow(rev_from, rev_to)):
                    row = (parent, name, inode, rev_from, rev_to, ended_ms, 0)
                    self._db.execute("INSERT INTO dirent_past VALUES (?, ?, ?, ?, ?, ?, ?)", row)
                self._retire_removed_inode(inode, rev_to, ended_ms, LastName(name, rev_from, path))
            self.rows_done += len(children) + 1

    def prune_by_age(self, cutoff_ms: int) -> None:
        """Delete the old versions and names superseded by ``cutoff_ms``, unless a snapshot includes them."""
        if not self._remaining_row_budget:
            return
        for past, cursor in read_rows_after(self._db, self._age_cursor, self._remaining_row_budget):
            is_retained = past.ended_ms > cutoff_ms or self._by_age.is_too_recent(past.rev_to, past.ended_ms)
            # A row that ended before the horizon is unreadable whatever its age, as after its snapshot was deleted.
            if is_retained and past.rev_to > self._oldest_readable:
                break
            self._prune_expired_row(past)
            self._age_cursor = cursor
            self._oldest_readable = max(self._oldest_readable, past.rev_to)
            self._oldest_complete = max(self._oldest_complete, self._oldest_readable)
            self.rows_done += 1

    def prune_by_count(self, versions: int) -> None:
        """Keep at most ``versions`` old versions of each file or name, apart from the recent ones."""
        if not self._remaining_row_budget:
            return
        for past, cursor in read_rows_after(self._db, self._count_cursor, self._remaining_row_budget):
            if self._by_count.is_too_recent(past.rev_to, past.ended_ms):
                break
            if past.name is None:
                if not self._drop_if_forgotten(past):
                    self._drop_excess_versions(past, versions)
            else:
                self._drop_oldest_file_at_name(past, versions)
            self._count_cursor = cursor
            self.rows_done += 1
            if self._version >= Since.BOUNDED_STEPS and self._rows_searched >= self._rules.undelete_rows_max:
                break

    def _prune_expired_row(self, past: PastRow) -> None:
        """Delete an old version or name that is past its retention, unless a snapshot includes it."""
        is_retained = self._by_age.keeps(EndedRow(past.rev_from, past.rev_to, past.content, past.inode))
        if past.name is None:
            if not is_retained:
                self._drop_version(past.inode, past.rev_from, past.content)
            return
        # This name owns a deleted inode, which must be retired exactly once: a name that stays loses the mark.
        if past.gone:
            self._retire_removed_inode(past.inode, past.rev_to, past.ended_ms, LastName(past.name, past.rev_from))
        row = (past.parent, past.name, past.rev_from)
        if not is_retained:
            self._db.execute("DELETE FROM dirent_past WHERE parent = ? AND name = ? AND rev_from = ?", row)
        elif past.gone:
            self._db.execute("UPDATE dirent_past SET gone = 0 WHERE parent = ? AND name = ? AND rev_from = ?", row)

    def _retire_removed_inode(self, inode: int, rev_to: int, ended_ms: int, name: LastName | None = None) -> None:
        """Delete the last version of a deleted inode, or move it to ``version_past`` if a snapshot includes it."""
        last = namespace.current_version(self._db, inode)
        self._db.execute("DELETE FROM version WHERE inode = ?", (inode,))
        row = EndedRow(last.rev_from, rev_to, last.content, inode, last_name=name)
        # The reference to the content either moves with the row or is released.
        if self._by_age.keeps(row):
            self._db.execute(
                "INSERT INTO version_past VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", (*last, rev_to, ended_ms)
            )
        else:
            self._contents.release(last.content)
        if last.is_directory:
            self._quotas.delete_usage_and_quota(inode)
            self._db.execute(
                "INSERT INTO directory_gone (inode, rev_to, ended_ms) VALUES (?, ?, ?)", (inode, rev_to, ended_ms)
            )
            if self._version >= Since.PATHS_OF_REMOVED_TREES and (path := self._by_age.locate_for_holds(row)):
                self._db.execute("UPDATE directory_gone SET path = ? WHERE inode = ?", (path, inode))

    def _drop_version(self, inode: int, rev_from: int, content: int | None) -> None:
        self._db.execute("DELETE FROM version_past WHERE inode = ? AND rev_from = ?", (inode, rev_from))
        self._contents.release(content)

    def _drop_if_forgotten(self, past: PastRow) -> bool:
        """Delete a forgotten version, unless a snapshot needs it, and return True if so. A deleted version does not
        count towards the version limit."""
        row = EndedRow(past.rev_from, past.rev_to, past.content, past.inode)
        if not self._has_forgotten or self._permanent.keeps(row):
            return False
        if not pop_pending_deletion(self._db, past.inode, past.rev_from):
            return False
        self._drop_version(past.inode, past.rev_from, past.content)
        self._oldest_complete = max(self._oldest_complete, past.rev_to)
        return True

    def _drop_excess_versions(self, newest: PastRow, versions: int) -> None:
        """Of the inode's old versions up to the row ``newest``, delete the oldest beyond the limit of ``versions``."""
        if not self._has_more_rows(versions, "version_past WHERE inode = ?", newest.inode, newest.rev_from):
            return
        counted = _VERSION_NOT_FORGOTTEN if self._has_forgotten else ""
        query = (
            f"SELECT rev_from, rev_to, content, size, metadata FROM version_past p WHERE inode = ?"
            f" AND rev_from <= ?{counted} ORDER BY rev_from DESC LIMIT ? OFFSET ?"
        )
        beyond = [CountedVersion(*row) for row in self._db.execute(query, (newest.inode, newest.rev_from, 1, versions))]
        if beyond and self._rules.metadata_leave_contents:
            rows = [CountedVersion(*row) for row in self._db.execute(query, (newest.inode, newest.rev_from, -1, 0))]
            self._rows_searched += len(rows)
            separates_saves = self._version >= Since.INTERMEDIATE_SAVES
            beyond = excess_versions(rows, versions, self._successor_of(newest), separates_saves=separates_saves)
        for row in beyond:
            if not self._by_count.keeps(EndedRow(row.rev_from, row.rev_to, row.content, newest.inode)):
                self._drop_version(newest.inode, row.rev_from, row.content)
                self._oldest_complete = max(self._oldest_complete, row.rev_to)

    def _successor_of(self, past: PastRow) -> Successor | None:
        row = self._db.execute(
            "SELECT content, size, metadata FROM version WHERE inode = :inode AND rev_from = :at UNION ALL"
            " SELECT content, size, metadata FROM version_past WHERE inode = :inode AND rev_from = :at",
            {"inode": past.inode, "at": past.rev_to},
        ).fetchone()
        return None if row is None else Successor(*row)

    def _drop_oldest_file_at_name(self, newest: PastRow, versions: int) -> None:
        """If more than ``versions`` files had this name up to the row ``newest``, delete the oldest of them.
        Directories are pruned only by age."""
        row = self._find_excess_name(newest, versions)
        if row is None:
            return
        inode, rev_from, rev_to, ended_ms, gone = row
        if inode == PRUNED_INODE:
            return
        last = namespace.current_version(self._db, inode) if gone else None
        if last is not None and last.is_directory:
            return
        # A deleted file is judged with its name, because the tombstone below makes reads of that name fail.
        content = None if last is None else last.content
        if self._by_count.keeps(EndedRow(rev_from, rev_to, content, inode)):
            return
        if gone:
            self._retire_removed_inode(inode, rev_to, ended_ms)
            older = self._db.execute("SELECT rev_from, rev_to, content FROM version_past WHERE inode = ?", (inode,))
            for since, until, content in older.fetchall():
                self._rows_searched += 1
                if not self._by_count.keeps(EndedRow(since, until, content, inode)):
                    self._drop_version(inode, since, content)
        # These revisions stay readable. Without a tombstone, a read would report that the file did not exist then.
        self._write_pruned_tombstone(newest, rev_from, rev_to, ended_ms)
        self._oldest_complete = max(self._oldest_complete, rev_to)

    def _find_excess_name(self, newest: PastRow, versions: int) -> tuple[int, int, int, int, int] | None:
        """Return (``inode``, ``rev_from``, ``rev_to``, ``ended_ms``, ``gone``) of the row that is ``versions`` older
        than ``newest``. A row behind too many forgotten files is not found, and is left to pruning by age."""
        key = (newest.parent, newest.name, newest.rev_from)
        if not self._has_more_rows(versions, "dirent_past WHERE parent = ? AND name = ?", *key):
            return None
        is_counted = _IS_NAME_COUNTED if self._version >= Since.FORGETTING else "TRUE"
        limit = versions + 1 + self._rules.undelete_rows_max if self._version >= Since.BOUNDED_STEPS else -1
        query = (
            f"SELECT inode, rev_from, rev_to, ended_ms, gone, {is_counted} FROM dirent_past d"
            " WHERE parent = ? AND name = ? AND rev_from <= ? ORDER BY rev_from DESC LIMIT ?"
        )
        newer = 0
        with closing(self._db.execute(query, (*key, limit))) as rows:
            for inode, rev_from, rev_to, ended_ms, gone, counts in rows:
                self._rows_searched += 1
                if counts and newer == versions:
                    return inode, rev_from, rev_to, ended_ms, gone
                newer += counts
        return None

    def _has_more_rows(self, number: int, source: str, *key: object) -> bool:
        """Return True if a file or a name has more than ``number`` rows up to the last value of ``key``."""
        query = f"SELECT count(*) FROM (SELECT 1 FROM {source} AND rev_from <= ? LIMIT ?)"
        (found,) = self._db.execute(query, (*key, number + 1)).fetchone()
        self._rows_searched += found
        return bool(found > number)

    def _write_pruned_tombstone(self, past: PastRow, rev_from: int, rev_to: int, ended_ms: int) -> None:
        """Bind a past name to PRUNED_INODE, so that reads at its revisions raise Pruned. If the preceding row is
        already such a tombstone, extend it instead, unless a snapshot between the two must stay readable."""
        key = (past.parent, past.name)
        self._db.execute("DELETE FROM dirent_past WHERE parent = ? AND name = ? AND rev_from = ?", (*key, rev_from))
        before = self._db.execute(
            "SELECT rev_from, inode FROM dirent_past WHERE parent = ? AND name = ? AND rev_from < ?"
            " ORDER BY rev_from DESC LIMIT 1",
            (*key, rev_from),
        ).fetchone()
        if before is not None and before[1] == PRUNED_INODE and not self._by_count.keeps(EndedRow(before[0], rev_to)):
            self._db.execute(
                "UPDATE dirent_past SET rev_to = ?, ended_ms = ? WHERE parent = ? AND name = ? AND rev_from = ?",
                (rev_to, ended_ms, *key, before[0]),
            )
        else:
            row = (*key, PRUNED_INODE, rev_from, rev_to, ended_ms, 0)
            self._db.execute("INSERT INTO dirent_past VALUES (?, ?, ?, ?, ?, ?, ?)", row)
