"""Compares a tree in a backup with a tree in a cluster."""

from collections.abc import AsyncGenerator, Generator
from contextlib import aclosing, closing
from dataclasses import dataclass
from typing import NamedTuple

from blake3 import blake3
from msgspec.structs import replace

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.chunk_lists import chunks_with_offsets
from raftfs.client.api.store import StoreCalls
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree, pair_by_path
from raftfs.common import buckets, paths
from raftfs.common.disk.file_attributes import MTIME
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine
from raftfs.models.configuration import PathRecord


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

    def entries(self, tree: Generator[EntryLine]) -> Generator[EntryLine]:
        """Yield the entries at and below ``top``, which are consecutive, with the paths that they are restored to."""
        is_inside = False
        with closing(tree):
            for line in tree:
                if (path := self.relocate(line.path)) is not None:
                    is_inside = True
                    yield replace(line, path=path)
                elif is_inside:
                    return

    def records[Record: PathRecord](self, records: list[Record] | None) -> list[Record]:
        """Return the records at and below ``top``, with the paths that they are restored to."""
        return [one.model_copy(update={"path": path}) for one in records or () if (path := self.relocate(one.path))]


@dataclass(frozen=True, slots=True)
class BackupClusterPair:
    """A path in the cluster, with its entries in the backup and in the cluster. At least one of them exists."""

    path: str
    in_backup: EntryLine | None
    in_cluster: TreeEntry | None


async def current_tree(client: AsyncClient) -> RemoteTree:
    return RemoteTree(client, await client.revision())


async def pair_with_cluster(
    lines: Generator[EntryLine], top: str, cluster: RemoteTree
) -> AsyncGenerator[BackupClusterPair]:
    """Pair the ``Root.entries`` of a backup with the cluster's entries at and below ``top``."""

    async def read_backup() -> AsyncGenerator[EntryLine]:
        with closing(lines):
            for line in lines:
                yield line

    async with (
        aclosing(read_backup()) as in_backup,
        aclosing(cluster.entries(top)) as in_cluster,
        aclosing(pair_by_path(in_backup, in_cluster)) as pairs,
    ):
        async for pair in pairs:
            yield BackupClusterPair(*pair)


async def matches_backup(client: AsyncClient, pair: BackupClusterPair, revision: StoreRevision | None) -> bool:
    """Return True if the cluster's entry has the same type, content, content type and metadata as the backup's."""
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
    return await has_same_data(client, existing, revision, [(one.digest, one.length) for one in item.chunks])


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


async def has_same_data(
    client: StoreCalls, file: TreeEntry, revision: StoreRevision | None, chunks: list[tuple[str, int]]
) -> bool:
    """Compare a file with chunks that add up to its size: by their digests, or by its data if the boundaries differ."""
    if [length for _, length in chunks] == [length for _, length in file.chunks]:
        return chunks == file.chunks
    for chunk in chunks_with_offsets(chunks):
        data = await client.read(file.path, start=chunk.start, stop=chunk.start + chunk.length, at=revision)
        if blake3(data).hexdigest() != chunk.digest:
            return False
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

    def __str__(self) -> str:
        unlisted = self.count - len(self._descriptions)
        return "; ".join(self._descriptions) + (f", and {unlisted} more" if unlisted else "")
