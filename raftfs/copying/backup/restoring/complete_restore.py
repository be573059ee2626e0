"""Restores a scope of a backup with its versions, their IDs, times and locks, and its configuration.

Every step can be repeated, so running it again resumes it. Locks come after the current files, and quotas and default
retentions come last, so that none of them acts on an unfinished restore. Corrupt data in the backup fails the restore
only after everything else has been restored.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Generator, Iterator
from contextlib import aclosing

from msgspec.structs import replace

from raftfs.client.api.omissions import Omissions as UnreadableFiles
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.client.threads import run_in_thread
from raftfs.common import paths
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.copying.backup.archive import format_1
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine, VersionLine
from raftfs.copying.backup.gaps import NOT_KEPT, WITHOUT_HISTORY
from raftfs.copying.backup.restoring.configuration_restore import describe_paused_rules
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.backup.restoring.version_restore import BackupWriter, lock_in_force, warn_of_compliance_mode
from raftfs.copying.backup.tree_comparison import (
    BackupClusterPair,
    Root,
    current_tree,
    matches_backup,
    pair_with_cluster,
)
from raftfs.copying.portable.version_export import export_versions, pair_histories
from raftfs.copying.portable.version_writer import VersionWriter, WriteFailure, match_versions
from raftfs.copying.portable.versions import KeyHistory, StoredVersion
from raftfs.errors import RaftfsError
from raftfs.models.configuration import Configuration


class CompleteRestore(ABC):
    """The procedure. A subclass is a kind of scope, and has checked that the cluster can take it before ``run``.
    Requires ``admin:/``."""

    def __init__(self, job: RestoreJob, root: Root) -> None:
        self._job = job
        self._client = job.client
        self._contents = job.contents
        self._omissions = job.omissions
        self._root = root
        self._with_locks = job.object_lock is not False
        self._is_unfinished = False  # the cluster has this restore's mark, so it may overwrite what is there
        self._failed = UnreadableFiles()

    async def run(self) -> None:
        """Call ``raise_if_anything_failed`` afterwards."""
        if self._contents.header.format == 1 and format_1.LIMITS_NOTE not in self._job.notes:
            self._job.notes.append(format_1.LIMITS_NOTE)
        if self._with_locks:
            await run_in_thread(warn_of_compliance_mode, (line for history in self._histories() for line in history))
        await self._write_tree()
        await self._restore_histories()
        await self._count_versions()
        if self._is_unfinished:
            await self._write_directories()  # again, because adding entries has changed their times
        await self._verify_tree()
        await self._write_configuration()
        self._job.notes += await describe_paused_rules(self._client, self._root.target)
        if not self._failed.errors:
            await self._finish()

    def raise_if_anything_failed(self) -> None:
        try:
            self._failed.raise_if_any()
        except RaftfsError as error:
            error.detail += f". {self._advice_after_failure}"
            raise

    # What each kind of scope decides

    @abstractmethod
    async def _write_tree(self) -> None:
        """Mark the restore as unfinished. Write the current tree, and the configuration on which versions depend."""

    @abstractmethod
    async def _write_configuration(self) -> None: ...

    @abstractmethod
    async def _finish(self) -> None:
        """Remove the mark."""

    @abstractmethod
    def _note_difference(self, pair: BackupClusterPair) -> None:
        """Another client has written to a path of the scope."""

    @property
    @abstractmethod
    def _advice_after_failure(self) -> str: ...

    # The scope in the backup, with the paths of the target

    def _entries(self) -> Generator[EntryLine]:
        for line in self._root.entries(self._contents.entries()):
            yield replace(line, public=line.public and self._publishes)

    def _all_histories(self) -> Iterator[list[VersionLine]]:
        for history in self._contents.histories():
            path = self._root.relocate(history[0].path)
            if path is not None and path != self._root.target:  # a file may once have had a bucket's name
                yield [self._relocate_version(line, path) for line in history]

    def _relocate_version(self, line: VersionLine, path: str) -> VersionLine:
        return replace(line, record=replace(line.record, path=path, public=line.record.public and self._publishes))

    def _histories(self) -> Iterator[list[VersionLine]]:
        for history in self._all_histories():
            if self._job.history:
                yield history
            elif history[-1].record.is_current:
                yield history[-1:]

    @property
    def _publishes(self) -> bool:
        """See ``public_access``."""
        return self._root.target == paths.ROOT

    def _without_unwanted_locks(self, configuration: Configuration) -> Configuration:
        if self._with_locks:
            return configuration
        for lock in configuration.locks or ():
            self._omissions.add("object lock configuration", self._job.why_no_locks, lock.path)
        return configuration.model_copy(update={"locks": []})

    # Steps

    async def _write_directories(self) -> int:
        """Return their number. That of a bucket has the mark, so ``_finish`` writes it."""
        async with VersionWriter(self._client, on_failure=self._note_failure) as writer:
            for line in self._entries():
                if isinstance(line, DirectoryLine) and (line.path != self._root.target or line.path == paths.ROOT):
                    await writer.add_directory(line.record())
        return writer.totals.directories

    async def _restore_histories(self) -> None:
        """Add the noncurrent versions and the markers beneath the current files, and lock all versions."""
        async with BackupWriter(
            self._job, current="keep", locks=self._with_locks, on_failure=self._note_failure
        ) as writer:
            for history in self._histories_to_add():
                path = history[0].path
                if path in self._failed.errors:  # its current file is missing, and must not become an old version
                    history = [line for line in history if not line.record.is_current]
                await writer.add_lines(path, history)
        if not (self._job.history and self._with_locks):
            await run_in_thread(self._report_unwanted_parts)

    def _histories_to_add(self) -> Iterator[list[VersionLine]]:
        return self._histories()

    def _report_unwanted_parts(self) -> None:
        for history in self._all_histories():
            path = history[0].path
            if not self._job.history:
                count = sum(not line.record.is_current for line in history)
                self._omissions.add("old version", WITHOUT_HISTORY, path, count=count)
            if not self._with_locks:
                count = sum(lock_in_force(line.record) is not None for line in history)
                self._omissions.add("lock", self._job.why_no_locks, path, count=count)

    async def _count_versions(self) -> int:
        """Count the backup's noncurrent versions that the cluster has, and report the others. Return the number of
        those that only the cluster has."""
        surplus = 0
        if self._contents.header.format == 1:
            return surplus
        async with aclosing(self._iter_history_pairs()) as pairs:
            async for wanted, present in pairs:
                copies = match_versions(wanted.records, present.versions)
                found = [copy for record, copy in zip(wanted.records, copies, strict=True) if not record.is_current]
                restored = len(found) - found.count(None)
                self._job.versions += restored
                surplus += sum(not record.is_current for record in present.records) - restored
                if wanted.path not in self._failed.errors:
                    self._omissions.add("old version", NOT_KEPT, wanted.path, count=found.count(None))
        return surplus

    async def _verify_tree(self) -> None:
        cluster = await current_tree(self._client)
        async with aclosing(self._iter_pairs(cluster)) as pairs:
            async for pair in pairs:
                has_failed = pair.path in self._failed.errors
                if not has_failed and not await matches_backup(self._client, pair, cluster.revision):
                    self._note_difference(pair)
        self._job.revision = cluster.revision

    def _note_failure(self, failure: WriteFailure) -> None:
        self._failed.add(failure.path, failure.error)

    def _iter_pairs(self, cluster: RemoteTree) -> AsyncGenerator[BackupClusterPair]:
        return pair_with_cluster(self._entries(), self._root.target, cluster)

    async def _iter_history_pairs(self) -> AsyncGenerator[tuple[KeyHistory, KeyHistory]]:
        """Yield the history of each path of the scope, in the backup and in the cluster."""

        async def read_backup() -> AsyncGenerator[KeyHistory]:
            for history in self._histories():
                versions = [StoredVersion(line.record, FileRevision(0), StoreRevision(0), 0) for line in history]
                yield KeyHistory(history[0].path, versions)

        in_cluster = export_versions(self._client, self._root.target)
        async with aclosing(read_backup()) as in_backup, aclosing(in_cluster):
            async for pair in pair_histories(in_backup, in_cluster):
                yield pair
