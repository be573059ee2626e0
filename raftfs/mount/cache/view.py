"""The store's tree as programs see it: served from the cache while that is known to be current, else from the store."""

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
"""With ``-o writeback``: how long cached directory information may be used without validation."""
_SILENT_S: Final = 2.0
"""After this long without a response, the mounted directory is shown with its last known attributes."""
_LINKED_S: Final = 10.0  # how long after ``link`` its caller may compare the two inode numbers
_TOP_S: Final = 600
"""How long the kernel caches the mounted directory's attributes, unless the mount invalidates them. This lets `umount`
and `stat` work without a cluster, and after the mount process has died."""


class View:
    """Handles LOOKUP and GETATTR, and keeps the ``InodeTable`` consistent with the store."""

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
        self.store, self.tree, self.owner, self.freshness = store, tree, owner, freshness
        self.writes_back, self.copies_links = writes_back, copies_links
        # ``_invalidate_pages`` returns once the kernel has dropped a file's cached pages. ``_invalidate_attributes``
        # makes the kernel request the mounted directory's attributes again.
        self._drop_bytes, self._drop_attributes = drop_bytes, drop_attributes
        # Synchronously invalidates the attributes of a file that is being opened, by node ID.
        self._drop_kept = drop_kept
        self._dropping: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()  # by node ID
        self.rights = Rights(store, tree, lambda: drop_attributes(tree.root))
        # The kernel may cache the mounted directory's attributes only while the watch is running.
        self.is_watching = False
        self.kept_names, self._lookahead = KeptNames(), Lookahead(store, tree, freshness)
        # Directories with local name changes whose new mtime is not saved yet. Each counts in ``Inode.ref_count``.
        self.changed_directories: set[Node] = set()

    def path(self, node: Node) -> str:
        """Return the inode's path in the store. Raise FuseError (ESTALE) if the file was deleted or replaced."""
        path = self.tree.path(node)
        if path is None:
            raise Refusal(errno.ESTALE)
        return path

    def path_in(self, parent: Node, name: str) -> str:
        """Return the path of a name in a directory. Raise FuseError (ENOENT) if the directory was deleted."""
        above = self.tree.path(parent)
        if above is None:
            raise Refusal(errno.ENOENT)
        return paths.join(above, name)

    # Names

    def look_up(self, question: Question) -> Answer | Coroutine[Any, Any, Answer]:
        """Handle LOOKUP.

        A known name is served from the cache if that was validated within the last few milliseconds. An unknown name
        goes to the store, because a program may have just learned of a new file and must find it.
        """
        parent, name = self.tree[question.node], decode_name(question.body[:-1])
        node, now_s = self.tree.child(parent, name), asyncio.get_running_loop().time()
        is_fresh = self.freshness.is_fresh() and now_s > self.kept_names.ask_until_s
        if node is not None and (node.is_new or (node.is_current and is_fresh)):
            return self._answer_found(node, now_s, self.freshness.asked_s)
        if not parent.may_have(name) and self.freshness.is_fresh(_NAMES_S):
            raise Refusal(errno.ENOENT)
        return self._ask_entry(parent, name, now_s, question.pid)

    async def _ask_entry(self, parent: Node, name: str, since_s: float, thread: int) -> Answer:
        """Handle LOOKUP by validating the cache, or by fetching the entry if something has changed."""
        if is_miss := self._current_child(parent, name) is None:
            await self._lookahead.list_if_due(parent)
        asked_s = since_s if since_s <= self.kept_names.ask_until_s else None
        is_checked = self._current_child(parent, name) is not None and await self.freshness.check(asked_s)
        if is_checked and (known := self._current_child(parent, name)):  # it may have changed during validation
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
        """Return True if a name that is missing from a directory exists below the directory's stale cached path.
        Otherwise ENOENT is correct, however the program reached the directory."""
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
        """Return the LOOKUP reply for a call made at ``since_s``. The store certainly had the file under this name at
        ``verified_s``. The reply is valid for at least ``ttl_s``, even if the rest of the cache is not."""
        node.looked_up_s, node.named_s = since_s, max(node.named_s, named_s)
        return self.entry(node, max(hold_s, self.freshness.left_s()))

    def entry(self, node: Node, hold_s: float = 0.0, attributes: bytes | None = None) -> bytes:
        """Return a lookup reply, and count the reference that it gives the kernel. If the inode is current, the kernel
        may cache the reply for ``ttl_s``. ``attributes``: the encoded attributes, if the caller already has them."""
        self.tree.refer(node)
        return replies.entry(node, attributes or self.pack_attributes(node), self._keep(node, hold_s))

    def top_changed(self, *, is_watching: bool = True) -> None:
        """Invalidate the kernel's cached attributes of the mounted directory. ``is_watching``: later changes will be
        reported too, so the kernel may cache the new attributes."""
        self.is_watching = is_watching
        self._drop_attributes(self.tree.root)

    def _keep(self, node: Node, hold_s: float) -> float:
        """Decide and record for how many seconds the kernel may cache an inode's name and attributes.

        Open files are never cached, so that readers see synced data immediately. With ``-o writeback``, remote changes
        to directories may become visible later.
        """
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
        """Fetch a name in a directory from the store, and return its inode or raise FuseError (ENOENT)."""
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
            if seen.revision >= parent.names_revision:  # otherwise the file may have been deleted since
                return await self.adopt(parent, name, seen)

    async def adopt(self, parent: Node, name: str, seen: Seen) -> Node:
        """Return the inode for an entry that was fetched or created, detaching any other file known under its name."""
        known = self.tree.child(parent, name)
        if known is not None and not known.is_same_file(seen.entry):
            await self.detach_unless_moved(known, self.tree.path(known))
        return self.tree.adopt(parent, name, seen)

    async def detach_unless_moved(self, node: Node, path: str | None) -> None:
        """Detach an inode that the store no longer has at ``path``.

        If the file was moved, open descriptors must follow it, so first wait for the watch to catch up.
        """
        if node.opened or node.is_directory:
            await self.freshness.catch_up(is_patient=node.is_changed)
        elif node.parent is not None and path is not None:
            await self.freshness.has_left(node.parent, paths.split(path)[0])
        if path is not None and self.tree.path(node) == path:
            self.tree.detach(node)

    async def has_moved(self, parent: Node, path: str) -> bool:
        """Return True if a directory that the store did not find at ``path`` is now at another path."""
        await self.freshness.catch_up()
        return self.tree.path(parent) not in (path, None)

    def names_changed(self, first: int, last: int, *parents: Node) -> None:
        """Record a local change of names in these directories, which got the revisions ``first`` to ``last``."""
        self.freshness.note_own_change(first, last)
        for parent in parents:
            parent.names_revision = max(parent.names_revision, last)
            self.note_change(parent)

    def note_change(self, directory: Node) -> None:
        """Set a directory's mtime to now. ``MetadataHandlers.save_directories`` saves it later."""
        directory.changed_ns = time.time_ns()
        if directory not in self.changed_directories:
            self.changed_directories.add(directory)
            directory.opened += 1

    # Attributes

    def get_attributes(self, question: Question) -> Answer | Coroutine[Any, Any, Answer]:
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
        git compare the two numbers to verify the call. All other calls see two separate files."""
        copy.linked = Linked(thread, source.inode, asyncio.get_running_loop().time() + _LINKED_S)

    async def _ask_attributes(self, node: Node) -> Answer:
        """Handle GETATTR after querying the store. For the mounted directory, fall back to the cached attributes after
        a short timeout, because `umount` requests them and must work without a cluster."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_SILENT_S if node is self.tree.root else None):
                if not (node.is_current and await self.freshness.check() and node.is_current):
                    await self.refresh(node)
        return self.attributes(node, self.freshness.left_s())

    def attributes(self, node: Node, hold_s: float = 0.0) -> bytes:
        """Return a GETATTR or SETATTR reply. ``ttl_s``: as in ``lookup_reply``."""
        return replies.kept_attributes(self.pack_attributes(node), self._keep(node, hold_s))

    def pack_attributes(self, node: Node) -> bytes:
        """Encode the attributes, without write permission bits where the mount's token cannot write."""
        path = None if self.rights.allows_all else self.tree.path(node)
        return replies.attributes(node, self.owner, may_write=path is None or self.rights.may_write(path))

    async def confirm(self, node: Node, since_s: float) -> bool:
        """Revalidate a file, and return True if it still has its name. Afterwards the mount knows every version that
        was closed before ``since_s``, and the kernel has no pages of an older one."""
        is_checked = node.is_current and (node.seen.asked_s >= since_s or await self.freshness.check(since_s))
        if is_checked and node.is_current:
            await self.drop_old_bytes(node)
            return self.tree.path(node) is not None
        return await self.refresh(node)

    async def fetch_small(self, node: Node) -> bytes | None:
        """Fetch and revalidate a small, unopened file in one request. Return the data of the inode's version, or None
        if the store has something else at its path."""
        if (path := self.tree.path(node)) is None or (found := await self.store.read_small(path)) is None:
            return None
        seen, data = found
        self.freshness.note_answer(seen.revision, seen.asked_s)
        if self.tree.path(node) != path or not node.is_same_file(seen.entry):
            return None
        node.learn(seen, self.tree.known)
        return data if node.seen is seen else None

    async def refresh(self, node: Node) -> bool:
        """Refetch an inode's entry, following any renames. Return False if the file no longer has a name."""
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
        """Invalidate the kernel's pages of an open file's previous version, so that no program reads a mixture of two
        versions. Closed files need no invalidation: the kernel drops old pages on ``open``.

        Callers are serialized, so no notification is in flight when one returns. A late notification makes the kernel
        ignore the reply to a concurrent GETATTR, and the read that needed it would stop at the old size.
        """
        if not node.opened or node.is_directory:
            return
        if node.cached_revision != node.entry.contents_revision or node.number in self._dropping:
            async with self._dropping.setdefault(node.number, asyncio.Lock()):
                if node.cached_revision != (revision := node.entry.contents_revision):
                    await self._drop_bytes(node)
                    node.cached_revision = revision

    def drop_kept_attributes(self, node: Node) -> None:
        """Invalidate a file's cached attributes on ``open``, or the kernel would read only up to the old size."""
        if node.has_kept_attributes:
            node.has_kept_attributes = False
            for number in (node.number, *node.other_numbers):
                self._drop_kept(number)
