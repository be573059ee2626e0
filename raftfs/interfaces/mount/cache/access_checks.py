"""Handles system calls that the kernel has permitted because of an outdated mode, owner or group.

The kernel checks permissions against its cached attributes of a file and of the directories above it, and only then
sends the request. That request reads or changes the store as it is now. If another client has withdrawn a permission
in between, the mount replies ESTALE, and the kernel repeats its checks with current attributes. Only the kernel can
decide: it alone knows the caller's groups, capabilities and ID mapping.

The kernel retries once, and only calls that name a path. A second ESTALE would reach the program, so the inodes of a
retry are exempt. That is safe because their attributes then come from the store (``Rejection.rechecked``).
"""

import asyncio
import errno
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.kernel_cache import KernelCache
from raftfs.interfaces.mount.cache.kernel_names import Rejection, StaleNameGuard, has_old_access
from raftfs.interfaces.mount.cache.validation import CacheValidator
from raftfs.interfaces.mount.kernel.call_timing import earliest_call_start_s
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.kernel.thread_status import is_in_query_syscall

_RETRY_S_MAX: Final = 5.0  # a retry queries the store for each directory of its paths


class PermittedCall(NamedTuple):
    """A call whose request arrived at ``arrived_s``. ``rejection``: the ESTALE after which it may be a retry."""

    thread: int
    arrived_s: float
    rejection: Rejection | None

    def is_rechecking(self, node: Inode) -> bool:
        return self.rejection is not None and self.arrived_s <= self.rejection.rechecked.get(node.node_id, -1.0)

    def has_rechecked(self, node: Inode) -> bool:
        """Like ``is_rechecking``, but also for a slow retry, if the old permissions expired within that period."""
        if self.rejection is None or (until_s := self.rejection.rechecked.get(node.node_id)) is None:
            return False
        return min(self.arrived_s, node.old_access_s) <= until_s


def _now_s() -> float:
    return asyncio.get_running_loop().time()


class AccessGuard:
    """Learns of withdrawn permissions before a call takes effect. ``refresh`` refetches an inode."""

    def __init__(
        self,
        tree: InodeTable,
        validator: CacheValidator,
        kernel: KernelCache,
        name_guard: StaleNameGuard,
        refresh: Callable[[Inode], Awaitable[bool]],
    ) -> None:
        self._tree = tree
        self._validator = validator
        self._kernel = kernel
        self._name_guard = name_guard
        self._refresh = refresh

    def begin(self, thread: int) -> PermittedCall:
        """Describe the call of a request that has just arrived."""
        return PermittedCall(thread, _now_s(), self._name_guard.last_rejection(thread))

    # Learning

    def needs_fetch_for_getattr(self, node: Inode, thread: int) -> bool:
        """Return True if a thread's GETATTR may be a permission check of a retry, unless it follows its lookup."""
        call = self.begin(thread)
        if call.rejection is None or not call.is_rechecking(node):
            return False
        follows_lookup = node.node_id in call.rejection.looked_up and self._name_guard.may_be_retrying(thread)
        call.rejection.looked_up.discard(node.node_id)
        return not follows_lookup

    async def validate(self, node: Inode) -> None:
        """Learn the permissions on an inode's path, for a call that reads nothing from the store by itself. This sends
        no request if they were validated a moment ago. It also reveals a stale name to ``StaleNameGuard``."""
        if node.is_new:
            return
        if not self._validator.was_access_just_validated(node):
            await self._refresh(node)
        await self.validate_ancestors(node)

    async def validate_ancestors(self, node: Inode) -> None:
        """Learn the permissions of the directories above an inode that has just been validated."""
        observed = node.observed
        revision = observed.revision if observed.ancestors_revision is None else observed.ancestors_revision
        if node.parent is not None:
            await self.validate_directories(node.parent, revision)

    async def validate_directories(self, lowest: Inode, revision: StoreRevision) -> None:
        """Learn the permissions that a directory and its ancestors had at ``revision``, or later ones. This sends
        requests, all at once, only if the watch has not reached that revision or has reported a change."""
        unknown = [one for one in self._tree.with_ancestors(lowest) if self._may_be_outdated(one, revision)]
        if not unknown:
            return
        await asyncio.gather(*map(self._refresh, unknown))
        for directory in unknown:
            if has_old_access(directory):
                self._kernel.invalidate_access(directory)  # for calls that cannot be rejected, such as ``bind``

    def _may_be_outdated(self, directory: Inode, revision: StoreRevision) -> bool:
        if directory.is_new or directory.attributes_cached_s < earliest_call_start_s():
            return False
        if not directory.is_access_current:
            return directory.observed.revision < max(revision, self._tree.applied_revision)
        return max(directory.observed.revision, self._tree.applied_revision) < revision

    # Rejecting

    def _find_outdated(self, call: PermittedCall, *reached: Inode) -> Inode | None:
        """Return an inode on the paths of ``reached`` whose old permissions may have let the call through."""
        for node in reached:
            for component in self._tree.with_ancestors(node):
                if has_old_access(component) and not call.has_rechecked(component):
                    return component
        return None

    def reject_if_outdated(self, call: PermittedCall, *reached: Inode) -> None:
        """Raise FuseError (ESTALE) if the kernel has to check a call again. Pass all inodes of the call at once."""
        if (outdated := self._find_outdated(call, *reached)) is not None:
            self._name_guard.record_rejection(call.thread, outdated, reached, _RETRY_S_MAX)
            raise FuseError(errno.ESTALE)

    def reject_lookup_if_outdated(self, call: PermittedCall, parent: Inode, name: str) -> None:
        """Keep ``stat`` from revealing a new name. Other calls are rejected by the request that follows the lookup.

        Names that the kernel has are exempt: after an error, it would detach the mounts below them, and repeat only the
        lookup.
        """
        if self._find_outdated(call, parent) is None:
            return
        node = self._tree.child(parent, name)
        if (node is None or not node.lookup_count) and is_in_query_syscall(call.thread):
            self.reject_if_outdated(call, parent)
