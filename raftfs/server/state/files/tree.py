"""Validates and applies the basic commands that change the tree.

Every method checks first and writes afterwards: once the first row is written, the command can no longer be rejected.
The new revision is allocated between the two phases, so a rejected command does not change the revision either.

The order of the checks decides which error a client gets, and is part of the data format. A directory at the target
precedes a failed precondition. With ``if_match`` and a missing path, a write fails its precondition, but a command that
needs an existing file reports NOT_FOUND.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftfs.common import paths
from raftfs.common.buckets import NULL_ID, bucket_of, is_bucket_path
from raftfs.common.disk.file_attributes import CTIME, MTIME
from raftfs.common.revisions import FileRevision
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.shares import end_shares_of_bucket
from raftfs.server.state.chunks.uploads import Uploads
from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    MakeDirectory,
    Remove,
    Result,
    SetMetadata,
    SourceFile,
    Stat,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.attributes import is_modified_by_old_mount, metadata_after_write, without_stale_ctime
from raftfs.server.state.files.checksums import changes_without_checksums, metadata_for_content
from raftfs.server.state.files.object_conditions import require_condition
from raftfs.server.state.files.quotas import NO_USAGE, Quotas, Usage
from raftfs.server.state.files.version_id_source import VersionIdSource
from raftfs.server.state.queries.deleted_entries import record_removal
from raftfs.server.state.rejections import Rejected, check_content_type, check_metadata, check_path, check_range
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.schema import ROOT_INODE, StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.contents import ContentRefCounts
from raftfs.server.state.tables.directory_times import DirectoryTimes, names_changed_ms
from raftfs.server.state.tables.name_ends import Unlinked, name_end_row, record_name_end
from raftfs.server.state.tables.namespace import VersionRecord, VersionRow
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.version_tables.history_policies import HistoryPolicies

_DIRECTORIES_CACHED_MAX = 4096


class ResolvedPath(NamedTuple):
    """The result of a path lookup in the current tree. ``chain``: the inodes from the root to the deepest existing
    ancestor. ``missing``: the names of the ancestors that do not exist. ``name``: the last component. ``present``: the
    file or directory at the path, if any."""

    path: str
    chain: tuple[int, ...]
    missing: list[str]
    name: str
    present: VersionRow | None

    @property
    def write_result_code(self) -> Code:
        """The result code of a command that has put a file or directory at this path."""
        return Code.CREATED if self.present is None else Code.REPLACED


class FileTree:
    """The current tree, which commands read and change. ``meta``: the counters shared by the whole state machine."""

    def __init__(
        self,
        db: StateConnection,
        meta: StateMeta,
        rows: InsertBuffer,
        uploads: Uploads,
        contents: ContentRefCounts,
        quotas: Quotas,
    ) -> None:
        self.db = db
        self.meta = meta
        self._rows = rows
        self.contents = contents
        self.quotas = quotas
        self._uploads = uploads
        self.version_ids = VersionIdSource(db, meta)
        self.history_policies = HistoryPolicies(db)
        self.directory_times = DirectoryTimes(db, meta)
        self._chain_cache: dict[str, tuple[int, ...]] = {}  # directory → inodes from the root to it

    def clear_directory_cache(self) -> None:
        """Invalidate the cached directory lookups after a directory was moved or removed, or after a rollback."""
        self._chain_cache.clear()
        self.version_ids.reset_cache()

    def make_directory(self, context: CommandContext, command: MakeDirectory) -> Result:
        check_path(command.path, self.meta.rules)
        if command.path == paths.ROOT:
            present: VersionRow | None = namespace.current_version(self.db, ROOT_INODE)
        else:
            resolved = self.resolve(command.path, command.parents)
            present = resolved.present
        if present is not None:
            if not (command.exist_ok and present.is_directory):
                raise Rejected(Code.ALREADY_EXISTS, f"{command.path} already exists")
            return Result(Code.OK, self.meta.revision, namespace.to_stat(command.path, present))
        revision = self.meta.allocate_revision()
        parent = self.create_parents(context, resolved, revision)[-1]
        created = self.add_directory(parent, resolved.name, revision)
        self.record_name_change(context, parent)
        self.end_shares_if_bucket(command.path)
        return Result(Code.CREATED, revision, namespace.to_stat(command.path, created))

    def commit_file(self, context: CommandContext, command: CommitFile) -> Result:
        check_path(command.path, self.meta.rules)
        check_metadata(command.metadata, self.meta.rules)
        self.validate_content_fields(command)
        _reject_root(command.path)
        parent, name = paths.split(command.path)
        chain = self._chain_cache.get(parent)
        if chain is None or command.sources or (chain[-1], name) in self._rows.names:
            self._rows.flush()  # the command may read rows that are still buffered
        elif self._rows.prefetcher.lookup(parent, chain[-1], name) is None and self._can_use_fast_create(command):
            return self._create_file_fast(context, command, chain, name)
        resolved = self.check_commit(context, command)
        # Only after the last check: this writes rows and consumes the upload, which a rejected client needs to retry.
        content = self.create_content_from_command(command)
        return self.commit(context, command, resolved, content)

    def check_commit(self, context: CommandContext, command: CommitFile) -> ResolvedPath:
        _reject_root(command.path)
        if command.as_key:
            self.require_bucket_of(command.path)
        resolved = self.resolve(command.path, command.parents or command.as_key)
        old = resolved.present
        if old is not None and old.is_directory:
            raise Rejected(Code.IS_A_DIRECTORY, f"{command.path} is a directory")
        if command.if_match is not None:
            require_revision_matches(command.path, old, command.if_match)
        if command.condition is not None:
            require_condition(namespace.to_stat(command.path, require_existing(command.path, old)), command.condition)
        if command.if_absent and old is not None:
            raise Rejected(Code.PRECONDITION_FAILED, f"{command.path} already exists")
        self.check_quota(context, command.path, resolved, Usage(1, command.size))
        self.inherit_metadata(context, command.metadata, command.content_type, old)
        for source in command.sources:
            self._check_source(source)
        if command.upload is not None:
            self._uploads.require_upload_size(command.upload, command.size)
        return resolved

    def commit(self, context: CommandContext, command: CommitFile, resolved: ResolvedPath, content: int) -> Result:
        """Store a new file version with the content id ``content``. ``resolved`` must come from ``check_commit``.
        The version takes over one reference to the content."""
        old, revision = resolved.present, self.meta.allocate_revision()
        given = self._given_metadata(context, command, content, old)
        metadata = self.inherit_metadata(context, given, command.content_type, old)
        is_modified = old is not None and (command.in_place or is_modified_by_old_mount(metadata, old))
        record = self.new_record(
            context, command.path, revision, metadata, old if is_modified else None, public=command.public
        )
        new = VersionRow(
            inode=old.inode if old else self.meta.allocate_inode(),
            rev_from=revision,
            size=command.size,
            created_ms=old.created_ms if old else self.meta.clock_ms,
            modified_ms=self.meta.clock_ms,
            content=content,
            content_type=command.content_type,
            metadata=namespace.encode_record(record),
        )
        if command.imported is not None:
            new = new._replace(created_ms=command.imported.created_ms, modified_ms=command.imported.modified_ms)
        self.put_version(context, resolved, new, revision)
        return Result(resolved.write_result_code, revision, namespace.to_stat(command.path, new))

    def _given_metadata(
        self, context: CommandContext, command: CommitFile, content: int | None, old: VersionRow | None
    ) -> dict[str, str]:
        if self.meta.format < Since.CHECKSUMS_OF_CONTENT:
            return command.metadata
        return metadata_for_content(self.db, context, command, content, old)

    def new_record(
        self,
        context: CommandContext,
        path: str,
        revision: int,
        metadata: dict[str, str],
        modified: VersionRow | None = None,
        *,
        public: bool = False,
    ) -> VersionRecord:
        """Return the record of new data that ``path`` gets at ``revision``. ``modified``: the previous version, if the
        file is modified in place instead of being replaced. It then keeps its identity, which is the revision of its
        last replacement, so other writes need not store one."""
        identity_rev = 0
        if modified is not None and self.meta.format >= Since.FILE_IDENTITY:
            identity_rev = namespace.to_stat(path, modified).file_id
        public_at = namespace.path_digest(path) if public else b""
        return VersionRecord(0, metadata, self.version_ids.next_id(context, path, revision), identity_rev, public_at)

    def inherit_metadata(
        self, context: CommandContext, given: dict[str, str], content_type: str | None, old: VersionRow | None
    ) -> dict[str, str]:
        """Return the metadata of a file written over ``old``. Reject it if the inherited keys exceed the limits."""
        if self.meta.format < Since.INHERIT_OWNER or context.is_replicating or context.is_importing:
            return given
        metadata = metadata_after_write(given, content_type, old)
        if metadata is not given:
            try:
                check_metadata(metadata, self.meta.rules)
            except Rejected as rejection:
                raise Rejected(
                    rejection.code, f"including the file's mode, owner and group, {rejection.detail}"
                ) from None
        return metadata

    def with_inherited_metadata(
        self, context: CommandContext, original: VersionRow, old: VersionRow | None
    ) -> VersionRow:
        """Return ``original`` with any metadata that it inherits when it is copied over the file ``old``."""
        if old is None or old.is_directory:
            return original
        given = namespace.decode_record(original.metadata).metadata
        metadata = self.inherit_metadata(context, given, original.content_type, old)
        if metadata == given:
            return original
        return original._replace(metadata=namespace.encode_record(VersionRecord(0, metadata)))

    def _can_use_fast_create(self, command: CommitFile) -> bool:
        """Return True if the command has inline data and needs no existing file, and no quota could reject it."""
        if command.as_key and bucket_of(command.path) is None:
            return False
        needs_file = command.if_match is not None or command.condition is not None
        return command.data is not None and not needs_file and not self.quotas.has_any_quota

    def _create_file_fast(
        self, context: CommandContext, command: CommitFile, chain: tuple[int, ...], name: str
    ) -> Result:
        """Create a file in an existing directory: the fast path of ``commit_file`` for the most common case."""
        meta, size = self.meta, command.size
        revision, inode, content_type = meta.allocate_revision(), meta.allocate_inode(), command.content_type
        given = command.metadata and self._given_metadata(context, command, None, None)
        attributes = given and self.inherit_metadata(context, given, content_type, None)
        content = self.create_content_from_command(command)
        version_id = self.version_ids.next_id(context, command.path, revision)
        public_at = namespace.path_digest(command.path) if command.public else b""
        record = namespace.encode_record(VersionRecord(0, attributes, version_id, 0, public_at))
        created_ms = modified_ms = meta.clock_ms
        if command.imported is not None:
            created_ms = command.imported.created_ms
            modified_ms = command.imported.modified_ms
        self._rows.add("version", (inode, revision, size, created_ms, modified_ms, content, content_type, record))
        self._rows.add("dirent", (chain[-1], name, inode, revision))
        self._rows.names.add((chain[-1], name))
        self.quotas.add_usage_to_directories(chain, Usage(1, size))
        self.record_name_change(context, chain[-1])
        written = FileRevision(revision)
        stat = Stat(
            command.path,
            False,
            inode,
            size,
            written,
            created_ms,
            modified_ms,
            content_type,
            attributes,
            0,
            version_id,
            command.public,
        )
        return Result(Code.CREATED, revision, stat)

    def _check_source(self, source: SourceFile) -> None:
        """Reject the command if a file from which the new file was composed has changed."""
        check_path(source.path, self.meta.rules)
        present = namespace.find(self.db, source.path)
        if present is None or present.rev_from != source.revision:
            raise Rejected(
                Code.SOURCE_CHANGED, f"{source.path} has changed and is no longer at revision {source.revision}"
            )

    def validate_content_fields(self, command: CommitFile | Append) -> None:
        rules = self.meta.rules
        check_range("size", command.size, 0, rules.file_bytes_max)
        check_content_type(command.content_type, rules)
        if (command.data is None) == (command.upload is None):
            raise Rejected(Code.INVALID, "a file's content must be either inline data or an upload")
        if command.data is not None:
            check_range("size of inline content", len(command.data), 0, rules.inline_bytes_max)
            if len(command.data) != command.size:
                raise Rejected(Code.INVALID, f"inline content has {len(command.data)} bytes, not {command.size}")

    def create_content_from_command(self, command: CommitFile | Append) -> int:
        """Return the id of a new content with the command's data, closing the command's upload if it has one."""
        if command.upload is not None:
            return self._uploads.finish_into_content(command.upload)
        assert command.data is not None
        return self.create_inline_content(command.data)

    def create_inline_content(self, data: bytes) -> int:
        content = self.meta.allocate_content_id()
        self._rows.add("content", (content, self.contents.packs.add(content, data)))
        return content

    def remove(self, context: CommandContext, command: Remove) -> Result:
        check_path(command.path, self.meta.rules)
        if command.kind not in ("file", "directory", "any"):
            raise Rejected(Code.INVALID, f"kind {command.kind!r} is not file, directory or any")
        if command.path == paths.ROOT:
            raise Rejected(Code.INVALID, "the root directory cannot be deleted")
        if (removed := self._try_remove_file_fast(context, command)) is not None:
            return removed
        self._rows.flush()
        resolved = self.resolve(command.path, parents=False)
        present = require_existing(command.path, resolved.present)
        if present.is_directory and command.kind == "file":
            raise Rejected(Code.IS_A_DIRECTORY, f"{command.path} is a directory")
        if not present.is_directory and command.kind == "directory":
            raise Rejected(Code.NOT_A_DIRECTORY, f"{command.path} is a file")
        if command.if_match is not None:
            require_revision_matches(command.path, present, command.if_match)
        if present.is_directory and not command.recursive and not namespace.is_directory_empty(self.db, present.inode):
            raise Rejected(Code.NOT_EMPTY, f"directory {command.path} is not empty")
        if present.is_directory and command.unchanged_since is not None:
            self._require_unchanged_names(command.path, resolved, command.unchanged_since)
        revision = self.meta.allocate_revision()
        self.unlink_entry(context, resolved, revision)
        if present.is_directory:
            self.end_shares_if_bucket(command.path)
        if self.meta.format >= Since.REMOVALS:
            record_removal(self.db, revision, command.path)
        return Result(Code.OK, revision, namespace.to_stat(command.path, present))

    def _require_unchanged_names(self, path: str, resolved: ResolvedPath, since: int) -> None:
        query = "SELECT inode, rev_from FROM dirent WHERE parent = ? AND name = ?"
        inode, named_at = self.db.execute(query, (resolved.chain[-1], resolved.name)).fetchone()
        if max(named_at, self.directory_times.last_revision(inode)) > since:
            raise Rejected(Code.NOT_EMPTY, f"directory {path} has been written to since revision {since}")

    def _try_remove_file_fast(self, context: CommandContext, command: Remove) -> Result | None:
        """Delete a file with buffered statements: the fast path of ``remove``. Return None in all other cases."""
        meta, (parent, name) = self.meta, paths.split(command.path)
        chain = self._chain_cache.get(parent)
        if chain is None or command.kind == "directory" or (chain[-1], name) in self._rows.names:
            return None
        if (found := self._rows.prefetcher.lookup(parent, chain[-1], name)) is None:
            return None
        named_at, present = found
        if present.is_directory or command.if_match not in (None, present.rev_from):
            return None
        revision = meta.allocate_revision()
        self.quotas.add_usage_to_directories(chain, Usage(-1, -present.size))
        # This must leave the same rows as ``remove``: what is cached, and so which path runs, differs between members.
        self._rows.retire_name(chain[-1], name, present.inode, named_at, revision, meta.clock_ms)
        self.record_name_change(context, chain[-1])
        if meta.format >= Since.REMOVALS:
            self._rows.add("removal", (revision, command.path))
        if meta.format >= Since.NAME_ENDS:
            self._rows.add("name_end", name_end_row(command.path, Unlinked.FILE, revision))
        return Result(Code.OK, revision, namespace.to_stat(command.path, present))

    def set_metadata(self, context: CommandContext, command: SetMetadata) -> Result:
        check_path(command.path, self.meta.rules)
        check_metadata(command.metadata, self.meta.rules)
        if command.path == paths.ROOT:
            present = namespace.current_version(self.db, ROOT_INODE)
        else:
            present = require_existing(command.path, self.resolve(command.path, parents=False).present)
        content_type = present.content_type
        if command.content_type is not None:
            if present.is_directory:
                raise Rejected(Code.INVALID, f"{command.path} is a directory and has no content type")
            check_content_type(command.content_type, self.meta.rules)
            content_type = command.content_type
        if command.if_match is not None:
            require_revision_matches(command.path, present, command.if_match)
        record = namespace.decode_record(present.metadata)
        changes = command.metadata
        if self.meta.format >= Since.CHECKSUMS_OF_CONTENT and not present.is_directory:
            changes = changes_without_checksums(context, changes)
        merged = {**record.metadata, **changes}
        metadata = {key: value for key, value in merged.items() if value is not None}
        check_metadata(metadata, self.meta.rules)
        has_stale_mtime = self.has_stale_mtime(context, present)
        is_same = (content_type, metadata) == (present.content_type, record.metadata)
        if is_same and not (has_stale_mtime and command.metadata.get(MTIME)):
            return Result(Code.OK, self.meta.revision, namespace.to_stat(command.path, present))
        if CTIME not in command.metadata:
            metadata = without_stale_ctime(metadata, self.meta.format)
        if has_stale_mtime and MTIME not in command.metadata:
            metadata.pop(MTIME, None)
        if record.public_at and not self.keeps_public_flag(command.path, present):
            record = replace(record, public_at=b"")
        changed = present._replace(content_type=content_type)
        return self.replace_record(command.path, changed, replace(record, metadata=metadata))

    def keeps_public_flag(self, path: str, present: VersionRow) -> bool:
        """Return True if a new version with the same data takes over the stored flag. It would revive an ended one."""
        return self.meta.format < Since.ENDING_PUBLIC_ACCESS or PublicFlags(self.db).is_set(path, present)

    def has_stale_mtime(self, context: CommandContext, entry: VersionRow) -> bool:
        """Return True if a directory's names have changed since its mtime attribute, if any, was set."""
        if not entry.is_directory or self.meta.format < Since.DIRECTORY_TIMES or context.is_replicating:
            return False
        return names_changed_ms(self.db, entry.inode, entry.rev_from) != 0

    def replace_record(self, path: str, present: VersionRow, record: VersionRecord) -> Result:
        """Add a version of a file or directory that has the same data and another ``record``."""
        new = present._replace(rev_from=self.meta.allocate_revision())
        if present.is_directory or not self.meta.rules.metadata_leave_contents:
            new = new._replace(modified_ms=self.meta.clock_ms)
        else:
            record = replace(record, contents_rev=record.contents_rev or present.rev_from)
        new = new._replace(metadata=namespace.encode_record(record))
        # The old and the new version are pruned separately, so each needs a reference.
        self.contents.add_reference(new.content)
        namespace.replace_version(self.db, new, self.meta.clock_ms)
        return Result(Code.OK, new.rev_from, namespace.to_stat(path, new))

    def require_bucket_of(self, path: str) -> None:
        """Reject the command unless the path is that of a key in an existing bucket."""
        bucket = bucket_of(path)
        if bucket is None:
            raise Rejected(Code.INVALID, f"{path} is not a key, because it is not inside a bucket")
        if paths.split(path)[0] in self._chain_cache:
            return
        found = namespace.find(self.db, bucket)
        if found is None or not found.is_directory:
            raise Rejected(Code.BUCKET_NOT_FOUND, f"there is no bucket {bucket}")

    def resolve(self, path: str, parents: bool) -> ResolvedPath:
        """Look up a non-root path. Reject it if an ancestor is a file or, without ``parents``, is missing."""
        parent, name = paths.split(path)
        chain = self._chain_cache.get(parent)
        missing: list[str] = []
        if chain is None:
            chain, missing = self._resolve_existing_ancestors(parent)
            if missing and not parents:
                raise Rejected(Code.NOT_FOUND, f"there is no directory {parent}")
        present = None
        if not missing:
            inode = namespace.lookup_inode(self.db, chain[-1], name)
            present = None if inode is None else namespace.current_version(self.db, inode)
        return ResolvedPath(path, chain, missing, name, present)

    def parent_chain(self, path: str) -> tuple[int, ...]:
        """Return the inodes from the root to the parent of a path, which must exist."""
        parent, _ = paths.split(path)
        return self._chain_cache.get(parent) or self._resolve_existing_ancestors(parent)[0]

    def directories_above(self, path: str) -> Sequence[int]:
        """Like ``parent_chain``, but only as far as those directories exist."""
        parent, _ = paths.split(path)
        if (cached := self._chain_cache.get(parent)) is not None:
            return cached
        chain = self._follow_names(paths.components(parent))
        return chain if namespace.current_version(self.db, chain[-1]).is_directory else chain[:-1]

    def _follow_names(self, names: Sequence[str]) -> list[int]:
        """Return the inodes from the root to the deepest existing entry on a path, which may be a file."""
        chain = [ROOT_INODE]
        for name in names:
            inode = namespace.lookup_inode(self.db, chain[-1], name)
            if inode is None:
                break
            chain.append(inode)
        return chain

    def _resolve_existing_ancestors(self, directory: str) -> tuple[tuple[int, ...], list[str]]:
        """Return the inodes from the root to the deepest existing directory on this path, and the missing names."""
        names = paths.components(directory)
        chain = self._follow_names(names)
        missing = names[len(chain) - 1 :]
        if not namespace.current_version(self.db, chain[-1]).is_directory:
            raise Rejected(Code.NOT_A_DIRECTORY, f"/{'/'.join(names[: len(chain) - 1])} is a file")
        if not missing:
            if len(self._chain_cache) >= _DIRECTORIES_CACHED_MAX:
                self._chain_cache.clear()
            self._chain_cache[directory] = tuple(chain)
        return tuple(chain), missing

    def check_quota(
        self,
        context: CommandContext,
        path: str,
        resolved: ResolvedPath,
        amount: Usage,
        source: ResolvedPath | None = None,
    ) -> None:
        """Reject the command if storing ``amount`` of usage at ``path``, in place of any entry there, would exceed a
        quota. ``source``: the path from which the data is moved, if any."""
        replaced = NO_USAGE if resolved.present is None else self.quotas.usage_of(resolved.present)
        exempt = () if source is None else source.chain
        self.quotas.check(
            context, path, resolved.chain, amount.minus(replaced), self.usage_to_keep(path, resolved), exempt
        )

    def usage_to_keep(self, path: str, resolved: ResolvedPath) -> Usage:
        """Return the usage that stays in kept versions if the entry at ``path`` is overwritten."""
        present = resolved.present
        if present is None or not self.history_policies.by_path or not self.quotas.has_any_quota:
            return NO_USAGE
        policy = self.history_policies.nearest(f"{path}/" if present.is_directory else path)
        if policy is None or not policy.keeps_anything:
            return NO_USAGE
        versioning = self.version_ids.versioning(path)
        if versioning.status == "Suspended" and not present.is_directory:
            stat = namespace.to_stat(path, present)
            if versioning.version_id(stat.version_id, stat.contents_revision) == NULL_ID:
                return NO_USAGE
        return self.quotas.usage_of(present)

    def record_name_change(self, context: CommandContext, directory: int) -> None:
        if not context.is_restoring_backup:  # it restores the directories' times too
            self.directory_times.record_change(directory)

    def create_parents(self, context: CommandContext, resolved: ResolvedPath, revision: int) -> tuple[int, ...]:
        """Create the missing ancestors of a path, and return the inodes from the root to its parent."""
        chain = resolved.chain
        if resolved.missing and chain == (ROOT_INODE,):
            self.end_shares_if_bucket(paths.join(paths.ROOT, resolved.missing[0]))
        for name in resolved.missing:
            self.record_name_change(context, chain[-1])
            chain = (*chain, self.add_directory(chain[-1], name, revision).inode)
        return chain

    def end_shares_if_bucket(self, path: str) -> None:
        """Call this when a directory leaves a path, or arrives at one that was free. The latter ends the shares that an
        earlier format or an import has left without a bucket. A bucket that is replaced keeps its shares.
        Only format 10 does this; see ``access.share_endings``."""
        if is_bucket_path(path) and Since.ENDING_PUBLIC_ACCESS <= self.meta.format < Since.SHARES_END_WITH_ENTRY:
            end_shares_of_bucket(self.db, path)

    def add_directory(
        self, parent: int, name: str, revision: int, metadata: bytes | None = None, created_ms: int | None = None
    ) -> VersionRow:
        now = self.meta.clock_ms
        if created_ms is None:
            created_ms = now
        created = VersionRow(self.meta.allocate_inode(), revision, 0, created_ms, now, None, None, metadata)
        namespace.add_version(self.db, created)
        namespace.add_dirent(self.db, parent, name, created.inode, revision)
        return created

    def count_copied_entries_or_reject(self, context: CommandContext, number: int, rejection: str) -> None:
        """Add ``number`` to the count of copied entries. If the limit is exceeded, reject the command with the message
        ``rejection``: every node must apply the whole command in a single transaction."""
        context.progress.copied_entries += number
        if context.progress.copied_entries > self.meta.rules.copy_entries_max:
            raise Rejected(Code.INVALID, rejection)

    def count_scanned_names_or_reject(self, context: CommandContext, directory: int) -> None:
        """Call this before listing a directory at a past revision, which also reads its names of all other times."""
        if self.meta.format < Since.BOUNDED_STEPS:
            return
        maximum = self.meta.rules.scanned_names_max
        context.progress.scanned_names += namespace.count_names_ever(
            self.db, directory, maximum - context.progress.scanned_names + 1
        )
        if context.progress.scanned_names > maximum:
            raise Rejected(
                Code.TOO_MANY_NAMES,
                f"cannot restore a directory at once if its history has more than {maximum} names: restore its "
                "entries one by one, as `raftfs history restore` does",
            )

    def count_searched_rows(self, context: CommandContext, number: int) -> None:
        """Count rows that one operation may go through, but all operations of a transaction together may not."""
        if self.meta.format >= Since.BOUNDED_STEPS:
            context.progress.searched_rows += number

    def put_version(self, context: CommandContext, resolved: ResolvedPath, new: VersionRow, revision: int) -> None:
        """Store a new version of the file at a path, creating the file if necessary. The caller provides the reference
        to the new content; the replaced version takes its own into ``version_past``."""
        if resolved.present is not None:
            self.quotas.add_usage_to_directories(resolved.chain, Usage(0, new.size - resolved.present.size))
            namespace.replace_version(self.db, new, self.meta.clock_ms)
            return
        chain = self.create_parents(context, resolved, revision)
        self.quotas.add_usage_to_directories(chain, Usage(1, new.size))
        self._rows.add("version", new)
        self._rows.add("dirent", (chain[-1], resolved.name, new.inode, revision))
        self._rows.names.add((chain[-1], resolved.name))
        self.record_name_change(context, chain[-1])

    def link_entry(self, context: CommandContext, resolved: ResolvedPath, new: VersionRow, revision: int) -> None:
        """Put the unlinked inode of ``new`` at the resolved path, creating parents and updating quota usage."""
        chain = self.create_parents(context, resolved, revision)
        self.quotas.add_usage_to_directories(chain, self.quotas.usage_of(new))
        namespace.add_dirent(self.db, chain[-1], resolved.name, new.inode, revision)
        self.record_name_change(context, chain[-1])
        if new.is_directory and resolved.present is None:
            self.end_shares_if_bucket(resolved.path)

    def keeps_bucket_configuration(self, path: str, entry: VersionRow) -> bool:
        """Return True if putting ``entry`` at ``path`` must leave the configuration of the bucket there alone."""
        return entry.is_directory and self.meta.format >= Since.BUCKETS and is_bucket_path(path)

    def relink_entry(
        self, context: CommandContext, resolved: ResolvedPath, entry: VersionRow, wanted: VersionRow, revision: int
    ) -> VersionRow:
        """Like ``link_entry``, but a directory gets the record of ``wanted`` if that differs. Return its version."""
        if wanted != entry:
            entry = wanted._replace(rev_from=revision)
            if self.meta.format >= Since.ENDING_PUBLIC_ACCESS:  # the new name does not end a version of its own age
                private = replace(namespace.decode_record(entry.metadata), public_at=b"")
                entry = entry._replace(metadata=namespace.encode_record(private))
            namespace.replace_version(self.db, entry, self.meta.clock_ms)
        self.link_entry(context, resolved, entry, revision)
        return entry

    def unlink_replaced_entry(self, context: CommandContext, resolved: ResolvedPath, revision: int) -> None:
        """Unlink the entry at a path, whose place another one takes. A directory with entries is listed in the trash,
        because the history of its path does not show them."""
        replaced = resolved.present
        assert replaced is not None
        self.unlink_entry(context, resolved, revision)
        if self.meta.format < Since.REPLACED_TREES or not replaced.is_directory:
            return
        if not namespace.is_directory_empty(self.db, replaced.inode):
            record_removal(self.db, revision, resolved.path)

    def unlink_entry(
        self, context: CommandContext, resolved: ResolvedPath, revision: int, *, moved: bool = False
    ) -> None:
        """Unlink the entry at a path, because it is removed or ``moved`` to another name. This frees nothing: the
        inode and everything below it stay live until the name is pruned."""
        assert resolved.present is not None
        self.quotas.add_usage_to_directories(resolved.chain, NO_USAGE.minus(self.quotas.usage_of(resolved.present)))
        namespace.retire_name(self.db, resolved.chain[-1], resolved.name, revision, self.meta.clock_ms, moved=moved)
        if self.meta.format >= Since.NAME_ENDS:
            record_name_end(self.db, resolved.path, resolved.present, revision)
        self.record_name_change(context, resolved.chain[-1])
        if resolved.present.is_directory:
            self.clear_directory_cache()


def _reject_root(path: str) -> None:
    if path == paths.ROOT:
        raise Rejected(Code.IS_A_DIRECTORY, "/ is a directory")


def require_existing(path: str, present: VersionRow | None) -> VersionRow:
    if present is None:
        raise Rejected(Code.NOT_FOUND, f"{path} does not exist")
    return present


def require_revision_matches(path: str, present: VersionRow | None, revision: int) -> None:
    if present is None:
        raise Rejected(Code.PRECONDITION_FAILED, f"{path} does not exist, but revision {revision} was expected")
    if present.rev_from != revision:
        raise Rejected(
            Code.PRECONDITION_FAILED, f"{path} has revision {present.rev_from}, but revision {revision} was expected"
        )
