"""Applies the commands that copy the history of another store (docs/design/recovery.md).

A current version is an ordinary write with given times. A noncurrent version or a delete marker never enters the tree.
It becomes a row of ``kept_version`` at a given *position*, so it can go beneath or between the entries of its path.
Nothing here deletes a version, changes its data or weakens its lock.
"""

from functools import partial
from itertools import islice

from msgspec.structs import replace

from raftfs.common import paths
from raftfs.common.buckets import (
    MalformedSetting,
    is_bucket_path,
    names_version,
    reserved_part,
    without_reserved_keys,
)
from raftfs.common.disk.file_attributes import CHANGEABLE_WHILE_LOCKED
from raftfs.common.revisions import FileRevision
from raftfs.server.state import commands
from raftfs.server.state.chunks.uploads import Uploads
from raftfs.server.state.commands import (
    AmendVersion,
    Code,
    CommitFile,
    ImportDeleteMarker,
    ImportDirectory,
    Imported,
    ImportRemoval,
    Result,
    Stat,
    VersionAttributes,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.bucket_replacement import reserved_keys
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.guards import Check, Handler
from raftfs.server.state.object_lock.guard import ObjectLockGuard
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.queries.path_history import (
    PathHistory,
    Removal,
    VersionSpan,
    history_position,
    is_file_or_delete_marker,
)
from raftfs.server.state.queries.version_lookup import HistoryTooLong, are_all_versions_kept, find_versions
from raftfs.server.state.rejections import Rejected, check_content_type, check_metadata, check_path, check_range
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.directory_times import names_changed_ms
from raftfs.server.state.tables.namespace import VersionRecord, VersionRow
from raftfs.server.state.tables.version_changes import record_version_change
from raftfs.server.state.version_tables.forgotten import add_forgotten_version
from raftfs.server.state.version_tables.kept_versions import (
    KeptRow,
    find_kept_data,
    find_kept_id,
    find_kept_revision,
    update_kept_row,
)
from raftfs.server.state.version_tables.locked_versions import (
    is_version_locked,
    next_locked_path,
    origin_of,
    rows_of_revision,
)
from raftfs.server.state.versioning.keeper import VersionKeeper

HistoryEntry = VersionSpan | Removal


def leaves_tree_unchanged(command: commands.Command) -> bool:
    """Return True for a command that may use revisions, but changes only the noncurrent entries of a history."""
    if type(command) is CommitFile:
        return command.imported is not None and command.imported.position > 0
    return isinstance(command, ImportDeleteMarker | AmendVersion)


class VersionImporter:
    def __init__(
        self, tree: FileTree, rows: InsertBuffer, uploads: Uploads, keeper: VersionKeeper, guard: ObjectLockGuard
    ) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta
        self._rows = rows
        self._uploads = uploads
        self._keeper = keeper
        self._directories = guard.directories
        self._locks = guard.versions

    def checks(self) -> dict[type, Check]:
        changes = (commands.Append, commands.Remove, commands.Rename, commands.Copy, commands.Undelete)
        return {
            **dict.fromkeys(changes, self._change_with_id),
            CommitFile: self._commit_file,
            commands.PatchFile: self._commit_inner_file,
            commands.CommitChunk: self._commit_inner_file,
        }

    # Supplied version IDs

    def _change_with_id(self, handler: Handler, context: CommandContext, command: commands.Command) -> Result:
        if not context.supplied_version_id or context.is_replicating:
            return handler(context, command)
        for path in command.changed_paths():
            check_path(path, self._meta.rules)
            if self._directories.covering(path) or self._directories.at_or_below(path):
                self._check_no_locks_below(path)
                self._check_id_is_not_locked(context, path)
        return handler(context, command)

    def _check_no_locks_below(self, path: str) -> None:
        self._rows.flush()
        found = namespace.find(self._db, path)
        if found is not None and found.is_directory and next_locked_path(self._db, f"{path}/", f"{path}0"):
            raise Rejected(Code.OBJECT_LOCKED, f"{path} contains locked versions: give each file its own version ID")

    def _check_id_is_not_locked(self, context: CommandContext, path: str) -> None:
        """A newer entry with the ID of a locked version would take its place for S3 clients."""
        version_id = context.supplied_version_id
        if not version_id or self._directories.covering(path) is None:
            return
        check_path(path, self._meta.rules)
        self._rows.flush()
        for origin in self._origins_with_id(context, path, version_id):
            if is_version_locked(self._db, path, origin, self._meta.clock_ms, self._meta.steady_ms):
                raise Rejected(Code.OBJECT_LOCKED, f"version {version_id!r} of {path} exists and is locked")

    def _origins_with_id(self, context: CommandContext, path: str, version_id: str) -> list[int]:
        """Return the data that S3 clients can address by this ID."""
        origins = []
        if (kept := find_kept_id(self._db, path, version_id)) is not None:
            origins.append(kept.origin)
        current = namespace.find(self._db, path)
        if current is not None and names_version(version_id, self._tree.version_ids.shown_id(path, current)):
            origins.append(origin_of(current))
        if self._tree.version_ids.versioning(path).status is None or are_all_versions_kept(self._db, path):
            return origins
        try:
            found = find_versions(
                self._db,
                self._meta.revision,
                path,
                [version_id],
                self._meta.rules,
                partial(self._tree.count_searched_rows, context),
            )
        except (MalformedSetting, HistoryTooLong) as error:
            raise Rejected(Code.INVALID, str(error)) from None
        return origins + [origin_of(one.entry.version) for one in found.values() if isinstance(one.entry, VersionSpan)]

    # Current versions

    def _commit_file(self, handler: Handler, context: CommandContext, command: CommitFile) -> Result:
        if command.imported is None:
            if context.supplied_version_id and not context.is_replicating:
                self._check_id_is_not_locked(context, command.path)
            return handler(context, command)
        self._check_times(command.imported.created_ms, command.imported.modified_ms, command.imported.ended_ms)
        command = replace(command, lock=self._without_ended_retention(command.lock))
        if command.imported is not None and command.imported.position:
            return self._insert_version(context, command, command.imported)
        if not context.is_replicating:  # its source can make an old version current again
            self._check_id_is_not_locked(context, command.path)
        return self._write_exact_copy(handler, context, command)

    def _commit_inner_file(
        self, handler: Handler, context: CommandContext, command: commands.PatchFile | commands.CommitChunk
    ) -> Result:
        if command.file.imported is not None and command.file.imported.position:
            raise Rejected(Code.INVALID, "a noncurrent version needs inline data or an upload")

        def commit_inside(context: CommandContext, file: CommitFile) -> Result:
            return handler(context, replace(command, file=file))

        return self._commit_file(commit_inside, context, command.file)

    def _write_exact_copy(self, handler: Handler, context: CommandContext, command: CommitFile) -> Result:
        return handler(replace(context, is_importing=True, are_quotas_waived=True), command)

    def remove(self, handler: Handler, context: CommandContext, command: ImportRemoval) -> Result:
        if context.supplied_version_id:
            raise Rejected(Code.INVALID, "a removal without a delete marker cannot have a version ID")
        result = handler(context, commands.Remove(command.path, "file", if_match=command.if_match))
        add_forgotten_version(self._db, command.path, self._meta.revision, self._meta.revision)
        return result

    def write_directory(self, context: CommandContext, command: ImportDirectory) -> Result:
        path = command.path
        check_path(path, self._meta.rules)
        self._check_times(command.created_ms, command.modified_ms, command.names_changed_ms)
        resolved = None if path == paths.ROOT else self._tree.resolve(path, parents=True)
        present = namespace.find(self._db, path) if resolved is None else resolved.present
        if present is not None and not present.is_directory:
            raise Rejected(Code.ALREADY_EXISTS, f"{path} already exists, and is a file")
        metadata = command.metadata
        if is_bucket_path(path):
            own = {} if present is None else namespace.decode_record(present.metadata).metadata
            keys = reserved_keys(self._meta.format)
            metadata = without_reserved_keys(metadata, keys) | reserved_part(own, keys)
        check_metadata(metadata, self._meta.rules)
        public_at = namespace.path_digest(path) if command.public else b""
        record = namespace.encode_record(VersionRecord(0, metadata, public_at=public_at))
        wanted = VersionRow(0, 0, 0, command.created_ms, command.modified_ms, None, None, record)

        if present is None:
            assert resolved is not None, "the root exists"
            created = wanted._replace(inode=self._meta.allocate_inode(), rev_from=self._meta.allocate_revision())
            namespace.add_version(self._db, created)
            self._tree.link_entry(context, resolved, created, created.rev_from)
            self._set_names_changed(created, command.names_changed_ms)
            return Result(Code.CREATED, self._meta.revision, namespace.to_stat(path, created))
        wanted = wanted._replace(inode=present.inode, rev_from=present.rev_from)
        has_ended_flag = command.public and not self._tree.keeps_public_flag(path, present)
        has_other_time = names_changed_ms(self._db, present.inode, present.rev_from) != command.names_changed_ms
        if wanted != present or has_ended_flag or has_other_time:
            wanted = wanted._replace(rev_from=self._meta.allocate_revision())
            namespace.replace_version(self._db, wanted, self._meta.clock_ms)
            self._set_names_changed(wanted, command.names_changed_ms)
        return Result(Code.OK, self._meta.revision, namespace.to_stat(path, wanted))

    def _set_names_changed(self, directory: VersionRow, time_ms: int) -> None:
        if time_ms:
            self._meta.allocate_revision()  # the change counts only if it is later than the directory's version
            self._tree.directory_times.record_change(directory.inode, time_ms)

    # Noncurrent versions and delete markers

    def _insert_version(self, context: CommandContext, command: CommitFile, imported: Imported) -> Result:
        path = command.path
        check_metadata(command.metadata, self._meta.rules)
        self._tree.validate_content_fields(command)
        self._rows.flush()
        self._check_new_entry(context, path, imported.position)
        if command.lock is not None:
            self._locks.require_enabled(path)
            self._locks.check_retention(command.lock.retention)
        if command.upload is not None:
            self._uploads.require_upload_size(command.upload, command.size)

        revision = self._allocate_address()
        until = self._meta.revision
        version_id = self._new_id(context, revision)
        public_at = namespace.path_digest(path) if command.public else b""
        version = VersionRow(
            inode=self._meta.allocate_inode(),
            rev_from=revision,
            size=command.size,
            created_ms=imported.created_ms,
            modified_ms=imported.modified_ms,
            content=self._tree.create_content_from_command(command),
            content_type=command.content_type,
            metadata=namespace.encode_record(VersionRecord(0, command.metadata, version_id, 0, public_at)),
        )
        self._rows.flush()
        row = KeptRow(
            id=None,
            path=path,
            since=imported.position,
            until=until,
            ended_ms=imported.ended_ms,
            removed=imported.removed,
            origin=revision,
            version_id=version_id,
            due_ms=None,
            read_at=revision,
            version=version,
        )
        self._keeper.insert(context, self._keeper.scheduled(row))
        self._tree.contents.release(version.content)  # a new content has one reference, and the row has added its own
        if command.lock is not None:
            span = VersionSpan(version, row.since, until, row.ended_ms, False, revision)
            self._locks.strengthen(path, span, command.lock)
        record_version_change(self._db, self._meta, path)
        return Result(Code.CREATED, until, namespace.to_stat(path, version))

    def insert_marker(self, context: CommandContext, command: ImportDeleteMarker) -> Result:
        path = command.path
        time_ms = command.created_ms
        self._check_times(time_ms)
        self._check_new_entry(context, path, command.position)
        revision = self._allocate_address()
        marker = VersionRow(0, revision, 0, time_ms, time_ms, None, None, None)
        version_id = self._new_id(context, revision)
        row = KeptRow(None, path, command.position, revision, time_ms, True, revision, version_id, None, None, marker)
        self._keeper.insert(context, self._keeper.scheduled(row))
        return Result(Code.CREATED, self._meta.revision, _stat_of(row))

    def _allocate_address(self) -> int:
        """Return a revision for an inserted entry; see ``KeptRow.read_at``. Another follows it, so it is never the
        revision of the tree, of a snapshot or of a current file."""
        address = self._meta.allocate_revision()
        self._meta.allocate_revision()
        return address

    def _new_id(self, context: CommandContext, revision: int) -> str:
        return context.supplied_version_id or self._tree.version_ids.generate(context, revision)

    def _check_new_entry(self, context: CommandContext, path: str, position: int) -> None:
        """Reject an entry whose ID or position is taken."""
        check_path(path, self._meta.rules)
        if path == paths.ROOT:
            raise Rejected(Code.IS_A_DIRECTORY, "/ is a directory")
        if version_id := context.supplied_version_id:
            self._check_id_is_not_locked(context, path)
            current = namespace.find(self._db, path)
            is_current = current is not None and self._tree.version_ids.shown_id(path, current) == version_id
            if is_current or self._tree.version_ids.is_kept(path, version_id):
                raise Rejected(Code.ALREADY_EXISTS, f"{path} already has the version {version_id!r}")
        self._check_position(context, PathHistory(self._db, self._meta.revision), path, position)

    def _check_position(self, context: CommandContext, history: PathHistory, path: str, position: int) -> None:
        """Reject a position that is not beneath the current file, or that another entry has, which a paged listing
        would then skip."""
        check_range("position", position, 1, self._meta.revision)
        current = namespace.find(self._db, path)
        if current is not None and not current.is_directory:
            newest = self._entries(context, history, path, None, count=1)
            if not newest or position >= history_position(newest[0]):
                raise Rejected(Code.PRECONDITION_FAILED, f"position {position} is not beneath the current {path}")
        for entry in self._entries(context, history, path, position + 1, count=1):
            if history_position(entry) == position:
                raise Rejected(Code.PRECONDITION_FAILED, f"position {position} in the history of {path} is taken")

    def _entries(
        self, context: CommandContext, history: PathHistory, path: str, before: int | None, count: int
    ) -> list[HistoryEntry]:
        """Return up to ``count`` file versions and markers beneath a position, from a bounded number of rows."""
        entries = []
        for one in islice(history.iter_versions_and_deletions(path, before), self._meta.rules.undelete_rows_max):
            self._tree.count_searched_rows(context, 1)
            if is_file_or_delete_marker(one):
                entries.append(one)
                if len(entries) == count:
                    break
        return entries

    def _kept_row(self, context: CommandContext, path: str, entry: HistoryEntry) -> KeptRow:
        """Return the row of a noncurrent entry, adding one if only the history has the entry."""
        origin = entry.revision if isinstance(entry, Removal) else origin_of(entry.version)
        if (row := find_kept_data(self._db, path, origin)) is None:
            self._keeper.add_row(context, path, entry)
            row = find_kept_data(self._db, path, origin)
        assert row is not None
        return row

    # Existing entries

    def amend(self, context: CommandContext, command: AmendVersion) -> Result:
        path = command.path
        check_path(path, self._meta.rules)
        self._check_times(command.ended_ms or 0)
        history = PathHistory(self._db, self._meta.revision)
        entry = self._require_entry(context, history, path, command.revision)
        changes_row = bool(command.position) or command.ended_ms is not None or command.attributes is not None
        lock = self._without_ended_retention(command.lock)
        if isinstance(entry, Removal):
            if command.attributes is not None or lock is not None:
                raise Rejected(Code.INVALID, f"revision {command.revision} of {path} is a delete marker")
        elif entry.until is None and changes_row:
            raise Rejected(Code.PRECONDITION_FAILED, f"revision {command.revision} of {path} is the current version")
        elif changes_row and self._is_superseded(path, entry):
            raise Rejected(Code.PRECONDITION_FAILED, f"revision {command.revision} of {path} has newer metadata")
        else:
            self._check_attributes(path, entry.version, command.attributes)
            if lock is not None:
                self._locks.check_strengthening(context, path, entry, lock)
        if command.position:
            check_range("position", command.position, 1, history_position(entry) - 1)
            self._check_position(context, history, path, command.position)

        if isinstance(entry, VersionSpan) and lock is not None:
            self._locks.strengthen(path, entry, lock)
        if changes_row:
            self._update(self._kept_row(context, path, entry), command)
        if isinstance(entry, VersionSpan):
            return Result(Code.OK, self._meta.revision, namespace.to_stat(path, entry.version))
        return Result(Code.OK, self._meta.revision, Stat(path, False, 0, 0, FileRevision(entry.revision), 0, 0))

    def _is_superseded(self, path: str, span: VersionSpan) -> bool:
        """Return True if the same data is current, or is kept with other metadata."""
        origin = origin_of(span.version)
        current = namespace.find(self._db, path)
        if current is not None and not current.is_directory and origin_of(current) == origin:
            return True
        kept = find_kept_data(self._db, path, origin)
        return kept is not None and kept.version.rev_from != span.revision

    def _require_entry(self, context: CommandContext, history: PathHistory, path: str, revision: int) -> HistoryEntry:
        check_range("revision", revision, 1, self._meta.revision)
        current = namespace.find(self._db, path)
        is_current = current is not None and current.rev_from == revision
        if not is_current and (row := find_kept_revision(self._db, path, revision)) is not None:
            return history.entry_of_kept_row(row)
        count = self._meta.rules.undelete_rows_max
        for entry in self._entries(context, history, path, None, count=1) if is_current else ():
            if entry.revision == revision:
                return entry
        for row_of_lock in rows_of_revision(self._db, path, revision)[-1:]:
            return history.span_of_locked_row(row_of_lock)
        for entry in self._entries(context, history, path, None, count):
            if entry.revision == revision:
                return entry
        raise Rejected(Code.NOT_FOUND, f"the history of {path} has no entry with revision {revision}")

    def _check_attributes(self, path: str, version: VersionRow, attributes: VersionAttributes | None) -> None:
        if attributes is None:
            return
        check_metadata(attributes.metadata, self._meta.rules)
        check_content_type(attributes.content_type, self._meta.rules)
        if not is_version_locked(self._db, path, origin_of(version), self._meta.clock_ms, self._meta.steady_ms):
            return
        kept = find_kept_data(self._db, path, origin_of(version))
        present = version if kept is None else kept.version
        old = namespace.decode_record(present.metadata).metadata
        changed = {key for key in {*old, *attributes.metadata} if old.get(key) != attributes.metadata.get(key)}
        if attributes.content_type != present.content_type or not changed <= CHANGEABLE_WHILE_LOCKED:
            raise Rejected(
                Code.OBJECT_LOCKED,
                f"revision {version.rev_from} of {path} is locked, so only its tags and file attributes can change",
            )

    def _update(self, row: KeptRow, command: AmendVersion) -> None:
        columns = dict[str, object]()
        if command.ended_ms is not None:
            columns["ended_ms"] = command.ended_ms
            columns["due_ms"] = self._keeper.scheduled(row._replace(ended_ms=command.ended_ms)).due_ms
        if (attributes := command.attributes) is not None:
            public_at = namespace.path_digest(row.path) if attributes.public else b""
            record = namespace.decode_record(row.version.metadata)
            columns["content_type"] = attributes.content_type
            columns["metadata"] = namespace.encode_record(
                replace(record, metadata=attributes.metadata, public_at=public_at)
            )
        if command.position:
            columns["since"] = command.position
            if not row.is_delete_marker:
                columns["read_at"] = row.read_at or self._allocate_address()
                self._locks.move(row.path, row.origin, row.until, command.position)
        update_kept_row(self._db, row, **columns)

    # Checks

    def _check_times(self, *times_ms: int) -> None:
        for time_ms in times_ms:
            check_range("time", time_ms, 0, self._meta.rules.clock_ms_max)

    def _without_ended_retention(self, lock: ObjectLock | None) -> ObjectLock | None:
        if lock is not None and lock.retention is not None and lock.retention.until_ms <= self._meta.clock_ms:
            lock = ObjectLock(None, lock.legal_hold)
        return None if lock == ObjectLock() else lock


def _stat_of(marker: KeptRow) -> Stat:
    revision = FileRevision(marker.origin)
    return Stat(marker.path, False, 0, 0, revision, marker.ended_ms, marker.ended_ms, version_id=marker.version_id)
