"""Maps each FUSE request to its handler, and saves outstanding changes in the background and on unmount."""

import asyncio
import errno
import os
import stat
import time
from collections.abc import Awaitable, Callable, Mapping
from itertools import count
from typing import Final

from raftfs.common.disk.file_attributes import ATIME, GID, MODE, MTIME, UID, mode_text, time_text
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.content.budget import Budget
from raftfs.interfaces.mount.content.unsaved_writer import UnsavedCopyStore
from raftfs.interfaces.mount.disk_cache.cache import DiskCache
from raftfs.interfaces.mount.handlers.hard_links import HardLinkHandler
from raftfs.interfaces.mount.handlers.metadata import MetadataHandlers
from raftfs.interfaces.mount.handlers.namespace import NamespaceHandlers
from raftfs.interfaces.mount.handlers.open_files import OpenFiles
from raftfs.interfaces.mount.handlers.readdir import OpenDirectory
from raftfs.interfaces.mount.handlers.statfs import StatfsHandler
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest, Opcode, SetattrFlag
from raftfs.interfaces.mount.kernel.channel import FuseError, Handler, Reply
from raftfs.interfaces.mount.kernel.thread_status import file_system_uid
from raftfs.interfaces.mount.locking.directory_locks import DirectoryLocks
from raftfs.interfaces.mount.locking.file_locks import FileLockManager
from raftfs.interfaces.mount.store_client import MetadataChanges
from raftfs.interfaces.mount.writeback import Writeback

_LOCAL_COPY_DELAY_S: Final = 5.0  # on unmount, before local copies of unsaved files are written
_UNMOUNT_TIMEOUT_S: Final = 30.0
_UNMOUNT_RETRY_DELAY_S: Final = 0.5
_PERMISSIONS_TTL_S: Final = 10.0  # while no program changes anything
_CLOSING_OPCODES: Final = frozenset(
    {
        Opcode.FLUSH,
        Opcode.RELEASE,
        Opcode.RELEASEDIR,
        Opcode.FORGET,
        Opcode.BATCH_FORGET,
        Opcode.DESTROY,
    }
)


class FileSystem:
    """Creates the request handlers, and handles the requests that involve several of them."""

    def __init__(
        self,
        view: CachedView,
        locks: FileLockManager,
        directory_locks: DirectoryLocks,
        unsaved: UnsavedCopyStore,
        disk_cache: DiskCache | None,
        budget: Budget,
    ) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        self._writeback = writeback = Writeback(view, unsaved, budget)
        self._metadata = MetadataHandlers(view, writeback)
        self._files = OpenFiles(view, locks, self._metadata, writeback, unsaved, disk_cache, budget)
        self._links = HardLinkHandler(view, self._files, writeback, locks)
        self._names = NamespaceHandlers(view, self._files, writeback, locks, self._links)
        self._unsaved, self._directory_locks = unsaved, directory_locks
        self._next_handles = count(1)
        self._open_directories: dict[int, OpenDirectory] = {}
        self._statfs = StatfsHandler(view.store, view.tree.root_path)

    def note_mounted(self, st_dev: int) -> None:
        self._files.redirections.st_dev = st_dev

    def handlers(self) -> Mapping[int, Handler]:
        """Return the handlers by opcode. Those that modify files check the mount's permissions first."""
        view, names, files, metadata = self._view, self._names, self._files, self._metadata
        return view.permissions.add_permission_checks(
            {
                Opcode.LOOKUP: view.look_up,
                Opcode.GETATTR: view.get_attributes,
                Opcode.SETATTR: self._handle_setattr,
                Opcode.FORGET: self._handle_forget,
                Opcode.BATCH_FORGET: self._handle_batch_forget,
                Opcode.CREATE: names.create,
                Opcode.MKNOD: names.mknod,
                Opcode.MKDIR: names.mkdir,
                Opcode.SYMLINK: names.symlink,
                Opcode.LINK: self._links.link,
                Opcode.READLINK: self._read_link,
                Opcode.UNLINK: names.unlink,
                Opcode.RMDIR: names.rmdir,
                Opcode.RENAME: names.rename,
                Opcode.RENAME2: names.rename_with_flags,
                Opcode.OPEN: files.open,
                Opcode.READ: files.read,
                Opcode.WRITE: files.write,
                Opcode.FLUSH: files.flush,
                Opcode.FSYNC: files.fsync,
                Opcode.RELEASE: files.release,
                Opcode.FALLOCATE: files.fallocate,
                Opcode.COPY_FILE_RANGE: files.copy_file_range,
                Opcode.GETLK: files.get_lock,
                Opcode.SETLK: files.set_lock,
                Opcode.SETLKW: files.wait_for_lock,
                Opcode.OPENDIR: self._open_directory,
                Opcode.READDIR: self._read_directory,
                Opcode.READDIRPLUS: self._read_directory_plus,
                Opcode.RELEASEDIR: self._release_directory,
                Opcode.GETXATTR: metadata.get_xattr,
                Opcode.SETXATTR: metadata.set_xattr,
                Opcode.LISTXATTR: metadata.list_xattrs,
                Opcode.REMOVEXATTR: metadata.remove_xattr,
                Opcode.STATFS: self._statfs.handle,
                Opcode.FSYNCDIR: self._fsync_directory,
                Opcode.DESTROY: _reply_empty,
            }
        )

    def handlers_after_rollback(self) -> Mapping[int, Handler]:
        """Return the handlers to use after the store's history has diverged: programs can close their files, and the
        directory can be unmounted. All other requests fail with ESTALE."""
        return {
            opcode: handler if opcode in _CLOSING_OPCODES else self._handle_after_rollback
            for opcode, handler in self.handlers().items()
        }

    def _handle_after_rollback(self, request: FuseRequest) -> Reply:
        if request.node_id == abi.ROOT_NODE_ID and request.opcode == Opcode.GETATTR:
            return self._view.attributes_reply(self._tree.root)
        if request.opcode == Opcode.STATFS:
            return self._statfs.cached_reply()
        raise FuseError(errno.ESTALE)

    def periodic_jobs(self) -> list[Callable[[], Awaitable[None]]]:
        """Return the jobs to run once per second. Each needs its own task, so that a slow one delays no save."""
        return [
            self._start_due_saves,
            self._writeback.save_journals,
            lambda: self._view.permissions.refresh(_PERMISSIONS_TTL_S),
        ]

    async def _start_due_saves(self) -> None:
        """Start saving changes that programs have neither closed nor synced."""
        self._writeback.start_background_save()
        self._files.start_due_saves()

    async def cancel_background_saves(self) -> None:
        await self._files.cancel_background_saves()

    def may_have_old_mapped_pages(self) -> bool:
        return self._files.may_have_old_mapped_pages()

    async def save_on_unmount(self) -> None:
        """Save everything on unmount, for at most 30 seconds: after that, old data could overwrite other machines'
        writes. If saving is slow, write local copies meanwhile, because the machine may be powered off first."""
        self._writeback.update_local_copies()
        failed_copies = self._unsaved.failed_copies
        saving, copies = asyncio.create_task(self._retry_until_all_saved()), []
        if not (await asyncio.wait([saving], timeout=_LOCAL_COPY_DELAY_S))[0]:
            reason = "the cluster did not respond during the unmount"
            copies = [*self._writeback.write_local_copies(reason), *await self._files.write_local_copies(reason)]
            failed_copies = self._unsaved.failed_copies
            if not (await asyncio.wait([saving], timeout=_UNMOUNT_TIMEOUT_S - _LOCAL_COPY_DELAY_S))[0]:
                saving.cancel()
                return
        await saving
        if self._unsaved.failed_copies > failed_copies:
            return  # a file was rejected in the end, and its earlier copy is the only one
        for directory in copies:
            self._unsaved.delete_copy(directory)

    async def _retry_until_all_saved(self) -> None:
        """Retry until every file is saved, or rejected and copied locally. On a soft mount, attempts can time out."""
        while True:
            await self._writeback.save_due_and_log_errors(is_final=True)
            await self._files.save_all(is_final=True)
            if not (self._writeback.has_unsaved() or self._files.has_saveable_changes()):
                return
            await asyncio.sleep(_UNMOUNT_RETRY_DELAY_S)

    def _handle_forget(self, request: FuseRequest) -> Reply:
        self._tree.forget(request.node_id, abi.FORGET.unpack_from(request.body)[0])
        return b""

    def _handle_batch_forget(self, request: FuseRequest) -> Reply:
        batch_size, _ = abi.FORGET_MANY.unpack_from(request.body)
        for node, lookups in abi.FORGET_ONE.iter_unpack(request.body[abi.FORGET_MANY.size :][: batch_size * 16]):
            self._tree.forget(node, lookups)
        return b""

    async def _handle_setattr(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        valid = abi.parse_setattr(request.body).valid
        truncates_by_path = bool(valid & SetattrFlag.SIZE and not valid & SetattrFlag.HANDLE)
        async with self._metadata.rejecting_stale_calls(node, request.pid, names_path=truncates_by_path):
            await self._apply_setattr_changes(node, request)
        return self._view.attributes_reply(node)

    async def _apply_setattr_changes(self, node: Inode, request: FuseRequest) -> None:
        args = abi.parse_setattr(request.body)
        changes: MetadataChanges = {}
        if args.valid & SetattrFlag.SIZE:
            await self._files.resize(node, args.size, args.valid)
        if args.valid & SetattrFlag.UID:
            changes[UID] = str(args.uid)
        if args.valid & SetattrFlag.GID:
            changes[GID] = str(args.gid)
        # A request without any field is either a chown that changes nothing but still clears the set-ID bits, or comes
        # before another user's write, in which case the WRITE has its own flag for these bits.
        is_chown = bool(changes) or (not args.valid and self._is_from_owner_or_root(request, node))
        if is_chown:
            changes |= self._files.changes_to_clear_setuid_setgid(node)
        if args.valid & SetattrFlag.MODE:
            changes[MODE] = mode_text(node.file_type | stat.S_IMODE(args.mode))
        if args.valid & SetattrFlag.ATIME:
            changes[ATIME] = time_text(time.time_ns() if args.valid & SetattrFlag.ATIME_NOW else args.atime_ns)
        if args.valid & SetattrFlag.MTIME:
            changes[MTIME] = time_text(time.time_ns() if args.valid & SetattrFlag.MTIME_NOW else args.mtime_ns)
        if changes or is_chown:
            await self._metadata.change_metadata(node, changes)

    def _is_from_owner_or_root(self, request: FuseRequest, node: Inode) -> bool:
        uid = file_system_uid(request.pid) if request.uid == abi.INVALID_ID else request.uid
        return uid in (0, replies.file_uid(node, self._view.owner))

    async def _read_link(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        call = self._view.access_guard.begin(request.pid)
        await self._view.access_guard.validate_ancestors(node)
        self._view.access_guard.reject_if_outdated(call, node)
        return await self._files.read_symlink_target(node)

    async def _open_directory(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        flags = abi.OPEN.unpack_from(request.body)[0]
        call = self._view.access_guard.begin(request.pid)
        await self._writeback.save_due_and_log_errors()
        check = None
        if self._view.writes_back:  # the kernel may have its mtime from before the new files in it were saved
            self._view.kernel.invalidate_open_inode(node)
        elif flags & os.O_DIRECTORY and node is not self._tree.root:  # another directory may have its name by now
            check = await self._view.check_directory(node)
        if check is None:
            await self._view.validate_directory_access(node)
        else:
            await self._view.access_guard.validate_ancestors(node)
        self._view.name_guard.reject_if_path_is_stale(node, request.pid)
        self._view.access_guard.reject_if_outdated(call, node)
        self._view.name_guard.note_call_complete(request.pid)
        handle = next(self._next_handles)
        await self._directory_locks.on_open(node, handle, flags)
        self._open_directories[handle] = OpenDirectory(self._view, node, check)
        return abi.OPEN_OUT.pack(handle, 0, 0)

    async def _read_directory(self, request: FuseRequest) -> Reply:
        handle, offset, size, *_ = abi.READ.unpack_from(request.body)
        return await self._open_directories[handle].read(offset, size)

    async def _read_directory_plus(self, request: FuseRequest) -> Reply:
        handle, offset, size, *_ = abi.READ.unpack_from(request.body)
        return await self._open_directories[handle].read_with_attributes(offset, size)

    async def _fsync_directory(self, request: FuseRequest) -> Reply:
        await self._writeback.save_subtree(self._tree[request.node_id])
        return b""

    def _release_directory(self, request: FuseRequest) -> Reply:
        handle = abi.RELEASE.unpack_from(request.body)[0]
        self._open_directories.pop(handle).close()
        self._directory_locks.on_close(handle)
        return b""


def _reply_empty(request: FuseRequest) -> Reply:
    return b""
