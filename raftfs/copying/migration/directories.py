"""Keys that end in a slash, which are directories in raftfs, and empty directories, which S3 lists as such keys."""

from contextlib import aclosing, suppress
from dataclasses import dataclass

from msgspec.structs import replace

from raftfs import errors
from raftfs.client import Transaction
from raftfs.client.export_pages import TreeAuthor, TreeEntry
from raftfs.common import paths
from raftfs.common.buckets import NULL_ID
from raftfs.copying.migration.objects import VERSION_ERRORS, ObjectReader
from raftfs.copying.migration.pairing import KeyPair
from raftfs.copying.migration.report import (
    CHANGED_IN_TARGET,
    DELETED_AT_SOURCE,
    IMPORTER,
    NOT_IN_SOURCE,
    ONLY_IN_TARGET,
    ImportRun,
)
from raftfs.copying.migration.settings import SourceBucket
from raftfs.copying.portable.versions import DirectoryRecord
from raftfs.interfaces.s3.protocol.attributes import CONTENT_TYPE_KEY, DEFAULT_CONTENT_TYPE, DIRECTORY_FLAG


async def plan_directory_key(run: ImportRun, reader: ObjectReader, pair: KeyPair) -> DirectoryRecord | None:
    """Return the record for a key that ends in a slash, if the cluster lacks it and it may be written."""
    path = pair.present.path
    name = f"{path[1:]}/"
    latest = pair.listed[-1]
    if len(pair.listed) > 1 or latest.is_marker or latest.id not in (None, NULL_ID):
        run.add_difference("key", name, "its version IDs are left out: a directory has no versions in raftfs")
    if latest.is_marker:
        return None
    try:
        described = await reader.describe(latest, reader.partial_record(latest, is_last=True))
    except VERSION_ERRORS as error:
        run.add_difference("key", name, error.detail)
        return None
    if described.lock is not None:
        run.add_difference("key", name, "its lock is left out: a directory cannot be locked in raftfs")
    content_type = described.content_type or DEFAULT_CONTENT_TYPE
    metadata = described.metadata | {DIRECTORY_FLAG: "true", CONTENT_TYPE_KEY: content_type}
    record = DirectoryRecord(
        path=path, modified_ms=latest.modified_ms, metadata=metadata, public=described.public, author=IMPORTER
    )
    try:
        entry = await run.target.stat(path, author=True)
    except errors.NotFound, errors.NotADirectory:
        return record
    record = replace(record, public=reader.with_skipped_acl(described, is_copy_public=entry.public).public)
    if (entry.metadata, entry.public, entry.modified_ms) == (metadata, record.public, record.modified_ms):
        return None
    author = None if entry.author is None else TreeAuthor(entry.author.type, entry.author.name)
    if entry.metadata and not run.may_change(author) and run.mode != "verify":
        run.add_difference("key", name, CHANGED_IN_TARGET)
        return None
    return record


@dataclass
class _OpenDirectory:
    entry: TreeEntry
    is_empty: bool = True


class DirectoryCleaner:
    """Finds the directories that S3 lists as keys although the source has no such key. Those that deletions have left
    empty are removed; those that were keys of their own are treated like deleted objects."""

    def __init__(self, run: ImportRun, bucket: SourceBucket, reader: ObjectReader) -> None:
        self._run = run
        self._bucket = bucket
        self._reader = reader
        self._ancestors = list[_OpenDirectory]()

    async def clean(self) -> None:
        with suppress(errors.NotFound):  # a dry run has not created the bucket
            async with aclosing(self._run.target._export_pages(self._bucket.path)) as pages:
                async for page in pages:
                    for entry in page.entries:
                        await self._visit(entry)
        while len(self._ancestors) > 1:
            await self._leave_directory()

    async def _visit(self, entry: TreeEntry) -> None:
        """An export lists each directory directly before all that is below it."""
        while len(self._ancestors) > 1 and not paths.is_inside(entry.path, self._ancestors[-1].entry.path):
            await self._leave_directory()
        if entry.type == "directory":
            self._ancestors.append(_OpenDirectory(entry))
        elif self._ancestors:
            self._ancestors[-1].is_empty = False

    async def _leave_directory(self) -> None:
        directory = self._ancestors.pop()
        is_key = DIRECTORY_FLAG in directory.entry.metadata
        is_removed = (is_key or directory.is_empty) and await self._remove_if_surplus(directory, is_key=is_key)
        if not is_removed:
            self._ancestors[-1].is_empty = False

    async def _remove_if_surplus(self, directory: _OpenDirectory, *, is_key: bool) -> bool:
        """Return True if the directory no longer exists."""
        run = self._run
        entry = directory.entry
        name = f"{entry.path[1:]}/"
        try:
            if is_key and await self._reader.exists(name.partition("/")[2], None):
                return False
        except VERSION_ERRORS as error:
            run.add_difference("key", name, error.detail)
            return False
        # Deleting a marker restores the file's parents in the name of the import's token, so their author says little.
        is_bare = not entry.metadata and not entry.public
        if run.mode == "verify":
            run.add_difference("key", name, NOT_IN_SOURCE)
        elif not run.may_change(entry.author) and not is_bare:
            run.add_difference("key", name, ONLY_IN_TARGET)
        elif not run.deletes and (is_key or entry.author != IMPORTER):
            run.add_difference("key", name, DELETED_AT_SOURCE)
        else:
            is_done = run.mode == "dry-run" or await self._remove_key(directory, name)
            if is_done and is_key:
                run.report.deleted += 1
            return is_done and directory.is_empty
        return False

    async def _remove_key(self, directory: _OpenDirectory, name: str) -> bool:
        entry = directory.entry
        changes = Transaction()
        if directory.is_empty:
            changes._rmdir_unless_configured(entry.path, entry.revision)
        else:
            changes.set_metadata(entry.path, dict.fromkeys(entry.metadata), if_match=entry.revision)
            if entry.public:
                changes.set_public(entry.path, False)
            changes._attribute_to(IMPORTER)
        try:
            await self._run.target._commit(changes)
        except (errors.DirectoryNotEmpty, errors.PreconditionFailed, errors.NotFound, errors.ObjectLocked) as error:
            self._run.add_difference("key", name, f"it cannot be deleted in raftfs ({error.code})")
            return False
        except errors.Conflict as error:
            self._run.add_difference("key", name, f"it was not deleted, because {error.detail}")
            return False
        return True
