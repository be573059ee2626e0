"""Wraps the handler of every command that changes the tree: it checks the command against object lock, runs the
handler, and then records what changed in locked directories. Outside of them it runs no query."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import get_args

import msgspec

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state import commands
from raftfs.server.state.access.tokens import token_has_role
from raftfs.server.state.commands import AppliedOperation, Code, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.erasure.batches import enqueue_unless_in_history
from raftfs.server.state.files.standby import StandbyState
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.guards import Check, Handler
from raftfs.server.state.object_lock.directories import LockedDirectories
from raftfs.server.state.object_lock.versions import LockedVersions
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.locked_versions import (
    BELOW_SQL,
    LockedVersionRow,
    Protection,
    delete_locked_row,
    newest_row,
    release_delete_marker_id,
    rows_of_revision,
    select_locked_rows,
)


class ObjectLockGuard:
    def __init__(self, tree: FileTree, rows: InsertBuffer, standby: StandbyState) -> None:
        self._tree, self._rows, self._db, self._meta = tree, rows, tree.db, tree.meta
        self.directories = LockedDirectories(tree, standby)
        self.versions = LockedVersions(tree, self.directories)

    def checks(self) -> dict[type, Check]:
        return {
            commands.CommitFile: self._write,
            commands.Append: self._write,
            **dict.fromkeys(get_args(commands.WrappedWrite), self._write_part),
            commands.UploadBegin: self._begin_upload,
            commands.SetMetadata: self.set_metadata,
            commands.SetPublic: self._set_public,
            commands.Remove: self.remove,
            commands.Rename: self._rename,
            commands.Copy: self._copy,
            commands.Undelete: self._undelete,
            commands.Forget: self._forget,
            commands.Transaction: self._run_transaction,
        }

    def _run_transaction(self, handler: Handler, context: CommandContext, command: commands.Transaction) -> Result:
        before = self.directories.by_path
        result = handler(context, command)
        if result.code is not Code.OK and self.directories.by_path is not before:  # it was rolled back
            self.directories.reload()
        return result

    # Writes

    def _write(
        self, handler: Handler, context: CommandContext, command: commands.CommitFile | commands.Append
    ) -> Result:
        if command.lock is None and not (self.directories.by_path and self.directories.covering(command.path)):
            return handler(context, command)
        return self._put(context, partial(handler, context, command), command.path, command.lock, replaces_trees=False)

    def _write_part(self, handler: Handler, context: CommandContext, command: commands.WrappedWrite) -> Result:
        if command.file.lock is None and not self._concerns(command.file.path):
            return handler(context, command)
        return self._put(
            context, partial(handler, context, command), command.file.path, command.file.lock, replaces_trees=False
        )

    def _begin_upload(self, handler: Handler, context: CommandContext, command: commands.UploadBegin) -> Result:
        if command.plan is not None:  # reject the upload before its data is sent
            self._check_requested_lock(command.path, command.plan.lock)
        return handler(context, command)

    def _check_requested_lock(self, path: str, lock: ObjectLock | None) -> None:
        if lock is not None:
            self.versions.require_enabled(path)
            self.versions.check_retention(lock.retention)

    def _put(
        self,
        context: CommandContext,
        apply: Callable[[], Result],
        path: str,
        lock: ObjectLock | None,
        *,
        replaces_trees: bool,
        file_locks: Mapping[str, ObjectLock] = {},
    ) -> Result:
        """Apply a command that puts a file or directory at ``path``. ``replaces_trees``: it may replace a directory.
        ``file_locks``: the locks of single files, which get these instead of ``lock``."""
        check_path(path, self._meta.rules)
        self._check_requested_lock(path, lock)
        # Listed first: too many files must reject the command before it writes, and afterwards they have no names.
        replaced, before = self._count_locked_files(context, path) if replaces_trees else [], self._meta.revision
        result = apply()
        self._rows.flush()
        if self._meta.revision != before:
            added = dict(self._locked_files(context, path))
            for each in replaced:
                if each not in added:
                    self.versions.record_change(context, each, None, Protection())
            for each, version in added.items():
                protection = self.versions.protection_of_new_version(context, each, file_locks.get(each, lock))
                self.versions.record_change(context, each, version, protection)
        elif lock is not None:  # not raised, because an empty append may have consumed its upload
            return Result(Code.INVALID, before, detail=f"the request creates no version of {path} that could be locked")
        return result

    def set_metadata(self, handler: Handler, context: CommandContext, command: commands.SetMetadata) -> Result:
        path = command.path
        if self.directories.covering(path) is None or (present := self._find(path)) is None:
            return handler(context, command)
        if present.is_directory:
            is_locked = path in self.directories.by_path
            return handler(
                context, self.directories.keep_versioning(context, command, present) if is_locked else command
            )
        self.versions.check_metadata_change(context, command, present)
        result = handler(context, command)
        if (changed := self._find(path)) != present:
            self.versions.record_change(context, path, changed, Protection())
        return result

    def _set_public(self, handler: Handler, context: CommandContext, command: commands.SetPublic) -> Result:
        """Like a change of the tags, this is allowed while the version is locked."""
        path = command.path
        if self.directories.covering(path) is None or (present := self._find(path)) is None or present.is_directory:
            return handler(context, command)
        result = handler(context, command)
        if (changed := self._find(path)) != present:
            self.versions.record_change(context, path, changed, Protection())
        return result

    # Deleting, moving, copying and restoring

    def remove(self, handler: Handler, context: CommandContext, command: commands.Remove) -> Result:
        if not (self.directories.by_path and self._concerns(command.path)):
            return handler(context, command)
        self._rows.flush()
        if directories := self.directories.at_or_below(command.path):
            return self._remove_locked_directories(handler, context, command, directories)
        present = self._find(command.path)
        is_removable = present is not None and (command.recursive or not present.is_directory)
        removed = self._count_locked_files(context, command.path) if is_removable else []
        result = handler(context, command)
        for path in removed:
            self.versions.record_change(context, path, None, Protection())
        return result

    def _remove_locked_directories(
        self, handler: Handler, context: CommandContext, command: commands.Remove, directories: list[str]
    ) -> Result:
        maximum = self._meta.rules.prune_rows_max
        rows = select_locked_rows(self._db, f"{BELOW_SQL} LIMIT :limit", top=command.path, limit=maximum + 1)
        if self._meta.format >= Since.LOCKS_AT_DIRECTORY:  # an import can put versions at the directory's own path
            rows += select_locked_rows(self._db, "path = :top LIMIT :limit", top=command.path, limit=maximum + 1)
        self._tree.count_searched_rows(context, len(rows))
        if len(rows) > maximum or any(self.versions.is_active(row.protection) for row in rows):
            raise Rejected(
                Code.OBJECT_LOCKED,
                f"{command.path} cannot be deleted while it has locked versions, including those of deleted files",
            )
        if not all(token_has_role(self._db, context.token, "admin", path) for path in directories):
            # Otherwise a writer could turn off the default retention by deleting and recreating the directory.
            raise Rejected(Code.FORBIDDEN, f"deleting {command.path} ends object lock, which requires the admin role")
        result = handler(context, command)
        for row in rows:
            delete_locked_row(self._db, self._tree.contents, row)
        self.directories.drop(directories)
        return result

    def _rename(self, handler: Handler, context: CommandContext, command: commands.Rename) -> Result:
        source, target = command.source, command.target
        if source == target or not (self._concerns(source) or self._concerns(target)):
            return handler(context, command)
        self._reject_if_locked_directory(source, "moved")
        if command.replace:
            self._reject_if_locked_directory(target, "replaced")
        moved = self._count_locked_files(context, source)
        if self.directories.covering(source) is None:
            self.check_subtree(context, target, self._find(source))
        locks, is_locked = dict[str, ObjectLock](), self.directories.covering(target) is not None
        for path in moved:
            new_path = target + path.removeprefix(source)
            if is_locked:
                check_path(new_path, self._meta.rules)  # as in ``check_subtree``
            if (lock := self._lock_of_unseen_version(context, path)) is not None:
                self._check_requested_lock(new_path, lock)
                locks[new_path] = lock
        result = self._put(
            context, partial(handler, context, command), target, None, replaces_trees=command.replace, file_locks=locks
        )
        for path in moved:
            self.versions.record_change(context, path, None, Protection())
        return result

    def _lock_of_unseen_version(self, context: CommandContext, path: str) -> ObjectLock | None:
        """Return the lock that this transaction has requested for the file. If the file is moved, no version remains at
        ``path``, so the lock must follow it."""
        row = None if self._meta.revision == context.progress.revision_before_step else newest_row(self._db, path)
        if row is None or row.until is not None or row.origin <= context.progress.revision_before_step:
            return None
        lock = row.protection.to_object_lock()
        lock = lock if row.protection.default_from_ms is None else ObjectLock(None, lock.legal_hold)
        return None if lock == ObjectLock() else lock

    def _copy(self, handler: Handler, context: CommandContext, command: commands.Copy) -> Result:
        if command.lock is None and (command.source == command.target or not self._concerns(command.target)):
            return handler(context, command)
        if command.replace:
            self._reject_if_locked_directory(command.target, "replaced")
        self.check_subtree(context, command.target, self._find(command.source))
        return self._put(
            context, partial(handler, context, command), command.target, command.lock, replaces_trees=command.replace
        )

    def _undelete(self, handler: Handler, context: CommandContext, command: commands.Undelete) -> Result:
        target = command.path if command.target is None else command.target
        if not self._concerns(target):
            return handler(context, command)
        if command.replace:
            self._reject_if_locked_directory(target, "replaced")
        return self._put(context, partial(handler, context, command), target, None, replaces_trees=command.replace)

    def _reject_if_locked_directory(self, path: str, verb: str) -> None:
        if self.directories.at_or_below(path):
            raise Rejected(
                Code.OBJECT_LOCKED,
                f"{path} cannot be {verb}, because it is or contains a directory with object lock: move, copy or "
                "restore the entries in that directory instead",
            )

    # Deleting versions permanently

    def _forget(self, handler: Handler, context: CommandContext, command: commands.Forget) -> Result:
        path, rules = command.path, self._meta.rules
        if not self.directories.by_path:
            return handler(context, command)
        check_path(path, rules)
        check_range("number of revisions", len(command.revisions), 1, rules.forget_revisions_max)
        requested = sorted({revision for revision in command.revisions if 0 < revision <= self._meta.revision})
        rows = [row for revision in requested for row in rows_of_revision(self._db, path, revision)]
        # All are checked before the handler deletes any, so one locked version rejects the whole command.
        for row in rows:
            self.versions.require_deletable(context, row, bypass_governance=command.bypass_governance)
        before, result = self._meta.revision, handler(context, command)
        done = {one.revision: one for one in result.operations}
        for revision in requested:
            query = "UPDATE locked_version SET removed_at = NULL, removed_ms = NULL WHERE removed_at = ? AND +path = ?"
            if self._db.execute(query, (revision, path)).rowcount:
                release_delete_marker_id(self._db, revision)
                done.setdefault(revision, AppliedOperation(Code.OK, False, 0, 0, revision))
        for row in rows:
            inode, revision, size, *_ = row.version
            done.setdefault(revision, AppliedOperation(Code.OK, False, inode, size, revision))
            self._erase(row)
        if self._meta.revision != before and (present := self._find(path)) is not None:
            self.versions.record_reinstatement(path, present)
        operations = [done[revision] for revision in sorted(done)]
        detail = result.detail or self._describe_locked_elsewhere(path, operations)
        return msgspec.structs.replace(result, operations=operations, detail=detail)

    def _describe_locked_elsewhere(self, path: str, forgotten: list[AppliedOperation]) -> str:
        """Return a warning if a forgotten version is still locked at another path that the file had, else ""."""
        query = "SELECT 1 FROM locked_version WHERE rev_from = ?"
        for one in forgotten:
            if one.inode and self._db.execute(query, (one.revision,)).fetchone():
                return (
                    f"revision {one.revision} of {path} remains locked at another path of the file, which was renamed"
                )
        return ""

    def _erase(self, row: LockedVersionRow) -> None:
        """Delete the row of a forgotten version, and queue the version for erasure unless the history still has it."""
        enqueue_unless_in_history(self._db, self._meta, row.version)
        delete_locked_row(self._db, self._tree.contents, row)

    # Subtrees

    def _concerns(self, path: str) -> bool:
        """Return True if ``path`` is in or above a directory with object lock."""
        directories = self.directories
        return bool(directories.by_path and (directories.covering(path) or directories.at_or_below(path)))

    def _find(self, path: str) -> VersionRow | None:
        check_path(path, self._meta.rules)
        return namespace.find(self._db, path)

    def check_subtree(
        self, context: CommandContext, target: str, entry: VersionRow | None, at: int | None = None
    ) -> None:
        """Reject putting ``entry`` at ``target`` if that could lock more files than one command may, or a file whose
        path is too long for any command to unlock it. ``at``: the revision of ``entry``, if it is from the history."""
        if entry is not None and entry.is_directory and self.directories.covering(target):
            for path, _ in self._walk(context, target, entry, is_counted=True, at=at):
                check_path(path, self._meta.rules)

    def _count_locked_files(self, context: CommandContext, path: str) -> list[str]:
        """Return the paths of ``_locked_files``. Reject the command if there are too many for one command."""
        return [each for each, _ in self._locked_files(context, path, is_counted=True)]

    def _locked_files(
        self, context: CommandContext, path: str, *, is_counted: bool = False
    ) -> Iterator[tuple[str, VersionRow]]:
        """Yield the files at or below ``path``, if object lock is enabled there."""
        if self.directories.covering(path) and (found := self._find(path)) is not None:
            yield from self._walk(context, path, found, is_counted=is_counted)

    def _walk(
        self, context: CommandContext, top: str, entry: VersionRow, *, is_counted: bool, at: int | None = None
    ) -> Iterator[tuple[str, VersionRow]]:
        waiting, rules = [(top, entry)], self._meta.rules
        maximum, cost = rules.copy_entries_max, rules.locked_entry_cost_copies
        rejection = f"{top} has too many entries to change at once under object lock: do this for them one by one"
        while waiting:
            path, version = waiting.pop()
            if not version.is_directory:
                yield path, version
                continue
            if at is None:
                children = namespace.children(self._db, version.inode, "", maximum + 1)
            else:
                self._tree.count_scanned_names_or_reject(context, version.inode)
                children = namespace.list_children_at(self._db, version.inode, "", maximum + 1, at)
            if is_counted:
                self._tree.count_copied_entries_or_reject(context, cost * len(children), rejection)
            waiting += [(paths.join(path, name), child) for name, child in children]
