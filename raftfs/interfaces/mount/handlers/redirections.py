"""Decides whether closing a descriptor has to save a file that O_TRUNC has emptied.

For `command > file`, a shell duplicates the descriptor and closes the original before anything is written. Saving then
would show an empty file to other machines. The last ``close`` must save, or `: > file` would not be durable. FUSE does
not tell the two apart: it reports each ``close`` with FLUSH, and the last one only after it has returned.

The save is therefore left out only if /proc shows another descriptor of the same handle, whose FLUSH will follow.
"""

import asyncio
from typing import Final, NamedTuple

from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.kernel.descriptors import FileIdentity, count_writable_descriptors

_INSPECTION_S: Final = 1.0  # to search for a duplicate descriptor; afterwards the empty file is saved


class _Truncation(NamedTuple):
    """The ``handle`` that has emptied a file, and the thread that opened it, which had ``earlier_descriptors`` of the
    file from other handles."""

    handle: int
    opener: int
    earlier_descriptors: int


class RedirectionTracker:
    def __init__(self) -> None:
        self.st_dev = 0  # of the mount, once it is mounted
        # Only for a file's newest writable handle: /proc does not show to which handle a descriptor belongs.
        self._truncations: dict[Inode, _Truncation] = {}

    async def count_earlier_descriptors(self, node: Inode, thread: int) -> int | None:
        """Count the descriptors that a thread already has of a file that it is opening. None means unknown."""
        return await self._count_descriptors(node, thread) if node.writers else 0

    def note_writable_open(self, node: Inode) -> None:
        self._truncations.pop(node, None)

    def note_truncation(self, node: Inode, handle: int, opener: int, earlier_descriptors: int) -> None:
        self._truncations[node] = _Truncation(handle, opener, earlier_descriptors)

    def note_release(self, node: Inode, handle: int) -> None:
        if node in self._truncations and self._truncations[node].handle == handle:
            del self._truncations[node]

    async def can_skip_save(self, node: Inode, handle: int, thread: int) -> bool:
        """Return True if a thread's ``close`` would save only an empty file, and is known not to be the last one."""
        truncation = self._truncations.get(node)
        if truncation is None or truncation.handle != handle or not _is_unsaved_and_empty(node):
            return False
        # The opener comes first: its children close their inherited descriptors, also within ``execve``.
        stays_open = (await self._count_descriptors(node, truncation.opener) or 0) > truncation.earlier_descriptors
        if not stays_open and thread != truncation.opener and not truncation.earlier_descriptors:
            stays_open = bool(await self._count_descriptors(node, thread))
        is_unchanged = self._truncations.get(node) is truncation and _is_unsaved_and_empty(node)
        if truncation.earlier_descriptors:  # a shell may duplicate those next, so the count is good only once
            self.note_release(node, handle)
        return stays_open and is_unchanged

    async def _count_descriptors(self, node: Inode, thread: int) -> int | None:
        """Count in another thread, because /proc can block until the caller has its reply."""
        file = FileIdentity(self.st_dev, node.st_ino)
        try:
            async with asyncio.timeout(_INSPECTION_S):
                return await to_thread(count_writable_descriptors, thread, file)
        except TimeoutError:
            return None


def _is_unsaved_and_empty(node: Inode) -> bool:
    return node.size == 0 and node.is_dirty and not node.is_new
