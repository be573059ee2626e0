"""``Undelete``: restores a removed file or directory, or an older version.

The rows of a removed entry stay live until they are pruned, so restoring it only adds a name, whatever its size, and
preserves its identity. Everything else is copied from history, as by ``Copy``: an older revision, part of a directory
that was removed as a whole, or a file that was moved away or already restored. A file that the client may not change at
its old path is copied too; otherwise, forgetting its versions at the new path would remove them from the old history.
"""

from collections.abc import Callable

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.errors import Pruned
from raftfs.server.state.access.tokens import token_has_role
from raftfs.server.state.commands import Code, Result, Undelete
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.bucket_replacement import find_deleted_bucket, with_configuration_of
from raftfs.server.state.files.kept_settings import KeptSettings, apply_settings, find_settings
from raftfs.server.state.files.rename_and_copy import RenameAndCopyHandler, require_target_replaceable
from raftfs.server.state.files.snapshots import require_revision_not_pruned
from raftfs.server.state.files.standby import overlaps_replicated_paths
from raftfs.server.state.files.tree import FileTree, ResolvedPath, require_existing
from raftfs.server.state.queries.path_history import name_bindings
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import GONE_INCOMPLETE, PRUNED_INODE, VersionRow
from raftfs.server.state.tables.revision_spans import effective_read_revision, last_revision_before_command
from raftfs.server.state.version_tables.forgotten import find_forgotten_entry, has_forgotten_entries, has_forgotten_rows
from raftfs.server.state.version_tables.kept_versions import find_imported_version_at
from raftfs.server.state.version_tables.pruned_histories import add_pruning_notice
from raftfs.server.state.version_tables.retained_versions import find_last_retained_version, find_retained_version_at


class Undeleter:
    """``check_subtree`` rejects putting an entry, as of a revision (None: now), at a path under object lock."""

    def __init__(
        self,
        tree: FileTree,
        copier: RenameAndCopyHandler,
        check_subtree: Callable[[CommandContext, str, VersionRow, int | None], None],
    ) -> None:
        self._tree, self._copier, self._check_subtree = tree, copier, check_subtree
        self._db, self._meta = tree.db, tree.meta

    def undelete(self, context: CommandContext, command: Undelete) -> Result:
        target = command.path if command.target is None else command.target
        check_path(command.path, self._meta.rules)
        check_path(target, self._meta.rules)
        if paths.ROOT in (command.path, target):
            raise Rejected(Code.INVALID, "the root directory cannot be undeleted or replaced")
        retained = self._find_imported_version(command)
        if retained is None:
            try:
                return self._restore(context, command, target)
            except Pruned as error:
                if (retained := self._find_retained_version(command)) is None:
                    detail = add_pruning_notice(self._db, command.path, error.detail)
                    raise Rejected(Code.PRUNED, f"{command.path} cannot be restored: {detail}") from None
        resolved = self._tree.resolve(target, command.parents)
        require_target_replaceable(command.path, retained, target, resolved.present, replace=command.replace)
        public = self._copier.is_restored_as_public(target, retained)
        restored = self._copier.copy_entry_within_quota(context, target, retained, resolved, public=public)
        return Result(resolved.write_result_code, self._meta.revision, namespace.to_stat(target, restored))

    def _find_imported_version(self, command: Undelete) -> VersionRow | None:
        if command.revision is None or not 0 < command.revision < self._meta.revision:
            return None
        return find_imported_version_at(self._db, command.path, command.revision)

    def _find_retained_version(self, command: Undelete) -> VersionRow | None:
        """Return the version that stands in for a pruned one: without a revision, the last that has ended."""
        if command.revision is None:
            return find_last_retained_version(self._db, command.path)
        return find_retained_version_at(self._db, command.path, command.revision)

    def _with_last_configuration(self, found: VersionRow, target: str, resolved: ResolvedPath) -> VersionRow:
        """If ``found`` is restored as a bucket, return it with the configuration that this bucket had last."""
        if not self._tree.keeps_bucket_configuration(target, found):
            return found
        bucket = resolved.present or find_deleted_bucket(self._db, resolved.name)
        return found if bucket is None else with_configuration_of(bucket, found, self._meta.format)

    def _restore(self, context: CommandContext, command: Undelete, target: str) -> Result:
        if command.if_removed_by is not None:
            self._require_removed_by(context, command.path, command.if_removed_by)
        if command.revision is None:
            revision = self._last_revision_before_removal(context, command.path)
        else:
            check_range("revision", command.revision, 0, self._meta.revision)
            revision = effective_read_revision(self._db, command.revision)
        require_revision_not_pruned(self._db, revision)
        found = require_existing(
            f"{command.path} at revision {revision}", namespace.find(self._db, command.path, revision)
        )
        resolved = self._tree.resolve(target, command.parents)
        require_target_replaceable(command.path, found, target, resolved.present, replace=command.replace)
        removed = (
            self._find_removed_name(command.path, revision) if self._caller_may_write(context, command.path) else None
        )
        is_in_place = resolved.present is not None or target == command.path
        wanted = self._with_last_configuration(found, target, resolved) if is_in_place else found
        settings = None
        if found.is_directory and self._meta.format >= Since.RESTORES_KEEP_SETTINGS:
            settings = self._find_settings_to_keep(context, command.path, revision, resolved, is_copy=removed is None)
        if removed is None:
            self._check_subtree(context, target, found, revision)
            public = self._copier.is_restored_as_public(target, found)
            restored = self._copier.copy_entry_within_quota(
                context, target, wanted, resolved, revision, public=public, is_in_place=target == command.path
            )
        else:
            self._tree.check_quota(context, target, resolved, self._tree.quotas.usage_of(found))
            self._check_subtree(context, target, found, None)
            restored = self._relink_removed_entry(context, found, wanted, removed, resolved)
        self._copier.record_arrival(resolved, restored, found if target == command.path else None)
        if settings is not None:
            apply_settings(self._tree, settings)
        return Result(resolved.write_result_code, self._meta.revision, namespace.to_stat(target, restored))

    def _require_removed_by(self, context: CommandContext, path: str, revision: int) -> None:
        if self._last_revision_before_removal(context, path) >= revision:
            raise Rejected(Code.PRECONDITION_FAILED, f"{path} was deleted, moved or replaced after revision {revision}")

    def _find_settings_to_keep(
        self, context: CommandContext, source: str, revision: int, target: ResolvedPath, *, is_copy: bool
    ) -> KeptSettings | None:
        """Return the settings of the directory that is replaced, or else of the deleted one that returns as a copy."""
        predecessor: int | None
        if target.present is not None:
            predecessor = target.present.inode
        elif is_copy and target.path == source:
            predecessor = self._find_inode_deleted_later(source, revision)
        else:
            predecessor = None
        if predecessor is None:
            return None
        return find_settings(self._tree, context, target, predecessor, "roll it back with `raftfs snapshot restore`")

    def _find_inode_deleted_later(self, path: str, revision: int) -> int | None:
        """Return the inode that a path had at ``revision``, if it was deleted by itself and is still in the trash."""
        parent, name = paths.split(path)
        directory = namespace.find(self._db, parent, revision)
        assert directory is not None, "something was found in it"
        row = self._db.execute(
            "SELECT inode, gone AND rev_to > max(:at, (SELECT oldest FROM pruning)) FROM dirent_past"
            " WHERE parent = :parent AND name = :name AND rev_from <= :at ORDER BY rev_from DESC LIMIT 1",
            {"parent": directory.inode, "name": name, "at": revision},
        ).fetchone()
        if row is None:
            return None
        inode, is_in_trash = row
        return inode if is_in_trash else None

    def _caller_may_write(self, context: CommandContext, path: str) -> bool:
        if self._meta.format < Since.OWNERS:
            return True
        return token_has_role(self._db, context.token, "writer", path) and not overlaps_replicated_paths(self._db, path)

    def _last_revision_before_removal(self, context: CommandContext, path: str) -> int:
        """Return the last revision at which the path had an entry that has since been removed or replaced. Raise Pruned
        if that entry is no longer available, and reject the command if there was none."""
        oldest = self._db.execute("SELECT oldest FROM pruning").fetchone()[0]
        has_forgotten = has_forgotten_rows(self._db) and has_forgotten_entries(self._db, path)
        is_exact = self._meta.format >= Since.FORGETTING
        for scanned, binding in enumerate(name_bindings(self._db, path, all_pruned=is_exact)):
            if scanned >= self._meta.rules.undelete_rows_max:
                raise Rejected(
                    Code.INVALID, f"the history of {path} is too long to search: specify the revision to restore"
                )
            self._tree.count_searched_rows(context, 1)
            if binding is not None and binding.until != INTEGER_MAX:
                if is_exact and last_revision_before_command(self._db, binding.until) < binding.since:
                    continue  # one command created and removed it, so it was never visible
                if has_forgotten:
                    last = namespace.version_at(self._db, binding.inode, binding.until - 1)
                    hidden = find_forgotten_entry(self._db, path, last.rev_from)
                    if hidden is not None and binding.until <= hidden.until:
                        raise Pruned("its last version was permanently deleted; specify the revision to restore")
                # A binding that is retained only for a snapshot is not necessarily the last one.
                if binding.inode == PRUNED_INODE or binding.until <= oldest:
                    raise Pruned("its last version was pruned from the history; specify the revision to restore")
                return binding.until - 1
        if self._find_retained_version(Undelete(path)) is not None:
            raise Pruned("its last version was pruned from the history")
        raise Rejected(Code.NOT_FOUND, f"the history contains no deleted file or directory at {path}")

    def _find_removed_name(self, path: str, revision: int) -> tuple[int, str, int] | None:
        """Return (parent, name, rev_from) of an entry removed right after ``revision``, if its rows are still live.
        Raises Pruned if only some of them are."""
        parent, name = paths.split(path)
        directory = namespace.find(self._db, parent, revision)
        assert directory is not None, "something was found in it"
        row = self._db.execute(
            "SELECT rev_from, gone FROM dirent_past WHERE parent = ? AND name = ? AND rev_to = ? AND gone",
            (directory.inode, name, revision + 1),
        ).fetchone()
        if row is None:
            return None
        rev_from, gone = row
        if gone == GONE_INCOMPLETE:
            raise Pruned(
                f"some of its files were pruned to free disk space; restore the others with `raftfs trash restore "
                f"--revision {revision}`"
            )
        return directory.inode, name, rev_from

    def _relink_removed_entry(
        self,
        context: CommandContext,
        found: VersionRow,
        wanted: VersionRow,
        removed: tuple[int, str, int],
        resolved: ResolvedPath,
    ) -> VersionRow:
        revision = self._meta.allocate_revision()
        if resolved.present is not None:
            self._tree.unlink_replaced_entry(context, resolved, revision)
        # Otherwise pruning the old name would delete the inode that is now live again.
        self._db.execute("UPDATE dirent_past SET gone = 0 WHERE parent = ? AND name = ? AND rev_from = ?", removed)
        return self._tree.relink_entry(context, resolved, found, wanted, revision)
