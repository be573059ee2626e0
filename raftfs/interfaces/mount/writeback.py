"""``-o writeback``: acknowledges new files and directories immediately, and saves them in batches a moment later.

This applies only in directories that this mount created, where it knows all names. Elsewhere another machine may want
the same name, so each new file is a separate write. Requests that need a new file in the store wait until it is saved
(``ensure_saved``, ``save_subtree``).

If the store rejects a file, the others are still saved. The rejected file is retried, and has a local copy until then.

Without the option, only SQLite journals are deferred, until they are synced or closed. A journal is saved under the
lease of its database's locks (``FileLockManager.lease_for_deferred_journal``) or not at all, and never replaces a file.

Until a file is saved, it has an inode number chosen by the mount, which it keeps until the kernel forgets the file.
"""

import asyncio
import errno
import logging
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.client import Transaction
from raftfs.client.api.leases import HeldLease
from raftfs.common import paths
from raftfs.common.backoff import Backoff
from raftfs.common.disk.file_attributes import CTIME, MOUNT_MARK, MTIME, time_text
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    AlreadyExists,
    LeaseLost,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    RaftfsError,
    without_operation_index,
)
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.content.budget import Budget
from raftfs.interfaces.mount.content.file_content import UNSAVED_AGE_S_MAX
from raftfs.interfaces.mount.content.unsaved_changes import WRITTEN_UNDER_LOCK, Changes
from raftfs.interfaces.mount.content.unsaved_writer import LocalCopy, UnsavedCopyStore
from raftfs.interfaces.mount.kernel import errnos
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.store_client import (
    TRANSIENT_ERRORS,
    EntryAtRevision,
    MetadataChanges,
    apply_metadata_changes,
)
from raftfs.models import Entry, EntryType

log = logging.getLogger(__name__)

BATCHED_FILE_BYTES_MAX: Final = 1024 * 1024

_BATCH_DELAY_S: Final = 0.05  # files created within this time are saved together
_BATCH_FILES_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 3  # each may also set its own and its parent's metadata
_BATCH_BYTES_MAX: Final = 16 * BATCHED_FILE_BYTES_MAX
_QUEUED_FILES_MAX: Final = 4 * _BATCH_FILES_MAX  # beyond this, creating a file blocks until the queue is saved
_BACKOFF_S_MIN: Final = 10.0  # before a rejected file is retried; doubles each time
_BACKOFF_S_MAX: Final = 600.0
_PARENT_DELETED_REASON: Final = "another client deleted its directory"
_NAME_TAKEN_ERRORS: Final = (AlreadyExists, PreconditionFailed)


class _BatchItem(NamedTuple):
    """A new file or directory as it is sent to the store, with the ``changes`` to its metadata since its creation."""

    node: Inode
    path: str
    changes: MetadataChanges
    data: bytes


class _RejectedCreate(NamedTuple):
    """The store's rejection of a new file or directory, with its retry time (event loop time) and current backoff.
    ``content_hash`` hashes the data and reason of the local copy in ``folder``, to detect an outdated copy."""

    error: RaftfsError
    retry_at_s: float
    backoff: Backoff
    content_hash: int
    folder: Path | None


class Writeback:
    def __init__(self, view: CachedView, unsaved: UnsavedCopyStore, budget: Budget) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        # All inodes with ``is_new``, in creation order, and when they were created (event loop time). Each counts in
        # ``Inode.ref_count``.
        self._queued: dict[Inode, float] = {}
        # The SQLite journals among them, each with its lease.
        self._journals: dict[Inode, HeldLease] = {}
        # The inodes that are being sent, and must not change.
        self._in_flight: set[Inode] = set()
        self._save_lock = asyncio.Lock()
        # None if there are no new files, or all are backing off after a rejection.
        self._save_task: asyncio.Task[None] | None = None
        self._logged_error = ""
        self._unsaved = unsaved
        self._rejected_bytes_max = budget.buffer_size // 4  # beyond this, new files are saved one by one
        self._rejections: dict[Inode, _RejectedCreate] = {}
        # Directories in which the store rejected something, and when (event loop time).
        self._rejected_in: dict[Inode, float] = {}
        # Directories in which a new file was discarded, with the errno, until ``save_subtree`` reports it.
        self._discarded_in: dict[str, int] = {}
        # Inodes that were rejected during the current ``_save_inodes`` call, which does not retry them.
        self._just_rejected: set[Inode] = set()
        # Directories whose mtime a program has set after it created the unsaved names in them, as `tar -x` does. The
        # transactions that save those names set the mtime again.
        self._with_explicit_mtime: set[Inode] = set()

    def __repr__(self) -> str:
        return f"<Writeback, {len(self._queued)} new files and directories, {len(self._rejections)} refused>"

    # Creating

    async def note_new_directory(self, directory: Inode, revision: StoreRevision) -> None:
        """Record that a local program created this directory at ``revision``. If it is still empty in the store, the
        mount knows all its names from now on."""
        if not self._view.writes_back:
            return
        if (
            not self._tree.applied_revision <= revision == directory.observed.revision
        ):  # other clients may have written there since
            try:
                page = await self._store.list_page(self._view.path(directory), limit=1)
            except NotFound, NotADirectory, FuseError:  # it was renamed or deleted meanwhile
                return
            if page.entries or self._tree.applied_revision > page.revision:
                return
        directory.possible_names = set()

    def can_defer_create(self, parent: Inode, name: str) -> bool:
        """Return True if this name can be created without a request to the store. That is not allowed for 10 seconds
        after a rejection in the directory, so that programs receive the store's errors, or if a rejected file would
        exceed the limits on local copies."""
        if (
            len(self._rejections) > _QUEUED_FILES_MAX
            or sum(node.size for node in self._rejections) > self._rejected_bytes_max
        ):
            return False
        rejected_s = self._rejected_in.get(parent, float("-inf"))
        if parent.may_have_child_named(name) or asyncio.get_running_loop().time() <= rejected_s + _BACKOFF_S_MIN:
            return False
        return self._unsaved.can_retain_more()

    async def create_deferred(
        self,
        parent: Inode,
        name: str,
        kind: EntryType,
        metadata: dict[str, str],
        content_type: str | None = None,
        lease: HeldLease | None = None,
    ) -> Inode:
        """Queue a new file or directory, first saving the queue if it is full. ``lease``: for an SQLite journal."""
        if len(self._queued) - len(self._rejections) > _QUEUED_FILES_MAX:
            await self._save_inodes([node for node in self._queued if self._is_past_retry_backoff(node)])
        now_ms = time.time_ns() // 10**6
        entry = Entry(
            path=paths.normalize(self._view.child_path(parent, name)),
            name=name,
            type=kind,
            size=0,
            revision=0,
            created_ms=now_ms,
            modified_ms=now_ms,
            metadata=metadata,
            content_type=content_type,
        )
        node = self._tree.add_unsaved(parent, name, EntryAtRevision(entry, StoreRevision(0)))
        self._touch_directory(parent)
        self._queued[node] = asyncio.get_running_loop().time()
        if lease is not None:
            self._journals[node] = lease
        self.start_background_save()
        return node

    def start_background_save(self) -> None:
        """Start saving new files in the background. Rejected files are retried after their backoff."""
        if self._queued and self._save_task is None:
            self._save_task = asyncio.create_task(self._save_in_background(), name="mount-writeback")

    async def _save_in_background(self) -> None:
        try:
            while any(map(self._is_past_retry_backoff, self._queued)):
                await asyncio.sleep(_BATCH_DELAY_S)
                await self._save_inodes([node for node in self._queued if self._is_due(node)])
        except RaftfsError as error:
            self._log_save_error_once(error)
        finally:
            self._save_task = None

    def _is_due(self, node: Inode) -> bool:
        """Return True if a background save should include the inode. A file that is still being written waits a few
        seconds for its ``close``, which saves a commit."""
        age_s = asyncio.get_running_loop().time() - self._queued[node]
        return self._is_past_retry_backoff(node) and (not node.writers or age_s >= UNSAVED_AGE_S_MAX)

    def _is_past_retry_backoff(self, node: Inode) -> bool:
        rejection = self._rejections.get(node)
        return rejection is None or asyncio.get_running_loop().time() > rejection.retry_at_s

    # Deleting and renaming

    def _is_unsent(self, node: Inode) -> bool:
        """Return True for a new file that is neither in the store nor being sent."""
        return node.is_new and not node.is_directory and node not in self._in_flight

    def try_remove_unsent(self, node: Inode) -> bool:
        """Delete a file that was never sent. Return False, and do nothing, if the store may have it."""
        if not self._is_unsent(node):
            return False
        self._record_removal_in_parent(node)
        self._tree.detach(node)
        self._dequeue_and_delete_local_copy(node)
        return True

    def try_rename_unsent(self, node: Inode, parent: Inode, name: str) -> bool:
        """Rename a file that was never sent. Return False, and do nothing, if the store may have it or the new name."""
        if not self._is_unsent(node) or not self.can_defer_create(parent, name):
            return False
        self._record_removal_in_parent(node)
        self._touch_directory(parent)
        self._tree.set_location(node, parent, name, StoreRevision(0))
        return True

    def _record_removal_in_parent(self, node: Inode) -> None:
        assert node.parent is not None, "a program has just named it"
        self._touch_directory(node.parent)
        node.parent.drop_possible_child_name(node.name)

    # Directory times

    def _touch_directory(self, directory: Inode) -> None:
        self._with_explicit_mtime.discard(directory)
        directory.set_local_mtime(time.time_ns())

    async def prepare_to_change_directory(self, directory: Inode, *, sets_mtime: bool) -> None:
        """Keep the names that are still unsaved from replacing an mtime that a program is about to set."""
        if sets_mtime and not directory.is_new and _has_new_children(directory):
            await self.save_due_and_log_errors()
        elif sets_mtime and directory.is_new:
            self._with_explicit_mtime.add(directory)

    def _add_explicit_mtimes(self, transaction: Transaction, batch: list[_BatchItem]) -> None:
        parents = {item.node.parent: paths.split(item.path)[0] for item in batch}
        for parent, path in parents.items():
            if parent is not None and parent in self._with_explicit_mtime:
                transaction.set_metadata(path, {name: parent.metadata.get(name) for name in (MTIME, CTIME)})

    # Saving

    async def wait_for_save(self, node: Inode) -> None:
        """Wait until a file that is about to change is no longer being sent."""
        if node in self._in_flight:
            await self._save_inodes([node])

    def is_rejected(self, node: Inode) -> bool:
        return node in self._rejections

    def is_deferred_sqlite_journal(self, node: Inode) -> bool:
        return node in self._journals

    async def save_journals(self) -> None:
        """Save the journals of long transactions, so that other machines see their names."""
        if self._journals:
            await self._save_inodes(list(self._journals))

    async def ensure_saved(self, node: Inode) -> None:
        """Save a file or directory if it is new, ahead of a request that needs it in the store. If the store rejects
        it, raise that error; the file is retried later."""
        if node.is_new:
            await self._save_inodes([one for one in self._queued if one is node or self._is_past_retry_backoff(one)])
            if (rejection := self._rejections.get(node)) is not None:
                raise rejection.error

    async def save_subtree(self, directory: Inode) -> None:
        """Make everything that was created below a directory durable and visible to all machines. Raise the store's
        error for the first rejected file there. If a file there was discarded, raise FuseError, but only once."""
        await self._save_inodes(
            [node for node in self._queued if directory in _ancestors_upward(node) or self._is_past_retry_backoff(node)]
        )
        for node, rejection in self._rejections.items():
            if directory in _ancestors_upward(node):
                raise rejection.error
        top = self._tree.path(directory) or directory.entry.path
        if codes := [self._discarded_in.pop(path) for path in list(self._discarded_in) if paths.is_inside(path, top)]:
            raise FuseError(codes[0])

    async def save_due_and_log_errors(self, *, is_final: bool = False) -> None:
        """Save all queued files that are due; with ``is_final``, also rejected ones that are still in backoff."""
        try:
            await self._save_inodes([node for node in self._queued if is_final or self._is_past_retry_backoff(node)])
        except RaftfsError as error:
            self._log_save_error_once(error)

    def _log_save_error_once(self, error: RaftfsError) -> None:
        if str(error) != self._logged_error:
            log.warning("new files and directories cannot be saved yet: %s", error)
        self._logged_error = str(error)

    async def _save_inodes(self, nodes: list[Inode]) -> None:
        """Return when each inode is saved or rejected. Raise the store's error if the store is unavailable."""
        async with self._save_lock:
            self._just_rejected.clear()
            while nodes := [node for node in nodes if node.is_new and node not in self._just_rejected]:
                await self._save_next_batch(nodes)

    async def _save_next_batch(self, nodes: list[Inode]) -> None:
        """Save as many inodes as fit into one transaction: new directories first, as files may have moved into them."""
        batch: list[_BatchItem] = []
        free_bytes = _BATCH_BYTES_MAX
        directories = [node for node in self._queued if node.is_directory and node not in self._just_rejected]
        for node in [*directories, *(node for node in nodes if not node.is_directory)][:_BATCH_FILES_MAX]:
            data = b"" if node.content is None else node.content.new_file_data()
            if (path := self._tree.path(node)) is None:
                item = _BatchItem(node, node.entry.path, {}, data)
                rejection = self._rejections.get(node)
                reason = _PARENT_DELETED_REASON if rejection is None else without_operation_index(str(rejection.error))
                self._write_final_copy(item, reason)
                node.save_errno = errno.ENOENT
                self._dequeue_and_delete_local_copy(node)
                continue
            free_bytes -= len(data)
            if free_bytes < 0 and batch:
                break
            changes = dict(node.pending_metadata)
            if node.names_changed_ns:
                changes[MTIME] = changes[CTIME] = time_text(node.names_changed_ns)
            batch.append(_BatchItem(node, path, changes, data))
        self._in_flight = {item.node for item in batch}
        try:
            await self._commit_or_bisect_batch(batch)
        finally:
            self._in_flight = set()
            self._with_explicit_mtime = {
                directory for directory in self._with_explicit_mtime if directory.is_new or _has_new_children(directory)
            }

    async def _commit_or_bisect_batch(self, batch: list[_BatchItem]) -> None:
        """Save a batch in one transaction. If the store rejects it, bisect it to find the offending file."""
        if not batch:
            return
        transaction, leases = Transaction(), [self._journals[one.node] for one in batch if one.node in self._journals]
        try:
            for item in batch:
                _add_create_operations(transaction, item)
            self._add_explicit_mtimes(transaction, batch)
            oldest_lease = min(leases, key=lambda lease: lease.token, default=None)
            committed = await self._store._commit(transaction, lease=oldest_lease)
        except TRANSIENT_ERRORS:
            raise
        except RaftfsError as error:
            if len(batch) == 1:
                try:
                    await self._resolve_rejection(batch[0], error)
                except TRANSIENT_ERRORS:
                    raise
                except RaftfsError as rejection:
                    self._record_rejection(batch[0], rejection)
            else:  # most of them can be saved
                half = len(batch) // 2
                await self._commit_or_bisect_batch(batch[:half])
                await self._commit_or_bisect_batch(batch[half:])
            return
        self._view.validator.note_local_change_revisions(committed.results[0].revision, committed.revision)
        results = iter(committed.results)
        for item in batch:
            result = next(results)
            if item.node.is_directory:
                result = next(results)
            entry = item.node.entry.model_copy(
                update={
                    "path": item.path,
                    "size": result.size,
                    "revision": result.revision,
                    "contents_revision": result.revision,
                    "file_id": None if item.node.is_directory else result.revision,
                    "metadata": apply_metadata_changes(item.node.entry.metadata, item.changes),
                }
            )
            self._mark_saved(item, EntryAtRevision(entry, committed.revision))

    async def _resolve_rejection(self, item: _BatchItem, error: RaftfsError) -> None:
        """Handle the rejection of a single file or directory.

        If its directory has moved, the caller retries at the new path. If the directory was deleted, the file is
        discarded. If another machine created a file of this name, this one becomes its next version. Raise all other
        errors, such as QuotaExceeded.
        """
        node = item.node
        if (ancestor := next((one for one in _ancestors_upward(node) if one in self._rejections), None)) is not None:
            raise self._rejections[ancestor].error
        if isinstance(error, (NotFound, NotADirectory)):
            if not await self._view.has_directory_moved(node, item.path):
                self._discard_to_local_copy(item, error, _PARENT_DELETED_REASON)
            return
        if isinstance(error, LeaseLost) or not isinstance(error, _NAME_TAKEN_ERRORS):
            raise error
        observed = await self._store.read_entry(item.path)
        if node.is_directory and observed.entry.type == "directory":
            node.possible_names = None
            self._mark_saved(item, observed)
        elif not node.is_directory and _have_same_creation_mark(node.entry, observed.entry):
            self._mark_saved(item, observed)  # an earlier transaction whose response was lost saved it
        elif node.is_directory or observed.entry.type == "directory" or node in self._journals:
            self._discard_to_local_copy(
                item, error, f"another client created a {observed.entry.type} with the same name"
            )
        else:  # the other machine's file stays in the history
            metadata = apply_metadata_changes(node.entry.metadata, item.changes)
            entry = await self._store.write(
                item.path, item.data, content_type=node.entry.content_type, metadata=metadata
            )
            self._view.validator.note_local_change_revisions(entry.revision, entry.revision)
            self._mark_saved(item, EntryAtRevision.after_write(entry))

    def _mark_saved(self, item: _BatchItem, observed: EntryAtRevision) -> None:
        node = item.node
        if (parent := node.parent) is not None:
            self._tree.note_name_change(parent, observed.revision, None)  # the store's time replaces the local one
            parent.note_times_outdated()  # its entry lacks that time even if it is from the same transaction
        if node.content is None:
            node.mark_saved(observed, item.changes, self._tree.applied_revision)
        else:
            node.content.mark_saved(observed, item.changes)
        self._dequeue_and_delete_local_copy(node)

    def has_unsaved(self) -> bool:
        """Return True if any new file or directory is neither saved nor rejected."""
        return len(self._queued) > len(self._rejections)

    def write_local_copies(self, reason: str) -> list[Path | None]:
        """Write a local copy of each new file, except rejected ones, which have one. Return the copies' directories."""
        saved = (
            (node, self._tree.path(node)) for node in self._queued if node.content and node not in self._rejections
        )
        return [
            self._write_retried_copy(_BatchItem(node, path, {}, node.content.new_file_data()), reason)
            for node, path in saved
            if path is not None and node.content is not None
        ]

    def update_local_copies(self) -> None:
        """Replace the local copies of rejected files that have changed since their rejection."""
        for node, rejection in self._rejections.items():
            path = self._tree.path(node)
            if node.content is not None and path is not None:
                item = _BatchItem(node, path, {}, node.content.new_file_data())
                content_hash, directory = self._back_up_rejected_file(item, rejection.error, is_final=True)
                self._rejections[node] = rejection._replace(content_hash=content_hash, folder=directory)

    def _back_up_rejected_file(
        self, item: _BatchItem, error: RaftfsError, *, is_final: bool = False
    ) -> tuple[int, Path | None]:
        """Write a local copy of a rejected file, unless the existing copy has the same data and reason. Return the
        ``content_hash`` and ``folder`` for ``_RejectedCreate``."""
        before = self._rejections.get(item.node)
        content_hash = hash((item.path, item.data, str(error)))
        if before is not None and before.content_hash == content_hash:
            return content_hash, before.folder
        reason = without_operation_index(str(error))  # the transaction had no other file
        failed_copies = self._unsaved.failed_copies
        directory = self._write_retried_copy(item, reason)
        if self._unsaved.failed_copies > failed_copies:
            content_hash = 0  # so that the next rejection tries again
            if before is not None and before.folder is not None and not is_final:
                self._unsaved.delete_copy(directory)  # one marker or outdated copy is enough while the mount runs
                directory = before.folder
        elif before is not None:
            self._unsaved.delete_copy(before.folder)
        return content_hash, directory

    def _record_rejection(self, item: _BatchItem, error: RaftfsError) -> None:
        """Schedule a retry of a rejected file, and write a local copy in case the mount exits before then."""
        if item.node in self._journals:
            self._discard_to_local_copy(item, error, str(error))
            return
        node, now_s = item.node, asyncio.get_running_loop().time()
        self._just_rejected.add(node)
        self._with_explicit_mtime -= {node.parent}  # by the time of a retry, other machines must see a change
        before = self._rejections.get(node)
        backoff = Backoff(_BACKOFF_S_MIN, _BACKOFF_S_MAX) if before is None else before.backoff
        content_hash, directory = self._back_up_rejected_file(item, error)
        self._rejections[node] = _RejectedCreate(error, now_s + backoff.advance(), backoff, content_hash, directory)
        self._rejected_in = {one: at_s for one, at_s in self._rejected_in.items() if at_s > now_s - _BACKOFF_S_MIN}
        if node.parent is not None:
            self._rejected_in[node.parent] = now_s

    def _write_retried_copy(self, item: _BatchItem, reason: str) -> Path | None:
        """Write a local copy of a file that stays queued, and return its location. Directories are not copied."""
        if item.node.is_directory:
            return None
        return self._unsaved.write_copy(item.path, self._to_local_copy(item), reason, is_retried=True)

    def _write_final_copy(self, item: _BatchItem, reason: str) -> None:
        if item.node.is_directory:
            return
        copy = self._to_local_copy(item)
        copy = copy.with_obstacle(copy.changes.obstacle or reason)
        failed_copies = self._unsaved.failed_copies
        # Closing a journal waits for its save, unlike closing the other files.
        self._unsaved.write_copy(item.path, copy, reason, is_reported=item.node in self._journals)
        if self._unsaved.failed_copies > failed_copies:
            self._rejections.pop(item.node, None)  # so that its earlier copy is not deleted

    def _to_local_copy(self, item: _BatchItem) -> LocalCopy:
        new_directories = {
            path: dict(directory.metadata)
            for directory in _ancestors_upward(item.node)
            if directory.is_new and (path := self._tree.path(directory)) is not None
        }
        changes = Changes(
            obstacle=WRITTEN_UNDER_LOCK if item.node in self._journals else "",
            content_type=item.node.entry.content_type,
            metadata_changes=dict(item.node.metadata),
            new_directories=new_directories,
        )
        return LocalCopy(len(item.data), [(0, item.data)], changes)

    def _discard_to_local_copy(self, item: _BatchItem, error: RaftfsError, reason: str) -> None:
        """Drop an inode that can never be saved: write a local copy, detach it, and fail its open descriptors."""
        self._write_final_copy(item, reason)
        item.node.save_errno = errnos.errno_for(error)
        if (
            reason != _PARENT_DELETED_REASON and item.node not in self._journals
        ):  # otherwise it would have been deleted by now anyway
            self._discarded_in[paths.split(item.path)[0]] = item.node.save_errno
        self._tree.detach(item.node)
        self._dequeue_and_delete_local_copy(item.node)

    def _dequeue_and_delete_local_copy(self, node: Inode) -> None:
        if (rejection := self._rejections.pop(node, None)) is not None:
            self._unsaved.delete_copy(rejection.folder)
        del self._queued[node]
        self._journals.pop(node, None)
        node.is_new = False
        self._tree.release(node)


def _ancestors_upward(node: Inode) -> Iterator[Inode]:
    while node.parent is not None:
        node = node.parent
        yield node


def _has_new_children(directory: Inode) -> bool:
    return any(child.is_new for child in directory.children.values())


def _add_create_operations(transaction: Transaction, item: _BatchItem) -> None:
    entry = item.node.entry
    metadata = apply_metadata_changes(entry.metadata, item.changes)
    if item.node.is_directory:
        transaction.mkdir(item.path)
        transaction.set_metadata(item.path, metadata)
    else:
        transaction.write(item.path, item.data, if_absent=True, content_type=entry.content_type, metadata=metadata)


def _have_same_creation_mark(created: Entry, found: Entry) -> bool:
    mark = created.metadata.get(MOUNT_MARK)
    return mark is not None and mark == found.metadata.get(MOUNT_MARK)
