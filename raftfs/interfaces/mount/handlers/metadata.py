"""Modes, owners, times and extended attributes, all of which are stored in a file's metadata."""

import errno
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raftfs import limits
from raftfs.common.disk.file_attributes import CTIME, MTIME, time_text
from raftfs.errors import NotADirectory, NotFound, PreconditionFailed
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.handlers import xattrs
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest
from raftfs.interfaces.mount.kernel.channel import FuseError, Reply
from raftfs.interfaces.mount.store_client import EntryAtRevision, MetadataChanges
from raftfs.interfaces.mount.writeback import Writeback

_RESERVED_BYTES, _RESERVED_KEYS = 512, 8  # reserved in the metadata for mode, owner, times and the like


class MetadataHandlers:
    def __init__(self, view: CachedView, writeback: Writeback) -> None:
        self._view, self._store, self._tree, self._writeback = view, view.store, view.tree, writeback

    async def change_metadata(self, node: Inode, changes: MetadataChanges) -> None:
        """Change a file's metadata and ctime. Save them now, or with the next data if the file is open for writing."""
        await self._writeback.wait_for_save(node)
        if node.is_directory:
            await self._writeback.prepare_to_change_directory(node, sets_mtime=MTIME in changes)
            if not (node.is_current or node.is_new or MTIME in changes):
                await self._view.refresh(node)  # for the mtime that the new version has to keep
        implied: MetadataChanges = {CTIME: time_text(time.time_ns())}
        if MTIME not in node.metadata or node.names_changed_ns or node.entry.names_changed_ms:
            implied[MTIME] = time_text(replies.file_times(node).mtime_ns)
        if node.writers or node.is_new or self._tree.path(node) is None:
            node.pending_metadata |= implied | changes
            node.names_changed_ns = 0
            return
        node.ref_count += 1  # so that the inode follows a remote rename
        try:
            await self.save_changes(node, implied | changes)
        finally:
            self._tree.release(node)

    @asynccontextmanager
    async def rejecting_stale_calls(self, node: Inode, thread: int, *, names_path: bool = False) -> AsyncIterator[None]:
        """Guard an attribute change: raise FuseError (ESTALE), once, if the kernel may have used a stale name or old
        permissions. Open files and directories are exempt, because the kernel does not retry calls on a descriptor.
        ``names_path``: the request shows that the call is not one of those."""
        call = self._view.access_guard.begin(thread)
        is_by_name = _is_closed(node)
        if is_by_name or names_path:
            await self._view.access_guard.validate(node)
        if is_by_name:
            self._view.name_guard.reject_if_path_is_stale(node, thread)
        if is_by_name or names_path:
            self._view.access_guard.reject_if_outdated(call, node)
        yield
        if is_by_name and self._tree.path(node) is None:  # the store has another file there, which is still unchanged
            self._view.name_guard.reject_if_path_is_stale(node, thread)

    async def save_pending_metadata(self, node: Inode) -> None:
        if node.pending_metadata and self._tree.path(node) is not None:
            await self.save_changes(node, dict(node.pending_metadata))

    async def save_changes(self, node: Inode, changes: MetadataChanges) -> None:
        """Save metadata changes. For a file, require that its version is unchanged, so that cached pages stay valid."""
        while (path := self._tree.path(node)) is not None:
            revision = None if node.is_directory else node.entry.revision
            try:
                entry = await self._store.set_metadata(path, changes, if_match=revision)
            except NotFound, NotADirectory, PreconditionFailed:
                await self._view.refresh(node)
                continue
            self._view.validator.note_local_change_revisions(entry.revision, entry.revision)
            if node.page_cache_revision == node.entry.contents_revision:
                # The data is unchanged, even if it gets a new revision.
                node.page_cache_revision = entry.contents_revision
            # If the store changed nothing, the entry's revision may predate a rename to this path.
            is_unchanged = entry.revision == node.entry.revision
            observed = node.observed if is_unchanged else EntryAtRevision.after_write(entry)
            node.mark_saved(observed, changes, self._tree.applied_revision)
            return
        node.pending_metadata |= changes  # the file was unlinked; open descriptors still see the changes

    # Extended attributes

    def get_xattr(self, request: FuseRequest) -> Reply:
        size, _ = abi.GET_XATTR.unpack_from(request.body)
        (name,) = abi.parse_names(request.body, abi.GET_XATTR.size)
        node = self._tree[request.node_id]
        value = xattrs.get_xattr_value(node.metadata, name)
        if _is_closed(node):  # the mount may have a newer value than the mode that the kernel has checked
            self._view.access_guard.reject_if_outdated(self._view.access_guard.begin(request.pid), node)
        return _xattr_reply(size, value)

    async def list_xattrs(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        if not (node.is_dirty or self._view.is_usable(node)):  # only for this call, the kernel needs no attributes
            await self._view.refresh(node)
        size, _ = abi.GET_XATTR.unpack_from(request.body)
        return _xattr_reply(size, xattrs.list_xattr_names(node.metadata))

    async def set_xattr(self, request: FuseRequest) -> Reply:
        size, flags = abi.SET_XATTR.unpack_from(request.body)
        name, _, rest = request.body[abi.SET_XATTR.size :].partition(b"\0")
        node = self._tree[request.node_id]
        changes = xattrs.metadata_changes_for_setxattr(node.metadata, name, rest[:size], flags)
        after = node.metadata | changes
        used = sum(len(key.encode()) + len((value or "").encode()) for key, value in after.items())
        if used > limits.METADATA_BYTES_MAX - _RESERVED_BYTES or len(after) > limits.METADATA_KEYS_MAX - _RESERVED_KEYS:
            raise FuseError(errno.ENOSPC)
        async with self.rejecting_stale_calls(node, request.pid):
            await self.change_metadata(node, changes)
        return b""

    async def remove_xattr(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        async with self.rejecting_stale_calls(node, request.pid):
            await self.change_metadata(node, xattrs.metadata_changes_for_removexattr(node.metadata, request.body[:-1]))
        return b""


def _is_closed(node: Inode) -> bool:
    """Return True if no program has the inode open, so that every call on it names a path."""
    return not node.ref_count if node.is_directory else node.content is None


def _xattr_reply(size: int, value: bytes) -> bytes:
    """Return the value for GETXATTR or LISTXATTR, or its length if the buffer ``size`` is 0. May raise ERANGE."""
    if not size:
        return abi.XATTR_OUT.pack(len(value), 0)
    if len(value) > size:
        raise FuseError(errno.ERANGE)
    return value
