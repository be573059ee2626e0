"""Handles system calls that arrive through a stale name in the kernel's dentry cache.

The kernel resolves a path from its cache. If another machine has just replaced or moved a component, and that name has
not expired yet, the call reaches the old file. That is acceptable for ``stat``, but an ``open`` or a failed lookup
must reflect the current path. The mount replies ESTALE, and the kernel resolves the whole path again, once.

The mount cannot distinguish such a call from one through the new name, a directory descriptor or the working directory,
so it may reply ESTALE only where the kernel retries. The kernel does not retry the lookup of a name that ``mkdir``,
``mknod``, ``link``, ``symlink`` or ``bind`` is about to create. A failed lookup therefore gets ESTALE only if the name
exists under the old path and ``/proc/TID/syscall`` shows none of these calls.

``access_checks`` uses the same retry for outdated permissions. Both must reject a call at most once between them, so
the record of rejections is kept here.
"""

import asyncio
import errno
from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from itertools import takewhile
from typing import Final, NamedTuple

from cachetools import FIFOCache

from raftfs.common import paths
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.kernel.call_timing import LOOKUP_TO_USE_S, THREADS_MAX, earliest_call_start_s
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.kernel.thread_status import is_in_fstat_syscall

_BYPASS_S: Final = 10.0
"""For this long after a name has caused ESTALE, its lookups query the store and are not cached. It may be replaced
again during the retry, and a second ESTALE would reach the program."""


class Rejection(NamedTuple):
    """A thread's last ESTALE, and the inode that caused it. ``rechecked``: node ID -> until when the kernel has to
    request that inode's attributes for every permission check, which this thread then gets from the store. That is
    ``until_s`` for this call's inodes. ``looked_up``: those that it has just got from the store with a lookup."""

    at_s: float
    until_s: float
    node_id: int
    rechecked: dict[int, float]
    looked_up: set[int]


class OpenSyscallInfo(NamedTuple):
    """An ``open`` call that started no later than ``started_s``. ``may_be_cached``: the kernel may have skipped the
    lookup. ``rejection``: the ESTALE after which the call may be a retry, for which the kernel repeats the lookup."""

    thread: int
    started_s: float
    may_be_cached: bool
    rejection: Rejection | None


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def note_name_lost(node: Inode, path: str | None) -> None:
    """Record that the store no longer has an inode at ``path``, which the kernel may have cached."""
    now_s = _now_s()
    was_cached_again = node.kernel_cached_s > node.name_lost_s  # otherwise the kernel has an even earlier name
    if was_cached_again:  # even if it has expired since: a call that used it may still be waiting for the store
        node.former_path = path
        node.name_lost_s = now_s
        node.name_stale_s = node.kernel_cached_s
        node.kernel_cached_s = min(now_s, node.kernel_cached_s)


def has_unexpired_stale_name(node: Inode) -> bool:
    return _now_s() < node.name_stale_s


def has_old_access(node: Inode) -> bool:
    """Return True if the kernel may have checked the current request against permissions that the inode has lost."""
    return earliest_call_start_s() <= node.old_access_s


def _path_upward(node: Inode) -> Iterator[Inode]:
    component: Inode | None = node
    while component is not None:
        yield component
        component = component.parent


def _stale_component(node: Inode) -> Inode | None:
    """Return the inode or its nearest ancestor that the kernel may have reached through an outdated name."""
    since_s = earliest_call_start_s()
    return next((one for one in _path_upward(node) if one.name_stale_s >= since_s), None)


def stale_cached_path(node: Inode) -> str | None:
    """Return the outdated cached path through which the kernel may have reached an inode, if any."""
    if (stale := _stale_component(node)) is None:
        return None
    names = [one.name for one in takewhile(lambda one: one is not stale, _path_upward(node))]
    return reduce(paths.join, reversed(names), stale.former_path or stale.entry.path)


class StaleNameGuard:
    """Rejects calls through stale names. The kernel reports all threads of other PID namespaces as thread 0."""

    def __init__(self, tree: InodeTable, suspend_caching: Callable[[Inode, float], None]) -> None:
        self._tree = tree
        self._suspend_caching = suspend_caching
        # By thread. They do not expire, because a retry may wait for the store for any time.
        self._rejections = FIFOCache[int, Rejection](THREADS_MAX)
        self._bypassed_until_s: dict[str, float] = {}  # by file name, in any directory

    def is_bypassed(self, name: str) -> bool:
        return name in self._bypassed_until_s and _now_s() <= self._bypassed_until_s[name]

    def may_be_retrying(self, thread: int) -> bool:
        """Return True if a thread may be repeating a call after ESTALE, so that its lookups must query the store."""
        return self._recent_rejection(thread) is not None

    def _recent_rejection(self, thread: int) -> Rejection | None:
        rejection = self._rejections.get(thread)
        if rejection is None or rejection.at_s < earliest_call_start_s():
            return None
        return rejection

    def last_rejection(self, thread: int) -> Rejection | None:
        return self._rejections.get(thread)

    def note_retry_lookup(self, node: Inode, thread: int, since_s: float) -> None:
        """Record that a thread which ``may_be_retrying`` gets an inode as the store had it after ``since_s``."""
        node.retry_lookup_s = max(node.retry_lookup_s, since_s)  # lookups can finish in any order
        if (rejection := self._recent_rejection(thread)) is not None:
            self._recheck(node, rejection)
            rejection.looked_up.add(node.node_id)

    def _recheck(self, node: Inode, rejection: Rejection) -> None:
        rejection.rechecked[node.node_id] = rejection.until_s
        # The mounted directory has to stay cached for `umount`, and rarely changes its mode.
        if node is not self._tree.root or has_old_access(node):
            self._suspend_caching(node, rejection.until_s)

    def note_call_complete(self, thread: int) -> None:
        """Record that a thread's call has passed its last check, so that its next call is no retry."""
        if thread:
            self._rejections.pop(thread, None)

    def reject_if_path_is_stale(self, node: Inode, thread: int) -> None:
        """Raise FuseError (ESTALE) if the thread may have reached the inode through a stale name."""
        self._reject_unless_retried(node, thread, self._recent_rejection(thread))

    def _reject_unless_retried(self, node: Inode, thread: int, rejection: Rejection | None) -> None:
        stale = _stale_component(node)
        if stale is not None and not (rejection is not None and _is_covered_by_retry(node, stale, rejection)):
            raise self._reject_with_estale(thread, stale, node)

    def reject_getattr_if_stale(self, node: Inode, thread: int) -> None:
        """Raise FuseError (ESTALE) for a closed file whose outdated name the kernel still has, because the expiry waits
        for a lock. Other files are exempt, because the kernel does not retry ``fstat``."""
        is_closed_file = node.content is None and not node.is_directory
        if not is_closed_file or not has_unexpired_stale_name(node) or self.may_be_retrying(thread):
            return
        if not is_in_fstat_syscall(thread):  # a descriptor from O_PATH does not count as open
            node.estale_thread = thread  # this may be the permission check of an ``open``
            raise self._reject_with_estale(thread, node, node)

    def inspect_open_syscall(self, node: Inode, thread: int) -> OpenSyscallInfo:
        """Estimate when a thread's ``open`` call started, and whether it may have used a cached name. The kernel looks
        up the name just before opening, unless the name is cached or is /proc/self/fd/N."""
        now_s = _now_s()
        rejection = self._recent_rejection(thread)
        self.note_call_complete(thread)
        was_looked_up_again = rejection is not None and node.looked_up_s >= rejection.at_s
        cached_until_s = max(node.kernel_cached_s, node.name_stale_s)
        may_be_cached = earliest_call_start_s() < cached_until_s and not was_looked_up_again
        started_s = now_s if may_be_cached or now_s >= node.looked_up_s + LOOKUP_TO_USE_S else node.looked_up_s
        return OpenSyscallInfo(thread, started_s, may_be_cached, rejection)

    def reject_open_if_stale(self, node: Inode, call: OpenSyscallInfo, *, has_name: bool) -> None:
        """Raise FuseError (ESTALE), which makes the kernel resolve the path again, if an ``open`` may have reached the
        wrong file. ``has_name``: the file is not unlinked.

        As on a local disk, an unlinked file may be opened if it still had its name when the call started. A thread that
        reaches it again after ESTALE already has the file open, and is using /proc/self/fd.
        """
        if has_name:
            self._reject_unless_retried(node, call.thread, call.rejection)
            return
        if not node.is_directory:
            was_named = node.name_verified_s >= node.looked_up_s and not call.may_be_cached
            was_named_in_retry = call.rejection is not None and node.name_verified_s >= call.rejection.at_s
            if was_named or was_named_in_retry or (call.thread and node.estale_thread == call.thread):
                return
            node.estale_thread = call.thread
        raise self._reject_with_estale(call.thread, _stale_component(node) or node, node)

    def record_rejection(self, thread: int, cause: Inode, reached: Sequence[Inode], for_s: float) -> None:
        """Record that a thread gets ESTALE for a call on the inodes ``reached``. Its retry does not look up the working
        directory or a descriptor again, so for ``for_s``, all permissions on their paths must be checked anew."""
        now_s = _now_s()
        last = self._rejections.pop(thread, None)
        earlier = {} if last is None else last.rechecked  # thread 0 is many threads
        rechecked = {node_id: until_s for node_id, until_s in earlier.items() if until_s > now_s}
        rejection = self._rejections[thread] = Rejection(now_s, now_s + for_s, cause.node_id, rechecked, set())
        for node in reached:
            for component in self._tree.with_ancestors(node):
                self._recheck(component, rejection)

    def _reject_with_estale(self, thread: int, stale: Inode, reached: Inode) -> FuseError:
        now_s = _now_s()
        self.record_rejection(thread, stale, [reached], LOOKUP_TO_USE_S)
        self._bypassed_until_s = {name: end_s for name, end_s in self._bypassed_until_s.items() if end_s > now_s}
        name = stale.name if stale.former_path is None else paths.split(stale.former_path)[1]
        self._bypassed_until_s[name] = now_s + _BYPASS_S
        return FuseError(errno.ESTALE)


def _is_covered_by_retry(node: Inode, stale: Inode, rejection: Rejection) -> bool:
    """Return True if a retry that reaches ``node`` cannot have used the outdated name of ``stale``: that name was lost
    before the retry, or the retry has looked it up, or starts below the same directory, as a relative path does."""
    if stale.name_lost_s <= rejection.at_s or stale.retry_lookup_s >= rejection.at_s:
        return True
    return stale.is_directory and any(one.node_id == rejection.node_id for one in _path_upward(node))
