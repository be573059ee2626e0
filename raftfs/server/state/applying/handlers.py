"""The table of all commands: the handler of each, and the guards that it passes on its way there."""

from functools import partial
from typing import Protocol

from raftfs.server.state import commands as c
from raftfs.server.state.access.bindings import BindingCommandHandler
from raftfs.server.state.access.cors import set_cors_origins
from raftfs.server.state.access.dependents import DependentKeyHandler
from raftfs.server.state.access.lineage import LineageGuard
from raftfs.server.state.access.sessions import SessionCommandHandler
from raftfs.server.state.access.shares import ShareCommandHandler
from raftfs.server.state.access.token_use import record_token_use
from raftfs.server.state.access.users import UserCommandHandler
from raftfs.server.state.applying.format_switch import switch_format
from raftfs.server.state.applying.parts import StateParts
from raftfs.server.state.clock import SetClockHandler
from raftfs.server.state.commands import Code, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.erasure.batches import ErasureCommandHandler
from raftfs.server.state.files.appends import AppendCommandHandler
from raftfs.server.state.files.backup_reports import record_backup
from raftfs.server.state.files.multipart import complete_multipart
from raftfs.server.state.files.patching import FilePatcher
from raftfs.server.state.files.rename_and_copy import RenameAndCopyHandler
from raftfs.server.state.files.single_chunk import commit_chunk
from raftfs.server.state.files.snapshots import Snapshots
from raftfs.server.state.files.transactions import TransactionCommandHandler
from raftfs.server.state.files.version_copy import copy_version
from raftfs.server.state.guards import Guard, Handler, apply_guards
from raftfs.server.state.history.expendable import ExpendablePruner
from raftfs.server.state.history.forgetting import VersionForgetter
from raftfs.server.state.history.holding import ReadHoldRecorder
from raftfs.server.state.history.pruning import HistoryPruner
from raftfs.server.state.history.settings import SettingsCommandHandler
from raftfs.server.state.history.undelete import Undeleter
from raftfs.server.state.keys.deletion import KeyDeleter
from raftfs.server.state.keys.directory_keys import put_directory_key
from raftfs.server.state.lifecycle.expiry import Expirer
from raftfs.server.state.lifecycle.table import LifecycleTable
from raftfs.server.state.locking.file_locks import FileLockCommandHandler
from raftfs.server.state.ownership import OwnershipGuard
from raftfs.server.state.public_access import PublicAccessGuard
from raftfs.server.state.recovery.imports import ConfigurationImporter
from raftfs.server.state.tables.clock_rewinds import continue_clock_rewind, load_clock_rewind
from raftfs.server.state.tables.counters import skip_counters
from raftfs.server.state.versioning.bucket_guard import BucketGuard
from raftfs.server.state.versioning.importing import VersionImporter
from raftfs.server.state.versioning.version_commands import VersionCommandHandler
from raftfs.server.state.versioning.withholding import WithholdingCommandHandler


class Executor(Protocol):
    """How a handler applies other commands, with their guards and events. A rejection is returned, not raised."""

    def execute(self, context: CommandContext, command: c.Command) -> Result:
        """Apply a command as a part of the current step."""

    def run_operation(self, context: CommandContext, operation: c.Operation) -> Result:
        """Apply the next operation of a transaction."""

    def run_step(self, context: CommandContext, command: c.Command) -> Result:
        """Apply a command as a step with an event of its own."""


def create_guarded_handlers(parts: StateParts, executor: Executor) -> dict[type, Handler]:
    """Return the function that applies each type of command."""
    lineage = LineageGuard(parts.db, parts.meta, parts.tokens.author_of)
    importer = VersionImporter(parts.tree, parts.rows, parts.uploads, parts.tracker.keeper, parts.object_lock)
    buckets = BucketGuard(parts.tree)
    versions = VersionCommandHandler(parts.tree, parts.tracker.keeper)

    # A command passes the guards in this order. The first rejection is the result, which is part of the state hash, so
    # the order of existing guards can never change.
    guards: list[Guard] = [
        # Who may create or change an object is decided before anything reveals its state.
        OwnershipGuard(parts.db, parts.meta, parts.leases),
        # Shortens a new credential to its creator's bounds, so the later guards see the command that is stored.
        lineage,
        # Stores a noncurrent version itself, without the checks of the tree, and drops a retention that has ended
        # before object lock would reject it.
        importer,
        # Only rejects, so it precedes the guards that write rows.
        PublicAccessGuard(parts.tree, parts.standby),
        # These two resolve what object lock then checks: the changes of a bucket's versioning, and the revisions
        # that version IDs stand for.
        buckets,
        versions,
        # Last, so that it sees each command exactly as the handler applies it, and no guard can bypass it.
        parts.object_lock,
    ]
    handlers = {
        **_file_handlers(parts, executor),
        **_content_handlers(parts),
        **_key_handlers(parts, executor, versions),
        **_version_handlers(parts, versions, buckets, importer),
        **_history_handlers(parts, executor),
        **_access_handlers(parts, lineage),
        **_locking_handlers(parts),
        **_cluster_handlers(parts),
    }
    return apply_guards(handlers, guards)


def _file_handlers(parts: StateParts, executor: Executor) -> dict[type, Handler]:
    tree = parts.tree
    moves = RenameAndCopyHandler(tree)
    appends = AppendCommandHandler(tree, parts.uploads)
    patching = FilePatcher(tree, parts.uploads)
    return {
        c.MakeDirectory: tree.make_directory,
        c.Remove: tree.remove,
        c.CommitFile: tree.commit_file,
        c.CommitChunk: partial(commit_chunk, tree, parts.uploads),
        c.CompleteMultipart: partial(complete_multipart, tree, parts.uploads),
        c.Append: appends.append,
        c.CompactAppends: appends.compact,
        c.PatchFile: patching.patch,
        c.CompactPatches: patching.compact,
        c.Rename: moves.rename,
        c.Copy: moves.copy,
        c.Undelete: Undeleter(tree, moves, parts.object_lock.check_subtree).undelete,
        c.SetMetadata: tree.set_metadata,
        c.SetQuota: tree.quotas.set,
        c.Transaction: TransactionCommandHandler(tree, parts.rows, parts.standby, executor.run_operation).run,
    }


def _content_handlers(parts: StateParts) -> dict[type, Handler]:
    uploads = parts.uploads
    erasure = ErasureCommandHandler(parts.db, parts.meta, parts.tree.contents, uploads)
    return {
        c.UploadBegin: uploads.start,
        c.UploadChunk: uploads.add_chunk,
        c.UploadCopy: uploads.copy_ranges,
        c.UploadAbort: uploads.abort,
        c.UploadExpire: uploads.delete_expired_uploads,
        c.TruncateContent: erasure.truncate,
        c.ReplaceChunk: erasure.replace_chunk,
        c.Erase: erasure.erase_batch,
    }


def _key_handlers(parts: StateParts, executor: Executor, versions: VersionCommandHandler) -> dict[type, Handler]:
    def delete_keys(context: CommandContext, command: c.DeleteKeys) -> Result:
        deleter = KeyDeleter(parts.tree, parts.rows, versions, parts.object_lock.versions, executor.run_step)
        return deleter.delete(context, command)

    return {
        c.DeleteKeys: delete_keys,
        c.PutDirectoryKey: partial(put_directory_key, parts.tree, executor.run_step),
    }


def _version_handlers(
    parts: StateParts, versions: VersionCommandHandler, buckets: BucketGuard, importer: VersionImporter
) -> dict[type, Handler]:
    tree = parts.tree
    lock = parts.object_lock
    forget = VersionForgetter(tree, parts.standby).forget
    withholding = WithholdingCommandHandler(tree, parts.standby, parts.tracker.keeper, forget)
    return {
        # These two become other commands, which must still pass object lock.
        c.ConfigureBucket: partial(buckets.configure, partial(lock.set_metadata, tree.set_metadata)),
        c.ImportRemoval: partial(importer.remove, partial(lock.remove, tree.remove)),
        c.ImportDeleteMarker: importer.insert_marker,
        c.ImportDirectory: importer.write_directory,
        c.AmendVersion: importer.amend,
        c.CopyVersion: partial(copy_version, tree, versions.find),
        c.Forget: forget,
        c.SetPublic: versions.set_public,
        c.TagVersion: versions.tag_version,
        c.WithholdVersions: withholding.withhold,
        c.ReleaseWithheld: withholding.release,
        c.ConfigureObjectLock: lock.directories.configure,
        c.SetRetention: lock.versions.set_retention,
        c.SetLegalHold: lock.versions.set_legal_hold,
    }


def _history_handlers(parts: StateParts, executor: Executor) -> dict[type, Handler]:
    tree = parts.tree
    snapshots = Snapshots(parts.db, parts.meta)
    pruner = HistoryPruner(parts.db, parts.meta, tree.contents, snapshots, tree.quotas, parts.tracker)
    lifecycle = LifecycleTable(parts.db, parts.meta, parts.tokens.author_of)
    expirer = Expirer(tree, parts.rows, lifecycle, executor.execute)
    return {
        c.SnapshotCreate: snapshots.create,
        c.CreateScheduledSnapshot: lambda _context, _command: snapshots.create_scheduled_if_due(),
        c.SnapshotDelete: snapshots.delete,
        c.SetSettings: SettingsCommandHandler(parts.db, parts.meta, snapshots).set,
        c.SetHistoryPolicy: parts.tracker.set_history_policy,
        c.SetReadHolds: ReadHoldRecorder(tree).set,
        c.Prune: partial(_prune_history, parts, pruner),
        c.PruneExpendable: partial(_prune_expendable_history, parts),
        c.SetLifecycle: lifecycle.set,
        c.PauseLifecycle: lifecycle.pause,
        c.Expire: expirer.expire,
        **ConfigurationImporter(tree, snapshots, lifecycle, parts.tracker).handlers(),
    }


def _access_handlers(parts: StateParts, lineage: LineageGuard) -> dict[type, Handler]:
    shares = ShareCommandHandler(parts.db, parts.meta)
    bindings = BindingCommandHandler(parts.db, parts.meta)
    sessions = SessionCommandHandler(parts.db, parts.meta)
    return {
        c.TokenCreate: parts.tokens.create,
        c.TokenRevoke: parts.tokens.revoke,
        c.SetBinding: bindings.set,
        c.DeleteBinding: bindings.delete,
        c.SignIn: sessions.sign_in,
        c.CreatePersonalKey: sessions.create_key,
        c.CreateDependentKey: DependentKeyHandler(parts.db, parts.meta, lineage).create,
        c.RevokePerson: sessions.revoke_person,
        c.RecordTokenUse: partial(record_token_use, parts.db, parts.meta),
        c.ShareCreate: shares.create,
        c.ShareRevoke: shares.revoke,
        c.SetBucketPolicy: shares.set_bucket_policy,
        **UserCommandHandler(parts.db, parts.meta, lineage).handlers(),
    }


def _locking_handlers(parts: StateParts) -> dict[type, Handler]:
    locks = FileLockCommandHandler(parts.db, parts.meta, parts.leases)
    return {
        c.LeaseAcquire: parts.leases.acquire,
        c.LeaseRenew: parts.leases.renew,
        c.LeaseRelease: parts.leases.release,
        c.SetFileLock: locks.set,
        c.Delegate: locks.delegate_locks,
        c.ReturnDelegation: locks.return_delegation,
    }


def _cluster_handlers(parts: StateParts) -> dict[type, Handler]:
    return {
        c.SwitchFormat: partial(switch_format, parts),
        c.SetClock: partial(_set_clock, parts),
        c.SetPlacement: parts.placement.set,
        c.SkipCounters: lambda _context, command: skip_counters(parts.db, parts.meta, command),
        c.SetCorsOrigins: partial(set_cors_origins, parts.db, parts.meta),
        c.ReportBackup: partial(record_backup, parts.db, parts.meta),
        c.ReportReplicationLag: parts.standby.record_lag,
    }


def _prune_history(parts: StateParts, pruner: HistoryPruner, context: CommandContext, command: c.Prune) -> Result:
    if (rewind := load_clock_rewind(parts.db)) is not None:  # pruning copies times between tables, so it waits
        parts.reset_cached_times()
        continue_clock_rewind(parts.db, parts.meta, rewind)
        return Result(Code.OK, parts.meta.revision, pruned=1)
    result = pruner.prune(context, command)
    parts.db.pruned_rows += result.pruned
    return result


def _prune_expendable_history(parts: StateParts, _context: CommandContext, command: c.PruneExpendable) -> Result:
    result = ExpendablePruner(parts.tree).prune(command)
    parts.db.pruned_rows += result.pruned
    return result


def _set_clock(parts: StateParts, _context: CommandContext, command: c.SetClock) -> Result:
    parts.reset_cached_times()
    return SetClockHandler(parts.db, parts.meta).set(command)
