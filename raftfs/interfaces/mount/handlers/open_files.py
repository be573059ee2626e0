"""Open files: reading, writing, saving and locking them."""

import asyncio
import errno
import logging
import math
import os
import stat
from collections.abc import Awaitable, Callable, Coroutine
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftfs import limits
from raftfs.client import Slice
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MODE, mode_text
from raftfs.common.revisions import FileRevision
from raftfs.errors import LeaseLost, NotFound, PreconditionFailed, RaftfsError, UploadNotFound
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.content.budget import Budget
from raftfs.interfaces.mount.content.file_content import FileContent
from raftfs.interfaces.mount.content.unlinked_data import SpillSpace
from raftfs.interfaces.mount.content.unsaved_changes import WRITTEN_UNDER_LOCK
from raftfs.interfaces.mount.content.unsaved_writer import UnsavedCopyStore
from raftfs.interfaces.mount.content.write_errors import WriteErrorTracker
from raftfs.interfaces.mount.disk_cache.cache import DiskCache
from raftfs.interfaces.mount.handlers.metadata import MetadataHandlers
from raftfs.interfaces.mount.handlers.redirections import RedirectionTracker
from raftfs.interfaces.mount.kernel import abi, errnos
from raftfs.interfaces.mount.kernel.abi import FuseRequest, SetattrFlag
from raftfs.interfaces.mount.kernel.channel import FuseError, Reply
from raftfs.interfaces.mount.kernel.mapped_pages import PAGE_WRITEBACK_INTERVAL_S
from raftfs.interfaces.mount.locking import sqlite_files
from raftfs.interfaces.mount.locking.file_locks import FileLockManager, is_unlock_request
from raftfs.interfaces.mount.store_client import TRANSIENT_ERRORS, MetadataChanges
from raftfs.interfaces.mount.writeback import BATCHED_FILE_BYTES_MAX, Writeback

log = logging.getLogger(__name__)


_BACKGROUND_SAVES_MAX: Final = 64  # at once
_MAPPED_AGE_S_MIN: Final = 1.0  # most files are closed sooner, which writes their mapped pages back
_SET_ID_BITS: Final = stat.S_ISUID | stat.S_ISGID
_KEEP_SIZE, _PUNCH_HOLE = 1, 2  # flags of fallocate
_LOCK_ATTEMPTS_MAX: Final = 5  # for a file that other clients keep renaming while a program locks it
_LOCK_LOST_MESSAGE: Final = "the lock that protected the write was lost"


class _MappableHandle(NamedTuple):
    """A handle opened with O_RDWR, which a writable shared mapping requires. It stays open while it is mapped."""

    node: Inode
    opened_s: float


class OpenFiles:
    def __init__(
        self,
        view: CachedView,
        locks: FileLockManager,
        metadata: MetadataHandlers,
        writeback: Writeback,
        unsaved: UnsavedCopyStore,
        disk_cache: DiskCache | None,
        budget: Budget,
    ) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        self._locks, self._metadata, self._writeback = locks, metadata, writeback
        self._unsaved = unsaved
        self._disk_cache = disk_cache
        self._budget = budget
        self._spill_space = SpillSpace(budget.temp_size)
        # The ``content`` of every inode that has one, which counts as one reference in ``Inode.ref_count``.
        self._contents: dict[Inode, FileContent] = {}
        self.redirections = RedirectionTracker()
        # Programs that run on this machine, by the handle that the kernel keeps open until they exit.
        self._running_programs: dict[int, Inode] = {}
        # An upper bound on the unsaved bytes in memory: the last count, plus everything written since.
        self._buffered_bytes = 0
        self._finished_writes = 0
        self._next_handles = count(1)
        self._errors = WriteErrorTracker()
        # Open files that are known to have been deleted while their locks, if any, were still held.
        self._deleted: set[Inode] = set()
        self._wal_commits: dict[Inode, sqlite_files.WalCommitDetector] = {}
        self._mappable_handles: dict[int, _MappableHandle] = {}
        self._background_saves: dict[Inode, asyncio.Task[None]] = {}
        self._background_slots = asyncio.Semaphore(_BACKGROUND_SAVES_MAX)

    def __repr__(self) -> str:
        return f"<OpenFiles, {len(self._contents)} with content, at most {self._buffered_bytes} unsaved bytes>"

    # Opening and closing

    async def open(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        flags, open_flags = abi.OPEN.unpack_from(request.body)
        permitted = self._view.access_guard.begin(request.pid)
        call, fetched = self._view.name_guard.inspect_open_syscall(node, request.pid), None
        if node.is_dirty:
            await self._view.access_guard.validate(node)
        else:
            should_fetch = not (
                _is_writable_open(flags) or node.ref_count or node.page_cache_revision == node.entry.contents_revision
            )
            if should_fetch and 0 < node.size <= limits.MOUNT_SMALL_FILE_BYTES_MAX:
                data = await self._view.fetch_small_file(node)
                fetched = None if data is None else (node.entry.contents_revision, data)
            has_name = await self._view.revalidate(node, call.started_s)
            await self._view.access_guard.validate_ancestors(node)
            self._view.name_guard.reject_open_if_stale(node, call, has_name=has_name)
        self._view.access_guard.reject_if_outdated(permitted, node)
        if fetched is not None:
            self._ensure_content(node).cache_version_data(*fetched)
        if not flags & os.O_TRUNC:
            return self.open_inode(node, flags, was_fetched=fetched is not None and not _is_open(node))
        if not _is_writable_open(flags) and node in self._running_programs.values():
            raise FuseError(errno.ETXTBSY)  # for O_RDONLY, the kernel checks this only after the truncation
        node.ref_count += 1  # an unlinked file keeps its truncation only while it counts as open
        try:
            clears_set_id_bits = bool(open_flags & abi.OPEN_KILL_SUIDGID)
            return await self.open_and_truncate(node, flags, request.pid, clears_set_id_bits=clears_set_id_bits)
        finally:
            self._tree.release(node)

    async def open_and_truncate(self, node: Inode, flags: int, thread: int, *, clears_set_id_bits: bool) -> bytes:
        """Open a file with O_TRUNC. This is saved like a write, so that an overwrite makes a single version."""
        writers = node.writers
        earlier_descriptors = await self.redirections.count_earlier_descriptors(node, thread)
        valid = SetattrFlag.HANDLE
        if clears_set_id_bits:
            valid |= SetattrFlag.KILL_PRIVILEGES
        await self.resize(node, 0, valid)
        is_counted = node.writers <= writers  # otherwise the program has opened it again meanwhile
        reply = self.open_inode(node, flags)
        if _is_writable_open(flags) and is_counted and earlier_descriptors is not None:
            handle, _, _ = abi.OPEN_OUT.unpack(reply)
            self.redirections.note_truncation(node, handle, thread, earlier_descriptors)
        return reply

    def open_inode(self, node: Inode, flags: int, *, was_fetched: bool = False) -> bytes:
        """Open a file, and return the OPEN reply with its new handle. ``was_fetched``: it is not open yet, and this
        call has fetched its version, so the kernel may have the right attributes even without any pages."""
        content = self._ensure_content(node)
        node.ref_count += 1
        if _is_writable_open(flags) and not node.writers:
            content.note_first_writer()
        node.writers += _is_writable_open(flags)
        is_cached = node.page_cache_revision == node.entry.contents_revision and not node.alias_ids
        is_reading = not (_is_writable_open(flags) or flags & os.O_TRUNC)
        is_confirmed = is_cached or (was_fetched and not node.alias_ids)
        self._view.kernel.note_open(node, is_unchanged=is_confirmed and is_reading)
        node.page_cache_revision = node.entry.contents_revision
        if not is_cached and not _is_writable_open(flags):
            content.prefetch()
        handle = next(self._next_handles)
        if _is_writable_open(flags):
            self._errors.add_writer(node, handle)
            self.redirections.note_writable_open(node)
        if flags & abi.OPEN_FOR_EXEC:
            self._running_programs[handle] = node
        if flags & os.O_ACCMODE == os.O_RDWR:
            self._mappable_handles[handle] = _MappableHandle(node, asyncio.get_running_loop().time())
        return abi.OPEN_OUT.pack(handle, abi.KEEP_CACHE if is_cached else 0, 0)

    def _ensure_content(self, node: Inode) -> FileContent:
        content = self._contents.get(node)
        if content is None:
            content = FileContent(
                self._store,
                self._tree,
                self._view.validator,
                self._locks,
                node,
                self._disk_cache,
                self._spill_space,
                self._view.open_versions,
            )
            node.content = self._contents[node] = content
            node.ref_count += 1
        return content

    def _drop_content_if_unused(self, node: Inode) -> None:
        """Drop the ``content`` of a closed file, unless it has changes that can still be saved."""
        if node in self._contents and not _is_open(node) and not (node.is_dirty and self._tree.path(node)):
            self._contents.pop(node).close()
            node.content = None
            self._wal_commits.pop(node, None)
            self._deleted.discard(node)
            self._tree.release(node)

    async def release(self, request: FuseRequest) -> Reply:
        """Handle RELEASE, which is sent when the last descriptor of a handle is closed."""
        handle, flags, _, _ = abi.RELEASE.unpack_from(request.body)
        node = self._tree[request.node_id]
        self._mappable_handles.pop(handle, None)
        self._running_programs.pop(handle, None)
        self.redirections.note_release(node, handle)
        try:
            if self._locks.handle_holds_lock(node, handle):
                await self._save_before_unlock(node)
            elif node.writers and not node.is_new:
                await self._try_to_save(node)  # pages of a mapped file may have been written after the last FLUSH
            await self._locks.release_handle_locks(node, handle)
        finally:
            self._errors.remove_handle(node, handle)
            node.writers -= _is_writable_open(flags)
            self._tree.release(node)
            self._drop_content_if_unused(node)
        return b""

    # Reading and writing

    def read(self, request: FuseRequest) -> Reply | Coroutine[Any, Any, Reply]:
        _, start, size, *_ = abi.READ.unpack_from(request.body)
        content = self._ensure_content(self._tree[request.node_id])
        return content.read_cached(start, size) or content.read(start, size)

    async def write(self, request: FuseRequest) -> Reply:
        handle, start, size, write_flags, _, flags, _ = abi.WRITE.unpack_from(request.body)
        node = self._tree[request.node_id]
        data = memoryview(request.body)[abi.WRITE.size : abi.WRITE.size + size]
        append = bool(flags & os.O_APPEND) and not write_flags & abi.WRITE_FROM_CACHE
        await self._reserve_write_buffer(node, size)
        try:
            await self._prepare_to_modify_file(node, max(start, node.size) + size)
        except FuseError as rejection:
            node.page_cache_revision = FileRevision(0)  # the page cache has the rejected data
            if write_flags & abi.WRITE_FROM_CACHE:  # the kernel may name any handle through which the file is mapped
                self._errors.record_file_error(node, rejection.code)
            self._errors.record_handle_error(handle, rejection.code)
            raise
        if not write_flags & abi.WRITE_FROM_CACHE:
            self._errors.raise_if_failed(handle)
        content = self._ensure_content(node)
        await content.write(start, data, append=append, thread=request.pid)
        self._finished_writes += 1
        if write_flags & abi.WRITE_FROM_CACHE:
            content.backdate_changes(_MAPPED_AGE_S_MIN + PAGE_WRITEBACK_INTERVAL_S)
        if write_flags & abi.WRITE_KILL_SUIDGID:
            node.pending_metadata |= self.changes_to_clear_setuid_setgid(node)
        if not (append or write_flags & abi.WRITE_FROM_CACHE) and await self._is_wal_commit(node, start + size):
            await self._save_or_discard_data(node)
        return abi.WRITE_OUT.pack(size, 0)

    async def _is_wal_commit(self, node: Inode, stop: int) -> bool:
        """Return True if a write up to this offset has committed a transaction of a locked SQLite database."""
        if not (sqlite_files.is_wal_file(node) and self._locks.is_covered_by_local_lock(node)):
            return False
        commits = self._wal_commits.setdefault(node, sqlite_files.WalCommitDetector())
        return await commits.completes_commit(stop, self._ensure_content(node).read)

    async def _reserve_write_buffer(self, node: Inode, size: int) -> None:
        """Wait for write buffer space, which throttles a program that writes faster than the store. Raise FuseError
        (ENOSPC) if neither the store nor the local disk accepts any data."""
        self._buffered_bytes += size
        if self._buffered_bytes > self._budget.buffer_size:
            while not self._has_buffer_space(size):
                await self._free_buffer_space(size)

    def _has_buffer_space(self, size: int) -> bool:
        return self._recount_buffered_bytes() + size <= self._budget.buffer_size

    async def _free_buffer_space(self, size: int) -> None:
        """Prefer to wait for an upload, because a save makes a version of each partly written file."""
        if uploads := [task for content in self._contents.values() for task in content.uploads if not task.done()]:
            await asyncio.wait(uploads, return_when=asyncio.FIRST_COMPLETED)
            return
        finished_before = self._finished_writes
        await self._writeback.save_due_and_log_errors()
        await self.save_all()
        await self._evict_unsaveable_buffers()
        # If other writes have taken the freed space, the next attempt can free it again.
        if self._finished_writes == finished_before and not self._has_buffer_space(size):
            raise FuseError(errno.ENOSPC)

    async def _evict_unsaveable_buffers(self) -> None:
        """Free half of the write buffer from files that cannot be saved, largest first, so that they do not block other
        writers. Deleted files spill to disk; rejected changes are discarded and reported."""
        excess = self._recount_buffered_bytes() - self._budget.buffer_size // 2
        held = [(content.buffered_bytes, node, content) for node, content in self._contents.items() if not node.is_new]
        for size, node, content in sorted(held, key=lambda one: one[0], reverse=True):
            if excess <= 0:
                return
            await content.spill_to_disk_if_unlinked()
            await self._try_to_save(node, is_final=True)
            excess -= size - content.buffered_bytes

    async def _prepare_to_modify_file(self, node: Inode, size: int) -> None:
        """Prepare to change a file that will have ``size`` bytes: wait until ``Writeback`` is not sending it, and save
        a new file first if it gets too long for a batch. Raise FuseError (EIO) if the file is fenced."""
        if size > BATCHED_FILE_BYTES_MAX:
            await self._writeback.ensure_saved(node)
        await self._writeback.wait_for_save(node)
        if self._locks.is_fenced(node):
            raise FuseError(errno.EIO)

    def _recount_buffered_bytes(self) -> int:
        self._buffered_bytes = sum(
            content.buffered_bytes for node, content in self._contents.items() if not self._writeback.is_rejected(node)
        )
        return self._buffered_bytes

    def changes_to_clear_setuid_setgid(self, node: Inode) -> MetadataChanges:
        """Return the mode change that clears the set-user-ID and set-group-ID bits: a program that another user has
        modified must not run with its owner's privileges."""
        mode = replies.file_mode(node, self._view.owner)
        return {} if node.is_directory or not mode & _SET_ID_BITS else {MODE: mode_text(mode & ~_SET_ID_BITS)}

    async def resize(self, node: Inode, size: int, valid: int) -> None:
        """Set a file's length. Through a descriptor, the change is saved like a write; by path, it is saved now.
        ``valid``: the flags of SETATTR."""
        if node.is_directory:
            raise FuseError(errno.EISDIR)
        node.ref_count += 1
        try:
            await self._prepare_to_modify_file(node, size)
            await self._ensure_content(node).resize(size)
            if valid & SetattrFlag.KILL_PRIVILEGES:
                node.pending_metadata |= self.changes_to_clear_setuid_setgid(node)
            if not valid & SetattrFlag.HANDLE and not node.is_new:
                await self.save(node)
        finally:
            self._tree.release(node)
            self._drop_content_if_unused(node)

    async def write_initial_data(self, node: Inode, data: bytes) -> None:
        await self._ensure_content(node).write(0, data, append=False)

    async def read_symlink_target(self, node: Inode) -> bytes:
        try:
            return await self._ensure_content(node).read(0, node.size)
        finally:
            self._drop_content_if_unused(node)

    async def fallocate(self, request: FuseRequest) -> Reply:
        _, start, length, mode, _ = abi.FALLOCATE.unpack_from(request.body)
        node = self._tree[request.node_id]
        await self._prepare_to_modify_file(node, start + length)
        content = self._ensure_content(node)
        if mode == _PUNCH_HOLE | _KEEP_SIZE:
            await content.punch_hole(start, start + length)
        elif mode == 0:
            await content.resize(start + length, only_grow=True)
        elif mode != _KEEP_SIZE:
            raise FuseError(errno.EOPNOTSUPP)
        return b""

    async def copy_file_range(self, request: FuseRequest) -> Reply:
        """Handle COPY_FILE_RANGE, which `cp` uses, with a server-side copy. Raise FuseError (EOPNOTSUPP) for less than
        a chunk; the kernel then copies the data itself."""
        _, start, target, _, offset, length, _ = abi.COPY_FILE_RANGE.unpack_from(request.body)
        source, node = self._tree[request.node_id], self._tree[target]
        await self.save(source)
        can_copy = length >= limits.CHUNK_BYTES and source is not node and await self._view.refresh(source)
        length = min(length, source.size - start, abi.COPIED_BYTES_MAX)
        if not can_copy or source.is_dirty or length < limits.CHUNK_BYTES:
            raise FuseError(errno.EOPNOTSUPP)
        await self._prepare_to_modify_file(node, offset + length)
        part = Slice(source.entry.path, start, length, at=source.observed.revision)
        await self._ensure_content(node).insert_remote(offset, length, part)
        return abi.WRITE_OUT.pack(length, 0)

    # Saving

    async def flush(self, request: FuseRequest) -> Reply:
        """Handle FLUSH, which is sent whenever a program closes a descriptor."""
        handle, _, _, owner = abi.FLUSH.unpack_from(request.body)
        node = self._tree[request.node_id]
        if node in self._contents:
            self._contents[node].mark_append_complete(request.pid)
        try:
            if self._locks.process_holds_lock(node, owner):
                await self._save_before_unlock(node)
            elif await self.redirections.can_skip_save(node, handle, request.pid):
                pass  # closing the duplicate saves the truncation together with the data
            elif not node.is_new or self._writeback.is_deferred_sqlite_journal(node):
                await self.save(node)
        finally:
            await self._locks.release_process_locks(node, owner)
        self._errors.raise_if_failed(handle)
        return b""

    async def fsync(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        if node in self._contents:
            self._contents[node].mark_append_complete()  # the kernel blocks all writes to the file during this request
        handle = int.from_bytes(request.body[:8], "little")
        try:
            await self.save(node)
        finally:
            self._errors.raise_unreported_on_fsync(node, handle)
        return b""

    async def save(self, node: Inode) -> None:
        """Make all local changes to a file durable and visible to all machines."""
        await self._writeback.ensure_saved(node)
        if node.save_errno:
            raise FuseError(node.save_errno)
        if node.content is not None and node.content.is_dirty:
            try:
                await self._save_or_discard_data(node)
            finally:
                await self._view.invalidate_old_pages(node)
        await self._metadata.save_pending_metadata(node)

    async def save_before_new_name(self, top: Inode) -> None:
        """Save a file, or all files below a directory, before a rename or link publishes it under another name. Raise
        the error if a file cannot be saved, or is still open and has lost a write."""
        if top.is_directory:
            await self._writeback.save_subtree(top)
            changing = [node for node in self._contents if node.writers or node.is_dirty]
            nodes = [node for node in changing if self._is_below(node, top)]
        else:
            nodes = [top, *top.open_duplicates]
        mappable = {handle.node for handle in self._mappable_handles.values()}
        for node in nodes:
            if node in mappable:
                await self._view.write_back_and_drop_pages(node)
            await self.save(node)
            self._errors.raise_if_any_writer_failed(node)

    def _is_below(self, node: Inode, directory: Inode) -> bool:
        path = self._tree.path(node)
        directory_path = self._tree.path(directory)
        return path is not None and directory_path is not None and paths.is_inside(path, directory_path)

    async def _save_or_discard_data(self, node: Inode) -> None:
        """Save a file's data, or discard it and raise FuseError (EIO) if it can never be saved. This does not touch the
        page cache, so it can be called during a write, which holds a page lock."""
        try:
            if self._locks.is_fenced(node):
                raise LeaseLost(_LOCK_LOST_MESSAGE, outcome="not_applied")
            await self._ensure_content(node).save()
            if self._tree.path(node) is None and node.is_moved_out and node.is_dirty:
                await self._discard_changes_to_local_copy(
                    node, PreconditionFailed("another client moved it out of the mounted directory")
                )
                raise FuseError(errno.ESTALE)
            if self._tree.path(node) is None and node not in self._deleted:
                await self._locks.verify_lease(node)  # the lock's next holder may have deleted or replaced the file
                self._deleted.add(node)
        except (LeaseLost, UploadNotFound) as error:
            if isinstance(error, LeaseLost):
                self._locks.note_lease_lost(node)
            await self._discard_changes_to_local_copy(node, error)
            raise FuseError(errno.EIO) from None

    async def _save_before_unlock(self, node: Inode) -> None:
        """Save the files that a lock on this file covers, before closing releases the lock. Changes that cannot be
        saved now are discarded, because a later save could overwrite the changes of the next lock holder."""
        for each in (*sqlite_files.files_covered_by_lock_on(node), node):
            try:
                await self.save(each)
            except (RaftfsError, FuseError) as error:
                await self._discard_changes_to_local_copy(each, error)
                await self._view.invalidate_old_pages(each)

    async def _discard_changes_to_local_copy(self, node: Inode, error: Exception) -> None:
        """Discard a file's rejected changes, write a local copy, and make its writable handles report an error."""
        if (content := self._contents.get(node)) is not None and node.is_dirty:
            self._errors.record_file_error(
                node, error.code if isinstance(error, FuseError) else errnos.errno_for(error)
            )
            path = self._tree.path(node) or node.entry.path
            is_reported = not node.is_new  # closing a new file succeeds before it is saved
            fetch_bytes_max = self._budget.buffer_size // 2 if self._budget.limits_unsaved_copies else math.inf
            is_locked = isinstance(error, LeaseLost) or self._is_written_under_lock(path)
            copy = await content.discard_changes(fetch_bytes_max=fetch_bytes_max)
            if copy is not None and not node.save_errno:  # otherwise ``Writeback`` has written a copy
                if is_locked:
                    copy = copy.with_obstacle(WRITTEN_UNDER_LOCK)
                self._unsaved.write_copy(path, copy, str(error), is_reported=is_reported)

    def _is_written_under_lock(self, path: str) -> bool:
        return self._locks.lease_for_paths(path) is not None or sqlite_files.owning_database_path(path) != path

    async def _try_to_save(self, node: Inode, *, is_final: bool = False) -> None:
        """Save a file without raising, so that one failure does not stop other saves.

        Permanently rejected changes go to a local copy if the file is closed or ``is_final`` is set, since no program
        can receive the error then. Other failures are retried later.
        """
        if node.is_new:  # ``Writeback`` saves new files
            return
        try:
            await self.save(node)
        except (RaftfsError, FuseError) as error:
            if not isinstance(error, TRANSIENT_ERRORS) and (is_final or not _is_open(node)):
                await self._discard_changes_to_local_copy(node, error)
            elif (content := self._contents.get(node)) is not None and content.logged_error != str(error):
                content.logged_error = str(error)
                log.warning("%s cannot be saved yet: %s", node.entry.path, error)

    async def save_all(self, *, is_final: bool = False) -> None:
        await asyncio.gather(*(self._try_to_save(node, is_final=is_final) for node in list(self._contents)))

    def has_saveable_changes(self) -> bool:
        """Return True if any file has unsaved data that can still be saved. New files are left to ``Writeback``."""
        return any(
            content.is_dirty and not node.is_new and self._tree.path(node) for node, content in self._contents.items()
        )

    async def write_local_copies(self, reason: str) -> list[Path | None]:
        """Write a local copy of each unsaved file that ``Writeback`` does not own; return the copies' directories."""
        changed = [
            (content, path)
            for node, content in self._contents.items()
            if not node.is_new and (path := self._tree.path(node))
        ]
        copies = []
        for content, path in changed:
            if content.is_dirty:
                copy = await content.to_local_copy()
                if self._is_written_under_lock(path):
                    copy = copy.with_obstacle(WRITTEN_UNDER_LOCK)
                copies.append(self._unsaved.write_copy(path, copy, reason, is_retried=True))
        return copies

    def may_have_old_mapped_pages(self) -> bool:
        """Return True if the kernel may be holding back changes that a program made through a mapping."""
        before_s = asyncio.get_running_loop().time() - _MAPPED_AGE_S_MIN
        return any(
            handle.opened_s < before_s and self._tree.path(handle.node) is not None
            for handle in self._mappable_handles.values()
        )

    def start_due_saves(self) -> None:
        """Start saving the open files that are due (``FileContent.should_save``), and retry failed saves of closed
        files. Each file has its own task, so that a slow save does not delay the others."""
        now_s = asyncio.get_running_loop().time()
        for node, content in list(self._contents.items()):
            self._drop_content_if_unused(node)
            has_bytes = node in self._contents and content.is_dirty
            if has_bytes and _is_open(node) and not content.should_save(now_s):
                continue
            if (has_bytes or node.pending_metadata) and node not in self._background_saves:
                self._background_saves[node] = asyncio.create_task(self._save_in_background(node), name="mount-save")

    async def _save_in_background(self, node: Inode) -> None:
        try:
            async with self._background_slots:
                await self._try_to_save(node)
        except Exception:
            log.exception("a background save of %s failed", node.entry.path)
        finally:
            del self._background_saves[node]

    async def cancel_background_saves(self) -> None:
        tasks = list(self._background_saves.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # Locks

    async def get_lock(self, request: FuseRequest) -> Reply:
        node = self._tree[request.node_id]
        await self._writeback.ensure_saved(node)
        return await self._send_lock_request_with_refresh(node, lambda: self._locks.getlk_reply(node, request))

    async def set_lock(self, request: FuseRequest) -> Reply:
        return await self._change_lock(request, wait=False)

    async def wait_for_lock(self, request: FuseRequest) -> Reply:
        return await self._change_lock(request, wait=True)

    async def _change_lock(self, request: FuseRequest, *, wait: bool) -> Reply:
        """Acquire or release a lock. Save the file first: the next holder must read what was written under the lock."""
        node = self._tree[request.node_id]
        # The save continues if the program is killed.
        await asyncio.shield(self._save_before_lock_change(node, is_unlock_request(request)))
        if grant := await self._send_lock_request_with_refresh(
            node, lambda: self._locks.set_lock(node, request, wait=wait)
        ):
            since_s = asyncio.get_running_loop().time()
            if grant.revision is not None:
                self._view.validator.note_store_revision(grant.revision, since_s := grant.requested_s)
            for each in (node, *sqlite_files.files_covered_by_lock_on(node)):
                if not each.is_new:
                    await self._view.revalidate(each, since_s)
        return b""

    async def _save_before_lock_change(self, node: Inode, unlocks: bool) -> None:
        """Save a file before its locks change. When unlocking SQLite's WAL index, defer any error to the next call:
        SQLite cannot handle a failure there, and no other machine gets that lock next."""
        for other in sqlite_files.files_covered_by_lock_on(node) if unlocks else ():
            await (self._try_to_save(other) if sqlite_files.is_wal_index(node) else self.save(other))
        await self.save(node)

    async def _send_lock_request_with_refresh[T](self, node: Inode, send: Callable[[], Awaitable[T]]) -> T:
        """Send a lock request, first fetching the file's inode number and current path if necessary."""
        if node.entry.inode is None:
            await self._view.refresh(node)
        for _ in range(_LOCK_ATTEMPTS_MAX):
            try:
                return await send()
            except NotFound:
                await self._view.refresh(node)
        raise FuseError(errno.ENOLCK)


def _is_open(node: Inode) -> bool:
    """Return True if the inode has a reference besides that of its ``content``."""
    return node.ref_count > 1


def _is_writable_open(flags: int) -> bool:
    return flags & os.O_ACCMODE != os.O_RDONLY
