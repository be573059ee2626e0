"""Adds the snapshots to a backup, each as its differences from the next later tree.

The tree of a snapshot never changes. Its differences do only if it gets another successor, and then only at the paths
in which the old and the new successor differ. A new snapshot starts with no differences from itself.
"""

from collections.abc import Sequence
from contextlib import aclosing, closing

from raftfs import limits
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.methods import Snapshots
from raftfs.client.synchronization.tree_comparison import pair_by_path
from raftfs.client.threads import run_in_thread
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.manifest import AbsentLine, CorruptSegment, Difference, build_entry_line
from raftfs.copying.backup.archive.segments import SectionWriter
from raftfs.copying.backup.changed_paths import ChangedPaths, add_reported_changes
from raftfs.copying.backup.creating.base_backup import BaseBackup, SnapshotSection
from raftfs.copying.backup.creating.chunk_saver import ChunkSaver, FileData
from raftfs.copying.backup.creating.cluster_export import ClusterExport
from raftfs.copying.backup.creating.version_backup import UNREADABLE
from raftfs.copying.backup.gaps import DELETED
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import ChunkUnavailable, CorruptData, NotFound, Pruned
from raftfs.models.configuration import SnapshotRecord


class SnapshotBackup:
    def __init__(self, saver: ChunkSaver, base: BaseBackup | None) -> None:
        self._saver = saver
        self._client = saver.client
        self._base = base

    async def add(
        self, snapshots: Sequence[SnapshotRecord], current: StoreRevision, omissions: Omissions
    ) -> dict[int, SnapshotSection]:
        """Return the sections by revision, newest first. A snapshot at the ``current`` revision needs none."""
        sections: dict[int, SnapshotSection] = {}
        waiting = sorted({StoreRevision(one.revision) for one in snapshots} - {current})
        while waiting:
            revision = waiting.pop()
            successor = StoreRevision(min(sections, default=current))
            try:
                sections[revision] = await self._write_section(revision, successor)
            except CorruptSegment:
                raise
            except (ChunkUnavailable, CorruptData, NotFound, Pruned) as error:
                is_deleted = isinstance(error, NotFound | Pruned)
                if is_deleted and successor != current and not await self._exists(successor):
                    waiting.append(revision)  # the error may be that of the successor
                    del sections[successor]
                    revision = successor
                for one in snapshots:
                    if one.revision == revision:
                        omissions.add("snapshot", DELETED if is_deleted else UNREADABLE, one.name)
        return sections

    async def _exists(self, revision: int) -> bool:
        return any(one.revision == revision for one in await Snapshots(self._client).list())

    async def _write_section(self, revision: StoreRevision, successor: StoreRevision) -> SnapshotSection:
        old = SnapshotSection(revision)
        if self._base is not None:
            old = self._base.snapshots.get(revision, old)
        if old.base == successor:
            return old
        with closing(ChangedPaths()) as changed:
            await self._add_changes(changed, min(old.base, successor), max(old.base, successor))
            if self._base is not None:
                await run_in_thread(self._saver.catalog.add_lines, self._base.changed_lines(old.segments, changed))
            writer = SectionWriter(self._saver.target, "snapshot", old.segments, changed)
            batch: dict[str, TreeEntry | None] = {}  # the snapshot's entries, where they differ
            own = ClusterExport(self._client, revision).whole_entries(changed)
            later = ClusterExport(self._client, successor).whole_entries(changed)
            async with aclosing(own), aclosing(later), aclosing(pair_by_path(own, later)) as pairs:
                async for path, entry, other in pairs:
                    if entry is None or other is None or not _has_same_line(entry, other):
                        batch[path] = entry
                    if len(batch) >= limits.EXPORT_PAGE_ENTRIES_DEFAULT:
                        await self._add_batch(writer, revision, batch)
                        batch = {}
            await self._add_batch(writer, revision, batch)
            return SnapshotSection(successor, await run_in_thread(writer.finish))

    async def _add_changes(self, changed: ChangedPaths, older: int, newer: int) -> None:
        """Add the paths at which two trees may differ. The base knows them for its own trees, however old they are."""
        base = self._base
        while base is not None and older in base.snapshots and older < newer:
            if newer < base.header.revision and not base.has_tree(newer):
                break
            segments = base.snapshots[older].segments
            await run_in_thread(changed.add_paths, base.paths(segments))
            await run_in_thread(self._saver.catalog.add_lines, base.lines(segments))
            older = base.snapshots[older].base
        try:
            if older < newer:
                await add_reported_changes(self._client, changed, older, newer)
        except Pruned:
            changed.add_trees([paths.ROOT])

    async def _add_batch(
        self, writer: SectionWriter, revision: StoreRevision, batch: dict[str, TreeEntry | None]
    ) -> None:
        await self._saver.save([FileData(path, revision, entry.chunks) for path, entry in batch.items() if entry])
        await run_in_thread(writer.add, ((path, self._build_line(path, entry)) for path, entry in batch.items()))

    def _build_line(self, path: str, entry: TreeEntry | None) -> Difference:
        if entry is None:
            return AbsentLine(path)
        return build_entry_line(entry, self._saver.locate(entry.chunks))


def _has_same_line(one: TreeEntry, other: TreeEntry) -> bool:
    return one.chunks == other.chunks and build_entry_line(one, []) == build_entry_line(other, [])
