"""Decides which of the old source's changes a failback merges.

The objects in a bucket refer to each other, as a table's manifest names its data files. Merging them one by one could
combine two valid states into an invalid one, so the operator has to name them.
"""

from collections.abc import Set
from contextlib import aclosing
from typing import Final

from raftfs.client.export_pages import TreeEntry
from raftfs.common import buckets, paths
from raftfs.copying.replication.failback.record import Choice, Remainder
from raftfs.copying.replication.failback.trees import Trees
from raftfs.copying.replication.files.etags import without_copied_etag

_S3_KEY_PREFIX: Final = "s3:"


def top_level_path(path: str) -> str:
    return buckets.bucket_of(path) or path


class Selection:
    """Applies a ``choice`` to a new failback, or to the ``remainder`` of a finished one."""

    def __init__(self, trees: Trees, choice: Choice, remainder: Remainder | None = None) -> None:
        self.trees = trees
        self.named = frozenset(choice.named)
        self.remainder = remainder
        self._auto_merge = choice.auto_merge and remainder is None
        self._preserved = {paths.ROOT} if remainder is None else set(remainder.preserved)
        self._merged = set() if remainder is None else set(remainder.merged)
        self._is_bucket = {paths.ROOT: False}  # decided once, so that no directory is merged in part

    def is_pending(self, path: str) -> bool:
        """Return False if a change at this path was merged before. Merging it again could undo later changes."""
        return _is_in(path, self._preserved) and not _is_in(path, self._merged)

    async def merges(self, path: str) -> bool:
        if not self.is_pending(path):
            return False
        if _is_in(path, self.named):
            return True
        return self._auto_merge and not await self.is_in_bucket(path)

    def leads_to_named_path(self, directory: str) -> bool:
        return any(paths.is_inside(path, directory) and self.is_pending(path) for path in self.named)

    async def is_in_bucket(self, path: str) -> bool:
        """Return True if either cluster has created the top-level directory as a bucket, or written it through S3."""
        top = top_level_path(path)
        if top not in self._is_bucket:
            self._is_bucket[top] = await self._search_for_s3_metadata(top)
        return self._is_bucket[top]

    async def _search_for_s3_metadata(self, top: str) -> bool:
        for tree in (self.trees.old, self.trees.common, await self.trees.current()):
            if tree is None:
                continue
            # No snapshot protects the current tree, so a busy file's version can be pruned during the search.
            async with aclosing(tree._replace(pruned=[]).entries(top)) as entries:
                async for entry in entries:
                    is_top_level_file = entry.path == top and entry.type == "file"
                    if not is_top_level_file and _has_s3_metadata(entry):
                        return True
        return False


def _has_s3_metadata(entry: TreeEntry) -> bool:
    """That is a bucket's creation mark, settings or import receipt, or the checksum that a gateway stores."""
    keys = without_copied_etag(entry.metadata)
    return any(key.startswith(_S3_KEY_PREFIX) or key in buckets.RESERVED_KEYS for key in keys)


def _is_in(path: str, tops: Set[str]) -> bool:
    return path in tops or not tops.isdisjoint(paths.ancestors(path))
