"""The three trees that a failback compares, and the comparisons of their entries."""

from typing import NamedTuple

from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree, is_same_entry
from raftfs.copying.backup.tree_comparison import has_same_data
from raftfs.copying.replication.files.etags import is_same_except_etag, with_etag_of


class Trees(NamedTuple):
    """``old``: the old source's tree when it became read-only. ``common``: the last tree that both clusters had, as the
    cluster ``promoted`` stores it; None if it is unknown."""

    old: RemoteTree
    common: RemoteTree | None
    promoted: AsyncClient

    async def current(self) -> RemoteTree:
        return RemoteTree(self.promoted, await self.promoted.revision())

    async def was_deleted(self, path: str) -> bool:
        """Return True if the old source has deleted or moved away the entry, even if the path has another one now."""
        before = None if self.common is None else await self.common.entry(path)
        if before is None:
            return False
        after = await self.old.entry(path)
        # A copy that did not get the time of its original has a later one.
        return after is None or after.created_ms > before.created_ms


def has_become_private(new: TreeEntry, old: TreeEntry) -> bool:
    return old.public and not new.public


def is_untouched(present: TreeEntry | None, common: TreeEntry | None) -> bool:
    """Return True if the promoted cluster has not changed a path. A merged revocation does not count as a change."""
    if present is None or common is None:
        return present is common
    if present.revision == common.revision:
        return True
    has_same_data = present.contents_revision == common.contents_revision and is_same_entry(present, common)
    return has_same_data and has_become_private(present, common)


async def is_same_ignoring_chunking(new: TreeEntry, tree: RemoteTree, theirs: TreeEntry) -> bool:
    """Return True if two files differ at most in their chunk boundaries."""
    if is_same_except_etag(new, theirs):
        return True
    new = with_etag_of(new, theirs)
    if new.type != theirs.type or new.size != theirs.size:
        return False
    if new.content_type != theirs.content_type or new.metadata != theirs.metadata:
        return False
    return await has_same_data(tree.client, theirs, tree.revision, new.chunks)
