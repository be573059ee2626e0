"""Decides which files and which noncurrent versions a directory's lifecycle rules delete at a given time.

The state machine calls this module when it applies ``Expire``. Its results are therefore part of the data format: if
they changed for a released format, members would diverge.
"""

import sqlite3
from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from raftfs.common import paths
from raftfs.common.buckets import VERSIONING_KEY
from raftfs.common.lifecycle_rules import end_of_age_ms, matches
from raftfs.compatibility.formats import Since
from raftfs.server.state.files.standby import are_standby_paths_read_only, load_standby_marker, read_only_reason
from raftfs.server.state.lifecycle.ages import Ages
from raftfs.server.state.lifecycle_records import Lifecycle, LifecycleRule
from raftfs.server.state.queries.path_history import (
    PathHistory,
    Removal,
    VersionSpan,
    history_position,
    is_file_or_delete_marker,
)
from raftfs.server.state.queries.protection import Deletion, EndedRow, Protections
from raftfs.server.state.queries.removed_names import RemovedName, find_removed_name
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE, StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.lifecycle_rows import Arrival, find_arrival
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.kept_versions import oldest_kept_rows
from raftfs.server.state.version_tables.locked_versions import has_locked_versions, is_version_locked, origin_of


class DueHistory(NamedTuple):
    """The ``versions`` of a path that are due, oldest first, and the revisions of the delete ``markers`` that are due
    once those are deleted. ``locked``: the versions that object lock retains. ``scanned``: the rows read."""

    versions: list[VersionSpan]
    markers: list[int]
    locked: int
    scanned: int


class DueTimes(NamedTuple):
    """Rules expire no file that was written after ``written_by_ms``, and delete no version that ended after
    ``ended_by_ms``."""

    written_by_ms: int
    ended_by_ms: int


class Selection:
    """Valid for one read transaction, or for one command until it deletes a directory."""

    def __init__(self, db: sqlite3.Connection, lifecycle: Lifecycle, meta: StateMeta) -> None:
        self._db = db
        self._lifecycle = lifecycle
        self._meta = meta
        self._bounds = meta.rules  # the limits of the data format
        self._ages = Ages(db, meta.clock_ms)
        self._history = PathHistory(db, meta.revision)
        self.has_locks = has_locked_versions(db)
        self.has_kept_versions = self._history.has_kept_versions
        self._protections = Protections(db, meta, Deletion.LIFECYCLE)
        stored = load_standby_marker(db)
        # The marker of a standby whose paths are read-only, and the last revision that a replicator wrote.
        self._standby = stored.marker if stored and are_standby_paths_read_only(db, stored.marker) else None
        self._replicated_until = stored.local_revision if stored else 0
        # Caches, by the path of a directory.
        self._versioned: dict[str, bool] = {}
        self._directories: dict[str, Arrival | None] = {}

    def latest_due_times(self, rules: Sequence[LifecycleRule]) -> DueTimes:
        """Return the bounds for ``rules``. A pass skips everything newer, so they must cover all conditions below."""
        now_ms = self._meta.clock_ms
        written_ms = -1
        ended_ms = -1
        for rule in rules:
            if rule.expire_at_ms is not None and rule.expire_at_ms <= now_ms:
                written_ms = INTEGER_MAX
            elif rule.expire_s is not None:
                written_ms = max(written_ms, now_ms - rule.expire_s * 1000)
            if rule.noncurrent_s is not None or rule.noncurrent_keep:
                ended_ms = max(ended_ms, now_ms - (rule.noncurrent_s or 0) * 1000)
            elif rule.expire_s is not None or rule.expire_at_ms is not None:
                ended_ms = max(ended_ms, now_ms - self._bounds.lifecycle_expired_history_s * 1000)
        return DueTimes(written_ms, ended_ms)

    def may_expire_delete_markers(self, directory: str, rules: Sequence[LifecycleRule]) -> bool:
        return any(rule.expire_delete_markers for rule in rules) or self._is_versioned(directory)

    def find_expiring_rule(self, path: str, version: VersionRow, arrived: int | None = None) -> LifecycleRule | None:
        """Return a rule by which the current file at a path has expired, if any. ``arrived``: see ``Arrival``."""
        rules = [rule for rule in self._matching_rules(path, version) if self._has_expired(rule, version.modified_ms)]
        if not rules or self.is_replicated(path):
            return None
        if arrived is None:
            arrived = self._find_arrival_revision(path)
        written = origin_of(version)
        if written <= self._replicated_until:  # its time is the source's, which may have moved or restored it since
            arrived = max(arrived, written)
        elif arrived <= written:  # it was written at this path, so its modification time decides
            return rules[0]
        if arrived <= self._lifecycle.dated_after:
            return rules[0]
        # It was moved or restored to this path, and its age counts from then.
        arrived_ms = self._ages.time_of_revision(arrived)
        return next((rule for rule in rules if self._has_expired(rule, arrived_ms)), None)

    def _find_arrival_revision(self, path: str) -> int:
        """Return the revision at which the current file got its path, or 0 if there is none."""
        directory, name = paths.split(path)
        parent = self._find_directory(directory)
        if parent is None:
            return 0
        arrival = find_arrival(self._db, f"/{name}", parent)
        return 0 if arrival is None else arrival.revision

    def find_removed_name(self, path: str, revision: int) -> RemovedName | None:
        """Like the function of that name, with a single query for a file that was deleted by itself."""
        directory, name = paths.split(path)
        parent = self._find_directory(directory)
        if parent is not None and parent.revision < revision:
            query = "SELECT gone FROM dirent_past WHERE parent = ? AND name = ? AND rev_to = ? AND rev_from < rev_to"
            if self._db.execute(query, (parent.inode, name, revision)).fetchone() == (1,):
                return RemovedName(parent.inode, name, [])
        return find_removed_name(self._db, path, revision)

    def _find_directory(self, path: str) -> Arrival | None:
        if path not in self._directories:
            self._directories[path] = find_arrival(self._db, path)
        return self._directories[path]

    def is_replicated(self, path: str) -> bool:
        return self._standby is not None and read_only_reason(self._standby, path) is not None

    def examine_history(self, path: str) -> DueHistory:
        if self.is_replicated(path):  # the rules come from the source, and must not destroy the standby's history
            return DueHistory([], [], locked=0, scanned=1)
        if self._meta.format >= Since.READ_WINDOW:  # it also counts the hidden versions, of which there can be many
            history = self._history.iter_resumable(path)
        else:
            history = self._history.iter_versions_and_deletions(path)
        rows = list(islice(history, self._bounds.undelete_rows_max))
        items = [one for one in rows if is_file_or_delete_marker(one)]
        is_complete = len(rows) < self._bounds.undelete_rows_max
        due = self._examine_items(path, items, noncurrent=0, is_complete=is_complete)
        if is_complete or not self.has_kept_versions:
            return due._replace(scanned=len(rows))
        oldest = self._examine_oldest_kept(path, items)
        return DueHistory(oldest.versions + due.versions, oldest.markers, oldest.locked + due.locked, len(rows))

    def _examine_oldest_kept(self, path: str, newest: list[VersionSpan | Removal]) -> DueHistory:
        """Examine the far end of a long history, which pruning does not shorten if a policy keeps it."""
        before = history_position(newest[-1]) if newest else INTEGER_MAX
        rows = [row for row in oldest_kept_rows(self._db, path, self._bounds.prune_rows_max) if row.since < before]
        if not rows:
            return DueHistory([], [], locked=0, scanned=0)
        newer = self._count_newer_kept_versions(path, rows[-1].since)
        head = newest[:1]  # only to tell which delete marker is the current one
        items = [self._history.entry_of_kept_row(row) for row in reversed(rows)]
        return self._examine_items(path, head + items, noncurrent=newer, is_complete=True, skipped=len(head))

    def _count_newer_kept_versions(self, path: str, since: int) -> int:
        """Count a path's kept versions after the revision ``since``, but no more than any rule retains."""
        limit = max(rule.noncurrent_keep for rule in self._lifecycle.rules)
        (count,) = self._db.execute(
            "SELECT count(*) FROM (SELECT 1 FROM kept_version WHERE path = ? AND since > ? AND content IS NOT NULL"
            " LIMIT ?)",
            (path, since, limit),
        ).fetchone()
        return int(count)

    def _examine_items(
        self, path: str, items: list[VersionSpan | Removal], noncurrent: int, *, is_complete: bool, skipped: int = 0
    ) -> DueHistory:
        """Examine ``items``, newest first, except the first ``skipped``. ``noncurrent``: the number of newer noncurrent
        versions, or a lower bound. ``is_complete``: the history has nothing older."""
        versions: list[VersionSpan] = []
        markers: list[int] = []  # those that hide no remaining version, among the items so far
        locked = 0
        ranks: dict[int, int] = {}  # revision of a content → 0 if it is current, 1 for the newest noncurrent one, ...
        newest: dict[int, VersionRow] = {}  # revision of a content → its last row, whose tags S3 shows
        for one in items[skipped:]:
            if isinstance(one, Removal):
                markers.append(one.revision)
                continue
            written = origin_of(one.version)
            newest.setdefault(written, one.version)
            if one.until is None:
                ranks[written] = 0
                continue
            if written not in ranks:
                noncurrent += 1
                ranks[written] = noncurrent
            stays_visible = True
            if self._is_version_due(path, one, ranks[written], newest[written]):
                if self._is_locked(path, written):
                    locked += 1
                elif self.is_deletable(path, one):
                    versions.append(one)
                    stays_visible = False
                elif one.is_kept:  # its kept row is deleted, but the history may list it for a while longer
                    versions.append(one)
                    stays_visible = self._is_in_history(one)
            if stays_visible:
                markers.clear()  # without them, this version would reappear
        if not is_complete:  # they may hide versions that were not read
            markers.clear()
        elif markers:
            markers = self._due_markers(path, markers, items[0])
        versions.reverse()
        return DueHistory(versions, markers, locked, scanned=0)

    def _is_in_history(self, span: VersionSpan) -> bool:
        """Return True if the history may list a kept version even without its kept row."""
        assert span.until is not None, "it is noncurrent"
        is_name_protected = self._protections.keeps(EndedRow(span.revision, span.until))
        if span.until <= self._history.oldest_revision and not is_name_protected:
            return False
        return self._find_end_of_row(span) is not None

    def _find_end_of_row(self, span: VersionSpan) -> int | None:
        """Return the revision at which the version's row has ended: INTEGER_MAX if it is live, None if it is pruned."""
        row = self._db.execute(
            "SELECT rev_to FROM version_past WHERE inode = :inode AND rev_from = :revision UNION ALL"
            " SELECT :never FROM version WHERE inode = :inode AND rev_from = :revision",
            {"inode": span.version.inode, "revision": span.revision, "never": INTEGER_MAX},
        ).fetchone()
        return None if row is None else int(row[0])

    def _matching_rules(self, path: str, version: VersionRow) -> list[LifecycleRule]:
        if path == self._lifecycle.path or not paths.is_inside(path, self._lifecycle.path):
            return []
        key = paths.relative_to(path, self._lifecycle.path)
        metadata = namespace.decode_record(version.metadata).metadata
        return [rule for rule in self._lifecycle.rules if matches(rule, key, version.size, metadata)]

    def _has_expired(self, rule: LifecycleRule, written_ms: int) -> bool:
        if rule.expire_at_ms is not None and self._ages.has_passed(self._lifecycle.set_ms, rule.expire_at_ms):
            return True
        return rule.expire_s is not None and self._ages.has_passed(written_ms, end_of_age_ms(rule.expire_s, written_ms))

    def _is_version_due(self, path: str, span: VersionSpan, rank: int, newest: VersionRow) -> bool:
        assert span.ended_ms is not None, "it is noncurrent"
        for rule in self._matching_rules(path, newest):
            if rule.noncurrent_keep and rank <= rule.noncurrent_keep:
                continue
            if rule.noncurrent_s is not None or rule.noncurrent_keep:
                age_s = rule.noncurrent_s or 0
            elif self._has_expired(rule, span.version.modified_ms) and not self._is_versioned(paths.split(path)[0]):
                age_s = self._bounds.lifecycle_expired_history_s
            else:
                continue
            if self._ages.has_passed(span.ended_ms, span.ended_ms + age_s * 1000):
                return True
        return False

    def is_deletable(self, path: str, span: VersionSpan) -> bool:
        """Return False if the version is protected, or if it lived on after a rename or an undelete."""
        assert span.until is not None, "it is noncurrent"
        row = EndedRow(span.revision, span.until, span.version.content, span.version.inode, [path])
        if self._protections.keeps(row):
            return False
        end = self._find_end_of_row(span)  # None if only a kept row or an ended object lock still has it
        if end == INTEGER_MAX:  # the row is live: the file was either deleted, or it has another path now
            return self.find_removed_name(path, span.until) is not None
        return end == span.until

    def may_have_readers(self, span: VersionSpan) -> bool:
        """Return True if a due version is within the read window, so that pruning has yet to pass it."""
        assert span.until is not None, "it is noncurrent"
        assert span.ended_ms is not None
        if not self._protections.is_too_recent(span.until, span.ended_ms):
            return False
        (passed,) = self._db.execute("SELECT max(by_number, oldest) FROM pruning").fetchone()
        return bool(span.until > passed)  # unless the window was shorter then

    def _is_locked(self, path: str, origin: int) -> bool:
        return self.has_locks and is_version_locked(self._db, path, origin, self._meta.clock_ms, self._meta.steady_ms)

    def _due_markers(self, path: str, markers: list[int], newest: Removal | VersionSpan) -> list[int]:
        """Choose among delete markers that hide no version. Only S3 shows them, so outside versioned buckets they are
        left to pruning, unless a rule asks otherwise."""
        if not paths.is_inside(path, self._lifecycle.path):
            return []
        key = paths.relative_to(path, self._lifecycle.path)
        rules = [rule for rule in self._lifecycle.rules if matches(rule, key, 0, {})]
        if any(rule.expire_delete_markers for rule in rules):
            return markers
        if not self._is_versioned(paths.split(path)[0]):
            return []
        has_noncurrent_rule = any(rule.noncurrent_s or rule.noncurrent_keep for rule in rules)
        has_newest_expired = False
        if isinstance(newest, Removal):
            has_newest_expired = any(self._has_expired(rule, newest.removed_ms) for rule in rules)
        due = []
        for revision in markers:
            # The current marker expires like a file, and the older ones count as noncurrent versions.
            is_due = has_newest_expired if revision == newest.revision else has_noncurrent_rule
            if is_due:
                due.append(revision)
        return due

    def _is_versioned(self, directory: str) -> bool:
        """Return True if the directory is in a bucket whose S3 versioning is enabled or suspended."""
        if directory not in self._versioned:
            self._versioned[directory] = _is_in_versioned_bucket(self._db, directory)
        return self._versioned[directory]


def _is_in_versioned_bucket(db: sqlite3.Connection, directory: str) -> bool:
    """Check the directory and its ancestors, as far as they exist."""
    version = namespace.current_version(db, ROOT_INODE)
    is_versioned = _has_versioning(version)
    for name in paths.components(directory):
        inode = namespace.lookup_inode(db, version.inode, name)
        if inode is None:
            break
        version = namespace.current_version(db, inode)
        is_versioned = is_versioned or _has_versioning(version)
    return is_versioned


def _has_versioning(directory: VersionRow) -> bool:
    return VERSIONING_KEY in namespace.decode_record(directory.metadata).metadata
