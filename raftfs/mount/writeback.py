"""``-o writeback``: acknowledges new files and directories immediately, and saves them in batches a moment later.

This applies only in directories that this mount created, where it knows all names. Elsewhere another machine may want
the same name, so each new file is a separate write. Requests that need a new file in the store wait until it is saved
(``ensure_saved``, ``save_subtree``).

If the store rejects a file, the others are still saved. The rejected file is retried, and has a local copy until then.

Without the option, only SQLite journals are deferred, until they are synced or closed. A journal is saved under the
lease of its database's locks (``LockManager.lease_for_journal``) or not at all, and never replaces a file.

Until a file is saved, it has an inode number chosen by the mount, which it keeps until the kernel forgets the file.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from raftfs import limits, paths
from raftfs.client import Transaction
from raftfs.client.api.leases import HeldLease
from raftfs.disk.file_attributes import CTIME, MTIME, time_text
from raftfs.errors import (
    AlreadyExists,
    LeaseLost,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    RaftfsError,
)
from raftfs.models import Entry, EntryType
from raftfs.mount.cache.inodes import IDENTITY, Node
from raftfs.mount.cache.view import View
from raftfs.mount.content.unsaved_files import Copy, UnsavedFiles
from raftfs.mount.kernel import errnos
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.store_client import LATER, Changes, Seen, with_changes

log = logging.getLogger(__name__)

FILE_BYTES_MAX: Final = 1024 * 1024

_GATHER_S: Final = 0.05  # files created within this time are saved together
_TOGETHER_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 2  # a directory takes two operations
_TOGETHER_BYTES_MAX: Final = 16 * FILE_BYTES_MAX
_WAITING_MAX: Final = 4 * _TOGETHER_MAX  # beyond this, creating a file blocks until the queue is saved
_REFUSED_BYTES_MAX: Final = 64 * FILE_BYTES_MAX  # beyond this, new files are saved one by one
_RETRY_S: Final = 10.0  # before a rejected file is retried; doubles each time
_RETRY_S_MAX: Final = 600.0
_REMOVED: Final = "another client deleted its directory"
_IS_THERE: Final = (AlreadyExists, PreconditionFailed)


class _Saving(NamedTuple):
    """A new file or directory as it is sent to the store. ``changes``: to its metadata since it was created."""

    node: Node
    path: str
    changes: Changes
    data: bytes


class _Refused(NamedTuple):
    """The store's rejection of a new file or directory, with its retry time (event loop time) and current backoff.
    ``content_hash`` covers the local copy in ``folder`` and its reason, and shows whether the copy is up to date."""

    error: RaftfsError
    again_s: float
    pause_s: float
    content_hash: int
    folder: Path | None


class Writeback:
    """Queues new files and directories, and saves them to the store in batches."""

    def __init__(self, view: View, unsaved: UnsavedFiles) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        # All inodes with ``is_new``, in creation order. Each counts in ``Inode.ref_count``.
        self._new: dict[Node, None] = {}
        # The SQLite journals among them, each with its lease.
        self._journals: dict[Node, HeldLease] = {}
        # The inodes that are being sent, and must not change.
        self._underway: set[Node] = set()
        self._saving = asyncio.Lock()
        # None if there are no new files, or all are backing off after a rejection.
        self._saving_soon: asyncio.Task[None] | None = None
        self._logged_error = ""
        self._unsaved = unsaved
        self._refused: dict[Node, _Refused] = {}
        # Directories in which the store rejected something, and when (event loop time).
        self._refused_in: dict[Node, float] = {}
        # Directories in which a new file was discarded, with the errno, until ``save_subtree`` reports it.
        self._dropped_in: dict[str, int] = {}
        # Inodes that were rejected during the current ``_save_inodes`` call, which does not retry them.
        self._tried: set[Node] = set()

    def __repr__(self) -> str:
        return f"<Writeback, {len(self._new)} new files and directories, {len(self._refused)} refused>"

    # Creating

    async def note_new_directory(self, directory: Node, revision: int) -> None:
        """Record that a local program created this directory at ``revision``. If it is still empty in the store, the
        mount knows all its names from now on."""
        if not self._view.writes_back:
            return
        if not self._tree.known <= revision == directory.seen.revision:  # other clients may have written there since
            try:
                page = await self._store.list_page(self._view.path(directory), limit=1)
            except (NotFound, NotADirectory, Refusal):  # it was renamed or deleted meanwhile
                return
            if page.entries or self._tree.known > page.revision:
                return
        directory.possible_names = set()

    def can_make(self, parent: Node, name: str) -> bool:
        """Return True if this name can be created without a request to the store. That is not allowed for 10 seconds
        after a rejection in the directory, so that programs receive the store's errors."""
        if len(self._refused) > _WAITING_MAX or sum(node.size for node in self._refused) > _REFUSED_BYTES_MAX:
            return False
        refused_s = self._refused_in.get(parent, float("-inf"))
        return not parent.may_have(name) and asyncio.get_running_loop().time() > refused_s + _RETRY_S

    async def make(
        self, parent: Node, name: str, kind: EntryType, metadata: dict[str, str], content_type: str | None = None,
        lease: HeldLease | None = None,
    ) -> Node:  # fmt: skip
        """Queue a new file or directory, first saving the queue if it is full. ``lease``: for an SQLite journal."""
        if len(self._new) - len(self._refused) > _WAITING_MAX:
            await self._save([node for node in self._new if self._is_due(node)])
        now_ms = time.time_ns() // 10**6
        entry = Entry(
            path=paths.normalize(self._view.path_in(parent, name)), name=name, type=kind, size=0, revision=0,
            created_ms=now_ms, modified_ms=now_ms, metadata=metadata, content_type=content_type,
        )  # fmt: skip
        node = self._tree.make(parent, name, Seen(entry, 0))
        self._view.note_change(parent)
        self._new[node] = None
        if lease is not None:
            self._journals[node] = lease
        self.save_soon()
        return node

    def save_soon(self) -> None:
        """Start saving new, closed files in the background. Rejected files are retried after their backoff."""
        if self._new and self._saving_soon is None:
            self._saving_soon = asyncio.create_task(self._save_soon(), name="mount-writeback")

    async def _save_soon(self) -> None:
        try:
            while any(map(self._is_due, self._new)):
                await asyncio.sleep(_GATHER_S)
                await self._save([node for node in self._new if self._is_due(node) and not node.writers])
        except RaftfsError as error:
            self._log_once(error)
        finally:
            self._saving_soon = None

    def _is_due(self, node: Node) -> bool:
        """Return False while a rejected file is backing off."""
        refused = self._refused.get(node)
        return refused is None or asyncio.get_running_loop().time() > refused.again_s

    # Deleting and renaming

    def _is_unsent(self, node: Node) -> bool:
        """Return True for a new file that is neither in the store nor being sent."""
        return node.is_new and not node.is_directory and node not in self._underway

    def remove(self, node: Node) -> bool:
        """Delete a file that was never sent. Return False, and do nothing, if the store may have it."""
        if not self._is_unsent(node):
            return False
        self._free_name(node)
        self._tree.detach(node)
        self._finish(node)
        return True

    def rename(self, node: Node, parent: Node, name: str) -> bool:
        """Rename a file that was never sent. Return False, and do nothing, if the store may have it or the new name."""
        if not self._is_unsent(node) or not self.can_make(parent, name):
            return False
        self._free_name(node)
        self._view.note_change(parent)
        self._tree.put(node, parent, name, 0)
        return True

    def _free_name(self, node: Node) -> None:
        assert node.parent is not None, "a program has just named it"
        self._view.note_change(node.parent)
        node.parent.lose_name(node.name)

    # Saving

    async def wait_for_save(self, node: Node) -> None:
        """Wait until a file that is about to change is no longer being sent."""
        if node in self._underway:
            await self._save([node])

    def is_refused(self, node: Node) -> bool:
        return node in self._refused

    def is_journal(self, node: Node) -> bool:
        return node in self._journals

    async def save_journals(self) -> None:
        """Save the journals of long transactions, so that other machines see their names."""
        if self._journals:
            await self._save(list(self._journals))

    async def bring(self, node: Node) -> None:
        """Save a file or directory if it is new, ahead of a request that needs it in the store. If the store rejects
        it, raise that error; the file is retried later."""
        if node.is_new:
            await self._save([one for one in self._new if one is node or self._is_due(one)])
            if (refused := self._refused.get(node)) is not None:
                raise refused.error

    async def save(self, directory: Node) -> None:
        """Make everything that was created below a directory durable and visible to all machines. Raise the first
        rejection there, or FuseError, once, if a file there was discarded."""
        await self._save([node for node in self._new if directory in _directories_above(node) or self._is_due(node)])
        for node, refused in self._refused.items():
            if directory in _directories_above(node):
                raise refused.error
        top = self._tree.path(directory) or directory.entry.path
        if numbers := [self._dropped_in.pop(path) for path in list(self._dropped_in) if paths.is_inside(path, top)]:
            raise Refusal(numbers[0])

    async def try_to_save(self, *, is_last: bool = False) -> None:
        """Save everything that is due, and log errors instead of raising them. ``is_final``: ignore the backoff."""
        try:
            await self._save([node for node in self._new if is_last or self._is_due(node)])
        except RaftfsError as error:
            self._log_once(error)

    def _log_once(self, error: RaftfsError) -> None:
        """Log an error unless it repeats the previous one."""
        if str(error) != self._logged_error:
            log.warning("new files and directories cannot be saved yet: %s", error)
        self._logged_error = str(error)

    async def _save(self, wanted: list[Node]) -> None:
        """Return when each inode is saved or rejected. Raise the store's error if the store is unavailable."""
        async with self._saving:
            self._tried.clear()
            while wanted := [node for node in wanted if node.is_new and node not in self._tried]:
                await self._save_some(wanted)

    async def _save_some(self, wanted: list[Node]) -> None:
        """Save as many inodes as fit into one transaction: new directories first, as files may have moved into them."""
        chosen: list[_Saving] = []
        room = _TOGETHER_BYTES_MAX
        directories = [node for node in self._new if node.is_directory and node not in self._tried]
        for node in [*directories, *(node for node in wanted if not node.is_directory)][:_TOGETHER_MAX]:
            data = b"" if node.content is None else node.content.whole()
            if (path := self._tree.path(node)) is None:
                saving = _Saving(node, node.entry.path, {}, data)
                if (refused := self._refused.get(node)) is None:
                    self._keep(saving, _REMOVED)
                else:
                    self._keep_refused(saving, refused.error)
                    del self._refused[node]  # so that ``_dequeue`` does not delete the copy
                node.lost_errno = errno.ENOENT
                self._finish(node)
                continue
            room -= len(data)
            if room < 0 and chosen:
                break
            changes = dict(node.pending)
            if node.changed_ns:
                changes[MTIME] = changes[CTIME] = time_text(node.changed_ns)
            chosen.append(_Saving(node, path, changes, data))
        self._underway = {saving.node for saving in chosen}
        try:
            await self._send(chosen)
        finally:
            self._underway = set()

    async def _send(self, chosen: list[_Saving]) -> None:
        """Save a batch in one transaction. If the store rejects it, bisect it to find the offending file."""
        if not chosen:
            return
        asked, leases = Transaction(), [self._journals[one.node] for one in chosen if one.node in self._journals]
        try:
            for saving in chosen:
                _add_operations(asked, saving)
            done = await self._store.commit(asked, lease=min(leases, key=lambda lease: lease.token, default=None))
        except LATER:
            raise
        except RaftfsError as error:
            if len(chosen) == 1:
                try:
                    await self._send_refused(chosen[0], error)
                except LATER:
                    raise
                except RaftfsError as refusal:
                    self._refuse(chosen[0], refusal)
            else:  # most of them can be saved
                half = len(chosen) // 2
                await self._send(chosen[:half])
                await self._send(chosen[half:])
            return
        self._view.freshness.note_own_change(done.results[0].revision, done.revision)
        results = iter(done.results)
        for saving in chosen:
            result = next(results)
            if saving.node.is_directory:
                result = next(results)
            entry = saving.node.entry.model_copy(update={
                "path": saving.path, "size": result.size, "revision": result.revision,
                "contents_revision": result.revision,
                "metadata": with_changes(saving.node.entry.metadata, saving.changes),
            })  # fmt: skip
            self._saved(saving, Seen(entry, done.revision))

    async def _send_refused(self, saving: _Saving, error: RaftfsError) -> None:
        """Handle the rejection of a single file or directory.

        If its directory has moved, the caller retries at the new path. If the directory was deleted, the file is
        discarded. If another machine created a file of this name, this one becomes its next version. Raise all other
        errors, such as QuotaExceeded.
        """
        node = saving.node
        if (above := next((one for one in _directories_above(node) if one in self._refused), None)) is not None:
            raise self._refused[above].error
        if isinstance(error, (NotFound, NotADirectory)):
            if not await self._view.has_moved(node, saving.path):
                self._give_up(saving, error, _REMOVED)
            return
        if isinstance(error, LeaseLost) or not isinstance(error, _IS_THERE):
            raise error
        seen = await self._store.read_entry(saving.path)
        if node.is_directory and seen.entry.type == "directory":
            node.possible_names = None
            self._saved(saving, seen)
        elif not node.is_directory and seen.entry.metadata.get(IDENTITY) == node.entry.metadata[IDENTITY]:
            self._saved(saving, seen)  # an earlier transaction whose response was lost saved it
        elif node.is_directory or seen.entry.type == "directory" or node in self._journals:
            self._give_up(saving, error, f"another client created a {seen.entry.type} with the same name")
        else:  # the other machine's file stays in the history
            metadata = with_changes(node.entry.metadata, saving.changes)
            entry = await self._store.write(
                saving.path, saving.data, content_type=node.entry.content_type, metadata=metadata
            )
            self._view.freshness.note_own_change(entry.revision, entry.revision)
            self._saved(saving, Seen(entry, entry.revision))

    def _saved(self, saving: _Saving, seen: Seen) -> None:
        node = saving.node
        if node.parent is not None:
            node.parent.names_revision = max(node.parent.names_revision, seen.revision)
        if node.content is None:
            node.saved(seen, saving.changes, self._tree.known)
        else:
            node.content.saved(seen, saving.changes)
        self._finish(node)

    def has_unsaved(self) -> bool:
        """Return True if any new file or directory is neither saved nor rejected."""
        return len(self._new) > len(self._refused)

    def keep_copies(self, why: str) -> list[Path | None]:
        """Write a local copy of each new file, except rejected ones, which have one. Return the copies' directories."""
        saved = ((node, self._tree.path(node)) for node in self._new if node.content and node not in self._refused)
        return [
            self._unsaved.keep(path, Copy(node.size, [(0, node.content.whole())]), why)
            for node, path in saved if path is not None and node.content is not None
        ]  # fmt: skip

    def renew_copies(self) -> None:
        """Replace the local copies of rejected files that have changed since their rejection."""
        for node, refused in self._refused.items():
            path = self._tree.path(node)
            if node.content is not None and path is not None:
                saving = _Saving(node, path, {}, node.content.whole())
                content_hash, folder = self._keep_refused(saving, refused.error)
                self._refused[node] = refused._replace(content_hash=content_hash, folder=folder)

    def _keep_refused(self, saving: _Saving, error: RaftfsError) -> tuple[int, Path | None]:
        """Write a local copy of a rejected file, unless the existing copy has the same data and reason. Return the
        ``content_hash`` and ``folder`` for ``_Rejection``."""
        before = self._refused.get(saving.node)
        content_hash = hash((saving.path, saving.data, str(error)))
        if before is not None and before.content_hash == content_hash:
            return content_hash, before.folder
        folder = self._keep(saving, str(error).removeprefix("do[0]: "))  # the transaction had no other file
        if before is not None:
            self._unsaved.forget(before.folder)
        return content_hash, folder

    def _refuse(self, saving: _Saving, error: RaftfsError) -> None:
        """Schedule a retry of a rejected file, and write a local copy in case the mount exits before then."""
        if saving.node in self._journals:
            self._give_up(saving, error, str(error))
            return
        node, now_s = saving.node, asyncio.get_running_loop().time()
        self._tried.add(node)
        before = self._refused.get(node)
        pause_s = _RETRY_S if before is None else min(2 * before.pause_s, _RETRY_S_MAX)
        content_hash, folder = self._keep_refused(saving, error)
        self._refused[node] = _Refused(error, now_s + pause_s, pause_s, content_hash, folder)
        self._refused_in = {one: at_s for one, at_s in self._refused_in.items() if at_s > now_s - _RETRY_S}
        if node.parent is not None:
            self._refused_in[node.parent] = now_s

    def _keep(self, saving: _Saving, why: str) -> Path | None:
        """Write a local copy of a file, and return the copy's directory. Directories are not copied."""
        if saving.node.is_directory:
            return None
        return self._unsaved.keep(saving.path, Copy(len(saving.data), [(0, saving.data)]), why)

    def _give_up(self, saving: _Saving, error: RaftfsError, why: str) -> None:
        """Drop an inode that can never be saved: write a local copy, detach it, and fail its open descriptors."""
        self._keep(saving, why)
        saving.node.lost_errno = errnos.number_of(error)
        if why != _REMOVED and saving.node not in self._journals:  # otherwise it would have been deleted by now anyway
            self._dropped_in[paths.split(saving.path)[0]] = saving.node.lost_errno
        self._tree.detach(saving.node)
        self._finish(saving.node)

    def _finish(self, node: Node) -> None:
        """Remove an inode from the queue, after it was saved, deleted or discarded."""
        if (refused := self._refused.pop(node, None)) is not None:
            self._unsaved.forget(refused.folder)
        del self._new[node]
        self._journals.pop(node, None)
        node.is_new = False
        self._tree.close(node)


def _directories_above(node: Node) -> Iterator[Node]:
    while node.parent is not None:
        node = node.parent
        yield node


def _add_operations(asked: Transaction, saving: _Saving) -> None:
    entry = saving.node.entry
    metadata = with_changes(entry.metadata, saving.changes)
    if saving.node.is_directory:
        asked.mkdir(saving.path)
        asked.set_metadata(saving.path, metadata)
    else:
        asked.write(saving.path, saving.data, if_absent=True, content_type=entry.content_type, metadata=metadata)
