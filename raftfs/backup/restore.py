"""Restores a whole backup into an empty cluster, or selected paths into a running one.

All conflicts with existing files are detected before the first write. Files that already match the backup count as
restored, so an interrupted restore can be resumed by running it again. Lifecycle rules and object lock come last,
so that they neither delete nor lock a part of an unfinished restore.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Literal, TypeAlias

from blake3 import blake3

from raftfs import buckets, limits, paths
from raftfs.backup import manifest
from raftfs.backup.bucket_restore import BucketRestorer
from raftfs.backup.configuration import ConfigurationRestorer, has_configuration
from raftfs.backup.manifest import BackupChunk, DirectoryLine, EntryLine, FileLine, Info, path_sort_key
from raftfs.backup.pin import pinned_revision
from raftfs.backup.store import Source
from raftfs.client import AsyncClient
from raftfs.client.api.omissions import Omissions
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import BatchLimit, for_each, is_batch_rejection
from raftfs.client.export_pages import TreeEntry
from raftfs.client.http.body import BytesBody, SeekableBody
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.compatibility.formats import Since
from raftfs.disk.file_attributes import MTIME, TIMES, undo_inherited
from raftfs.errors import (
    AlreadyExists,
    Conflict,
    CorruptData,
    Forbidden,
    InvalidRequest,
    NotFound,
    PreconditionFailed,
    RaftfsError,
    UpgradeUnfinished,
)
from raftfs.models import RetentionMode
from raftfs.revisions import FileRevision, StoreRevision

_BATCH_ENTRIES_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 4  # an entry takes up to two operations

Existing = Literal["refuse", "replace", "skip"]
"""The treatment of a file that exists and differs from the backup."""


@dataclass(frozen=True, slots=True)
class Restored:
    """The result of a restore."""

    backup: Info
    """The backup that was restored."""
    revision: StoreRevision
    """The cluster revision at which the restored files were verified against the backup."""
    written: int
    """The number of files and directories written."""
    same: int
    """The number that already matched the backup."""
    skipped: int
    """The number that differ from the backup and were left unchanged."""
    size: int
    """The size of the files in bytes."""
    notes: tuple[str, ...] = ()
    """Sentences that tell the user which lifecycle rules and locks were left out or need attention."""


def validate_manifest(source: Source, name: str | None) -> Info:
    """Validate a manifest (default: the newest) and return its summary. Blocks. Raises NotFound, CorruptData."""
    names = source.names()
    if not names:
        raise NotFound("no completed backup was found")
    chosen = names[-1] if name is None else name
    with source.open_manifest(chosen) as file:
        reader = manifest.ManifestReader(file, chosen)
        for _ in reader.lines():
            pass
        return reader.info()


async def restore(
    client: AsyncClient,
    source: Source,
    *,
    name: str | None = None,
    object_lock: bool = True,
    report: ProgressCallback | None = None,
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> Restored:
    """Restore a whole backup into an empty cluster, then verify every file against the backup.

    - ``name``: the backup to restore. The default is the newest.
    - ``object_lock``: restore the object lock of directories, and each file's retention and legal hold. A retention in
      compliance mode cannot be undone. Lifecycle rules are always restored as disabled.
    - ``report``: a progress callback, called with ``raftfs.client.Progress``.
    - ``concurrency``: the number of large files, or batches of small ones, written in parallel.

    A cluster that contains only part of the backup counts as empty, so an interrupted restore can be resumed. Raises
    Conflict if the cluster has other files or another client writes to it during the restore, NotFound, CorruptData if
    the backup is corrupt (after all intact files are restored), and any error from writing to the cluster.
    """
    info = await asyncio.to_thread(validate_manifest, source, name)
    run = _RestoreRun(client, source, info, "refuse", is_full=True, object_lock=object_lock)
    return await run.run([("/", "/")], report, concurrency)


async def restore_paths(
    client: AsyncClient,
    source: Source,
    tops: Sequence[str],
    *,
    to: str | None = None,
    existing: Existing = "refuse",
    name: str | None = None,
    object_lock: bool | None = None,
    report: ProgressCallback | None = None,
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> Restored:
    """Restore selected files and directories to their original paths, or a single one to the path ``to``.

    - ``existing``: how to handle an existing file that differs from the backup. "refuse" raises AlreadyExists before
      anything is written, "skip" keeps the file, and "replace" overwrites it.
    - ``object_lock``: as for ``restore``, but off by default. A directory keeps the lifecycle rules and the default
      retention that it already has, and they apply to the restored files.

    The other arguments are the same as for ``restore``. Files that are not in the backup are never deleted. A file
    where the backup has a directory, or vice versa, always raises AlreadyExists. A file that changes during the restore
    is not overwritten, and raises Conflict. Also raises NotFound if the backup does not contain a path, InvalidRequest,
    and the errors of ``restore``.
    """
    tops = [paths.normalize(top) for top in tops]
    if not tops or (to is not None and len(tops) != 1):
        raise InvalidRequest("specify the paths to restore; a different target can be given only for a single path")
    for number, top in enumerate(tops):
        if any(paths.is_inside(top, other) for other in tops[:number] + tops[number + 1 :]):
            raise InvalidRequest(f"{top} is specified twice, either directly or through a parent directory")
    info = await asyncio.to_thread(validate_manifest, source, name)
    roots = [(top, top if to is None else paths.normalize(to)) for top in tops]
    run = _RestoreRun(client, source, info, existing, is_full=False, object_lock=object_lock)
    return await run.run(roots, report, concurrency)


class _RestoreRun:
    """One restore operation. With ``is_full``, it restores the entire backup into an otherwise empty cluster."""

    def __init__(
        self, client: AsyncClient, source: Source, info: Info, existing: Existing, *, is_full: bool,
        object_lock: bool | None,
    ) -> None:  # fmt: skip
        self._client, self._source, self._info = client, source, info
        self._existing, self._is_full = existing, is_full
        self._chunk_reader = BackupChunkReader(source)
        self._batch_limit = BatchLimit()
        self._configuration, self._has_configuration = ConfigurationRestorer(client, object_lock=object_lock), False
        # The cluster's directories with object lock, whose metadata is kept, and the modes of their default retentions.
        self._locked_directories: dict[str, RetentionMode | None] = {}
        self._buckets = BucketRestorer(client, is_full=is_full)
        self._has_authors = self._keeps_authors = False
        self._has_version_ids = self._keeps_version_ids = False
        self._has_directory_times = False
        self._files = self._size = 0  # count and total bytes of the files to restore
        self._written = self._same = self._skipped = 0
        self._corrupt = Omissions()  # files whose data in the backup is corrupt or missing

    async def run(self, roots: list[tuple[str, str]], report: ProgressCallback | None, concurrency: int) -> Restored:
        """Restore ``roots``, which are pairs of a source path in the backup and a target path in the cluster."""
        with suppress(UpgradeUnfinished):  # an old frontend
            self._locked_directories = {one.path: one.mode for one in await self._client.object_lock_configs()}
        async with AsyncExitStack() as stack:
            pinned = None
            with suppress(Forbidden):  # without permission to read everything, continue without a pinned revision
                pinned = await stack.enter_async_context(pinned_revision(self._client))
            revisions = [await self._check_conflicts(top, target, pinned) for top, target in roots]
            self._configuration.warn_of_compliance_mode()
            await self._prepare_import()
            await self._buckets.restore(with_authors=self._keeps_authors)
            if self._keeps_authors:
                await self._restore_directories_first(revisions[0])
            tally = Tally(report, self._size, self._files)
            for (top, target), revision in zip(roots, revisions, strict=True):
                await self._restore_subtree(top, target, revision, tally, concurrency)
        if self._has_directory_times:
            for (top, target), revision in zip(roots, revisions, strict=True):
                await self._restore_directory_times(top, target, revision)
        reached = StoreRevision(0)
        for top, target in roots:
            reached = await self._verify_restored_subtree(top, target)
        try:
            self._corrupt.raise_if_any()
        except RaftfsError as error:
            error.detail += (
                ". All other files were restored and verified, but no lifecycle rules or locks. Repeat the restore "
                "with an intact copy of this backup, or restore these paths from another backup"
            )
            raise
        for top, target in roots if self._has_configuration else ():
            await self._restore_configuration(top, target, concurrency)
        notes = await self._configuration.notes([target for _, target in roots])
        notes += self._buckets.notes
        if self._has_version_ids and not self._keeps_version_ids:
            notes.append(
                "the files have new S3 version IDs: only a full restore with admin:/ and data format 6 keeps them"
            )
        if self._is_full and self._has_authors and not self._keeps_authors:
            notes.append("The authors of the files were not restored: that requires admin:/ and data format 5.")
        return Restored(self._info, reached, self._written, self._same, self._skipped, self._size, tuple(notes))

    async def _prepare_import(self) -> None:
        """Decide what the files keep of their origin, and move past the revisions that the backed-up cluster has used:
        applications may have stored them as ETags, and as the version IDs of older gateways."""
        if not (self._is_full or self._has_version_ids):
            return
        grants = (await self._client.whoami()).grants
        if not any((grant.role, grant.prefix) == ("admin", paths.ROOT) for grant in grants):
            return
        active_format = (await self._client.cluster_status()).format or 0
        self._keeps_version_ids = self._is_full and self._has_version_ids and active_format >= Since.VERSION_IDS
        # A transaction with authors, even unknown ones, is also what marks its versions as copies.
        needs_authors = self._is_full and (self._has_authors or self._keeps_version_ids)
        self._keeps_authors = needs_authors and active_format >= Since.AUTHORS
        if active_format >= Since.VERSION_IDS and (
            self._is_full or await self._client.revision() < self._info.revision
        ):
            tx = Transaction()
            tx.revision_floor = StoreRevision(self._info.revision + limits.RECOVERY_GAP_REVISIONS)
            await self._client.commit(tx)

    # Checking for conflicts

    async def _check_conflicts(self, top: str, target: str, revision: StoreRevision | None) -> StoreRevision:
        """Reject the restore if existing entries at ``target`` conflict with the backup. Compare at ``revision`` (by
        default the current one), and return the revision that was used."""
        cluster = ClusterTree(self._client, target, revision)
        conflicts: list[str] = []
        count = 0
        any_item = False
        async with aclosing(self._iter_pairs(top, target, cluster)) as pairs:
            async for pair in pairs:
                if pair.in_backup is not None:
                    any_item = True
                    self._has_authors |= pair.in_backup.author is not None
                    self._has_configuration |= has_configuration(pair.in_backup)
                    is_new = self._is_full or pair.in_cluster is None
                    self._configuration.preview(pair.path, pair.in_backup, is_new=is_new)
                if isinstance(pair.in_backup, DirectoryLine):
                    self._buckets.preview(pair.path, pair.in_backup, pair.in_cluster)
                    self._has_directory_times |= MTIME in pair.in_backup.metadata
                if isinstance(pair.in_backup, FileLine):
                    self._has_version_ids |= self._buckets.version_id(pair.path, pair.in_backup) is not None
                    self._files += 1
                    self._size += pair.in_backup.size
                if (fault := await self._describe_restore_conflict(pair, cluster)) is not None:
                    count += 1
                    if len(conflicts) < limits.BACKUP_LINES_MAX:
                        conflicts.append(f"{pair.path} {fault}")
        if not any_item:
            raise NotFound(f"backup {self._info.name} does not contain {top}")
        if conflicts:
            more = f", and {count - len(conflicts)} more" if count > len(conflicts) else ""
            listed = "; ".join(conflicts) + more
            if self._is_full:
                raise Conflict(f"the cluster is not empty: {listed}. Nothing was written", outcome="not_applied")
            raise AlreadyExists(f"{listed}. Nothing was written", outcome="not_applied")
        assert cluster.revision is not None
        return cluster.revision

    async def _describe_restore_conflict(self, pair: BackupClusterPair, cluster: ClusterTree) -> str | None:
        item, existing = pair.in_backup, pair.in_cluster
        if existing is None:
            if self._is_full and self._locked_directories:
                self._reject_default_retention(pair.path)
            return None
        if item is None:
            return "is not in the backup" if self._is_full else None
        kind = "directory" if isinstance(item, DirectoryLine) else "file"
        if kind != existing.type:
            return f"is a {existing.type}, but a {kind} in the backup"
        if isinstance(item, DirectoryLine):
            present = _comparable_metadata(pair.path, existing.metadata)
            differs = bool(present) and _comparable_metadata(pair.path, item.metadata) != present
            differs &= pair.path not in self._locked_directories
            return "has different metadata than in the backup" if self._is_full and differs else None
        if self._existing != "refuse" or await matches_backup(self._client, pair, cluster.revision):
            return None
        return "already exists with different content or metadata than in the backup"

    def _reject_default_retention(self, path: str) -> None:
        for directory in paths.ancestors(path):
            if self._locked_directories.get(directory):
                raise Conflict(
                    f"the default retention of {directory} would lock the files of an unfinished restore: remove it "
                    f"with `raftfs retention default {directory} none`. Nothing was written",
                    outcome="not_applied",
                )

    # Writing

    async def _restore_directories_first(self, revision: StoreRevision) -> None:
        """Create the directories in order. One that a file created as its parent would get that file's author."""
        async with aclosing(self._iter_pairs("/", "/", ClusterTree(self._client, "/", revision))) as pairs:
            missing = (one async for one in pairs if isinstance(one.in_backup, DirectoryLine) and not one.in_cluster)
            async for batch in _iter_batches(missing, self._batch_limit):
                await self._client.commit(self._build_transaction(batch))

    async def _restore_subtree(
        self, top: str, target: str, revision: StoreRevision, tally: Tally, concurrency: int
    ) -> None:
        pairs = self._iter_pairs(top, target, ClusterTree(self._client, target, revision))
        async with aclosing(pairs), aclosing(_iter_batches(pairs, self._batch_limit)) as batches:
            lock = asyncio.Lock()

            async def work(_: int) -> None:
                while True:
                    async with lock:
                        batch = await anext(batches, None)
                    if batch is None:
                        return
                    await self._restore_batch(batch, revision)
                    for pair, item in batch:
                        size, files = (item.size, 1) if isinstance(item, FileLine) else (0, 0)
                        tally.add(pair.path, size, files)

            workers = min(concurrency, limits.CLIENT_TRANSFERS_AT_ONCE_MAX)
            await for_each(range(workers), work, workers)

    async def _restore_batch(self, batch: _Batch, revision: StoreRevision) -> None:
        """Write the files and directories that do not match the backup yet."""
        missing: _Batch = []
        for pair, item in batch:
            if pair.in_cluster is not None and await matches_backup(self._client, pair, revision):
                self._same += 1
            elif self._should_keep_existing(pair):
                self._skipped += 1
            else:
                missing.append((pair, item))
        if len(missing) < 2 or not await self._try_write_together(missing):
            for pair, item in missing:
                await self._restore_entry(pair, item)
        self._written += len(missing)

    async def _restore_entry(self, pair: BackupClusterPair, item: EntryLine) -> None:
        try:
            if self._keeps_authors:
                await self._restore_with_author(pair, item)
            elif isinstance(item, DirectoryLine):
                await self._restore_directory(pair, item)
            else:
                await self._restore_file(pair, item)
        except (CorruptData, NotFound):
            # The cluster can raise these errors, too. Only a fault of the backup lets the restore continue.
            if (fault := await asyncio.to_thread(self._find_fault_in_backup, item)) is None:
                raise
            self._corrupt.add(pair.path, fault)

    def _find_fault_in_backup(self, item: EntryLine) -> RaftfsError | None:
        try:
            for chunk in item.chunks if isinstance(item, FileLine) else ():
                self._chunk_reader.read(chunk)
        except (CorruptData, NotFound) as fault:
            return fault
        return None

    def _should_keep_existing(self, pair: BackupClusterPair) -> bool:
        if pair.in_cluster is None or self._is_replaceable(pair):
            return False
        if isinstance(pair.in_backup, DirectoryLine):
            return bool(_own_metadata(pair.path, pair.in_cluster.metadata))  # an existing directory keeps its metadata
        return self._existing == "skip"

    def _is_replaceable(self, pair: BackupClusterPair) -> bool:
        return self._existing == "replace" and pair.path not in self._locked_directories

    async def _try_write_together(self, batch: _Batch) -> bool:
        """Write small files and directories in one transaction. Return False if the cluster rejects it; the caller
        then writes them individually, so that the error is that of the offending entry."""
        try:
            tx = await asyncio.to_thread(self._build_transaction, batch)
        except (CorruptData, NotFound):  # the backup lacks the data of one file
            return False
        started_s = time.monotonic()
        try:
            await self._client.commit(tx)
        except RaftfsError as error:
            if not is_batch_rejection(error):
                raise
            return False
        self._batch_limit.adapt(sum(_entry_bytes(*entry) for entry in batch), time.monotonic() - started_s)
        return True

    def _build_transaction(self, batch: _Batch) -> Transaction:
        """Return the writes of ``_restore_directory`` and ``_restore_file`` as one transaction. Blocks."""
        tx = Transaction()
        for pair, item in batch:
            existing = pair.in_cluster
            if isinstance(item, DirectoryLine):
                if existing is None:
                    tx.mkdir(pair.path, parents=True, exist_ok=True)
                changes = _directory_metadata_changes(pair.path, item, existing)
            else:
                is_large = item.size > limits.INLINE_BYTES_MAX
                data = BackupFileBody(self._chunk_reader, item)
                tx.write(
                    pair.path, data if is_large else b"".join(map(self._chunk_reader.read, item.chunks)),  # type: ignore[arg-type]
                    if_absent=existing is None,
                    if_match=None if existing is None else existing.revision, content_type=item.content_type,
                    metadata=item.metadata, parents=True,
                )  # fmt: skip
                if self._keeps_version_ids:
                    tx.set_version_id(self._buckets.version_id(pair.path, item))
                changes = {} if existing is None else undo_inherited(item.metadata, existing.metadata)
            if changes:
                tx.set_metadata(pair.path, changes)
            if self._keeps_authors:
                tx._attribute_to(item.author)
        return tx

    async def _restore_with_author(self, pair: BackupClusterPair, item: EntryLine) -> None:
        """Write one entry in a transaction, because no other request can carry an author."""
        try:
            await self._client.commit(await asyncio.to_thread(self._build_transaction, [(pair, item)]))
        except (AlreadyExists, PreconditionFailed) as error:
            raise _changed_during_restore(pair.path, error) from None

    async def _restore_directory(self, pair: BackupClusterPair, item: DirectoryLine) -> None:
        if pair.in_cluster is None:
            await self._client.mkdir(pair.path, parents=True, exist_ok=True)
        if changes := _directory_metadata_changes(pair.path, item, pair.in_cluster):
            await self._client.set_metadata(pair.path, changes)

    async def _restore_file(self, pair: BackupClusterPair, item: FileLine) -> None:
        """Write a file from the backup. Raises Conflict if another client has changed it since ``pair`` was read."""
        existing = pair.in_cluster
        data: BackupFileBody | bytes = BackupFileBody(self._chunk_reader, item)
        if item.size <= limits.BUFFERED_BODY_BYTES_MAX:
            data = b"".join([piece async for piece in BackupFileBody(self._chunk_reader, item).chunks()])
        try:
            written = await self._client.write(
                pair.path, data, if_absent=existing is None, if_match=None if existing is None else existing.revision,
                content_type=item.content_type, metadata=item.metadata, parents=True,
            )  # fmt: skip
            if changes := undo_inherited(item.metadata, written.metadata):  # a replaced file keeps its owner and mode
                await self._client.set_metadata(pair.path, changes, if_match=written.revision)
        except (AlreadyExists, PreconditionFailed) as error:
            raise _changed_during_restore(pair.path, error) from None

    async def _restore_directory_times(self, top: str, target: str, started: StoreRevision) -> None:
        """Set the mtimes again that the restore has set and then outdated, by adding entries to the directories."""
        tx = Transaction()
        async with aclosing(self._iter_pairs(top, target, ClusterTree(self._client, target))) as pairs:
            async for pair in pairs:
                item, present = pair.in_backup, pair.in_cluster
                if not isinstance(item, DirectoryLine) or present is None or MTIME not in item.metadata:
                    continue
                if present.names_changed_ms and present.revision > started:
                    times = {key: value for key, value in item.metadata.items() if key in TIMES}
                    tx.set_metadata(pair.path, times)
                if len(tx.operations) >= _BATCH_ENTRIES_MAX:
                    await self._client.commit(tx)
                    tx = Transaction()
        if tx.operations:
            await self._client.commit(tx)

    async def _restore_configuration(self, top: str, target: str, concurrency: int) -> None:
        """Restore the rules and locks of the directories, and the locks of the files that match the backup."""
        cluster, files = ClusterTree(self._client, target), list[tuple[str, EntryLine, FileRevision]]()

        async def lock_files() -> None:
            workers = min(concurrency, limits.CLIENT_TRANSFERS_AT_ONCE_MAX)
            await for_each(files, lambda file: self._configuration.restore(*file), workers)
            files.clear()

        async with aclosing(self._iter_pairs(top, target, cluster)) as pairs:
            async for pair in pairs:
                if (item := pair.in_backup) is None or pair.in_cluster is None or not has_configuration(item):
                    continue
                if isinstance(item, DirectoryLine):
                    await self._configuration.restore(pair.path, item, pair.in_cluster.revision)
                elif await matches_backup(self._client, pair, cluster.revision):
                    files.append((pair.path, item, pair.in_cluster.revision))
                if len(files) >= _BATCH_ENTRIES_MAX:
                    await lock_files()
        await lock_files()

    # Verification

    async def _verify_restored_subtree(self, top: str, target: str) -> StoreRevision:
        """Compare the restored ``target`` with the backup's ``top``; return the revision compared. Raises Conflict."""
        cluster = ClusterTree(self._client, target)
        mismatches: list[str] = []
        async with aclosing(self._iter_pairs(top, target, cluster)) as pairs:
            async for pair in pairs:
                expected = pair.in_backup is not None and not self._is_difference_expected(pair)
                stray = pair.in_backup is None and self._is_full
                bad = stray or (expected and not await matches_backup(self._client, pair, cluster.revision))
                if bad and len(mismatches) < limits.BACKUP_LINES_MAX:
                    mismatches.append(pair.path)
        if mismatches:
            raise Conflict(
                "these paths differ from the backup after the restore, so another client is writing to the "
                f"cluster: {mismatches}"
            )
        assert cluster.revision is not None
        return cluster.revision

    def _is_difference_expected(self, pair: BackupClusterPair) -> bool:
        """Return True if this restore deliberately leaves the entry different from the backup."""
        if pair.path in self._corrupt.errors:
            return True
        if pair.in_cluster is None or self._is_replaceable(pair):
            return False
        return self._existing == "skip" or (
            isinstance(pair.in_backup, DirectoryLine) and bool(_own_metadata(pair.path, pair.in_cluster.metadata))
        )

    async def _iter_pairs(self, top: str, target: str, cluster: ClusterTree) -> AsyncGenerator[BackupClusterPair, None]:
        with self._source.open_manifest(self._info.name) as file:
            items = relocate_subtree_entries(manifest.ManifestReader(file, self._info.name).entries(), top, target)
            async with aclosing(pair_entries_by_path(items, cluster)) as pairs:
                async for pair in pairs:
                    yield pair


async def _iter_batches(pairs: AsyncIterator[BackupClusterPair], limit: BatchLimit) -> AsyncGenerator[_Batch, None]:
    """Group the backup's directories and small files for transactions. Each large file is a batch of its own."""
    batch: _Batch = []
    batch_bytes = 0
    async for pair in pairs:
        if (item := pair.in_backup) is None:
            continue
        if isinstance(item, FileLine) and item.size > limits.INLINE_BYTES_MAX:
            yield [(pair, item)]
            continue
        size = _entry_bytes(pair, item)
        if batch and (len(batch) == _BATCH_ENTRIES_MAX or batch_bytes + size > limit.bytes_max):
            yield batch
            batch, batch_bytes = [], 0
        batch.append((pair, item))
        batch_bytes += size
    if batch:
        yield batch


def _changed_during_restore(path: str, error: RaftfsError) -> Conflict:
    return Conflict(f"{path} was changed by another client during the restore: {error.detail}", outcome="not_applied")


def _entry_bytes(pair: BackupClusterPair, item: EntryLine) -> int:
    """Return about how much an entry adds to a transaction."""
    metadata_bytes = sum(len(name) + len(value) for name, value in item.metadata.items())
    return len(pair.path) + metadata_bytes + (item.size if isinstance(item, FileLine) else 0)


def _directory_metadata_changes(path: str, item: DirectoryLine, existing: TreeEntry | None) -> dict[str, str | None]:
    present = {} if existing is None else _own_metadata(path, existing.metadata)
    return {**dict.fromkeys(present), **_own_metadata(path, item.metadata)}


def _own_metadata(directory: str, metadata: dict[str, str]) -> dict[str, str]:
    """Return the metadata without the configuration of a bucket, which ``BucketRestorer`` handles."""
    return buckets.without_reserved_keys(metadata) if buckets.is_bucket_path(directory) else metadata


def _comparable_metadata(directory: str, metadata: dict[str, str]) -> dict[str, str]:
    """Also leave out the mtime, which changes with the directory's entries."""
    return {key: value for key, value in _own_metadata(directory, metadata).items() if key != MTIME}


# Comparing a backup with a cluster


@dataclass(frozen=True, slots=True)
class BackupClusterPair:
    """A path in the cluster, with its entries in the backup and in the cluster. At least one of them exists."""

    path: str
    in_backup: EntryLine | None
    in_cluster: TreeEntry | None


_Batch: TypeAlias = list[tuple[BackupClusterPair, EntryLine]]
"""Paths to restore, each with its entry in the backup."""


class ClusterTree:
    """Reads a subtree of the cluster at ``revision``. If that is None, ``entries`` sets it to the current revision."""

    def __init__(self, client: AsyncClient, path: str, revision: StoreRevision | None = None) -> None:
        self._client, self._path = client, path
        self.revision = revision

    async def entries(self) -> AsyncGenerator[TreeEntry, None]:
        """Yield the entries in path order, each file with its complete chunk list. Yield nothing for a missing path."""
        pending: TreeEntry | None = None
        pages = self._client.export_pages(self._path, revision=self.revision)
        try:
            async with aclosing(pages):
                async for page in pages:
                    self.revision = page.revision
                    for entry in page.entries:
                        if pending is not None and entry.offset:
                            pending.chunks += entry.chunks
                        else:
                            pending = entry
                        if not entry.more:
                            yield pending
                            pending = None
        except NotFound:
            if self.revision is None:
                self.revision = await self._client.revision()


async def pair_entries_by_path(
    items: Iterator[tuple[str, EntryLine]], cluster: ClusterTree
) -> AsyncGenerator[BackupClusterPair, None]:
    """Pair the backup's entries with the cluster's by path. ``items`` are sorted (target path, entry) tuples."""
    item = next(items, None)
    async with aclosing(cluster.entries()) as entries:
        async for entry in entries:
            key = path_sort_key(entry.path)
            while item is not None and path_sort_key(item[0]) < key:
                yield BackupClusterPair(item[0], item[1], None)
                item = next(items, None)
            if item is not None and item[0] == entry.path:
                yield BackupClusterPair(entry.path, item[1], entry)
                item = next(items, None)
            else:
                yield BackupClusterPair(entry.path, None, entry)
    while item is not None:
        yield BackupClusterPair(item[0], item[1], None)
        item = next(items, None)


def relocate_subtree_entries(items: Iterator[EntryLine], top: str, target: str) -> Iterator[tuple[str, EntryLine]]:
    """Yield the entries at or below ``top``, each with its path after ``top`` is replaced by ``target``."""
    for item in items:
        if paths.is_inside(item.path, top):
            rest = paths.relative_to(item.path, top)
            yield (paths.join(target, rest) if rest else target), item


async def matches_backup(client: AsyncClient, pair: BackupClusterPair, revision: StoreRevision | None) -> bool:
    """Return True if the cluster's entry has the same type, content, content type and metadata as the backup's. Content
    is compared by chunk digests, or by reading the data if the chunk boundaries differ."""
    item, existing = pair.in_backup, pair.in_cluster
    if item is None or existing is None or isinstance(item, DirectoryLine) != (existing.type == "directory"):
        return False
    if isinstance(item, DirectoryLine):
        if MTIME in item.metadata and MTIME not in existing.metadata:
            return False
        return _comparable_metadata(pair.path, item.metadata) == _comparable_metadata(pair.path, existing.metadata)
    if (item.size, item.content_type, item.metadata) != (existing.size, existing.content_type, existing.metadata):
        return False
    if [chunk.length for chunk in item.chunks] == [length for _, length in existing.chunks]:
        return [chunk.digest for chunk in item.chunks] == [digest for digest, _ in existing.chunks]
    return await _has_same_content(client, pair.path, item, revision)


async def _has_same_content(client: AsyncClient, path: str, item: FileLine, revision: StoreRevision | None) -> bool:
    at = 0
    for chunk in item.chunks:
        data = await client.read(path, start=at, stop=at + chunk.length, revision=revision)
        if blake3(data).hexdigest() != chunk.digest:
            return False
        at += chunk.length
    return True


class BackupChunkReader:
    """Reads chunks from a backup and caches the most recently used bundles. Thread-safe."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._read_bundle = lru_cache(limits.BACKUP_BUNDLES_HELD_MAX)(source.read_object)
        self._lock = threading.Lock()  # threads that need the same bundle read it only once

    def read(self, chunk: BackupChunk) -> bytes:
        """Return the data of a chunk, verified against its digest. Raises NotFound, CorruptData, OSError."""
        if not chunk.bundle:
            data = self._source.read_object(chunk.digest)
        else:
            with self._lock:
                data = self._read_bundle(chunk.bundle)[chunk.offset : chunk.offset + chunk.length]
        if len(data) != chunk.length or blake3(data).hexdigest() != chunk.digest:
            raise CorruptData(
                f"object {chunk.object_digest} of the backup is corrupt: run `raftfs backup verify` to see what is "
                "affected"
            )
        return data


class BackupFileBody(SeekableBody):
    """An upload body that streams a file from the backup, and can be restarted any number of times."""

    def __init__(self, reader: BackupChunkReader, file: FileLine) -> None:
        self._reader = reader
        self._chunks = file.chunks
        self.size = file.size

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        for chunk in self._chunks:
            if start < chunk.length:
                data = BytesBody(await asyncio.to_thread(self._reader.read, chunk))
                async for piece in data.iter_data_from_offset(start):
                    yield piece
            start = max(0, start - chunk.length)
