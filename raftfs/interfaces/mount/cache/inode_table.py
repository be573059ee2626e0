"""The table of all inodes that the kernel or the mount references.

The table has only names that programs have looked up or listed, so a missing name may still exist in the store. The
kernel may hold its references indefinitely, so the least recently used inodes are moved to an ``InodeSpillStore``, and
restored when a request or a change in the store refers to them.
"""

import asyncio
import errno
import time
from collections import OrderedDict
from collections.abc import Callable, Container, Iterator
from itertools import islice
from typing import Final

from raftfs import limits
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.mount.cache.inode_spill import InodeSpillStore, SpilledInode
from raftfs.interfaces.mount.cache.inodes import PATH_ONLY_REVISION, Inode
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.store_client import EntryAtRevision
from raftfs.models import Entry

_LOCAL_INO_BIT: Final = 1 << 60
"""A bit that distinguishes the inode numbers that the mount assigns from the store's."""
_SPILL_BATCH_SIZE: Final = 500


def _resolve_merged_inode(node: Inode) -> Inode:
    while node.merged_into is not None:
        node = node.merged_into
    return node


class InodeTable:
    def __init__(self, root_path: str, observed: EntryAtRevision) -> None:
        self.root_path = root_path  # the path of the mounted directory in the store
        self._root_depth = len(paths.components(root_path))
        self._last_node_id = abi.ROOT_NODE_ID
        self.root = Inode(abi.ROOT_NODE_ID, None, "", observed)
        self.root.lookup_count = 1
        # All changes up to this revision are known: the mount made them, or the watch reported them.
        self.applied_revision = observed.revision
        self.root.children_revision = self.applied_revision
        # By every node ID that the kernel may use, least recently used first.
        self._nodes = OrderedDict({abi.ROOT_NODE_ID: self.root})
        self.spill_store = InodeSpillStore()
        # Set when too many inodes are in memory; ``spill_idle`` clears it.
        self.over_limit = asyncio.Event()
        # Called before an inode is detached or merged into another, because the kernel may have cached its name.
        self.on_name_lost: Callable[[Inode], None] = lambda node: None

    def __repr__(self) -> str:
        return (
            f"<InodeTable of {self.root_path}, {len(self._nodes)} numbers, changes known up to {self.applied_revision}>"
        )

    def __getitem__(self, node_id: int) -> Inode:
        """Return the inode with this node ID, or raise FuseError (ESTALE)."""
        node = self._find_by_id(node_id)
        if node is None:
            raise FuseError(errno.ESTALE)
        return node

    def _find_by_id(self, node_id: int) -> Inode | None:
        if (node := self._nodes.get(node_id)) is not None:
            self._nodes.move_to_end(node_id)
            return node
        spilled = self.spill_store.pop_by_id(node_id)
        return None if spilled is None else self._restore_spilled(spilled)

    def is_open(self, node_id: int) -> bool:
        """Return True if this node ID belongs to a file that is open or has unsaved changes."""
        node = self._nodes.get(node_id)
        return node is not None and node.content is not None

    def child(self, parent: Inode, name: str) -> Inode | None:
        if (node := parent.children.get(name)) is not None:
            return node
        spilled = self.spill_store.pop_by_name(parent.node_id, name)
        return None if spilled is None else self._restore_spilled(spilled)

    def increment_lookup_count(self, node: Inode) -> None:
        node.lookup_count += 1
        if node.node_id in self._nodes:
            self._nodes.move_to_end(node.node_id)

    def path(self, node: Inode) -> str | None:
        """Return the inode's path in the store, or None if the file was deleted or replaced."""
        names = []
        node = _resolve_merged_inode(node)
        while node.parent is not None:
            names.append(node.name)
            node = _resolve_merged_inode(node.parent)
        if node is not self.root:
            return None
        return paths.join(self.root_path, "/".join(reversed(names))) if names else self.root_path

    def with_ancestors(self, node: Inode) -> Iterator[Inode]:
        """Yield an inode and the directories above it, upward. For an unlinked inode, those above its last path."""
        yield node
        node = _resolve_merged_inode(node)
        directory = node.parent
        if directory is None and node.former_path is not None:
            directory = self.find(paths.split(node.former_path)[0])
        while directory is not None:
            directory = _resolve_merged_inode(directory)
            yield directory
            directory = directory.parent

    def components_below_mount_root(self, path: str) -> list[str]:
        return paths.components(path)[self._root_depth :]

    def find(self, path: str) -> Inode | None:
        """Return the inode at a store path, or None if it is unknown or outside the mounted directory."""
        if not paths.is_inside(path, self.root_path):
            return None
        node: Inode | None = self.root
        for name in self.components_below_mount_root(path):
            node = None if node is None else self.child(node, name)
        return node

    def is_same_file(self, node: Inode, entry: Entry) -> bool:
        """Return True if ``entry``, now at the inode's path, is the same file, possibly with new contents. Otherwise it
        counts as another file that was renamed over the old one, and open descriptors keep the old contents."""
        old = node.entry
        if node.observed.revision == PATH_ONLY_REVISION:
            return entry.type == "directory"
        if old.type != entry.type or (old.inode != entry.inode and old.inode is not None):
            return False
        if node.is_directory or old.file_id == entry.file_id or old.contents_revision == entry.contents_revision:
            return True
        return bool(node.writers) or node.is_dirty  # or their writes would go to an unlinked file, and be lost

    def note_name_change(self, directory: Inode, revision: StoreRevision, time_ms: int | None) -> None:
        """Record that a directory has gained or lost a name at ``revision``. ``time_ms``: the store's time of that
        change. If it is unknown, the directory is refetched before its attributes are shown again."""
        if directory.parent is not None:
            directory.parent.note_child_changed(revision)  # older listings have an outdated mtime for it
        if revision <= directory.names_revision:
            return
        directory.names_revision = revision
        time_ns = time.time_ns() if time_ms is None else time_ms * 10**6
        directory.has_local_mtime = False
        if directory.observed.revision >= revision:
            directory.names_changed_ns = 0
            return
        directory.names_changed_ns = time_ns
        if time_ms is None:
            directory.note_times_outdated()

    def get_add_or_replace(self, parent: Inode, name: str, observed: EntryAtRevision) -> Inode:
        """Return the known inode under this name if it is the observed file; otherwise replace it with a new inode."""
        parent = _resolve_merged_inode(parent)
        old, applied_revision = self.child(parent, name), min(self.applied_revision, parent.children_revision)
        if old is not None and self.is_same_file(old, observed.entry):
            old.update_entry(observed, applied_revision)
            return old
        node = self._create_inode(parent, name, observed)
        node.is_current = observed.revision >= applied_revision
        parent.note_possible_child_name(name)
        if old is not None:
            # A PUT over HTTP or S3 keeps the inode number, but counts as another file. Programs that have the
            # old file open must not see the same number for both.
            if old.ref_count and old.st_ino == node.st_ino:
                node.st_ino = _LOCAL_INO_BIT | node.node_id
            self.detach(old)
        parent.children[name] = node
        return node

    def get_or_add_from_listing(self, parent: Inode, entry: Entry, revision: StoreRevision) -> Inode | None:
        """Return the inode for an entry of a listing, or None if a newer or different file is known under its name."""
        known = self.child(parent, entry.name)
        if known is not None and known.is_new:
            return known
        if revision < parent.names_revision or (known is not None and not self.is_same_file(known, entry)):
            return None
        return self.get_add_or_replace(parent, entry.name, EntryAtRevision(entry, revision))

    def add_unsaved(self, parent: Inode, name: str, observed: EntryAtRevision) -> Inode:
        """Add a file or directory that is not in the store yet, with one reference for ``Writeback``."""
        node = parent.children[name] = self._create_inode(parent, name, observed)
        node.is_new, node.ref_count, node.st_ino = True, 1, _LOCAL_INO_BIT | node.node_id
        parent.note_possible_child_name(name)
        if node.is_directory:
            node.possible_names = set()
        return node

    def _create_inode(self, parent: Inode, name: str, observed: EntryAtRevision) -> Inode:
        """Create an inode with the next node ID, without adding it to its parent's children."""
        self._last_node_id += 1
        node = self._add_to_index(Inode(self._last_node_id, parent, name, observed))
        node.is_current = observed.revision >= self.applied_revision
        return node

    def _add_to_index(self, node: Inode) -> Inode:
        self._nodes[node.node_id], node.children_revision = node, self.applied_revision
        if len(self._nodes) > limits.MOUNT_NODES_MAX:
            self.over_limit.set()
        return node

    def detach(self, node: Inode) -> None:
        """Unlink an inode that the store no longer has under its name. Open descriptors remain usable."""
        if node.merged_into is not None:
            self._undo_inode_merge(node)
            self._remove_unused(node)
        elif node.parent is not None:
            self.on_name_lost(node)
            node.former_path = self.path(node)
            if node.parent.children.get(node.name) is node:
                del node.parent.children[node.name]
            node.parent = None
            self._remove_unused(node)

    def move(self, node: Inode, parent: Inode, name: str, revision: StoreRevision) -> None:
        """Move an inode, and detach the one at the destination. Merge the two if they are the same file, which happens
        when a program looks it up at the destination before the watch reports the move."""
        if (existing := self.child(parent, name)) is not None and existing is not node:
            if existing.is_new:  # once saved, the new file replaces the moved one
                self.detach(node)
                return
            if existing.st_ino != node.st_ino:
                self.detach(existing)
            elif existing.content is not None and node.content is None:
                self._merge_duplicate_inode(existing, node)
                node = existing
            else:
                self._merge_duplicate_inode(node, existing)
        self.set_location(node, parent, name, revision)

    def _merge_duplicate_inode(self, node: Inode, other: Inode) -> None:
        """Merge ``other`` into ``node``, which is the same file. If both are open, ``other`` becomes an open duplicate
        and retains its unsaved writes. Otherwise its node IDs become aliases of ``node``."""
        self.on_name_lost(other)
        if other.parent is not None and other.parent.children.get(other.name) is other:
            del other.parent.children[other.name]
        other.parent, other.merged_into = None, node
        node.note_child_changed(other.children_revision)
        for name, child in list(other.children.items()):
            known = self.child(node, name)
            if (
                known is None
                or known.st_ino == child.st_ino
                or known.last_revision_at_path < child.last_revision_at_path
            ):
                self.move(child, node, name, child.moved_revision)
            else:
                self.detach(child)
        if other.content is not None:
            node.open_duplicates.append(other)
            return
        for node_id in (other.node_id, *other.alias_ids):
            self._nodes[node_id] = node
            node.alias_ids.append(node_id)
        node.lookup_count, other.lookup_count = node.lookup_count + other.lookup_count, 0

    def _undo_inode_merge(self, node: Inode) -> None:
        """Separate an inode from the one into which it was merged, and remove the latter if it is now unreferenced."""
        main, node.merged_into = node.merged_into, None
        if main is not None and node in main.open_duplicates:
            main.open_duplicates.remove(node)
            self._remove_unused(main)

    def set_location(self, node: Inode, parent: Inode, name: str, revision: StoreRevision) -> None:
        """Set an inode's parent and name. The caller must move or detach any other inode there."""
        if node.parent is not None and node.parent.children.get(node.name) is node:
            del node.parent.children[node.name]
        node.parent, node.name, node.moved_revision = parent, name, revision
        parent.note_possible_child_name(name)
        self._nodes[node.node_id] = parent.children[name] = node

    def ensure_directory_inode(self, path: str) -> Inode:
        """Return the inode of a directory, adding path-only placeholders for it and its ancestors where necessary."""
        node = self.root
        for name in self.components_below_mount_root(path):
            child = self.child(node, name)
            if child is None:
                entry = Entry(path=path, name=name, type="directory", size=0, revision=0, created_ms=0, modified_ms=0)
                child = node.children[name] = self._create_inode(node, name, EntryAtRevision(entry, PATH_ONLY_REVISION))
            node = child
        return node

    def forget(self, node_id: int, lookups: int) -> None:
        """Release references that the kernel has returned with FORGET."""
        node = self._find_by_id(node_id)
        if node is not None:
            node.lookup_count -= lookups
            self._remove_unused(node)

    def release(self, node: Inode) -> None:
        """Release one of the mount's own references (``Inode.ref_count``)."""
        node.ref_count -= 1
        self._remove_unused(node)

    def _remove_unused(self, node: Inode) -> None:
        """Remove an unreferenced inode, and then each ancestor that becomes unreferenced. An open duplicate counts as a
        reference, because it gets its path from this inode."""
        while (
            node is not self.root
            and node.lookup_count <= 0
            and not (node.ref_count or node.children or node.open_duplicates)
        ):
            for node_id in (node.node_id, *node.alias_ids):
                if self._nodes.get(node_id) is node:
                    del self._nodes[node_id]
            self._undo_inode_merge(node)
            parent, node.parent = node.parent, None
            if parent is None:
                return
            if parent.children.get(node.name) is node:
                del parent.children[node.name]
            node = parent

    def note_unreported_subtree_changes(self, node: Inode, revision: StoreRevision) -> Iterator[Inode]:
        """Record that a subtree may have unreported changes up to ``revision``. Yield its in-memory inodes, which the
        caller must mark as stale."""
        stack = [node]
        while stack:
            node = stack.pop()
            node.note_child_changed(revision)
            stack += node.children.values()
            yield node

    def spill_idle(self, busy: Container[int]) -> None:
        """Evict a batch of the least recently used inodes from memory. ``busy``: the node IDs of requests in flight."""
        self.over_limit.clear()
        oldest = list(islice(self._nodes.items(), _SPILL_BATCH_SIZE))
        for node_id, _ in oldest:
            self._nodes.move_to_end(node_id)
        idle = [node for node_id, node in oldest if node_id == node.node_id and node_id not in busy and _is_idle(node)]
        referenced = [node for node in idle if node.lookup_count > 0]
        if not self.spill_store.put([SpilledInode.from_inode(node) for node in referenced]):
            idle = [node for node in idle if node.lookup_count <= 0]
        for node in idle:
            node.lookup_count = 0
            self._remove_unused(node)
        if idle and len(self._nodes) > limits.MOUNT_NODES_MAX:
            self.over_limit.set()

    def _restore_spilled(self, spilled: SpilledInode) -> Inode:
        """Restore a spilled inode and its spilled ancestors. An inode counts as unlinked if its directory is no longer
        known or has another inode under its name."""
        chain = [spilled]
        while (ancestor := self.spill_store.pop_by_id(chain[-1].parent)) is not None:
            chain.append(ancestor)
        for one in reversed(chain):
            parent = self._nodes.get(one.parent)
            node = self._add_to_index(one.to_inode(None if parent is None or one.name in parent.children else parent))
            if node.parent is not None:
                node.parent.children[node.name] = node
                node.is_current &= node.observed.revision >= node.parent.children_revision
        return node


def _is_idle(node: Inode) -> bool:
    """Return True if nothing except the kernel references the inode, and spilling it would lose no state."""
    if node.node_id == abi.ROOT_NODE_ID or node.ref_count or node.children or node.is_dirty or node.save_errno:
        return False
    is_merged = node.open_duplicates or node.alias_ids or node.merged_into is not None
    return not is_merged and (node.lookup_count <= 0 or node.parent is None or node.parent.lookup_count > 0)
