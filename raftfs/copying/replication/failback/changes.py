"""Lists the old source's changes of files that the promoted cluster lacks. It writes nothing."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree, pair_by_path
from raftfs.common import buckets
from raftfs.copying.replication.failback.report import FailbackChange
from raftfs.copying.replication.failback.restrictions import added_restrictions
from raftfs.copying.replication.failback.selection import Selection
from raftfs.copying.replication.failback.trees import has_become_private, is_same_ignoring_chunking, is_untouched
from raftfs.copying.replication.failures import path_too_long_message


async def iter_changes(selection: Selection, top: str) -> AsyncGenerator[FailbackChange]:
    trees = selection.trees
    current = (await trees.current())._replace(pruned=[])  # no snapshot protects it
    base = trees.common or current
    async with (
        aclosing(trees.old.entries(top)) as new_entries,
        aclosing(base.entries(top)) as old_entries,
        aclosing(current.entries(top)) as present_entries,
        aclosing(pair_by_path(new_entries, old_entries)) as pairs,
        aclosing(pair_by_path(pairs, present_entries)) as triples,
    ):
        async for path, pair, present in triples:
            if pair is None or not selection.is_pending(path):
                continue
            _, new, old = pair
            if selection.remainder is None and new and old and present:
                if has_become_private(new, old) and present.public and present.chunks == old.chunks:
                    yield FailbackChange(new.type, path, "made private", is_merged=True)
                if added_restrictions(new, old if trees.common else None, present):
                    yield FailbackChange(new.type, path, "public access restricted", is_merged=True)
            if trees.common is None:
                old = None
            if await _is_same(new, base, old) or await _has_change(current, present, new, old):
                continue
            is_merged = await selection.merges(path) and not path_too_long_message(path)
            yield _describe(new, old, present, is_merged=is_merged)


async def _is_same(new: TreeEntry | None, tree: RemoteTree, other: TreeEntry | None) -> bool:
    if new is None or other is None:
        return new is other
    return await is_same_ignoring_chunking(new, tree, other)


async def _has_change(
    current: RemoteTree, present: TreeEntry | None, new: TreeEntry | None, old: TreeEntry | None
) -> bool:
    """Return True if the ``present`` entry already has the change from ``old`` to ``new``."""
    if new is None or present is None or "file" in (new.type, present.type):
        return await _is_same(new, current, present)
    before = {} if old is None else old.metadata
    changed = {key for key, _ in new.metadata.items() ^ before.items()}
    changed.discard(buckets.TOGGLES_KEY)  # each cluster has its own revisions
    return all(present.metadata.get(key) == new.metadata.get(key) for key in changed)


def _describe(
    new: TreeEntry | None, old: TreeEntry | None, present: TreeEntry | None, *, is_merged: bool
) -> FailbackChange:
    entry = new or old
    assert entry is not None
    if new is None:
        detail = "deleted"
    elif old is None:
        detail = "created"
    else:
        detail = "changed"
    return FailbackChange(entry.type, entry.path, detail, is_merged, is_conflict=not is_untouched(present, old))
