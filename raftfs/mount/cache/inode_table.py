"""The table of all inodes that the kernel or the mount references.

The table has only names that programs have looked up or listed, so a missing name may still exist in the store. The
kernel may hold its references indefinitely, so the least recently used inodes are moved to an ``InodeSpillStore``, and
restored when a request or a change in the store refers to them.
"""

from __future__ import annotations

import asyncio
import errno
from collections import OrderedDict
from collections.abc import Container, Iterator
from itertools import islice
from typing import Final

from raftfs import limits, paths
from raftfs.models import Entry
from raftfs.mount.cache.inode_spill import Shelf, Shelved
from raftfs.mount.cache.inodes import PATH_ONLY, Node
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.store_client import Seen

_NEW_INODE: Final = 1 << 60
"""A bit that distinguishes the inode numbers that the mount assigns from the store's."""
_SHELVED_AT_ONCE: Final = 500


def _resolve(node: Node) -> Node:
    """Return the inode into which ``node`` was merged, or ``node`` itself."""
    while node.merged_into is not None:
        node = node.merged_into
    return node


class Tree:
    """The tree of known inodes below the mounted directory, indexed by node ID and by name."""

    def __init__(self, top: str, seen: Seen) -> None:
        self.top = top  # the path of the mounted directory in the store
        self._depth = len(paths.components(top))
        self._last_number = abi.ROOT
        self.root = Node(abi.ROOT, None, "", seen)
        self.root.lookups = 1
        # All changes up to this revision are known: the mount made them, or the watch reported them.
        self.known = seen.revision
        self.root.changed_revision = self.known
        # By every node ID that the kernel may use, least recently used first.
        self._nodes = OrderedDict({abi.ROOT: self.root})
        self.shelf = Shelf()
        # Set when too many inodes are in memory; ``spill_idle`` clears it.
        self.crowded = asyncio.Event()

    def __repr__(self) -> str:
        return f"<Tree of {self.top}, {len(self._nodes)} numbers, changes known up to {self.known}>"

    def __getitem__(self, number: int) -> Node:
        """Return the inode with this node ID, or raise FuseError (ESTALE)."""
        node = self._find_number(number)
        if node is None:
            raise Refusal(errno.ESTALE)
        return node

    def _find_number(self, number: int) -> Node | None:
        if (node := self._nodes.get(number)) is not None:
            self._nodes.move_to_end(number)
            return node
        shelved = self.shelf.take(number)
        return None if shelved is None else self._unshelve(shelved)

    def child(self, parent: Node, name: str) -> Node | None:
        """Return the inode of a name in a directory, or None if it is not known."""
        if (node := parent.children.get(name)) is not None:
            return node
        shelved = self.shelf.take_named(parent.number, name)
        return None if shelved is None else self._unshelve(shelved)

    def refer(self, node: Node) -> None:
        """Count a new reference that the kernel receives."""
        node.lookups += 1
        if node.number in self._nodes:
            self._nodes.move_to_end(node.number)

    def path(self, node: Node) -> str | None:
        """Return the inode's path in the store, or None if the file was deleted or replaced."""
        names = []
        node = _resolve(node)
        while node.parent is not None:
            names.append(node.name)
            node = _resolve(node.parent)
        if node is not self.root:
            return None
        return paths.join(self.top, "/".join(reversed(names))) if names else self.top

    def names_to(self, path: str) -> list[str]:
        """Return the components of a store path, relative to the mounted directory."""
        return paths.components(path)[self._depth :]

    def find(self, path: str) -> Node | None:
        """Return the inode at a store path, or None if it is unknown or outside the mounted directory."""
        if not paths.is_inside(path, self.top):
            return None
        node: Node | None = self.root
        for name in self.names_to(path):
            node = None if node is None else self.child(node, name)
        return node

    def adopt(self, parent: Node, name: str, seen: Seen) -> Node:
        """Return the inode for a directory entry: the known one if it is the same file, else a new replacement."""
        parent = _resolve(parent)
        old, known = self.child(parent, name), min(self.known, parent.changed_revision)
        if old is not None and old.is_same_file(seen.entry):
            old.learn(seen, known)
            return old
        node = self._add(parent, name, seen)
        node.is_current = seen.revision >= known
        parent.gain_name(name)
        if old is not None:
            # A PUT over HTTP or S3 keeps the inode number, but counts as another file (``IDENTITY_KEY``). Programs that
            # have the old file open must not see the same number for both.
            if old.opened and old.inode == node.inode:
                node.inode = _NEW_INODE | node.number
            self.detach(old)
        parent.children[name] = node
        return node

    def adopt_listed(self, parent: Node, entry: Entry, revision: int) -> Node | None:
        """Return the inode for an entry of a listing, or None if a newer or different file is known under its name."""
        known = self.child(parent, entry.name)
        if known is not None and known.is_new:
            return known
        if revision < parent.names_revision or (known is not None and not known.is_same_file(entry)):
            return None
        return self.adopt(parent, entry.name, Seen(entry, revision))

    def make(self, parent: Node, name: str, seen: Seen) -> Node:
        """Add a file or directory that is not in the store yet, with one reference for ``Writeback``."""
        node = parent.children[name] = self._add(parent, name, seen)
        node.is_new, node.opened, node.inode = True, 1, _NEW_INODE | node.number
        parent.gain_name(name)
        if node.is_directory:
            node.possible_names = set()
        return node

    def _add(self, parent: Node, name: str, seen: Seen) -> Node:
        """Create an inode with the next node ID, without adding it to its parent's children."""
        self._last_number += 1
        node = self._register(Node(self._last_number, parent, name, seen))
        node.is_current = seen.revision >= self.known
        return node

    def _register(self, node: Node) -> Node:
        self._nodes[node.number], node.changed_revision = node, self.known
        if len(self._nodes) > limits.MOUNT_NODES_MAX:
            self.crowded.set()
        return node

    def detach(self, node: Node) -> None:
        """Unlink an inode that the store no longer has under its name. Open descriptors remain usable."""
        if node.merged_into is not None:
            self._unmerge(node)
            self._remove_unused(node)
        elif node.parent is not None:
            node.former_path = self.path(node)
            if node.parent.children.get(node.name) is node:
                del node.parent.children[node.name]
            node.parent = None
            self._remove_unused(node)

    def move(self, node: Node, parent: Node, name: str, revision: int) -> None:
        """Move an inode, and detach the one at the destination. Merge the two if they are the same file, which happens
        when a program looks it up at the destination before the watch reports the move."""
        if (there := self.child(parent, name)) is not None and there is not node:
            if there.is_new:  # once saved, the new file replaces the moved one
                self.detach(node)
                return
            if there.inode != node.inode:
                self.detach(there)
            elif there.content is not None and node.content is None:
                self._merge(there, node)
                node = there
            else:
                self._merge(node, there)
        self.put(node, parent, name, revision)

    def _merge(self, node: Node, other: Node) -> None:
        """Merge ``other`` into ``node``, which is the same file. If both are open, ``other`` becomes an open duplicate
        and retains its unsaved writes. Otherwise its node IDs become aliases of ``node``."""
        if other.parent is not None and other.parent.children.get(other.name) is other:
            del other.parent.children[other.name]
        other.parent, other.merged_into = None, node
        node.note_entry_changed(other.changed_revision)
        for name, below in list(other.children.items()):
            known = self.child(node, name)
            if known is None or known.inode == below.inode or known.placed_revision < below.placed_revision:
                self.move(below, node, name, below.moved_revision)
            else:
                self.detach(below)
        if other.content is not None:
            node.twins.append(other)
            return
        for number in (other.number, *other.other_numbers):
            self._nodes[number] = node
            node.other_numbers.append(number)
        node.lookups, other.lookups = node.lookups + other.lookups, 0

    def _unmerge(self, node: Node) -> None:
        """Separate an inode from the one into which it was merged, and remove the latter if it is now unreferenced."""
        main, node.merged_into = node.merged_into, None
        if main is not None and node in main.twins:
            main.twins.remove(node)
            self._remove_unused(main)

    def put(self, node: Node, parent: Node, name: str, revision: int) -> None:
        """Set an inode's parent and name. The caller must move or detach any other inode there."""
        if node.parent is not None and node.parent.children.get(node.name) is node:
            del node.parent.children[node.name]
        node.parent, node.name, node.moved_revision = parent, name, revision
        parent.gain_name(name)
        self._nodes[node.number] = parent.children[name] = node

    def directory(self, path: str) -> Node:
        """Return the inode of a directory, adding path-only placeholders for it and its ancestors where necessary."""
        node = self.root
        for name in self.names_to(path):
            below = self.child(node, name)
            if below is None:
                entry = Entry(path=path, name=name, type="directory", size=0, revision=0, created_ms=0, modified_ms=0)
                below = node.children[name] = self._add(node, name, Seen(entry, PATH_ONLY))
            node = below
        return node

    def forget(self, number: int, lookups: int) -> None:
        """Release references that the kernel has returned with FORGET."""
        node = self._find_number(number)
        if node is not None:
            node.lookups -= lookups
            self._remove_unused(node)

    def close(self, node: Node) -> None:
        """Release one of the mount's own references (``Inode.ref_count``)."""
        node.opened -= 1
        self._remove_unused(node)

    def _remove_unused(self, node: Node) -> None:
        """Remove an unreferenced inode, and then each ancestor that becomes unreferenced. An open duplicate counts as a
        reference, because it gets its path from this inode."""
        while node is not self.root and node.lookups <= 0 and not (node.opened or node.children or node.twins):
            for number in (node.number, *node.other_numbers):
                if self._nodes.get(number) is node:
                    del self._nodes[number]
            self._unmerge(node)
            parent, node.parent = node.parent, None
            if parent is None:
                return
            if parent.children.get(node.name) is node:
                del parent.children[node.name]
            node = parent

    def doubt(self, node: Node, revision: int) -> Iterator[Node]:
        """Record that a subtree may have unreported changes up to ``revision``. Yield its in-memory inodes, which the
        caller must mark as stale."""
        waiting = [node]
        while waiting:
            node = waiting.pop()
            node.note_entry_changed(revision)
            waiting += node.children.values()
            yield node

    def shelve(self, busy: Container[int]) -> None:
        """Evict a batch of the least recently used inodes from memory. ``busy``: the node IDs of requests in flight."""
        self.crowded.clear()
        oldest = list(islice(self._nodes.items(), _SHELVED_AT_ONCE))
        for number, _ in oldest:
            self._nodes.move_to_end(number)
        idle = [node for number, node in oldest if number == node.number and number not in busy and _is_idle(node)]
        kept = [node for node in idle if node.lookups > 0]
        if not self.shelf.put([Shelved.of(node) for node in kept]):
            idle = [node for node in idle if node.lookups <= 0]
        for node in idle:
            node.lookups = 0
            self._remove_unused(node)
        if idle and len(self._nodes) > limits.MOUNT_NODES_MAX:
            self.crowded.set()

    def _unshelve(self, shelved: Shelved) -> Node:
        """Restore a spilled inode and its spilled ancestors. An inode counts as unlinked if its directory is no longer
        known or has another inode under its name."""
        chain = [shelved]
        while (above := self.shelf.take(chain[-1].parent)) is not None:
            chain.append(above)
        for one in reversed(chain):
            parent = self._nodes.get(one.parent)
            node = self._register(one.node(None if parent is None or one.name in parent.children else parent))
            if node.parent is not None:
                node.parent.children[node.name] = node
                node.is_current &= node.seen.revision >= node.parent.changed_revision
        return node


def _is_idle(node: Node) -> bool:
    """Return True if only the kernel references the inode, if anything, and spilling it would lose no state."""
    if node.number == abi.ROOT or node.opened or node.children or node.is_changed or node.lost_errno:
        return False
    is_merged = node.twins or node.other_numbers or node.merged_into is not None
    return not is_merged and (node.lookups <= 0 or node.parent is None or node.parent.lookups > 0)
