"""Invalidates cached inodes as the watch reports changes.

The mount's own changes are reported too, and skipped because the cached entry already has their revision.
"""

from __future__ import annotations

import asyncio
from typing import Final

from raftfs import paths
from raftfs.errors import RaftfsError
from raftfs.models import Change, WatchEvent
from raftfs.mount.cache.inodes import Node
from raftfs.mount.cache.kernel_names import note_moved
from raftfs.mount.cache.view import View
from raftfs.mount.kernel.channel import Refusal

_PAUSE_S: Final = 1.0
_KEEPS_NAMES: Final = frozenset({"modified", "metadata"})
"""The kinds of change that leave all names pointing to the same files."""


class Coherence:
    """Watches the mounted path, and applies its changes to the ``InodeTable``."""

    def __init__(self, view: View) -> None:
        self._view, self._tree, self._freshness = view, view.tree, view.freshness
        self._refreshing: dict[Node, asyncio.Task[None]] = {}  # for stale open files

    async def follow(self) -> None:
        """Apply the store's changes until cancelled. Raise Pruned if the store no longer has all unreported changes.

        Changes from before the watch starts are not reported, so everything cached is first marked as stale.
        """
        top = self._tree.top
        since = (await self._view.store.read_entry(top, is_directory=True)).revision
        self._mark_all_stale(self._tree.root, since)
        self._freshness.note_reported(since)
        self._view.top_changed()
        try:
            async for revision, events in self._view.store.changes(top, since):
                for event in events:
                    self._apply(event)
                self._freshness.note_reported(revision)
        finally:
            self._view.top_changed(is_watching=False)

    def close(self) -> None:
        for task in self._refreshing.values():
            task.cancel()

    def _apply(self, event: WatchEvent) -> None:
        for change in event.changes:
            if change.moved_out and (gone := self._tree.find(change.path)) is not None:
                for each in self._tree.doubt(gone, event.revision):
                    each.is_moved_out = each.content is not None
            if change.change in _KEEPS_NAMES:
                node = self._tree.find(change.path)
                if change.path != self._tree.top and (above := self._tree.find(paths.split(change.path)[0])):
                    above.note_entry_changed(event.revision)
                if node is not None and node.seen.revision < event.revision:
                    self._mark_stale(node)
                if node is self._tree.root:
                    self._view.top_changed()
            elif change.path == self._tree.top:
                self._mark_all_stale(self._tree.root, event.revision)
                self._view.top_changed()
            else:
                self._apply_names(change, event)

    def _apply_names(self, change: Change, event: WatchEvent) -> None:
        """Apply a change that creates, deletes, renames or replaces a path."""
        moved = None
        if change.change == "renamed" and change.source is not None:
            moved = self._node_before(change.source, event)
            self._note_name(change.source, event)
        self._note_name(change.path, event)
        there = self._node_before(change.path, event)
        if moved is not None:
            # Descriptors of the file, or of files below the directory, stay valid.
            parent, name = paths.split(change.path)
            note_moved(moved, change.source or change.path)
            self._tree.move(moved, self._tree.directory(parent), name, event.revision)
        elif there is not None:
            if change.change in ("removed", "renamed"):
                self._tree.detach(there)
            else:
                self._mark_all_stale(there, event.revision)

    def _node_before(self, path: str, event: WatchEvent) -> Node | None:
        """Return the inode that was at ``path`` before this event, or None if there is none or it arrived later."""
        node = self._tree.find(path)
        return node if node is not None and not node.is_new and node.placed_revision < event.revision else None

    def _note_name(self, path: str, event: WatchEvent) -> None:
        """Record that the parent directory of ``path`` has gained or lost that name."""
        above, name = paths.split(path)
        parent = self._tree.find(above)
        if parent is None:
            return
        parent.gain_name(name)
        parent.note_entry_changed(event.revision)
        if parent is self._tree.root:
            self._view.top_changed()
        if parent.names_revision < event.revision:
            parent.names_revision = event.revision
            if parent.entry.revision < event.revision:  # otherwise its metadata already has the time
                parent.changed_ns = max(parent.changed_ns, event.time_ms * 10**6)

    def _mark_stale(self, node: Node) -> None:
        """Mark an inode as stale. Refresh an open file immediately, so that programs read the new version."""
        if node.is_new:
            return
        for twin in node.twins:
            self._mark_stale(twin)
        node.is_current = False
        if node.content is not None and node not in self._refreshing:
            task = self._refreshing[node] = asyncio.create_task(self._refresh(node))
            task.add_done_callback(lambda _: self._refreshing.pop(node, None))

    async def _refresh(self, node: Node) -> None:
        """Refetch the entry of an open file until it is current."""
        while not node.is_current and node.content is not None:
            await node.content.wait_for_save()  # the change may be a local save whose response is still in flight
            try:
                if not node.is_current and not await self._view.refresh(node):
                    return
            except (RaftfsError, Refusal):
                await asyncio.sleep(_PAUSE_S)

    def _mark_all_stale(self, top: Node, revision: int) -> None:
        """Mark an inode and its known descendants as stale because of changes up to ``revision``."""
        for node in self._tree.doubt(top, revision):
            self._mark_stale(node)
            if not node.is_new:
                node.possible_names = None
