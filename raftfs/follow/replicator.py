"""The replicator between two clusters. It compares the trees if necessary, then applies each change of the source."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from typing import Final

from raftfs import limits
from raftfs.backup.pin import pinned_revision
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.errors import (
    Diverged,
    Forbidden,
    Pruned,
    SnapshotNotFound,
    StorageFull,
    Unavailable,
    UpgradeUnfinished,
    UploadNotFound,
)
from raftfs.follow import advice, feed, free_space, replay, snapshots
from raftfs.follow.batch import split_into_batches
from raftfs.follow.cluster_settings import ClusterConfigReplicator
from raftfs.follow.contents import SourceReader
from raftfs.follow.enrollment import StandbyReplicationSetup
from raftfs.follow.failback_merge import FailbackMerge
from raftfs.follow.failures import SkippedFileRetrySchedule
from raftfs.follow.lag import periodic_lag_reports, report_lag
from raftfs.follow.protection import ProtectionReplicator, read_protection
from raftfs.follow.source_check import is_marker_source
from raftfs.follow.step import undo_unpublished_changes
from raftfs.follow.target import Standby, read_status
from raftfs.models import SnapshotEntry
from raftfs.revisions import StoreRevision

log = logging.getLogger(__name__)

_IDLE_SAVE_INTERVAL_S: Final = 60.0  # advance the marker even if only other paths change, or it gets too old


class Replicator:
    """Replicates the paths ``roots`` and the ``extras`` (tokens, quotas, settings) to a standby, under the caller's
    lease. With ``accepts_loss``, it first compares the trees, even if the source has lost replicated changes."""

    def __init__(
        self,
        reader: SourceReader,
        target: Standby,
        roots: Sequence[str],
        extras: Collection[str] | None,
        *,
        accepts_loss: bool,
    ) -> None:
        self._reader, self._target, self._roots, self._requested_extras = reader, target, [*roots], extras
        self.accepts_loss = self._must_compare = accepts_loss
        self._snapshots, self._extras = (
            snapshots.SnapshotReplicator(reader, target),
            ClusterConfigReplicator(reader.source, target),
        )
        self._protection = ProtectionReplicator(reader, target)
        self.enrollment = StandbyReplicationSetup(reader.source, target, roots)
        self._retries = SkippedFileRetrySchedule(reader.source)
        self._is_full = False  # the last attempt failed for lack of space
        # The source revision at which ``_free_standby_space`` last ran.
        self._freed_at_revision: StoreRevision | None = None

    async def run(self, until: StoreRevision | None = None) -> None:
        """Replicate until promotion or source revision ``until``. Raises Conflict if the standby is unsuitable."""
        if await self._try_prepare_standby():
            try:
                await self._catch_up_and_stream_changes(until)
            except StorageFull as error:
                self._is_full = True
                raise advice.target_full_error(self.enrollment.request, error) from None
            except Diverged:
                await self.enrollment.verify()
                raise Unavailable(
                    "the source was rolled back, but the target had not replicated any of the lost changes"
                ) from None

    async def merge_if_failing_back(self) -> None:
        """Run only the merge phase of a failback, which creates new revisions on the source."""
        if await self._try_prepare_standby() and self._target.marker.is_returning:
            await self._run_failback()

    async def apply_deletions_first(self) -> None:
        """Apply the source's deletions now, ahead of the writes that preceded them."""
        reader, target = self._reader, self._target
        await self.merge_if_failing_back()
        if target.status.is_hidden and not target.marker.is_promoted:
            await undo_unpublished_changes(target, target.marker)
        if not target.marker.is_promoted:
            async with pinned_revision(reader.source) as goal:
                await free_space.apply_deletions_first(RemoteTree(reader.source, goal), target)

    async def may_lack_snapshots_or_config(self) -> bool:
        """Return True unless the standby is known to have the source's snapshots, extras, rules and locks."""
        for site in (self._reader.source, self._target.client):
            with suppress(UpgradeUnfinished):  # an old frontend
                if any(await read_protection(site, self._roots)):
                    return True
        copied, listed = self._target.status.copied, await snapshots.list_user_snapshots(self._reader.source)
        if copied.extras or self._requested_extras or copied.snapshots != {one.name: one.revision for one in listed}:
            return True
        return not copied.snapshots.keys() <= {one.name for one in await self._target.client.snapshot_list()}

    async def _try_prepare_standby(self) -> bool:
        await self._target.reload()
        if self._target.status.marker is not None and self._target.marker.is_promoted:
            return False
        await self.enrollment.create_or_verify_marker(accepts_loss=self.accepts_loss)
        return True

    async def _catch_up_and_stream_changes(self, until: StoreRevision | None) -> None:
        reader, target = self._reader, self._target
        if target.marker.is_returning:
            await self._run_failback()
        copied = target.status.copied
        if self._requested_extras is not None and (extras := sorted(self._requested_extras)) != copied.extras:
            await target.commit(target.marker, copied=copied.model_copy(update={"extras": extras}))
        name = target.status.cluster_id
        for report in target.status.lags:  # a report about an earlier source would keep an alert firing forever
            if report.target == name and report.source != target.marker.source:
                await report_lag(target.client, report.source, name, None)
        async with periodic_lag_reports(
            reader.source, target.client, name, lambda: target.marker, lambda: target.status.failures
        ):
            await self._extras.replicate()
            await self._protection.remove_outdated_defaults()
            if self._is_full and not self.accepts_loss:
                await self._free_standby_space()
                await self._skip_intermediate_revisions("the target was full")
            while True:
                if self._must_compare or target.status.is_hidden or target.marker.revision is None:
                    await self._catch_up_by_tree_diff()
                self._is_full = False
                try:
                    return await self._stream_source_changes(until)
                except Pruned as error:
                    await self._skip_intermediate_revisions(f"the source no longer retains one of them: {error}")
                except UploadNotFound:  # the upload has expired, or another replicator has consumed it
                    raise
                except replay.TREE_MISMATCH_ERRORS as error:
                    log.warning("comparing the trees, because a change cannot be applied to the target: %s", error)
                    self._must_compare = True

    async def _free_standby_space(self) -> None:
        """Free space on a full standby: delete the uploads and partly replicated files that the source has deleted."""
        reader, target = self._reader, self._target
        if await reader.source.revision() == self._freed_at_revision:
            return
        async with pinned_revision(reader.source) as now:
            await free_space.drop_obsolete_uploads(RemoteTree(reader.source, now), target)
            if target.status.is_hidden or target.marker.revision is None:
                await free_space.apply_deletions_first(
                    RemoteTree(reader.source, await self._next_snapshot_revision() or now), target
                )
        self._freed_at_revision = now

    async def _next_snapshot_revision(self) -> StoreRevision | None:
        """Return the revision of the oldest source snapshot that the standby has not reached."""
        return self._first_pending_snapshot_revision(await snapshots.list_user_snapshots(self._reader.source))

    def _first_pending_snapshot_revision(self, listed: Sequence[SnapshotEntry]) -> StoreRevision | None:
        marker = self._target.marker
        first = (marker.goal or 0) if marker.revision is None else marker.revision + 1
        return min((one.revision for one in listed if one.revision >= first), default=None)

    async def _run_failback(self) -> None:
        """Merge the standby's own changes into the source, then reset the standby to their last common tree."""
        reader, target, name = self._reader, self._target, self._target.status.cluster_id
        source = await read_status(reader.source)
        if source.marker is None:
            raise advice.source_mismatch_error(self.enrollment.request, target.marker, source)
        snapshot = await snapshots.snapshot_for_role_change(target.client, "returned", target.status.newest)
        preserved = f"; its snapshot {snapshot} preserves its current state" if snapshot else ""
        log.info("merging the changes that only %s has%s", name, preserved)
        async with AsyncExitStack() as stack:
            common = None
            with suppress(Pruned):
                # Otherwise the standby was restored or rebuilt, and every file it lacks would count as deleted.
                if is_marker_source(source.marker, target.status) and await feed.has_marker_revision(
                    target.client, source.marker
                ):
                    common = await stack.enter_async_context(pinned_revision(reader.source, source.shown))
            if common is None:
                log.warning(
                    "the clusters have no common revision: all files of both are kept, including those that one "
                    "of them deleted"
                )
            back = reader._replace(source=target.client)
            await FailbackMerge(back, target.status.newest, reader.source, common, name).run(self._roots)
            there = {one.name: one.revision for one in await reader.source.snapshot_list()}
            copies = {one: there.get(one, 0) for one in source.copied.snapshots}  # the standby has these snapshots too
            copied = source.copied.model_copy(update={"snapshots": copies})
            await target.commit(target.copy_marker_with(is_returning=False, goal=common), is_hidden=True, copied=copied)
            await replay.update_standby_by_full_diff(reader, target, common)
        with suppress(SnapshotNotFound, Forbidden):
            await reader.source.snapshot_delete(f"promoted-at-r{source.shown}")

    async def _catch_up_by_tree_diff(self) -> None:
        """Update the standby by comparing whole trees: to the revision that an interrupted update was aiming for, or
        else to each source snapshot that the standby has not reached and then to the source's latest revision."""
        reader, target = self._reader, self._target
        marker = target.marker
        if not self.accepts_loss and marker.revision is not None:
            await feed.require_revision_in_history(reader.source, marker.revision, marker.time_ms, marker.timeline)
        # The interrupted update may need a since-deleted file that does not fit, or a revision lost in a rollback.
        may_resume = not self._must_compare and not self._is_full
        if may_resume and marker.goal is not None and marker.goal <= await reader.source.revision():
            with suppress(Pruned):
                await replay.update_standby_by_full_diff(reader, target, marker.goal)
                return
        while True:
            listed = await snapshots.list_user_snapshots(reader.source)
            goal = self._first_pending_snapshot_revision(listed)
            await self._protection.remove_outdated_defaults()
            await replay.update_standby_by_full_diff(reader, target, goal, accepts_loss=self.accepts_loss)
            self.accepts_loss = self._must_compare = False
            self._retries.restart_backoff_timer()
            await self._snapshots.replicate(listed, target.marker.revision or StoreRevision(0))
            if goal is None:
                log.info("the target has caught up to revision %d of the source", target.marker.revision)
                return

    async def _skip_intermediate_revisions(self, reason: str) -> None:
        """Update the standby to the source's next snapshot or latest revision, without intermediate versions."""
        reader, target = self._reader, self._target
        if target.status.is_hidden or (reached := target.marker.revision) is None:
            return
        try:
            async with pinned_revision(reader.source, await self._next_snapshot_revision()) as goal:
                if goal > reached:
                    await replay.fast_forward_standby(reader, target, goal)
                    log.info("skipped intermediate versions up to revision %d, because %s", goal, reason)
        except Pruned as error:
            log.info(
                "comparing the trees, because the source no longer retains changes that the target needs: %s", error
            )
            self._must_compare = True

    async def _stream_source_changes(self, until: StoreRevision | None) -> None:
        reader, target = self._reader, self._target
        reached, saved_s, checked_s = target.marker.revision or StoreRevision(0), time.monotonic(), -math.inf
        ahead = feed.events_after(reader.source, reached, target.marker.time_ms, target.marker.timeline)
        async with aclosing(feed.read_ahead(ahead)) as stream, self._protection.replicating_locks():
            async for events in stream:
                if is_due := time.monotonic() > checked_s + limits.LAG_REPORT_S / 2:
                    await target.reload_and_verify_marker()
                    if target.marker.is_promoted:
                        return
                    retained, checked_s = (await target.client.cluster_settings()).history_versions, time.monotonic()
                    kept = await self._protection.find_kept_directories()
                # Listed after the events were read, so that snapshots taken between two of them are included.
                listed = await snapshots.list_user_snapshots(reader.source)
                await self._protection.remove_outdated_defaults()
                await self._snapshots.replicate(listed, reached)
                stops = {one.revision for one in listed}
                prepared = await replay.prepare_events(reader, target, events)
                for batch in split_into_batches(prepared, self._roots, retained, stops, kept):
                    assert batch.last_event is not None
                    reached = batch.last_event.revision
                    is_save_due = time.monotonic() > saved_s + _IDLE_SAVE_INTERVAL_S
                    if batch.items or is_save_due or (until or reached + 1) <= reached:
                        await replay.apply_batch(reader, target, batch)
                        saved_s = time.monotonic()
                    if reached in stops:
                        await self._snapshots.replicate(listed, reached)
                is_done = until is not None and reached >= until
                if (until is None or is_done) and self._retries.is_due(target.status.failures or ()):
                    with self._retries.timed_retry_attempt():
                        await replay.retry_skipped_files(reader, target)
                if is_due or is_done:
                    await self._extras.replicate()
                    await self._protection.replicate_configuration(None if is_done else reached)
                if is_done:
                    await self._protection.replicate_locks()
                    return
