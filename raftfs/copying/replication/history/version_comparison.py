"""Makes the histories of paths on a standby equal to the source's. It never changes a current file, and deletes
only exact duplicates: a version that the source lacks is withheld."""

import logging
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftfs import limits
from raftfs.client import Transaction
from raftfs.client.http.body import SeekableBody
from raftfs.common.buckets import NULL_ID
from raftfs.common.revisions import StoreRevision
from raftfs.copying.portable.version_export import read_histories, read_version
from raftfs.copying.portable.version_writer import Content, VersionWriter, WriteFailure, match_versions
from raftfs.copying.portable.versions import KeyHistory, StoredVersion, VersionObjectLock, VersionRecord
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.failures import SkippedFileList, path_too_long_message
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.history.withheld_order import find_duplicates
from raftfs.copying.replication.history.withheld_versions import withhold
from raftfs.copying.replication.target import Standby
from raftfs.errors import ObjectLocked
from raftfs.models.replication import FailedPath

log = logging.getLogger(__name__)

_WITHHOLDING_ROUNDS_MAX: Final = 4  # hiding a version can reveal an older copy with the same ID
_DUPLICATES_MAX: Final = 100  # that one comparison deletes of a path
_NEWEST_ENTRIES_MIN: Final = 32  # shorter histories are always compared completely
_RETENTION_SLACK_MS: Final = 86_400_000  # a copied or renamed file gets the default retention from its arrival
_LOCKED: Final = "the source has deleted a version or reduced its lock, but it is locked on the target"
_OWN: Final = (
    "the source lacks a version that the target had before it became a standby, and that may be the only copy. If it "
    "is not needed, run `raftfs history delete --as-replicator` on the target"
)


class VersionComparison:
    """Compares paths at the source revision ``reached``, whose files the standby has. ``missing`` and ``surplus`` are
    the lists of ``Progress``, with the results so far."""

    def __init__(self, reader: SourceReader, target: Standby, reached: StoreRevision) -> None:
        self._reader = reader
        self._target = target
        self._reached = reached
        roots = target.marker.paths
        self.missing = SkippedFileList(roots, target.progress.missing_versions)
        self.surplus = SkippedFileList(roots, target.progress.surplus_versions)
        # Elsewhere, an earlier comparison has found that the source has the standby's own versions too.
        self._may_have_own = [*target.progress.uncompared, *(one.path for one in self.surplus.entries)]

    def start_tree(self, top: str) -> None:
        """Drop the earlier results in a subtree that is about to be compared."""
        self.missing.clear([top])
        self.surplus.clear([top])

    async def compare(self, paths: Sequence[str], event_counts: Mapping[str, int] | None = None) -> None:
        """``event_counts``: the number of events for each path that nothing else has changed since its comparison."""
        skipped = self._target.failures()
        paths = [path for path in paths if not skipped.find_at_or_above(path)]
        for path in paths:
            if reason := path_too_long_message(path):
                self.missing.add(path, reason)
        paths = [path for path in paths if not path_too_long_message(path)]
        if not paths:
            return
        originals, copies = await self._read_both_sides(paths, event_counts or {})
        await self._withhold_deleted_versions(originals, copies)
        await self._delete_copies_of_moved_versions(copies)
        for path in paths:
            self.missing.discard(path)
            self.surplus.discard(path)
            self._report_surplus(originals[path], copies[path])

        originals |= await self._read_missing_data(originals, copies)
        failures = await self._write(originals, copies, locks=True)
        for failure in failures:
            self._report_failure(failure)
        # It is better to have a version without its lock than not at all.
        locked = {one.path: originals[one.path] for one in failures if one.record and one.record.lock}
        if locked:
            await self._write(locked, {}, locks=False)

    async def _read_both_sides(
        self, paths: Sequence[str], event_counts: Mapping[str, int]
    ) -> tuple[dict[str, KeyHistory], dict[str, KeyHistory]]:
        """Events change only the newest entries of a history: each adds at most two, and ends one. If the standby has
        all of those, the others need not be read. Adding or withholding an entry needs the complete history."""
        source = self._reader.source
        target = self._target.client
        depths = {
            path: 2 * event_counts[path] + 1
            for path in paths
            if path in event_counts and not (self.missing.find_at_or_above(path) or self.surplus.find_at_or_above(path))
        }
        newest = max([_NEWEST_ENTRIES_MIN, *depths.values()])
        originals = await read_histories(source, list(depths), revision=self._reached, newest=newest)
        copies = await read_histories(target, list(depths), newest=newest)
        incomplete = [path for path in paths if path not in depths]
        for path, depth in depths.items():
            if originals[path].is_truncated or copies[path].is_truncated:
                original = originals[path]._replace(versions=originals[path].versions[-depth:])
                copy = copies[path]._replace(versions=copies[path].versions[-len(original.versions) :])
                if self._has_same_entries(original, copy):
                    originals[path] = original
                    copies[path] = copy
                else:
                    incomplete.append(path)
        originals |= await read_histories(source, incomplete, revision=self._reached)
        copies |= await read_histories(target, incomplete)
        return originals, copies

    def _has_same_entries(self, original: KeyHistory, copy: KeyHistory) -> bool:
        """A null version can have replaced one of any age."""
        if not original.versions or any(record.version_id == NULL_ID for record in original.records):
            return False
        return match_versions(self._records_for(original, copy), copy.versions) == copy.versions

    # What the source lacks

    async def _withhold_deleted_versions(self, originals: dict[str, KeyHistory], copies: dict[str, KeyHistory]) -> None:
        """Also updates ``copies``."""
        paths = list(originals)
        for _ in range(_WITHHOLDING_ROUNDS_MAX):
            surplus = [one for path in paths for one in self._find_surplus(originals[path], copies[path])]
            deleted = [
                one for one in surplus if not self._is_own(one) and one.record.active_lock == VersionObjectLock()
            ]
            if not deleted:
                return
            await withhold(self._reader.source, self._target, [(one.record.path, one.revision) for one in deleted])
            paths = sorted({one.record.path for one in deleted})
            copies |= await read_histories(self._target.client, paths)

    async def _delete_copies_of_moved_versions(self, copies: dict[str, KeyHistory]) -> None:
        """A restore of withheld versions returns a version to the position of its superseded copy. That would be wrong
        for one that the source has moved above other entries, as a restore from the trash does."""
        client = self._target.client
        paths = [path for path, copy in copies.items() if any(_was_moved(one, copy) for one in copy.superseded)]
        for path, copy in (await read_histories(client, paths, chunks=True)).items():
            revisions = [one.revision for one in find_duplicates(copy) if _was_moved(one, copy)]
            if revisions:
                with suppress(ObjectLocked):
                    await client.history.delete(path, revisions[:_DUPLICATES_MAX], as_replicator=True)

    def _find_surplus(self, original: KeyHistory, copy: KeyHistory) -> list[StoredVersion]:
        matches = match_versions(self._records_for(original, copy), copy.versions)
        matched = {one.position for one in matches if one is not None}
        surplus = [one for one in copy.versions if one.position not in matched and not one.record.is_current]
        if len(surplus) >= 2 and surplus[-2:] == copy.versions[-2:]:
            version, newest = surplus[-2:]
            if newest.record.is_marker and not version.record.is_marker and self._is_own(version):
                # A failback has removed an unmerged file. Without this marker, that would be the key's latest version.
                surplus.pop()
        return surplus

    def _is_own(self, version: StoredVersion) -> bool:
        """Return True if the source may never have had a version, so that lacking it is no sign of a deletion."""
        progress = self._target.progress
        path = version.record.path
        if version.contents_revision <= progress.shared_until and not is_replicated(path, progress.unshared):
            return False
        return version.revision <= progress.own_until and is_replicated(path, self._may_have_own)

    def _report_surplus(self, original: KeyHistory, copy: KeyHistory) -> None:
        reasons = [_OWN if self._is_own(one) else _LOCKED for one in self._find_surplus(original, copy)]
        records = self._records_for(original, copy)
        for record, match in zip(records, match_versions(records, copy.versions), strict=True):
            if match is not None and _has_stronger_lock(match.record, record):
                reasons.append(_LOCKED)
        if reasons:
            self.surplus.add_entry(FailedPath(path=copy.path, reason=reasons[0], files=len(reasons)))

    # What the standby lacks

    def _records_for(self, original: KeyHistory, copy: KeyHistory | None) -> list[VersionRecord]:
        """Return the records that the standby should have. Its current file is the source's, even with another time."""
        records = original.records
        if any(one.public for one in records) and not self._target.may_publish(original.path):
            records = [replace(one, public=False) for one in records]
        present = copy.versions[-1].record if copy is not None and copy.versions else None
        if records and records[-1].is_current and present is not None and present.is_current:
            records[-1] = replace(present, lock=records[-1].lock)
        return records

    async def _read_missing_data(
        self, originals: dict[str, KeyHistory], copies: dict[str, KeyHistory]
    ) -> dict[str, KeyHistory]:
        """Return the histories that have small versions to copy, with their data, to save a request for each."""
        missing = list[StoredVersion]()
        for path, original in originals.items():
            matches = match_versions(self._records_for(original, copies[path]), copies[path].versions)
            missing += [one for one, match in zip(original.versions, matches, strict=True) if match is None]
        missing = [one for one in missing if not one.record.is_marker]
        if not missing or sum(one.record.size for one in missing) > 8 * limits.CHUNK_BYTES:
            return {}
        paths = sorted({one.record.path for one in missing})
        if sum(len(originals[path].versions) for path in paths) > 4 * len(missing):  # most of the data would be wasted
            return {}
        since = min(one.revision for one in missing) - 1
        return await read_histories(self._reader.source, paths, revision=self._reached, chunks=True, data_since=since)

    async def _write(
        self, originals: dict[str, KeyHistory], copies: dict[str, KeyHistory], *, locks: bool
    ) -> list[WriteFailure]:
        failures = list[WriteFailure]()
        writer = VersionWriter(
            self._target.client,
            current="keep",
            locks=locks,
            on_failure=failures.append,
            commit=self._commit,
            concurrency=self._reader.jobs,
        )
        async with writer:
            for path, original in originals.items():
                records = self._records_for(original, copies.get(path))
                if path in copies:
                    records = _with_later_dates(records, copies[path])
                versions = {id(record): one for record, one in zip(records, original.versions, strict=True)}
                await writer.add(path, records, partial(self._read_content, versions), present=copies.get(path))
        self._target.lost_etags += writer.totals.lost_etags
        return failures

    async def _commit(self, txn: Transaction) -> None:
        await self._target.commit(self._target.marker, txn)

    async def _read_content(self, versions: dict[int, StoredVersion], record: VersionRecord) -> Content:
        data = await read_version(self._reader.source, versions[id(record)])
        if isinstance(data, SeekableBody):
            return Content(_LimitedBody(data, self._reader.limiter))
        await self._reader.limiter.wait(len(data))
        return Content(data)

    def _report_failure(self, failure: WriteFailure) -> None:
        if not self.missing.find_at_or_above(failure.path):
            log.error("a version of %s or its lock is NOT replicated: %s", failure.path, failure.error.detail)
        self.missing.add_entry(FailedPath(path=failure.path, reason=failure.error.detail))


class _LimitedBody(SeekableBody):
    def __init__(self, body: SeekableBody, limiter: BandwidthLimiter) -> None:
        self._body = body
        self._limiter = limiter
        self.size = body.size

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        async for piece in self._body.iter_data_from_offset(start):
            await self._limiter.wait(len(piece))
            yield piece


def _with_later_dates(records: list[VersionRecord], copy: KeyHistory) -> list[VersionRecord]:
    """A shorter retention in a stricter mode becomes one with the later date and the stricter mode."""
    combined = list(records)
    for number, match in enumerate(match_versions(records, copy.versions)):
        wanted = records[number].active_lock
        if match is not None and match.record.lock is not None and wanted.mode == "compliance":
            until_ms = max(wanted.retain_until_ms or 0, match.record.lock.retain_until_ms or 0)
            combined[number] = replace(records[number], lock=replace(wanted, retain_until_ms=until_ms))
    return combined


def _was_moved(superseded: StoredVersion, history: KeyHistory) -> bool:
    """Return True if other entries lie between the two copies of a version."""
    following = next((one for one in history.versions if one.position > superseded.position), None)
    return following is not None and following.record.version_id != superseded.record.version_id


def _has_stronger_lock(copy: VersionRecord, original: VersionRecord) -> bool:
    if copy.lock is None:
        return False
    now_ms = int(time.time() * 1000)
    present = copy.active_lock
    wanted = original.active_lock
    is_longer = (present.retain_until_ms or 0) > (wanted.retain_until_ms or now_ms) + _RETENTION_SLACK_MS
    is_stricter = (present.mode, wanted.mode) == ("compliance", "governance")
    return is_longer or is_stricter or present.legal_hold > wanted.legal_hold
