"""Transactions: several commands applied atomically. If one is rejected, none takes effect.

Each operation is applied like a single command and takes its own revisions, because a revision identifies one version
of one file. No read sees the tree between two operations; see ``revision_spans``.

The result contains no paths, so that the response to 1,000 operations stays small.
"""

import dataclasses

from msgspec.structs import replace

from raftfs.common.buckets import NULL_ID
from raftfs.server.state.commands import (
    Append,
    AppliedOperation,
    Code,
    CommitFile,
    Condition,
    Copy,
    Operation,
    PatchFile,
    Remove,
    Result,
    Transaction,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.standby import StandbyState
from raftfs.server.state.files.tree import FileTree, require_revision_matches
from raftfs.server.state.guards import Handler
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.standby_markers import StandbyMarkerChange
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.authorship import is_valid_author
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.counters import skip_used_numbers
from raftfs.server.state.tables.subtree_changes import load_last_change, load_oldest_comparable_revision


class TransactionCommandHandler:
    """Applies ``Transaction``. ``execute`` applies one operation and returns its result, even if it is rejected."""

    def __init__(self, tree: FileTree, rows: InsertBuffer, standby: StandbyState, execute: Handler) -> None:
        self._tree, self._rows, self._standby, self._execute = tree, rows, standby, execute
        self._db, self._meta = tree.db, tree.meta

    def run(self, context: CommandContext, command: Transaction) -> Result:
        maximum = self._meta.rules.transaction_operations_max
        check_range("number of conditions", len(command.conditions), 0, maximum)
        check_range("number of operations", len(command.operations), 0, maximum)
        if command.authors and len(command.authors) != len(command.operations):
            raise Rejected(Code.INVALID, "a transaction with authors needs exactly one for each operation")
        for author in {*command.authors}:
            if author is not None and not is_valid_author(author, self._meta.rules):
                name = author.name[: self._meta.rules.author_characters_max]
                raise Rejected(Code.INVALID, f"the author {name!r} is invalid in data format {self._meta.format}")
        self._check_version_ids(command)
        check_range("the revision floor", command.revision_floor, 0, self._meta.rules.followed_revision_max)
        # All conditions see the tree before the first operation.
        for number, condition in enumerate(command.conditions):
            try:
                self._require_precondition(condition)
            except Rejected as rejection:
                raise Rejected(rejection.code, f"if[{number}]: {rejection.detail}") from None
        context = replace(context, transaction=command)
        context.progress.searched_rows = 0
        if command.marker is None:
            return self._apply_operations(context, command)
        return self._apply_replicator_transaction(context, command, command.marker)

    def _check_version_ids(self, command: Transaction) -> None:
        if not command.version_ids:
            return
        if len(command.version_ids) != len(command.operations):
            raise Rejected(Code.INVALID, "a transaction with version IDs needs exactly one for each operation")
        for number, (version_id, operation) in enumerate(zip(command.version_ids, command.operations, strict=True)):
            if not version_id:
                continue
            limit = self._meta.rules.version_id_characters_max
            if len(version_id) > limit or not self._meta.rules.version_id.fullmatch(version_id):
                raise Rejected(Code.INVALID, f"do[{number}]: a version ID has 1 to {limit} visible ASCII characters")
            path = _written_path(operation)
            if path is None or version_id == NULL_ID or command.marker is not None:  # a replicator may copy again
                continue
            check_path(path, self._meta.rules)
            present = namespace.find(self._db, path)
            is_current = present is not None and namespace.decode_record(present.metadata).version_id == version_id
            if is_current or self._tree.version_ids.is_kept(path, version_id):
                raise Rejected(Code.ALREADY_EXISTS, f"do[{number}]: {path} already has the version {version_id!r}")

    def _apply_replicator_transaction(
        self, context: CommandContext, command: Transaction, change: StandbyMarkerChange
    ) -> Result:
        """Apply a replicator's transaction, at revisions above the source cluster's: metadata can refer to source
        revisions (as in a versioned bucket), and versions written after a failover must be newer than those."""
        self._standby.validate_marker_change(change, len(command.operations))
        before = self._meta.revision
        first = self._meta.revision = max(before, change.marker.revision or 0, change.marker.goal or 0)
        result = self._apply_operations(replace(context, are_quotas_waived=True), command)
        if self._meta.revision == first:  # nothing has changed
            self._meta.revision = before
        # The marker advances only together with the files, so a replicator resumes exactly where the tree is.
        if result.code is Code.OK:
            if self._standby.is_read_only and change.marker.is_promoted and not change.is_hidden:
                # The source may have handed out later revisions, as ETags and version IDs, and fencing tokens.
                skip_used_numbers(self._db, self._meta, change.marker.revision or 0)
            context.progress.is_initial_copy = self._standby.is_in_initial_copy
            self._standby.apply_marker_change(change, before, result.operations)
        return replace(result, revision=self._meta.revision)

    def _apply_operations(self, context: CommandContext, command: Transaction) -> Result:
        before, done = dataclasses.replace(self._meta), []
        self._tree.quotas.flush()  # a rollback discards only the changes counted after this
        self._db.execute("SAVEPOINT before_operations")
        packed = self._tree.contents.packs.savepoint()
        self._meta.revision = max(self._meta.revision, command.revision_floor)
        for number, operation in enumerate(command.operations):
            if command.version_ids:
                context = replace(context, supplied_version_id=command.version_ids[number])
            result = self._execute_within_search_limit(context, operation)
            if result.code >= Code.NOT_FOUND:
                self._roll_back(before)
                self._tree.contents.packs.roll_back_to(packed)
                # Returned, not raised: rows were written and rolled back, which a ``Rejected`` must never follow.
                return Result(result.code, self._meta.revision, detail=f"do[{number}]: {result.detail}")
            stat = result.stat
            assert stat is not None, "each of these commands answers with a stat"
            version_id = result.marker_id if isinstance(operation, Remove) else stat.version_id
            done.append(
                AppliedOperation(result.code, stat.is_directory, stat.inode, stat.size, stat.revision, version_id)
            )
        self._rows.flush()
        self._db.execute("RELEASE before_operations")
        return Result(Code.OK, self._meta.revision, operations=done)

    def _execute_within_search_limit(self, context: CommandContext, operation: Operation) -> Result:
        """Each operation may search a long history or move many rows, so from format 6 on their sum has a limit too.
        The first operation always runs."""
        if context.progress.searched_rows > self._meta.rules.searched_rows_max:
            detail = "the earlier operations have read or moved too many rows: split the transaction into smaller ones"
            return Result(Code.INVALID, self._meta.revision, detail=detail)
        return self._execute(context, operation)

    def _require_precondition(self, condition: Condition) -> None:
        path = condition.path
        check_path(path, self._meta.rules)
        present = namespace.find(self._db, path)
        if condition.revision is not None:
            require_revision_matches(path, present, condition.revision)
        if condition.exists != (present is not None):
            problem = "does not exist" if present is None else "already exists"
            raise Rejected(Code.PRECONDITION_FAILED, f"{path} {problem}")
        if present is not None and condition.is_directory not in (None, present.is_directory):
            kind = "directory" if present.is_directory else "file"
            raise Rejected(Code.PRECONDITION_FAILED, f"{path} is a {kind}")
        if present is not None and condition.unchanged_since is not None:
            self._require_unchanged(path, condition.unchanged_since)

    def _require_unchanged(self, path: str, since: int) -> None:
        check_range("unchanged_since", since, 0, self._meta.revision)
        if load_last_change(self._db, path) > since:
            raise Rejected(Code.PRECONDITION_FAILED, f"{path} has changed since revision {since}")
        if since < load_oldest_comparable_revision(self._db):
            raise Rejected(
                Code.PRECONDITION_FAILED,
                f"{path} may have changed since revision {since}, which is from before an upgrade or a recovery",
            )

    def _roll_back(self, before: StateMeta) -> None:
        # SQLite undoes only rows. The buffers, counters and caches of the operations must be dropped as well.
        self._rows.discard()
        self._db.execute("ROLLBACK TO before_operations")
        self._db.execute("RELEASE before_operations")
        self._meta.copy_from(before)
        self._tree.clear_directory_cache()
        self._tree.quotas.discard_usage_changes()
        self._tree.directory_times.discard()


def _written_path(operation: Operation) -> str | None:
    """Return the path that gets a version or a delete marker, if it is a single one."""
    match operation:
        case CommitFile() | Append() | Remove():
            return operation.path
        case PatchFile():
            return operation.file.path
        case Copy():
            return operation.target
    return None
