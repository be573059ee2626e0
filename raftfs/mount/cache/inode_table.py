"""All files and directories that the kernel or this mount refers to, by number and by place.

The tree has only those that programs have looked up or listed, so a name that is missing here may exist in the store.
The kernel may keep its references for as long as it has memory. So the tree keeps only the nodes that were used last in
memory; it puts others on the ``Shelf``, and takes them back when a request or a change of the store names them."""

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
"""Bit that inode numbers have if the mount has assigned them, so that they differ from the store's."""
_SHELVED_AT_ONCE: Final = 500


def _resolve(node: Node) -> Node:
    """Return the node that stands for the same file now: itself, or the one it was merged into."""
    while node.merged_into is not None:
        node = node.merged_into
    return node


class Tree:
    """All nodes that the kernel or this mount refers to, from the mounted directory down."""

    def __init__(self, top: str, seen: Seen) -> None:
        self.top = top  # the path of the mounted directory in the store
        self._depth = len(paths.components(top))  # number of names in ``top``
        self._last_number = abi.ROOT  # the greatest number that a node has got
        self.root = Node(abi.ROOT, None, "", seen)
        self.root.lookups = 1
        # The mount knows all changes of the store up to this revision: it has made them, or the watch has reported
        # them.
        self.known = seen.revision
        self.root.changed_revision = self.known
        # By each number that the kernel may use; the one that was used last is at the end.
        self._nodes = OrderedDict({abi.ROOT: self.root})
        self.shelf = Shelf()
        # Set when there are too many nodes in memory, until ``shelve`` has looked at some.
        self.crowded = asyncio.Event()

    def __repr__(self) -> str:
        return f"<Tree of {self.top}, {len(self._nodes)} numbers, changes known up to {self.known}>"

    def __getitem__(self, number: int) -> Node:
        """Return the node that the kernel calls ``number``. Raises Refusal (ESTALE) if there is none."""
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
        """Return the node of a name in a directory; None if it is not known."""
        if (node := parent.children.get(name)) is not None:
            return node
        shelved = self.shelf.take_named(parent.number, name)
        return None if shelved is None else self._unshelve(shelved)

    def refer(self, node: Node) -> None:
        """Count a reference that the kernel gets."""
        node.lookups += 1
        if node.number in self._nodes:
            self._nodes.move_to_end(node.number)

    def path(self, node: Node) -> str | None:
        """Return the node's path in the store; None if it was removed or replaced."""
        names = []
        node = _resolve(node)
        while node.parent is not None:
            names.append(node.name)
            node = _resolve(node.parent)
        if node is not self.root:
            return None
        return paths.join(self.top, "/".join(reversed(names))) if names else self.top

    def names_to(self, path: str) -> list[str]:
        """Return the names that lead from the mounted directory to ``path``, a path of the store inside it."""
        return paths.components(path)[self._depth :]

    def find(self, path: str) -> Node | None:
        """Return the node at a path of the store; None if it is not known or not inside the mounted directory."""
        if not paths.is_inside(path, self.top):
            return None
        node: Node | None = self.root
        for name in self.names_to(path):
            node = None if node is None else self.child(node, name)
        return node

    def adopt(self, parent: Node, name: str, seen: Seen) -> Node:
        """Return the node for an entry that the store has in a directory: the known one if it is the same file, else a
        new one that takes its place."""
        parent = _resolve(parent)
        old, known = self.child(parent, name), min(self.known, parent.changed_revision)
        if old is not None and old.is_same_file(seen.entry):
            old.learn(seen, known)
            return old
        node = self._add(parent, name, seen)
        node.is_current = seen.revision >= known
        parent.gain_name(name)
        if old is not None:
            # A PUT over HTTP or S3 leaves the inode number as it is. Programs that have the old bytes open, which count
            # as another file (``IDENTITY``), must not see the same number for both.
            if old.opened and old.inode == node.inode:
                node.inode = _NEW_INODE | node.number
            self.detach(old)
        parent.children[name] = node
        return node

    def adopt_listed(self, parent: Node, entry: Entry, revision: int) -> Node | None:
        """Return the node for an entry of a list. None if something newer or something else is known under its name."""
        known = self.child(parent, entry.name)
        if known is not None and known.is_new:
            return known
        if revision < parent.names_revision or (known is not None and not known.is_same_file(entry)):
            return None
        return self.adopt(parent, entry.name, Seen(entry, revision))

    def make(self, parent: Node, name: str, seen: Seen) -> Node:
        """Add a file or directory that the store does not have yet. ``Writeback`` holds a reference to it until it is
        saved or given up."""
        node = parent.children[name] = self._add(parent, name, seen)
        node.is_new, node.opened, node.inode = True, 1, _NEW_INODE | node.number
        parent.gain_name(name)
        if node.is_directory:
            node.possible_names = set()
        return node

    def _add(self, parent: Node, name: str, seen: Seen) -> Node:
        """Make a node with the next number. Its directory does not list it yet."""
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
        """Remove a node from its directory, as the store has nothing or another file there. Programs that have it open
        can still use it."""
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
        """Move a node to another place, and detach the node that is there.

        That one may be the same file: a program here has looked it up at its new place before the watch reported the
        move. Then both are merged."""
        if (there := self.child(parent, name)) is not None and there is not node:
            if there.is_new:  # when it is saved, it replaces the file that was moved there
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
        """Let ``node`` stand for ``other``, which is the same file.

        If both are open, ``other`` becomes a twin, which keeps what was written to it until that is saved. Else the
        kernel's numbers for ``other`` lead to ``node`` from now on."""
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
        """Separate a node from the one into which it was merged, and remove that one if nothing else refers to it."""
        main, node.merged_into = node.merged_into, None
        if main is not None and node in main.twins:
            main.twins.remove(node)
            self._remove_unused(main)

    def put(self, node: Node, parent: Node, name: str, revision: int) -> None:
        """Set a node's place. If another node is there, the caller moves or detaches that one."""
        if node.parent is not None and node.parent.children.get(node.name) is node:
            del node.parent.children[node.name]
        node.parent, node.name, node.moved_revision = parent, name, revision
        parent.gain_name(name)
        self._nodes[node.number] = parent.children[name] = node

    def directory(self, path: str) -> Node:
        """Return the node of a directory inside the mounted one. Directories on the way there that are not known yet
        are added; of these, only the path is known."""
        node = self.root
        for name in self.names_to(path):
            below = self.child(node, name)
            if below is None:
                entry = Entry(path=path, name=name, type="directory", size=0, revision=0, created_ms=0, modified_ms=0)
                below = node.children[name] = self._add(node, name, Seen(entry, PATH_ONLY))
            node = below
        return node

    def forget(self, number: int, lookups: int) -> None:
        """Release references that the kernel has given back (FORGET)."""
        node = self._find_number(number)
        if node is not None:
            node.lookups -= lookups
            self._remove_unused(node)

    def close(self, node: Node) -> None:
        """Release one reference of the mount (``Node.opened``)."""
        node.opened -= 1
        self._remove_unused(node)

    def _remove_unused(self, node: Node) -> None:
        """Remove a node to which nothing refers any more, and then each directory above it of which the same is true. A
        twin counts as a reference, as it has its path from this node."""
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
        """Note that a node and all below it may have changed up to this revision, in ways that will not be reported.
        Yields those in memory, for the caller to mark them as out of date."""
        waiting = [node]
        while waiting:
            node = waiting.pop()
            node.note_entry_changed(revision)
            waiting += node.children.values()
            yield node

    def shelve(self, busy: Container[int]) -> None:
        """Take some of the nodes that were not used for the longest time out of memory. ``busy``: the numbers that
        requests under way are about."""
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
        """Make a node again, and the directories above it. A node has lost its name if its directory is not known any
        more, or has another node there."""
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
    """Return True if at most the kernel refers to a node, and it has nothing that the shelf would not keep."""
    if node.number == abi.ROOT or node.opened or node.children or node.is_changed or node.lost_errno:
        return False
    is_merged = node.twins or node.other_numbers or node.merged_into is not None
    return not is_merged and (node.lookups <= 0 or node.parent is None or node.parent.lookups > 0)
