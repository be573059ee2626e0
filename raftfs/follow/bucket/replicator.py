"""The replicator from a cluster to a bucket. It holds its lease on the source, because buckets have no leases."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterable, Sequence
from contextlib import aclosing, suppress
from typing import Final

from blake3 import blake3

from raftfs import limits
from raftfs.backup.pin import pinned_revision
from raftfs.client import AsyncClient
from raftfs.client.api.leases import HeldLease
from raftfs.errors import Diverged, InvalidRequest, Pruned, Unavailable
from raftfs.follow import advice, feed
from raftfs.follow.bandwidth_limit import Pace, Rate
from raftfs.follow.batch import OF_ONE_ENTRY, choose_tops, followed_changes, is_worth_moving, make_batches
from raftfs.follow.bucket.enrollment import BucketEnrollment
from raftfs.follow.bucket.marker import Record, StoredRecord, load, read_record
from raftfs.follow.bucket.mirror import Mirror
from raftfs.follow.bucket.objects import Objects, path_of
from raftfs.follow.bucket.requests import Bucket
from raftfs.follow.contents import Link
from raftfs.follow.failures import RetrySchedule
from raftfs.follow.lag import has_reached, report_divergence, report_lag, reporting
from raftfs.follow.retry_loop import LEASE, end_lease, keep_trying, run_with_lease, take_over
from raftfs.follow.tree_comparison import Side
from raftfs.models import Change, WatchEvent
from raftfs.paths import StorePath

log = logging.getLogger(__name__)

_PAUSE_S: Final = 1.0  # between writes of the marker, because each request costs money
_IDLE_S: Final = 600.0  # advance the marker even if only other paths change, or it gets too old
_CHANGES_MAX: Final = 100_000  # above this, comparing the whole tree is faster
_LOOK_S: Final = 60.0  # how often an idle replicator checks whether the bucket was promoted


async def follow_to_bucket(
    source: AsyncClient, bucket: Bucket, tops: Iterable[StorePath] = ("/",), *, rates: Sequence[Rate] = (),
    jobs: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT, compare: bool = False, once: bool = False,
    change_paths: bool = False, reseed: bool = False,
) -> Record:  # fmt: skip
    """Replicate the paths ``roots`` of ``source`` to a bucket until it is promoted, then return its record. The other
    arguments and the errors are those of ``follow``, except that only bucket versioning preserves what ``reseed``
    replaces. The client needs ``reader:/`` and ``writer:/.raftfs-follow``."""
    if compare + change_paths + reseed > 1:
        raise InvalidRequest("choose only one of compare, change_paths and reseed")
    replicator = _Replicator(Link(source, Pace(rates), jobs), bucket, choose_tops(tops), accepts_loss=compare)
    name, enrollment = f"{LEASE}/{blake3(bucket.url.encode()).hexdigest(16)}", replicator.enrollment
    until = await keep_trying(source.revision) if once else None

    async def attempt() -> Record | None:
        if replicator.accepts_loss:
            await end_lease(source, name)
        if await run_with_lease(source, name, lambda lease: replicator.run(lease, until)):
            record = replicator.record
            if until is not None and record.marker.is_promoted and not await has_all(record, until):
                raise advice.promoted(enrollment.request)
            return record
        if until is not None and not replicator.accepts_loss and (stored := await load(bucket)) is not None:
            return stored.record if await has_all(stored.record, until) else None
        return None

    async def has_all(record: Record, revision: int) -> bool:
        return await has_reached(source, await enrollment.verify(record.marker), revision)

    try:
        if change_paths or reseed:
            await take_over(source, name, enrollment.reseed if reseed else enrollment.change_paths)
        return await keep_trying(attempt)
    except Diverged:
        if not (marker := (await read_record(bucket)).marker).is_promoted:
            await report_divergence(source, None, bucket.url, marker)
        raise


class _Replicator:
    def __init__(self, link: Link, bucket: Bucket, tops: list[str], *, accepts_loss: bool) -> None:
        self._link, self._bucket, self._tops, self.accepts_loss = link, bucket, tops, accepts_loss
        self.enrollment = BucketEnrollment(link.source, bucket, tops)
        self._stored: StoredRecord
        self._objects: Objects
        self._retries = RetrySchedule(link.source)

    @property
    def record(self) -> Record:
        return self._stored.record

    async def run(self, lease: HeldLease, until: int | None) -> None:
        """Replicate until the bucket is promoted or has reached the source revision ``until``."""
        source, url = self._link.source, self._bucket.url
        await self._bucket.drain()
        self._stored = await self.enrollment.check(accepts_loss=self.accepts_loss)
        self._objects = Objects(self._link, self._bucket, self._stored, lease)
        if self.record.marker.is_promoted:
            return await report_lag(source, self.record.marker.source, url, None)
        try:
            return await self._follow(until)
        except Diverged:
            await self.enrollment.verify(self.record.marker)
            raise Unavailable(
                "the source was rolled back, but the bucket had not received any of the lost changes"
            ) from None

    async def _follow(self, until: int | None) -> None:
        source, url = self._link.source, self._bucket.url
        async with reporting(source, None, url, lambda: self.record.marker, lambda: self.record.failures().entries):
            if self.accepts_loss or self.record.marker.revision is None or self.record.marker.goal is not None:
                await self._skip()
            while True:
                try:
                    return await self._watch(until)
                except Pruned as error:
                    log.info(
                        "skipping ahead to the current revision, because the source no longer retains an "
                        "intermediate version: %s",
                        error,
                    )
                    await self._skip()

    async def _skip(self) -> None:
        """Bring the bucket to the source's current revision, without intermediate versions. Compare only the paths that
        the events name, or the whole tree if the events cannot be used."""
        source, marker = self._link.source, self.record.marker
        if not self.accepts_loss and marker.revision is not None:
            await feed.require_kept(source, marker.revision, marker.time_ms, marker.timeline)
        begun_ms, changes, is_known = time.time_ns() // 10**6, list[Change](), False
        async with pinned_revision(source) as goal:
            bookmark = await source._bookmark_at(goal, None if self.accepts_loss else marker.bookmark)
            # A goal beyond the source's revision was rolled back, so no event names the objects written for it.
            has_events = not self.accepts_loss and (marker.goal or 0) <= goal
            await self._stored.save(
                goal=goal, timeline=bookmark.timeline if marker.revision is None else marker.timeline
            )
            with suppress(Pruned):
                if has_events and marker.revision is not None and marker.revision < goal:
                    async for event in feed.events_until(source, marker, goal):
                        found = followed_changes(event, self._tops)
                        changes += found if len(changes) < _CHANGES_MAX else filter(is_worth_moving, found)
                    is_known = len(changes) < _CHANGES_MAX
            changes += [] if is_known else [Change(change="reset", path=top) for top in self._tops]
            await self._mirror(changes, goal, verify=self.accepts_loss)
            if not is_known:
                self._retries.postpone()
            await source.bookmark(bookmark)  # verifies that everything was read from one timeline
            await self._save(goal, await feed.time_of(source, goal) or begun_ms, bookmark.timeline)
        self.accepts_loss = False
        log.info("the bucket has caught up to revision %d of the source", goal)

    async def _mirror(self, changes: Sequence[Change], revision: int, *, verify: bool = False) -> None:
        link, record = self._link, self.record
        source = Side(link.source, revision, record.marker.revision or 0)
        await Mirror(source, self._bucket, self._objects, self._stored, changes, link.jobs, verify=verify).run()
        record.must_verify = (record.must_verify or verify) and bool(record.left_out)

    async def _retry(self) -> None:
        record, before = self.record, self.record.model_copy()
        if not self._retries.is_due(record.left_out):
            return
        with self._retries.retrying():
            await self._stored.require_unchanged()
            async with pinned_revision(self._link.source, record.marker.revision) as revision:
                changes = [Change(change="reset", path=entry.path) for entry in record.failures().entries]
                await self._mirror(changes, revision, verify=record.must_verify)
            if record != before:
                await self._abort_uploads()
                await self._stored.save()

    async def _abort_uploads(self) -> None:
        failures = self.record.failures()
        await self._objects.uploads.abort_unneeded(lambda key: bool(failures.covering(path_of(self._bucket, key))))

    async def _save(self, revision: int, time_ms: int, timeline: str | None) -> None:
        await self._abort_uploads()
        await self._stored.save(revision=revision, time_ms=time_ms, timeline=timeline, goal=None)

    async def _watch(self, until: int | None) -> None:
        """Watch the source, and apply the changes after the marker's revision."""
        marker, saved_s, looked_s = self.record.marker, time.monotonic(), time.monotonic()
        reached = marker.revision or 0
        ahead = feed.events_after(self._link.source, reached, marker.time_ms, marker.timeline)
        async with aclosing(feed.read_ahead(ahead)) as told:
            async for events in told:
                if events:
                    reached = events[-1].revision
                    if await self._follow_events(events) or time.monotonic() > saved_s + _IDLE_S:
                        await self._save(reached, events[-1].time_ms, events[-1].timeline)
                        saved_s = looked_s = time.monotonic()
                if until is None or reached >= until:
                    await self._retry()
                if until is not None and reached >= until:
                    return
                if time.monotonic() > looked_s + _LOOK_S:
                    await self._stored.require_unchanged()
                    looked_s = time.monotonic()
                await asyncio.sleep(_PAUSE_S * bool(events))

    async def _follow_events(self, events: Sequence[WatchEvent]) -> bool:
        """Apply events in batches that preserve versions. Return False if no event affects the replicated paths."""
        saved_s, is_changed = time.monotonic(), False
        for batch in make_batches(events, self._tops, limits.HISTORY_VERSIONS_DEFAULT, set()):
            if batch.changes and batch.last is not None:
                if all(change.change in OF_ONE_ENTRY for change in batch.changes):
                    await self._stored.require_unchanged()
                else:  # after a move, earlier changes may not be repeatable, so the next replicator must skip ahead
                    await self._stored.save(goal=batch.last.revision)
                await self._mirror(batch.changes, batch.last.revision)
                is_changed = True
                if batch.last is not events[-1] and time.monotonic() > saved_s + _PAUSE_S:
                    await self._save(batch.last.revision, batch.last.time_ms, batch.last.timeline)
                    saved_s = time.monotonic()
        return is_changed
