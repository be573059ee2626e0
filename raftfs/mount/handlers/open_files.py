"""Open files: reading, writing, saving and locking them."""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import stat
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path
from typing import Final, TypeVar

from raftfs import limits
from raftfs.client import Slice
from raftfs.disk.file_attributes import MODE, mode_text
from raftfs.errors import LeaseLost, NotFound, PreconditionFailed, RaftfsError, UploadNotFound
from raftfs.mount.cache import replies
from raftfs.mount.cache.inodes import Node
from raftfs.mount.cache.view import View
from raftfs.mount.content.file_content import Content
from raftfs.mount.content.unsaved_files import UnsavedFiles
from raftfs.mount.content.write_errors import WriteErrors
from raftfs.mount.handlers.metadata import Metadata
from raftfs.mount.kernel import abi, errnos
from raftfs.mount.kernel.abi import Question, SetFlag
from raftfs.mount.kernel.channel import Answer, Refusal
from raftfs.mount.locking import sqlite_files
from raftfs.mount.locking.file_locks import Locks, is_unlock
from raftfs.mount.store_client import LATER, Changes
from raftfs.mount.writeback import FILE_BYTES_MAX, Writeback

log = logging.getLogger(__name__)

T = TypeVar("T")

_NEW_BYTES_MAX: Final = 256 * 1024 * 1024
"""The limit on unsaved data in memory, for all files together. Further writes wait until some is saved."""
_SET_ID: Final = stat.S_ISUID | stat.S_ISGID
_KEEP_SIZE, _PUNCH_HOLE = 1, 2  # flags of fallocate
_LOOKUPS_MAX: Final = 5  # for a file that other clients keep renaming while a program locks it
_LOCK_LOST: Final = "the lock that protected the write was lost"


class OpenFiles:
    """Handles the requests on open files, and saves their changes."""

    def __init__(
        self, view: View, locks: Locks, metadata: Metadata, writeback: Writeback, unsaved: UnsavedFiles
    ) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        self._locks, self._metadata, self._writeback = locks, metadata, writeback
        self._unsaved = unsaved
        # All inodes that have a ``content``, which counts as one reference in ``Inode.ref_count``.
        self._nodes: set[Node] = set()
        # An upper bound on the unsaved bytes in memory: the last count, plus everything written since.
        self._new_bytes = 0
        self._handles = count(1)
        self._errors = WriteErrors()
        # Open files that are known to have been deleted while their locks, if any, were still held.
        self._deleted: set[Node] = set()
        self._wal_commits: dict[Node, sqlite_files.WalCommits] = {}

    def __repr__(self) -> str:
        return f"<OpenFiles, {len(self._nodes)} with content, at most {self._new_bytes} unsaved bytes>"

    # Opening and closing

    async def open(self, question: Question) -> Answer:
        node, flags = self._tree[question.node], abi.OPEN.unpack_from(question.body)[0]
        opening, fetched = self._view.kept_names.opening(node, question.pid), None
        if not node.is_changed:
            is_wanted = not (_is_writer(flags) or node.opened or node.cached_revision == node.entry.contents_revision)
            if is_wanted and 0 < node.size <= limits.INLINE_BYTES_MAX:
                data = await self._view.fetch_small(node)
                fetched = None if data is None else (node.entry.contents_revision, data)
            has_name = await self._view.confirm(node, opening.began_s)
            self._view.kept_names.check_open(node, opening, has_name=has_name)
        if fetched is not None:
            self._content(node).hold(*fetched)
        return self.open_node(node, flags)

    def open_node(self, node: Node, flags: int) -> bytes:
        """Open a file, and return the OPEN reply with its new handle."""
        content = self._content(node)
        self._view.drop_kept_attributes(node)
        node.opened += 1
        node.writers += _is_writer(flags)
        is_known = node.cached_revision == node.entry.contents_revision and not node.other_numbers
        node.cached_revision = node.entry.contents_revision
        if not is_known and not _is_writer(flags):
            content.prefetch()
        handle = next(self._handles)
        if _is_writer(flags):
            self._errors.opened_for_writing(node, handle)
        return abi.OPEN_OUT.pack(handle, abi.KEEP_CACHE if is_known else 0, 0)

    def _content(self, node: Node) -> Content:
        if node.content is None:
            node.content = Content(self._store, self._tree, self._view.freshness, self._locks, node)
            node.opened += 1
            self._nodes.add(node)
        return node.content

    def _close_unused(self, node: Node) -> None:
        """Drop the ``content`` of a closed file, unless it has changes that can still be saved."""
        if node.content is not None and not _is_open(node) and not (node.is_changed and self._tree.path(node)):
            node.content.close()
            node.content = None
            self._nodes.discard(node)
            self._wal_commits.pop(node, None)
            self._deleted.discard(node)
            self._tree.close(node)

    async def release(self, question: Question) -> Answer:
        """Handle RELEASE, which is sent when the last descriptor of a handle is closed."""
        handle, flags, _, _ = abi.RELEASE.unpack_from(question.body)
        node = self._tree[question.node]
        try:
            if self._locks.handle_holds(node, handle):
                await self._save_or_drop(node)
            elif node.writers and not node.is_new:
                await self._try_to_save(node)  # pages of a mapped file may have been written after the last FLUSH
            await self._locks.closed(node, handle)
        finally:
            self._errors.closed(node, handle)
            node.writers -= _is_writer(flags)
            self._tree.close(node)
            self._close_unused(node)
        return b""

    # Reading and writing

    async def read(self, question: Question) -> Answer:
        _, start, size, *_ = abi.READ.unpack_from(question.body)
        return await self._content(self._tree[question.node]).read(start, size)

    async def write(self, question: Question) -> Answer:
        handle, start, size, how, _, flags, _ = abi.WRITE.unpack_from(question.body)
        node = self._tree[question.node]
        data = memoryview(question.body)[abi.WRITE.size : abi.WRITE.size + size]
        append = bool(flags & os.O_APPEND) and not how & abi.WRITE_OF_PAGES
        await self._make_room(node, size)
        try:
            await self._prepare_change(node, max(start, node.size) + size)
        except Refusal as refusal:
            node.cached_revision = 0  # the page cache has the rejected data
            if how & abi.WRITE_OF_PAGES:  # the kernel may name any handle through which the file is mapped
                self._errors.fail_file(node, refusal.number)
            self._errors.fail_handle(handle, refusal.number)
            raise
        if not how & abi.WRITE_OF_PAGES:
            self._errors.check(handle)
        await self._content(node).write(start, data, append=append, thread=question.pid)
        if how & abi.WRITE_KILLS_PRIVILEGES:
            node.pending |= self.without_privileges(node)
        if not (append or how & abi.WRITE_OF_PAGES) and await self._commits_wal(node, start + size):
            await self._save_changes(node)
        return abi.WRITE_OUT.pack(size, 0)

    async def _commits_wal(self, node: Node, stop: int) -> bool:
        """Return True if a write up to this offset has committed a transaction of a locked SQLite database."""
        if not (sqlite_files.is_wal(node) and self._locks.is_protected(node)):
            return False
        commits = self._wal_commits.setdefault(node, sqlite_files.WalCommits())
        return await commits.ends_at(stop, self._content(node).read)

    async def _make_room(self, node: Node, size: int) -> None:
        """Wait for write buffer space, which throttles a program that writes faster than the store. Raise FuseError
        (ENOSPC) if neither the store nor the local disk accepts any data."""
        self._new_bytes += size
        if self._new_bytes <= _NEW_BYTES_MAX or self._count_new_bytes() + size <= _NEW_BYTES_MAX:
            return
        await self._writeback.try_to_save()
        await self.save_all()
        await self._evict_unsaveable()
        if self._count_new_bytes() + size > _NEW_BYTES_MAX:
            raise Refusal(errno.ENOSPC)

    async def _evict_unsaveable(self) -> None:
        """Free half of the write buffer from files that cannot be saved, largest first, so that they do not block other
        writers. Deleted files spill to disk; rejected changes are discarded and reported."""
        excess = self._count_new_bytes() - _NEW_BYTES_MAX // 2
        held = [
            (node.content.new_bytes, node, node.content) for node in self._nodes if node.content and not node.is_new
        ]
        for size, node, content in sorted(held, key=lambda one: one[0], reverse=True):
            if excess <= 0:
                return
            await content.spill()
            await self._try_to_save(node, is_last=True)
            excess -= size - content.new_bytes

    async def _prepare_change(self, node: Node, size: int) -> None:
        """Prepare to change a file that will have ``size`` bytes: wait until ``Writeback`` is not sending it, and save
        a new file first if it gets too long for a batch. Raise FuseError (EIO) if the file is fenced."""
        if size > FILE_BYTES_MAX:
            await self._writeback.bring(node)
        await self._writeback.wait_for_save(node)
        if self._locks.is_fenced(node):
            raise Refusal(errno.EIO)

    def _count_new_bytes(self) -> int:
        self._new_bytes = sum(
            node.content.new_bytes for node in self._nodes if node.content and not self._writeback.is_refused(node)
        )
        return self._new_bytes

    def without_privileges(self, node: Node) -> Changes:
        """Return the mode change that clears the set-user-ID and set-group-ID bits: a program that another user has
        modified must not run with its owner's privileges."""
        mode = replies.mode(node, self._view.owner)
        return {} if node.is_directory or not mode & _SET_ID else {MODE: mode_text(mode & ~_SET_ID)}

    async def resize(self, node: Node, size: int, valid: int) -> None:
        """Set a file's length. Through a descriptor, the change is saved on ``close`` or ``fsync``; by path, it is
        saved now. ``valid``: the flags of SETATTR."""
        if node.is_directory:
            raise Refusal(errno.EISDIR)
        node.opened += 1
        try:
            await self._prepare_change(node, size)
            await self._content(node).resize(size)
            if valid & SetFlag.KILL_PRIVILEGES:
                node.pending |= self.without_privileges(node)
            if not valid & SetFlag.HANDLE and not node.is_new:
                await self.save(node)
        finally:
            self._tree.close(node)
            self._close_unused(node)

    async def fill(self, node: Node, data: bytes) -> None:
        await self._content(node).write(0, data, append=False)

    async def read_all(self, node: Node) -> bytes:
        try:
            return await self._content(node).read(0, node.size)
        finally:
            self._close_unused(node)

    async def allocate(self, question: Question) -> Answer:
        _, start, length, how, _ = abi.ALLOCATE.unpack_from(question.body)
        node = self._tree[question.node]
        await self._prepare_change(node, start + length)
        content = self._content(node)
        if how == _PUNCH_HOLE | _KEEP_SIZE:
            await content.clear(start, start + length)
        elif how == 0:
            await content.resize(start + length, only_grow=True)
        elif how != _KEEP_SIZE:
            raise Refusal(errno.EOPNOTSUPP)
        return b""

    async def copy(self, question: Question) -> Answer:
        """Handle COPY_FILE_RANGE, which `cp` uses, with a server-side copy. Raise FuseError (EOPNOTSUPP) for less than
        a chunk; the kernel then copies the data itself."""
        _, start, target, _, place, length, _ = abi.COPY.unpack_from(question.body)
        source, node = self._tree[question.node], self._tree[target]
        await self.save(source)
        is_there = length >= limits.CHUNK_BYTES and source is not node and await self._view.refresh(source)
        length = min(length, source.size - start, abi.COPIED_BYTES_MAX)
        if not is_there or source.is_changed or length < limits.CHUNK_BYTES:
            raise Refusal(errno.EOPNOTSUPP)
        await self._prepare_change(node, place + length)
        (entry, revision, _) = source.seen
        await self._content(node).place(place, length, Slice(entry.path, start, length, revision))
        return abi.WRITE_OUT.pack(length, 0)

    # Saving

    async def flush(self, question: Question) -> Answer:
        """Handle FLUSH, which is sent whenever a program closes a descriptor."""
        handle, _, _, owner = abi.FLUSH.unpack_from(question.body)
        node = self._tree[question.node]
        if node.content is not None:
            node.content.end_append(question.pid)
        try:
            if self._locks.process_holds(node, owner):
                await self._save_or_drop(node)
            elif not node.is_new or self._writeback.is_journal(node):
                await self.save(node)
        finally:
            await self._locks.flushed(node, owner)
        self._errors.check(handle)
        return b""

    async def sync(self, question: Question) -> Answer:
        node = self._tree[question.node]
        if node.content is not None:
            node.content.end_append()  # the kernel blocks all writes to the file during this request
        handle = int.from_bytes(question.body[:8], "little")
        try:
            await self.save(node)
        finally:
            self._errors.check_sync(node, handle)
        return b""

    async def save(self, node: Node) -> None:
        """Make all local changes to a file durable and visible to all machines."""
        await self._writeback.bring(node)
        if node.lost_errno:
            raise Refusal(node.lost_errno)
        if node.content is not None and node.content.is_changed:
            try:
                await self._save_changes(node)
            finally:
                await self._view.drop_old_bytes(node)
        await self._metadata.save(node)

    async def _save_changes(self, node: Node) -> None:
        """Save a file's data, or discard it and raise FuseError (EIO) if it can never be saved. This does not touch the
        page cache, so it can be called during a write, which holds a page lock."""
        try:
            if self._locks.is_fenced(node):
                raise LeaseLost(_LOCK_LOST, outcome="not_applied")
            await self._content(node).save()
            if self._tree.path(node) is None and node.is_moved_out and node.is_changed:
                await self._give_up(node, PreconditionFailed("another client moved it out of the mounted directory"))
                raise Refusal(errno.ESTALE)
            if self._tree.path(node) is None and node not in self._deleted:
                await self._locks.verify(node)  # the lock's next holder may have deleted or replaced the file
                self._deleted.add(node)
        except (LeaseLost, UploadNotFound) as error:
            if isinstance(error, LeaseLost):
                self._locks.note_lost(node)
            await self._give_up(node, error)
            raise Refusal(errno.EIO) from None

    async def _save_or_drop(self, node: Node) -> None:
        """Save the files that a lock on this file covers, before closing releases the lock. Changes that cannot be
        saved now are discarded, because a later save could overwrite the changes of the next lock holder."""
        for each in (*sqlite_files.protected_by(node), node):
            try:
                await self.save(each)
            except (RaftfsError, Refusal) as error:
                await self._give_up(each, error)
                await self._view.drop_old_bytes(each)

    async def _give_up(self, node: Node, error: Exception) -> None:
        """Discard a file's rejected changes, write a local copy, and make its writable handles report an error."""
        if node.content is not None and node.is_changed:
            self._errors.fail_file(node, error.number if isinstance(error, Refusal) else errnos.number_of(error))
            path = self._tree.path(node) or node.entry.path
            has_bytes, copy = node.content.is_changed, await node.content.give_up()
            if has_bytes and not node.lost_errno:  # otherwise ``Writeback`` has written a copy
                self._unsaved.keep(path, copy, str(error))

    async def _try_to_save(self, node: Node, *, is_last: bool = False) -> None:
        """Save a file without raising, so that one failure does not stop other saves.

        Permanently rejected changes go to a local copy if the file is closed or ``is_final`` is set, since no program
        can receive the error then. Other failures are retried later.
        """
        if node.is_new:  # ``Writeback`` saves new files
            return
        try:
            await self.save(node)
        except (RaftfsError, Refusal) as error:
            if not isinstance(error, LATER) and (is_last or not _is_open(node)):
                await self._give_up(node, error)
            elif node.content is not None and node.content.logged_error != str(error):
                node.content.logged_error = str(error)
                log.warning("%s cannot be saved yet: %s", node.entry.path, error)

    async def save_all(self, *, is_last: bool = False) -> None:
        """Try to save all open files. ``is_final``: as in ``_try_to_save``."""
        await asyncio.gather(*(self._try_to_save(node, is_last=is_last) for node in list(self._nodes)))

    def has_unsaved(self) -> bool:
        """Return True if any file has unsaved data that can still be saved. New files are left to ``Writeback``."""
        return any(
            node.content is not None and node.content.is_changed and not node.is_new and self._tree.path(node)
            for node in self._nodes
        )

    async def keep_copies(self, why: str) -> list[Path | None]:
        """Write a local copy of each unsaved file that ``Writeback`` does not own; return the copies' directories."""
        changed = [
            (node.content, path) for node in self._nodes
            if node.content and not node.is_new and (path := self._tree.path(node))
        ]  # fmt: skip
        return [
            self._unsaved.keep(path, await content.copy(may_ask=False), why)
            for content, path in changed if content.is_changed
        ]  # fmt: skip

    async def save_unsynced(self) -> None:
        """Save the open files that are due (``FileContent.should_save``), and retry failed saves of closed files."""
        now_s = asyncio.get_running_loop().time()
        for node in list(self._nodes):
            self._close_unused(node)
            has_bytes = node.content is not None and node.content.is_changed
            if has_bytes and node.content is not None and _is_open(node) and not node.content.should_save(now_s):
                continue
            if has_bytes or node.pending:
                await self._try_to_save(node)

    # Locks

    async def get_lock(self, question: Question) -> Answer:
        node = self._tree[question.node]
        await self._writeback.bring(node)
        return await self._identified(node, lambda: self._locks.get(node, question))

    async def set_lock(self, question: Question) -> Answer:
        return await self._lock(question, wait=False)

    async def wait_for_lock(self, question: Question) -> Answer:
        return await self._lock(question, wait=True)

    async def _lock(self, question: Question, *, wait: bool) -> Answer:
        """Acquire or release a lock. Save the file first: the next holder must read what was written under the lock."""
        node = self._tree[question.node]
        await asyncio.shield(self._save_locked(node, is_unlock(question)))  # continues if the program is killed
        if locked := await self._identified(node, lambda: self._locks.set(node, question, wait=wait)):
            since_s = asyncio.get_running_loop().time()
            if locked.revision is not None:
                self._view.freshness.note_answer(locked.revision, since_s := locked.asked_s)
            for each in (node, *sqlite_files.protected_by(node)):
                if not each.is_new:
                    await self._view.confirm(each, since_s)
        return b""

    async def _save_locked(self, node: Node, unlocks: bool) -> None:
        """Save a file before its locks change. Errors are deferred to the next call when the WAL index is unlocked:
        SQLite cannot handle a failure there, and no other machine gets that lock next."""
        for other in sqlite_files.protected_by(node) if unlocks else ():
            await (self._try_to_save(other) if sqlite_files.is_wal_index(node) else self.save(other))
        await self.save(node)

    async def _identified(self, node: Node, request: Callable[[], Awaitable[T]]) -> T:
        """Send a lock request, first fetching the file's inode number and current path if necessary."""
        if node.entry.inode is None:
            await self._view.refresh(node)
        for _ in range(_LOOKUPS_MAX):
            try:
                return await request()
            except NotFound:
                await self._view.refresh(node)
        raise Refusal(errno.ENOLCK)


def _is_open(node: Node) -> bool:
    """Return True if the inode has a reference besides that of its ``content``."""
    return node.opened > 1


def _is_writer(flags: int) -> bool:
    return flags & os.O_ACCMODE != os.O_RDONLY
