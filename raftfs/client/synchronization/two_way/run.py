"""One run of ``sync.both``: compares, checks the guards, applies the plan and saves the record."""

import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftfs.client.api import transfer
from raftfs.client.api.omissions import deferring_local_errors
from raftfs.client.api.transfer import BothSummary
from raftfs.client.api.transfers.file_transfers import FileTransferMixin
from raftfs.client.local import names, stored_links, temporary_files
from raftfs.client.local.filters import ExcludeRules
from raftfs.client.progress import ProgressCallback, progress_reporter
from raftfs.client.synchronization import deletion_limit
from raftfs.client.synchronization.local_sync import is_directory_by_path
from raftfs.client.synchronization.remote_sync import fetch_cluster_id
from raftfs.client.synchronization.trash import LocalTrash, validate_trash_days
from raftfs.client.synchronization.two_way import guards, outcome
from raftfs.client.synchronization.two_way.context import RunContext
from raftfs.client.synchronization.two_way.folder import LocalSyncTree
from raftfs.client.synchronization.two_way.local_changes import LocalChangeApplier
from raftfs.client.synchronization.two_way.local_side import LocalSide
from raftfs.client.synchronization.two_way.plan import TwoWaySyncPlan
from raftfs.client.synchronization.two_way.record import SyncRecord
from raftfs.client.synchronization.two_way.remote_side import RemoteSide
from raftfs.client.synchronization.two_way.rollback import SyncRecordValidator
from raftfs.client.threads import run_in_thread, to_thread
from raftfs.common.disk.user_state import locked_state_file
from raftfs.errors import ConfigError, Diverged, NotFound


class TwoWayOptions(NamedTuple):
    """The options of ``sync.both``, which describes them."""

    excluded: ExcludeRules
    dry_run: bool
    progress: bool | ProgressCallback | None
    concurrency: int
    max_delete: float | None
    resync: bool
    follow_links: bool
    trash_days: float


async def sync_two_way(
    client: FileTransferMixin, local: Path, top: str, options: TwoWayOptions, on_error: transfer.OnError | None
) -> BothSummary:
    if sys.platform == "win32":
        raise ConfigError("`raftfs sync --both` needs Linux or macOS; on Windows, sync each direction with --update")
    deletion_limit.validate_max_delete(options.max_delete)
    validate_trash_days(options.trash_days)
    await to_thread(stored_links.reject_created_links, local)
    real_path = str(await to_thread(local.resolve))
    cluster_id = await fetch_cluster_id(client)
    with (
        locked_state_file("syncs", cluster_id, top, real_path) as state,
        deferring_local_errors(on_error) as report_error,
        client._new_holds() as holds,
    ):
        validator = SyncRecordValidator(client, local, top, options.concurrency, holds)
        try:
            plan = await _make_plan(validator, SyncRecord.load(state), local, top, options, report_error)
            has_diverged = plan.record.is_merging
            run = _TwoWayRun(RunContext(client, top, plan, state, options.concurrency), validator, options.trash_days)
            await run.find_moves()
            if options.dry_run:
                return outcome.summarize_dry_run(plan)
            with progress_reporter(options.progress, top) as report:
                await run.apply(report)
        except Diverged:
            raise Diverged(
                "the store was rolled back during this run. Run it again: it then merges both sides, and deletes and "
                "overwrites nothing"
            ) from None
        outcome.report_failures(plan, report_error)
        return outcome.summarize(plan, run.trash.used_dirs, has_diverged=has_diverged)


async def _make_plan(
    validator: SyncRecordValidator,
    record: SyncRecord,
    local: Path,
    top: str,
    options: TwoWayOptions,
    on_error: transfer.OnError,
) -> TwoWaySyncPlan:
    """Compare both sides. Raises InvalidRequest if a guard rejects the result."""
    before = dict(record.files)  # needed for the unmounted-disk check even after a rollback
    if options.resync or record.is_merging:  # an interrupted merge starts over, so that it still deletes nothing
        record.reset(has_diverged=record.is_merging)
    stored = await validator.list_and_validate(record)
    partly_excluded: set[str] = set()
    for name in options.excluded.find_excluded(is_directory_by_path(stored)):
        del stored[name]
        partly_excluded.update(names.ancestor_paths(name))
    links = {entry.path for entry in stored.values() if stored_links.is_stored_link(entry)}
    tree = LocalSyncTree(local, follow_links=options.follow_links)
    await tree.scan(top, options.excluded, before, links, options.concurrency, on_error)
    is_guarded = not options.resync and options.max_delete != deletion_limit.NO_LIMIT_PERCENT
    if is_guarded:
        await to_thread(guards.check_disks_are_mounted, tree, stored, before, record.volumes)
    plan = TwoWaySyncPlan(tree, stored, record)
    plan.partly_excluded_dirs = partly_excluded
    await plan.compute(options.concurrency)
    if is_guarded:
        await to_thread(guards.check_deletion_limit, plan, top, options.max_delete)
    return plan


class _TwoWayRun:
    """Applies a plan. Names are relative to the sync roots."""

    def __init__(self, context: RunContext, validator: SyncRecordValidator, trash_days: float) -> None:
        self._context = context
        self._validator = validator
        self._plan = context.plan
        self._tree = context.plan.local
        self._record = context.plan.record
        self._listed_dirs = set(context.plan.remote_dirs)
        self.trash = LocalTrash(self._tree, trash_days)
        self._applier = LocalChangeApplier(self._plan, self.trash, context.record_path.name)
        self._here = LocalSide(context, self._applier, has_trash=trash_days > 0)
        self._there = RemoteSide(context)

    async def find_moves(self) -> None:
        await self._here.update_moves()
        await self._there.update_moves()

    async def apply(self, report: ProgressCallback | None) -> None:
        """Apply the plan to both sides. Completed actions are recorded even if an error occurs."""
        plan = self._plan
        tree = self._tree
        self._context.report = report
        staying = [name for name in plan.stored if name not in plan.remove_remote]
        if collisions := await to_thread(names.find_name_collisions, tree.path, staying):
            raise next(iter(collisions.values()))
        directories = [tree.path / name for name in ("", *(tree.directories - tree.links.keys()))]
        abandoned = await to_thread(temporary_files.find_abandoned, directories)
        await run_in_thread(self._clean_up_and_save_intent)
        try:
            await run_in_thread(temporary_files.remove_abandoned_downloads, abandoned)
            await self._change_both_sides()
            self._update_recorded_names()
            created = plan.remote_dirs - self._listed_dirs
            await self._validator.verify_and_record_run(self._record, created, set(plan.there.moved.values()))
            self._record.is_merging = False
        except Diverged:
            self._record.reset(has_diverged=True)
            raise
        finally:
            await run_in_thread(self._clean_up_and_save_record)

    async def _change_both_sides(self) -> None:
        await self._make_roots()
        await self._add_to_both_sides()
        can_add_here = await self._here.make_way()
        can_add_there = await self._there.make_way()
        if can_add_here or can_add_there:
            self._plan.plan_conflict_renames()  # with directories that could not be removed
            await self._add_to_both_sides()
        await self._here.delete_rest()
        await self._there.delete_rest()

    async def _make_roots(self) -> None:
        if "" not in self._tree.volumes:
            metadata: dict[str, str] = {}
            with suppress(NotFound):
                metadata = (await self._context.client.stat(self._context.top)).metadata
            await run_in_thread(self._applier.make_root, metadata)
        await self._there.make_root()

    async def _add_to_both_sides(self) -> None:
        if self._plan.rename_local or self._plan.rename_remote:
            await run_in_thread(self._applier.rename_conflicting_files)
            await self._there.rename_conflicting_files()
            await self.find_moves()
        await self._here.add()
        await self._there.add()

    def _clean_up_and_save_intent(self) -> None:
        """Clean up after earlier runs, and save the state that the next run needs if this one is killed."""
        plan = self._plan
        tree = self._tree
        record = self._record
        self.trash.delete_expired_files()
        self._applier.remove_staging_directories()
        for name in plan.remove_remote | (tree.directories - record.folders):
            tree.unflushed_dirs.add((tree.path / name).parent)
        record.pending |= (plan.uploads | plan.remove_remote) & record.files.keys()
        if plan.uploads or plan.downloads or plan.remove_local or plan.remove_remote:
            self._context.save_intent()

    def _clean_up_and_save_record(self) -> None:
        self._update_recorded_names()
        self._applier.remove_staging_directories()
        self._context.save_record()

    def _update_recorded_names(self) -> None:
        plan = self._plan
        tree = self._tree
        record = self._record
        for name in [*filter(tree.is_readable, record.files.keys() - tree.sizes.keys() - plan.remote_files.keys())]:
            del record.files[name]
        record.pending &= record.files.keys()
        record.folders -= {*filter(tree.is_readable, record.folders - tree.directories - plan.remote_dirs)}
        record.folders |= tree.directories & plan.remote_dirs & self._listed_dirs
