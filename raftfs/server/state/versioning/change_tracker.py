"""Follows the changes of the tree: stores the IDs of delete markers, keeps the versions that have ended, and moves,
ends and revives history policies with their directories. Also applies ``SetHistoryPolicy``."""

import sqlite3

import msgspec

from raftfs.common import paths
from raftfs.common.buckets import MalformedSetting, decode_setting, is_bucket_path
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, HistoryPolicy, ImportHistoryPolicy, Result, SetHistoryPolicy
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.standby import load_standby_marker_for_path
from raftfs.server.state.files.tree import FileTree, require_existing
from raftfs.server.state.queries.events import Change
from raftfs.server.state.queries.path_history import PathHistory
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.version_tables.history_policies import (
    StoredHistoryPolicy,
    list_history_policies_in,
    select_history_policies,
)
from raftfs.server.state.version_tables.kept_versions import (
    has_keeping_jobs,
    has_kept_rows_below,
    supports_kept_versions,
)
from raftfs.server.state.version_tables.version_ids import store_delete_marker_id
from raftfs.server.state.versioning.keeper import VersionKeeper, are_kept_versions_due
from raftfs.server.state.versioning.keeping_jobs import KeepingJobs


def do_kept_versions_need_pruning(db: sqlite3.Connection, now_ms: int, rules: Rules) -> bool:
    if not supports_kept_versions(db):
        return False
    return has_keeping_jobs(db) or are_kept_versions_due(db, now_ms) or bool(_find_obsolete_policy(db, now_ms, rules))


def _find_obsolete_policy(db: sqlite3.Connection, now_ms: int, rules: Rules) -> list[StoredHistoryPolicy]:
    """Return a policy, if there is one, whose bucket was deleted too long ago to be restored."""
    cutoff_ms = now_ms - load_settings(db, rules)["history_age_s"] * 1000
    return select_history_policies(db, "ended_ms <= :cutoff ORDER BY ended_ms, path LIMIT 1", cutoff=cutoff_ms)


class ChangeTracker:
    def __init__(self, tree: FileTree, rows: InsertBuffer) -> None:
        self._tree = tree
        self._rows = rows
        self._db = tree.db
        self._meta = tree.meta
        self._policies = tree.history_policies
        self.keeper = VersionKeeper(tree)
        self.jobs = KeepingJobs(tree.db, tree.meta, self.keeper)

    # Changes of the tree

    def after_operation(self, context: CommandContext, change: Change, result: Result) -> Result:
        """Handle a command or one operation of a transaction, and return its result with the ID of its marker."""
        if self._meta.format < Since.VERSION_IDS:
            return result
        if change.is_directory:
            self._after_directory_operation(context, change, result)
        if change.kind == "renamed":
            marker_id = self._marker_id_of_rename(context, change)
        elif change.kind == "removed" or (change.is_directory and change.replaced):
            marker_id = self._new_marker_id(context, change.path, change)
        else:
            return result
        if not marker_id:
            return result
        store_delete_marker_id(self._db, self._meta.revision, marker_id)
        return msgspec.structs.replace(result, marker_id=marker_id)

    def _marker_id_of_rename(self, context: CommandContext, change: Change) -> str:
        assert change.source is not None
        source_id = self._new_marker_id(context, change.source, change)
        if not (change.is_directory and change.replaced):
            return source_id
        if not source_id and not self._new_marker_id(context, change.path, change):  # neither bucket has versioning
            return ""
        # The markers of both buckets share this ID, so it must not be null.
        return self._tree.version_ids.generate(context, self._meta.revision)

    def _new_marker_id(self, context: CommandContext, path: str, change: Change) -> str:
        inside = f"{path}/" if change.is_directory else path  # the directory may be a bucket
        return self._tree.version_ids.next_id(context, inside, self._meta.revision, is_marker=True)

    def _after_directory_operation(self, context: CommandContext, change: Change, result: Result) -> None:
        if is_bucket_path(change.path) or is_bucket_path(change.source or ""):
            self._tree.version_ids.reset_cache()
        if change.kind not in ("removed", "renamed"):
            return
        assert result.stat is not None
        if self._tree.quotas.directory_usage(result.stat.inode).files == 0:
            context.progress.empty_directories.add(change.source or change.path)
        else:
            context.progress.empty_directories.discard(change.source or change.path)

    def after_command(self, context: CommandContext, before: int, changes: list[Change]) -> None:
        """Handle the ``changes`` of a whole command, which began after the revision ``before``."""
        if self._meta.format < Since.KEPT_VERSIONS:
            return
        if context.progress.forgotten_end == before + 1 == self._meta.revision:  # that was its only change
            return
        files: dict[str, None] = {}  # an ordered set
        directories: dict[str, int] = {}  # path → first revision of its job
        for change in changes:
            if change.is_directory:
                self._follow_directory(context, change, before, directories)
            elif self._policies.by_path:
                files |= dict.fromkeys(self._paths_with_ended_versions(change))
        if not (files or directories):
            return
        self._rows.flush()
        # This runs after the whole command, so what a transaction wrote and then replaced is never kept.
        history = PathHistory(self._db, self._meta.revision)
        budget = self._meta.rules.keeping_rows_per_command
        for path in files:
            # Each write may delete a version and its marker. Any further excess has a job, as its policy has changed.
            excess_max = max(2, 2 * budget // len(files))
            self.keeper.keep_ended(context, history, path, before + 1, budget, excess_max=excess_max)
        for path, first in directories.items():
            budget -= self.jobs.start(context, path, first, budget)

    def _paths_with_ended_versions(self, change: Change) -> list[str]:
        if change.kind == "metadata":
            return []
        changed = [change.path]
        if change.kind == "renamed":
            assert change.source is not None
            changed.append(change.source)
        changed = [path for path in changed if self._policies.nearest(path) is not None]
        if change.kind == "created":  # it ends nothing, but may replace a null version
            return [path for path in changed if self._tree.version_ids.versioning(path).status == "Suspended"]
        return changed

    def _follow_directory(self, context: CommandContext, change: Change, before: int, jobs: dict[str, int]) -> None:
        """Update the policies after a change of a directory, and add the ``jobs`` that it needs."""
        path = change.path
        if is_bucket_path(path) and change.kind in ("metadata", "copied"):
            self._keep_all_if_versioning_began(path, before, jobs)
        if not self._policies.by_path or change.kind in ("created", "metadata"):
            return
        has_files = (change.source or path) not in context.progress.empty_directories
        if change.kind == "removed":
            if is_bucket_path(path) and not self._is_directory(path):
                self._set_ended(path, self._meta.clock_ms)
                # A policy of the root outlasts the bucket, and a standby keeps what its source keeps.
                if self._policies.nearest(path) is None and load_standby_marker_for_path(self._db, path) is None:
                    self._policies.set_bucket_deletion(path, self._meta.revision)
            if has_files and self._is_under_policy(path):
                jobs.setdefault(path, before + 1)
            return
        if is_bucket_path(path):  # it may be the former bucket: a large one is restored elsewhere, and then renamed
            self._policies.set_bucket_deletion(path, 0)
        if change.kind == "restored":
            self._set_ended(path, None)
        elif change.kind == "renamed":
            assert change.source is not None
            if has_files and self._policies.nearest(change.source) is not None:
                jobs.setdefault(change.source, before + 1)
            self._move_policies(change.source, path, keeps_source=change.source in jobs)
        if self._is_under_policy(path) and (change.replaced or has_kept_rows_below(self._db, path)):
            jobs.setdefault(path, before + 1)

    def _keep_all_if_versioning_began(self, bucket: str, before: int, jobs: dict[str, int]) -> None:
        self._rows.flush()
        if self._versioning_status(bucket, None) != "Enabled":
            return
        earlier = self._versioning_status(bucket, before)
        unlimited = StoredHistoryPolicy(bucket, HistoryPolicy())
        if earlier == "Enabled" or self._policies.by_path.get(bucket) == unlimited:
            return
        self._policies.store(unlimited)
        if earlier is not None or has_kept_rows_below(self._db, bucket):  # otherwise it has no noncurrent versions
            jobs[bucket] = 0

    def _versioning_status(self, bucket: str, revision: int | None) -> object:
        found = namespace.find(self._db, bucket, revision)
        if found is None or not found.is_directory:
            return None
        try:
            return decode_setting(namespace.decode_record(found.metadata).metadata, "versioning")
        except MalformedSetting:
            return "malformed"

    def _is_directory(self, path: str) -> bool:
        self._rows.flush()
        found = namespace.find(self._db, path)
        return found is not None and found.is_directory

    def _is_under_policy(self, directory: str) -> bool:
        """Return True if a policy that has not ended applies to some files in the directory."""
        if self._policies.nearest(directory) is not None:
            return True
        return any(stored.ended_ms is None for stored in list_history_policies_in(self._db, directory))

    def _set_ended(self, directory: str, ended_ms: int | None) -> None:
        for stored in list_history_policies_in(self._db, directory):
            if (stored.ended_ms is None) != (ended_ms is None):
                self._policies.store(stored._replace(ended_ms=ended_ms))

    def _move_policies(self, source: str, target: str, *, keeps_source: bool) -> None:
        """The history stays at the old path, so a policy also stays there if it has versions to keep."""
        for stored in list_history_policies_in(self._db, source):
            if stored.ended_ms is not None:
                continue
            path = target + stored.path.removeprefix(source)
            present = self._policies.by_path.get(path)
            if present is None or present.ended_ms is not None:
                self._policies.store(stored._replace(path=path))
            if not (keeps_source or has_kept_rows_below(self._db, stored.path) or has_keeping_jobs(self._db)):
                self._policies.delete(stored.path)

    # Commands

    def set_history_policy(self, context: CommandContext, command: SetHistoryPolicy) -> Result:
        path, policy, rules = command.path, command.policy, self._meta.rules
        check_path(path, rules)
        present = self._policies.by_path.get(path)
        if policy is None:
            if present is None:
                return Result(Code.OK, self._meta.revision)
            self._policies.delete(path)
        else:
            self._check_policy(path, policy)
            if present == StoredHistoryPolicy(path, policy):
                return Result(Code.OK, self._meta.revision)
            self._policies.store(StoredHistoryPolicy(path, policy))
        self.jobs.start(context, path, 0, rules.keeping_rows_per_command)
        return Result(Code.OK, self._meta.revision)

    def import_history_policy(self, context: CommandContext, command: ImportHistoryPolicy) -> Result:
        """The directory need not exist: a policy stays at a path while it keeps versions there."""
        rules = self._meta.rules
        check_path(command.path, rules)
        check_range("ended_ms", command.ended_ms or 0, 0, rules.clock_ms_max)
        self._check_policy(command.path, command.policy, needs_directory=False)
        stored = StoredHistoryPolicy(command.path, command.policy, command.ended_ms)
        if stored != self._policies.by_path.get(command.path):
            self._policies.store(stored)
            self.jobs.start(context, command.path, 0, rules.keeping_rows_per_command)
        return Result(Code.OK, self._meta.revision)

    def _check_policy(self, path: str, policy: HistoryPolicy, *, needs_directory: bool = True) -> None:
        rules = self._meta.rules
        check_range("the age of a history policy", policy.age_s or 0, 0, rules.settings["history_age_s"].high)
        check_range("the versions of a history policy", policy.versions or 0, 0, rules.policy_versions_max)
        if path in self._policies.by_path:  # its directory may have been moved or deleted
            return
        if needs_directory and not require_existing(path, namespace.find(self._db, path)).is_directory:
            raise Rejected(Code.NOT_A_DIRECTORY, f"{path} is a file, but a history policy belongs to a directory")
        is_nested = path != paths.ROOT and not is_bucket_path(path)
        if is_nested and len(self._policies.by_path) >= rules.history_policies_max:
            raise Rejected(
                Code.INVALID,
                f"the limit of {rules.history_policies_max} history policies has been reached: set one for a common "
                "parent instead",
            )

    def prune(self, context: CommandContext) -> int:
        """Do one bounded step of the background work, and return a number that is positive unless there was none."""
        if self._meta.format < Since.KEPT_VERSIONS:
            return 0
        rules = self._meta.rules
        done = 0
        for stored in _find_obsolete_policy(self._db, self._meta.clock_ms, rules):
            self._policies.delete(stored.path)
            self.jobs.start(context, stored.path, 0, 0)
            done += 1
        done += self.jobs.run_oldest(context, rules.keeping_rows_per_prune)
        return done + self.keeper.delete_expired(rules.keeping_rows_per_prune)
