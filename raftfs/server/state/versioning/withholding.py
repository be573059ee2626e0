"""Replicates permanent deletions with a delay. A standby *withholds* a version that its source has deleted: it hides
the version at once, but deletes it only when it is due, and an administrator can restore it until then."""

from contextlib import suppress
from itertools import islice

from raftfs.common.buckets import NULL_ID
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Forget, ReleaseWithheld, Result, WithholdVersions
from raftfs.server.state.context import CommandContext
from raftfs.server.state.erasure.batches import enqueue_unless_in_history
from raftfs.server.state.files.standby import StandbyState
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.guards import Handler
from raftfs.server.state.queries.path_history import (
    PathHistory,
    Removal,
    VersionSpan,
    history_position,
    is_file_or_delete_marker,
)
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.version_changes import record_version_change
from raftfs.server.state.version_tables.forgotten import add_forgotten_version
from raftfs.server.state.version_tables.kept_versions import (
    KeptRow,
    find_kept_data,
    find_kept_id,
    find_kept_position,
    find_kept_revision,
    insert_kept_row,
    read_revision_of,
)
from raftfs.server.state.version_tables.locked_versions import (
    BELOW_SQL,
    delete_locked_row,
    is_version_locked,
    origin_of,
    release_delete_marker_id,
    rows_of_data,
)
from raftfs.server.state.version_tables.withheld_versions import (
    WithheldRow,
    delete_withheld_row,
    insert_withheld_row,
    select_withheld_rows,
)
from raftfs.server.state.versioning.keeper import VersionKeeper


class WithholdingCommandHandler:
    """``forget`` applies a ``Forget`` to the ordinary history."""

    def __init__(self, tree: FileTree, standby: StandbyState, keeper: VersionKeeper, forget: Handler) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta
        self._standby = standby
        self._keeper = keeper
        self._forget = forget

    def withhold(self, context: CommandContext, command: WithholdVersions) -> Result:
        rules = self._meta.rules
        maximum = rules.transaction_operations_max
        check_range("number of versions", sum(map(len, command.revisions.values())), 1, maximum)
        check_range("number of paths", len(command.revisions), 1, maximum)
        for path in command.revisions:
            check_path(path, rules)
            self._standby.require_replicated(path, command.marker_version)
        history = PathHistory(self._db, self._meta.revision)
        scanned = 0
        finished = 0
        for path, revisions in sorted(command.revisions.items()):
            if scanned >= rules.undelete_rows_max:
                break
            rows = list(islice(history.iter_versions_and_deletions(path, with_kept=False), rules.undelete_rows_max))
            entries = [one for one in rows if is_file_or_delete_marker(one)]
            self._withhold_versions_of_path(context, path, revisions, entries)
            scanned += len(rows)
            finished += 1
        return Result(Code.OK, self._meta.revision, pruned=finished)

    def _withhold_versions_of_path(
        self, context: CommandContext, path: str, revisions: list[int], entries: list[VersionSpan | Removal]
    ) -> None:
        """``entries``: the path's ordinary history, newest first."""
        by_origin = dict[int, list[VersionSpan | Removal]]()
        origins = dict[int, int]()  # by revision
        for entry in entries:
            origins[entry.revision] = _origin(entry)
            by_origin.setdefault(origins[entry.revision], []).append(entry)
        for revision in sorted({one for one in revisions if 0 < one <= self._meta.revision}):
            row = find_kept_revision(self._db, path, revision)
            origin = origins.get(revision, 0) if row is None else row.origin
            same_data = by_origin.pop(origin, [])
            # A replicator only asks. Whatever it names, current and locked data stays visible.
            if self._is_current_or_locked(path, origin):
                continue
            row = row or find_kept_data(self._db, path, origin)
            if row is None and same_data:
                row = self._keeper.new_row(context, path, same_data[0], self._tree.version_ids.versioning(path))
            if row is not None:
                self._withhold_version(row, same_data)

    def _withhold_version(self, row: KeptRow, entries: list[VersionSpan | Removal]) -> None:
        """Hide the ``entries`` of the ordinary history too. Their rows are left to pruning, so no snapshot changes."""
        # First, so that the content never lacks a reference.
        insert_withheld_row(self._db, self._meta, self._tree.contents, row, [one.revision for one in entries])
        self._keeper.delete(row)
        for one in entries:
            until = one.revision if isinstance(one, Removal) else one.until
            assert until is not None, "its data is not current"
            add_forgotten_version(self._db, row.path, one.revision, until)
        self._remove_from_locked_rows(row)
        record_version_change(self._db, self._meta, row.path)

    def _is_current_or_locked(self, path: str, origin: int) -> bool:
        current = namespace.find(self._db, path)
        if current is not None and origin_of(current) == origin:
            return True
        return is_version_locked(self._db, path, origin, self._meta.clock_ms, self._meta.steady_ms)

    def _remove_from_locked_rows(self, row: KeptRow) -> None:
        """The history also lists versions whose lock has ended, and the marker that follows a locked version."""
        if not row.is_delete_marker:
            for ended in rows_of_data(self._db, row.path, row.origin):
                delete_locked_row(self._db, self._tree.contents, ended)
            return
        query = "UPDATE locked_version SET removed_at = NULL, removed_ms = NULL WHERE removed_at = ? AND +path = ?"
        if self._db.execute(query, (row.origin, row.path)).rowcount:
            release_delete_marker_id(self._db, row.origin)

    def release(self, context: CommandContext, command: ReleaseWithheld) -> Result:
        check_path(command.path, self._meta.rules)
        limit = self._meta.rules.keeping_rows_per_command
        rows = select_withheld_rows(self._db, "path = :top ORDER BY id LIMIT :limit", top=command.path, limit=limit)
        if not rows:
            below = f"{BELOW_SQL} ORDER BY path, id LIMIT :limit"
            rows = select_withheld_rows(self._db, below, top=command.path, limit=limit)
        released = 0
        for row in rows:
            if not command.restore:
                self._erase(context, row)
            elif not self._has_lost_position(row.kept):
                self._restore(context, row.kept)
            elif released == 0:
                self._restore(context, self._moved_to_free_position(row.kept))
            else:  # the search for a position is long and can reject the command, so it must come first
                break
            delete_withheld_row(self._db, self._tree.contents, row)  # last: restoring and erasing need its content
            released += 1
        return Result(Code.OK, self._meta.revision, pruned=released)

    def _restore(self, context: CommandContext, row: KeptRow) -> None:
        """The policy that has expired the version may still be in place, so it applies only after a grace period."""
        if self._is_present(row):
            return
        if row.version_id == NULL_ID and self._has_id(row.path, NULL_ID):
            if row.is_delete_marker:
                return
            row = self._keeper.with_new_id(context, row)
        due_ms = self._meta.clock_ms + self._meta.rules.withheld_ms_min
        insert_kept_row(self._db, self._tree.contents, row._replace(due_ms=due_ms))
        record_version_change(self._db, self._meta, row.path)

    def _has_lost_position(self, row: KeptRow) -> bool:
        """An import does not see withheld entries. A listing would skip one of two entries at the same position."""
        if self._meta.format < Since.RESTORED_POSITIONS:
            return False
        return find_kept_position(self._db, row.path, row.since) is not None and not self._is_present(row)

    def _moved_to_free_position(self, row: KeptRow) -> KeptRow:
        """Return the row at the nearest free position beneath its own."""
        rows_max = self._meta.rules.undelete_rows_max
        history = PathHistory(self._db, self._meta.revision)
        position = row.since
        for scanned, entry in enumerate(history.iter_versions_and_deletions(row.path, row.since + 1)):
            if is_file_or_delete_marker(entry):
                if history_position(entry) < position:
                    break
                position -= 1
            if position == 0 or scanned == rows_max:
                raise Rejected(
                    Code.PRECONDITION_FAILED,
                    f"the history of {row.path} has no free position for the withheld version {row.version_id!r}: "
                    "delete an older version, and repeat the command",
                )
        address = None if row.is_delete_marker else read_revision_of(self._db, row)
        return row._replace(since=position, read_at=address)

    def _is_present(self, row: KeptRow) -> bool:
        """The replicator may have copied the version again."""
        if find_kept_data(self._db, row.path, row.origin) is not None:
            return True
        return row.version_id != NULL_ID and self._has_id(row.path, row.version_id)

    def _has_id(self, path: str, version_id: str) -> bool:
        current = namespace.find(self._db, path)
        if current is not None and self._tree.version_ids.shown_id(path, current) == version_id:
            return True
        kept = find_kept_id(self._db, path, version_id)
        return kept is not None and kept.version_id == version_id

    def _erase(self, context: CommandContext, row: WithheldRow) -> None:
        """Unlike the expiry of a row, this also deletes the hidden history, and requests secure erasure."""
        kept = row.kept
        if kept.is_delete_marker or self._is_current_or_locked(kept.path, kept.origin):
            return
        if find_kept_data(self._db, kept.path, kept.origin) is not None:
            return
        enqueue_unless_in_history(self._db, self._meta, kept.version)
        if row.revisions:
            with suppress(Rejected):  # pruning deletes these rows in any case
                self._forget(context, Forget(kept.path, row.revisions))


def _origin(entry: VersionSpan | Removal) -> int:
    return entry.revision if isinstance(entry, Removal) else origin_of(entry.version)
