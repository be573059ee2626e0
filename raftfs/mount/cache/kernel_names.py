"""Handles system calls that arrive through a stale name in the kernel's dentry cache.

For a few milliseconds after a lookup, the kernel resolves a path from its cache. If another machine has just replaced
or moved a component, the call reaches the old file. That is acceptable for ``stat``, but an ``open`` or a failed lookup
must reflect the current path. The mount replies ESTALE, and the kernel resolves the whole path again, once.

The mount cannot distinguish such a call from one through the new name, a directory descriptor or the working directory,
so it may reply ESTALE only where the kernel retries. The kernel does not retry the lookup of a name that ``mkdir``,
``mknod``, ``link``, ``symlink`` or ``bind`` is about to create. A failed lookup therefore gets ESTALE only if the name
exists under the old path and ``/proc/TID/syscall`` shows none of these calls.
"""

from __future__ import annotations

import asyncio
import errno
from functools import reduce
from typing import Final, NamedTuple

from raftfs import paths
from raftfs.mount.cache.inodes import Inode
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.channel import FuseError

_BYPASS_S: Final = 10.0
"""For this long after an ESTALE, every lookup queries the store and the kernel caches nothing. On a busy machine the
retry may come late, and a second ESTALE would reach the program."""
_LOOKUP_TO_USE_S: Final = 1.0
"""The longest time from a path lookup to the request that uses it, including the time for which names are cached."""


class OpenSyscallInfo(NamedTuple):
    """An ``open`` call that started no later than ``started_s``. ``may_be_cached``: the kernel may have skipped the
    lookup. ``is_retry``: the call is a retry after ESTALE, for which the kernel repeats the lookup."""

    thread: int
    started_s: float
    may_be_cached: bool
    is_retry: bool


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def note_renamed_from(node: Inode, source: str) -> None:
    """Record that an inode was renamed from ``source``, a path that the kernel may have cached."""
    if (now_s := _now_s()) < node.kernel_cached_s + _LOOKUP_TO_USE_S:
        if node.kernel_cached_s > node.name_stale_s:  # else the kernel has the name from before an earlier rename
            node.former_path = source
        node.name_stale_s = now_s


def stale_cached_path(node: Inode) -> str | None:
    """Return the outdated cached path through which the kernel may have reached an inode, if any."""
    since_s, names = _now_s() - _LOOKUP_TO_USE_S, []
    while node.parent is not None and node.name_stale_s < since_s:
        names.append(node.name)
        node = node.parent
    if node.node_id == abi.ROOT_NODE_ID or node.kernel_cached_s < since_s:
        return None
    return reduce(paths.join, reversed(names), node.former_path or node.entry.path)


class StaleNameGuard:
    def __init__(self) -> None:
        self.bypass_until_s = float("-inf")  # until this loop time, every lookup queries the store
        self._rejected_at_s: dict[int, float] = {}  # thread -> time of its last ESTALE

    def reject_if_path_is_stale(self, node: Inode, thread: int) -> None:
        """Raise FuseError (ESTALE) if the thread may have reached the inode through a stale name."""
        if (
            stale_cached_path(node) is not None
            and _now_s() > self._rejected_at_s.get(thread, float("-inf")) + _LOOKUP_TO_USE_S
        ):
            raise self._reject_with_estale(thread)

    def inspect_open_syscall(self, node: Inode, thread: int) -> OpenSyscallInfo:
        """Estimate when a thread's ``open`` call started, and whether it may have used a cached name. The kernel looks
        up the name just before opening, unless the name is cached or is /proc/self/fd/N."""
        now_s, rejected_s = _now_s(), self._rejected_at_s.pop(thread, None)
        is_retry = rejected_s is not None and node.looked_up_s >= rejected_s
        may_be_cached = now_s < node.kernel_cached_s + _LOOKUP_TO_USE_S and not is_retry
        started_s = now_s if may_be_cached or now_s >= node.looked_up_s + _LOOKUP_TO_USE_S else node.looked_up_s
        return OpenSyscallInfo(thread, started_s, may_be_cached, rejected_s is not None)

    def reject_open_if_stale(self, node: Inode, call: OpenSyscallInfo, *, has_name: bool) -> None:
        """Raise FuseError (ESTALE), which makes the kernel resolve the path again, if an ``open`` may have reached the
        wrong file. ``has_name``: the file is not unlinked.

        As on a local disk, an unlinked file may be opened if it still had its name when the call started. A thread that
        reaches it again after ESTALE already has the file open, and is using /proc/self/fd.
        """
        if has_name:
            if call.is_retry or stale_cached_path(node) is None:
                return
        elif not node.is_directory:
            was_named = node.name_verified_s >= node.looked_up_s and not call.may_be_cached
            if was_named or (call.thread and node.estale_thread == call.thread):
                return
            node.estale_thread = call.thread
        raise self._reject_with_estale(call.thread)

    def _reject_with_estale(self, thread: int) -> FuseError:
        now_s = _now_s()
        self._rejected_at_s = {one: at_s for one, at_s in self._rejected_at_s.items() if at_s > now_s - _BYPASS_S} | {
            thread: now_s
        }
        self.bypass_until_s = now_s + _BYPASS_S
        return FuseError(errno.ESTALE)
