"""Adds the past to a backup: noncurrent versions and delete markers, the locks of all versions, and snapshots.

What is deleted while the backup runs is left out. So is what the cluster cannot read, because a lost old version must
not leave the current files without a backup.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing, closing
from typing import Final

import msgspec

from raftfs import limits, paths
from raftfs.backup.chunk_saver import ChunkSaver, FileData
from raftfs.backup.manifest import (
    AbsentLine,
    BackupChunk,
    Difference,
    EntryLine,
    FileLine,
    ManifestWriter,
    SnapshotLine,
    VersionLine,
    build_entry_line,
)
from raftfs.backup.snapshot_trees import SnapshotTrees
from raftfs.backup.tree_comparison import BackupClusterPair, ClusterTree, pair_entries_by_path
from raftfs.client import AsyncClient
from raftfs.errors import (
    ChunkUnavailable,
    CorruptData,
    IsADirectory,
    NotADirectory,
    NotFound,
    Pruned,
    RangeNotSatisfiable,
)
from raftfs.models.configuration import SnapshotRecord
from raftfs.portable.omissions import Omissions
from raftfs.portable.version_export import export_versions, read_histories
from raftfs.portable.version_plan import match_versions
from raftfs.portable.versions import StoredVersion
from raftfs.revisions import StoreRevision

_BATCH_ENTRIES_MAX: Final = limits.EXPORT_PAGE_ENTRIES_DEFAULT
_READ_ERRORS: Final = (
    ChunkUnavailable,
    CorruptData,
    IsADirectory,
    NotADirectory,
    NotFound,
    Pruned,
    RangeNotSatisfiable,
)
_DELETED: Final = "deleted during the backup"
_UNREADABLE: Final = "the cluster cannot read the data; run `raftfs doctor`"


class HistoryBackup:
    def __init__(
        self,
        client: AsyncClient,
        saver: ChunkSaver,
        writer: ManifestWriter,
        revision: StoreRevision,
        omissions: Omissions,
    ) -> None:
        self._client = client
        self._saver = saver
        self._writer = writer
        self._revision = revision
        self._omissions = omissions
        self.unreadable = 0  # the versions and snapshots that are left out although they still exist
        self.snapshots = 0

    # Versions

    async def add_versions(self, data_since: int) -> None:
        batch: list[StoredVersion] = []
        batch_bytes = 0
        histories = export_versions(self._client, revision=self._revision, chunks=True, data_since=data_since)
        async with aclosing(histories):
            async for history in histories:
                for version in history.versions:
                    batch.append(version)
                    batch_bytes += len(version.data or b"")
                    if len(batch) >= _BATCH_ENTRIES_MAX or batch_bytes >= limits.BACKUP_BUNDLE_BYTES:
                        await self._add_version_batch(batch)
                        batch = []
                        batch_bytes = 0
        await self._add_version_batch(batch)

    async def _add_version_batch(self, batch: list[StoredVersion]) -> None:
        """Save the data of the versions, then write their lines. Halve the batch to find those that cannot be read."""
        files = [FileData(one.record.path, one.at, one.record.chunks, one.data) for one in batch]
        try:
            await self._saver.save(files)
        except _READ_ERRORS:
            if len(batch) > 1:
                await self._add_version_batch(batch[: len(batch) // 2])
                await self._add_version_batch(batch[len(batch) // 2 :])
            else:
                self._omit("version", batch[0].record.path, is_deleted=not await self._exists(batch[0]))
        else:
            await asyncio.to_thread(self._write_version_lines, batch)

    def _write_version_lines(self, batch: list[StoredVersion]) -> None:
        for version in batch:
            chunks = self._saver.locate(version.record.chunks)
            self._writer.add(VersionLine(msgspec.structs.replace(version.record, chunks=[]), chunks))
        self._writer.flush()

    async def _exists(self, version: StoredVersion) -> bool:
        """The error does not tell: once a version is deleted, a read at its revision can find another one."""
        path = version.record.path
        history = (await read_histories(self._client, [path], revision=self._revision))[path]
        return match_versions([version.record], history.versions) != [None]

    def _omit(self, what: str, example: str, *, is_deleted: bool) -> None:
        if is_deleted:
            self._omissions.add(what, _DELETED, example)
        else:
            self._omissions.add(what, _UNREADABLE, example)
            self.unreadable += 1

    # Snapshots

    async def add_snapshots(
        self,
        snapshots: Sequence[SnapshotRecord],
        read_current_tree: Callable[[], Iterator[EntryLine]],
        previous: SnapshotTrees | None,
    ) -> None:
        """Add the trees of the snapshots, newest first. ``previous``: those of an earlier backup of the same history.
        Nothing is written to the manifest while ``read_current_tree`` may be reading it."""
        with closing(SnapshotTrees(self._revision)) as trees:
            base: int = self._revision
            for revision in sorted({StoreRevision(one.revision) for one in snapshots}, reverse=True):
                names = [one.name for one in snapshots if one.revision == revision]
                try:
                    if revision != base:
                        if not await asyncio.to_thread(self._try_reuse, previous, trees, revision, base):
                            await self._export_differences(trees, revision, trees.entries(base, read_current_tree()))
                        trees.bases[revision] = base
                except (ChunkUnavailable, CorruptData, NotFound, Pruned) as error:
                    trees.discard(revision)
                    for name in names:
                        self._omit("snapshot", name, is_deleted=isinstance(error, NotFound | Pruned))
                else:
                    base = revision
                    self.snapshots += len(names)
            await asyncio.to_thread(self._write_snapshot_lines, trees)

    def _try_reuse(self, previous: SnapshotTrees | None, trees: SnapshotTrees, revision: int, base: int) -> bool:
        """Copy the differences from the previous backup, if it has them: the trees of two snapshots never change."""
        if previous is None or previous.bases.get(revision) != base:
            return False
        for line in previous.differences(revision):
            if isinstance(line, FileLine) and not all(map(self._saver.has, line.chunks)):
                return False
        trees.add(revision, previous.differences(revision))
        return True

    async def _export_differences(
        self, trees: SnapshotTrees, revision: StoreRevision, base: Iterator[EntryLine]
    ) -> None:
        batch: list[BackupClusterPair] = []
        snapshot = ClusterTree(self._client, paths.ROOT, revision)
        async with aclosing(pair_entries_by_path(((line.path, line) for line in base), snapshot)) as pairs:
            async for pair in pairs:
                if _differs(pair):
                    batch.append(pair)
                if len(batch) >= _BATCH_ENTRIES_MAX:
                    await self._add_differences(trees, revision, batch)
                    batch = []
        await self._add_differences(trees, revision, batch)

    async def _add_differences(
        self, trees: SnapshotTrees, revision: StoreRevision, batch: list[BackupClusterPair]
    ) -> None:
        entries = [pair.in_cluster for pair in batch if pair.in_cluster is not None]
        await self._saver.save([FileData(entry.path, revision, entry.chunks) for entry in entries])
        await asyncio.to_thread(trees.add, revision, map(self._build_difference, batch))

    def _build_difference(self, pair: BackupClusterPair) -> Difference:
        if pair.in_cluster is None:
            return AbsentLine(pair.path)
        return build_entry_line(pair.in_cluster, self._saver.locate(pair.in_cluster.chunks))

    def _write_snapshot_lines(self, trees: SnapshotTrees) -> None:
        for revision, base in trees.bases.items():
            self._writer.add(SnapshotLine(revision, base))
            for number, line in enumerate(trees.differences(revision), 1):
                self._writer.add(line)
                if number % _BATCH_ENTRIES_MAX == 0:
                    self._writer.flush()


def _differs(pair: BackupClusterPair) -> bool:
    line, entry = pair.in_backup, pair.in_cluster
    if line is None or entry is None:
        return True
    chunks: list[BackupChunk] = line.chunks if isinstance(line, FileLine) else []
    if [(chunk.digest, chunk.length) for chunk in chunks] != entry.chunks:
        return True
    return build_entry_line(entry, chunks) != line
