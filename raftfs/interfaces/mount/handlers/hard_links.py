"""``-o link=copy``: the store has no hard links, so ``link`` creates an atomic, exclusive copy."""

import errno
import time
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftfs.client import Transaction
from raftfs.common.disk.file_attributes import CTIME, MTIME, time_text
from raftfs.common.revisions import FileRevision
from raftfs.errors import NotADirectory, NotFound, PreconditionFailed
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.inodes import Inode, InodeContent, decode_file_name
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.handlers.open_files import OpenFiles
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest
from raftfs.interfaces.mount.kernel.channel import FuseError, Reply
from raftfs.interfaces.mount.locking.file_locks import FileLockManager
from raftfs.interfaces.mount.writeback import Writeback
from raftfs.models.transactions import TransactionResult


class _LinkedCopy(NamedTuple):
    """A file that ``link`` created, and its revision at that time."""

    node: Inode
    revision: FileRevision


class HardLinkHandler:
    def __init__(self, view: CachedView, files: OpenFiles, writeback: Writeback, locks: FileLockManager) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        self._files, self._writeback, self._locks = files, writeback, locks
        # The latest copy of each file that is open for writing, until the file is closed.
        self._copies: WeakKeyDictionary[InodeContent, _LinkedCopy] = WeakKeyDictionary()

    async def link(self, request: FuseRequest) -> Reply:
        """Handle LINK with a copy. Without ``-o link=copy``, return EPERM, for which many programs have a fallback."""
        if not self._view.copies_links:
            raise FuseError(errno.EPERM)
        source, parent = self._tree[abi.LINK.unpack_from(request.body)[0]], self._tree[request.node_id]
        name = decode_file_name(abi.parse_names(request.body, abi.LINK.size)[0])
        call = self._view.access_guard.begin(request.pid)
        await self._view.access_guard.validate(source)
        self._view.access_guard.reject_if_outdated(call, parent, source)
        for node in (parent, source):
            self._view.name_guard.reject_if_path_is_stale(node, request.pid)
        source.ref_count += 1  # so that the inode follows a remote rename
        try:
            await self._files.save_before_new_name(source)
            await self._writeback.ensure_saved(parent)
            if (known := parent.children.get(name)) is not None:
                await self._writeback.ensure_saved(known)
            result = await self._copy_file(source, parent, name, request.pid)
        finally:
            self._tree.release(source)
        self._view.note_local_namespace_change(result.results[0].revision, result.revision, parent)
        node = await self._view.fetch_child(parent, name)
        if source.writers and source.content is not None:
            self._copies[source.content] = _LinkedCopy(node, result.results[-1].revision)
        self._view.fake_hard_link_inode_once(node, source, request.pid)
        return self._view.reference_and_encode_lookup(node)

    async def _copy_file(self, source: Inode, parent: Inode, name: str, thread: int) -> TransactionResult:
        """Copy the current version of a file. Raise AlreadyExists if the name is taken."""
        while (origin := self._tree.path(source)) is not None:
            parent_path, path = self._tree.path(parent), self._view.child_path(parent, name)
            transaction = Transaction()
            transaction.copy(origin, path, if_match=source.entry.revision)
            mtime, ctime = time_text(replies.file_times(source).mtime_ns), time_text(time.time_ns())
            transaction.set_metadata(path, {MTIME: mtime, CTIME: ctime})
            try:
                return await self._store._commit(transaction, lease=self._locks.lease_for_paths(path))
            except (PreconditionFailed, NotFound, NotADirectory) as error:
                has_changed = not await self._view.refresh(source) or self._tree.path(source) != origin
                if not (has_changed or isinstance(error, PreconditionFailed)):
                    assert parent_path is not None, "``child_path`` has checked it"
                    if not await self._view.has_directory_moved(parent, parent_path):
                        raise
        self._view.name_guard.reject_if_path_is_stale(source, thread)
        raise FuseError(errno.ENOENT)

    async def try_unlink_by_renaming_over_copy(self, node: Inode) -> bool:
        """Instead of deleting a file that is open for writing and has an unchanged copy, rename it over the copy. For
        any other file, do nothing and return False.

        Programs publish a temporary file with ``link`` and ``unlink``, and then write to their descriptor or rely on
        its lock. An ordinary deletion would lose these writes.
        """
        copy = self._copies.pop(node.content, None) if node.writers and node.content is not None else None
        if copy is None or copy.node.writers or copy.node.is_dirty:
            return False
        await self._files.save(node)
        old_parent, parent, name = node.parent, copy.node.parent, copy.node.name
        origin, path = self._tree.path(node), self._tree.path(copy.node)
        if old_parent is None or parent is None or origin is None or path is None:
            return False
        transaction, old_name = Transaction(), node.name
        transaction.require(path, revision=copy.revision)
        transaction.rename(origin, path, replace=True, if_match=node.entry.revision)
        try:
            result = await self._store._commit(transaction, lease=self._locks.lease_for_paths(origin, path))
        except PreconditionFailed, NotFound, NotADirectory:
            return False
        self._view.note_local_namespace_change(result.revision, result.revision, old_parent, parent)
        old_parent.drop_possible_child_name(old_name)
        self._tree.move(node, parent, name, result.revision)
        return True
