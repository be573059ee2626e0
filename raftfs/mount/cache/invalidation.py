"""Applying the changes that the store reports, so that this mount forgets what is out of date.

The mount's own changes are reported, too. Their revision shows that what it knows is as new, so they are skipped."""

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

_PAUSE_S: Final = 1.0  # before the store is asked again for a file, after an error
_KEEPS_NAMES: Final = frozenset({"modified", "metadata"})
"""Changes of a file or directory itself. All others change which names exist, or what they lead to."""


class Coherence:
    """Follows the store's changes below the path that is mounted."""

    def __init__(self, view: View) -> None:
        self._view, self._tree, self._freshness = view, view.tree, view.freshness
        self._refreshing: dict[Node, asyncio.Task[None]] = {}  # for open files that are out of date

    async def follow(self) -> None:
        """Apply the store's changes until this is cancelled. Raises Pruned if the store does not keep all changes since
        the last one that it reported.

        Changes before the first one are not reported, so at the beginning everything known counts as out of date."""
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
        """Apply a change after which a path leads to another file, or to none."""
        moved = None
        if change.change == "renamed" and change.source is not None:
            moved = self._node_before(change.source, event)
            self._note_name(change.source, event)
        self._note_name(change.path, event)
        there = self._node_before(change.path, event)
        if moved is not None:
            # Programs that have the file open, or a file below the directory, keep it.
            parent, name = paths.split(change.path)
            note_moved(moved, change.source or change.path)
            self._tree.move(moved, self._tree.directory(parent), name, event.revision)
        elif there is not None:
            if change.change in ("removed", "renamed"):
                self._tree.detach(there)
            else:
                self._mark_all_stale(there, event.revision)

    def _node_before(self, path: str, event: WatchEvent) -> Node | None:
        """Return the node that was at a path before this event; None if there is none, or if it came there later."""
        node = self._tree.find(path)
        return node if node is not None and not node.is_new and node.placed_revision < event.revision else None

    def _note_name(self, path: str, event: WatchEvent) -> None:
        """Note that the directory above ``path`` has gained or lost this name."""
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
            if parent.entry.revision < event.revision:  # else its metadata have the time
                parent.changed_ns = max(parent.changed_ns, event.time_ms * 10**6)

    def _mark_stale(self, node: Node) -> None:
        """Mark a node as out of date. If it is open, ask for it at once, so that programs read the new version."""
        if node.is_new:
            return
        for twin in node.twins:
            self._mark_stale(twin)
        node.is_current = False
        if node.content is not None and node not in self._refreshing:
            task = self._refreshing[node] = asyncio.create_task(self._refresh(node))
            task.add_done_callback(lambda _: self._refreshing.pop(node, None))

    async def _refresh(self, node: Node) -> None:
        """Ask the store for an open file until the answer is current."""
        while not node.is_current and node.content is not None:
            await node.content.wait_for_save()  # the change may be a save of this mount whose answer is still to come
            try:
                if not node.is_current and not await self._view.refresh(node):
                    return
            except (RaftfsError, Refusal):
                await asyncio.sleep(_PAUSE_S)

    def _mark_all_stale(self, top: Node, revision: int) -> None:
        """Mark a node and all that is known below it as out of date, by changes up to this revision."""
        for node in self._tree.doubt(top, revision):
            self._mark_stale(node)
            if not node.is_new:
                node.possible_names = None
