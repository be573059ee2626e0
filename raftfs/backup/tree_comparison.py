"""Compares a tree in a backup with a tree in a cluster."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from dataclasses import dataclass
from typing import NamedTuple

from blake3 import blake3

from raftfs import buckets, limits, paths
from raftfs.backup.manifest import DirectoryLine, EntryLine, FileLine, path_sort_key
from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreeEntry
from raftfs.disk.file_attributes import MTIME
from raftfs.errors import Conflict, NotFound
from raftfs.revisions import StoreRevision


class Root(NamedTuple):
    """The path ``top`` in a backup, which is restored to the path ``target`` in a cluster."""

    top: str
    target: str

    def relocate(self, path: str) -> str | None:
        """Return where a path of the backup is restored to; None if it is not at or below ``top``."""
        if not paths.is_inside(path, self.top):
            return None
        rest = paths.relative_to(path, self.top)
        return paths.join(self.target, rest) if rest else self.target


@dataclass(frozen=True, slots=True)
class BackupClusterPair:
    """A path in the cluster, with its entries in the backup and in the cluster. At least one of them exists."""

    path: str
    in_backup: EntryLine | None
    in_cluster: TreeEntry | None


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
    root = Root(top, target)
    for item in items:
        if (path := root.relocate(item.path)) is not None:
            yield path, item


async def matches_backup(client: AsyncClient, pair: BackupClusterPair, revision: StoreRevision | None) -> bool:
    """Return True if the cluster's entry has the same type, content, content type and metadata as the backup's. Content
    is compared by chunk digests, or by reading the data if the chunk boundaries differ."""
    item, existing = pair.in_backup, pair.in_cluster
    if item is None or existing is None or isinstance(item, DirectoryLine) != (existing.type == "directory"):
        return False
    if isinstance(item, DirectoryLine):
        if MTIME in item.metadata and MTIME not in existing.metadata:
            return False
        return comparable_metadata(pair.path, item.metadata) == comparable_metadata(pair.path, existing.metadata)
    if (item.size, item.content_type) != (existing.size, existing.content_type):
        return False
    if existing.metadata != item.metadata and existing.metadata != item.record().stored_metadata:
        return False
    if [chunk.length for chunk in item.chunks] == [length for _, length in existing.chunks]:
        return [chunk.digest for chunk in item.chunks] == [digest for digest, _ in existing.chunks]
    return await _has_same_content(client, pair.path, item, revision)


async def describe_conflict(client: AsyncClient, pair: BackupClusterPair, revision: StoreRevision | None) -> str | None:
    """Describe how the cluster's entry keeps it from counting as empty, or return None if it is part of the backup."""
    item, existing = pair.in_backup, pair.in_cluster
    if existing is None:
        return None
    if item is None:
        return "is not in the backup"
    kind = "directory" if isinstance(item, DirectoryLine) else "file"
    if kind != existing.type:
        return f"is a {existing.type}, but a {kind} in the backup"
    if isinstance(item, DirectoryLine):
        present = comparable_metadata(pair.path, existing.metadata)
        if present and present != comparable_metadata(pair.path, item.metadata):
            return "has different metadata than in the backup"
    elif not await matches_backup(client, pair, revision):
        return "already exists with different content or metadata than in the backup"
    return None


async def _has_same_content(client: AsyncClient, path: str, item: FileLine, revision: StoreRevision | None) -> bool:
    at = 0
    for chunk in item.chunks:
        data = await client.read(path, start=at, stop=at + chunk.length, revision=revision)
        if blake3(data).hexdigest() != chunk.digest:
            return False
        at += chunk.length
    return True


def own_metadata(directory: str, metadata: dict[str, str]) -> dict[str, str]:
    """Return the metadata without the configuration of a bucket, which is restored separately."""
    return buckets.without_reserved_keys(metadata) if buckets.is_bucket_path(directory) else metadata


def comparable_metadata(directory: str, metadata: dict[str, str]) -> dict[str, str]:
    """Also leave out the mtime, which changes with the directory's entries."""
    return {key: value for key, value in own_metadata(directory, metadata).items() if key != MTIME}


class Mismatches:
    """Counts the paths at which a cluster differs from a backup, and describes the first few."""

    def __init__(self) -> None:
        self.count = 0
        self._descriptions: list[str] = []

    def add(self, description: str) -> None:
        self.count += 1
        if len(self._descriptions) < limits.BACKUP_LINES_MAX:
            self._descriptions.append(description)

    def raise_after_restore(self) -> None:
        if self.count:
            raise Conflict(
                "these paths differ from the backup after the restore, so another client is writing to the "
                f"cluster: {self}"
            )

    def __str__(self) -> str:
        unlisted = self.count - len(self._descriptions)
        return "; ".join(self._descriptions) + (f", and {unlisted} more" if unlisted else "")
