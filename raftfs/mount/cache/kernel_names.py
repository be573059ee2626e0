"""Names that the kernel has kept, and what follows from that for a program's call.

For some milliseconds after a lookup, the kernel walks a path without asking. If another machine has just replaced or
moved a file or directory on that path, the call comes to the old one. A ``stat`` may show that. But a program that
opens a file, or does not find a name, has to get what the path leads to now. So it is told ESTALE, after which the
kernel looks up the whole path again, once.

The mount cannot tell such a call from one by the new name, a directory descriptor or the working directory. So it may
answer ESTALE only where the kernel retries. It does not retry the lookup of a name that ``mkdir``, ``mknod``, ``link``,
``symlink`` or ``bind`` is about to create. A failed lookup therefore gets ESTALE only if the name exists under the old
path and ``/proc/TID/syscall`` shows none of these calls.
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
"""For so long after a refusal, every lookup asks the store and the kernel keeps nothing. On a busy machine, the program
may come back late; if it is refused once more, it gets the error."""
_CALL_S: Final = 1.0
"""From the lookup of a path to the request that uses it, at most. It includes the time for which names are kept."""


class Opening(NamedTuple):
    """A thread that opens a file, with a call that began at ``began_s`` or before. ``is_kept``: the kernel may have
    skipped the lookup. ``is_again``: it comes back after a refusal, and has not."""

    thread: int
    began_s: float
    is_kept: bool
    is_again: bool


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def note_moved(node: Node, source: str) -> None:
    """Note that a node was renamed from the path ``source``, which the kernel may have kept."""
    if (now_s := _now_s()) < node.kept_s + _CALL_S:
        if node.kept_s > node.misnamed_s:  # else the kernel still has the name from before an earlier rename
            node.former_path = source
        node.misnamed_s = now_s


def old_path(node: Node) -> str | None:
    """Return the path by which the kernel may have come to a node, if that does not lead there any more."""
    since_s, names = _now_s() - _CALL_S, []
    while node.parent is not None and node.misnamed_s < since_s:
        names.append(node.name)
        node = node.parent
    if node.number == abi.ROOT or node.kept_s < since_s:
        return None
    return reduce(paths.join, reversed(names), node.former_path or node.entry.path)


class KeptNames:
    """Refuses calls that may have come by an old name, each of them once."""

    def __init__(self) -> None:
        self.ask_until_s = float("-inf")  # until this time of the event loop, each lookup asks the store
        self._refused: dict[int, float] = {}  # thread -> when

    def check(self, node: Node, thread: int) -> None:
        """Raise Refusal (ESTALE) if a thread may have come to a node by an old name."""
        if old_path(node) is not None and _now_s() > self._refused.get(thread, float("-inf")) + _CALL_S:
            raise self._refuse(thread)

    def opening(self, node: Node, thread: int) -> Opening:
        """Return what is known of a call that opens a file. The kernel looks a name up just before, but neither one
        that it has kept nor /proc/self/fd/N."""
        now_s, refused_s = _now_s(), self._refused.pop(thread, None)
        is_again = refused_s is not None and node.looked_up_s >= refused_s
        is_kept = now_s < node.kept_s + _CALL_S and not is_again
        began_s = now_s if is_kept or now_s >= node.looked_up_s + _CALL_S else node.looked_up_s
        return Opening(thread, began_s, is_kept, refused_s is not None)

    def check_open(self, node: Node, opening: Opening, *, has_name: bool) -> None:
        """Raise Refusal (ESTALE) unless a program may open a file of which the mount knows what it was when the call
        began.

        One that has lost its name may be opened if the name led there at that time, as on a local disk. A thread that
        comes back to it after a refusal has the file open already, and uses /proc/self/fd."""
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
