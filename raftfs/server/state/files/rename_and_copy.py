"""The commands ``Rename`` and ``Copy``.

A rename ends one name and adds another: O(1) for a directory of any size, and no version changes. A copy adds names and
versions that share their sources' contents, so no data is copied. Each copied file gets its own revision: a revision
identifies one version of one file in the whole store, which keeps ETags strong even if copied files are swapped.
Copying a directory of n files thus advances the tree's revision by n. The new directory appears at the last of these
revisions, so that no reader sees a partial copy.
"""

from msgspec.structs import replace

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Copy, Rename, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.bucket_replacement import moved_over_bucket, with_configuration_of
from raftfs.server.state.files.kept_settings import apply_settings, find_settings, require_quotas_fit
from raftfs.server.state.files.quotas import NO_USAGE, Usage
from raftfs.server.state.files.tree import FileTree, ResolvedPath, require_existing, require_revision_matches
from raftfs.server.state.rejections import Rejected, check_path
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.version_tables.name_ownership import load_owned_since_ms, record_arrival, store_owned_since_ms


class RenameAndCopyHandler:
    def __init__(self, tree: FileTree) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta

    def rename(self, context: CommandContext, command: Rename) -> Result:
        source, target = self._resolve_source_and_target(command)
        moved = require_existing(command.source, source.present)
        if command.source == command.target:
            return Result(Code.OK, self._meta.revision, namespace.to_stat(command.target, moved))
        self._tree.check_quota(context, command.target, target, self._tree.quotas.usage_of(moved), source)
        settings = None
        if command.keep_settings and target.present is not None and moved.is_directory:
            advice = "replace its subdirectories one by one"
            settings = find_settings(self._tree, context, target, target.present.inode, advice)
            require_quotas_fit(self._tree, context, settings, command.source, command.target)
        revision = self._meta.allocate_revision()
        # The replaced entry is deleted, so pruning frees it. The source is only moved: pruning must spare its inode.
        if target.present is not None:
            self._tree.unlink_replaced_entry(context, target, revision)
        self._tree.unlink_entry(context, source, revision, moved=True)
        if moved.is_directory:
            self._tree.end_shares_if_bucket(command.source)
        wanted = moved
        if self._tree.keeps_bucket_configuration(command.target, moved):
            wanted = moved_over_bucket(moved, target.present, self._meta.format)
        moved = self._tree.relink_entry(context, target, moved, wanted, revision)
        self.record_arrival(target, moved)
        if settings is not None:
            apply_settings(self._tree, settings)
        return Result(target.write_result_code, revision, namespace.to_stat(command.target, moved))

    def copy(self, context: CommandContext, command: Copy) -> Result:
        source, target = self._resolve_source_and_target(command)
        original = require_existing(command.source, source.present)
        if command.source == command.target:
            return Result(Code.OK, self._meta.revision, namespace.to_stat(command.target, original))
        merged = self._tree.with_inherited_metadata(context, original, target.present)
        if command.public and original.is_directory:
            raise Rejected(Code.IS_A_DIRECTORY, f"{command.source} is a directory, so its copy cannot be made public")
        copied = self.copy_entry_within_quota(context, command.target, merged, target, public=command.public)
        self.record_arrival(target, copied)
        code = target.write_result_code if merged is original else Code.OK  # see ``events.describe``
        return Result(code, self._meta.revision, namespace.to_stat(command.target, copied))

    def record_arrival(self, target: ResolvedPath, entry: VersionRow, restored: VersionRow | None = None) -> None:
        """``target`` is from before the arrival. ``restored``: what the entry was when it last had this path."""
        if entry.is_directory and self._meta.format >= Since.NAME_OWNERSHIP:
            parent = self._tree.parent_chain(target.path)[-1]
            record_arrival(self._db, self._meta, target.path, parent, entry, replaced=target.present, restored=restored)

    def copy_entry_within_quota(
        self,
        context: CommandContext,
        path: str,
        original: VersionRow,
        target: ResolvedPath,
        at: int | None = None,
        *,
        public: bool = False,
        is_in_place: bool = False,
    ) -> VersionRow:
        """Copy ``original`` as of revision ``at`` (None: now) to ``path``. ``target`` is the validated ``path``.
        With ``public``, a file becomes public. ``is_in_place``: the original had the same path."""
        if not original.is_directory:
            self._tree.check_quota(context, path, target, Usage(1, original.size))
            return self._copy_file(context, path, original, target, public=public)
        # The subtree is read twice, because a limit or a pruned version must stop the copy before its first write.
        amount = self._measure_subtree_or_reject(context, original.inode, at)
        self._tree.check_quota(context, path, target, amount)
        if self._tree.keeps_bucket_configuration(path, original) and target.present is not None:
            original = with_configuration_of(target.present, original, self._meta.format)
        return self._copy_directory(context, path, original, target, at, amount, is_in_place=is_in_place)

    def _resolve_source_and_target(self, command: Rename | Copy) -> tuple[ResolvedPath, ResolvedPath]:
        check_path(command.source, self._meta.rules)
        check_path(command.target, self._meta.rules)
        if command.source == paths.ROOT:
            raise Rejected(Code.INTO_ITSELF, "/ cannot be moved or copied, because every destination is inside it")
        source = self._tree.resolve(command.source, parents=False)
        moved = require_existing(command.source, source.present)
        if command.if_match is not None:
            require_revision_matches(command.source, moved, command.if_match)
        if command.target == paths.ROOT:
            raise Rejected(Code.INTO_ITSELF, "/ cannot be replaced, because it contains the source")
        target = self._tree.resolve(command.target, command.parents)
        # A directory below itself would be unreachable from the root, and never be pruned.
        if moved.inode in target.chain:
            raise Rejected(Code.INTO_ITSELF, f"{command.target} is inside {command.source}")
        require_target_replaceable(command.source, moved, command.target, target.present, replace=command.replace)
        if target.present is not None and target.present.inode in source.chain:
            raise Rejected(Code.INTO_ITSELF, f"{command.source} is inside {command.target}, which would be replaced")
        return source, target

    def _copy_file(
        self, context: CommandContext, path: str, original: VersionRow, target: ResolvedPath, *, public: bool
    ) -> VersionRow:
        revision, old = self._meta.allocate_revision(), target.present
        inode = self._meta.allocate_inode() if old is None else old.inode
        copied = self._clone_version(context, path, original, inode, revision, public=public)
        if old is not None:
            copied = copied._replace(created_ms=old.created_ms)
        self._tree.contents.add_reference(copied.content)
        self._tree.put_version(context, target, copied, revision)
        return copied

    def _copy_directory(
        self,
        context: CommandContext,
        path: str,
        original: VersionRow,
        target: ResolvedPath,
        at: int | None,
        amount: Usage,
        *,
        is_in_place: bool,
    ) -> VersionRow:
        before = self._meta.revision
        next_file = before + 1
        # The deletion of the replaced files needs its own revision, which identifies their delete markers.
        deletions = int(target.present is not None and self._meta.format >= Since.VERSION_IDS)
        revision = self._meta.revision = self._meta.revision + max(1, amount.files + deletions)
        if target.present is not None:
            self._tree.unlink_replaced_entry(context, target, revision)
        else:
            self._tree.end_shares_if_bucket(path)
        chain = self._tree.create_parents(context, target, revision)
        created_ms = None
        if at is not None and target.present is not None and self._meta.format >= Since.RESTORES_KEEP_SETTINGS:
            created_ms = target.present.created_ms  # S3 identifies a bucket by it
        record = self._copy_directory_record(original)
        top = self._tree.add_directory(chain[-1], target.name, revision, record, created_ms)
        self._tree.record_name_change(context, chain[-1])
        self._tree.version_ids.reset_cache()  # the new directory may be a bucket
        waiting = [(original.inode, top.inode, path)]
        subdirectories = list[tuple[VersionRow, int]]()
        while waiting:
            from_inode, to_inode, directory = waiting.pop()
            for name, version in self._list_entries_to_copy(from_inode, at):
                if version.is_directory:
                    created = self._tree.add_directory(to_inode, name, revision, self._copy_directory_record(version))
                    if is_in_place and self._meta.format >= Since.NAME_OWNERSHIP:
                        store_owned_since_ms(self._db, created, load_owned_since_ms(self._db, version))
                    waiting.append((version.inode, created.inode, paths.join(directory, name)))
                    subdirectories.append((created, to_inode))
                else:
                    child = paths.join(directory, name)
                    public = at is not None and self.is_restored_as_public(child, version, before)
                    copied = self._clone_version(
                        context,
                        child,
                        version,
                        self._meta.allocate_inode(),
                        next_file,
                        public=public,
                        named_at=revision,
                    )
                    self._add_child_file(to_inode, name, copied, revision)
                    next_file += 1
        quotas = self._tree.quotas
        for created, parent in reversed(subdirectories):  # children before their parents
            quotas.add_usage_to_directories((parent,), quotas.usage_of(created))
        quotas.add_usage_to_directories(chain, amount)
        return top

    def _copy_directory_record(self, original: VersionRow) -> bytes | None:
        if original.metadata is None or self._meta.format < Since.ENDING_PUBLIC_ACCESS:
            return original.metadata
        return namespace.encode_record(replace(namespace.decode_record(original.metadata), public_at=b""))

    def is_restored_as_public(self, path: str, version: VersionRow, before: int | None = None) -> bool:
        """Return True if an old version is public when it is copied back to ``path``: only if it replaces a public file
        with the same data, so that nothing new is exposed. ``before``: the revision before the restore (None: now)."""
        if not namespace.to_stat(path, version).is_public:
            return False
        if self._meta.format < Since.ENDING_PUBLIC_ACCESS:
            return True
        replaced = namespace.find(self._db, path, before)
        if replaced is None or (replaced.content, replaced.size) != (version.content, version.size):
            return False
        return PublicFlags(self._db, before).is_set(path, replaced)

    def _add_child_file(self, parent: int, name: str, copied: VersionRow, name_revision: int) -> None:
        """Add a copied file to a new directory. Its name starts at ``name_revision``, after its version."""
        self._tree.contents.add_reference(copied.content)
        namespace.add_version(self._db, copied)
        namespace.add_dirent(self._db, parent, name, copied.inode, name_revision)
        self._tree.quotas.add_usage_to_directories((parent,), Usage(1, copied.size))

    def _clone_version(
        self,
        context: CommandContext,
        path: str,
        original: VersionRow,
        inode: int,
        revision: int,
        *,
        public: bool,
        named_at: int = 0,
    ) -> VersionRow:
        """Return a new version with the content and metadata of ``original``, timestamped now. ``named_at``: the
        revision of its name, if that is later."""
        now = self._meta.clock_ms
        metadata = namespace.decode_record(original.metadata).metadata
        record = self._tree.new_record(context, path, revision, metadata, public=public)
        if public and self._meta.format >= Since.ENDING_PUBLIC_ACCESS:
            record = replace(record, public_since=named_at)
        encoded = namespace.encode_record(record)
        return original._replace(inode=inode, rev_from=revision, created_ms=now, modified_ms=now, metadata=encoded)

    def _measure_subtree_or_reject(self, context: CommandContext, directory: int, at: int | None) -> Usage:
        """Return the usage below a directory. Reject the command if there are more entries than it may copy."""
        amount, waiting, maximum = NO_USAGE, [directory], self._meta.rules.copy_entries_max
        do = "copy" if at is None else "restore"
        rejection = f"cannot {do} more than {maximum} entries at once: {do} the subdirectories one by one"
        while waiting:
            inode = waiting.pop()
            if at is not None:
                self._tree.count_scanned_names_or_reject(context, inode)
            found = self._list_entries_to_copy(inode, at)
            self._tree.count_copied_entries_or_reject(context, len(found), rejection)
            waiting += [version.inode for _, version in found if version.is_directory]
            sizes = [version.size for _, version in found if not version.is_directory]
            amount = amount.plus(Usage(len(sizes), sum(sizes)))
        return amount

    def _list_entries_to_copy(self, directory: int, at: int | None) -> list[tuple[str, VersionRow]]:
        """List a directory at revision ``at`` (None: now), stopping one entry past the limit on copied entries."""
        limit = self._meta.rules.copy_entries_max + 1
        if at is None:
            return namespace.children(self._db, directory, "", limit)
        return namespace.list_children_at(self._db, directory, "", limit, at)


def require_target_replaceable(
    source: str, moved: VersionRow, target: str, present: VersionRow | None, *, replace: bool
) -> None:
    """Reject an existing target (``present``), unless ``replace`` is set and it is of the source's kind."""
    if present is None:
        return
    if not replace:
        raise Rejected(Code.ALREADY_EXISTS, f"{target} already exists")
    if present.is_directory and not moved.is_directory:
        raise Rejected(Code.IS_A_DIRECTORY, f"{target} is a directory, but {source} is a file")
    if not present.is_directory and moved.is_directory:
        raise Rejected(Code.NOT_A_DIRECTORY, f"{target} is a file, but {source} is a directory")
