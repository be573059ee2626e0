"""Reads the changed paths of a cluster: single ones in batches, and subtrees page by page."""

from collections.abc import AsyncGenerator, Iterable, Iterator
from contextlib import aclosing
from typing import NamedTuple

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.batched_reads import export_entries
from raftfs.client.export_pages import TreeEntry, TreePage
from raftfs.client.synchronization.tree_comparison import join_continued_entries
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.changed_paths import ChangedPaths, KeyRange
from raftfs.copying.portable.version_export import export_versions, is_plain_file, read_histories
from raftfs.copying.portable.versions import KeyHistory
from raftfs.errors import BadAnswer


class ClusterExport(NamedTuple):
    """The store at ``revision``. The data of small files is included if they have changed after ``data_since``."""

    client: AsyncClient
    revision: StoreRevision
    data_since: int | None = None

    async def entries(self, changed: ChangedPaths) -> AsyncGenerator[list[TreeEntry]]:
        """Yield the changed entries that exist, in the order of the tree. A large file takes several."""
        for ranges in _batches(changed.ranges(is_tree_order=True)):
            found = await self._look_up([one.path for one in ranges if not one.is_below])
            subtrees = {one.path for one in ranges if one.is_below}
            singles = []
            for entry in found:
                if not (entry.more or (entry.type == "directory" and entry.path in subtrees)):
                    singles.append(entry)
                    continue
                yield singles
                singles = []
                async with aclosing(self.subtree(entry.path)) as pages:
                    async for page in pages:
                        yield page
            yield singles

    async def whole_entries(self, changed: ChangedPaths) -> AsyncGenerator[TreeEntry]:
        """Like ``entries``, but yield each file once, with all its chunks."""
        async with aclosing(self.entries(changed)) as pages, aclosing(join_continued_entries(pages)) as entries:
            async for entry in entries:
                yield entry

    async def subtree(self, top: str) -> AsyncGenerator[list[TreeEntry]]:
        """Yield the entries at and below ``top``, which must exist."""
        async with aclosing(
            self.client._export_pages(top, revision=self.revision, data_since=self.data_since)
        ) as pages:
            async for page in pages:
                yield self._checked_entries(page)

    async def _look_up(self, selected: list[str]) -> list[TreeEntry]:
        query = {"revision": str(self.revision)}
        if self.data_since is not None:
            query["data_since"] = str(self.data_since)
        entries = []
        async for page in export_entries(self.client, selected, query):
            entries += self._checked_entries(page)
        return entries

    def _checked_entries(self, page: TreePage) -> list[TreeEntry]:
        if page.revision != self.revision:
            raise BadAnswer(f"the pages of one export have different revisions: {self.revision} and {page.revision}")
        return page.entries

    async def histories(self, changed: ChangedPaths) -> AsyncGenerator[KeyHistory]:
        """Yield the changed histories that have more than a current file without a lock, in byte order."""
        for ranges in _batches(changed.ranges(is_tree_order=False)):
            singles = [one.path for one in ranges if not one.is_below and one.path != paths.ROOT]
            found = await read_histories(
                self.client, singles, revision=self.revision, chunks=True, data_since=self.data_since
            )
            for one in ranges:
                if one.is_below:
                    async with aclosing(self._histories_below(one.path)) as histories:
                        async for history in histories:
                            yield history
                elif (single := found.get(one.path)) and _has_more_than_a_file(single):
                    yield single

    def _histories_below(self, top: str) -> AsyncGenerator[KeyHistory]:
        after = None if top == paths.ROOT else top
        return export_versions(
            self.client, top, revision=self.revision, after=after, former=True, chunks=True, data_since=self.data_since
        )


def _has_more_than_a_file(history: KeyHistory) -> bool:
    return bool(history.former or (history.versions and not is_plain_file(history)))


def _batches(ranges: Iterable[KeyRange]) -> Iterator[list[KeyRange]]:
    """In the order of the tree, the range below a path follows that of the path, and stays in the same batch."""
    batch: list[KeyRange] = []
    for one in ranges:
        if len(batch) >= limits.EXPORT_PATHS_MAX and not one.is_below:
            yield batch
            batch = []
        batch.append(one)
    if batch:
        yield batch
