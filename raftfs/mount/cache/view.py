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
from raftfs.mount.cache.inode_table import InodeTable
from raftfs.mount.cache.inodes import Inode, LinkStatOverride, decode_file_name
from raftfs.mount.cache.kernel_names import StaleNameGuard, stale_cached_path
from raftfs.mount.cache.lookup_prefetch import LookupPrefetcher
from raftfs.mount.cache.permissions import WritePermissions
from raftfs.mount.cache.replies import Owner
from raftfs.mount.cache.validation import CacheValidator
from raftfs.mount.kernel.abi import FuseRequest
from raftfs.mount.kernel.channel import FuseError, Reply
from raftfs.mount.kernel.thread_status import is_in_create_syscall, shares_pid_namespace
from raftfs.mount.store_client import EntryAtRevision, MountClient
from raftfs.revisions import StoreRevision

_WRITEBACK_TTL_S: Final = 1.0
"""With ``-o writeback``: how long cached directory information may be used without validation."""
_ROOT_FETCH_TIMEOUT_S: Final = 2.0
"""After this long without a response, the mounted directory is shown with its last known attributes."""
_LINK_OVERRIDE_S: Final = 10.0  # how long after ``link`` its caller may compare the two inode numbers
_ROOT_TTL_S: Final = 600
"""How long the kernel caches the mounted directory's attributes, unless the mount invalidates them. This lets `umount`
and `stat` work without a cluster, and after the mount process has died."""


class CachedView:
    """Handles LOOKUP and GETATTR, and keeps the ``InodeTable`` consistent with the store."""

    def __init__(
        self,
        store: MountClient,
        tree: InodeTable,
        owner: Owner,
        validator: CacheValidator,
        invalidate_pages: Callable[[Inode], Awaitable[None]],
        invalidate_attributes: Callable[[Inode], None],
        invalidate_on_open: Callable[[int], None],
        *,
        writes_back: bool = False,
        copies_links: bool = False,
        has_soft_stat: bool = False,
    ) -> None:
        self.store, self.tree, self.owner, self.validator = store, tree, owner, validator
        self.writes_back, self.copies_links, self.has_soft_stat = writes_back, copies_links, has_soft_stat
        # ``_invalidate_pages`` returns once the kernel has dropped a file's cached pages. ``_invalidate_attributes``
        # makes the kernel request the mounted directory's attributes again.
        self._invalidate_pages, self._invalidate_attributes = invalidate_pages, invalidate_attributes
        # Synchronously invalidates the attributes of a file that is being opened, by node ID.
        self._invalidate_on_open = invalidate_on_open
        self._invalidation_locks: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()  # by node ID
        self.permissions = WritePermissions(store, tree, lambda: invalidate_attributes(tree.root))
        # The kernel may cache the mounted directory's attributes only while the watch is running.
        self.is_watching = False
        self.name_guard, self._prefetcher = StaleNameGuard(), LookupPrefetcher(store, tree, validator)
        # Called with a directory after a local name change, if the store's format does not record its time.
        self.on_unrecorded_name_change: Callable[[Inode], None] = lambda directory: None

    def path(self, node: Inode) -> str:
        """Return the inode's path in the store. Raise FuseError (ESTALE) if the file was deleted or replaced."""
        path = self.tree.path(node)
        if path is None:
            raise FuseError(errno.ESTALE)
        return path

    def child_path(self, parent: Inode, name: str) -> str:
        """Return the path of a name in a directory. Raise FuseError (ENOENT) if the directory was deleted."""
        parent_path = self.tree.path(parent)
        if parent_path is None:
            raise FuseError(errno.ENOENT)
        return paths.join(parent_path, name)

    # Names

    def look_up(self, request: FuseRequest) -> Reply | Coroutine[Any, Any, Reply]:
        """Handle LOOKUP.

        A known name is served from the cache if that was validated within the last few milliseconds. An unknown name
        goes to the store, because a program may have just learned of a new file and must find it.
        """
        parent, name = self.tree[request.node_id], decode_file_name(request.body[:-1])
        node, now_s = self.tree.child(parent, name), asyncio.get_running_loop().time()
        is_fresh = self.validator.is_validation_fresh() and now_s > self.name_guard.bypass_until_s
        if node is not None and (node.is_new or (node.is_current and is_fresh)):
            return self._record_lookup_and_reply(node, now_s, self.validator.sent_s)
        if not parent.may_have_child_named(name) and self.validator.is_validation_fresh(_WRITEBACK_TTL_S):
            raise FuseError(errno.ENOENT)
        return self._look_up_in_store(parent, name, now_s, request.pid)

    async def _look_up_in_store(self, parent: Inode, name: str, since_s: float, thread: int) -> Reply:
        if is_miss := self._cached_child_if_current(parent, name) is None:
            await self._prefetcher.prefetch_if_due(parent)
        validate_since_s = since_s if since_s <= self.name_guard.bypass_until_s else None
        is_checked = self._cached_child_if_current(
            parent, name
        ) is not None and await self.validator.is_cache_confirmed_current(validate_since_s)
        if is_checked and (
            known := self._cached_child_if_current(parent, name)
        ):  # it may have changed during validation
            return self._record_lookup_and_reply(known, since_s, self.validator.sent_s)
        try:
            node = await self.fetch_child(parent, name)
        except FuseError:
            if await self._exists_under_old_parent_path(parent, name) and not is_in_create_syscall(thread):
                self.name_guard.reject_if_path_is_stale(parent, thread)
            raise
        if is_miss:
            self._prefetcher.note_cache_miss(parent)
        return self._record_lookup_and_reply(node, since_s, node.observed.sent_s, self.validator.latency_s)

    async def _exists_under_old_parent_path(self, parent: Inode, name: str) -> bool:
        """Return True if a name that ``parent`` lacks exists under that directory's path before a remote rename. The
        program may have meant that path, so the lookup must be repeated instead of failing with ENOENT."""
        if (parent_path := stale_cached_path(parent)) is None:
            return False
        try:
            await self.store.read_entry(paths.join(parent_path, name))
        except (NotFound, NotADirectory):
            return False
        return True

    def _cached_child_if_current(self, parent: Inode, name: str) -> Inode | None:
        node = self.tree.child(parent, name)
        return node if node is not None and node.is_current else None

    def _record_lookup_and_reply(self, node: Inode, since_s: float, verified_s: float, ttl_s: float = 0.0) -> bytes:
        """Return the LOOKUP reply for a call made at ``since_s``. The store certainly had the file under this name at
        ``verified_s``. The reply is valid for at least ``ttl_s``, even if the rest of the cache is not."""
        node.looked_up_s, node.name_verified_s = since_s, max(node.name_verified_s, verified_s)
        return self.reference_and_encode_lookup(node, max(ttl_s, self.validator.remaining_ttl_s()))

    def reference_and_encode_lookup(self, node: Inode, ttl_s: float = 0.0, attributes: bytes | None = None) -> bytes:
        """Return a lookup reply, and count the reference that it gives the kernel. If the inode is current, the kernel
        may cache the reply for ``ttl_s``. ``attributes``: the encoded attributes, if the caller already has them."""
        self.tree.increment_lookup_count(node)
        return replies.lookup_reply(node, attributes or self.pack_attributes(node), self._grant_kernel_ttl(node, ttl_s))

    def invalidate_root_attributes(self, *, is_watching: bool = True) -> None:
        """Invalidate the kernel's cached attributes of the mounted directory. ``is_watching``: later changes will be
        reported too, so the kernel may cache the new attributes."""
        self.is_watching = is_watching
        self._invalidate_attributes(self.tree.root)

    def _grant_kernel_ttl(self, node: Inode, ttl_s: float) -> float:
        """Decide and record for how many seconds the kernel may cache an inode's name and attributes.

        Open files are never cached, so that readers see synced data immediately. With ``-o writeback``, remote changes
        to directories may become visible later.
        """
        if node is self.tree.root and self.is_watching and node.is_current:
            return _ROOT_TTL_S
        if self.writes_back and (node.is_directory or node.is_new):
            return _WRITEBACK_TTL_S
        now_s = asyncio.get_running_loop().time()
        if node.link_override is not None and now_s < node.link_override.until_s:
            return 0.0
        if not (ttl_s and node.is_current) or node.content is not None or now_s <= self.name_guard.bypass_until_s:
            return 0.0
        node.kernel_cached_s, node.kernel_has_attributes = now_s, True
        return ttl_s

    async def fetch_child(self, parent: Inode, name: str, *, is_directory: bool = False) -> Inode:
        """Fetch a name in a directory from the store, and return its inode or raise FuseError (ENOENT)."""
        while True:
            known, path = self.tree.child(parent, name), self.child_path(parent, name)
            parent_path = paths.split(path)[0]
            if known is not None:
                is_directory = known.is_directory
            try:
                observed = await self.store.read_entry(path, is_directory=is_directory)
            except (NotFound, NotADirectory):
                if await self.validator.was_directory_moved_or_removed(parent, parent_path):
                    continue
                if known is not None:
                    await self.detach_unless_moved(known, path)
                raise FuseError(errno.ENOENT) from None
            self.validator.note_store_revision(observed.revision, observed.sent_s)
            is_known = known is not None and self.tree.is_same_file(known, observed.entry)
            if not is_known and await self.validator.was_directory_moved_or_removed(
                parent, parent_path, observed.revision
            ):
                continue
            if observed.revision >= parent.names_revision:  # otherwise the file may have been deleted since
                return await self.get_or_add(parent, name, observed)

    async def get_or_add(self, parent: Inode, name: str, observed: EntryAtRevision) -> Inode:
        """Return the inode for an entry that was fetched or created, detaching any other file known under its name."""
        known = self.tree.child(parent, name)
        if known is not None and not self.tree.is_same_file(known, observed.entry):
            await self.detach_unless_moved(known, self.tree.path(known))
        return self.tree.get_add_or_replace(parent, name, observed)

    async def detach_unless_moved(self, node: Inode, path: str | None) -> None:
        """Detach an inode that the store no longer has at ``path``.

        If the file was moved, open descriptors must follow it, so first wait for the watch to catch up.
        """
        if node.ref_count or node.is_directory:
            await self.validator.wait_for_watch_to_catch_up(data_at_risk=node.is_dirty or node.writers > 0)
        elif node.parent is not None and path is not None:
            await self.validator.was_directory_moved_or_removed(node.parent, paths.split(path)[0])
        if path is not None and self.tree.path(node) == path:
            self.tree.detach(node)

    async def has_directory_moved(self, parent: Inode, path: str) -> bool:
        """Return True if a directory that the store did not find at ``path`` is now at another path."""
        await self.validator.wait_for_watch_to_catch_up()
        return self.tree.path(parent) not in (path, None)

    def note_local_namespace_change(self, first: int, last: int, *parents: Inode, time_ms: int | None = None) -> None:
        """Record that a local transaction (revisions ``first`` to ``last``) added or removed names in ``parents``.
        ``time_ms``: the store's time of the transaction, if the response has it."""
        self.validator.note_local_change_revisions(first, last)
        for parent in parents:
            self.tree.note_name_change(parent, StoreRevision(last), time_ms)
            if not self.tree.has_format_6:
                self.touch_directory(parent)

    def touch_directory(self, directory: Inode) -> None:
        """Set a directory's mtime to now, after a local name change that the store has not recorded."""
        directory.set_local_mtime(time.time_ns())
        if not self.tree.has_format_6:
            self.on_unrecorded_name_change(directory)

    # Attributes

    def get_attributes(self, request: FuseRequest) -> Reply | Coroutine[Any, Any, Reply]:
        node = self.tree[request.node_id]
        if (override := node.link_override) is not None and override.thread == request.pid:
            node.link_override = None
            if asyncio.get_running_loop().time() < override.until_s:
                attributes = replies.replace_st_ino(self.pack_attributes(node), override.st_ino)
                return replies.encode_attributes_reply(attributes, 0.0)
        if (node.is_current and self.validator.is_validation_fresh()) or node.is_dirty or self.tree.path(node) is None:
            return self.attributes_reply(node, self.validator.remaining_ttl_s())
        return self._fetch_attributes_and_reply(node, request.pid)

    def fake_hard_link_inode_once(self, copy: Inode, source: Inode, thread: int) -> None:
        """Show a copy with the inode number of its source, once, to the thread that called ``link``. Programs such as
        git compare the two numbers to verify the call. All other calls see two separate files."""
        copy.link_override = LinkStatOverride(
            thread, source.st_ino, asyncio.get_running_loop().time() + _LINK_OVERRIDE_S
        )

    async def _fetch_attributes_and_reply(self, node: Inode, thread: int) -> Reply:
        """Handle GETATTR after querying the store. For the mounted directory, fall back to the cached attributes after
        a short timeout, because `umount` requests them and must work without a cluster. With ``has_soft_stat``, do the
        same for callers outside containers, which may be about to unmount a bind mount of any file."""
        is_soft = node is self.tree.root or (self.has_soft_stat and shares_pid_namespace(thread))
        with suppress(TimeoutError):
            async with asyncio.timeout(_ROOT_FETCH_TIMEOUT_S if is_soft else None):
                if not (node.is_current and await self.validator.is_cache_confirmed_current() and node.is_current):
                    await self.refresh(node)
        return self.attributes_reply(node, self.validator.remaining_ttl_s())

    def attributes_reply(self, node: Inode, ttl_s: float = 0.0) -> bytes:
        """Return a GETATTR or SETATTR reply, which the kernel may cache for ``ttl_s`` if the inode is current."""
        return replies.encode_attributes_reply(self.pack_attributes(node), self._grant_kernel_ttl(node, ttl_s))

    def pack_attributes(self, node: Inode) -> bytes:
        """Encode the attributes, without write permission bits where the mount's token cannot write."""
        path = None if self.permissions.is_whole_mount_writable else self.tree.path(node)
        return replies.encode_attributes(node, self.owner, may_write=path is None or self.permissions.may_write(path))

    async def revalidate(self, node: Inode, since_s: float) -> bool:
        """Revalidate a file, and return True if it still has its name. Afterwards the mount knows every version that
        was closed before ``since_s``, and the kernel has no pages of an older one."""
        is_checked = node.is_current and (
            node.observed.sent_s >= since_s or await self.validator.is_cache_confirmed_current(since_s)
        )
        if is_checked and node.is_current:
            await self.invalidate_old_pages(node)
            return self.tree.path(node) is not None
        return await self.refresh(node)

    async def fetch_small_file(self, node: Inode) -> bytes | None:
        """Fetch and revalidate a small, unopened file in one request. Return the data of the inode's version, or None
        if the store has something else at its path."""
        if (path := self.tree.path(node)) is None or (found := await self.store.read_small_file(path)) is None:
            return None
        observed, data = found
        self.validator.note_store_revision(observed.revision, observed.sent_s)
        if self.tree.path(node) != path or not self.tree.is_same_file(node, observed.entry):
            return None
        node.update_entry(observed, self.tree.applied_revision)
        return data if node.observed is observed else None

    async def refresh(self, node: Inode) -> bool:
        """Refetch an inode's entry, following any renames. Return False if the file no longer has a name."""
        while (path := self.tree.path(node)) is not None:
            try:
                observed = await self.store.read_entry(path, is_directory=node.is_directory)
            except (NotFound, NotADirectory):
                await self.detach_unless_moved(node, path)
                continue
            self.validator.note_store_revision(observed.revision, observed.sent_s)
            if not self.tree.is_same_file(node, observed.entry):
                await self.detach_unless_moved(node, path)
                continue
            node.update_entry(observed, self.tree.applied_revision)
            await self.invalidate_old_pages(node)
            return True
        return False

    async def invalidate_old_pages(self, node: Inode) -> None:
        """Invalidate the kernel's pages of an open file's previous version, so that no program reads a mixture of two
        versions. Closed files need no invalidation: the kernel drops old pages on ``open``.

        Callers are serialized, so no notification is in flight when one returns. A late notification makes the kernel
        ignore the reply to a concurrent GETATTR, and the read that needed it would stop at the old size.
        """
        if not node.ref_count or node.is_directory:
            return
        if node.page_cache_revision != node.entry.contents_revision or node.node_id in self._invalidation_locks:
            async with self._invalidation_locks.setdefault(node.node_id, asyncio.Lock()):
                if node.page_cache_revision != (revision := node.entry.contents_revision):
                    await self._invalidate_pages(node)
                    node.page_cache_revision = revision

    async def write_back_and_drop_pages(self, node: Inode) -> None:
        """Invalidate a file's pages, so that the kernel first writes those that were modified through a mapping."""
        async with self._invalidation_locks.setdefault(node.node_id, asyncio.Lock()):
            await self._invalidate_pages(node)

    def invalidate_attributes_on_open(self, node: Inode) -> None:
        """Invalidate a file's cached attributes on ``open``, or the kernel would read only up to the old size. With
        ``-o writeback``, it may also have a directory's mtime from before the new files in it were saved."""
        if node.kernel_has_attributes or node.is_directory:
            node.kernel_has_attributes = False
            for node_id in (node.node_id, *node.alias_ids):
                self._invalidate_on_open(node_id)
