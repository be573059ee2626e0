"""Decides how long the kernel may cache names and attributes, and invalidates them when they change.

The kernel may cache a directory until the mount's trust in its own cache ends (``CacheValidator.trust_left_s``), and a
file for much longer. To resolve a path, the kernel checks the mode of each directory, so a directory's attributes act
as a lease on its files: even if this process is frozen, no path leads to outdated attributes. When the trust ends, the
mount invalidates the attributes of all files before it renews such a lease.

Invalidating attributes never blocks. Expiring a name can, so ``kernel_names`` handles the calls that arrive meanwhile.
"""

import asyncio
import stat
from collections.abc import Callable
from itertools import takewhile
from typing import Final

from raftfs import limits
from raftfs.common.revisions import FileRevision
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.kernel_names import note_name_lost
from raftfs.interfaces.mount.cache.validation import CacheValidator
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.call_timing import LOOKUP_TO_USE_S
from raftfs.interfaces.mount.kernel.name_expiry import NameExpiry

MOUNT_KERNEL_FILES_MAX: Final = 100_000  # further files are cached only within MOUNT_STALENESS_S_MAX

_RENEWAL_INTERVAL_S: Final = limits.MOUNT_STALENESS_S_MAX / 4
_OPEN_NAME_S: Final = 0.05  # after this long, the name of an open file expires
_REPLY_DELAY_S: Final = 1.0
_REPEAT_DELAYS_S: Final = (0.02, 0.15, 1.0)
"""The kernel applies a reply only when the calling thread runs again, possibly after a later notification. Each
notification within ``_REPLY_DELAY_S`` of a reply is therefore repeated after these delays."""


def _now_s() -> float:
    return asyncio.get_running_loop().time()


class KernelCache:
    """``invalidate`` drops the kernel's attributes of a node ID. ``recache_root`` is called when the kernel has dropped
    those of the mounted directory."""

    def __init__(
        self,
        tree: InodeTable,
        validator: CacheValidator,
        invalidate: Callable[[int], None],
        recache_root: Callable[[], None],
    ) -> None:
        self._tree, self._validator = tree, validator
        self._invalidate = invalidate
        self._recache_root = recache_root
        self.name_expiry = NameExpiry()
        # Node ID -> time of the reply, for attributes that are cached beyond the trust. Oldest first; includes spilled
        # inodes.
        self._long_grants: dict[int, float] = {}
        self._last_use_s = float("-inf")
        self._is_in_use = asyncio.Event()
        tree.on_name_lost = self.expire_lost_name

    # Granting

    def grant(self, node: Inode, validated_s: float, *, includes_name: bool) -> float:
        """Return and record for how many seconds the kernel may cache a reply about a current, closed inode.
        ``validated_s``: for how long the reply is valid even if the watch reports nothing."""
        now_s = self._last_use_s = _now_s()
        self._is_in_use.set()
        if includes_name and now_s < node.retry_lookup_s + LOOKUP_TO_USE_S:
            return 0.0  # if the cached name became stale, another thread's retry would get a second ESTALE
        ttl_s = max(validated_s, self._ttl_while_watching_s(node))
        if not ttl_s:
            return 0.0
        if ttl_s == limits.MOUNT_KERNEL_CACHE_S:
            self._long_grants.pop(node.node_id, None)
            self._long_grants[node.node_id] = now_s
        if now_s > node.granted_s + limits.MOUNT_KERNEL_CACHE_S:
            node.granted_revision = node.entry.revision
        elif node.granted_revision != node.entry.revision:  # the kernel may apply the two replies in either order
            node.granted_revision = FileRevision(0)
        node.granted_s = now_s
        node.kernel_has_attributes = True
        if includes_name:
            node.kernel_cached_s = max(node.kernel_cached_s, now_s + ttl_s)
            node.retry_lookup_s = float("-inf")
        return ttl_s

    def grant_attributes(self, node: Inode, ttl_s: float) -> float:
        """Return and record for how much of a reply's ``ttl_s`` the kernel may cache its attributes. Call this for
        every reply that has attributes."""
        now_s = _now_s()
        if now_s < node.uncached_until_s:
            ttl_s = 0.0
        node.attributes_cached_s = max(node.attributes_cached_s, now_s + ttl_s)
        return ttl_s

    def _ttl_while_watching_s(self, node: Inode) -> float:
        # ``open`` cannot tell that its path went through an outdated symbolic link.
        if node.parent is None or node.file_type == stat.S_IFLNK:
            return 0.0
        trust_s = self._validator.trust_left_s()
        if not self.name_expiry.is_running:
            return min(trust_s, self._validator.latency_s)
        has_lease = node.parent is not self._tree.root  # the mounted directory's attributes do not expire
        if node.is_directory or not has_lease or node.alias_ids or trust_s < _RENEWAL_INTERVAL_S:
            return trust_s
        if node.node_id not in self._long_grants and len(self._long_grants) >= MOUNT_KERNEL_FILES_MAX:
            return trust_s
        return limits.MOUNT_KERNEL_CACHE_S

    async def enforce_staleness_bound(self) -> None:
        """Renew the trust while the kernel may have anything cached, and revoke all grants if it ends."""
        while await self._is_in_use.wait():
            expired_s = _now_s() - limits.MOUNT_KERNEL_CACHE_S - _REPLY_DELAY_S
            for node_id, _ in list(takewhile(lambda grant: grant[1] < expired_s, self._long_grants.items())):  # noqa: B023
                del self._long_grants[node_id]
            if self._last_use_s < expired_s:
                self._is_in_use.clear()
                continue
            self._validator.renew_trust(_RENEWAL_INTERVAL_S / 2)
            if trust_s := self._validator.trust_left_s():
                await asyncio.sleep(min(trust_s, _RENEWAL_INTERVAL_S))
            else:
                self.revoke_all()
                await asyncio.sleep(_RENEWAL_INTERVAL_S)

    # Invalidating

    def revoke_all(self) -> None:
        """Invalidate all attributes that do not expire with the trust. No cached name is usable without them."""
        for node_id in self._long_grants:
            self._invalidate(node_id)
        self._long_grants.clear()

    def has_only_current_attributes(self, node: Inode) -> bool:
        """Return True if the kernel has no attributes of an earlier version than the inode's."""
        return node.granted_revision == node.entry.revision

    def invalidate_attributes(self, node: Inode) -> None:
        self._invalidate_now_and_later(node, includes_name=False)

    def invalidate_access(self, node: Inode) -> None:
        """Make the kernel's next permission check request an inode's attributes. Unlike ``invalidate_attributes``, this
        includes the mounted directory and the directories of ``-o writeback``."""
        if _now_s() < node.attributes_cached_s:
            self._drop_attributes(node)

    def suspend_caching(self, node: Inode, until_s: float) -> None:
        """Make every permission check of the kernel request an inode's attributes, until ``until_s``."""
        node.uncached_until_s = max(node.uncached_until_s, until_s)
        self.invalidate_access(node)
        if node is self._tree.root:
            asyncio.get_running_loop().call_at(until_s, self._recache_root)

    def invalidate_name_and_attributes(self, node: Inode) -> None:
        """Make the kernel look up an inode again, because it has changed or may have been replaced."""
        self._invalidate_now_and_later(node, includes_name=_now_s() < node.kernel_cached_s)

    def expire_lost_name(self, node: Inode) -> None:
        """Call this before an inode is moved or detached, unless the kernel has done that itself."""
        is_cached = _now_s() < node.kernel_cached_s
        note_name_lost(node, self._tree.path(node))
        self._invalidate_now_and_later(node, includes_name=is_cached)

    def _invalidate_now_and_later(self, node: Inode, *, includes_name: bool) -> None:
        age_s = _now_s() - node.granted_s
        parent = node.parent if includes_name else None
        if age_s < limits.MOUNT_KERNEL_CACHE_S + _REPLY_DELAY_S:
            self._drop_attributes(node)
        if parent is not None:
            self._expire_name(node, parent, node.name)
        if age_s < _REPLY_DELAY_S:
            for delay_s in _REPEAT_DELAYS_S:
                asyncio.get_running_loop().call_later(delay_s, self._repeat_invalidation, node, parent, node.name)

    def _repeat_invalidation(self, node: Inode, parent: Inode | None, name: str) -> None:
        if not self._tree.is_open(node.node_id):  # see ``CachedView.invalidate_old_pages``
            for node_id in (node.node_id, *node.alias_ids):
                self._invalidate(node_id)
        if parent is not None:
            self._expire_name(node, parent, name)

    def _drop_attributes(self, node: Inode) -> None:
        node.granted_s = float("-inf")
        node.attributes_cached_s = min(node.attributes_cached_s, _now_s())
        node.old_access_s = min(node.old_access_s, _now_s())
        self._long_grants.pop(node.node_id, None)
        for node_id in (node.node_id, *node.alias_ids):
            self._invalidate(node_id)

    def _expire_name(self, node: Inode, parent: Inode, name: str) -> None:
        lost_s = node.name_lost_s

        def on_expired() -> None:
            if node.name_lost_s == lost_s:  # otherwise a later name is still cached
                node.name_stale_s = min(node.name_stale_s, _now_s())
            if parent.node_id == abi.ROOT_NODE_ID:
                self._recache_root()

        for directory_id in (parent.node_id, *parent.alias_ids):
            self.name_expiry.expire(directory_id, name, on_expired)

    # Local calls

    def note_local_removal(self, node: Inode) -> None:
        """Record that the kernel is dropping an inode's name, because a program has deleted or replaced it."""
        node.kernel_cached_s = min(node.kernel_cached_s, _now_s())
        node.name_stale_s = min(node.name_stale_s, _now_s())

    def note_local_rename(self, node: Inode) -> None:
        """Record that the kernel moves the cached name itself, even if the watch has reported the rename first."""
        if node.name_lost_s >= node.kernel_cached_s > float("-inf"):
            node.kernel_cached_s = _now_s() + limits.MOUNT_KERNEL_CACHE_S
        node.name_stale_s = float("-inf")

    def note_open(self, node: Inode, *, is_unchanged: bool) -> None:
        """End the caching of a file that is being opened. A file that is read and closed at once stays cached.

        ``is_unchanged``: ``open`` has just confirmed the version that the kernel has cached, so its attributes may last
        as long as any validation.
        """
        loop = asyncio.get_running_loop()
        if is_unchanged and self.has_only_current_attributes(node):
            loop.call_later(self._validator.latency_s, self._invalidate_if_still_open, node)
        else:
            self.invalidate_open_inode(node)
        if loop.time() + _OPEN_NAME_S < node.kernel_cached_s:
            loop.call_later(_OPEN_NAME_S, self._expire_name_if_still_open, node)

    def invalidate_open_inode(self, node: Inode) -> None:
        """Invalidate an open inode's attributes, or the kernel would read only up to the old size."""
        if node.kernel_has_attributes or node.is_directory:
            node.kernel_has_attributes = False
            self._drop_attributes(node)

    def _invalidate_if_still_open(self, node: Inode) -> None:
        if node.content is not None:
            self.invalidate_open_inode(node)

    def _expire_name_if_still_open(self, node: Inode) -> None:
        """A call through an outdated name of an open file cannot be rejected: it looks like one on a descriptor."""
        if node.content is not None and node.parent is not None:
            self._expire_name(node, node.parent, node.name)
