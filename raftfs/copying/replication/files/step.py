"""Advances a standby from one source revision to another. A step is a single transaction if its changes fit; otherwise
it is several, which are hidden from readers until the last one commits."""

from contextlib import aclosing
from typing import Final

import msgspec

from raftfs import limits
from raftfs.client import Held, Slice, Transaction
from raftfs.client.checksums import CHECKSUMS_KEY
from raftfs.client.export_pages import TreeAuthor, TreeEntry
from raftfs.client.http.uploading.private_uploads import Renewer
from raftfs.client.synchronization.tree_comparison import EntryDiff, RemoteTree, diff_trees, is_same_entry
from raftfs.common.buckets import NULL_ID
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.copying.portable.versions import file_record
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter
from raftfs.copying.replication.batch import Removers, is_replicated
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import SourceReader, StagedContent, upload_missing_chunks
from raftfs.copying.replication.files.etags import with_etag, with_etag_of
from raftfs.copying.replication.files.locked_directories import ObjectLockDirectories
from raftfs.copying.replication.target import Standby
from raftfs.models import Author, Change
from raftfs.models.replication import Marker
from raftfs.models.transactions import RevertOperation, WriteOperation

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
        self.reader = reader
        self.target = target
        self.goal = goal
        self.initial_tree = target.newest_tree
        self.newest_ms = 0
        self.skipped = 0
        self.removers = Removers()
        self.copies: dict[FileRevision | None, TreeEntry] = {}
        self.failures = target.failures()
        self._locked = ObjectLockDirectories(self.initial_tree)
        self._rewritten: set[str] = set()  # queued files that get a new version, although only their attributes differ
        self._is_undo = reader.source is target.client  # it reverts files, which need no copy of their ETags
        self._is_split = target.status.is_hidden or target.marker.revision is None  # it has several transactions
        self._queued: list[Change | EntryDiff] = []  # not in a transaction yet, because contents are fetched in groups
        self._queued_bytes = 0
        self._renewer = Renewer(target.client._transport)
        self._start_transaction()

    def _start_transaction(self) -> None:
        self._txn = Transaction()
        self._dates: list[tuple[int, int, int]] = []  # an operation's index, and its entry's creation and change times
        self._json_bytes = 0
        self._file_bytes = 0
        self._composed_files = 0

    async def add(self, item: Change | EntryDiff) -> None:
        """Queue a rename, copy, removal or differing entry. Items are applied in the order in which they are added."""
        if isinstance(item, EntryDiff):
            await self._add_difference(item)
        else:
            await self._enqueue(item, size=0)

    async def _add_difference(self, difference: EntryDiff) -> None:
        entry = difference.new or difference.old
        assert entry is not None, "a difference has an entry on at least one side"
        if reason := path_too_long_message(entry.path):
            self._skip_file(entry.path, reason)
        elif difference.new is None:
            async with aclosing(self._locked.plan_removal(entry)) as removals:
                async for path in removals:
                    await self.add(self.removers.removal_of(path))
        elif entry.type == "directory":
            await self._enqueue(difference, entry.size)
        elif entry.path in self._locked.undeletable:
            self._skip_file(entry.path, _UNDELETABLE_DIRECTORY)
        else:
            file = await self._prepare_file(entry, difference.old)
            await self._enqueue(difference._replace(new=file), file.size)

    async def _enqueue(self, item: Change | EntryDiff, size: int) -> None:
        self._queued.append(item)
        self._queued_bytes += size
        if len(self._queued) >= _FETCH_GROUP_ITEMS or self._queued_bytes >= _FETCH_GROUP_BYTES:
            await self._stage_queued_items()

    async def _prepare_file(self, new: TreeEntry, old: TreeEntry | None) -> TreeEntry:
        """Return the entry that the copy of a file gets, and note whether object lock requires a new version for it."""
        if not self._is_undo:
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

    def _skip_file(self, path: str, reason: str) -> None:
        self.skipped += 1
        self.failures.add(path, reason)

    async def add_subtree_differences(self, source: RemoteTree, path: str) -> None:
        """Add all differences at and below a path. The step must not have changed that subtree yet."""
        async with aclosing(diff_trees(source, self.initial_tree, path, self.is_replicated)) as found:
            async for difference in found:
                await self.add(difference)

    def is_replicated(self, new: TreeEntry, old: TreeEntry) -> bool:
        """Return True if the standby's entry ``old`` needs no change to be a copy of ``new``."""
        if not self._is_undo:
            new = with_etag(new)
            old = with_etag(old)
        has_same_flag = self._wants_public(new, old) == old.public
        return is_same_entry(new, old) and has_same_flag and not self._has_other_id(new, old)

    def _has_other_id(self, new: TreeEntry, old: TreeEntry) -> bool:
        """A standby shows no IDs if it has only a part of the bucket, and so lacks its configuration."""
        are_known = new.version_id is not None and old.version_id is not None
        return are_known and new.version_id != old.version_id

    def _wants_public(self, new: TreeEntry, old: TreeEntry | None = None) -> bool:
        if not new.public:
            return False
        if self._is_undo:  # readers see this entry already
            return True
        is_kept = old is not None and old.public and self.target.has_whole_bucket(new.path)
        return is_kept or self.target.may_publish(new.path)

    async def commit_partial_step(self) -> None:
        """Commit the changes so far, hidden from readers. Only the initial copy is visible while incomplete."""
        await self._stage_queued_items()
        await self._commit_partial_transaction()

    async def finish(self, marker: Marker) -> None:
        """Commit the last transaction together with ``marker``, which makes the whole step visible."""
        await self._stage_queued_items()
        stored = self.target.status.failures
        failures = None  # leaves the stored ones unchanged
        if stored != self.failures.entries:
            failures = self.failures.entries
        if failures:
            json_bytes = sum(len(one.model_dump_json().encode()) for one in failures)
            await self._commit_if_transaction_full(0, json_bytes)
        await self.target.commit(marker, self._txn, is_hidden=False, dates=self._dates, failures=failures)
        self._renewer.stop()

    async def _commit_partial_transaction(self) -> None:
        target = self.target
        txn = self._txn
        dates = self._dates
        self._start_transaction()
        self._is_split = True
        # The standby marker keeps its revision until ``finish``, so readers never see only the removals of a step.
        is_hidden = target.status.is_hidden or target.marker.revision is not None
        await target.commit(target.copy_marker_with(goal=self.goal), txn, is_hidden=is_hidden, dates=dates)

    async def _stage_queued_items(self) -> None:
        """Upload the contents that the queued items need, and turn the items into operations of transactions."""
        waiting = self._queued
        self._queued = []
        self._queued_bytes = 0
        files = [one for one in waiting if isinstance(one, EntryDiff) and self._needs_write(one)]
        failed: dict[tuple[str, int], str] = {}  # the path and revision of an unreadable file → the reason
        contents = iter(await upload_missing_chunks(self.reader, self.initial_tree, files, self._renewer, failed))
        for item in waiting:
            if isinstance(item, Change):
                await self._add_rename_copy_or_removal(item)
                self._attribute_to(item.author)
                continue
            new = item.new
            assert new is not None, "``add`` queues removals as changes"
            if self._needs_write(item):
                content = next(contents)  # there is one for each of ``files``, even if it failed
                if reason := failed.get((new.path, item.revision)):
                    self._skip_file(new.path, reason)
                    continue
                await self._add_file(new, content)
            else:
                await self._add_directory_or_attributes(new, item.old)
            self._attribute_to(new.author)
            self._copy_dates_of(new)
            self._publish_reverted_file(new)
            self.newest_ms = max(self.newest_ms, new.modified_ms)
        self._rewritten.clear()
        if self._is_split and self._file_bytes >= _FETCH_GROUP_BYTES:
            await self._commit_partial_transaction()

    def _publish_reverted_file(self, entry: TreeEntry) -> None:
        """A reverted file is private, although readers have never seen it change."""
        if entry.public and isinstance(self._txn.operations[-1], RevertOperation):
            self._txn.set_public(entry.path, True)
            self._attribute_to(entry.author)
            self._copy_dates_of(entry)

    def _copy_dates_of(self, entry: TreeEntry) -> None:
        """Give the result of the last operation the creation and modification times of the source's entry."""
        index = len(self._txn.operations) - 1
        self._dates.append((index, entry.created_ms, entry.modified_ms))

    def _attribute_to(self, author: Author | TreeAuthor | None) -> None:
        self._json_bytes += self._txn._attribute_to(author)

    def _needs_write(self, item: EntryDiff) -> bool:
        """Return True if the item is a file that needs a new version, not only other attributes."""
        new, old, _ = item
        if new is None or new.type != "file":
            return False
        if old is None or old.chunks != new.chunks:
            return True
        if new.path in self._rewritten or self._has_other_id(new, old):
            return True
        has_same_id = new.version_id == old.version_id and new.version_id not in (None, NULL_ID)
        if has_same_id:
            return False
        return old.modified_ms != new.modified_ms

    async def _add_rename_copy_or_removal(self, change: Change) -> None:
        copy = self.copies.get(change.revision) if change.change == "copied" else None
        count = 1 if copy is None else 2  # a copy may need a second operation for its ETag
        json_bytes = len(msgspec.json.encode((change.path, change.source, change.version_id)))
        await self._commit_if_transaction_full(count, count * json_bytes)
        self.failures.apply_path_change(change)
        repeat_change(self._txn, change, self.target)
        if copy is not None:
            metadata = with_etag(copy).metadata
            if metadata != copy.metadata:
                self._txn.set_metadata(change.path, {CHECKSUMS_KEY: metadata[CHECKSUMS_KEY]})
            self._copy_dates_of(copy)

    async def _add_directory_or_attributes(self, new: TreeEntry, old: TreeEntry | None) -> None:
        """Add a directory, or the content type and metadata of a file whose contents are unchanged."""
        old_metadata = {} if old is None else old.metadata
        removed = dict.fromkeys(key for key in old_metadata if key not in new.metadata)
        has_attributes = bool(new.metadata) or new.type == "file"
        was_public = old is not None and old.public
        is_public = self._wants_public(new, old)
        changes_flag = is_public != was_public
        count = sum([old is None, bool(removed), has_attributes, changes_flag])  # of the operations below
        json_bytes = len(msgspec.json.encode((count * [new.path], removed, new.metadata)))
        await self._commit_if_transaction_full(count, json_bytes)
        if old is None:
            self._txn.mkdir(new.path, parents=True, exist_ok=True)
        if removed:  # a separate operation, because old and new keys together may exceed the limit of one
            self._txn.set_metadata(new.path, removed)
        if has_attributes:
            self._txn.set_metadata(new.path, new.metadata, content_type=new.content_type)
        if changes_flag:
            self._txn.set_public(new.path, is_public)

    async def _add_file(self, new: TreeEntry, content: StagedContent) -> None:
        path = new.path
        kind = new.content_type
        metadata = new.metadata
        public = self._wants_public(new)
        json_bytes = len(msgspec.json.encode((path, kind, metadata, new.version_id)))
        if isinstance(content, bytes):
            # While the step may still be a single transaction, contents that do not fit in the request become uploads.
            if self._is_split:
                json_bytes += len(content)
            await self._commit_if_transaction_full(1, json_bytes)
            self._txn.write(path, content, content_type=kind, metadata=metadata, parents=True, public=public)
        elif self._is_undo and isinstance(old := content[0], Slice) and old.at is not None:
            count = 2 if public else 1  # with ``_publish_reverted_file``
            await self._commit_if_transaction_full(count, count * json_bytes)
            self._txn.operations.append(RevertOperation(path=path, revision=old.at))
        elif len(content) == 1 and isinstance(held := content[0], Held):  # one upload has the whole file
            await self._commit_if_transaction_full(1, json_bytes)
            operation = WriteOperation(
                path=path,
                upload=held.upload,
                size=new.size,
                content_type=kind,
                metadata=metadata,
                parents=True,
                public=public or None,
            )
            self._txn.operations.append(operation)
        else:
            for part in content:
                json_bytes += _OPERATION_JSON_BYTES // 3
                if isinstance(part, Slice):  # it names the file that it is taken from
                    json_bytes += len(path.encode())
            if new.size <= limits.INLINE_BYTES_MAX:  # stored in the log
                json_bytes += new.size
            await self._commit_if_transaction_full(1, json_bytes)
            self._txn.compose(path, content, content_type=kind, metadata=metadata, parents=True, public=public)
            self._composed_files += 1
        if new.version_id:
            self._txn.set_version_id(new.version_id)
        if not self._is_undo and is_replicated(path, self.target.locked_at_source):
            self._txn.set_imported(new.created_ms, new.modified_ms)  # it gets the source's lock instead of the default
        if not self._is_undo and file_record(new).loses_etag:
            self.target.lost_etags += 1
        self._file_bytes += new.size

    async def _commit_if_transaction_full(self, operations: int, json_bytes: int) -> None:
        """Commit the current transaction first if these operations would not fit into it."""
        json_bytes += operations * _OPERATION_JSON_BYTES
        is_full = (
            len(self._txn.operations) + operations > limits.TRANSACTION_OPERATIONS_MAX
            or self._json_bytes + json_bytes > _JSON_BYTES_MAX
            or self._composed_files >= _COMPOSED_FILES_MAX
        )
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
    is_directory_copy = change.change == "copied" and change.type == "directory"
    if change.version_id and not is_directory_copy:
        txn.set_version_id(change.version_id)


async def undo_unpublished_changes(target: Standby, marker: Marker) -> None:
    """Revert the standby to the tree that its readers see, using its own history, and store ``marker``."""
    shown = RemoteTree(target.client, target.status.shown)
    step = ReplicationStep(SourceReader(target.client, BandwidthLimiter(()), 1), target, target.marker.goal)
    for root in marker.paths:
        await step.add_subtree_differences(shown, root)
    await step.finish(marker)
