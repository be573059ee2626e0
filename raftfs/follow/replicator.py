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
from raftfs.errors import Diverged, Forbidden, Pruned, SnapshotNotFound, StorageFull, Unavailable, UploadNotFound
from raftfs.follow import advice, feed, free_space, replay, snapshots
from raftfs.follow.batch import make_batches
from raftfs.follow.cluster_settings import Extras
from raftfs.follow.contents import Link
from raftfs.follow.enrollment import Enrollment
from raftfs.follow.failback_merge import Merge
from raftfs.follow.failures import RetrySchedule
from raftfs.follow.lag import report_lag, reporting
from raftfs.follow.source_check import names
from raftfs.follow.step import undo_hidden
from raftfs.follow.target import Target, read_status
from raftfs.follow.tree_comparison import Side
from raftfs.models import SnapshotEntry

log = logging.getLogger(__name__)

_IDLE_S: Final = 60.0  # advance the marker even if only other paths change, or it gets too old


class Replicator:
    """Replicates the paths ``roots`` while the caller holds the lease. ``extras`` are as for ``follow``. With
    ``accepts_loss``, it starts by comparing the trees, even if the source has lost changes that the standby has."""

    def __init__(
        self, link: Link, target: Target, tops: Sequence[str], extras: Collection[str] | None, *, accepts_loss: bool
    ) -> None:
        self._link, self._target, self._tops, self._wanted_extras = link, target, [*tops], extras
        self.accepts_loss = self._must_compare = accepts_loss
        self._snapshots, self._extras = snapshots.Snapshots(link, target), Extras(link.source, target)
        self.enrollment = Enrollment(link.source, target, tops)
        self._retries = RetrySchedule(link.source)
        self._is_full = False  # the last attempt failed for lack of space
        self._freed_at: int | None = None  # the source revision at which ``_free_space`` last ran

    async def run(self, until: int | None = None) -> None:
        """Replicate until promotion or the source revision ``until``. Raises Conflict if the standby is unsuitable."""
        if await self._may_run():
            try:
                await self._follow(until)
            except StorageFull as error:
                self._is_full = True
                raise advice.target_full(self.enrollment.request, error) from None
            except Diverged:
                await self.enrollment.verify()
                raise Unavailable(
                    "the source was rolled back, but the target had not replicated any of the lost changes"
                ) from None

    async def merge(self) -> None:
        """Run only the merge phase of a failback, which creates new revisions on the source."""
        if await self._may_run() and self._target.marker.is_returning:
            await self._return()

    async def delete_before(self) -> None:
        """Apply the source's deletions now, ahead of the writes that preceded them."""
        link, target = self._link, self._target
        await self.merge()
        if target.status.is_hidden and not target.marker.is_promoted:
            await undo_hidden(target, target.marker)
        if not target.marker.is_promoted:
            async with pinned_revision(link.source) as goal:
                await free_space.delete_ahead(Side(link.source, goal), target)

    async def has_other_work(self) -> bool:
        """Return True unless the standby is known to have the source's snapshots, tokens, quotas and settings."""
        copied, wanted = self._target.status.copied, await snapshots.list_travelling(self._link.source)
        if copied.extras or self._wanted_extras or copied.snapshots != {one.name: one.revision for one in wanted}:
            return True
        return not copied.snapshots.keys() <= {one.name for one in await self._target.client.snapshot_list()}

    async def _may_run(self) -> bool:
        await self._target.reload()
        if self._target.status.marker is not None and self._target.marker.is_promoted:
            return False
        await self.enrollment.check(accepts_loss=self.accepts_loss)
        return True

    async def _follow(self, until: int | None) -> None:
        link, target = self._link, self._target
        if target.marker.is_returning:
            await self._return()
        copied = target.status.copied
        if self._wanted_extras is not None and (extras := sorted(self._wanted_extras)) != copied.extras:
            await target.commit(target.marker, copied=copied.model_copy(update={"extras": extras}))
        name = target.status.cluster_id
        for report in target.status.lags:  # a report about an earlier source would keep an alert firing forever
            if report.target == name and report.source != target.marker.source:
                await report_lag(target.client, report.source, name, None)
        async with reporting(link.source, target.client, name, lambda: target.marker, lambda: target.status.failures):
            await self._extras.follow()
            if self._is_full and not self.accepts_loss:
                await self._free_space()
                await self._skip("the target was full")
            while True:
                if self._must_compare or target.status.is_hidden or target.marker.revision is None:
                    await self._compare()
                self._is_full = False
                try:
                    return await self._watch(until)
                except Pruned as error:
                    await self._skip(f"the source no longer retains one of them: {error}")
                except UploadNotFound:  # the upload has expired, or another replicator has consumed it
                    raise
                except replay.REFUSED as error:
                    log.warning("comparing the trees, because a change cannot be applied to the target: %s", error)
                    self._must_compare = True

    async def _free_space(self) -> None:
        """Discard the parts of an unfinished step that the source has deleted in the meantime."""
        link, target = self._link, self._target
        if await link.source.revision() == self._freed_at:
            return
        async with pinned_revision(link.source) as now:
            await free_space.drop_obsolete_uploads(Side(link.source, now), target)
            if target.status.is_hidden or target.marker.revision is None:
                await free_space.delete_ahead(Side(link.source, await self._next_snapshot() or now), target)
        self._freed_at = now

    async def _next_snapshot(self) -> int | None:
        """Return the revision of the oldest source snapshot that the standby has not reached."""
        return self._first_ahead(await snapshots.list_travelling(self._link.source))

    def _first_ahead(self, wanted: Sequence[SnapshotEntry]) -> int | None:
        marker = self._target.marker
        first = (marker.goal or 0) if marker.revision is None else marker.revision + 1
        return min((one.revision for one in wanted if one.revision >= first), default=None)

    async def _return(self) -> None:
        """Merge the standby's own changes into the source, then reset the standby to their last common tree."""
        link, target, name = self._link, self._target, self._target.status.cluster_id
        source = await read_status(link.source)
        if source.marker is None:
            raise advice.other_source(self.enrollment.request, target.marker, source)
        kept = await snapshots.keep(target.client, "returned", target.status.newest)
        log.info(
            "merging the changes that only %s has%s",
            name,
            f"; its snapshot {kept} preserves its current state" if kept else "",
        )
        async with AsyncExitStack() as stack:
            common = None
            with suppress(Pruned):
                # Otherwise the standby was restored or rebuilt, and every file it lacks would count as deleted.
                if names(source.marker, target.status) and await feed.has_reached_marker(target.client, source.marker):
                    common = await stack.enter_async_context(pinned_revision(link.source, source.shown))
            if common is None:
                log.warning(
                    "the clusters have no common revision: all files of both are kept, including those that one "
                    "of them deleted"
                )
            back = link._replace(source=target.client)
            await Merge(back, target.status.newest, link.source, common, name).run(self._tops)
            there = {one.name: one.revision for one in await link.source.snapshot_list()}
            copies = {one: there.get(one, 0) for one in source.copied.snapshots}  # the standby has these snapshots too
            copied = source.copied.model_copy(update={"snapshots": copies})
            await target.commit(target.marked(is_returning=False, goal=common), is_hidden=True, copied=copied)
            await replay.compare(link, target, common)
        with suppress(SnapshotNotFound, Forbidden):
            await link.source.snapshot_delete(f"promoted-at-r{source.shown}")

    async def _compare(self) -> None:
        """Finish an interrupted step, or else compare at each unreached snapshot and then at the latest revision."""
        link, target = self._link, self._target
        marker = target.marker
        if not self.accepts_loss and marker.revision is not None:
            await feed.require_kept(link.source, marker.revision, marker.time_ms, marker.timeline)
        # The goal may include a file that does not fit and was deleted since, or a rollback may have removed the goal.
        is_wanted = not self._must_compare and not self._is_full
        if is_wanted and marker.goal is not None and marker.goal <= await link.source.revision():
            with suppress(Pruned):
                await replay.compare(link, target, marker.goal)
                return
        while True:
            wanted = await snapshots.list_travelling(link.source)
            goal = self._first_ahead(wanted)
            await replay.compare(link, target, goal, accepts_loss=self.accepts_loss)
            self.accepts_loss = self._must_compare = False
            self._retries.postpone()
            await self._snapshots.follow(wanted, target.marker.revision or 0)
            if goal is None:
                log.info("the target has caught up to revision %d of the source", target.marker.revision)
                return

    async def _skip(self, reason: str) -> None:
        """Advance to the source's next snapshot or latest revision, without intermediate versions."""
        link, target = self._link, self._target
        if target.status.is_hidden or (reached := target.marker.revision) is None:
            return
        try:
            async with pinned_revision(link.source, await self._next_snapshot()) as goal:
                if goal > reached:
                    await replay.skip_to(link, target, goal)
                    log.info("skipped intermediate versions up to revision %d, because %s", goal, reason)
        except Pruned as gone:
            log.info(
                "comparing the trees, because the source no longer retains changes that the target needs: %s", gone
            )
            self._must_compare = True

    async def _watch(self, until: int | None) -> None:
        """Watch the source, and apply the changes after the marker's revision."""
        link, target = self._link, self._target
        reached, saved_s, looked_s = target.marker.revision or 0, time.monotonic(), -math.inf
        ahead = feed.events_after(link.source, reached, target.marker.time_ms, target.marker.timeline)
        async with aclosing(feed.read_ahead(ahead)) as told:
            async for events in told:
                if is_due := time.monotonic() > looked_s + limits.LAG_REPORT_S / 2:
                    await target.reload_own()
                    if target.marker.is_promoted:
                        return
                    kept, looked_s = (await target.client.cluster_settings()).history_versions, time.monotonic()
                # Listed after the events were read, so that snapshots taken between two of them are included.
                wanted = await snapshots.list_travelling(link.source)
                await self._snapshots.follow(wanted, reached)
                stops = {one.revision for one in wanted}
                for batch in make_batches(events, self._tops, kept, stops):
                    assert batch.last is not None
                    reached = batch.last.revision
                    if batch.items or time.monotonic() > saved_s + _IDLE_S or (until or reached + 1) <= reached:
                        await replay.make_batch(link, target, batch)
                        saved_s = time.monotonic()
                    if reached in stops:
                        await self._snapshots.follow(wanted, reached)
                is_done = until is not None and reached >= until
                if (until is None or is_done) and self._retries.is_due(target.status.failures or ()):
                    with self._retries.retrying():
                        await replay.retry_failures(link, target)
                if is_due or is_done:
                    await self._extras.follow()
                if is_done:
                    return
