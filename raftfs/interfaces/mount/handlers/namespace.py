"""Creates, deletes and renames files and directories. Each system call is one atomic change in the store."""

import errno
import os
import secrets
import stat
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from raftfs.client import Transaction
from raftfs.client.api.leases import HeldLease
from raftfs.client.http.encoding import guess_content_type
from raftfs.common import paths
from raftfs.common.disk.file_attributes import CTIME, DEVICE, GID, MODE, MTIME, SYMLINK_TYPE, UID, mode_text, time_text
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import AlreadyExists, InvalidRequest, IsADirectory, NotADirectory, NotFound, PreconditionFailed
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.inodes import Inode, decode_file_name
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.handlers.hard_links import HardLinkHandler
from raftfs.interfaces.mount.handlers.open_files import OpenFiles
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest
from raftfs.interfaces.mount.kernel.channel import FuseError, Reply
from raftfs.interfaces.mount.locking.file_locks import FileLockManager
from raftfs.interfaces.mount.store_client import EntryAtRevision, new_mark
from raftfs.interfaces.mount.writeback import Writeback
from raftfs.models import Entry
from raftfs.models.transactions import TransactionResult

_NO_REPLACE, _EXCHANGE = 1, 2  # flags of renameat2
_STALE_RENAME_ERRORS: Final = (AlreadyExists, NotFound, NotADirectory, IsADirectory, PreconditionFailed)
"""The errors of a rename when the store's entries at the two paths differ from the cached ones."""


class NamespaceHandlers:
    def __init__(
        self, view: CachedView, files: OpenFiles, writeback: Writeback, locks: FileLockManager, links: HardLinkHandler
    ) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        self._files, self._writeback, self._locks, self._links = files, writeback, locks, links

    def _get_directory_unless_stale(self, node_id: int, request: FuseRequest) -> Inode:
        """Return a request's directory. Raise FuseError (ESTALE), once, if it was possibly reached by a stale name."""
        directory = self._tree[node_id]
        self._view.name_guard.reject_if_path_is_stale(directory, request.pid)
        return directory

    def _reject_create_if_stale(self, directory: Inode, thread: int) -> None:
        """The lookup of the new name has just validated the directory's path and permissions."""
        self._view.name_guard.reject_if_path_is_stale(directory, thread)
        self._view.access_guard.reject_if_outdated(self._view.access_guard.begin(thread), directory)

    def _inode_checked_for_removal(self, directory: Inode, name: str) -> Inode:
        """Return the lowest inode that decides who may remove a name. With the sticky bit, the file's owner matters."""
        child = self._tree.child(directory, name)
        if child is not None and replies.file_mode(directory, self._view.owner) & stat.S_ISVTX:
            return child
        return directory

    # Creating

    async def _create_file(
        self,
        request: FuseRequest,
        name: str,
        mode: int,
        data: bytes = b"",
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        *,
        is_exclusive: bool = True,
    ) -> Inode:
        """Create a file of any type except a directory, and return its inode. Raise AlreadyExists if the name is taken.
        ``is_exclusive``: the caller must be certain that no other program created the file."""
        parent = self._tree[request.node_id]
        if not stat.S_ISSOCK(mode):  # the kernel does not retry ``bind`` after ESTALE
            self._reject_create_if_stale(parent, request.pid)
        new_metadata = {**(metadata or {}), **new_mark(), **self._new_metadata(request, parent, mode)}
        is_free = not is_exclusive and self._tree.child(parent, name) is None
        lease = self._locks.lease_for_deferred_journal(self._view.child_path(parent, name)) if is_free else None
        if lease is not None or (
            self._writeback.can_defer_create(parent, name) and not self._is_name_covered_by_lock(parent, name)
        ):
            node = await self._writeback.create_deferred(parent, name, "file", new_metadata, content_type, lease)
            if data:
                await self._files.write_initial_data(node, data)
            return node
        await self._writeback.ensure_saved(parent)

        async def write(path: str) -> Entry:
            path_lease = self._locks.lease_for_paths(path)
            return await self._store.write(
                path, data, if_absent=True, content_type=content_type, metadata=new_metadata, lease=path_lease
            )

        entry = await self._run_retrying_if_parent_moved(parent, name, write)
        self._view.note_local_namespace_change(entry.revision, entry.revision, parent, time_ms=entry.created_ms)
        return await self._view.get_or_add(parent, name, EntryAtRevision.after_write(entry))

    def _is_name_covered_by_lock(self, parent: Inode, name: str) -> bool:
        """Return True if a file lock covers this name, so that ``Writeback``, which uses no lease, must not save it."""
        return self._locks.lease_for_paths(self._view.child_path(parent, name)) is not None

    async def _run_retrying_if_parent_moved[T](
        self, parent: Inode, name: str, operation: Callable[[str], Awaitable[T]]
    ) -> T:
        """Call ``operation`` with the path of a name in a directory, and retry if the directory has moved meanwhile."""
        while True:
            parent_path = self._tree.path(parent)
            try:
                return await operation(self._view.child_path(parent, name))
            except NotFound, NotADirectory:
                if parent_path is None or not await self._view.has_directory_moved(parent, parent_path):
                    raise

    def _new_metadata(self, request: FuseRequest, parent: Inode, mode: int) -> dict[str, str]:
        """Return the metadata of a new file or directory. It belongs to the caller's user and group, but inherits the
        group of a parent with the set-group-ID bit."""
        parent_mode, gid = replies.file_mode(parent, self._view.owner), request.gid
        if parent_mode & stat.S_ISGID:
            gid = replies.file_gid(parent, self._view.owner)
            if stat.S_ISDIR(mode):
                mode |= stat.S_ISGID
        now = time_text(time.time_ns())
        return {MODE: mode_text(mode), UID: str(request.uid), GID: str(gid), MTIME: now, CTIME: now}

    async def create(self, request: FuseRequest) -> Reply:
        """Handle CREATE. Without O_EXCL, open the existing file if another client has created it meanwhile."""
        flags, mode, _, _ = abi.CREATE.unpack_from(request.body)
        name = decode_file_name(abi.parse_names(request.body, abi.CREATE.size)[0])
        while True:
            try:
                node = await self._create_file(
                    request,
                    name,
                    stat.S_IFREG | stat.S_IMODE(mode),
                    content_type=guess_content_type(name),
                    is_exclusive=bool(flags & os.O_EXCL),
                )
            except AlreadyExists:
                if flags & os.O_EXCL:
                    raise
                with suppress(NotFound):  # it was deleted again, so retry creating it
                    return await self._open_existing(request, name, flags)
            else:
                return self._view.reference_and_encode_lookup(node) + self._files.open_inode(node, flags)

    async def _open_existing(self, request: FuseRequest, name: str, flags: int) -> Reply:
        """Open a file that another client created after the kernel's lookup. Raise NotFound if it was deleted again.

        Only the kernel can check the access of a caller who is not the owner. Such a caller gets ESTALE, after which
        the kernel repeats the lookup.
        """
        parent = self._tree[request.node_id]
        try:
            node = await self._view.fetch_child(parent, name)
        except FuseError as rejection:
            if rejection.code == errno.ENOENT and self._tree.path(parent) is not None:
                raise NotFound(name) from None
            raise
        mode, owner = replies.file_mode(node, self._view.owner), replies.file_uid(node, self._view.owner)
        required = {os.O_RDONLY: stat.S_IRUSR, os.O_WRONLY: stat.S_IWUSR}.get(
            flags & os.O_ACCMODE, stat.S_IRUSR | stat.S_IWUSR
        )
        if not stat.S_ISREG(mode) or request.uid != owner or mode & required != required:
            raise FuseError(errno.ESTALE)
        node.ref_count += 1  # keeps the inode in the table until the kernel has a reference
        try:
            if flags & os.O_TRUNC:
                opened = await self._files.open_and_truncate(node, flags, request.pid, clears_set_id_bits=True)
                return self._view.reference_and_encode_lookup(node) + opened
            return self._view.reference_and_encode_lookup(node) + self._files.open_inode(node, flags)
        finally:
            self._tree.release(node)

    async def mknod(self, request: FuseRequest) -> Reply:
        mode, device, _, _ = abi.MAKE_NODE.unpack_from(request.body)
        name = decode_file_name(abi.parse_names(request.body, abi.MAKE_NODE.size)[0])
        metadata = {DEVICE: str(device)} if device else {}
        return self._view.reference_and_encode_lookup(await self._create_file(request, name, mode, metadata=metadata))

    async def symlink(self, request: FuseRequest) -> Reply:
        name, target = abi.parse_names(request.body)
        mode = stat.S_IFLNK | 0o777
        return self._view.reference_and_encode_lookup(
            await self._create_file(request, decode_file_name(name), mode, target, content_type=SYMLINK_TYPE)
        )

    async def mkdir(self, request: FuseRequest) -> Reply:
        mode, _ = abi.MAKE_DIRECTORY.unpack_from(request.body)
        name = decode_file_name(abi.parse_names(request.body, abi.MAKE_DIRECTORY.size)[0])
        parent = self._tree[request.node_id]
        self._reject_create_if_stale(parent, request.pid)
        new_metadata = self._new_metadata(request, parent, stat.S_IFDIR | stat.S_IMODE(mode))
        if self._writeback.can_defer_create(parent, name):
            node = await self._writeback.create_deferred(parent, name, "directory", new_metadata)
            return self._view.reference_and_encode_lookup(node)
        await self._writeback.ensure_saved(parent)

        async def create_directory(path: str) -> TransactionResult:
            transaction = Transaction()
            transaction.mkdir(path)
            transaction.set_metadata(path, new_metadata)
            return await self._store._commit(transaction)

        result = await self._run_retrying_if_parent_moved(parent, name, create_directory)
        time_ms = None
        try:
            node = await self._view.fetch_child(parent, name)
            if node.entry.revision == result.results[-1].revision:  # otherwise it may be another directory
                time_ms = node.entry.created_ms  # also the parent's new mtime, which then needs no request
        finally:
            self._view.note_local_namespace_change(result.results[0].revision, result.revision, parent, time_ms=time_ms)
        await self._writeback.note_new_directory(node, result.revision)
        return self._view.reference_and_encode_lookup(node)

    # Deleting

    async def unlink(self, request: FuseRequest) -> Reply:
        return await self._remove(request, is_directory=False)

    async def rmdir(self, request: FuseRequest) -> Reply:
        return await self._remove(request, is_directory=True)

    async def _remove(self, request: FuseRequest, *, is_directory: bool) -> Reply:
        call = self._view.access_guard.begin(request.pid)
        parent, name = self._get_directory_unless_stale(request.node_id, request), decode_file_name(request.body[:-1])
        if not _is_unsaved(parent, name):
            checked = self._inode_checked_for_removal(parent, name)
            await self._view.access_guard.validate(checked)
            self._view.name_guard.reject_if_path_is_stale(parent, request.pid)
            self._view.access_guard.reject_if_outdated(call, checked)
        node = parent.children.get(name)
        if node is not None:
            await self._writeback.wait_for_save(node)  # if the store rejects the file, it is removed locally
        if node is not None and (
            self._writeback.try_remove_unsent(node) or await self._links.try_unlink_by_renaming_over_copy(node)
        ):
            return b""
        await self._save_deferred_creates(node)
        if node is not None and any(child.is_new for child in node.children.values()):
            raise FuseError(errno.ENOTEMPTY)  # the store does not have these files, and would delete the directory
        if node is not None and node.content is not None:
            await node.content.prepare_for_unlink()

        async def remove(path: str) -> int:
            self._view.name_guard.reject_if_path_is_stale(parent, request.pid)  # a first attempt may reveal that
            lease = self._locks.lease_for_paths(path)
            change = partial(self._store.remove_entry, path, is_directory=is_directory, lease=lease)
            return await self._change_unless_parent_moved(node, path, change)

        try:
            revision = await self._run_retrying_if_parent_moved(parent, name, remove)
        except NotFound:
            self._view.name_guard.reject_if_path_is_stale(parent, request.pid)
            raise
        self._view.note_local_namespace_change(revision, revision, parent)
        parent.drop_possible_child_name(name)
        if node is not None and (parent_path := self._tree.path(parent)) is not None:
            await self._detach_removed_inode(node, paths.join(parent_path, name))
        return b""

    async def _change_unless_parent_moved[T](
        self, node: Inode | None, path: str, change: Callable[[FileRevision | None], Awaitable[T]]
    ) -> T:
        """Delete or rename ``node`` with ``change``, whose argument is the revision to require, if any. Raise NotFound
        if the node's directory has left that path: another directory may be there now, with a file of the same name."""
        parent = None if node is None else node.parent
        if node is not None and node.entry.revision and parent is not None and parent is not self._tree.root:
            with suppress(PreconditionFailed, IsADirectory):  # a deletion checks the type before the revision
                return await change(node.entry.revision)
            if await self._view.validator.was_directory_moved_or_removed(parent, paths.split(path)[0]):
                raise NotFound(f"the directory of {path} was renamed or deleted")
        return await change(None)

    async def _commit_unless_parent_moved(
        self, transaction: Transaction, node: Inode | None, path: str, lease: HeldLease | None
    ) -> TransactionResult:
        async def commit(revision: FileRevision | None) -> TransactionResult:
            checked = Transaction()
            checked.conditions, checked.operations = list(transaction.conditions), transaction.operations
            if revision is not None:
                checked.require(path, revision=revision)
            return await self._store._commit(checked, lease=lease)

        return await self._change_unless_parent_moved(node, path, commit)

    async def _save_deferred_creates(self, *nodes: Inode | None) -> None:
        """Save these inodes if they are new, and any new files in them, before the store deletes or renames them."""
        for node in filter(None, nodes):
            await self._writeback.ensure_saved(node)
            if node.is_directory:
                await self._writeback.save_due_and_log_errors()

    async def _detach_removed_inode(self, node: Inode, path: str) -> None:
        """Detach an inode after a local program has deleted or replaced the file at ``path``. If the inode is open,
        wait for the watch first: the file may have moved earlier, so that the program deleted a different one."""
        if self._tree.path(node) in (path, None):  # the watch may have reported it first
            self._view.kernel.note_local_removal(node)
        if node.content is not None:
            await self._view.detach_unless_moved(node, path)
        elif self._tree.path(node) == path:
            self._tree.detach(node)

    # Renaming

    async def rename(self, request: FuseRequest) -> Reply:
        return await self._rename_or_exchange(request, abi.RENAME.unpack_from(request.body)[0], 0, abi.RENAME.size)

    async def rename_with_flags(self, request: FuseRequest) -> Reply:
        target, flags, _ = abi.RENAME2.unpack_from(request.body)
        return await self._rename_or_exchange(request, target, flags, abi.RENAME2.size)

    async def _rename_or_exchange(self, request: FuseRequest, target: int, flags: int, names_offset: int) -> Reply:
        """Rename a file or directory, or exchange two. If the cached entries were outdated, refetch them and retry."""
        if flags & ~(_NO_REPLACE | _EXCHANGE):
            raise FuseError(errno.EINVAL)
        old, new = map(decode_file_name, abi.parse_names(request.body, names_offset))
        await self._reject_rename_if_stale(request, old, self._tree[target], new)
        parent, target_parent = (
            self._get_directory_unless_stale(request.node_id, request),
            self._get_directory_unless_stale(target, request),
        )
        known = parent.children.get(old)
        may_defer = not flags and not self._is_name_covered_by_lock(target_parent, new)
        if known is not None and may_defer and self._writeback.try_rename_unsent(known, target_parent, new):
            return b""
        await self._writeback.ensure_saved(target_parent)
        await self._save_deferred_creates(known, target_parent.children.get(new))
        if known is not None:
            await self._files.save_before_new_name(known)
        if flags & _EXCHANGE and (other := target_parent.children.get(new)) is not None:
            await self._files.save_before_new_name(other)
        while True:
            moved, existing = parent.children.get(old), target_parent.children.get(new)
            if moved is None:
                moved = await self._view.fetch_child(parent, old)
            source_path, target_path = self._view.child_path(parent, old), self._view.child_path(target_parent, new)
            transaction = _rename_transaction(source_path, target_path, moved, existing, flags)
            if existing is not None and existing.content is not None:
                await existing.content.prepare_for_unlink()
            try:
                result = await self._commit_unless_parent_moved(
                    transaction, moved, source_path, self._locks.lease_for_paths(source_path, target_path)
                )
                break
            except _STALE_RENAME_ERRORS:
                if not (
                    await self._has_type_changed(parent, old, moved)
                    or await self._has_type_changed(target_parent, new, existing)
                    or self._view.child_path(parent, old) != source_path
                    or self._view.child_path(target_parent, new) != target_path
                ):
                    raise
            except InvalidRequest:
                # Object lock limits the size of a directory that is moved at once. After EXDEV, mv copies it.
                if moved.is_directory and await self._has_object_lock(source_path, target_path):
                    raise FuseError(errno.EXDEV) from None
                raise
        first_revision = result.revision - len(transaction.operations) + 1
        self._view.note_local_namespace_change(first_revision, result.revision, parent, target_parent)
        for top in filter(None, (moved, existing if flags & _EXCHANGE else None)):
            self._note_renamed(top, result.revision)
        if flags & _EXCHANGE:
            assert existing is not None, "or the store had refused it"
            self._tree.set_location(moved, target_parent, new, result.revision)
            self._tree.set_location(existing, parent, old, result.revision)
        else:
            parent.drop_possible_child_name(old)
            if existing is None or existing.st_ino == moved.st_ino:
                self._tree.move(moved, target_parent, new, result.revision)
            else:  # before any await: a save that sees only the old path would treat the file as deleted
                self._tree.set_location(moved, target_parent, new, result.revision)
                await self._detach_removed_inode(existing, target_path)
        return b""

    async def _reject_rename_if_stale(self, request: FuseRequest, old: str, target_parent: Inode, new: str) -> None:
        """The kernel may take the source from its cache. It looks up the target again, which validates a free name."""
        guard = self._view.access_guard
        call = guard.begin(request.pid)
        parent = self._tree[request.node_id]
        source = self._tree.child(parent, old) or parent
        target = self._inode_checked_for_removal(target_parent, new)
        await guard.validate(source)
        if target_parent is not parent and self._tree.child(target_parent, new) is not None:
            await guard.validate(target)
        guard.reject_if_outdated(call, source, target)
        self._view.name_guard.reject_if_path_is_stale(source, request.pid)

    def _note_renamed(self, top: Inode, revision: StoreRevision) -> None:
        self._view.kernel.note_local_rename(top)
        if self._tree.applied_revision < revision:  # the watch will report remote changes under the old paths
            for node in self._view.invalidate_subtree(top, revision):
                node.is_current = node.is_new
                self._view.kernel.invalidate_attributes(node)

    async def _has_object_lock(self, *locations: str) -> bool:
        return any([await self._store.admin.retention.show(path) for path in locations])

    async def _has_type_changed(self, parent: Inode, name: str, known: Inode | None) -> bool:
        """Return True if another machine has changed whether a name is a file, a directory or absent."""
        await self._view.validator.wait_for_watch_to_catch_up()
        try:
            now: Inode | None = await self._view.fetch_child(parent, name)
        except FuseError:
            now = None
        return (now and now.is_directory) != (known and known.is_directory)


def _is_unsaved(directory: Inode, name: str) -> bool:
    return name in directory.children and directory.children[name].is_new


def _rename_transaction(source: str, target: str, moved: Inode, existing: Inode | None, flags: int) -> Transaction:
    """Build a rename transaction that fails if either path's file type differs from the one reported to the kernel. A
    program therefore never replaces something that it has not seen, such as a directory with its contents."""
    transaction = Transaction()
    if flags & _NO_REPLACE and existing is not None:
        raise FuseError(errno.EEXIST)
    if flags & _EXCHANGE:
        temporary = f"{target[: target.rindex('/')]}/.exchange-{secrets.token_hex(8)}"
        transaction.rename(target, temporary)
        transaction.rename(source, target)
        transaction.rename(temporary, source)
    elif moved.is_directory:
        if existing is not None and not existing.is_directory:
            raise FuseError(errno.ENOTDIR)
        if existing is not None:
            transaction.rmdir(target)
        transaction.rename(source, target)
    else:
        transaction.require(source, type="file")
        transaction.rename(source, target, replace=not flags & _NO_REPLACE)
    return transaction
