"""The store's tree as programs see it: answered from memory while that is certain to be current, else by the store."""

from __future__ import annotations

import asyncio
import errno
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Final
from weakref import WeakValueDictionary

from raftfs import paths
from raftfs.errors import NotADirectory, NotFound
from raftfs.mount.cache import replies
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.cache.inodes import Linked, Node, decode_name
from raftfs.mount.cache.kernel_names import KeptNames, old_path
from raftfs.mount.cache.lookup_prefetch import Lookahead
from raftfs.mount.cache.permissions import Rights
from raftfs.mount.cache.replies import Owner
from raftfs.mount.cache.validation import Freshness
from raftfs.mount.kernel.abi import Question
from raftfs.mount.kernel.channel import Answer, Refusal
from raftfs.mount.kernel.thread_status import is_creating
from raftfs.mount.store_client import Seen, Store

_NAMES_S: Final = 1.0
"""With ``-o writeback``: for how long what is known of directories may be used without asking the store."""
_SILENT_S: Final = 2.0
"""If the store is silent for so long, the mounted directory has the attributes that were known last."""
_LINKED_S: Final = 10.0  # after ``link``, in which its caller may compare the inode numbers of both names
_TOP_S: Final = 600
"""For how long the kernel keeps the attributes of the mounted directory, unless the mount tells it to drop them. So
`umount` and `stat` work without a cluster, and without the process of a mount that has died."""


class View:
    """Answers LOOKUP and GETATTR, and keeps ``Tree`` in line with the store."""

    def __init__(
        self,
        store: Store,
        tree: Tree,
        owner: Owner,
        freshness: Freshness,
        drop_bytes: Callable[[Node], Awaitable[None]],
        drop_attributes: Callable[[Node], None],
        drop_kept: Callable[[int], None],
        *,
        writes_back: bool = False,
        copies_links: bool = False,
    ) -> None:
        # ``owner``: owner and modes of files that have none in their metadata.
        self.store, self.tree, self.owner, self.freshness = store, tree, owner, freshness
        # True with ``-o writeback``, and with ``-o link=copy``.
        self.writes_back, self.copies_links = writes_back, copies_links
        # ``_drop_bytes`` returns when the kernel has dropped its cached pages of a file. After ``_drop_attributes``,
        # the kernel asks again for mode, size and times of the mounted directory.
        self._drop_bytes, self._drop_attributes = drop_bytes, drop_attributes
        # The same, at once, for a number of a file that is being opened.
        self._drop_kept = drop_kept
        self._dropping: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()  # by number of the file
        # The rights of the mount's token to change files.
        self.rights = Rights(store, tree, lambda: drop_attributes(tree.root))
        # True while the watch reports changes: only then may the kernel keep the mounted directory's attributes.
        self.is_watching = False
        self.kept_names, self._lookahead = KeptNames(), Lookahead(store, tree, freshness)
        # Directories in which programs here have changed names, and whose new mtime is not saved yet. The mount holds
        # one reference to each (``Node.opened``).
        self.changed_directories: set[Node] = set()

    def path(self, node: Node) -> str:
        """Return the node's path in the store. Raises Refusal (ESTALE) if it was removed or replaced."""
        path = self.tree.path(node)
        if path is None:
            raise Refusal(errno.ESTALE)
        return path

    def path_in(self, parent: Node, name: str) -> str:
        """Return the path of a name in a directory. Raises Refusal (ENOENT) if the directory was removed."""
        above = self.tree.path(parent)
        if above is None:
            raise Refusal(errno.ENOENT)
        return paths.join(above, name)

    # Names

    def look_up(self, question: Question) -> Answer | Coroutine[Any, Any, Answer]:
        """Answer LOOKUP.

        A name that is known is answered from memory if that was current some milliseconds ago. An unknown name is
        always asked for: a program may have heard of a new file a moment ago, and has to find it."""
        parent, name = self.tree[question.node], decode_name(question.body[:-1])
        node, now_s = self.tree.child(parent, name), asyncio.get_running_loop().time()
        is_fresh = self.freshness.is_fresh() and now_s > self.kept_names.ask_until_s
        if node is not None and (node.is_new or (node.is_current and is_fresh)):
            return self._answer_found(node, now_s, self.freshness.asked_s)
        if not parent.may_have(name) and self.freshness.is_fresh(_NAMES_S):
            raise Refusal(errno.ENOENT)
        return self._ask_entry(parent, name, now_s, question.pid)

    async def _ask_entry(self, parent: Node, name: str, since_s: float, thread: int) -> Answer:
        """Answer LOOKUP after asking the store for its revision, or for the name if something has changed."""
        if is_miss := self._current_child(parent, name) is None:
            await self._lookahead.list_if_due(parent)
        asked_s = since_s if since_s <= self.kept_names.ask_until_s else None
        is_checked = self._current_child(parent, name) is not None and await self.freshness.check(asked_s)
        if is_checked and (known := self._current_child(parent, name)):  # it may have changed during the question
            return self._answer_found(known, since_s, self.freshness.asked_s)
        try:
            node = await self.find_node(parent, name)
        except Refusal:
            if await self._exists_at_old_path(parent, name) and not is_creating(thread):
                self.kept_names.check(parent, thread)
            raise
        if is_miss:
            self._lookahead.note_miss(parent)
        return self._answer_found(node, since_s, node.seen.asked_s, self.freshness.took_s)

    async def _exists_at_old_path(self, parent: Node, name: str) -> bool:
        """Return True if a name that is missing in a directory exists below a path that led there a moment ago.
        Otherwise ENOENT is right, however the program came to the directory."""
        if (above := old_path(parent)) is None:
            return False
        try:
            await self.store.read_entry(paths.join(above, name))
        except (NotFound, NotADirectory):
            return False
        return True

    def _current_child(self, parent: Node, name: str) -> Node | None:
        node = self.tree.child(parent, name)
        return node if node is not None and node.is_current else None

    def _answer_found(self, node: Node, since_s: float, named_s: float, hold_s: float = 0.0) -> bytes:
        """Return the answer for a program that called at ``since_s``. At ``named_s``, the store had the node under this
        name for certain. ``hold_s``: for so long the answer holds, even if others do not."""
        node.looked_up_s, node.named_s = since_s, max(node.named_s, named_s)
        return self.entry(node, max(hold_s, self.freshness.left_s()))

    def entry(self, node: Node, hold_s: float = 0.0, attributes: bytes | None = None) -> bytes:
        """Return the answer to a lookup, and count the reference that the kernel gets with it. ``hold_s``: for so long
        the kernel may keep it, if the node is current. ``attributes``: the node's, if the caller has packed them."""
        self.tree.refer(node)
        return replies.entry(node, attributes or self.pack_attributes(node), self._keep(node, hold_s))

    def top_changed(self, *, is_watching: bool = True) -> None:
        """Have the kernel drop the attributes of the mounted directory that it keeps. ``is_watching``: later changes
        will be reported here, too, so that the kernel may keep the new ones."""
        self.is_watching = is_watching
        self._drop_attributes(self.tree.root)

    def _keep(self, node: Node, hold_s: float) -> float:
        """Return for how many seconds the kernel may use a node's name and attributes without asking, and note that it
        does. Those of an open file it never keeps: its readers see at once what was synced. With ``-o writeback``,
        changes of directories by others may be seen later."""
        if node is self.tree.root and self.is_watching and node.is_current:
            return _TOP_S
        if self.writes_back and (node.is_directory or node.is_new):
            return _NAMES_S
        now_s = asyncio.get_running_loop().time()
        if node.linked is not None and now_s < node.linked.until_s:
            return 0.0
        if not (hold_s and node.is_current) or node.content is not None or now_s <= self.kept_names.ask_until_s:
            return 0.0
        node.kept_s, node.has_kept_attributes = now_s, True
        return hold_s

    async def find_node(self, parent: Node, name: str, *, is_directory: bool = False) -> Node:
        """Ask the store for a name in a directory, and return its node. Raises Refusal (ENOENT) if there is none."""
        while True:
            known, path = self.tree.child(parent, name), self.path_in(parent, name)
            above = paths.split(path)[0]
            if known is not None:
                is_directory = known.is_directory
            try:
                seen = await self.store.read_entry(path, is_directory=is_directory)
            except (NotFound, NotADirectory):
                if await self.freshness.has_left(parent, above):
                    continue
                if known is not None:
                    await self.detach_unless_moved(known, path)
                raise Refusal(errno.ENOENT) from None
            self.freshness.note_answer(seen.revision, seen.asked_s)
            is_known = known is not None and known.is_same_file(seen.entry)
            if not is_known and await self.freshness.has_left(parent, above, seen.revision):
                continue
            if seen.revision >= parent.names_revision:  # else the file may have been removed since
                return await self.adopt(parent, name, seen)

    async def adopt(self, parent: Node, name: str, seen: Seen) -> Node:
        """Return the node for an entry that was seen or made in a directory. If another file was known there, it is
        detached."""
        known = self.tree.child(parent, name)
        if known is not None and not known.is_same_file(seen.entry):
            await self.detach_unless_moved(known, self.tree.path(known))
        return self.tree.adopt(parent, name, seen)

    async def detach_unless_moved(self, node: Node, path: str | None) -> None:
        """Remove a node from its directory, as the store does not have it at ``path`` any more.

        If it has moved, programs that have it open keep it at its new place. So wait first until the watch has reported
        all changes."""
        if node.opened or node.is_directory:
            await self.freshness.catch_up(is_patient=node.is_changed)
        elif node.parent is not None and path is not None:
            await self.freshness.has_left(node.parent, paths.split(path)[0])
        if path is not None and self.tree.path(node) == path:
            self.tree.detach(node)

    async def has_moved(self, parent: Node, path: str) -> bool:
        """Return True if a directory that the store did not find at ``path`` is at another path now."""
        await self.freshness.catch_up()
        return self.tree.path(parent) not in (path, None)

    def names_changed(self, first: int, last: int, *parents: Node) -> None:
        """Note that a program here has changed names in these directories, with the revisions from ``first`` to
        ``last``."""
        self.freshness.note_own_change(first, last)
        for parent in parents:
            parent.names_revision = max(parent.names_revision, last)
            self.note_change(parent)

    def note_change(self, directory: Node) -> None:
        """Note that names in a directory change now. Its new mtime is saved later (``Metadata.save_directories``)."""
        directory.changed_ns = time.time_ns()
        if directory not in self.changed_directories:
            self.changed_directories.add(directory)
            directory.opened += 1

    # Attributes

    def get_attributes(self, question: Question) -> Answer | Coroutine[Any, Any, Answer]:
        """Answer GETATTR."""
        node = self.tree[question.node]
        if (linked := node.linked) is not None and linked.thread == question.pid:
            node.linked = None
            if asyncio.get_running_loop().time() < linked.until_s:
                return replies.kept_attributes(replies.with_inode(self.pack_attributes(node), linked.inode), 0.0)
        if (node.is_current and self.freshness.is_fresh()) or node.is_changed or self.tree.path(node) is None:
            return self.attributes(node, self.freshness.left_s())
        return self._ask_attributes(node)

    def note_link(self, copy: Node, source: Node, thread: int) -> None:
        """Show a copy with the inode number of its source, once, to the thread that called ``link``. Programs such as
        git compare both numbers to verify that call. All other calls see that these are two files."""
        copy.linked = Linked(thread, source.inode, asyncio.get_running_loop().time() + _LINKED_S)

    async def _ask_attributes(self, node: Node) -> Answer:
        """Answer GETATTR after asking the store. For the mounted directory, the known attributes are given after a
        short silence of the store: `umount` asks for them, and has to work without a cluster."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_SILENT_S if node is self.tree.root else None):
                if not (node.is_current and await self.freshness.check() and node.is_current):
                    await self.refresh(node)
        return self.attributes(node, self.freshness.left_s())

    def attributes(self, node: Node, hold_s: float = 0.0) -> bytes:
        """Return the answer to GETATTR and SETATTR. ``hold_s``: as in ``entry``."""
        return replies.kept_attributes(self.pack_attributes(node), self._keep(node, hold_s))

    def pack_attributes(self, node: Node) -> bytes:
        """Return the attributes, without the right to write where the mount's token has none."""
        path = None if self.rights.allows_all else self.tree.path(node)
        return replies.attributes(node, self.owner, may_write=path is None or self.rights.may_write(path))

    async def confirm(self, node: Node, since_s: float) -> bool:
        """Return True if the file still has its name. After that, the mount knows every version that was closed before
        ``since_s``, and the kernel has no pages of an older one."""
        is_checked = node.is_current and (node.seen.asked_s >= since_s or await self.freshness.check(since_s))
        if is_checked and node.is_current:
            await self.drop_old_bytes(node)
            return self.tree.path(node) is not None
        return await self.refresh(node)

    async def fetch_small(self, node: Node) -> bytes | None:
        """Ask the store for a small file that is not open, and return the bytes of the version that the node has then:
        that confirms it with the same request. None if the store has something else there."""
        if (path := self.tree.path(node)) is None or (found := await self.store.read_small(path)) is None:
            return None
        seen, data = found
        self.freshness.note_answer(seen.revision, seen.asked_s)
        if self.tree.path(node) != path or not node.is_same_file(seen.entry):
            return None
        node.learn(seen, self.tree.known)
        return data if node.seen is seen else None

    async def refresh(self, node: Node) -> bool:
        """Ask the store for the node's path until the answer is about this node. Return False if the node has lost its
        name."""
        while (path := self.tree.path(node)) is not None:
            try:
                seen = await self.store.read_entry(path, is_directory=node.is_directory)
            except (NotFound, NotADirectory):
                await self.detach_unless_moved(node, path)
                continue
            self.freshness.note_answer(seen.revision, seen.asked_s)
            if not node.is_same_file(seen.entry):
                await self.detach_unless_moved(node, path)
                continue
            node.learn(seen, self.tree.known)
            await self.drop_old_bytes(node)
            return True
        return False

    async def drop_old_bytes(self, node: Node) -> None:
        """Have the kernel drop its cached pages of an open file's earlier version, so that no program reads bytes of
        two versions. A file that is not open needs none of this: the kernel drops old pages when it is opened.

        Callers take turns, so no notice is in flight when one returns. A late notice makes the kernel ignore the reply
        to a concurrent GETATTR, and the read that needed it would end at the old size."""
        if not node.opened or node.is_directory:
            return
        if node.cached_revision != node.entry.contents_revision or node.number in self._dropping:
            async with self._dropping.setdefault(node.number, asyncio.Lock()):
                if node.cached_revision != (revision := node.entry.contents_revision):
                    await self._drop_bytes(node)
                    node.cached_revision = revision

    def drop_kept_attributes(self, node: Node) -> None:
        """Have the kernel drop what it may have kept of a file that is being opened: it would read up to the old
        size."""
        if node.has_kept_attributes:
            node.has_kept_attributes = False
            for number in (node.number, *node.other_numbers):
                self._drop_kept(number)
