"""The replicator between two clusters. It compares the trees if necessary, then applies each change of the source."""

import logging
import math
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from typing import Final

from raftfs import limits
from raftfs.client.api.leases import HeldLease
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication import advice, feed, free_space, snapshots
from raftfs.copying.replication.batch import outermost_paths, replicated_changes, split_into_batches
from raftfs.copying.replication.configuration import WAITS_FOR_FILES, ConfigurationReplicator, list_buckets_without_acls
from raftfs.copying.replication.extras import ExtrasRequest
from raftfs.copying.replication.failback.procedure import Failback
from raftfs.copying.replication.failback.record import read_choice, with_record
from raftfs.copying.replication.failback.report import FailbackReport
from raftfs.copying.replication.failback.selection import Selection
from raftfs.copying.replication.files import replay
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.files.gap_replay import GapReplay
from raftfs.copying.replication.files.step import undo_unpublished_changes
from raftfs.copying.replication.history.versions import VersionReplicator
from raftfs.copying.replication.left_out import to_left_out
from raftfs.copying.replication.lock_matching import ObjectLockMatcher
from raftfs.copying.replication.loop import Replicator
from raftfs.copying.replication.retry_loop import run_with_lease
from raftfs.copying.replication.standby_enrollment import StandbyEnrollment
from raftfs.copying.replication.target import Standby, read_status
from raftfs.errors import (
    Conflict,
    Diverged,
    InvalidRequest,
    Pruned,
    StorageFull,
    TooLarge,
    UpgradeUnfinished,
    UploadNotFound,
)
from raftfs.models import SnapshotEntry, WatchEvent

log = logging.getLogger(__name__)

_IDLE_SAVE_INTERVAL_S: Final = 60.0  # advance the marker even if only other paths change, or it gets too old


class StandbyReplicator(Replicator[StandbyEnrollment]):
    """Replicates the paths ``roots`` and the ``extras`` to a standby."""

    def __init__(
        self,
        reader: SourceReader,
        target: Standby,
        roots: Sequence[str],
        extras: ExtrasRequest,
        *,
        accepts_loss: bool,
    ) -> None:
        super().__init__(reader, StandbyEnrollment(reader.source, target, roots, extras), accepts_loss=accepts_loss)
        self._target = target
        self._roots = list(roots)
        self._requested_extras = extras
        self._must_compare = accepts_loss  # the trees may differ in ways that the source's events do not explain
        self._snapshots = snapshots.SnapshotReplicator(reader, target)
        self._configuration = ConfigurationReplicator(reader.source, target)
        self._versions = VersionReplicator(reader, target)
        self._lock_matcher = ObjectLockMatcher(reader, target)
        self._logged: set[tuple[str, str]] = set()  # the kinds and reasons of omissions
        self._is_full = False  # the last attempt failed for lack of space
        # The source revision at which ``_free_standby_space`` last ran.
        self._freed_at_revision: StoreRevision | None = None

    def _progress(self) -> object:
        marker = self._target.status.marker
        return marker and marker.revision, self._target.status.newest

    async def _choose_final_revision(self) -> StoreRevision:
        """The merge of a failback creates revisions on the source, which must be replicated back."""
        if self.enrollment.marker is not None and self.enrollment.marker.is_returning:
            await run_with_lease(
                *self.enrollment.lease, lambda _: self._merge_if_failing_back(), seize=self._takes_over
            )
        return await super()._choose_final_revision()

    async def _replicate(self, lease: HeldLease, until: StoreRevision | None) -> None:
        try:
            await self._catch_up_and_stream_changes(until)
        except StorageFull as error:
            self._is_full = True
            raise advice.target_full_error(self.enrollment.request, error) from None

    async def _merge_if_failing_back(self) -> None:
        await self._enroll()
        if self._target.marker.is_returning:
            await self._run_failback()

    async def apply_deletions_first(self) -> None:
        """Apply the source's deletions now, ahead of the writes that preceded them."""
        reader = self._reader
        target = self._target
        await self._merge_if_failing_back()
        if target.status.is_hidden and not target.marker.is_promoted:
            await undo_unpublished_changes(target, target.marker)
        if not target.marker.is_promoted:
            async with pinned_revision(reader.source) as goal:
                await free_space.apply_deletions_first(RemoteTree(reader.source, goal), target)

    async def _catch_up_and_stream_changes(self, until: StoreRevision | None) -> None:
        target = self._target
        if target.marker.is_returning:
            await self._run_failback()
        copied = target.status.copied
        extras = self._requested_extras.resolve(copied.extras)
        if extras != copied.extras:
            await target.commit(target.marker, copied=copied.model_copy(update={"extras": extras}))
        async with self._reporter.reporting():
            await self._configuration.replicate(target.marker.revision)
            await self._report_omissions()
            await self._configuration.remove_outdated_defaults()
            if self._is_full and not self._accepts_loss:
                await self._free_standby_space()
                if not target.status.is_hidden:
                    await self._advance_with(self._skip_intermediate_versions)
            while True:
                if self._must_compare or target.status.is_hidden or target.marker.revision is None:
                    await self._catch_up_by_tree_diff()
                elif self._versions.needs_start:
                    await self._complete_files_of_earlier_release()
                self._is_full = False
                try:
                    if await self._stream_source_changes(until):
                        return
                except Pruned:
                    await self._advance_with(self._skip_pruned_versions)
                except UploadNotFound:  # the upload has expired, or another replicator has consumed it
                    raise
                except replay.TREE_MISMATCH_ERRORS as error:
                    self._request_comparison(error)

    async def _complete_files_of_earlier_release(self) -> None:
        """Give the files the IDs and ETags that a replicator of an earlier release could not copy."""
        log.info("comparing the trees, because versions were not replicated so far")
        try:
            await replay.update_standby_by_full_diff(self._reader, self._target, self._target.marker.revision)
        except Pruned:
            await self._advance_with(self._skip_pruned_versions)
            self._must_compare = True
            await self._catch_up_by_tree_diff()
        else:
            await self._versions.start()

    async def _free_standby_space(self) -> None:
        """Free space on a full standby: delete the uploads and partly replicated files that the source has deleted."""
        reader = self._reader
        target = self._target
        if await reader.source.revision() == self._freed_at_revision:
            return
        async with pinned_revision(reader.source) as now:
            await free_space.drop_obsolete_uploads(RemoteTree(reader.source, now), target)
            if target.status.is_hidden or target.marker.revision is None:
                goal = await self._next_snapshot_revision() or now
                await free_space.apply_deletions_first(RemoteTree(reader.source, goal), target)
        self._freed_at_revision = now

    async def _next_snapshot_revision(self) -> StoreRevision | None:
        """Return the revision of the oldest source snapshot that the standby has not reached."""
        return self._first_pending_snapshot_revision(await self._snapshots.list_selected())

    def _first_pending_snapshot_revision(self, listed: Sequence[SnapshotEntry]) -> StoreRevision | None:
        marker = self._target.marker
        first = marker.goal or 0  # an unfinished initial copy cannot go back behind its goal
        if marker.revision is not None:
            first = marker.revision + 1
        return min((one.revision for one in listed if one.revision >= first), default=None)

    async def _run_failback(self) -> None:
        """Merge or preserve the standby's own changes, then reset it to the last tree that both clusters had."""
        reader = self._reader
        target = self._target
        name = target.status.cluster_id
        source = await read_status(reader.source)
        if source.marker is None:
            raise advice.source_mismatch_error(self.enrollment.request, target.marker, source)
        snapshot = await snapshots.snapshot_for_role_change(target.client, "returned", target.status.newest)
        preserved = f"; its snapshot {snapshot} preserves its current state until you delete it" if snapshot else ""
        log.info("merging the changes that only %s has%s", name, preserved)
        failback = Failback(Standby(reader.source, source), target)
        async with AsyncExitStack() as stack:
            common = None  # the source's revision of the last tree that both clusters had
            has_history = await failback.has_history()
            if has_history:
                with suppress(Pruned):
                    common = await stack.enter_async_context(pinned_revision(reader.source, source.shown))
            selection = Selection(failback.trees(target.status.newest, common), read_choice(target.status))
            report = FailbackReport(name)
            await failback.merge_revocations(selection, report)
            if common is None:
                log.warning(
                    "the clusters have no common revision: all files of both are kept, including those that one "
                    "of them deleted. Repeat any deletion of files or versions on the promoted cluster"
                )
            own_files = SourceReader(target.client, reader.limiter, reader.jobs)
            remainder = await failback.merge_files(own_files, selection, report)
            # The standby has the originals of the snapshots that were replicated before the failover.
            at_source = {one.name: one.revision for one in await reader.source.snapshots.list()}
            copies = {one: at_source.get(one, 0) for one in source.copied.snapshots}
            copied = source.copied.model_copy(update={"snapshots": copies})
            marker = target.copy_marker_with(is_returning=False, goal=common)
            progress = target.with_own_versions(marker)
            progress.unmerged = to_left_out(report.unmerged)
            progress.copies = {} if source.progress is None else source.progress.copies
            if has_history and source.progress is not None and source.marker.version_cursor is not None:
                progress.shared_until = source.marker.revision or 0
                lacking = [*(source.failures or ()), *source.progress.missing_versions]
                progress.unshared = outermost_paths([*source.progress.uncompared, *(one.path for one in lacking)])
            await target.commit(marker, is_hidden=True, copied=copied, progress=with_record(progress, remainder))
            await replay.update_standby_by_full_diff(reader, target, common)
            await self._versions.start()
        await failback.release_common_tree(remainder)

    async def _catch_up_by_tree_diff(self) -> None:
        """Update the standby by comparing whole trees: to the revision that an interrupted update was aiming for, or
        else to each source snapshot that the standby has not reached and then to the source's latest revision."""
        reader = self._reader
        target = self._target
        marker = target.marker
        if not self._accepts_loss and marker.revision is not None:
            await feed.require_revision_in_history(reader.source, marker)
        # The interrupted update may need a since-deleted file that does not fit, or a revision lost in a rollback.
        may_resume = not self._must_compare and not self._is_full
        if may_resume and marker.goal is not None and marker.goal <= await reader.source.revision():
            with suppress(Pruned):
                await replay.update_standby_by_full_diff(reader, target, marker.goal)
                await self._versions.start()
                return
            await self._advance_with(self._skip_pruned_versions)
            if target.marker.goal is None and not self._must_compare:
                return
        if self._accepts_loss and marker.version_cursor is not None:  # it may point into the lost changes
            await target.commit(target.copy_marker_with(version_cursor=None))
        while True:
            listed = await self._snapshots.list_selected()
            goal = self._first_pending_snapshot_revision(listed)
            await self._configuration.remove_outdated_defaults()
            await self._compare_trees(goal)
            self._accepts_loss = False
            self._must_compare = False
            self._retries.restart_backoff_timer()
            await self._snapshots.replicate(listed, target.marker.revision or StoreRevision(0))
            if goal is None:
                await self._versions.start()
                log.info("the target has caught up to revision %d of the source", target.marker.revision)
                return

    async def _compare_trees(self, goal: StoreRevision | None) -> None:
        """Advance to the snapshot at ``goal``, or to the latest revision. Readers see a snapshot's tree until the next
        one is complete, so it gets no flags that the source has suspended since. The last comparison adds them."""
        target = self._target
        if goal is not None and target.copies_public_flags:
            target.private_buckets = await list_buckets_without_acls(self._reader.source)
        try:
            await replay.update_standby_by_full_diff(
                self._reader, target, goal, accepts_loss=self._accepts_loss, before_writing=self._replicate_revocations
            )
        finally:
            target.private_buckets = set()

    async def _replicate_revocations(self) -> None:
        await self._configuration.replicate_revocations(self._target.marker.revision)

    async def _skip_intermediate_versions(self, goal: StoreRevision) -> None:
        await replay.fast_forward_standby(self._reader, self._target, goal)
        log.info("skipped intermediate versions up to revision %d, because the target was full", goal)

    async def _skip_pruned_versions(self, goal: StoreRevision) -> None:
        target = self._target
        settings = await target.client.admin.cluster.settings()
        kept = await self._find_kept_directories()
        await self._configuration.remove_outdated_defaults()
        try:
            await GapReplay(self._reader, target, goal, settings.history_versions, kept).run()
        except UploadNotFound:
            raise
        except replay.TREE_MISMATCH_ERRORS as error:
            self._request_comparison(error)
        else:
            log.info("skipped the versions up to revision %d that the source has pruned", target.marker.revision)

    def _request_comparison(self, error: Exception) -> None:
        log.warning("comparing the trees, because a change cannot be applied to the target: %s", error)
        self._must_compare = True

    async def _advance_with(self, method: Callable[[StoreRevision], Awaitable[None]]) -> None:
        """Call ``method`` with the source's next snapshot or latest revision, which stays complete meanwhile."""
        reached = self._target.marker.revision
        if reached is None:
            return
        try:
            async with pinned_revision(self._reader.source, await self._next_snapshot_revision()) as goal:
                if goal > reached:
                    await self._replicate_revocations()
                    await method(goal)
        except Pruned as error:
            log.info(
                "comparing the trees, because the source no longer retains changes that the target needs: %s", error
            )
            self._must_compare = True

    async def _stream_source_changes(self, until: StoreRevision | None) -> bool:
        """Return True once the standby is promoted or has caught up, and False if the trees must be compared first."""
        reader = self._reader
        target = self._target
        reached = target.marker.revision or StoreRevision(0)  # the marker lags behind while only other paths change
        saved_s = time.monotonic()  # when the marker was last saved
        checked_s = -math.inf  # when the standby's marker and settings were last read; at once in the first round
        stream = feed.read_ahead(feed.events_after(reader.source, target.marker), lambda: self._versions.has_backlog)
        async with aclosing(stream), self._lock_matcher.replicating_locks():
            async for events in stream:
                is_check_due = time.monotonic() > checked_s + limits.LAG_REPORT_S / 2
                if is_check_due:
                    await target.reload_and_verify_marker()
                    if target.marker.is_promoted:
                        return True
                    if self._versions.needs_start:
                        return False
                    settings = await target.client.admin.cluster.settings()
                    checked_s = time.monotonic()
                    kept = await self._find_kept_directories()
                # Listed after the events were read, so that snapshots taken between two of them are included.
                listed = await self._snapshots.list_selected()
                await self._configuration.remove_outdated_defaults()
                if events:
                    await self._configuration.replicate_revocations(reached)
                await self._snapshots.replicate(listed, reached)
                stops = {one.revision for one in listed}  # a batch must end at each snapshot
                prepared = await replay.prepare_events(reader, target, events)
                for batch in split_into_batches(prepared, self._roots, settings.history_versions, stops, kept):
                    assert batch.last_event is not None
                    reached = batch.last_event.revision
                    is_save_due = time.monotonic() > saved_s + _IDLE_SAVE_INTERVAL_S
                    is_last = until is not None and 0 < until <= reached
                    if batch.items or is_save_due or is_last:
                        await replay.apply_batch(reader, target, batch)
                        saved_s = time.monotonic()
                    if reached in stops:
                        await self._snapshots.replicate(listed, reached)
                is_done = until is not None and reached >= until
                may_retry = until is None or is_done  # a limited run retries skipped files only at its end
                if may_retry and self._retries.is_due(target.status.failures or ()):
                    with self._retries.timed_retry_attempt():
                        await replay.retry_skipped_files(reader, target)
                if is_done:
                    await self._finish_catching_up(listed, reached)
                    return True
                if is_check_due or self._versions.has_backlog or _changes_any(events, self._configuration.locked):
                    await self._configuration.replicate(reached)  # it decides where versions are compared
                    await self._report_omissions()
                    await self._advance_versions(reached)
        raise AssertionError("a watch has no end")

    async def _advance_versions(self, reached: StoreRevision) -> None:
        """A comparison that fails must not stop the replication of files. The standby reports it as not yet done."""
        try:
            await self._versions.advance(reached, self._configuration.versioned)
        except Diverged:
            raise
        except Pruned:  # the next attempt reads a later revision
            pass
        except (Conflict, InvalidRequest, TooLarge, UpgradeUnfinished) as error:
            if ("version", error.code) not in self._logged:
                self._logged.add(("version", error.code))
                log.warning("the comparison of versions is interrupted and will be retried: %s", error)

    async def _finish_catching_up(self, listed: list[SnapshotEntry], reached: StoreRevision) -> None:
        await self._configuration.replicate(reached, is_final=True)
        self._snapshots.retry_failures()
        newest = self._target.status.newest
        await self._snapshots.replicate(listed, reached)
        if self._target.status.newest != newest:  # a tree without a bucket has ended its shares
            await self._configuration.replicate(reached, is_final=True)
        await self._report_omissions()
        await self._versions.catch_up(reached, self._configuration.versioned)
        await self._lock_matcher.replicate_locks()
        await self._report_omissions()

    async def _find_kept_directories(self) -> list[str]:
        """Return the source's directories with history policies."""
        policies = await self._reader.source.admin.history_policies.list()
        return [one.path for one in policies]

    async def _report_omissions(self) -> None:
        """Store on the standby what it lacks apart from files and versions, and log each cause once."""
        omissions = Omissions()
        for part in (self._configuration, self._snapshots, self._lock_matcher):
            omissions.extend(part.omissions)
        for one in omissions:
            if (one.what, one.reason) not in self._logged and one.reason != WAITS_FOR_FILES:
                self._logged.add((one.what, one.reason))
                log.warning("not replicated: %s", one)
        target = self._target
        lost_etags = target.progress.lost_etags + target.lost_etags
        await target.save_progress(configuration=to_left_out(omissions), lost_etags=lost_etags)
        target.lost_etags = 0


def _changes_any(events: Sequence[WatchEvent], directories: Sequence[str]) -> bool:
    return bool(directories) and any(replicated_changes(event, directories) for event in events)
