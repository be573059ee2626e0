"""The replicator between two clusters: compares the trees if it has to, and then makes each change of the source."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from typing import Final

from raftfs import limits
from raftfs.backup.pin import pinned_revision
from raftfs.errors import Conflict, Forbidden, Pruned, SnapshotNotFound, Unavailable, UploadNotFound
from raftfs.follow import feed, replay, snapshots
from raftfs.follow.batch import make_batches
from raftfs.follow.contents import Link
from raftfs.follow.extras import Extras
from raftfs.follow.lag import reporting
from raftfs.follow.merging import Merge
from raftfs.follow.target import Target, read_status
from raftfs.markers import FollowStatus, Marker

log = logging.getLogger(__name__)

_IDLE_S: Final = 60.0  # while only other paths change, the marker moves on so often, or it would become too old


class Replicator:
    """Works while it has the lease. ``tops``: the paths to follow. ``extras``: what travels besides; None: the same as
    so far. ``accepts_loss``: it has to compare the trees, even if the source has lost changes that the target has."""

    def __init__(
        self, link: Link, target: Target, tops: Sequence[str], extras: Collection[str] | None, *, accepts_loss: bool
    ) -> None:
        self._link, self._target, self._tops, self._wanted_extras = link, target, [*tops], extras
        self.accepts_loss = self._must_compare = accepts_loss
        self._snapshots, self._extras = snapshots.Snapshots(link, target), Extras(link.source, target)

    async def run(self, until: int | None = None) -> None:
        """Follow until the target is promoted, or has the source's revision ``until``."""
        link, target = self._link, self._target
        await target.reload()
        if target.status.marker is not None and target.marker.is_promoted:
            return
        source = await read_status(link.source)
        await self._check(source)
        if target.marker.is_returning:
            await self._return(source)
        copied = target.status.copied
        if self._wanted_extras is not None and (extras := sorted(self._wanted_extras)) != copied.extras:
            await target.commit(target.marker, copied=copied.model_copy(update={"extras": extras}))
        async with reporting(link.source, target.client, target.status.cluster_id, lambda: target.marker):
            await self._extras.follow()
            while True:
                if self._must_compare or target.status.is_hidden or target.marker.revision is None:
                    await self._compare()
                try:
                    return await self._watch(until)
                except Pruned as error:
                    await self._skip(error)
                except UploadNotFound:  # it has expired, or another replicator has taken it
                    raise
                except replay.REFUSED as error:
                    log.warning("comparing the trees, as a change does not fit the target: %s", error)
                    self._must_compare = True

    async def _check(self, source: FollowStatus) -> None:
        """Give a new target its marker. Raises Conflict if the target must not be changed."""
        target, theirs = self._target, source.marker
        if source.cluster_id == target.status.cluster_id:
            raise Conflict(f"source and target have one cluster id, {source.cluster_id}: they have to be two clusters")
        if theirs is not None and theirs.source == target.status.cluster_id and source.is_read_only:
            if target.status.marker is not None and target.marker.is_returning:
                raise Unavailable(f"the cluster {source.cluster_id} is not promoted yet")
            if not theirs.is_returning:
                raise Conflict(f"the cluster {source.cluster_id} follows {theirs.source}: exchange --from and --to")
        if target.status.marker is None:
            await self._require_empty()
            turn = theirs.turn if theirs is not None and theirs.source == target.status.cluster_id else 0
            await target.commit(Marker(source=source.cluster_id, paths=self._tops, turn=turn + 1))
            await target.reload()
        marker = target.marker
        if (marker.source, marker.paths) != (source.cluster_id, self._tops):
            raise Conflict(
                f"the target follows {', '.join(marker.paths)} of the cluster {marker.source}, not "
                f"{', '.join(self._tops)} of {source.cluster_id}: name these, or begin with an empty target"
            )

    async def _require_empty(self) -> None:
        for top in self._tops:
            async with aclosing(self._target.side.entries(top)) as entries:
                async for entry in entries:
                    if entry.path != top or entry.type == "file":
                        raise Conflict(
                            f"the target has {entry.path}, which would be lost: move it away first. If the target was "
                            "the source before, use --back"
                        )

    async def _return(self, source: FollowStatus) -> None:
        """Merge what only the target has into the source, and make the target as both were at last."""
        link, target, name = self._link, self._target, self._target.status.cluster_id
        if source.marker is None or source.marker.source != name:
            raise Conflict(f"the cluster {source.cluster_id} has not followed {name}")
        kept = await snapshots.keep(target.client, "returned", target.status.newest)
        log.info("merging what only %s has%s", name, f"; its snapshot {kept} keeps it as it is now" if kept else "")
        async with AsyncExitStack() as stack:
            common = None
            with suppress(Pruned):
                # Else the target has been restored or made anew, and all that it lacks would count as removed.
                if await feed.has_event(target.client, source.marker.revision, source.marker.time_ms):
                    common = await stack.enter_async_context(pinned_revision(link.source, source.shown))
            if common is None:
                log.warning(
                    "the sites have no common revision: all files of both stay, also those that one has removed"
                )
            back = link._replace(source=target.client)
            await Merge(back, target.status.newest, link.source, common, name).run(self._tops)
            there = {one.name: one.revision for one in await link.source.snapshot_list()}
            copies = {one: there.get(one, 0) for one in source.copied.snapshots}  # the target has them, too
            copied = source.copied.model_copy(update={"snapshots": copies})
            await target.commit(target.marked(is_returning=False, goal=common), is_hidden=True, copied=copied)
            await replay.compare(link, target, common)
        with suppress(SnapshotNotFound, Forbidden):
            await link.source.snapshot_delete(f"promoted-at-r{source.shown}")

    async def _compare(self) -> None:
        """End a step that was cut off. Else compare with each snapshot that is ahead, and then with the present."""
        link, target = self._link, self._target
        if not self.accepts_loss:
            await feed.require_kept(link.source, target.marker.revision or 0, target.marker.time_ms)
        if not self._must_compare and target.marker.goal is not None:
            with suppress(Pruned):
                await replay.compare(link, target, target.marker.goal)
                return
        while True:
            wanted = await snapshots.list_travelling(link.source)
            reached = -1 if target.marker.revision is None else target.marker.revision
            goal = next((one.revision for one in wanted if one.revision > reached), None)
            await replay.compare(link, target, goal)
            self.accepts_loss = self._must_compare = False
            await self._snapshots.follow(wanted, target.marker.revision or 0)
            if goal is None:
                log.info("the target has revision %d of the source", target.marker.revision)
                return

    async def _skip(self, error: Pruned) -> None:
        """Go on at the next snapshot of the source, or at its present, as it has dropped something on the way."""
        link, target = self._link, self._target
        if target.status.is_hidden:
            return
        reached = target.marker.revision or 0
        ahead = [one.revision for one in await snapshots.list_travelling(link.source) if one.revision > reached]
        try:
            async with pinned_revision(link.source, min(ahead, default=None)) as goal:
                if goal > reached:
                    await replay.skip_to(link, target, goal)
                    log.info("left out versions up to revision %d, as the source has dropped one: %s", goal, error)
        except Pruned as gone:
            log.info("comparing the trees, as the source has dropped changes that the target lacks: %s", gone)
            self._must_compare = True

    async def _watch(self, until: int | None) -> None:
        """Make the changes after the marker's revision."""
        link, target = self._link, self._target
        reached, saved_s, looked_s = target.marker.revision or 0, time.monotonic(), -math.inf
        async with aclosing(feed.read_ahead(feed.events_after(link.source, reached, target.marker.time_ms))) as told:
            async for events in told:
                if is_due := time.monotonic() > looked_s + limits.LAG_REPORT_S / 2:
                    await target.reload_own()
                    if target.marker.is_promoted:
                        return
                    kept, looked_s = (await target.client.cluster_settings()).history_versions, time.monotonic()
                # Asked after the events: a snapshot that was taken between two of them is in the list.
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
                if is_due or is_done:
                    await self._extras.follow()
                if is_done:
                    return
