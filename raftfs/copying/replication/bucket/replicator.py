"""The replicator from a cluster to a bucket. It holds its lease on the source, because buckets have no leases."""

import asyncio
import logging
import time
from collections.abc import Iterable, Sequence
from contextlib import aclosing, suppress
from typing import Final

from blake3 import blake3

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.leases import HeldLease
from raftfs.client.format_check import require_served_format
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common.paths import StorePath, is_inside
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.replication import advice, feed
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter, ScheduledRateLimit
from raftfs.copying.replication.batch import (
    SINGLE_ENTRY_KINDS,
    is_large_rename_or_copy,
    normalize_roots,
    replicated_changes,
    split_into_batches,
)
from raftfs.copying.replication.bucket.enrollment import BucketReplicationSetup
from raftfs.copying.replication.bucket.marker import MarkerRecord, StoredStandbyMarker, load_record, read_record
from raftfs.copying.replication.bucket.mirror import MirrorPass
from raftfs.copying.replication.bucket.objects import ObjectWriter, path_for_object_key
from raftfs.copying.replication.bucket.requests import Bucket
from raftfs.copying.replication.failures import SkippedFileRetrySchedule
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.lag import has_caught_up, periodic_lag_reports, report_divergence, report_lag
from raftfs.copying.replication.retry_loop import (
    REPLICATOR_LEASE,
    break_lease,
    retry_until_result,
    run_with_lease,
    seize_lease_and_run,
)
from raftfs.errors import Diverged, InvalidRequest, Pruned, Unavailable
from raftfs.models import Change, WatchEvent

log = logging.getLogger(__name__)

_SAVE_INTERVAL_S: Final = 1.0  # between writes of the marker, because each request costs money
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
    chosen, reader = normalize_roots(roots), SourceReader(source, BandwidthLimiter(rates), jobs)
    replicator = _BucketReplicator(reader, bucket, chosen, accepts_loss=compare)
    name, enrollment = f"{REPLICATOR_LEASE}/{blake3(bucket.url.encode()).hexdigest(16)}", replicator.enrollment
    await retry_until_result(lambda: require_served_format(source))
    until = await retry_until_result(source.revision) if once else None
    if await retry_until_result(lambda: _has_rules_or_locks(source, chosen)):
        log.warning(
            "old versions, lifecycle rules and object lock are not replicated to a bucket: set versioning, "
            "rules and locks at its provider"
        )

    async def attempt() -> MarkerRecord | None:
        if replicator.accepts_loss:
            await break_lease(source, name)
        if await run_with_lease(source, name, lambda lease: replicator.run(lease, until)):
            record = replicator.record
            if until is not None and record.marker.is_promoted and not await is_caught_up(record, until):
                raise advice.target_promoted_error(enrollment.request)
            return record
        if until is not None and not replicator.accepts_loss and (stored := await load_record(bucket)) is not None:
            return stored.record if await is_caught_up(stored.record, until) else None
        return None

    async def is_caught_up(record: MarkerRecord, revision: StoreRevision) -> bool:
        return await has_caught_up(source, await enrollment.verify(record.marker), revision)

    try:
        if change_paths or reseed:
            await seize_lease_and_run(source, name, enrollment.reseed if reseed else enrollment.change_replicated_paths)
        return await retry_until_result(attempt)
    except Diverged:
        if not (marker := (await read_record(bucket)).marker).is_promoted:
            await report_divergence(source, None, bucket.url, marker)
        raise


async def _has_rules_or_locks(source: AsyncClient, roots: Sequence[str]) -> bool:
    directories = [one.path for one in await source.admin.lifecycle.list()]
    directories += [one.path for one in await source.admin.retention.show_all()]
    directories += [one.path for one in await source.admin.history_policies.list()]
    return any(is_inside(path, root) or is_inside(root, path) for path in directories for root in roots)


class _BucketReplicator:
    def __init__(self, reader: SourceReader, bucket: Bucket, roots: list[str], *, accepts_loss: bool) -> None:
        self._reader, self._bucket, self._roots, self.accepts_loss = reader, bucket, roots, accepts_loss
        self.enrollment = BucketReplicationSetup(reader.source, bucket, roots)
        self._stored: StoredStandbyMarker
        self._objects: ObjectWriter
        self._retries = SkippedFileRetrySchedule(reader.source)

    @property
    def record(self) -> MarkerRecord:
        return self._stored.record

    async def run(self, lease: HeldLease, until: StoreRevision | None) -> None:
        """Replicate until the bucket is promoted or has reached the source revision ``until``."""
        source, url = self._reader.source, self._bucket.url
        await self._bucket.wait_for_abandoned_requests()
        self._stored = await self.enrollment.load_or_create_marker_record(accepts_loss=self.accepts_loss)
        self._objects = ObjectWriter(self._reader, self._bucket, self._stored, lease)
        if self.record.marker.is_promoted:
            return await report_lag(source, self.record.marker.source, url, None)
        try:
            return await self._catch_up_and_stream_changes(until)
        except Diverged:
            await self.enrollment.verify(self.record.marker)
            raise Unavailable(
                "the source was rolled back, but the bucket had not received any of the lost changes"
            ) from None

    async def _catch_up_and_stream_changes(self, until: StoreRevision | None) -> None:
        source, url = self._reader.source, self._bucket.url
        async with periodic_lag_reports(
            source, None, url, lambda: self.record.marker, lambda: self.record.failures().entries
        ):
            if self.accepts_loss or self.record.marker.revision is None or self.record.marker.goal is not None:
                await self._skip_to_latest_revision()
            while True:
                try:
                    return await self._stream_source_changes(until)
                except Pruned as error:
                    log.info(
                        "skipping ahead to the current revision, because the source no longer retains an "
                        "intermediate version: %s",
                        error,
                    )
                    await self._skip_to_latest_revision()

    async def _skip_to_latest_revision(self) -> None:
        """Update the bucket to the source's current revision, without intermediate versions. Check only the paths that
        the source's events name, or the whole tree if the events cannot be used."""
        source, marker = self._reader.source, self.record.marker
        if not self.accepts_loss and marker.revision is not None:
            await feed.require_revision_in_history(source, marker.revision, marker.time_ms, marker.timeline)
        start_ms, changes, is_known = time.time_ns() // 10**6, list[Change](), False
        async with pinned_revision(source) as goal:
            bookmark = await source._bookmark_at(goal, None if self.accepts_loss else marker.bookmark)
            # If an interrupted update aimed for a revision that was rolled back, no event names the objects it wrote.
            has_events = not self.accepts_loss and (marker.goal or 0) <= goal
            await self._stored.save(
                goal=goal, timeline=bookmark.timeline if marker.revision is None else marker.timeline
            )
            with suppress(Pruned):
                if has_events and marker.revision is not None and marker.revision < goal:
                    async for event in feed.events_until(source, marker, goal):
                        found = replicated_changes(event, self._roots)
                        changes += found if len(changes) < _CHANGES_MAX else filter(is_large_rename_or_copy, found)
                    is_known = len(changes) < _CHANGES_MAX
            changes += [] if is_known else [Change(change="reset", path=root) for root in self._roots]
            await self._apply_changes(changes, goal, verify=self.accepts_loss)
            if not is_known:
                self._retries.restart_backoff_timer()
            await source.history.bookmark(bookmark)  # verifies that everything was read from one timeline
            await self._save_marker(goal, await feed.revision_time_ms(source, goal) or start_ms, bookmark.timeline)
        self.accepts_loss = False
        log.info("the bucket has caught up to revision %d of the source", goal)

    async def _apply_changes(self, changes: Sequence[Change], revision: StoreRevision, *, verify: bool = False) -> None:
        reader, record = self._reader, self.record
        source = RemoteTree(reader.source, revision, record.marker.revision or 0)
        await MirrorPass(source, self._bucket, self._objects, self._stored, changes, reader.jobs, verify=verify).run()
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
                await self._abort_unneeded_uploads()
                await self._stored.save()

    async def _abort_unneeded_uploads(self) -> None:
        failures = self.record.failures()
        await self._objects.uploads.abort_unneeded_uploads(
            lambda key: bool(failures.find_at_or_above(path_for_object_key(self._bucket, key)))
        )

    async def _save_marker(self, revision: StoreRevision, time_ms: int, timeline: str | None) -> None:
        await self._abort_unneeded_uploads()
        await self._stored.save(revision=revision, time_ms=time_ms, timeline=timeline, goal=None)

    async def _stream_source_changes(self, until: StoreRevision | None) -> None:
        marker, saved_s, checked_s = self.record.marker, time.monotonic(), time.monotonic()
        reached = marker.revision or StoreRevision(0)
        ahead = feed.events_after(self._reader.source, reached, marker.time_ms, marker.timeline)
        async with aclosing(feed.read_ahead(ahead)) as stream:
            async for events in stream:
                if events:
                    reached = events[-1].revision
                    if await self._apply_events(events) or time.monotonic() > saved_s + _IDLE_SAVE_INTERVAL_S:
                        await self._save_marker(reached, events[-1].time_ms, events[-1].timeline)
                        saved_s = checked_s = time.monotonic()
                if until is None or reached >= until:
                    await self._retry_skipped_files()
                if until is not None and reached >= until:
                    return
                if time.monotonic() > checked_s + _PROMOTION_CHECK_S:
                    await self._stored.require_unchanged()
                    checked_s = time.monotonic()
                await asyncio.sleep(_SAVE_INTERVAL_S * bool(events))

    async def _apply_events(self, events: Sequence[WatchEvent]) -> bool:
        """Replicate source events in batches that keep every file version. Return False if none needs replicating."""
        saved_s, is_changed = time.monotonic(), False
        for batch in split_into_batches(events, self._roots, limits.HISTORY_VERSIONS_DEFAULT, set()):
            if batch.changes and batch.last_event is not None:
                if all(change.change in SINGLE_ENTRY_KINDS for change in batch.changes):
                    await self._stored.require_unchanged()
                else:  # after a move, earlier changes may not be repeatable, so the next replicator must skip ahead
                    await self._stored.save(goal=batch.last_event.revision)
                await self._apply_changes(batch.changes, batch.last_event.revision)
                is_changed = True
                if batch.last_event is not events[-1] and time.monotonic() > saved_s + _SAVE_INTERVAL_S:
                    await self._save_marker(
                        batch.last_event.revision, batch.last_event.time_ms, batch.last_event.timeline
                    )
                    saved_s = time.monotonic()
        return is_changed
