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
from raftfs.mount.cache.inodes import Node
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.channel import Refusal

_ASK_S: Final = 10.0
"""For this long after an ESTALE, every lookup queries the store and the kernel caches nothing. On a busy machine the
retry may come late, and a second ESTALE would reach the program."""
_CALL_S: Final = 1.0
"""The longest time from a path lookup to the request that uses it, including the time for which names are cached."""


class Opening(NamedTuple):
    """An ``open`` call that started no later than ``started_s``. ``may_be_cached``: the kernel may have skipped the
    lookup. ``is_retry``: the call is a retry after ESTALE, for which the kernel repeats the lookup."""

    thread: int
    began_s: float
    is_kept: bool
    is_again: bool


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def note_moved(node: Node, source: str) -> None:
    """Record that an inode was renamed from ``source``, a path that the kernel may have cached."""
    if (now_s := _now_s()) < node.kept_s + _CALL_S:
        if node.kept_s > node.misnamed_s:  # else the kernel has the name from before an earlier rename
            node.former_path = source
        node.misnamed_s = now_s


def old_path(node: Node) -> str | None:
    """Return the outdated cached path through which the kernel may have reached an inode, if any."""
    since_s, names = _now_s() - _CALL_S, []
    while node.parent is not None and node.misnamed_s < since_s:
        names.append(node.name)
        node = node.parent
    if node.number == abi.ROOT or node.kept_s < since_s:
        return None
    return reduce(paths.join, reversed(names), node.former_path or node.entry.path)


class KeptNames:
    """Fails a call with ESTALE, once, if it may have used a stale cached name."""

    def __init__(self) -> None:
        self.ask_until_s = float("-inf")  # until this loop time, every lookup queries the store
        self._refused: dict[int, float] = {}  # thread -> time of its last ESTALE

    def check(self, node: Node, thread: int) -> None:
        """Raise FuseError (ESTALE) if the thread may have reached the inode through a stale name."""
        if old_path(node) is not None and _now_s() > self._refused.get(thread, float("-inf")) + _CALL_S:
            raise self._refuse(thread)

    def opening(self, node: Node, thread: int) -> Opening:
        """Describe the ``open`` call that a thread is in. The kernel looks up the name just before opening, unless the
        name is cached or is /proc/self/fd/N."""
        now_s, refused_s = _now_s(), self._refused.pop(thread, None)
        is_again = refused_s is not None and node.looked_up_s >= refused_s
        is_kept = now_s < node.kept_s + _CALL_S and not is_again
        began_s = now_s if is_kept or now_s >= node.looked_up_s + _CALL_S else node.looked_up_s
        return Opening(thread, began_s, is_kept, refused_s is not None)

    def check_open(self, node: Node, opening: Opening, *, has_name: bool) -> None:
        """Raise FuseError (ESTALE) unless the call may open the file, whose state at the start of the call is known.

        As on a local disk, an unlinked file may be opened if it still had its name at that time. A thread that returns
        to it after ESTALE already has the file open, and is using /proc/self/fd.
        """
        if has_name:
            if opening.is_again or old_path(node) is None:
                return
        elif not node.is_directory:
            was_named = node.named_s >= node.looked_up_s and not opening.is_kept
            if was_named or (opening.thread and node.refused_thread == opening.thread):
                return
            node.refused_thread = opening.thread
        raise self._refuse(opening.thread)

    def _refuse(self, thread: int) -> Refusal:
        now_s = _now_s()
        self._refused = {one: at_s for one, at_s in self._refused.items() if at_s > now_s - _ASK_S} | {thread: now_s}
        self.ask_until_s = now_s + _ASK_S
        return Refusal(errno.ESTALE)
