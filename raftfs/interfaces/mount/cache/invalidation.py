"""Invalidates cached inodes as the watch reports changes.

The mount's own changes are reported too, and skipped because the cached entry already has their revision.
"""

import asyncio
from typing import Final

from raftfs import limits
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import RaftfsError
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.models import Change, WatchEvent

_RETRY_DELAY_S: Final = 1.0
_IN_PLACE_CHANGES: Final = frozenset({"modified", "metadata"})
"""The kinds of change that leave all names pointing to the same files."""


class CacheInvalidator:
    def __init__(self, view: CachedView) -> None:
        self._view, self._tree, self._validator = view, view.tree, view.validator
        self._kernel = view.kernel
        self._refresh_tasks: dict[Inode, asyncio.Task[None]] = {}  # for stale open files
        # The paths of some directories that existed after the last reported change, whether or not they have an inode.
        self._existing_directories: set[str] = set()

    async def watch_and_invalidate(self) -> None:
        """Apply the store's changes until cancelled. Raise Pruned if the store no longer has all unreported changes.

        Changes from before the watch starts are not reported, so everything cached is first marked as stale.
        """
        top = self._tree.root_path
        self._existing_directories.clear()
        since = (await self._view.store.read_entry(top, is_directory=True)).revision
        self._mark_subtree_stale(self._tree.root, since)
        self._validator.note_watch_progress(since)
        self._view.invalidate_root_attributes()
        try:
            async for revision, events in self._view.store.watch_with_progress(top, since):
                for event in events:
                    self._view.open_versions.apply_event(event, since)
                    self._apply_event(event)
                    since = event.revision
                since = revision
                self._validator.note_watch_progress(revision)
        finally:
            self._view.invalidate_root_attributes(is_watching=False)

    def close(self) -> None:
        for task in self._refresh_tasks.values():
            task.cancel()

    def _apply_event(self, event: WatchEvent) -> None:
        for change in event.changes:
            if change.moved_out and (moved_out := self._tree.find(change.path)) is not None:
                for each in self._tree.note_unreported_subtree_changes(moved_out, event.revision):
                    each.is_moved_out = each.content is not None
            if change.change in _IN_PLACE_CHANGES:
                self._apply_change_in_place(change, event)
            elif change.path == self._tree.root_path:
                self._existing_directories.clear()
                self._mark_subtree_stale(self._tree.root, event.revision)
                self._view.invalidate_root_attributes()
            else:
                self._apply_namespace_change(change, event)
                self._note_implied_directories(change, event)

    def _apply_change_in_place(self, change: Change, event: WatchEvent) -> None:
        if change.path != self._tree.root_path and (parent := self._tree.find(paths.split(change.path)[0])):
            parent.note_child_changed(event.revision)
        if (node := self._tree.find(change.path)) is None:
            return
        if node.observed.revision < event.revision:
            self._mark_stale_and_refresh_if_open(node)
            self._kernel.invalidate_name_and_attributes(node)  # an overwrite may count as another file
            self._kernel.invalidate_access(node)
        elif not self._kernel.has_only_current_attributes(node):
            self._kernel.invalidate_attributes(node)
        if node is self._tree.root:
            self._view.invalidate_root_attributes()

    def _apply_namespace_change(self, change: Change, event: WatchEvent) -> None:
        moved = None
        if change.change == "renamed" and change.source is not None:
            moved = self._inode_before_event(change.source, event)
            self._note_change_in_parent(change.source, event)
        self._note_change_in_parent(change.path, event)
        existing = self._inode_before_event(change.path, event)
        if moved is not None:
            # Descriptors of the file, or of files below the directory, stay valid.
            parent, name = paths.split(change.path)
            self._kernel.expire_lost_name(moved)
            self._tree.move(moved, self._tree.ensure_directory_inode(parent), name, event.revision)
        elif existing is not None:
            if change.change in ("removed", "renamed"):
                self._tree.detach(existing)
            else:
                self._mark_subtree_stale(existing, event.revision)

    def _inode_before_event(self, path: str, event: WatchEvent) -> Inode | None:
        """Return the inode that was at ``path`` before this event, or None if there is none or it arrived later."""
        node = self._tree.find(path)
        return node if node is not None and not node.is_new and node.last_revision_at_path < event.revision else None

    def _note_change_in_parent(self, path: str, event: WatchEvent) -> None:
        """Record that the parent directory of ``path`` has gained or lost that name."""
        parent_path, name = paths.split(path)
        parent = self._tree.find(parent_path)
        self._outdate_listings_that_show(parent_path, event)
        if parent is None:
            return
        parent.note_possible_child_name(name)
        parent.note_child_changed(event.revision)
        if parent is self._tree.root:
            self._view.invalidate_root_attributes()
        elif parent.names_revision < event.revision:  # otherwise the kernel has made this or a later change
            self._kernel.invalidate_attributes(parent)
        self._tree.note_name_change(parent, event.revision, event.time_ms)

    def _note_implied_directories(self, change: Change, event: WatchEvent) -> None:
        """Mark each directory as stale that may have gained a subdirectory. A change can create the missing parents of
        its path, which the watch does not report."""
        existing = self._existing_directories
        may_remove_directories = change.path in existing or (change.type != "file" and change.change != "created")
        if may_remove_directories or len(existing) > limits.MOUNT_NODES_MAX:
            existing.clear()
        if change.change == "removed":
            return
        if change.type == "directory":
            existing.add(change.path)
        path = paths.split(change.path)[0]
        while path != self._tree.root_path and path not in existing:
            existing.add(path)
            path, name = paths.split(path)
            self._outdate_listings_that_show(path, event)
            directory = self._tree.find(path)
            if directory is None:
                continue
            directory.note_possible_child_name(name)
            directory.note_child_changed(event.revision)
            self._kernel.invalidate_attributes(directory)
            if directory.observed.revision < event.revision:
                self._mark_stale_and_refresh_if_open(directory)
                if directory is self._tree.root:
                    self._view.invalidate_root_attributes()

    def _outdate_listings_that_show(self, directory: str, event: WatchEvent) -> None:
        """Keep an earlier listing of a directory's parent from caching the directory with its old mtime."""
        if directory != self._tree.root_path and (parent := self._tree.find(paths.split(directory)[0])) is not None:
            parent.note_child_changed(event.revision)

    def _mark_stale_and_refresh_if_open(self, node: Inode) -> None:
        """Mark an inode as stale. Refresh an open file immediately, so that programs read the new version."""
        if node.is_new:
            return
        for duplicate in node.open_duplicates:
            self._mark_stale_and_refresh_if_open(duplicate)
        node.is_current = False
        if node.content is not None and node not in self._refresh_tasks:
            task = self._refresh_tasks[node] = asyncio.create_task(self._refresh_open_file(node))
            task.add_done_callback(lambda _: self._refresh_tasks.pop(node, None))

    async def _refresh_open_file(self, node: Inode) -> None:
        """Refetch the entry of an open file until it is current."""
        while not node.is_current and node.content is not None:
            await node.content.wait_for_save()  # the change may be a local save whose response is still in flight
            try:
                if not node.is_current and not await self._view.refresh(node):
                    return
            except RaftfsError, FuseError:
                await asyncio.sleep(_RETRY_DELAY_S)

    def _mark_subtree_stale(self, top: Inode, revision: StoreRevision) -> None:
        for node in self._view.invalidate_subtree(top, revision):
            self._mark_stale_and_refresh_if_open(node)
            self._kernel.invalidate_name_and_attributes(node)
            if not node.is_new:
                node.possible_names = None
