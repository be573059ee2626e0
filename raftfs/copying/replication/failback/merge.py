"""Merges the old source's unreplicated changes into the promoted cluster in a failback. A merge is safe to repeat."""

import itertools
import logging
from collections.abc import Sequence
from contextlib import aclosing, suppress
from typing import Final

from raftfs.client import Transaction
from raftfs.client.api.transfer import for_each
from raftfs.client.checksums import restated_checksums
from raftfs.client.export_pages import TreeAuthor, TreeEntry
from raftfs.client.http.request import IS_EXACT_COPY
from raftfs.client.http.uploading.private_uploads import Renewer
from raftfs.client.synchronization.tree_comparison import EntryDiff, RemoteTree, diff_trees
from raftfs.common import buckets, paths
from raftfs.common.disk.file_attributes import undo_inherited
from raftfs.common.net.tokens import public_share_name
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.copying.backup.locks import add_protection
from raftfs.copying.replication.failback.restrictions import added_restrictions
from raftfs.copying.replication.failback.selection import Selection, top_level_path
from raftfs.copying.replication.failback.trees import has_become_private, is_same_ignoring_chunking, is_untouched
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import UNREADABLE_ERRORS, SourceReader, upload_missing_chunks
from raftfs.copying.replication.files.etags import is_same_except_etag
from raftfs.errors import (
    AlreadyExists,
    DirectoryNotEmpty,
    InvalidPath,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    ObjectLocked,
    PreconditionFailed,
)
from raftfs.models import Author
from raftfs.models.transactions import RemoveOperation, TransactionResult

log = logging.getLogger(__name__)

_MERGE_GROUP_FILES: Final = 100
_CONCURRENT_CHANGE_ERRORS: Final = (PreconditionFailed, AlreadyExists, IsADirectory, NotADirectory)


def _is_unchanged(new: TreeEntry, old: TreeEntry) -> bool:
    return is_same_except_etag(new, old) and not has_become_private(new, old)


class FailbackMerge:
    """Merges the selected changes. Clients keep writing to the promoted cluster, so every change is conditional.
    Without a common tree, nothing is removed or replaced. ``name`` is added to the file names of conflict copies.

    - ``unmerged``: the top-level paths that may have changes left.
    - ``incomplete``: the named paths in which something could not be merged.
    """

    def __init__(self, reader: SourceReader, selection: Selection, name: str) -> None:
        self._reader = reader
        self._selection = selection
        self._name = name
        self._trees = selection.trees
        self._old_tree, self._common, self._promoted = selection.trees
        self._checked_buckets = set[str]()
        self.unmerged = set[str]()
        self.incomplete = set[str]()

    async def run(self, roots: Sequence[str]) -> None:
        for root in roots:
            await self._merge_tree(root)

    async def _merge_tree(self, root: str) -> None:
        base = self._common or await self._trees.current()
        files: list[EntryDiff] = []
        made_private: list[TreeEntry] = []  # applied last, because a merged file is private anyway
        async with aclosing(diff_trees(self._old_tree, base, root, _is_unchanged)) as found:
            async for new, old, revision in found:
                either = new or old
                assert either is not None
                if reason := path_too_long_message(either.path):
                    if await self._selects(either.path):
                        self._skip(either.path, reason)
                    continue
                if new is None:
                    await self._merge_removal(either.path)
                    continue
                if old is not None and has_become_private(new, old):
                    made_private.append(old)
                    if is_same_except_etag(new, old):
                        continue
                common = old if self._common else None
                if new.type == "directory":
                    await self._visit_directory(new, common)
                elif await self._selects(new.path):
                    await self._warn_of_deleted_bucket(new.path)
                    files.append(EntryDiff(new, common, revision))
                if len(files) >= _MERGE_GROUP_FILES:
                    await for_each(files, self._merge_file, self._reader.jobs)
                    files.clear()
        await for_each(files, self._merge_file, self._reader.jobs)
        if self._selection.remainder is None:  # revocations are merged only once
            await for_each(made_private, self._make_private, self._reader.jobs)

    async def _selects(self, path: str) -> bool:
        """Return True if the change at a path is to be merged, and otherwise take note of it."""
        if await self._selection.merges(path):
            return True
        if self._selection.is_pending(path):
            self.unmerged.add(top_level_path(path))
        return False

    async def _visit_directory(self, new: TreeEntry, old: TreeEntry | None) -> None:
        is_selected = await self._selects(new.path)
        if not is_selected and self._selection.leads_to_named_path(new.path):  # a new bucket needs its settings
            is_selected = not await self._promoted.exists(new.path)
        if is_selected:
            await self._warn_of_deleted_bucket(new.path)
            await self._merge_directory(new, old)
        if self._selection.remainder is None and buckets.is_bucket_path(new.path):
            await self._restrict_public_access(new, old)

    async def _restrict_public_access(self, new: TreeEntry, old: TreeEntry | None) -> None:
        present = await (await self._trees.current()).entry(new.path)
        if present is None or not (settings := added_restrictions(new, old, present)):
            return
        txn = Transaction()
        txn.configure_bucket(new.path, if_match=present.revision, **settings)  # the replicator retries a conflict
        await self._commit(txn, new.author)
        log.warning("%s restricted public access to %s: did so on the other cluster too", self._name, new.path)

    async def _commit(self, txn: Transaction, author: Author | TreeAuthor | None) -> TransactionResult:
        txn._attribute_to(author)
        return await self._promoted._commit(txn)

    async def _remove(self, operation: RemoveOperation) -> None:
        txn = Transaction()
        txn.operations.append(operation)
        await self._commit(txn, await self._find_remover(operation.path))

    async def _find_remover(self, path: str) -> Author | None:
        """Return who deleted a path on the old source, if its history still says so."""
        with suppress(NotFound, NotADirectory):
            for version in (await self._reader.source.history.list(path, limit=1)).versions:
                return version.ended_by
        return None

    def _skip(self, path: str, reason: str) -> None:
        for named in self._selection.named:
            if paths.is_inside(path, named):
                self.incomplete.add(named)
                self.unmerged.add(top_level_path(path))
        snapshot = f"returned-at-r{self._old_tree.revision}"
        log.error("%s is NOT merged, and is kept only in the snapshot %s of %s: %s", path, snapshot, self._name, reason)

    async def _warn_of_deleted_bucket(self, path: str) -> None:
        """Unreplicated writes are never dropped, even if that brings back the directory that they were made in."""
        bucket = buckets.bucket_of(path)
        if bucket is None or self._common is None or bucket in self._checked_buckets:
            return
        self._checked_buckets.add(bucket)
        if await self._common.entry(bucket) is not None and not await self._promoted.exists(bucket):
            log.warning(
                "%s was deleted after the failover, but comes back with only the unreplicated changes of %s: delete it "
                "again if they are not needed",
                bucket,
                self._name,
            )

    async def _make_private(self, entry: TreeEntry) -> None:
        """Revoke public access to an entry, unless the promoted cluster has replaced its data since."""
        present = await (await self._trees.current()).entry(entry.path)
        if present is None or not present.public or (present.type, present.chunks) != (entry.type, entry.chunks):
            return
        with suppress(NotFound, NotADirectory):
            await self._promoted.shares._remove_acl(entry.path)
            log.warning("%s made %s private: made it private on the other cluster too", self._name, entry.path)

    async def _merge_removal(self, path: str) -> None:
        """Remove what the old source removed, except entries that the promoted cluster has changed or added."""
        if self._common is None:
            return
        is_selected = await self._selects(path)
        if not is_selected and not self._selection.leads_to_named_path(path):
            return
        directories = []
        removed = 0
        async with aclosing(self._common.entries(path)) as entries:
            async for entry in entries:
                if path_too_long_message(entry.path):  # it remains, like a file that the promoted cluster has changed
                    continue
                if not await self._selects(entry.path):
                    continue
                if entry.type == "directory":
                    directories.append(entry.path)
                elif await self._remove_if_untouched(entry):
                    removed += 1
        for directory in reversed(directories):
            with suppress(NotFound, NotADirectory, DirectoryNotEmpty, ObjectLocked):
                await self._remove(RemoveOperation(path=directory, type="directory"))
        remains = await (await self._trees.current()).entry(path) is not None
        if not remains and self._selection.remainder is not None and path in directories:
            await self._end_public_access(path)
        note = ", keeping those that have changed since" if remains and is_selected else ""
        log.info("%s deleted %s: deleted %d files on the other cluster%s", self._name, path, removed, note)

    async def _remove_if_untouched(self, common: TreeEntry) -> bool:
        present = await (await self._trees.current()).entry(common.path) if common.public else common
        if present is not None and is_untouched(present, common):
            with suppress(NotFound, *_CONCURRENT_CHANGE_ERRORS):
                await self._remove(RemoveOperation(path=common.path, type="file", if_match=present.revision))
                return True
        return False

    async def _end_public_access(self, path: str) -> None:
        """The failback has left a deleted bucket its policy and ACL, which a new directory would inherit."""
        if not buckets.is_bucket_path(path) or not await self._selection.is_in_bucket(path):
            return
        await self._promoted.buckets.set_policy(path[1:], None)
        with suppress(NotFound):
            await self._promoted.shares.delete(public_share_name(path))

    async def _merge_directory(self, new: TreeEntry, old: TreeEntry | None) -> None:
        """Create the directory and merge its metadata. If both clusters changed a key, the promoted cluster wins."""
        if old is not None and not await self._promoted.exists(new.path):
            return  # the promoted cluster has deleted it, and a change of metadata is no reason to bring it back
        before = {} if old is None else old.metadata
        with suppress(NotFound, *_CONCURRENT_CHANGE_ERRORS):  # its files will be written under another path
            (txn := Transaction()).mkdir(new.path, parents=True, exist_ok=True)
            await self._commit(txn, new.author)
            theirs = await self._promoted.stat(new.path)
            keys = [key for key in before.keys() | new.metadata.keys() if theirs.metadata.get(key) == before.get(key)]
            if buckets.is_bucket_path(new.path):
                changed = [key for key in keys if new.metadata.get(key) != before.get(key)]
                await self._merge_bucket_settings(new, changed)
                keys = [key for key in keys if key not in buckets.RESERVED_KEYS]
            for changes in (
                {key: None for key in keys if key not in new.metadata},
                {key: new.metadata[key] for key in keys if key in new.metadata},
            ):
                if changes:
                    with suppress(ObjectLocked):  # the versioning of a bucket with object lock cannot change
                        (txn := Transaction()).set_metadata(new.path, changes)
                        await self._commit(txn, new.author)

    async def _merge_bucket_settings(self, new: TreeEntry, keys: Sequence[str]) -> None:
        """Give a bucket those of the old source's settings that are stored under ``keys``."""
        for name, key in buckets.SETTING_KEYS.items():
            if key not in keys:
                continue
            try:
                txn = Transaction()
                txn.configure_bucket(new.path, **{name: buckets.decode_setting(new.metadata, name)})
                with IS_EXACT_COPY.set(True):
                    await self._commit(txn, new.author)
            except (buckets.MalformedSetting, InvalidRequest, ObjectLocked) as error:
                self._skip(new.path, f"its setting {name} was rejected: {error}")

    async def _merge_file(self, difference: EntryDiff) -> None:
        new, old, _ = difference
        assert new is not None
        try:
            if old is not None and self._common is not None and await is_same_ignoring_chunking(new, self._common, old):
                return
            is_new_version = old is None or old.version_id != new.version_id
            version_id = new.version_id if is_new_version else None
            while True:
                try:
                    return await self._write_file_or_conflict_copy(new, old, version_id)
                except AlreadyExists:  # the path may have had this version already
                    version_id = None
                except _CONCURRENT_CHANGE_ERRORS:
                    pass
        except (*UNREADABLE_ERRORS, InvalidPath) as error:  # the name of a conflict copy can be too long
            self._skip(new.path, error.detail)

    async def _write_file_or_conflict_copy(self, new: TreeEntry, old: TreeEntry | None, version_id: str | None) -> None:
        """Write a file at its own path, or as a conflict copy if the promoted cluster has changed that path too."""
        now = await self._trees.current()
        for number in itertools.count():
            path = await self._choose_destination_path(now, new.path, number)
            theirs = await now.entry(path)
            if theirs is not None and await is_same_ignoring_chunking(new, now, theirs):
                return
            expected = old if path == new.path else None
            if is_untouched(theirs, expected):
                break
        reused = theirs if path == new.path else None
        renewer = Renewer(now.client._transport)
        difference = EntryDiff(new, reused, self._old_tree.revision)
        (content,) = await upload_missing_chunks(self._reader, now, [difference], renewer)
        txn = Transaction()
        (txn.write if isinstance(content, bytes) else txn.compose)(
            path,
            content,  # type: ignore[arg-type]
            content_type=new.content_type,
            metadata=new.metadata,
            parents=True,
            if_absent=theirs is None,
            if_match=None if theirs is None else theirs.revision,
        )
        if version_id not in (None, buckets.NULL_ID):  # null would replace the promoted cluster's null version
            txn.set_version_id(version_id)
        changes = undo_inherited(new.metadata, {} if theirs is None else theirs.metadata)
        changes |= restated_checksums(new.metadata)
        if changes:
            txn.set_metadata(path, changes)
        written = (await self._commit(txn, new.author)).results[-1]
        renewer.stop()
        await self._copy_lock(new.path, path, written.revision)
        if new.public:
            log.warning("%s is merged as a private file, although it was public on %s", path, self._name)
        if path == new.path:
            log.info("%s wrote %s: copied it to the other cluster", self._name, path)
        else:
            log.warning("both clusters changed %s: the version from %s is saved as %s", new.path, self._name, path)

    async def _copy_lock(self, old_path: str, path: str, revision: FileRevision) -> None:
        lock = (await self._reader.source.stat(old_path, at=self._old_tree.revision)).object_lock
        if lock is None:
            return
        try:
            present = (await self._promoted.stat(path, at=StoreRevision(revision))).object_lock
            await add_protection(self._promoted, path, revision, present, lock)
        except (InvalidRequest, NotFound, ObjectLocked) as error:
            log.warning("%s is merged without its object lock: %s", path, error.detail)

    async def _choose_destination_path(self, now: RemoteTree, path: str, attempt: int) -> str:
        """Return the file's own path for attempt 0, and conflict names for later attempts. If the promoted cluster has
        a file where a parent directory should be, that directory gets a conflict name."""
        for above in [*paths.ancestors(path)][-2::-1]:
            for number in itertools.count():
                entry = await now.entry(other := self._conflict_name(above, number))
                if entry is None or entry.type == "directory":
                    break
            if number:
                return await self._choose_destination_path(now, other + path.removeprefix(above), attempt)
        return self._conflict_name(path, attempt)

    def _conflict_name(self, path: str, number: int) -> str:
        return paths.with_name_suffix(path, self._name if number == 1 else f"{self._name} {number}") if number else path
