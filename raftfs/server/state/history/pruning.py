"""``Prune``: deletes history beyond the retention settings, a bounded number of rows per command.

Past rows (old versions and names) are scanned twice, each time in the order of the revisions at which they ended:

- *By age*: rows that ended before the retention period are deleted. Revisions before ``oldest`` become unreadable.
- *By count*: when a version has ended, its file may have one old version too many. The oldest is then deleted, even if
  the rest of its revisions is still readable. From the revision ``whole`` on, no row is missing.

Versions with different data are counted separately from those that differ only in metadata, so that frequent metadata
changes do not push out old contents. Rows that are visible in a snapshot stay, and are rescanned when the snapshot is
deleted. A forgotten version (see ``forgetting``) is always deleted.

Removing a directory only ends its name. The rows below it stay live until that name is pruned; then they end too, as of
the revision of the removal, and are pruned accordingly.
"""

from __future__ import annotations

import sqlite3
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Prune, Result
from raftfs.server.state.files.quotas import Quotas
from raftfs.server.state.files.snapshots import Snapshots, do_snapshots_need_prune
from raftfs.server.state.history.authorship_pruning import does_authorship_need_pruning, prune_authorship
from raftfs.server.state.queries.deleted_entries import prune_removals
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.contents import ContentRefCounts
from raftfs.server.state.storage.forgotten import (
    delete_obsolete_forgotten_rows,
    has_forgotten_rows,
    has_obsolete_forgotten_rows,
    pop_pending_deletion,
)
from raftfs.server.state.storage.locked_versions import delete_locked_row, do_locks_need_pruning, find_ended_rows
from raftfs.server.state.storage.namespace import PRUNED_INODE
from raftfs.server.state.storage.revision_spans import prune_revision_spans
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.storage.settings import load_settings
from raftfs.server.state.storage.time_index import prune_minute_index
from raftfs.server.state.storage.version_ids import prune_marker_ids
from raftfs.server.state.versioning.change_tracker import ChangeTracker, do_kept_versions_need_pruning

_SELECT_PAST_ROWS = (
    "SELECT rev_from, rev_to, ended_ms, inode, NULL, parent, name, gone FROM dirent_past"
    " WHERE rev_to > :after AND rev_to <= :until UNION ALL"
    " SELECT rev_from, rev_to, ended_ms, inode, content, NULL, NULL, 0 FROM version_past"
    " WHERE rev_to > :after AND rev_to <= :until ORDER BY rev_to LIMIT :limit"
)

# A file whose last version was forgotten does not count as removed: an older version may have replaced it.
_NAME_NOT_FORGOTTEN = " AND (gone OR inode = 0 OR EXISTS (SELECT 1 FROM version WHERE inode = d.inode))"
_VERSION_NOT_FORGOTTEN = " AND NOT EXISTS (SELECT 1 FROM forgotten WHERE inode = p.inode AND revision = p.rev_from)"


_PastVersion = tuple[int, int, int | None, int]
"""(``rev_from``, ``rev_to``, ``content``, ``size``)"""


class _HistoryRow(NamedTuple):
    """A row of ``dirent_past`` if ``name`` is set, otherwise of ``version_past``; see ``schema`` for the fields."""

    rev_from: int
    rev_to: int
    ended_ms: int
    inode: int
    content: int | None
    parent: int | None
    name: str | None
    gone: int


class _PruneCutoffTimes(NamedTuple):
    """Two times in ms. History rows that ended by the first are pruned by age; by the second, by version count."""

    age_ms: int
    count_ms: int


def _compute_cutoff_times(db: sqlite3.Connection, now_ms: int, rules: Rules) -> _PruneCutoffTimes:
    retention_s = load_settings(db, rules)["history_age_s"]
    # A read at a revision can continue for a while, even if the file changes a hundred times a second.
    read_s = min(retention_s, rules.history_read_s)
    return _PruneCutoffTimes(now_ms - retention_s * 1000, now_ms - read_s * 1000)


def is_prune_due(db: sqlite3.Connection, now_ms: int, rules: Rules) -> bool:
    waiting = (
        "SELECT EXISTS (SELECT 1 FROM content_freed) OR EXISTS (SELECT 1 FROM directory_gone)"
        " OR COALESCE((SELECT last FROM jump ORDER BY first LIMIT 1) <= (SELECT oldest FROM pruning), 0)"
    )
    if do_snapshots_need_prune(db, now_ms, rules):
        return True
    if db.execute(waiting).fetchone()[0] or (has_forgotten_rows(db) and has_obsolete_forgotten_rows(db)):
        return True
    if do_locks_need_pruning(db, now_ms, rules) or does_authorship_need_pruning(db, rules):
        return True
    if do_kept_versions_need_pruning(db, now_ms, rules):
        return True
    cutoffs = _compute_cutoff_times(db, now_ms, rules)
    oldest, by_age, by_number = db.execute("SELECT oldest, by_age, by_number FROM pruning").fetchone()
    first = next(_history_rows_ended_after(db, by_age, 1), None)
    if first is not None and (first.ended_ms <= cutoffs.age_ms or first.rev_to <= oldest):
        return True
    first = next(_history_rows_ended_after(db, by_number, 1), None)
    return first is not None and first.ended_ms <= cutoffs.count_ms


def _history_rows_ended_after(db: sqlite3.Connection, after: int, limit: int) -> Iterator[_HistoryRow]:
    """Return about ``limit`` old versions and names that were superseded after revision ``after``, oldest first. The
    rows of one revision are never split."""
    rows = db.execute(_SELECT_PAST_ROWS, {"after": after, "until": INTEGER_MAX, "limit": limit}).fetchall()
    if len(rows) == limit:
        last = rows[-1][1]
        whole = db.execute(_SELECT_PAST_ROWS, {"after": last - 1, "until": last, "limit": -1}).fetchall()
        rows = [row for row in rows if row[1] < last] + whole
    return map(_HistoryRow._make, rows)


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

    def prune(self, _command: Prune) -> Result:
        rules = self._meta.rules
        expired = self._snapshots.delete_expired_snapshots()
        cutoffs = _compute_cutoff_times(self._db, self._meta.clock_ms, rules)
        kept = self._tracker.prune()
        step = _PruneStep(self._db, self._meta.format, self._contents, self._quotas, rules)
        if self._meta.format >= Since.KEPT_VERSIONS:
            step.last_revision = self._tracker.jobs.last_prunable_revision()
        step.delete_unreferenced_contents()
        step.prune_removed_subtrees()
        step.prune_by_age(cutoffs.age_ms)
        step.prune_by_count(cutoffs.count_ms, load_settings(self._db, rules)["history_versions"])
        step.save_progress()
        step.prune_revision_spans()
        step.prune_forgotten_table()
        step.release_ended_locks(self._meta.clock_ms, self._meta.steady_ms)
        step.prune_authorship()
        return Result(Code.OK, self._meta.revision, pruned=expired + kept + step.rows_done)


class _PruneStep:
    def __init__(
        self, db: sqlite3.Connection, version: int, contents: ContentRefCounts, quotas: Quotas, rules: Rules
    ) -> None:
        self._db, self._version, self._rules = db, version, rules
        self._contents, self._quotas = contents, quotas
        self._snapshot_revisions = sorted(row[0] for row in db.execute("SELECT revision FROM snapshot"))
        self._oldest_readable, self._oldest_complete, self._age_cursor, self._count_cursor = db.execute(
            "SELECT oldest, whole, by_age, by_number FROM pruning"
        ).fetchone()
        self._has_forgotten = has_forgotten_rows(db)
        self._oldest_before = self._oldest_readable
        self.last_revision = INTEGER_MAX  # rows that ended later must stay for now; see ``keeping_jobs``
        self.rows_done = 0

    @property
    def _remaining_row_budget(self) -> int:
        return max(0, self._rules.prune_rows_max - self.rows_done)

    def save_progress(self) -> None:
        self._db.execute(
            "UPDATE pruning SET oldest = ?, whole = ?, by_age = ?, by_number = ?",
            (self._oldest_readable, self._oldest_complete, self._age_cursor, self._count_cursor),
        )
        if self._version >= Since.MINUTES:
            prune_minute_index(self._db, self._oldest_readable)
            prune_removals(self._db, self._oldest_readable)
        if self._version >= Since.VERSION_IDS:
            prune_marker_ids(self._db, self._oldest_before, self._oldest_readable)

    def prune_revision_spans(self) -> None:
        self.rows_done += prune_revision_spans(self._db, self._remaining_row_budget)

    def prune_forgotten_table(self) -> None:
        if self._has_forgotten:
            self.rows_done += delete_obsolete_forgotten_rows(self._db, self._remaining_row_budget)

    def release_ended_locks(self, now_ms: int, steady_ms: int) -> None:
        if self._version >= Since.OBJECT_LOCK:
            for row in find_ended_rows(self._db, now_ms, steady_ms, self._remaining_row_budget):
                delete_locked_row(self._db, self._contents, row)
                self.rows_done += 1

    def prune_authorship(self) -> None:
        self.rows_done += prune_authorship(self._db, self._remaining_row_budget, self._rules)

    def delete_unreferenced_contents(self) -> None:
        self.rows_done += self._contents.delete_unreferenced(self._remaining_row_budget)

    def prune_removed_subtrees(self) -> None:
        """Prune the entries that were left behind below deleted directories which have themselves been pruned."""
        while self._remaining_row_budget:
            directory = self._db.execute("SELECT * FROM directory_gone ORDER BY inode LIMIT 1").fetchone()
            if directory is None:
                return
            parent, rev_to, ended_ms = directory
            children = self._db.execute(
                "SELECT name, inode, rev_from FROM dirent WHERE parent = ? ORDER BY name LIMIT ?",
                (parent, self._remaining_row_budget),
            ).fetchall()
            if len(children) < self._remaining_row_budget:
                self._db.execute("DELETE FROM directory_gone WHERE inode = ?", (parent,))
            for name, inode, rev_from in children:
                self._db.execute("DELETE FROM dirent WHERE parent = ? AND name = ?", (parent, name))
                if self._is_range_in_any_snapshot(rev_from, rev_to):
                    row = (parent, name, inode, rev_from, rev_to, ended_ms, 0)
                    self._db.execute("INSERT INTO dirent_past VALUES (?, ?, ?, ?, ?, ?, ?)", row)
                self._retire_removed_inode(inode, rev_to, ended_ms)
            self.rows_done += len(children) + 1

    def prune_by_age(self, cutoff_ms: int) -> None:
        """Delete the old versions and names superseded by ``cutoff_ms``, unless a snapshot includes them."""
        if not self._remaining_row_budget:
            return
        for past in _history_rows_ended_after(self._db, self._age_cursor, self._remaining_row_budget):
            is_retained = past.ended_ms > cutoff_ms or past.rev_to > self.last_revision
            if is_retained and past.rev_to > self._oldest_readable:
                break
            self._prune_expired_row(past)
            self._age_cursor = past.rev_to
            self._oldest_readable = max(self._oldest_readable, past.rev_to)
            self._oldest_complete = max(self._oldest_complete, self._oldest_readable)
            self.rows_done += 1

    def prune_by_count(self, cutoff_ms: int, versions: int) -> None:
        """Keep at most ``versions`` old versions of each file or name that was superseded by ``cutoff_ms``."""
        if not self._remaining_row_budget:
            return
        for past in _history_rows_ended_after(self._db, self._count_cursor, self._remaining_row_budget):
            if past.ended_ms > cutoff_ms or past.rev_to > self.last_revision:
                break
            if past.name is None:
                if not self._drop_if_forgotten(past):
                    self._drop_excess_versions(past, versions)
            else:
                self._drop_oldest_file_at_name(past, versions)
            self._count_cursor = past.rev_to
            self.rows_done += 1

    def _is_range_in_any_snapshot(self, rev_from: int, rev_to: int) -> bool:
        at = bisect_left(self._snapshot_revisions, rev_from)
        return at < len(self._snapshot_revisions) and self._snapshot_revisions[at] < rev_to

    def _prune_expired_row(self, past: _HistoryRow) -> None:
        """Delete an old version or name that is past its retention, unless a snapshot includes it."""
        is_retained = self._is_range_in_any_snapshot(past.rev_from, past.rev_to)
        if past.name is None:
            if not is_retained:
                self._drop_version(past.inode, past.rev_from, past.content)
            return
        if past.gone:
            self._retire_removed_inode(past.inode, past.rev_to, past.ended_ms)
        row = (past.parent, past.name, past.rev_from)
        if not is_retained:
            self._db.execute("DELETE FROM dirent_past WHERE parent = ? AND name = ? AND rev_from = ?", row)
        elif past.gone:
            self._db.execute("UPDATE dirent_past SET gone = 0 WHERE parent = ? AND name = ? AND rev_from = ?", row)

    def _retire_removed_inode(self, inode: int, rev_to: int, ended_ms: int) -> None:
        """Delete the last version of a deleted inode, or move it to ``version_past`` if a snapshot includes it."""
        last = namespace.current_version(self._db, inode)
        self._db.execute("DELETE FROM version WHERE inode = ?", (inode,))
        if self._is_range_in_any_snapshot(last.rev_from, rev_to):
            self._db.execute(
                "INSERT INTO version_past VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", (*last, rev_to, ended_ms)
            )
        else:
            self._contents.release(last.content)
        if last.is_directory:
            self._quotas.delete_usage_and_quota(inode)
            self._db.execute("INSERT INTO directory_gone VALUES (?, ?, ?)", (inode, rev_to, ended_ms))

    def _drop_version(self, inode: int, rev_from: int, content: int | None) -> None:
        self._db.execute("DELETE FROM version_past WHERE inode = ? AND rev_from = ?", (inode, rev_from))
        self._contents.release(content)

    def _drop_if_forgotten(self, past: _HistoryRow) -> bool:
        """Delete a forgotten version, unless a snapshot needs it, and return True if so. A deleted version does not
        count towards the version limit."""
        if not self._has_forgotten or self._is_range_in_any_snapshot(past.rev_from, past.rev_to):
            return False
        if not pop_pending_deletion(self._db, past.inode, past.rev_from):
            return False
        self._drop_version(past.inode, past.rev_from, past.content)
        self._oldest_complete = max(self._oldest_complete, past.rev_to)
        return True

    def _drop_excess_versions(self, newest: _HistoryRow, versions: int) -> None:
        """Of the inode's old versions up to the row ``newest``, delete the oldest beyond the limit of ``versions``."""
        counted = _VERSION_NOT_FORGOTTEN if self._has_forgotten else ""
        query = (
            f"SELECT rev_from, rev_to, content, size FROM version_past p WHERE inode = ? AND rev_from <= ?{counted}"
            " ORDER BY rev_from DESC LIMIT ? OFFSET ?"
        )
        beyond = self._db.execute(query, (newest.inode, newest.rev_from, 1, versions)).fetchall()
        if beyond and self._rules.metadata_leave_contents:
            following = self._db.execute(
                "SELECT content, size FROM version WHERE inode = :inode AND rev_from = :at UNION ALL"
                " SELECT content, size FROM version_past WHERE inode = :inode AND rev_from = :at",
                {"inode": newest.inode, "at": newest.rev_to},
            ).fetchone()
            rows = self._db.execute(query, (newest.inode, newest.rev_from, -1, 0)).fetchall()
            beyond = _excess_versions(rows, versions, following)
        for rev_from, rev_to, content, _ in beyond:
            if not self._is_range_in_any_snapshot(rev_from, rev_to):
                self._drop_version(newest.inode, rev_from, content)
                self._oldest_complete = max(self._oldest_complete, rev_to)

    def _drop_oldest_file_at_name(self, newest: _HistoryRow, versions: int) -> None:
        """If more than ``versions`` files had this name up to the row ``newest``, delete the oldest of them.
        Directories are pruned only by age."""
        counted = _NAME_NOT_FORGOTTEN if self._version >= Since.FORGETTING else ""
        row = self._db.execute(
            "SELECT inode, rev_from, rev_to, ended_ms, gone FROM dirent_past d WHERE parent = ? AND name = ?"
            f" AND rev_from <= ?{counted} ORDER BY rev_from DESC LIMIT 1 OFFSET ?",
            (newest.parent, newest.name, newest.rev_from, versions),
        ).fetchone()
        if row is None or row[0] == PRUNED_INODE or self._is_range_in_any_snapshot(row[1], row[2]):
            return
        inode, rev_from, rev_to, ended_ms, gone = row
        if gone:
            if namespace.current_version(self._db, inode).is_directory:
                return
            self._retire_removed_inode(inode, rev_to, ended_ms)
            older = self._db.execute("SELECT rev_from, rev_to, content FROM version_past WHERE inode = ?", (inode,))
            for version in older.fetchall():
                if not self._is_range_in_any_snapshot(version[0], version[1]):
                    self._drop_version(inode, version[0], version[2])
        self._write_pruned_tombstone(newest, rev_from, rev_to, ended_ms)
        self._oldest_complete = max(self._oldest_complete, rev_to)

    def _write_pruned_tombstone(self, past: _HistoryRow, rev_from: int, rev_to: int, ended_ms: int) -> None:
        """Bind a past name to PRUNED_INODE, so that reads at its revisions raise Pruned. If the preceding row is
        already such a tombstone, extend it instead, unless a snapshot between the two must stay readable."""
        key = (past.parent, past.name)
        self._db.execute("DELETE FROM dirent_past WHERE parent = ? AND name = ? AND rev_from = ?", (*key, rev_from))
        before = self._db.execute(
            "SELECT rev_from, inode FROM dirent_past WHERE parent = ? AND name = ? AND rev_from < ?"
            " ORDER BY rev_from DESC LIMIT 1",
            (*key, rev_from),
        ).fetchone()
        if before is not None and before[1] == PRUNED_INODE and not self._is_range_in_any_snapshot(before[0], rev_to):
            self._db.execute(
                "UPDATE dirent_past SET rev_to = ?, ended_ms = ? WHERE parent = ? AND name = ? AND rev_from = ?",
                (rev_to, ended_ms, *key, before[0]),
            )
        else:
            row = (*key, PRUNED_INODE, rev_from, rev_to, ended_ms, 0)
            self._db.execute("INSERT INTO dirent_past VALUES (?, ?, ?, ?, ?, ?, ?)", row)


def _excess_versions(
    rows: list[_PastVersion], versions: int, following: tuple[int | None, int] | None
) -> list[_PastVersion]:
    """Return a file's old versions that exceed the limit of ``versions`` distinct contents, or of ``versions`` metadata
    changes per content. ``rows``: all old versions, newest first. ``following``: (content, size) of the version after
    them, whose content does not count as old."""
    found, beyond = Counter[tuple[int | None, int]](), []
    for row in rows:
        contents = row[2:]
        is_old = contents != following and contents not in found
        if found[contents] >= versions or (is_old and len(found.keys() - {following}) >= versions):
            beyond.append(row)
        else:
            found[contents] += 1
    return beyond
