"""``Expire``: deletes the files and noncurrent versions that the leader has nominated, if they are still due.

A file is deleted by an ordinary ``Remove``. A version is deleted as pruning would delete it. Unlike ``Forget``, this
never makes an older version current, and requests no secure erasure, which scans whole tables for each batch.
"""

from collections.abc import Sequence

from raftfs.common import paths
from raftfs.server.state.commands import AppliedOperation, Author, Code, Expire, Remove, Result, Stat
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.quotas import Usage
from raftfs.server.state.files.snapshots import load_pinned_read_revision
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.guards import Handler
from raftfs.server.state.history.forgetting import archive_removed_file
from raftfs.server.state.lifecycle.implicit_directories import ImplicitDirectories
from raftfs.server.state.lifecycle.purges import record_purge
from raftfs.server.state.lifecycle.selection import Selection
from raftfs.server.state.lifecycle.table import LifecycleTable, load_lifecycle
from raftfs.server.state.lifecycle_records import Lifecycle
from raftfs.server.state.queries.path_history import VersionSpan
from raftfs.server.state.queries.removed_names import RemovedName
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.authorship import LIFECYCLE
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.revision_spans import first_revision_of_command
from raftfs.server.state.version_tables.forgotten import add_forgotten_version
from raftfs.server.state.version_tables.kept_versions import delete_kept_row, find_kept_revision
from raftfs.server.state.version_tables.locked_versions import delete_positioned_row
from raftfs.server.state.version_tables.pruning_cursors import restart_revision


class Expirer:
    """``execute`` applies a command with all its checks and events, and returns its result even if it is rejected."""

    def __init__(self, tree: FileTree, rows: InsertBuffer, table: LifecycleTable, execute: Handler) -> None:
        self._tree, self._rows, self._table, self._execute = tree, rows, table, execute
        self._db, self._meta = tree.db, tree.meta

    def expire(self, context: CommandContext, command: Expire) -> Result:
        meta, nominated = self._meta, [*(one.path for one in command.files), *command.histories]
        check_range("number of paths", len(nominated), 0, meta.rules.prune_rows_max)
        for path in (command.path, *nominated):
            check_path(path, meta.rules)
        lifecycle = load_lifecycle(self._db, command.path)
        if lifecycle is None and not nominated:
            self._table.delete_ended(command.path)
            return Result(Code.OK, meta.revision)
        if lifecycle is None or lifecycle.version != command.version:
            raise Rejected(Code.PRECONDITION_FAILED, f"the lifecycle rules of {command.path} have changed")
        if nominated and lifecycle.is_paused:
            raise Rejected(Code.PRECONDITION_FAILED, f"the lifecycle rules of {command.path} are paused")
        if nominated and load_pinned_read_revision(self._db) is not None:
            raise Rejected(Code.CATCHING_UP, "this standby cluster is applying a large replicated change: try again")
        # The leader only nominates. Everything is decided again here, before the removals invalidate the selection.
        selection = Selection(self._db, lifecycle, meta)
        files = self._find_due_files(command, selection)
        done, finished = self._delete_versions(command.histories, selection)
        if done:
            self._record_purges(context, lifecycle, command.histories)
        done += self._remove_files(context, files)
        if command.totals is not None:
            self._table.finish_pass(lifecycle, command.totals)
        return Result(Code.OK, meta.revision, pruned=finished, operations=done)

    def _record_purges(self, context: CommandContext, lifecycle: Lifecycle, histories: Sequence[str]) -> None:
        """Record the authors of all rules that can have deleted versions of these paths."""
        authors = self._table.rule_authors(lifecycle.path)
        keys = [paths.relative_to(path, lifecycle.path) for path in histories if paths.is_inside(path, lifecycle.path)]
        for rule in lifecycle.rules:
            if rule.enabled and rule.id in authors and any(key.startswith(rule.prefix) for key in keys):
                context.progress.purging_author = authors[rule.id]
                record_purge(self._db, lifecycle.path, authors[rule.id], self._meta.revision)

    def _find_due_files(self, command: Expire, selection: Selection) -> list[tuple[str, Author]]:
        """Return the nominated files that have expired, each with the author of the rule that deletes it."""
        authors = self._table.rule_authors(command.path)
        due = []
        for file in command.files:
            found = namespace.find(self._db, file.path)
            if found is None or found.is_directory or found.rev_from != file.revision:
                continue
            if (rule := selection.find_expiring_rule(file.path, found)) is not None:
                due.append((file.path, authors.get(rule.id, LIFECYCLE)))
        return due

    def _remove_files(self, context: CommandContext, files: Sequence[tuple[str, Author]]) -> list[AppliedOperation]:
        self._rows.prefetcher.expect_paths(path for path, _ in files)
        removed = []
        parents = dict[str, Author]()
        for path, author in files:
            if (stat := self._remove(context, Remove(path, "file"), author)) is not None:
                removed.append(AppliedOperation(Code.OK, False, stat.inode, stat.size, stat.revision))
                parents[paths.split(path)[0]] = author
        self._rows.flush()
        budget = self._meta.rules.copy_entries_max  # names to look up; only absurdly deep paths use it up
        implicit = ImplicitDirectories(self._tree)
        for parent in sorted(parents, reverse=True):
            for directory in (parent, *paths.ancestors(parent)):
                found = namespace.find(self._db, directory) if budget > 0 else None
                if found is None or not implicit.is_disposable(directory, found):
                    break
                budget -= directory.count("/")
                self._remove(context, Remove(directory, "directory"), parents[parent])
        return removed

    def _remove(self, context: CommandContext, command: Remove, author: Author) -> Stat | None:
        stat = self._execute(context, command).stat
        if stat is not None:
            context.progress.rule_authors.append(author)
        return stat

    def _delete_versions(self, histories: Sequence[str], selection: Selection) -> tuple[list[AppliedOperation], int]:
        """Delete a bounded number of versions. Return them, and the number of leading paths that have no more."""
        done, scanned, bounds = list[AppliedOperation](), 0, self._meta.rules
        before = self._meta.revision
        for finished, path in enumerate(histories):
            if scanned >= bounds.undelete_rows_max:
                return done, finished
            due = selection.examine_history(path)
            scanned += due.scanned
            for span in due.versions:
                if len(done) >= bounds.prune_rows_max:
                    return done, finished
                if not span.is_kept or selection.is_deletable(path, span):
                    self._delete_version(path, span, before, selection)
                if span.is_kept:
                    self._delete_kept_row(path, span.revision)
                done.append(AppliedOperation(Code.OK, False, span.version.inode, span.version.size, span.revision))
            for revision in due.markers:
                add_forgotten_version(self._db, path, revision, revision)
                if selection.has_kept_versions:
                    self._delete_kept_row(path, revision)
        return done, len(histories)

    def _delete_kept_row(self, path: str, revision: int) -> None:
        if (row := find_kept_revision(self._db, path, revision)) is not None:
            delete_kept_row(self._db, self._tree.contents, row)
            delete_positioned_row(self._db, self._tree.contents, row)

    def _delete_version(self, path: str, span: VersionSpan, before: int, selection: Selection) -> None:
        assert span.until is not None, "it is noncurrent"
        # Earlier versions from the same command were never readable, so no history lists them.
        rows = self._db.execute(
            "SELECT inode, rev_from, content FROM version_past WHERE inode = ? AND rev_from BETWEEN ? AND ?",
            (span.version.inode, first_revision_of_command(self._db, span.revision), span.revision),
        ).fetchall()
        revisions = [revision for _, revision, _ in rows]
        removed = None
        if span.revision not in revisions:
            removed = selection.find_removed_name(path, span.until)
            assert removed is not None, "the selection has checked it"
        if selection.may_have_readers(span):
            self._hide_version(path, span, revisions, removed)
            return
        for inode, revision, content in rows:
            self._db.execute("DELETE FROM version_past WHERE inode = ? AND rev_from = ?", (inode, revision))
            self._tree.contents.release(content)
        if removed is not None:
            self._delete_removed_file(removed, span.version, span.until, before)
        self._db.execute("UPDATE pruning SET whole = max(whole, ?)", (span.until,))

    def _hide_version(self, path: str, span: VersionSpan, revisions: list[int], removed: RemovedName | None) -> None:
        """Take a version out of the path's history, and leave its rows, which began at ``revisions``, to pruning."""
        assert span.until is not None, "it is noncurrent"
        assert span.ended_ms is not None
        restart_revision(self._db, span.until)
        if removed is not None:
            ended_ms = min(span.ended_ms, self._meta.clock_ms)  # a clock rewind may not have reached the name's row
            archive_removed_file(self._tree, removed, span.version, span.until, ended_ms)
        for revision in sorted({*revisions, span.revision}):
            add_forgotten_version(self._db, path, revision, span.until, inode=span.version.inode)

    def _delete_removed_file(self, found: RemovedName, version: VersionRow, removed_at: int, before: int) -> None:
        """Delete the last version of a deleted file, which is still among the live rows."""
        if found.directories:
            # The name must not reappear if its directory is restored. It ends at a new revision rather than with the
            # directory, because format 5 prunes all rows of one revision in a single step.
            revision = self._meta.allocate_revision() if self._meta.revision == before else self._meta.revision
            namespace.retire_name(self._db, found.parent, found.name, revision, self._meta.clock_ms, moved=True)
            self._tree.quotas.add_usage_to_directories(found.directories, Usage(-1, -version.size))
        else:
            self._db.execute(
                "UPDATE dirent_past SET gone = 0 WHERE parent = ? AND name = ? AND rev_to = ?",
                (found.parent, found.name, removed_at),
            )
        self._db.execute("DELETE FROM version WHERE inode = ?", (version.inode,))
        self._tree.contents.release(version.content)
