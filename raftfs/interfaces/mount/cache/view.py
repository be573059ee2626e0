"""The store's tree as programs see it: served from the cache while that is known to be current, else from the store."""

import asyncio
import errno
import stat
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

from raftfs.common import paths
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import NotADirectory, NotFound
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.access_checks import AccessGuard, PermittedCall
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode, LinkStatOverride, decode_file_name
from raftfs.interfaces.mount.cache.kernel_cache import KernelCache
from raftfs.interfaces.mount.cache.kernel_names import StaleNameGuard, stale_cached_path
from raftfs.interfaces.mount.cache.listings import ListingCache
from raftfs.interfaces.mount.cache.lookup_prefetch import LookupPrefetcher
from raftfs.interfaces.mount.cache.open_versions import OpenVersions
from raftfs.interfaces.mount.cache.permissions import WritePermissions
from raftfs.interfaces.mount.cache.replies import Owner
from raftfs.interfaces.mount.cache.validation import CacheValidator
from raftfs.interfaces.mount.kernel.abi import FuseRequest
from raftfs.interfaces.mount.kernel.channel import FuseError, Reply
from raftfs.interfaces.mount.kernel.thread_status import is_in_create_syscall, shares_pid_namespace
from raftfs.interfaces.mount.store_client import EntryAtRevision, LookupResult, MountClient

_WRITEBACK_TTL_S: Final = 1.0
"""With ``-o writeback``: how long cached directory information may be used without validation."""
_ROOT_FETCH_TIMEOUT_S: Final = 2.0
"""After this long without a response, the mounted directory is shown with its last known attributes."""
_LINK_OVERRIDE_S: Final = 10.0  # how long after ``link`` its caller may compare the two inode numbers
_ROOT_TTL_S: Final = 600
"""How long the kernel caches the mounted directory's attributes, unless the mount invalidates them. This lets `umount`
and `stat` work without a cluster, and after the mount process has died."""
_INVALIDATING: Final = FileRevision(-1)  # the ``page_cache_revision`` while the kernel drops a file's pages


class DirectoryCheck(NamedTuple):
    """The store's ``revision`` at about ``checked_s``, and that of a directory's last change of names, if known."""

    revision: StoreRevision
    names_revision: StoreRevision | None
    checked_s: float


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
        invalidate_attributes_now: Callable[[int], None],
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
        self.kernel = KernelCache(tree, validator, invalidate_attributes_now, lambda: invalidate_attributes(tree.root))
        self.listings = ListingCache()
        self.open_versions = OpenVersions(store, tree)
        self._invalidation_locks: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()  # by node ID
        self.permissions = WritePermissions(store, tree, self._invalidate_all_attributes)
        # The kernel may cache the mounted directory's attributes only while the watch is running.
        self.is_watching = False
        self.name_guard = StaleNameGuard(tree, self.kernel.suspend_caching)
        self.access_guard = AccessGuard(tree, validator, self.kernel, self.name_guard, self.refresh)
        self._prefetcher = LookupPrefetcher(store, tree, validator)
        # Called with a directory after a local name change, if the store's format does not record its time.

    def _invalidate_all_attributes(self) -> None:
        self.kernel.revoke_all()
        self._invalidate_attributes(self.tree.root)

    def is_usable(self, node: Inode) -> bool:
        """Return True if a cached inode may be shown without a request."""
        needs_fresh = node.content is not None or node.file_type == stat.S_IFLNK or self._has_writeback_ttl(node)
        if node.is_current and not needs_fresh and self.validator.trust_left_s():
            return True
        return self.validator.is_fresh(node)

    def _has_writeback_ttl(self, node: Inode) -> bool:
        return self.writes_back and (node.is_directory or node.is_new)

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

        A known name is served from the cache. An unknown name goes to the store, because a program may have just
        learned of a new file and must find it.
        """
        parent, name = self.tree[request.node_id], decode_file_name(request.body[:-1])
        node, now_s = self.tree.child(parent, name), asyncio.get_running_loop().time()
        if node is not None and (node.is_new or self._may_look_up_in_cache(node, request.pid, now_s)):
            return self._record_lookup_and_reply(node, request.pid, now_s)
        if not parent.may_have_child_named(name) and self.validator.is_validation_fresh(_WRITEBACK_TTL_S):
            raise FuseError(errno.ENOENT)
        return self._look_up_in_store(parent, name, self.access_guard.begin(request.pid))

    def _may_look_up_in_cache(self, node: Inode, thread: int, since_s: float) -> bool:
        if self.name_guard.is_bypassed(node.name) or self.name_guard.may_be_retrying(thread):
            return self.validator.was_current_since(node, since_s)
        if since_s < node.kernel_cached_s:  # the kernel asks despite its cache, so it is about to create the name
            return self.validator.is_fresh(node)
        return self.is_usable(node)

    async def _look_up_in_store(self, parent: Inode, name: str, call: PermittedCall) -> Reply:
        thread = call.thread
        since_s = call.arrived_s
        if is_miss := self._cached_child_if_current(parent, name) is None:
            await self._prefetcher.prefetch_if_due(parent)
            listed = self._cached_child_if_current(parent, name)
            if listed is not None and self._may_look_up_in_cache(listed, thread, since_s):
                await self.access_guard.validate_ancestors(listed)
                self.access_guard.reject_lookup_if_outdated(call, parent, name)
                return self._record_lookup_and_reply(listed, thread, since_s)
        try:
            node = await self.fetch_child(parent, name)
        except FuseError:
            self.access_guard.reject_lookup_if_outdated(call, parent, name)
            if await self._exists_under_old_parent_path(parent, name) and not is_in_create_syscall(thread):
                self.name_guard.reject_if_path_is_stale(parent, thread)
            raise
        self.access_guard.reject_lookup_if_outdated(call, parent, name)
        if is_miss:
            self._prefetcher.note_cache_miss(parent)
        return self._record_lookup_and_reply(node, thread, since_s, self.validator.latency_s)

    async def _exists_under_old_parent_path(self, parent: Inode, name: str) -> bool:
        """Return True if a name that ``parent`` lacks exists under that directory's path before a remote rename. The
        program may have meant that path, so the lookup must be repeated instead of failing with ENOENT."""
        if (parent_path := stale_cached_path(parent)) is None:
            return False
        try:
            await self.store.read_entry(paths.join(parent_path, name))
        except NotFound, NotADirectory:
            return False
        return True

    def _cached_child_if_current(self, parent: Inode, name: str) -> Inode | None:
        node = self.tree.child(parent, name)
        return node if node is not None and node.is_current else None

    def _record_lookup_and_reply(self, node: Inode, thread: int, since_s: float, ttl_s: float = 0.0) -> bytes:
        """Return the LOOKUP reply for a call made at ``since_s``. It is valid for at least ``ttl_s``, even if the rest
        of the cache is not."""
        node.looked_up_s = since_s
        node.name_verified_s = max(node.name_verified_s, node.observed.sent_s)
        if self.validator.was_current_since(node, since_s):
            node.name_verified_s = max(node.name_verified_s, since_s)
        if self.name_guard.may_be_retrying(thread):
            self.name_guard.note_retry_lookup(node, thread, since_s)
            return self.reference_and_encode_lookup(node)
        return self.reference_and_encode_lookup(node, max(ttl_s, self.validator.remaining_ttl_s()))

    def reference_and_encode_lookup(
        self, node: Inode, ttl_s: float | None = None, attributes: bytes | None = None
    ) -> bytes:
        """Return a lookup reply, and count the reference that it gives the kernel. ``ttl_s``: as for
        ``_grant_kernel_ttl``. ``attributes``: the encoded attributes, if the caller already has them."""
        self.tree.increment_lookup_count(node)
        granted_s = self._grant_kernel_ttl(node, ttl_s, includes_name=True)
        attributes_s = self.kernel.grant_attributes(node, granted_s)
        return replies.lookup_reply(node, attributes or self.pack_attributes(node), granted_s, attributes_s)

    def invalidate_subtree(self, top: Inode, revision: StoreRevision) -> list[Inode]:
        """Record that a subtree may have unreported changes up to ``revision``. Return its in-memory inodes, which the
        caller must mark as stale and invalidate in the kernel."""
        if top.is_directory and self.tree.spill_store.is_in_use:
            self.kernel.revoke_all()
        return list(self.tree.note_unreported_subtree_changes(top, revision))

    def invalidate_root_attributes(self, *, is_watching: bool = True) -> None:
        """Invalidate the kernel's cached attributes of the mounted directory. ``is_watching``: later changes will be
        reported too, so the kernel may cache the new attributes."""
        self.is_watching = is_watching
        self._invalidate_attributes(self.tree.root)

    def _grant_kernel_ttl(self, node: Inode, ttl_s: float | None, *, includes_name: bool) -> float:
        """Decide and record for how many seconds the kernel may cache a reply. ``ttl_s``: for how long it is valid
        without the watch; None for the result of a change, which is not cached.

        Open files are not cached, so that readers see synced data immediately. With ``-o writeback``, remote changes
        to directories may become visible later.
        """
        if node is self.tree.root and self.is_watching and node.is_current:
            return _ROOT_TTL_S
        if self._has_writeback_ttl(node):
            return _WRITEBACK_TTL_S
        if node.link_override is not None and asyncio.get_running_loop().time() < node.link_override.until_s:
            return 0.0
        if ttl_s is None or not node.is_current or node.content is not None or self.name_guard.is_bypassed(node.name):
            return 0.0
        return self.kernel.grant(node, ttl_s, includes_name=includes_name)

    async def fetch_child(self, parent: Inode, name: str) -> Inode:
        """Fetch a name in a directory from the store, and return its inode or raise FuseError (ENOENT)."""
        while True:
            known, path = self.tree.child(parent, name), self.child_path(parent, name)
            parent_path = paths.split(path)[0]
            found = await self._look_up_and_note_revision(path)
            await self._validate_directories_of_lookup(parent, found)
            observed = found.observed
            is_known = observed is not None and known is not None and self.tree.is_same_file(known, observed.entry)
            if not is_known and await self.validator.was_directory_moved_or_removed(
                parent, parent_path, found.revision, found.parent_inode
            ):
                continue
            if observed is None:
                if known is not None:
                    await self.detach_unless_moved(known, path)
                raise FuseError(errno.ENOENT)
            if observed.revision >= parent.names_revision:  # otherwise the file may have been deleted since
                return await self.get_or_add(parent, name, observed)

    async def _validate_directories_of_lookup(self, parent: Inode, found: LookupResult) -> None:
        revision = found.revision if found.ancestors_revision is None else found.ancestors_revision
        if revision is not None:
            await self.access_guard.validate_directories(parent, revision)
        else:  # an error response, such as that for a path below a file, has no revision
            await self.access_guard.validate(parent)

    async def _look_up_and_note_revision(self, path: str) -> LookupResult:
        sent_s = asyncio.get_running_loop().time()
        found = await self.store.look_up(path)
        if found.revision is not None:
            self.validator.note_store_revision(found.revision, sent_s)
        return found

    async def check_directory(self, node: Inode) -> DirectoryCheck | None:
        """Refetch a directory, following any renames. Return None if it no longer has a name."""
        while (path := self.tree.path(node)) is not None:
            found = await self._look_up_and_note_revision(path)
            if found.observed is not None and self.tree.is_same_file(node, found.observed.entry):
                node.update_entry(found.observed, self.tree.applied_revision)
                return DirectoryCheck(found.observed.revision, found.names_revision, asyncio.get_running_loop().time())
            await self.detach_unless_moved(node, path)
        return None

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

    # Attributes

    def get_attributes(self, request: FuseRequest) -> Reply | Coroutine[Any, Any, Reply]:
        node = self.tree[request.node_id]
        if (override := node.link_override) is not None and override.thread == request.pid:
            node.link_override = None
            if asyncio.get_running_loop().time() < override.until_s:
                attributes = replies.replace_st_ino(self.pack_attributes(node), override.st_ino)
                return replies.encode_attributes_reply(attributes, 0.0)
        is_usable = not self.access_guard.needs_fetch_for_getattr(node, request.pid) and self.is_usable(node)
        if is_usable or node.is_dirty or self.tree.path(node) is None:
            return self._getattr_reply(node, request.pid)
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
                await self.refresh(node)
        return self._getattr_reply(node, thread)

    def _getattr_reply(self, node: Inode, thread: int) -> bytes:
        self.name_guard.reject_getattr_if_stale(node, thread)
        return self.attributes_reply(node, self.validator.remaining_ttl_s())

    def attributes_reply(self, node: Inode, ttl_s: float | None = None) -> bytes:
        """Return a GETATTR or SETATTR reply. ``ttl_s``: see ``_grant_kernel_ttl``."""
        granted_s = self.kernel.grant_attributes(node, self._grant_kernel_ttl(node, ttl_s, includes_name=False))
        return replies.encode_attributes_reply(self.pack_attributes(node), granted_s)

    def pack_attributes(self, node: Inode) -> bytes:
        """Encode the attributes, without write permission bits where the mount's token cannot write."""
        path = None if self.permissions.is_whole_mount_writable else self.tree.path(node)
        return replies.encode_attributes(node, self.owner, may_write=path is None or self.permissions.may_write(path))

    async def revalidate(self, node: Inode, since_s: float) -> bool:
        """Revalidate a file, and return True if it still has its name. Afterwards the mount knows every version that
        was closed before ``since_s``, and the kernel has no pages of an older one."""
        if self.validator.was_current_since(node, since_s):
            await self.invalidate_old_pages(node)
            return self.tree.path(node) is not None
        return await self.refresh(node)

    async def validate_directory_access(self, node: Inode) -> None:
        """Learn the permissions on the path of a directory that is being opened. The mounted directory can be opened
        without a cluster, after a short timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_ROOT_FETCH_TIMEOUT_S if node is self.tree.root else None):
                await self.access_guard.validate(node)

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
                observed = await self.store.read_entry(path, is_directory=node is self.tree.root)
            except NotFound, NotADirectory:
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
                    self.kernel.invalidate_open_inode(node)  # now, so that no timer does it later
                    node.page_cache_revision = _INVALIDATING
                    await self._invalidate_pages(node)
                    # A write that was rejected meanwhile may have left its data in the page cache.
                    if node.page_cache_revision == _INVALIDATING:
                        node.page_cache_revision = revision

    async def write_back_and_drop_pages(self, node: Inode) -> None:
        """Invalidate a file's pages, so that the kernel first writes those that were modified through a mapping."""
        async with self._invalidation_locks.setdefault(node.node_id, asyncio.Lock()):
            await self._invalidate_pages(node)
