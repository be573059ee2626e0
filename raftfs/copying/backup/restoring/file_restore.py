"""Restores the current files of selected paths with ordinary writes, as new versions, and then their settings.

All conflicts with existing files are detected before the first write. Files that already match the backup count as
restored, so an interrupted restore can be resumed by running it again.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing, suppress
from typing import Final, TypeAlias

from raftfs import limits
from raftfs.client.api.omissions import Omissions as UnreadableFiles
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import for_each, is_batch_rejection
from raftfs.client.checksums import restated_checksums
from raftfs.client.export_pages import TreeEntry
from raftfs.client.progress import Tally
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.client.threads import run_in_thread
from raftfs.common.disk.file_attributes import MTIME, TIMES, undo_inherited
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.chunk_reader import BackupFileBody
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine, FileLine
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.backup.restoring.directory_settings import SettingsRestorer
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.backup.restoring.version_restore import warn_of_compliance_mode
from raftfs.copying.backup.tree_comparison import (
    BackupClusterPair,
    Mismatches,
    Root,
    current_tree,
    describe_conflict,
    matches_backup,
    own_metadata,
    pair_with_cluster,
)
from raftfs.copying.portable.configuration_writer import skip_counters
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import (
    AlreadyExists,
    Conflict,
    CorruptData,
    Forbidden,
    NotFound,
    PreconditionFailed,
    RaftfsError,
)

_BATCH_ENTRIES_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 4  # an entry takes up to two operations
_ONLY_COMPLETE: Final = "only a complete restore includes that"

_Batch: TypeAlias = list[tuple[BackupClusterPair, EntryLine]]
"""Paths to restore, each with its entry in the backup."""


class FileRestore:
    """Restores the ``roots`` of the current tree, or of the snapshot at ``snapshot_revision``."""

    def __init__(self, job: RestoreJob, roots: list[Root], snapshot_revision: int | None, *, is_admin: bool) -> None:
        self._job = job
        self._client = job.client
        self._contents = job.contents
        self._chunk_reader = job.contents.chunks
        self._existing = job.existing
        self._roots = roots
        self._snapshot_revision = snapshot_revision
        self._is_admin = is_admin
        self.omissions = Omissions()  # not those of the job: only the files were requested
        self._batch_permits = asyncio.Semaphore(limits.CLIENT_BATCHES_AT_ONCE)
        self._settings = SettingsRestorer(job, roots, self.omissions)
        self._locked_directories = set[str]()  # the cluster's directories with object lock, whose metadata is kept
        self._has_directory_times = False
        self._has_version_ids = False
        self._files = 0  # to restore
        self._size = 0
        self._corrupt = UnreadableFiles()  # those whose data in the backup is corrupt or missing

    async def run(self, before_writing: Callable[[], Awaitable[None]]) -> None:
        """``before_writing`` is called once it is known that no existing file conflicts with the backup."""
        self._locked_directories = {one.path for one in await self._client.admin.retention.show_all()}
        async with AsyncExitStack() as stack:
            pinned = None
            with suppress(Forbidden):  # without permission to read everything, continue without a pinned revision
                pinned = await stack.enter_async_context(pinned_revision(self._client))
            revisions = {root: await self._check_conflicts(root, pinned) for root in self._roots}
            await before_writing()
            await self._prepare()
            tally = Tally(self._job.report, self._size, self._files)
            for root, revision in revisions.items():
                await self._restore_subtree(root, revision, tally)
        for root, revision in revisions.items():
            if self._has_directory_times:
                await self._restore_directory_times(root, revision)
            await self._verify_restored_subtree(root)
        try:
            self._corrupt.raise_if_any()
        except RaftfsError as error:
            error.detail += (
                ". All other files were restored and verified, but no lifecycle rules or locks. Repeat the restore "
                "with an intact copy of this backup, or restore these paths from another backup"
            )
            raise
        await self._settings.restore(self._job.concurrency)
        await run_in_thread(self._report_omitted_parts)
        self._job.size += self._size
        self._job.notes += [*self.omissions.lines("not restored: "), *self._settings.notes]

    def _report_omitted_parts(self) -> None:
        for quota in self._contents.configuration.quotas or ():
            if any(root.relocate(quota.path) for root in self._roots):
                self.omissions.add("quota", _ONLY_COMPLETE, quota.path)
        for history in self._contents.histories():
            path = history[0].path
            if any(root.relocate(path) for root in self._roots):
                count = sum(not line.record.is_current for line in history)
                self.omissions.add("old version", _ONLY_COMPLETE, path, count=count)

    # Checking for conflicts

    async def _check_conflicts(self, root: Root, revision: StoreRevision | None) -> StoreRevision:
        """Reject the restore if existing entries at the target conflict with the backup. Compare at ``revision`` (by
        default the current one), and return the revision that was used."""
        if revision is None:
            revision = await self._client.revision()
        cluster = RemoteTree(self._client, revision)
        conflicts = Mismatches()
        is_in_backup = False
        async with aclosing(self._iter_pairs(root, cluster)) as pairs:
            async for pair in pairs:
                if pair.in_backup is not None:
                    is_in_backup = True
                    self._take_note_of(pair, pair.in_backup)
                if (fault := await self._describe_restore_conflict(pair, cluster)) is not None:
                    conflicts.add(f"{pair.path} {fault}")
        if not is_in_backup:
            raise NotFound(f"backup {self._contents.info.name} does not contain {root.top}")
        if conflicts.count:
            raise AlreadyExists(f"{conflicts}. Nothing was written", outcome="not_applied")
        return cluster.revision

    def _take_note_of(self, pair: BackupClusterPair, item: EntryLine) -> None:
        self._settings.preview(pair)
        if isinstance(item, DirectoryLine):
            self._has_directory_times |= MTIME in item.metadata
        else:
            self._files += 1
            self._size += item.size
            self._has_version_ids |= item.version_id is not None
            if item.version_id is not None and pair.in_cluster is None:
                self.omissions.add("S3 version ID", "the restored file is a new version", pair.path)

    async def _describe_restore_conflict(self, pair: BackupClusterPair, cluster: RemoteTree) -> str | None:
        item, existing = pair.in_backup, pair.in_cluster
        if item is None or existing is None:
            return None
        if isinstance(item, DirectoryLine) and existing.type == "directory":
            return None
        if isinstance(item, FileLine) and existing.type == "file" and self._existing != "refuse":
            return None
        return await describe_conflict(self._client, pair, cluster.revision)

    # Writing

    async def _prepare(self) -> None:
        if self._job.object_lock:
            await run_in_thread(warn_of_compliance_mode, (line for _, line in self._settings.locked_files()))
        # Applications may have stored the lost cluster's revisions as ETags, and as the version IDs of older gateways.
        if self._is_admin and self._has_version_ids and await self._client.revision() < self._contents.info.revision:
            await skip_counters(self._client, self._contents.counters)
        await self._settings.create_buckets()

    async def _restore_subtree(self, root: Root, revision: StoreRevision, tally: Tally) -> None:
        pairs = self._iter_pairs(root, RemoteTree(self._client, revision))
        async with aclosing(pairs), aclosing(_iter_batches(pairs)) as batches:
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

            workers = min(self._job.concurrency, limits.CLIENT_TRANSFERS_AT_ONCE_MAX)
            await for_each(range(workers), work, workers)

    async def _restore_batch(self, batch: _Batch, revision: StoreRevision) -> None:
        """Write the files and directories that do not match the backup yet."""
        missing: _Batch = []
        for pair, item in batch:
            if pair.in_cluster is not None and await matches_backup(self._client, pair, revision):
                self._job.same += 1
            elif self._should_keep_existing(pair):
                self._job.skipped += 1
            else:
                missing.append((pair, item))
        if len(missing) < 2 or not await self._try_write_together(missing):
            for pair, item in missing:
                await self._restore_entry(pair, item)
        self._job.written += len(missing)

    async def _restore_entry(self, pair: BackupClusterPair, item: EntryLine) -> None:
        """Raises Conflict if another client has changed the entry since ``pair`` was read."""
        try:
            await self._client._commit(await run_in_thread(self._build_transaction, [(pair, item)]))
        except (AlreadyExists, PreconditionFailed) as error:
            detail = f"{pair.path} was changed by another client during the restore: {error.detail}"
            raise Conflict(detail, outcome="not_applied") from None
        except CorruptData, NotFound:
            # The cluster can raise these errors, too. Only a fault of the backup lets the restore continue.
            chunks = item.chunks if isinstance(item, FileLine) else []
            if (fault := await run_in_thread(self._chunk_reader.find_fault, chunks)) is None:
                raise
            self._corrupt.add(pair.path, fault)

    def _should_keep_existing(self, pair: BackupClusterPair) -> bool:
        if pair.in_cluster is None or self._is_replaceable(pair):
            return False
        if isinstance(pair.in_backup, DirectoryLine):
            return bool(own_metadata(pair.path, pair.in_cluster.metadata))  # an existing directory keeps its metadata
        return self._existing == "skip"

    def _is_replaceable(self, pair: BackupClusterPair) -> bool:
        return self._existing == "replace" and pair.path not in self._locked_directories

    async def _try_write_together(self, batch: _Batch) -> bool:
        """Write small files and directories in one transaction. Return False if the cluster rejects it; the caller
        then writes them individually, so that the error is that of the offending entry."""
        try:
            tx = await run_in_thread(self._build_transaction, batch)
        except CorruptData, NotFound:  # the backup lacks the data of one file
            return False
        try:
            async with self._batch_permits:
                await self._client._commit(tx)
        except RaftfsError as error:
            if not is_batch_rejection(error):
                raise
            return False
        return True

    def _build_transaction(self, batch: _Batch) -> Transaction:
        """Blocks."""
        tx = Transaction()
        for pair, item in batch:
            existing = pair.in_cluster
            if isinstance(item, DirectoryLine):
                if existing is None:
                    tx.mkdir(pair.path, parents=True, exist_ok=True)
                changes = _directory_metadata_changes(pair.path, item, existing)
            else:
                is_large = item.size > limits.INLINE_BYTES_MAX
                data = BackupFileBody(self._chunk_reader, item.chunks)
                body = data if is_large else self._chunk_reader.read_all(item.chunks)
                tx.write(
                    pair.path,
                    body,
                    if_absent=existing is None,
                    if_match=None if existing is None else existing.revision,
                    content_type=item.content_type,
                    metadata=item.metadata,
                    parents=True,
                )
                # A replaced file would keep its owner and mode.
                changes = {} if existing is None else undo_inherited(item.metadata, existing.metadata)
                changes |= restated_checksums(item.metadata)
            if changes:
                tx.set_metadata(pair.path, changes)
        return tx

    async def _restore_directory_times(self, root: Root, started: StoreRevision) -> None:
        """Set the mtimes again that the restore has set and then outdated, by adding entries to the directories."""
        tx = Transaction()
        cluster = await current_tree(self._client)
        async with aclosing(self._iter_pairs(root, cluster)) as pairs:
            async for pair in pairs:
                item, present = pair.in_backup, pair.in_cluster
                if not isinstance(item, DirectoryLine) or present is None or MTIME not in item.metadata:
                    continue
                if present.names_changed_ms and present.revision > started:
                    times = {key: value for key, value in item.metadata.items() if key in TIMES}
                    tx.set_metadata(pair.path, times)
                if len(tx.operations) >= _BATCH_ENTRIES_MAX:
                    await self._client._commit(tx)
                    tx = Transaction()
        if tx.operations:
            await self._client._commit(tx)

    # Verification

    async def _verify_restored_subtree(self, root: Root) -> None:
        """Raises Conflict."""
        cluster = await current_tree(self._client)
        mismatches = Mismatches()
        async with aclosing(self._iter_pairs(root, cluster)) as pairs:
            async for pair in pairs:
                expected = pair.in_backup is not None and not self._is_difference_expected(pair)
                if expected and not await matches_backup(self._client, pair, cluster.revision):
                    mismatches.add(pair.path)
        if mismatches.count:
            raise Conflict(
                "these paths differ from the backup after the restore, so another client is writing to the "
                f"cluster: {mismatches}"
            )
        self._job.revision = cluster.revision

    def _is_difference_expected(self, pair: BackupClusterPair) -> bool:
        """Return True if this restore deliberately leaves the entry different from the backup."""
        if pair.path in self._corrupt.errors:
            return True
        if pair.in_cluster is None or self._is_replaceable(pair):
            return False
        return self._existing == "skip" or (
            isinstance(pair.in_backup, DirectoryLine) and bool(own_metadata(pair.path, pair.in_cluster.metadata))
        )

    def _iter_pairs(self, root: Root, cluster: RemoteTree) -> AsyncGenerator[BackupClusterPair]:
        lines = root.entries(self._contents.entries(self._snapshot_revision))
        tree = (line.with_current_mtime() if isinstance(line, DirectoryLine) else line for line in lines)
        return pair_with_cluster(tree, root.target, cluster)


async def _iter_batches(pairs: AsyncIterator[BackupClusterPair]) -> AsyncGenerator[_Batch]:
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
        if batch and (len(batch) == _BATCH_ENTRIES_MAX or batch_bytes + size > limits.CLIENT_WRITE_BATCH_BYTES):
            yield batch
            batch, batch_bytes = [], 0
        batch.append((pair, item))
        batch_bytes += size
    if batch:
        yield batch


def _entry_bytes(pair: BackupClusterPair, item: EntryLine) -> int:
    """Return about how much an entry adds to a transaction."""
    metadata_bytes = sum(len(name) + len(value) for name, value in item.metadata.items())
    return len(pair.path) + metadata_bytes + (item.size if isinstance(item, FileLine) else 0)


def _directory_metadata_changes(path: str, item: DirectoryLine, existing: TreeEntry | None) -> dict[str, str | None]:
    present = {} if existing is None else own_metadata(path, existing.metadata)
    return {**dict.fromkeys(present), **own_metadata(path, item.metadata)}
