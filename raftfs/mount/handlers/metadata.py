"""Modes, owners, times and extended attributes, all of which are stored in a file's metadata."""

from __future__ import annotations

import asyncio
import errno
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftfs import limits
from raftfs.disk.file_attributes import CTIME, MTIME, time_text
from raftfs.errors import NotADirectory, NotFound, PreconditionFailed, RaftfsError
from raftfs.mount.cache import replies
from raftfs.mount.cache.inodes import IDENTITY_KEY, Inode, new_random_file_id
from raftfs.mount.cache.view import CachedView
from raftfs.mount.content.file_content import UNSAVED_AGE_S_MAX
from raftfs.mount.handlers import xattrs
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.abi import FuseRequest
from raftfs.mount.kernel.channel import FuseError, Reply
from raftfs.mount.store_client import TRANSIENT_ERRORS, EntryAtRevision, MetadataChanges
from raftfs.mount.writeback import Writeback

log = logging.getLogger(__name__)

_MTIME_SAVE_DELAY_NS: Final = 3 * 10**9  # a directory's mtime is saved after this long without a name change
_RESERVED_BYTES, _RESERVED_KEYS = 512, 8  # reserved in the metadata for mode, owner, times and the like


class MetadataHandlers:
    def __init__(self, view: CachedView, writeback: Writeback) -> None:
        self._view, self._store, self._tree, self._writeback = view, view.store, view.tree, writeback

    async def change_metadata(self, node: Inode, changes: MetadataChanges) -> None:
        """Change a file's metadata and ctime. Save them now, or with the next data if the file is open for writing."""
        await self._writeback.wait_for_save(node)
        implied: MetadataChanges = {CTIME: time_text(time.time_ns())}
        if MTIME not in node.metadata or node.names_changed_ns:
            implied[MTIME] = time_text(replies.file_times(node).mtime_ns)
        if not node.is_directory:
            implied[IDENTITY_KEY] = node.metadata.get(IDENTITY_KEY) or new_random_file_id()
        if node.writers or node.is_new or self._tree.path(node) is None:
            node.pending_metadata |= implied | changes
            node.names_changed_ns = 0
            return
        node.ref_count += 1  # so that the inode follows a remote rename
        try:
            await self._save_changes(node, implied | changes)
        finally:
            self._tree.release(node)

    @contextmanager
    def rejecting_stale_names(self, node: Inode, thread: int) -> Iterator[None]:
        """Guard an attribute change: raise FuseError (ESTALE), once, if the kernel may have reached the file through a
        stale name. Open files are exempt, because the kernel does not retry calls on a descriptor."""
        is_by_name = node.content is None and not node.is_directory
        if is_by_name:
            self._view.name_guard.reject_if_path_is_stale(node, thread)
        yield
        if is_by_name and self._tree.path(node) is None:  # the store has another file there, which is still unchanged
            self._view.name_guard.reject_if_path_is_stale(node, thread)

    async def save_pending_metadata(self, node: Inode) -> None:
        if node.pending_metadata and self._tree.path(node) is not None:
            await self._save_changes(node, dict(node.pending_metadata))

    async def _save_changes(self, node: Inode, changes: MetadataChanges, *, keeps_later_mtime: bool = False) -> None:
        """Save metadata changes. For a file, require that its version is unchanged, so that cached pages stay valid.
        ``keeps_later_mtime``: if a name in the directory changes meanwhile, its time remains the directory's mtime."""
        sent_ns = node.names_changed_ns
        while (path := self._tree.path(node)) is not None:
            revision = None if node.is_directory else node.entry.revision
            try:
                entry = await self._store.set_metadata(path, changes, if_match=revision)
            except (NotFound, NotADirectory, PreconditionFailed):
                await self._view.refresh(node)
                continue
            self._view.validator.note_local_change_revisions(entry.revision, entry.revision)
            if node.page_cache_revision == node.entry.contents_revision:
                # The data is unchanged, even if it gets a new revision.
                node.page_cache_revision = entry.contents_revision
            latest_ns = node.names_changed_ns
            # If the store changed nothing, the entry's revision may predate a rename to this path.
            is_unchanged = entry.revision == node.entry.revision
            observed = node.observed if is_unchanged else EntryAtRevision.after_write(entry)
            node.mark_saved(observed, changes, self._tree.applied_revision)
            if keeps_later_mtime and latest_ns != sent_ns:
                node.names_changed_ns = latest_ns
            return
        node.pending_metadata |= changes  # the file was unlinked; open descriptors still see the changes

    async def save_directory_mtimes(self, *, is_final: bool = False) -> None:
        """Save the mtime of the locally changed directories that are due; with ``is_final``, of all of them."""
        changed = self._view.changed_directories
        due = [node for node, since_s in changed.items() if is_final or _is_mtime_due(node, since_s)]
        for node in due:
            del changed[node]
        await asyncio.gather(*map(self._save_directory_mtime, due))

    async def _save_directory_mtime(self, node: Inode) -> None:
        """Save a directory's mtime. No program is waiting, so retry after an outage, and only log a rejection."""
        try:
            has_changed = node.names_changed_ns or node.names_revision > node.entry.revision
            if has_changed and not node.is_new and self._tree.path(node) is not None:
                changed_ns = node.names_changed_ns or time.time_ns()  # ctime has to differ from the stored one
                mtime_ns = replies.file_times(node).mtime_ns
                times: MetadataChanges = {MTIME: time_text(mtime_ns), CTIME: time_text(changed_ns)}
                await self._save_changes(node, times, keeps_later_mtime=True)
        except TRANSIENT_ERRORS:
            self._view.queue_directory_mtime(node)
        except (RaftfsError, FuseError) as error:
            log.info("the modification time of %s was not saved: %s", node.entry.path, error)
        finally:
            self._tree.release(node)

    # Extended attributes

    def get_xattr(self, request: FuseRequest) -> Reply:
        size, _ = abi.GET_XATTR.unpack_from(request.body)
        (name,) = abi.parse_names(request.body, abi.GET_XATTR.size)
        return _xattr_reply(size, xattrs.get_xattr_value(self._tree[request.node_id].metadata, name))

    def list_xattrs(self, request: FuseRequest) -> Reply:
        size, _ = abi.GET_XATTR.unpack_from(request.body)
        return _xattr_reply(size, xattrs.list_xattr_names(self._tree[request.node_id].metadata))

    async def set_xattr(self, request: FuseRequest) -> Reply:
        size, flags = abi.SET_XATTR.unpack_from(request.body)
        name, _, rest = request.body[abi.SET_XATTR.size :].partition(b"\0")
        node = self._tree[request.node_id]
        changes = xattrs.metadata_changes_for_setxattr(node.metadata, name, rest[:size], flags)
        after = node.metadata | changes
        used = sum(len(key.encode()) + len((value or "").encode()) for key, value in after.items())
        if used > limits.METADATA_BYTES_MAX - _RESERVED_BYTES or len(after) > limits.METADATA_KEYS_MAX - _RESERVED_KEYS:
            raise FuseError(errno.ENOSPC)
        with self.rejecting_stale_names(node, request.pid):
            await self.change_metadata(node, changes)
        return b""

    async def remove_xattr(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        with self.rejecting_stale_names(node, request.pid):
            await self.change_metadata(node, xattrs.metadata_changes_for_removexattr(node.metadata, request.body[:-1]))
        return b""


def _is_mtime_due(directory: Inode, unsaved_since_s: float) -> bool:
    is_idle = time.time_ns() - directory.names_changed_ns >= _MTIME_SAVE_DELAY_NS
    return is_idle or asyncio.get_running_loop().time() - unsaved_since_s >= UNSAVED_AGE_S_MAX


def _xattr_reply(size: int, value: bytes) -> bytes:
    """Return the value for GETXATTR or LISTXATTR, or its length if the buffer ``size`` is 0. May raise ERANGE."""
    if not size:
        return abi.XATTR_OUT.pack(len(value), 0)
    if len(value) > size:
        raise FuseError(errno.ERANGE)
    return value
