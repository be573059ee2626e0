"""Advances a standby from one source revision to another. A step is a single transaction if its changes fit; otherwise
it is several, which are hidden from readers until the last one commits."""

from __future__ import annotations

from contextlib import aclosing
from typing import Final

import msgspec

from raftfs import limits
from raftfs.buckets import NULL_ID
from raftfs.client import Held, Slice, Transaction
from raftfs.client.checksums import CHECKSUMS_KEY
from raftfs.client.export_pages import TreeAuthor, TreeEntry
from raftfs.client.synchronization.tree_comparison import EntryDiff, RemoteTree, diff_trees, is_same_entry
from raftfs.errors import ChunkUnavailable, InvalidPath, ObjectLocked, RaftfsError
from raftfs.follow.bandwidth_limit import BandwidthLimiter
from raftfs.follow.batch import Removers, is_replicated
from raftfs.follow.contents import SourceReader, StagedContent, upload_missing_chunks
from raftfs.follow.etags import with_etag, with_etag_of
from raftfs.follow.failures import path_too_long_message
from raftfs.follow.locked_directories import LockedDirectories
from raftfs.follow.target import Standby
from raftfs.models import Author, Change
from raftfs.models.replication import Marker
from raftfs.models.transactions import RevertOperation, WriteOperation
from raftfs.portable.versions import file_record
from raftfs.revisions import FileRevision, StoreRevision

_FETCH_GROUP_ITEMS: Final = 250  # queued changes whose contents are fetched together
_FETCH_GROUP_BYTES: Final = 1024**3  # also the commit interval of a step that is split anyway
_COMPOSED_FILES_MAX: Final = 100  # per transaction, because the leader composes them sequentially
_OPERATION_JSON_BYTES: Final = 300  # excluding paths and metadata; also the size of three parts of a file
_JSON_BYTES_MAX: Final = limits.TRANSACTION_BODY_BYTES_MAX * 3 // 4
_UNDELETABLE_DIRECTORY: Final = "the target has a directory with locked versions at this path"


class ReplicationStep:
    """Collects the changes that advance the standby to a later source revision, and commits them atomically for
    readers. ``goal``: that revision, at which the next replicator completes an interrupted step. ``newest_ms``: the
    latest modification time written. ``failures``: all skipped files of the standby; ``skipped`` counts this step's.
    ``copies``: by their revisions, the source's entries for the files that queued changes copy."""

    def __init__(self, reader: SourceReader, target: Standby, goal: StoreRevision | None) -> None:
        self._reader, self._target, self.goal = reader, target, goal
        self.initial_tree = target.newest_tree
        self._locked = LockedDirectories(self.initial_tree)
        self._rewritten: set[str] = set()  # queued files that get a new version, although only their attributes differ
        self.newest_ms = self.skipped = 0
        self.removers = Removers()
        self.copies: dict[FileRevision | None, TreeEntry] = {}
        self.failures = target.failures()
        self._is_undo = reader.source is target.client and target.status.identity is not None  # needs format 5
        self._is_exact = target.copies_versions and reader.source is not target.client
        self._queued: list[Change | EntryDiff] = []
        self._queued_bytes, self._is_split = 0, target.status.is_hidden or target.marker.revision is None
        self._start_transaction()

    def _start_transaction(self) -> None:
        self._txn, self._dates = Transaction(), list[tuple[int, int, int]]()
        self._json_bytes = self._file_bytes = self._composed_files = 0

    async def add(self, item: Change | EntryDiff) -> None:
        """Queue a rename, copy, removal or differing entry. Items are applied in the order in which they are added."""
        entry = item.new or item.old if isinstance(item, EntryDiff) else None
        if entry is not None and (reason := path_too_long_message(entry.path)):
            return self._skip_file(entry.path, reason, InvalidPath)
        if isinstance(item, EntryDiff) and entry is not None:
            if item.new is None:
                async with aclosing(self._locked.plan_removal(entry)) as removals:
                    async for path in removals:
                        await self.add(self.removers.removal_of(path))
                return None
            if entry.type == "file" and entry.path in self._locked.undeletable:
                return self._skip_file(entry.path, _UNDELETABLE_DIRECTORY, ObjectLocked)
            if entry.type == "file":
                item = item._replace(new=await self._prepare_file(entry, item.old))
        self._queued.append(item)
        self._queued_bytes += item.new.size if isinstance(item, EntryDiff) and item.new is not None else 0
        if len(self._queued) >= _FETCH_GROUP_ITEMS or self._queued_bytes >= _FETCH_GROUP_BYTES:
            await self._stage_queued_items()
        return None

    async def _prepare_file(self, new: TreeEntry, old: TreeEntry | None) -> TreeEntry:
        """Return the entry that the copy of a file gets, and note whether object lock requires a new version for it."""
        if self._is_exact:
            new = with_etag(new)
        if old is None or not await self._locked.may_forbid_attributes(new, old):
            return new
        with_old_etag = with_etag_of(new, old)  # an ETag is not worth a second locked version
        if self._needs_write(EntryDiff(new, old, StoreRevision(0))):
            return new
        if not await self._locked.may_forbid_attributes(with_old_etag, old):
            return with_old_etag
        self._rewritten.add(new.path)
        return new

    def _skip_file(self, path: str, reason: str, kind: type[RaftfsError]) -> None:
        """Record a file as skipped, or raise the exception class ``kind`` if the standby's data format cannot record
        that. Never raise while undoing a step, because promotion must succeed."""
        if self._target.status.failures is None and self._reader.source is not self._target.client:
            raise kind(
                f"cannot replicate {path}: {reason}. To skip such files, finish the upgrade of the target, which needs "
                "data format 5 to record them"
            )
        self.skipped += 1
        self.failures.add(path, reason)

    async def add_subtree_differences(self, source: RemoteTree, path: str) -> None:
        """Add all differences at and below a path. The step must not have changed that subtree yet."""
        async with aclosing(diff_trees(source, self.initial_tree, path, self.is_replicated)) as found:
            async for difference in found:
                await self.add(difference)

    def is_replicated(self, new: TreeEntry, old: TreeEntry) -> bool:
        """Return True if the standby's entry ``old`` needs no change to be a copy of ``new``."""
        if self._is_exact:
            new = with_etag(new)
            old = with_etag(old)
        has_same_flag = self._wants_public(new, old) == old.public
        return is_same_entry(new, old) and has_same_flag and not self._has_other_id(new, old)

    def _has_other_id(self, new: TreeEntry, old: TreeEntry) -> bool:
        """A standby shows no IDs if it has only a part of the bucket, and so lacks its configuration."""
        are_known = self._target.has_format_6 and new.version_id is not None and old.version_id is not None
        return are_known and new.version_id != old.version_id

    def _wants_public(self, new: TreeEntry, old: TreeEntry | None = None) -> bool:
        if not new.public:
            return False
        return (old is not None and old.public) or self._is_undo or self._target.may_publish(new.path)

    async def commit_partial_step(self) -> None:
        """Commit the changes so far, hidden from readers. Only the initial copy is visible while incomplete."""
        await self._stage_queued_items()
        await self._commit_partial_transaction()

    async def finish(self, marker: Marker) -> None:
        """Commit the last transaction together with ``marker``, which makes the whole step visible."""
        await self._stage_queued_items()
        failures = None if self._target.status.failures in (None, entries := self.failures.entries) else entries
        if failures:
            await self._commit_if_transaction_full(0, sum(len(one.model_dump_json().encode()) for one in failures))
        await self._target.commit(marker, self._txn, is_hidden=False, dates=self._dates, failures=failures)

    async def _commit_partial_transaction(self) -> None:
        target, txn, dates = self._target, self._txn, self._dates
        self._start_transaction()
        self._is_split = True
        is_hidden = target.status.is_hidden or target.marker.revision is not None
        await target.commit(target.copy_marker_with(goal=self.goal), txn, is_hidden=is_hidden, dates=dates)

    async def _stage_queued_items(self) -> None:
        waiting, self._queued, self._queued_bytes = self._queued, [], 0
        files = [one for one in waiting if isinstance(one, EntryDiff) and self._needs_write(one)]
        failed: dict[tuple[str, int], str] = {}
        contents = iter(await upload_missing_chunks(self._reader, self.initial_tree, files, failed))
        for item in waiting:
            if isinstance(item, Change):
                await self._add_rename_copy_or_removal(item)
                self._attribute_to(item.author)
                continue
            assert item.new is not None, "``add`` queues removals as changes"
            if self._needs_write(item) and (reason := failed.get((item.new.path, item.revision))):
                next(contents)
                self._skip_file(item.new.path, reason, ChunkUnavailable)
            else:
                if self._needs_write(item):
                    await self._add_file(item.new, next(contents))
                else:
                    await self._add_directory_or_attributes(item.new, item.old)
                self._attribute_to(item.new.author)
                self._dates.append((len(self._txn.operations) - 1, item.new.created_ms, item.new.modified_ms))
                self.newest_ms = max(self.newest_ms, item.new.modified_ms)
        self._rewritten.clear()
        if self._is_split and self._file_bytes >= _FETCH_GROUP_BYTES:
            await self._commit_partial_transaction()

    def _attribute_to(self, author: Author | TreeAuthor | None) -> None:
        if self._target.status.identity is not None:  # needs format 5
            self._json_bytes += self._txn._attribute_to(author)

    def _needs_write(self, item: EntryDiff) -> bool:
        new, old, _ = item
        if new is None or new.type != "file":
            return False
        if old is None or old.chunks != new.chunks or new.path in self._rewritten or self._has_other_id(new, old):
            return True
        is_same_version = new.version_id == old.version_id and new.version_id not in (None, NULL_ID)
        return old.modified_ms != new.modified_ms and not (is_same_version and self._target.has_format_6)

    async def _add_rename_copy_or_removal(self, change: Change) -> None:
        copy = self.copies.get(change.revision) if change.change == "copied" else None
        count = 1 if copy is None else 2
        await self._commit_if_transaction_full(
            count, count * len(msgspec.json.encode((change.path, change.source, change.version_id)))
        )
        self.failures.apply_path_change(change)
        repeat_change(self._txn, change, self._target)
        if copy is not None:
            if (metadata := with_etag(copy).metadata) != copy.metadata:
                self._txn.set_metadata(change.path, {CHECKSUMS_KEY: metadata[CHECKSUMS_KEY]})
            self._dates.append((len(self._txn.operations) - 1, copy.created_ms, copy.modified_ms))

    async def _add_directory_or_attributes(self, new: TreeEntry, old: TreeEntry | None) -> None:
        """Add a directory, or the content type and metadata of a file whose contents are unchanged."""
        removed = dict.fromkeys(key for key in (old.metadata if old else ()) if key not in new.metadata)
        has_attributes = bool(new.metadata) or new.type == "file"
        is_public = self._wants_public(new, old)
        changes_flag = is_public != (old is not None and old.public)
        count = (old is None) + bool(removed) + has_attributes + changes_flag
        await self._commit_if_transaction_full(
            count, len(msgspec.json.encode((count * [new.path], removed, new.metadata)))
        )
        if old is None:
            self._txn.mkdir(new.path, parents=True, exist_ok=True)
        if removed:  # a separate operation, because old and new keys together may exceed the limit of one
            self._txn.set_metadata(new.path, removed)
        if has_attributes:
            self._txn.set_metadata(new.path, new.metadata, content_type=new.content_type)
        if changes_flag:
            self._txn.set_public(new.path, is_public)

    async def _add_file(self, new: TreeEntry, content: StagedContent) -> None:
        path, kind, metadata = new.path, new.content_type, new.metadata
        size = len(msgspec.json.encode((path, kind, metadata, new.version_id)))
        public = self._wants_public(new)
        if isinstance(content, bytes):
            # While the step may still be a single transaction, contents that do not fit in the request become uploads.
            await self._commit_if_transaction_full(1, size + len(content) * self._is_split)
            self._txn.write(path, content, content_type=kind, metadata=metadata, parents=True, public=public)
        elif self._is_undo and isinstance(old := content[0], Slice) and old.revision is not None:
            await self._commit_if_transaction_full(1, size)
            self._txn.operations.append(RevertOperation(path=path, revision=old.revision))
        elif len(content) == 1 and isinstance(held := content[0], Held):
            await self._commit_if_transaction_full(1, size)
            self._txn.operations.append(WriteOperation(
                path=path, upload=held.upload, size=new.size, content_type=kind, metadata=metadata, parents=True,
                public=public or None,
            ))  # fmt: skip
        else:
            named = sum(len(path.encode()) * isinstance(part, Slice) + _OPERATION_JSON_BYTES // 3 for part in content)
            inline_bytes = new.size if new.size <= limits.INLINE_BYTES_MAX else 0  # stored in the log
            await self._commit_if_transaction_full(1, size + named + inline_bytes)
            self._txn.compose(path, content, content_type=kind, metadata=metadata, parents=True, public=public)
            self._composed_files += 1
        if self._target.has_format_6 and new.version_id:
            self._txn.set_version_id(new.version_id)
        if self._is_exact and is_replicated(path, self._target.locked_at_source):
            self._txn.set_imported(new.created_ms, new.modified_ms)  # it gets the source's lock instead of the default
        if self._is_exact and file_record(new).loses_etag:
            self._target.lost_etags += 1
        self._file_bytes += new.size

    async def _commit_if_transaction_full(self, operations: int, json_bytes: int) -> None:
        """Commit the current transaction first if these operations would not fit into it."""
        json_bytes += operations * _OPERATION_JSON_BYTES
        is_full = len(self._txn.operations) + operations > limits.TRANSACTION_OPERATIONS_MAX
        is_full |= self._json_bytes + json_bytes > _JSON_BYTES_MAX or self._composed_files >= _COMPOSED_FILES_MAX
        if is_full and self._txn.operations:
            await self._commit_partial_transaction()
        self._json_bytes += json_bytes


def repeat_change(txn: Transaction, change: Change, target: Standby) -> None:
    """Add a removal, rename or copy of the source to a transaction of the standby."""
    if change.source is None:
        txn.remove(change.path, recursive=True)
    elif change.change == "renamed":
        txn.rename(change.source, change.path, replace=change.replaced, parents=True)
    else:
        public = change.public and target.may_publish(change.path)
        txn.copy(change.source, change.path, replace=change.replaced, parents=True, public=public)
    if target.has_format_6 and change.version_id and (change.change, change.type) != ("copied", "directory"):
        txn.set_version_id(change.version_id)


async def undo_unpublished_changes(target: Standby, marker: Marker) -> None:
    """Revert the standby to the tree that its readers see, using its own history, and store ``marker``."""
    shown = RemoteTree(target.client, target.status.shown)
    step = ReplicationStep(SourceReader(target.client, BandwidthLimiter(()), 1), target, target.marker.goal)
    for root in marker.paths:
        await step.add_subtree_differences(shown, root)
    await step.finish(marker)
