"""Restores a directory that was deleted entry by entry, together with those entries, in one command."""

import shlex
import sqlite3
from typing import Final

from msgspec import msgpack
from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.common import buckets
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.revisions import StoreRevision
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer, request_fingerprint
from raftfs.server.service.workers import ListThread
from raftfs.server.state.commands import Operation, Result, SetMetadata, Transaction, Undelete
from raftfs.server.state.queries.gradual_deletion import DeletedName, GradualDeletion, find_gradual_deletion
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.revision_spans import effective_read_revision
from raftfs.server.state.version_tables.forgotten import find_forgotten_entry, has_forgotten_entries, has_forgotten_rows
from raftfs.server.state.version_tables.pruned_histories import add_pruning_notice

_TRANSACTION_BYTES_MAX: Final = limits.COMMAND_BYTES_MAX // 2  # leaves room for the envelope


async def undo_last_deletion(
    requested: Undelete, write: WriteOptions, proposer: Proposer, thread: ListThread
) -> Result:
    """Execute an ``Undelete`` that names no revision."""
    proposer.require_write_can_be_acked(write)
    await proposer.read_barrier_as_leader(write)
    proposer.access.authorize(requested)
    request_hash = request_fingerprint(requested) if write.key else b""  # a retry may get another plan
    try:
        result = await when_cached(proposer.find_earlier_result, write, request_hash)
        if result is None:
            if proposer.access.may_name_hidden_past(requested):  # the errors of a plan describe the deletion
                await proposer.access.authorize_past(requested)
            command = await thread.call_repeatable(lambda reader: reader.run_query(_plan, requested))
            result = await proposer.propose(
                command, timeout_s=write.timeout_s, key=write.key, request_hash=request_hash
            )
    except errors.RaftfsError as error:
        error.detail = errors.without_operation_index(error.detail)
        raise
    await proposer.await_ack_all_if_requested(write, result)
    if result.stat is not None:
        return result
    revision = StoreRevision(result.revision)
    stat = await thread.call_repeatable(
        lambda reader: reader.run_query(stat_path, requested.target or requested.path, revision)
    )
    return replace(result, code=result.operations[0].code, stat=stat, operations=[])


def _plan(db: sqlite3.Connection, requested: Undelete) -> Undelete | Transaction:
    path = requested.path
    if not requested.replace and namespace.find(db, requested.target or path) is not None:
        return requested  # the state machine rejects it
    deletion = find_gradual_deletion(db, path)
    if deletion is None:
        return requested
    if deletion.is_truncated:
        raise _needs_rollback(path, "--at", "TIME")
    files = [name for name in deletion.names if not name.is_directory]
    if files and buckets.is_bucket_path(path) and all(_is_forgotten(db, file) for file in files):
        return requested  # S3 deletes a versioned bucket only after all its versions
    _require_files_retained(db, deletion, files)
    transaction = _revert_each_step(db, requested, deletion)
    if transaction is not None:
        return transaction
    if len(deletion.names) > limits.COPY_ENTRIES_MAX or (requested.target is None and _has_settings(db, deletion)):
        raise _needs_rollback(path, "--revision", str(deletion.before))
    return replace(requested, revision=deletion.before)


def _revert_each_step(db: sqlite3.Connection, requested: Undelete, deletion: GradualDeletion) -> Transaction | None:
    """Return a transaction that takes the entries themselves out of the trash, or None if they must be copied."""
    if len(deletion.names) + len(deletion.keys) > limits.TRANSACTION_OPERATIONS_MAX:
        return None
    is_path_reused = namespace.find(db, requested.path) is not None

    def target_of(path: str) -> str:
        return (requested.target or requested.path) + path.removeprefix(requested.path)

    operations = list[Operation]()
    for name in deletion.names:
        revision: int | None = name.revision - 1
        if effective_read_revision(db, name.revision - 1) != revision:
            # A revision inside a transaction can be selected only as the last one of its path.
            if is_path_reused:
                return None
            revision = None
        if name.path == requested.path:
            operations.append(replace(requested, revision=revision))
        else:
            operations.append(Undelete(name.path, revision, target=target_of(name.path)))
    operations += [SetMetadata(target_of(key.path), key.changes) for key in deletion.keys]
    if len(msgpack.encode(operations)) > _TRANSACTION_BYTES_MAX:
        return None
    return Transaction([], operations)


def _is_forgotten(db: sqlite3.Connection, file: DeletedName) -> bool:
    if not (has_forgotten_rows(db) and has_forgotten_entries(db, file.path)):
        return False
    if file.version is None:
        return True
    hidden = find_forgotten_entry(db, file.path, file.version.rev_from)
    return hidden is not None and file.revision <= hidden.until


def _require_files_retained(db: sqlite3.Connection, deletion: GradualDeletion, files: list[DeletedName]) -> None:
    lost = sum(file.version is None or _is_forgotten(db, file) for file in files)
    if not lost:
        return
    path = deletion.names[0].path
    reason = "all of its files were pruned from the history or permanently deleted"
    if lost < len(files):
        command = shlex.join(["raftfs", "trash", "restore", path, "--revision", str(deletion.before)])
        reason = f"the history no longer has {lost} of its {len(files)} files; restore the others with `{command}`"
    raise errors.Pruned(f"{path} cannot be restored: {add_pruning_notice(db, path, reason)}", outcome="not_applied")


def _has_settings(db: sqlite3.Connection, deletion: GradualDeletion) -> bool:
    """Return True if a copy would lack a quota or the versions of a bucket, which belong to the directory itself."""
    quotas = {inode for (inode,) in db.execute("SELECT inode FROM quota")}
    if any(name.version is not None and name.version.inode in quotas for name in deletion.names):
        return True
    top = deletion.names[0].version
    return top is not None and buckets.VERSIONING_KEY in namespace.decode_record(top.metadata).metadata


def _needs_rollback(path: str, *moment: str) -> errors.InvalidRequest:
    command = shlex.join(["raftfs", "snapshot", "restore", path, *moment])
    return errors.InvalidRequest(
        f"{path} was deleted entry by entry, and cannot be restored in one step: roll it back to before the deletion "
        f"with `{command}`",
        outcome="not_applied",
    )
