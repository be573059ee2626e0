"""Restores files with ordinary writes, as new versions: selected paths, or a whole tree into a cluster or with a
token that cannot take the original versions.

All conflicts with existing files are detected before the first write. Files that already match the backup count as
restored, so an interrupted restore can be resumed by running it again.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator
from contextlib import AsyncExitStack, aclosing, closing, suppress
from typing import Final, Literal, TypeAlias

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.omissions import Omissions as UnreadableFiles
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import BatchLimit, for_each, is_batch_rejection
from raftfs.client.checksums import restated_checksums
from raftfs.client.export_pages import TreeEntry
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.client.threads import run_in_thread
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MTIME, TIMES, undo_inherited
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.chunk_reader import BackupFileBody
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine, FileLine
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.backup.restoring.directory_settings import BucketSettingsRestorer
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
from raftfs.models import RetentionMode

_BATCH_ENTRIES_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 4  # an entry takes up to two operations

Existing = Literal["refuse", "replace", "skip"]
"""The treatment of a file that exists and differs from the backup."""

_Batch: TypeAlias = list[tuple[BackupClusterPair, EntryLine]]
"""Paths to restore, each with its entry in the backup."""


class FileRestore:
    """Restores the ``roots`` of the tree that ``read_tree`` yields. With ``is_full``, the cluster must have nothing
    else. ``keeps_authors`` requires ``admin:/``."""

    def __init__(
        self,
        client: AsyncClient,
        contents: BackupContents,
        read_tree: Callable[[], Generator[EntryLine]],
        roots: list[Root],
        omissions: Omissions,
        *,
        existing: Existing,
        is_full: bool,
        keeps_authors: bool,
    ) -> None:
        self._client = client
        self._info = contents.info
        self._chunk_reader = contents.chunks
        self._read_tree = read_tree
        self._roots = roots
        self._omissions = omissions
        self._existing = existing
        self._is_full = is_full
        self._may_keep_authors = keeps_authors
        self._keeps_authors = False  # only if there are any, because it takes transactions
        self._batch_limit = BatchLimit()
        self._buckets = BucketSettingsRestorer(client, omissions, is_full=is_full)
        # The cluster's directories with object lock, whose metadata is kept, and the modes of their default retentions.
        self._locked_directories: dict[str, RetentionMode | None] = {}
        self._has_directory_times = False
        self._files = 0  # to restore
        self._corrupt = UnreadableFiles()  # those whose data in the backup is corrupt or missing
        self.size = 0
        self.written = 0
        self.same = 0
        self.skipped = 0

    async def run(
        self,
        preview: Callable[[BackupClusterPair], None],
        prepare: Callable[[], Awaitable[None]],
        report: ProgressCallback | None,
        concurrency: int,
    ) -> StoreRevision:
        """Restore and verify the files, and return the revision at which they were verified. ``preview`` is called for
        each entry, and then ``prepare`` before the first write."""
        self._locked_directories = {one.path: one.mode for one in await self._client.admin.retention.show_all()}
        async with AsyncExitStack() as stack:
            pinned = None
            with suppress(Forbidden):  # without permission to read everything, continue without a pinned revision
                pinned = await stack.enter_async_context(pinned_revision(self._client))
            revisions = [await self._check_conflicts(top, target, pinned, preview) for top, target in self._roots]
            await prepare()
            await self._buckets.restore(with_authors=self._keeps_authors)
            if self._keeps_authors:
                await self._restore_directories_first(revisions[0])
            tally = Tally(report, self.size, self._files)
            for (top, target), revision in zip(self._roots, revisions, strict=True):
                await self._restore_subtree(top, target, revision, tally, concurrency)
        if self._has_directory_times:
            for (top, target), revision in zip(self._roots, revisions, strict=True):
                await self._restore_directory_times(top, target, revision)
        reached = StoreRevision(0)
        for top, target in self._roots:
            reached = await self._verify_restored_subtree(top, target)
        try:
            self._corrupt.raise_if_any()
        except RaftfsError as error:
            error.detail += (
                ". All other files were restored and verified, but no lifecycle rules or locks. Repeat the restore "
                "with an intact copy of this backup, or restore these paths from another backup"
            )
            raise
        return reached

    # Checking for conflicts

    async def _check_conflicts(
        self, top: str, target: str, revision: StoreRevision | None, preview: Callable[[BackupClusterPair], None]
    ) -> StoreRevision:
        """Reject the restore if existing entries at ``target`` conflict with the backup. Compare at ``revision`` (by
        default the current one), and return the revision that was used."""
        if revision is None:
            revision = await self._client.revision()
        cluster = RemoteTree(self._client, revision)
        conflicts = Mismatches()
        is_in_backup = False
        async with aclosing(self._iter_pairs(top, target, cluster)) as pairs:
            async for pair in pairs:
                if pair.in_backup is not None:
                    is_in_backup = True
                    self._take_note_of(pair, pair.in_backup)
                    preview(pair)
                if (fault := await self._describe_restore_conflict(pair, cluster)) is not None:
                    conflicts.add(f"{pair.path} {fault}")
        if not is_in_backup:
            raise NotFound(f"backup {self._info.name} does not contain {top}")
        if conflicts.count and self._is_full:
            raise Conflict(f"the cluster is not empty: {conflicts}. Nothing was written", outcome="not_applied")
        if conflicts.count:
            raise AlreadyExists(f"{conflicts}. Nothing was written", outcome="not_applied")
        return cluster.revision

    def _take_note_of(self, pair: BackupClusterPair, item: EntryLine) -> None:
        if item.author is not None and self._may_keep_authors:
            self._keeps_authors = True
        elif item.author is not None and self._is_full:
            self._omissions.add("author", "that requires admin:/", pair.path)
        if isinstance(item, DirectoryLine):
            self._buckets.preview(pair.path, item, pair.in_cluster)
            self._has_directory_times |= MTIME in item.metadata
        else:
            self._files += 1
            self.size += item.size

    async def _describe_restore_conflict(self, pair: BackupClusterPair, cluster: RemoteTree) -> str | None:
        item, existing = pair.in_backup, pair.in_cluster
        if existing is None:
            if self._is_full and self._locked_directories:
                self._reject_default_retention(pair.path)
            return None
        if item is None and not self._is_full:
            return None
        if isinstance(item, DirectoryLine) and existing.type == "directory":
            if not self._is_full or pair.path in self._locked_directories:
                return None
        elif isinstance(item, FileLine) and existing.type == "file" and self._existing != "refuse":
            return None
        return await describe_conflict(self._client, pair, cluster.revision)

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
        async with aclosing(self._iter_pairs("/", "/", RemoteTree(self._client, revision))) as pairs:
            missing = (one async for one in pairs if isinstance(one.in_backup, DirectoryLine) and not one.in_cluster)
            async for batch in _iter_batches(missing, self._batch_limit):
                await self._client._commit(self._build_transaction(batch))

    async def _restore_subtree(
        self, top: str, target: str, revision: StoreRevision, tally: Tally, concurrency: int
    ) -> None:
        pairs = self._iter_pairs(top, target, RemoteTree(self._client, revision))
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
                self.same += 1
            elif self._should_keep_existing(pair):
                self.skipped += 1
            else:
                missing.append((pair, item))
        if len(missing) < 2 or not await self._try_write_together(missing):
            for pair, item in missing:
                await self._restore_entry(pair, item)
        self.written += len(missing)

    async def _restore_entry(self, pair: BackupClusterPair, item: EntryLine) -> None:
        try:
            if self._keeps_authors:
                await self._restore_with_author(pair, item)
            elif isinstance(item, DirectoryLine):
                await self._restore_directory(pair, item)
            else:
                await self._restore_file(pair, item)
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
        started_s = time.monotonic()
        try:
            await self._client._commit(tx)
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
                changes = {} if existing is None else undo_inherited(item.metadata, existing.metadata)
                changes |= restated_checksums(item.metadata)
            if changes:
                tx.set_metadata(pair.path, changes)
            if self._keeps_authors:
                tx._attribute_to(item.author)
        return tx

    async def _restore_with_author(self, pair: BackupClusterPair, item: EntryLine) -> None:
        """Write one entry in a transaction, because no other request can carry an author."""
        try:
            await self._client._commit(await run_in_thread(self._build_transaction, [(pair, item)]))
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
        data: BackupFileBody | bytes = BackupFileBody(self._chunk_reader, item.chunks)
        if item.size <= limits.BUFFERED_BODY_BYTES_MAX:
            data = await run_in_thread(self._chunk_reader.read_all, item.chunks)
        try:
            written = await self._client.write(
                pair.path,
                data,
                if_absent=existing is None,
                if_match=None if existing is None else existing.revision,
                content_type=item.content_type,
                metadata=item.metadata,
                parents=True,
            )
            changes = undo_inherited(item.metadata, written.metadata)  # a replaced file keeps its owner and mode
            changes |= restated_checksums(item.metadata, written.metadata)
            if changes:
                tx = Transaction()
                tx.set_metadata(pair.path, changes, if_match=written.revision)
                await self._client._commit(tx)
        except (AlreadyExists, PreconditionFailed) as error:
            raise _changed_during_restore(pair.path, error) from None

    async def _restore_directory_times(self, top: str, target: str, started: StoreRevision) -> None:
        """Set the mtimes again that the restore has set and then outdated, by adding entries to the directories."""
        tx = Transaction()
        cluster = await current_tree(self._client)
        async with aclosing(self._iter_pairs(top, target, cluster)) as pairs:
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

    async def _verify_restored_subtree(self, top: str, target: str) -> StoreRevision:
        """Compare the restored ``target`` with the backup's ``top``; return the revision compared. Raises Conflict."""
        cluster = await current_tree(self._client)
        mismatches = Mismatches()
        async with aclosing(self._iter_pairs(top, target, cluster)) as pairs:
            async for pair in pairs:
                expected = pair.in_backup is not None and not self._is_difference_expected(pair)
                stray = pair.in_backup is None and self._is_full
                if stray or (expected and not await matches_backup(self._client, pair, cluster.revision)):
                    mismatches.add(pair.path)
        mismatches.raise_after_restore()
        return cluster.revision

    def _is_difference_expected(self, pair: BackupClusterPair) -> bool:
        """Return True if this restore deliberately leaves the entry different from the backup."""
        if pair.path in self._corrupt.errors:
            return True
        if pair.in_cluster is None or self._is_replaceable(pair):
            return False
        return self._existing == "skip" or (
            isinstance(pair.in_backup, DirectoryLine) and bool(own_metadata(pair.path, pair.in_cluster.metadata))
        )

    async def _iter_pairs(self, top: str, target: str, cluster: RemoteTree) -> AsyncGenerator[BackupClusterPair]:
        with closing(self._read_tree()) as tree:
            async with aclosing(pair_with_cluster(tree, Root(top, target), cluster)) as pairs:
                async for pair in pairs:
                    yield pair


async def _iter_batches(pairs: AsyncIterator[BackupClusterPair], limit: BatchLimit) -> AsyncGenerator[_Batch]:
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
    present = {} if existing is None else own_metadata(path, existing.metadata)
    return {**dict.fromkeys(present), **own_metadata(path, item.metadata)}
