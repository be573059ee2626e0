"""The commands that address versions by their IDs: deleting them, tagging them, and making them public or private."""

from collections.abc import Collection
from functools import partial

from msgspec.structs import replace

from raftfs.common.buckets import MalformedSetting
from raftfs.common.disk.file_attributes import MTIME
from raftfs.common.lifecycle_rules import TAGS_KEY
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import AppliedOperation, Code, Forget, Result, SetPublic, TagVersion
from raftfs.server.state.context import CommandContext, VersionSearch
from raftfs.server.state.erasure.batches import enqueue_unless_in_history
from raftfs.server.state.files.tree import FileTree, require_existing, require_revision_matches
from raftfs.server.state.guards import Check, Handler
from raftfs.server.state.queries.path_history import Removal, UnchangedHistory, VersionSpan
from raftfs.server.state.queries.version_lookup import FoundVersion, HistoryTooLong, search_history
from raftfs.server.state.rejections import Rejected, check_metadata, check_path, check_range
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRecord
from raftfs.server.state.version_tables.kept_versions import (
    KeptRow,
    find_kept_data,
    find_kept_revision,
    has_kept_versions,
    update_kept_row,
)
from raftfs.server.state.version_tables.locked_versions import origin_of
from raftfs.server.state.versioning.keeper import VersionKeeper


class VersionCommandHandler:
    def __init__(self, tree: FileTree, keeper: VersionKeeper) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta
        self._keeper = keeper

    def checks(self) -> dict[type, Check]:
        return {Forget: self._forget}

    def find(self, context: CommandContext, path: str, ids: Collection[str]) -> dict[str, FoundVersion]:
        if (search := context.version_search) is not None and search.ids == ids:
            self._tree.count_searched_rows(context, search.searched_rows)  # the count decides where a command ends
            return search.found
        return self.search(context, path, ids).found

    def search(self, context: CommandContext, path: str, ids: Collection[str]) -> VersionSearch:
        rules = self._meta.rules
        check_path(path, rules)
        history = UnchangedHistory(self._db, self._meta.revision)
        count = partial(self._tree.count_searched_rows, context)
        settled = context.progress.revision_before_step
        searched_before = context.progress.searched_rows
        try:
            versioning = self._tree.version_ids.require_versioning(path)
            found = search_history(self._db, history, versioning, path, ids, rules, count, settled)
        except (MalformedSetting, HistoryTooLong) as error:
            raise Rejected(Code.INVALID, str(error)) from None
        return VersionSearch(history, [*ids], found, context.progress.searched_rows - searched_before)

    # Deleting

    def _forget(self, forget_in_history: Handler, context: CommandContext, command: Forget) -> Result:
        if self._meta.format < Since.KEPT_VERSIONS:
            return forget_in_history(context, command)
        requested = len(command.revisions) + len(command.version_ids)
        check_range("number of revisions and version IDs", requested, 1, self._meta.rules.transaction_operations_max)
        revisions = set(command.revisions)
        id_by_revision = dict[int, str]()
        if command.version_ids:
            for version_id, found in self.find(context, command.path, command.version_ids).items():
                revisions |= found.revisions
                id_by_revision[found.entry.revision] = version_id
            if not revisions:
                return Result(Code.OK, self._meta.revision)
        before = self._meta.revision
        # First, because object lock may reject it, and because it may reinstate a version from its kept row.
        result = forget_in_history(context, replace(command, revisions=sorted(revisions)))

        done = {one.revision: one for one in result.operations}
        detail = result.detail
        if has_kept_versions(self._db):
            if self._meta.revision != before:  # without a policy, the keeper does not look at the path
                self._keeper.drop_row_of_current(command.path)
            for revision in sorted(each for each in revisions if 0 < each <= self._meta.revision):
                if (row := find_kept_revision(self._db, command.path, revision)) is not None:
                    done.setdefault(revision, self._erase(row))
            detail = detail or self._describe_kept_elsewhere(command.path, done.values())
        operations = [replace(done[each], version_id=id_by_revision.get(each, "")) for each in sorted(done)]
        return replace(result, operations=operations, detail=detail)

    def _erase(self, row: KeptRow) -> AppliedOperation:
        version = row.version
        # First, because the deletion may free the content that this reads.
        enqueue_unless_in_history(self._db, self._meta, version)
        self._keeper.delete(row)
        return AppliedOperation(Code.OK, False, version.inode, version.size, version.rev_from)

    def _describe_kept_elsewhere(self, path: str, forgotten: Collection[AppliedOperation]) -> str:
        """Return a warning if a forgotten version is still kept at another path that the file had, else ""."""
        query = "SELECT 1 FROM kept_version WHERE rev_from = ? AND content IS NOT NULL"
        for one in forgotten:
            if one.inode and self._db.execute(query, (one.revision,)).fetchone():
                return f"revision {one.revision} of {path} is still kept at another path of the file, which was renamed"
        return ""

    # Attributes

    def set_public(self, context: CommandContext, command: SetPublic) -> Result:
        path = command.path
        check_path(path, self._meta.rules)
        if command.version_id and (span := self._require_version(context, path, command.version_id)).until is not None:
            if command.public:
                raise Rejected(Code.INVALID, f"only the current version of {path} can be made public")
            return self._amend(
                context, path, span, replace(namespace.decode_record(span.version.metadata), public_at=b"")
            )
        present = require_existing(path, namespace.find(self._db, path))
        if command.if_match is not None:
            require_revision_matches(path, present, command.if_match)
        record = namespace.decode_record(present.metadata)
        public_at = namespace.path_digest(path) if command.public else b""
        if public_at == record.public_at and (not public_at or self._tree.keeps_public_flag(path, present)):
            return Result(Code.OK, self._meta.revision, namespace.to_stat(path, present))
        if self._tree.has_stale_mtime(context, present):
            record = replace(record, metadata={key: value for key, value in record.metadata.items() if key != MTIME})
        return self._tree.replace_record(path, present, replace(record, public_at=public_at))

    def tag_version(self, context: CommandContext, command: TagVersion) -> Result:
        span = self._require_version(context, command.path, command.version_id)
        if span.until is None:
            raise Rejected(Code.PRECONDITION_FAILED, f"this is the current version of {command.path}: set its metadata")
        record = namespace.decode_record(span.version.metadata)
        metadata = {key: value for key, value in record.metadata.items() if key != TAGS_KEY}
        if command.tags is not None:
            metadata[TAGS_KEY] = command.tags
        check_metadata(metadata, self._meta.rules)
        return self._amend(context, command.path, span, replace(record, metadata=metadata))

    def _require_version(self, context: CommandContext, path: str, version_id: str) -> VersionSpan:
        found = self.find(context, path, [version_id]).get(version_id)
        if found is None:
            raise Rejected(Code.NOT_FOUND, f"{path} has no version {version_id!r}")
        if isinstance(found.entry, Removal):
            raise Rejected(Code.INVALID, f"version {version_id!r} of {path} is a delete marker")
        return found.entry

    def _amend(self, context: CommandContext, path: str, span: VersionSpan, record: VersionRecord) -> Result:
        """Change the record of a noncurrent version. Snapshots and other paths may share its row in the history, so
        the change goes into a kept row, which takes precedence."""
        amended = span.version._replace(metadata=namespace.encode_record(record))
        if amended != span.version:
            if (present := find_kept_data(self._db, path, origin_of(amended))) is not None:
                metadata = namespace.encode_record(replace(record, version_id=present.version_id))
                update_kept_row(self._db, present, metadata=metadata)
            else:
                self._keeper.add_row(context, path, span._replace(version=amended))
        return Result(Code.OK, self._meta.revision, namespace.to_stat(path, amended))
