"""Copies the versions that have ended under a history policy into ``kept_version``, and deletes them when they expire.

It reads a path's history after the command has changed it, so no command needs to know about it. Only what a
transaction leaves behind is kept.
"""

import sqlite3
from functools import partial
from typing import NamedTuple

import msgspec

from raftfs.common.buckets import NULL_ID, MalformedSetting, Versioning
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import HistoryPolicy
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.standby import load_standby_marker_for_path
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.queries.path_history import PathHistory, Removal, VersionSpan, history_position
from raftfs.server.state.queries.replaced_nulls import ReplacedNulls
from raftfs.server.state.queries.version_lookup import HistoryTooLong, find_versions
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.tables.version_changes import record_version_change
from raftfs.server.state.version_tables.forgotten import find_forgotten_entry
from raftfs.server.state.version_tables.history_policies import load_bucket_deletion
from raftfs.server.state.version_tables.kept_versions import (
    KeptRow,
    delete_kept_row,
    find_kept_data,
    find_kept_id,
    find_kept_position,
    insert_kept_row,
    select_kept_rows,
    update_kept_row,
)
from raftfs.server.state.version_tables.locked_versions import (
    delete_positioned_row,
    find_end_of_gap,
    origin_of,
    rows_of_data,
)
from raftfs.server.state.version_tables.withheld_versions import (
    delete_withheld_row,
    find_due_withheld_rows,
    insert_withheld_row,
)


class HistoryCursor(NamedTuple):
    """Where the search of a path's history continues; see ``PathHistory.iter_resumable``."""

    before: int = INTEGER_MAX
    seek: int = INTEGER_MAX


class EndedEntries(NamedTuple):
    """A part of a path's history. ``passed_rows``: the others that were read. ``following``: None at the end."""

    entries: list[VersionSpan | Removal]
    passed_rows: int
    following: HistoryCursor | None


def are_kept_versions_due(db: sqlite3.Connection, now_ms: int) -> bool:
    if find_due_withheld_rows(db, now_ms, 1):
        return True
    return db.execute("SELECT 1 FROM kept_version WHERE due_ms <= ? LIMIT 1", (now_ms,)).fetchone() is not None


class VersionKeeper:
    def __init__(self, tree: FileTree) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta
        self._policies = tree.history_policies

    def keep_ended(
        self,
        context: CommandContext,
        history: PathHistory,
        path: str,
        first: int,
        limit: int,
        cursor: HistoryCursor | None = None,
        *,
        may_pause: bool = False,
        excess_max: int | None = None,
    ) -> EndedEntries:
        """Keep the versions and markers of a path that ended at or after the revision ``first``. With 0, also apply
        the policy to those that are kept already.

        Examine up to ``limit`` of them, starting at ``cursor``, and return them. ``may_pause``: the caller continues
        later, so the search may also stop among rows that it passes over. ``excess_max``: delete at most this many rows
        that exceed the policy; by default, twice ``limit``.
        """
        policy = self._policies.nearest(path)
        versioning = self._tree.version_ids.versioning(path)
        current = self._settle_current(context, path, versioning)
        passed_max = limit * self._meta.rules.keeping_passed_rows if may_pause else INTEGER_MAX
        # The caller guarantees that pruning has not passed ``first``: it runs in the same command, or holds a job.
        found = _find_ended(history, path, first, cursor or HistoryCursor(), limit, passed_max)
        entries = found.entries
        replaced = ReplacedNulls(self._db, history, path, versioning, settled=0)
        for entry in entries:
            if entry.is_kept:
                self._reschedule(find_kept_data(self._db, path, _origin(entry)))
            elif policy is not None and policy.keeps_anything and not (first == 0 and entry in replaced):
                self._keep(context, path, entry, current, versioning, is_backlog=first == 0)
        if entries and policy is not None and policy.versions is not None:
            self._delete_excess(path, policy.versions, excess_max or 2 * limit)
        return found

    def drop_row_of_current(self, path: str) -> None:
        """Delete the row of a version that has become current again."""
        current = namespace.find(self._db, path)
        if current is None or current.is_directory:
            return
        if (row := find_kept_data(self._db, path, origin_of(current))) is not None:
            self.delete(row)

    def _settle_current(self, context: CommandContext, path: str, versioning: Versioning) -> VersionRow | None:
        """Return the current file at a path, if any, after removing the rows that it supersedes."""
        current = namespace.find(self._db, path)
        if current is None or current.is_directory:
            return None
        if (row := find_kept_data(self._db, path, origin_of(current))) is not None:  # it is current again
            self.delete(row)
        if _version_id(current, versioning) == NULL_ID and (row := find_kept_id(self._db, path, NULL_ID)):
            self._supersede_null(context, row, versioning)
        return current

    def _keep(
        self,
        context: CommandContext,
        path: str,
        entry: VersionSpan | Removal,
        current: VersionRow | None,
        versioning: Versioning,
        *,
        is_backlog: bool,
    ) -> None:
        """Add a row for an entry. ``is_backlog``: it ended before the policy was set, so S3 may have replaced it."""
        if current is not None and origin_of(current) == _origin(entry):  # only its metadata has changed
            return
        same_data = find_kept_data(self._db, path, _origin(entry))
        if same_data is not None and same_data.since >= history_position(entry):
            return
        row = self.new_row(context, path, entry, versioning)
        if is_backlog and versioning.status is not None and _has_ended_before(row, entry, versioning):
            return
        # The entry has a reference of its own, so the content survives between this deletion and the insertion.
        if same_data is not None:
            self.delete(same_data)
        if row.version_id == NULL_ID:
            other = find_kept_id(self._db, path, NULL_ID)
            is_current_null = current is not None and _version_id(current, versioning) == NULL_ID
            if is_current_null or (other is not None and other.since > row.since):
                if is_backlog or row.is_delete_marker or versioning.status == "Suspended":
                    return
                row = self.with_new_id(context, row)
                self._record_id_change(path)
            elif other is not None:
                self._supersede_null(context, other, versioning)
        self.insert(context, row)

    def _supersede_null(self, context: CommandContext, row: KeptRow, versioning: Versioning) -> None:
        """Make way for a newer null version. As in S3, it replaces this one while versioning is suspended. Otherwise
        it is an old file that was moved here, which must not destroy a version."""
        is_replaceable = not self._is_needed_by_lock(row) and not self._tree.version_ids.is_of_former_bucket(row)
        if row.is_delete_marker or (versioning.status == "Suspended" and is_replaceable):
            self.delete(row)
        else:
            self._change_id(context, row)

    def add_row(self, context: CommandContext, path: str, entry: VersionSpan | Removal) -> None:
        """Keep an entry that has ended and has no row, whatever the policy, so that it can be changed."""
        versioning = self._tree.version_ids.versioning(path)
        row = self.new_row(context, path, entry, versioning)
        if row.version_id == NULL_ID:
            if not self._is_newest_null(context, row):  # S3 shows such a version only if it is locked, and with this ID
                row = _with_id(row, str(row.origin))
            elif (older := find_kept_id(self._db, path, NULL_ID)) is not None:
                self._supersede_null(context, older, versioning)
        self.insert(context, row)

    def insert(self, context: CommandContext, row: KeptRow) -> None:
        """Add a row. If it is a restored copy of a former bucket's version, that version gives up its ID."""
        if load_bucket_deletion(self._db, row.path):
            other = find_kept_id(self._db, row.path, row.version_id)
            if other is not None and self._tree.version_ids.is_of_former_bucket(other):
                self._change_id(context, other)
        insert_kept_row(self._db, self._tree.contents, row)

    def _change_id(self, context: CommandContext, row: KeptRow) -> None:
        renamed = self.with_new_id(context, row)
        update_kept_row(self._db, row, version_id=renamed.version_id, metadata=renamed.version.metadata)
        self._record_id_change(row.path)

    def _record_id_change(self, path: str) -> None:
        """A job has no event, and until it ran, a newer null version hid this one from backups and standbys."""
        if self._meta.format >= Since.RECORDED_ID_CHANGES:
            record_version_change(self._db, self._meta, path)

    def _is_newest_null(self, context: CommandContext, row: KeptRow) -> bool:
        settled = context.progress.revision_before_step
        try:
            found = find_versions(
                self._db,
                self._meta.revision,
                row.path,
                [NULL_ID],
                self._meta.rules,
                partial(self._tree.count_searched_rows, context),
                settled,
            )
        except HistoryTooLong, MalformedSetting:
            return False
        return NULL_ID in found and _origin(found[NULL_ID].entry) == row.origin

    def new_row(
        self, context: CommandContext, path: str, entry: VersionSpan | Removal, versioning: Versioning
    ) -> KeptRow:
        """Return the row for an entry that has ended. Without versioning, it keeps its stored ID or gets a new one,
        for the time when there is."""
        if isinstance(entry, Removal):
            revision = entry.revision
            marker = VersionRow(0, revision, 0, entry.removed_ms, entry.removed_ms, None, None, None)
            row = KeptRow(None, path, revision, revision, entry.removed_ms, True, revision, "", None, None, marker)
            stored_id = entry.version_id
            version_id = versioning.marker_id(stored_id, revision)
        else:
            assert entry.until is not None, "it has ended"
            assert entry.ended_ms is not None
            since, read_at = self._position_and_address(path, entry)
            origin = origin_of(entry.version)
            row = KeptRow(
                None, path, since, entry.until, entry.ended_ms, entry.removed, origin, "", None, read_at, entry.version
            )
            stored_id = namespace.decode_record(entry.version.metadata).version_id
            version_id = versioning.version_id(stored_id, origin)
        if not version_id and stored_id != NULL_ID:  # such as after its bucket was renamed
            version_id = stored_id
        row = _with_id(row, version_id or self._tree.version_ids.generate(context, row.origin))
        return self.scheduled(row)

    def scheduled(self, row: KeptRow) -> KeptRow:
        """Return the row with the time at which it expires."""
        return row._replace(due_ms=self._due_ms(row))

    def _position_and_address(self, path: str, span: VersionSpan) -> tuple[int, int | None]:
        """A reinstated version keeps its first position if an import has taken the revision of its return."""
        since = self._readable_since(path, span)
        is_moved = since != span.since and self._meta.format >= Since.KEPT_REINSTATEMENTS
        if is_moved and find_kept_position(self._db, path, since) is not None:
            return span.since, since
        return since, None

    def _readable_since(self, path: str, span: VersionSpan) -> int:
        """The history lists a reinstated version at its first position, but other versions were current in between."""
        hidden = find_forgotten_entry(self._db, path, span.revision)
        reinstated_at = 0 if hidden is None else hidden.reinstated_at
        if self._meta.format >= Since.KEPT_REINSTATEMENTS:  # a lock outlasts the row of ``forgotten``
            reinstated_at = max(reinstated_at, find_end_of_gap(self._db, path, span.revision))
        if span.until is not None and span.since < reinstated_at < span.until:
            return reinstated_at
        return span.since

    def _due_ms(self, row: KeptRow) -> int | None:
        """Without a policy, a row lasts as long as the history would. That is also the limit on a standby that
        the source's permanent deletions do not reach."""
        if self._tree.version_ids.is_of_former_bucket(row):  # it lasts while that bucket can be restored
            history_ms = load_settings(self._db, self._meta.rules)["history_age_s"] * 1000
            return self._meta.clock_ms + history_ms if row.due_ms is None else row.due_ms
        policy = self._policy_of(row)
        age_s = None if policy is None else policy.age_s
        if policy is None or self._misses_deletions(row.path):
            history_age_s = load_settings(self._db, self._meta.rules)["history_age_s"]
            age_s = history_age_s if age_s is None else min(age_s, history_age_s)
        return None if age_s is None else row.ended_ms + age_s * 1000

    def _policy_of(self, row: KeptRow) -> HistoryPolicy | None:
        """The policy of a deleted bucket still applies to its rows, but must not override the root's for later ones."""
        policy = None
        if self._meta.format >= Since.ENDED_POLICIES:
            policy = self._policies.nearest(row.path, or_ended_since_ms=row.ended_ms)
        return policy or self._policies.nearest(row.path, or_ended_since_ms=0)

    def _misses_deletions(self, path: str) -> bool:
        """Return True on a standby whose source or replicator runs an earlier release."""
        marker = load_standby_marker_for_path(self._db, path)
        return marker is not None and marker.version_cursor is None

    def _reschedule(self, row: KeptRow | None) -> None:
        # A former source must not apply the limit of a standby to its own old versions: it may have the only copy.
        if row is None or self._misses_deletions(row.path):
            return
        if (due_ms := self._due_ms(row)) != row.due_ms:
            update_kept_row(self._db, row, due_ms=due_ms)

    def _delete_excess(self, path: str, versions: int, limit: int) -> None:
        """Delete up to ``limit`` of the rows that are older than the newest ``versions`` versions."""
        clauses = "path = :path"
        oldest_kept = None
        if versions:
            newest_first = "path = :path AND content IS NOT NULL ORDER BY since DESC LIMIT 1 OFFSET :newer"
            found = select_kept_rows(self._db, newest_first, path=path, newer=versions - 1)
            if not found:
                return
            clauses += " AND since < :oldest"
            oldest_kept = found[0].since
        clauses += " ORDER BY since DESC LIMIT :limit"
        for row in select_kept_rows(self._db, clauses, path=path, oldest=oldest_kept, limit=limit):
            if not self._is_needed_by_lock(row):
                self._expire(row)

    def _is_needed_by_lock(self, row: KeptRow) -> bool:
        """An imported version is readable only through its kept row."""
        return row.read_at is not None and bool(rows_of_data(self._db, row.path, row.origin))

    def delete_expired(self, limit: int) -> int:
        """Examine up to ``limit`` rows that are due, and return their number. The policy decides again for each, since
        it may have been extended."""
        now_ms = self._meta.clock_ms
        rows = select_kept_rows(self._db, "due_ms <= :now ORDER BY due_ms, id LIMIT :limit", now=now_ms, limit=limit)
        for row in rows:
            due_ms = self._due_ms(row)
            if due_ms is None or due_ms > now_ms:
                update_kept_row(self._db, row, due_ms=due_ms)
            elif self._is_needed_by_lock(row):
                update_kept_row(self._db, row, due_ms=now_ms + self._meta.rules.kept_lock_recheck_ms)
            else:
                self._expire(row)
                record_version_change(self._db, self._meta, row.path, background=True)
        withheld = find_due_withheld_rows(self._db, now_ms, limit - len(rows))
        for one in withheld:
            delete_withheld_row(self._db, self._tree.contents, one)
        return len(rows) + len(withheld)

    def _expire(self, row: KeptRow) -> None:
        """A standby's policies come from its source, where a shorter one may be a mistake or an attack."""
        marker = load_standby_marker_for_path(self._db, row.path)
        if marker is not None and marker.version_cursor is not None:
            # Before the deletion, which may release the last reference to the content.
            insert_withheld_row(self._db, self._meta, self._tree.contents, row)
        self.delete(row)

    def with_new_id(self, context: CommandContext, row: KeptRow) -> KeptRow:
        return _with_id(row, self._tree.version_ids.generate(context, row.origin))

    def delete(self, row: KeptRow) -> None:
        delete_kept_row(self._db, self._tree.contents, row)
        delete_positioned_row(self._db, self._tree.contents, row)


def _find_ended(
    history: PathHistory, path: str, first: int, start: HistoryCursor, limit: int, passed_max: int
) -> EndedEntries:
    """Return up to ``limit`` noncurrent file versions and deletions of a path, newest first, back to the revision
    ``first``. Also stop after passing about ``passed_max`` rows."""
    entries: list[VersionSpan | Removal] = []
    before, seek = start
    passed = 0
    for entry in history.iter_resumable(path, before, seek):
        if isinstance(entry, int):
            if entry < first:
                # A locked version that was reinstated has its old position, however recently it ended.
                locked = history.find_locked_version_before(path, min(entry, start.before))
                if locked is not None and locked.until is not None and locked.until >= first:
                    entries.append(locked)
                break
            passed += entry != INTEGER_MAX
            seek = min(seek, entry + 1)
            before = min(before, seek)
            if passed >= passed_max and seek < start.seek:
                return EndedEntries(entries, passed, HistoryCursor(before, seek))
            continue
        end = entry.revision if isinstance(entry, Removal) else entry.until
        if end is None:
            continue
        if end < first:
            break
        if isinstance(entry, Removal) or entry.is_file:
            entries.append(entry)
            before = min(before, history_position(entry))
            if len(entries) == limit:
                return EndedEntries(entries, passed, HistoryCursor(before, seek))
    return EndedEntries(entries, passed, None)


def _origin(entry: VersionSpan | Removal) -> int:
    return entry.revision if isinstance(entry, Removal) else origin_of(entry.version)


def _version_id(version: VersionRow, versioning: Versioning) -> str:
    return versioning.version_id(namespace.decode_record(version.metadata).version_id, origin_of(version))


def _has_ended_before(row: KeptRow, entry: VersionSpan | Removal, versioning: Versioning) -> bool:
    """Return True if an entry ended before versioning was configured, so that S3 has never shown it as a version."""
    if isinstance(entry, Removal):
        return not versioning.marker_id(entry.version_id, entry.revision)
    return row.version_id == NULL_ID and versioning.predates(row.until)


def _with_id(row: KeptRow, version_id: str) -> KeptRow:
    if row.is_delete_marker:
        return row._replace(version_id=version_id)
    record = msgspec.structs.replace(namespace.decode_record(row.version.metadata), version_id=version_id)
    return row._replace(version_id=version_id, version=row.version._replace(metadata=namespace.encode_record(record)))
