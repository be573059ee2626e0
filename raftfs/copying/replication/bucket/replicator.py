"""The replicator from a cluster to a bucket."""

import asyncio
import logging
import math
import time
from collections.abc import Iterable, Sequence
from contextlib import aclosing, suppress
from typing import Final

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.leases import HeldLease
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common.paths import StorePath, is_inside
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.replication import feed
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter, ScheduledRateLimit
from raftfs.copying.replication.batch import (
    SINGLE_ENTRY_KINDS,
    is_large_rename_or_copy,
    normalize_roots,
    replicated_changes,
    split_into_batches,
)
from raftfs.copying.replication.bucket.enrollment import BucketEnrollment
from raftfs.copying.replication.bucket.marker import MarkerRecord, StoredStandbyMarker
from raftfs.copying.replication.bucket.mirror import MirrorPass
from raftfs.copying.replication.bucket.objects import ObjectWriter, path_for_object_key
from raftfs.copying.replication.bucket.requests import Bucket
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.lag import report_lag, report_name
from raftfs.copying.replication.loop import Replicator
from raftfs.errors import InvalidRequest, PreconditionFailed, Pruned
from raftfs.models import Change, WatchEvent

log = logging.getLogger(__name__)

_BATCH_INTERVAL_S: Final = 1.0  # events are collected for this long, because each request costs money
_SAVE_INTERVAL_S: Final = 10.0  # between writes of the marker, each of which may stay as a locked version
_IDLE_SAVE_INTERVAL_S: Final = 600.0  # advance the marker even if only other paths change, or it gets too old
_CHANGES_MAX: Final = 100_000  # above this, comparing the whole tree is faster
_PROMOTION_CHECK_S: Final = 60.0  # how often an idle replicator checks whether the bucket was promoted


async def follow_to_bucket(
    source: AsyncClient,
    bucket: Bucket,
    roots: Iterable[StorePath] = ("/",),
    *,
    rates: Sequence[ScheduledRateLimit] = (),
    jobs: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    compare: bool = False,
    once: bool = False,
    change_paths: bool = False,
    reseed: bool = False,
) -> MarkerRecord:
    """Replicate the paths ``roots`` of ``source`` to a bucket until it is promoted, then return its record. The other
    arguments and the errors are those of ``follow``, except that only bucket versioning preserves what ``reseed``
    replaces. The client needs ``reader:/`` and ``writer:/.raftfs-follow``."""
    if compare + change_paths + reseed > 1:
        raise InvalidRequest("choose only one of compare, change_paths and reseed")
    reader = SourceReader(source, BandwidthLimiter(rates), jobs)
    replicator = _BucketReplicator(reader, bucket, normalize_roots(roots), accepts_loss=compare)
    enrollment = replicator.enrollment
    await replicator.follow(
        once=once, reseed=reseed, first=enrollment.change_replicated_paths if change_paths else None
    )
    record = enrollment.record
    if record.marker.is_promoted:
        await report_lag(source, record.marker.source, report_name(bucket.url, record.identity), None)
    return record


async def _has_rules_or_locks(source: AsyncClient, roots: Sequence[str]) -> bool:
    directories = [one.path for one in await source.admin.lifecycle.list()]
    directories += [one.path for one in await source.admin.retention.show_all()]
    directories += [one.path for one in await source.admin.history_policies.list()]
    return any(is_inside(path, root) or is_inside(root, path) for path in directories for root in roots)


class _BucketReplicator(Replicator[BucketEnrollment]):
    def __init__(self, reader: SourceReader, bucket: Bucket, roots: list[str], *, accepts_loss: bool) -> None:
        super().__init__(reader, BucketEnrollment(reader.source, bucket, roots), accepts_loss=accepts_loss)
        self._bucket = bucket
        self._roots = roots
        self._stored: StoredStandbyMarker
        self._objects: ObjectWriter
        self._has_checked_rules = False
        self._saved_s = -math.inf  # when the marker's revision was last saved
        self._is_unsaved = False  # the bucket has changes that only the marker in memory records

    @property
    def record(self) -> MarkerRecord:
        return self._stored.record

    def _progress(self) -> object:
        marker = self.enrollment.marker
        return marker and marker.revision, self._bucket.created_objects

    async def _replicate(self, lease: HeldLease, until: StoreRevision | None) -> None:
        assert self.enrollment.stored is not None
        if lease.name != self.enrollment.lease[1]:
            raise PreconditionFailed(f"another replicator has given {self._bucket.url} a new identity")
        self._stored = self.enrollment.stored
        self._objects = ObjectWriter(self._reader, self._bucket, self._stored, lease)
        if not self._has_checked_rules and await _has_rules_or_locks(self._reader.source, self._roots):
            log.warning(
                "old versions, lifecycle rules and object lock are not replicated to a bucket: set versioning, "
                "rules and locks at its provider"
            )
        self._has_checked_rules = True
        async with self._reporter.reporting():
            marker = self.record.marker
            if self._must_compare or marker.revision is None or marker.goal is not None:
                await self._skip_to_latest_revision()
            while True:
                try:
                    return await self._stream_source_changes(until)
                except Pruned as error:
                    log.info("skipping ahead, because the source no longer retains an intermediate version: %s", error)
                    await self._skip_to_latest_revision()

    @property
    def _must_compare(self) -> bool:
        return self._accepts_loss or not self.record.has_native_headers

    async def _skip_to_latest_revision(self) -> None:
        """Update the bucket to the source's current revision, without intermediate versions. Check only the paths that
        the source's events name, or the whole tree if the events cannot be used."""
        source, marker = self._reader.source, self.record.marker
        if not self._accepts_loss and marker.revision is not None:
            await feed.require_revision_in_history(source, marker)
        start_ms, changes, is_known = time.time_ns() // 10**6, list[Change](), False
        async with pinned_revision(source) as goal:
            bookmark = await source._bookmark_at(goal, None if self._accepts_loss else marker.bookmark)
            # If an interrupted update aimed for a revision that was rolled back, no event names the objects it wrote.
            has_events = not self._accepts_loss and (marker.goal or 0) <= goal
            await self._stored.save(
                goal=goal, timeline=bookmark.timeline if marker.revision is None else marker.timeline
            )
            with suppress(Pruned):
                if has_events and marker.revision is not None and marker.revision < goal:
                    async for event in feed.events_until(source, marker, goal):
                        found = replicated_changes(event, self._roots)
                        changes += found if len(changes) < _CHANGES_MAX else filter(is_large_rename_or_copy, found)
                    is_known = len(changes) < _CHANGES_MAX and not self._must_compare
            changes += [] if is_known else [Change(change="reset", path=root) for root in self._roots]
            await self._apply_changes(changes, goal, verify=self._accepts_loss)
            if not is_known:
                self._retries.restart_backoff_timer()
            await source.history.bookmark(bookmark)  # verifies that everything was read from one timeline
            self._advance_marker(goal, await feed.revision_time_ms(source, goal) or start_ms, bookmark.timeline)
            self.record.has_native_headers = True
            await self._save_marker()
        self._accepts_loss = False
        log.info("the bucket has caught up to revision %d of the source", goal)

    async def _apply_changes(self, changes: Sequence[Change], revision: StoreRevision, *, verify: bool = False) -> None:
        record = self.record
        source = RemoteTree(self._reader.source, revision, record.marker.revision or 0)
        await MirrorPass(source, self._objects, changes, verify=verify).run()
        record.must_verify = (record.must_verify or verify) and bool(record.left_out)

    async def _retry_skipped_files(self) -> None:
        record, before = self.record, self.record.model_copy()
        if not self._retries.is_due(record.left_out):
            return
        with self._retries.timed_retry_attempt():
            await self._stored.require_unchanged()
            async with pinned_revision(self._reader.source, record.marker.revision) as revision:
                changes = [Change(change="reset", path=entry.path) for entry in record.failures().entries]
                await self._apply_changes(changes, revision, verify=record.must_verify)
            if record != before:
                await self._save_marker()

    def _advance_marker(self, revision: StoreRevision, time_ms: int, timeline: str | None) -> None:
        changes = {"revision": revision, "time_ms": time_ms, "timeline": timeline, "goal": None}
        self.record.marker = self.record.marker.model_copy(update=changes)

    async def _save_marker(self) -> None:
        failures = self.record.failures()
        await self._objects.uploads.abort_unneeded_uploads(
            lambda key: bool(failures.find_at_or_above(path_for_object_key(self._bucket, key)))
        )
        await self._stored.save()
        self._saved_s = time.monotonic()
        self._is_unsaved = False

    async def _save_marker_if_due(self) -> None:
        interval_s = _SAVE_INTERVAL_S if self._is_unsaved else _IDLE_SAVE_INTERVAL_S
        if time.monotonic() > self._saved_s + interval_s:
            await self._save_marker()

    async def _stream_source_changes(self, until: StoreRevision | None) -> None:
        checked_s = time.monotonic()
        ahead = feed.events_after(self._reader.source, self.record.marker)
        async with aclosing(feed.read_ahead(ahead)) as stream:
            async for events in stream:
                await self._apply_events(events)
                is_done = until is not None and self.record.marker.bookmark.revision >= until
                if until is None or is_done:
                    await self._retry_skipped_files()
                if self._is_unsaved:
                    await (self._save_marker() if is_done else self._save_marker_if_due())
                if is_done:
                    return
                if time.monotonic() > checked_s + _PROMOTION_CHECK_S:
                    await self._stored.require_unchanged()
                    checked_s = time.monotonic()
                await asyncio.sleep(_BATCH_INTERVAL_S * bool(events))

    async def _apply_events(self, events: Sequence[WatchEvent]) -> None:
        """Replicate source events in batches that keep every file version."""
        for batch in split_into_batches(events, self._roots, limits.HISTORY_VERSIONS_DEFAULT, set()):
            last = batch.last_event
            assert last is not None
            if batch.changes:
                if all(change.change in SINGLE_ENTRY_KINDS for change in batch.changes):
                    await self._stored.require_unchanged()
                else:  # after a move, earlier changes may not be repeatable, so the next replicator must skip ahead
                    await self._stored.save(goal=last.revision)
                await self._apply_changes(batch.changes, last.revision)
                self._is_unsaved = True
            self._advance_marker(last.revision, last.time_ms, last.timeline)
            await self._save_marker_if_due()
