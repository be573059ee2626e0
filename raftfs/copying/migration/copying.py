"""Decides what to write for each key, and passes it to the portable writer. A dry run only counts it."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import PurePosixPath

from raftfs import errors, limits
from raftfs.common.buckets import NULL_ID
from raftfs.copying.migration.comparison import (
    KeyMatch,
    different_attributes,
    is_lock_stronger,
    match_key,
    version_name,
)
from raftfs.copying.migration.directories import plan_directory_key
from raftfs.copying.migration.objects import VERSION_ERRORS, ObjectReader
from raftfs.copying.migration.pairing import KeyPair
from raftfs.copying.migration.report import (
    CHANGED_IN_TARGET,
    DELETED_AT_SOURCE,
    IMPORTER,
    NOT_LISTED,
    ONLY_IN_TARGET,
    ImportRun,
)
from raftfs.copying.migration.settings import SourceBucket
from raftfs.copying.portable.version_writer import Content, ReadContent, VersionWriter, WriteFailure, WriteTotals
from raftfs.copying.portable.versions import VersionRecord


class KeyCopier:
    """Copies the keys of one bucket. Use it inside ``writing``, which waits for the writes."""

    def __init__(self, run: ImportRun, bucket: SourceBucket, reader: ObjectReader) -> None:
        self._run = run
        self._bucket = bucket
        self._reader = reader
        # "replace" is safe: ``process`` checks what a key has, and the writer's changes are conditional on that.
        self._writer = VersionWriter(
            run.target,
            current="replace",
            deletes_others=run.deletes and bucket.is_versioned,
            locks=bucket.has_locks,
            on_failure=self._report_failure,
            on_done=self._count_writes,
            concurrency=min(run.jobs, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT),
        )
        self._counted = WriteTotals()
        self._adding = asyncio.Lock()
        self._foreign_files = set[PurePosixPath]()  # in a dry run: those that the source lacks, and that would stay

    @asynccontextmanager
    async def writing(self) -> AsyncIterator[None]:
        try:
            async with self._writer:
                yield
        finally:
            self._count_writes("", ())

    async def process(self, pair: KeyPair) -> None:
        if pair.key.endswith("/"):
            await self._process_directory(pair)
            return
        if self._run.mode == "dry-run" and not pair.listed:
            current = [one.record for one in pair.present.versions if one.record.is_current]
            if current and not (self._run.deletes and self._run.may_change(current[0].author)):
                self._foreign_files.add(PurePosixPath(pair.present.path))
        match = match_key(pair, self._reader, is_versioned=self._bucket.is_versioned)
        updated = await self._refresh_records(pair, match)
        is_complete = None not in match.copies
        if is_complete and not updated and not match.surplus and match.is_in_order and match.has_same_times:
            return
        if not all(self._run.may_change(one.record.author) for one in match.stored):
            reason = CHANGED_IN_TARGET if pair.listed else ONLY_IN_TARGET
            self._run.add_difference("key", f"{self._bucket.name}/{pair.key}", reason)
            return
        if match.surplus and not await self._may_write_despite_surplus(pair, match):
            return
        listed = {version.id: version for version in pair.listed}

        async def read(record: VersionRecord) -> Content:
            return await self._reader.read(listed[record.version_id], record)

        if self._run.mode == "dry-run":
            await self._rehearse(pair, match, updated, read)
            return
        async with self._adding:
            await self._writer.add(pair.present.path, match.records, read, present=pair.present)

    async def _process_directory(self, pair: KeyPair) -> None:
        record = await plan_directory_key(self._run, self._reader, pair)
        if record is None:
            return
        if self._run.mode == "dry-run":
            self._run.report.copied += 1
            return
        async with self._adding:
            await self._writer.add_directory(record)

    async def _refresh_records(self, pair: KeyPair, match: KeyMatch) -> int:
        """Complete the records of copied versions whose tags or locks have changed, and return their number."""
        updated = 0
        for index, (version, copy) in enumerate(zip(pair.listed, match.copies, strict=True)):
            if copy is None or version.is_marker or self._reader.is_listed_as_unchanged(version, copy.record):
                continue
            try:
                record = await self._reader.describe(version, match.records[index], copy.record)
            except VERSION_ERRORS as error:
                self._run.add_difference("version", version_name(copy.record), error.detail)
                continue
            record = self._reader.with_skipped_acl(record, is_copy_public=copy.record.public)
            if self._bucket.has_locks and is_lock_stronger(copy.record, record):
                reason = "its lock is stronger in raftfs, and an import never weakens one; see `raftfs retention`"
                self._run.add_difference("version", version_name(record), reason)
            if different_attributes(record, copy.record, with_locks=self._bucket.has_locks):
                match.records[index] = record
                updated += 1
        return updated

    async def _may_write_despite_surplus(self, pair: KeyPair, match: KeyMatch) -> bool:
        """Check that the source has really deleted the versions that it no longer lists, and report those that stay."""
        for one in match.surplus:
            version_id = (one.record.version_id or NULL_ID) if self._bucket.is_versioned else None
            if one.record.author != IMPORTER and version_id not in (None, NULL_ID):
                continue  # raftfs has chosen this ID, so the source may reject it as malformed
            try:
                reason = NOT_LISTED if await self._reader.exists(pair.key, version_id) else None
            except VERSION_ERRORS as error:
                reason = error.detail
            if reason is not None:
                self._run.add_difference("version", version_name(one.record), reason)
                return False
        if self._run.deletes:
            return True
        for one in match.surplus:
            reason = DELETED_AT_SOURCE if one.record.author == IMPORTER else ONLY_IN_TARGET
            self._run.add_difference("version", version_name(one.record), reason)
        if not match.copies:
            return False
        latest = match.copies[-1]  # unless it is new, it must not take the place of a version that stays
        return latest is None or all(one.position < latest.position for one in match.surplus)

    async def _rehearse(self, pair: KeyPair, match: KeyMatch, updated: int, read: ReadContent) -> None:
        """Take the place of the writer: get the content of each missing version, but do not download it."""
        report = self._run.report
        report.updated += updated
        if self._run.deletes:
            report.deleted += len(match.surplus)
        for record, copy in zip(match.records, match.copies, strict=True):
            if copy is not None:
                continue
            try:
                if not record.is_marker:
                    await read(record)
                if record.is_current:
                    await self._check_path(record.path)
            except (*VERSION_ERRORS, errors.IsADirectory, errors.NotADirectory) as error:
                self._report_failure(WriteFailure(record.path, record, error))
            else:
                report.copied += 1
                report.read_bytes += record.size

    async def _check_path(self, path: str) -> None:
        if not self._foreign_files.isdisjoint(PurePosixPath(path).parents):
            raise errors.NotADirectory(path)
        with suppress(errors.NotFound):
            if (await self._run.target.stat(path)).type == "directory":
                raise errors.IsADirectory(path)

    def _count_writes(self, path: str, records: Sequence[VersionRecord]) -> None:
        report = self._run.report
        totals = self._writer.totals
        report.copied += totals.written - self._counted.written
        report.copied += totals.directories - self._counted.directories
        report.updated += totals.updated - self._counted.updated
        report.deleted += totals.deleted - self._counted.deleted
        self._counted = replace(totals)

    def _report_failure(self, failure: WriteFailure) -> None:
        if isinstance(failure.error, errors.IsADirectory | errors.NotADirectory):
            reason = "raftfs has a file where it needs a directory, or the reverse; run the import again with --delete"
        else:
            reason = failure.error.detail.replace(failure.path, "the key")
        if failure.record is None:
            self._run.add_difference("key", failure.path[1:], reason)
        else:
            self._run.add_difference("version", version_name(failure.record), reason)
