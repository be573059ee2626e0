"""Modes, owners, times and extended attributes, all of which are stored in a file's metadata."""

from __future__ import annotations

import asyncio
import errno
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftfs import limits
from raftfs.disk.file_attributes import CTIME, MTIME, time_text
from raftfs.errors import NotADirectory, NotFound, PreconditionFailed, RaftfsError
from raftfs.mount.cache import replies
from raftfs.mount.cache.inodes import IDENTITY, Node, new_identity
from raftfs.mount.cache.view import View
from raftfs.mount.handlers import xattrs
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.abi import Question
from raftfs.mount.kernel.channel import Answer, Refusal
from raftfs.mount.store_client import Changes, Seen
from raftfs.mount.writeback import Writeback

_QUIET_NS: Final = 3 * 10**9  # a directory's mtime is saved after this long without a name change
_RESERVED_BYTES, _RESERVED_KEYS = 512, 8  # reserved in the metadata for mode, owner, times and the like


class Metadata:
    """Handles requests for extended attributes, and saves changed metadata."""

    def __init__(self, view: View, writeback: Writeback) -> None:
        self._view, self._store, self._tree, self._writeback = view, view.store, view.tree, writeback

    async def change(self, node: Node, changes: Changes) -> None:
        """Change a file's metadata and ctime. Save them now, or with the next data if the file is open for writing."""
        await self._writeback.wait_for_save(node)
        kept: Changes = {CTIME: time_text(time.time_ns())}
        if MTIME not in node.metadata or node.changed_ns:
            kept[MTIME] = time_text(replies.times(node).mtime_ns)
        if not node.is_directory:
            kept[IDENTITY] = node.metadata.get(IDENTITY) or new_identity()
        if node.writers or node.is_new or self._tree.path(node) is None:
            node.pending |= kept | changes
            node.changed_ns = 0
            return
        node.opened += 1  # so that the inode follows a remote rename
        try:
            await self._save(node, kept | changes)
        finally:
            self._tree.close(node)

    @contextmanager
    def by_name(self, node: Node, thread: int) -> Iterator[None]:
        """Guard an attribute change: raise FuseError (ESTALE), once, if the kernel may have reached the file through a
        stale name. Open files are exempt, because the kernel does not retry calls on a descriptor."""
        is_by_name = node.content is None and not node.is_directory
        if is_by_name:
            self._view.kept_names.check(node, thread)
        yield
        if is_by_name and self._tree.path(node) is None:  # the store has another file there, which is still unchanged
            self._view.kept_names.check(node, thread)

    async def save(self, node: Node) -> None:
        """Save pending metadata that was not saved along with data."""
        if node.pending and self._tree.path(node) is not None:
            await self._save(node, dict(node.pending))

    async def _save(self, node: Node, changes: Changes) -> None:
        """Save metadata changes, for files only onto the known version, so that cached pages stay valid."""
        while (path := self._tree.path(node)) is not None:
            known = None if node.is_directory else node.entry.revision
            try:
                entry = await self._store.set_metadata(path, changes, if_match=known)
            except (NotFound, NotADirectory, PreconditionFailed):
                await self._view.refresh(node)
                continue
            self._view.freshness.note_own_change(entry.revision, entry.revision)
            if node.cached_revision == node.entry.contents_revision:
                node.cached_revision = entry.contents_revision  # the data is unchanged, even if it gets a new revision
            node.saved(Seen(entry, entry.revision), changes, self._tree.known)
            return
        node.pending |= changes  # the file was unlinked; open descriptors still see the changes

    async def save_directories(self, quiet_ns: int = _QUIET_NS) -> None:
        """Save the mtime of locally changed directories in which no name has changed for ``quiet_ns``."""
        now_ns, changed = time.time_ns(), self._view.changed_directories
        resting = [node for node in changed if now_ns - node.changed_ns >= quiet_ns]
        changed.difference_update(resting)
        await asyncio.gather(*map(self._save_directory, resting))

    async def _save_directory(self, node: Node) -> None:
        """Save a directory's mtime. Errors are ignored: no program is waiting, and nothing else is lost."""
        try:
            if node.names_revision > node.entry.revision and self._tree.path(node) is not None:
                changed_ns = node.changed_ns or time.time_ns()  # ctime has to differ from the stored one
                mtime_ns = replies.times(node).mtime_ns
                await self._save(node, {MTIME: time_text(mtime_ns), CTIME: time_text(changed_ns)})
        except (RaftfsError, Refusal):
            pass
        finally:
            self._tree.close(node)

    # Extended attributes

    def get_xattr(self, question: Question) -> Answer:
        size, _ = abi.GET_XATTR.unpack_from(question.body)
        (name,) = abi.names(question.body, abi.GET_XATTR.size)
        return _sized(size, xattrs.get(self._tree[question.node].metadata, name))

    def list_xattrs(self, question: Question) -> Answer:
        size, _ = abi.GET_XATTR.unpack_from(question.body)
        return _sized(size, xattrs.names(self._tree[question.node].metadata))

    async def set_xattr(self, question: Question) -> Answer:
        size, flags = abi.SET_XATTR.unpack_from(question.body)
        name, _, rest = question.body[abi.SET_XATTR.size :].partition(b"\0")
        node = self._tree[question.node]
        changes = xattrs.changes(node.metadata, name, rest[:size], flags)
        after = node.metadata | changes
        used = sum(len(key.encode()) + len((value or "").encode()) for key, value in after.items())
        if used > limits.METADATA_BYTES_MAX - _RESERVED_BYTES or len(after) > limits.METADATA_KEYS_MAX - _RESERVED_KEYS:
            raise Refusal(errno.ENOSPC)
        with self.by_name(node, question.pid):
            await self.change(node, changes)
        return b""

    async def remove_xattr(self, question: Question) -> Answer:
        node = self._tree[question.node]
        with self.by_name(node, question.pid):
            await self.change(node, xattrs.removal(node.metadata, question.body[:-1]))
        return b""


def _sized(size: int, value: bytes) -> bytes:
    """Return the value for GETXATTR or LISTXATTR, or its length if the buffer ``size`` is 0. May raise ERANGE."""
    if not size:
        return abi.XATTR_OUT.pack(len(value), 0)
    if len(value) > size:
        raise Refusal(errno.ERANGE)
    return value
