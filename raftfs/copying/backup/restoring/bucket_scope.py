"""The scope of a bucket that a running cluster lacks.

The cluster has other data and other writers, and it can still have old versions under the bucket's name. They all stay.
"""

import time
from collections.abc import Iterator
from contextlib import aclosing
from typing import Final

from msgspec.structs import replace

from raftfs.client import Transaction
from raftfs.client.progress import Tally
from raftfs.client.threads import run_in_thread
from raftfs.common import buckets, paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.manifest import DirectoryLine, FileLine, VersionLine
from raftfs.copying.backup.restoring import bucket_configuration
from raftfs.copying.backup.restoring.complete_restore import CompleteRestore
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.backup.restoring.public_access import describe_exposure
from raftfs.copying.backup.restoring.version_restore import BackupWriter
from raftfs.copying.backup.tree_comparison import (
    BackupClusterPair,
    Mismatches,
    Root,
    current_tree,
)
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import prepare_for_data, skip_counters, write_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_export import export_versions
from raftfs.copying.portable.version_plan import CurrentFiles
from raftfs.copying.portable.version_writer import VersionWriter, WriteFailure
from raftfs.copying.portable.versions import DirectoryRecord
from raftfs.errors import AlreadyExists, Conflict
from raftfs.models.configuration import Configuration

UNFINISHED_KEY: Final = "unfinished-restore"
"""In the metadata of the bucket's directory from its creation until the last write. The value names the backup and its
bucket. It proves that this restore has created the bucket, so that a repeated one may overwrite the configuration."""


class BucketScope(CompleteRestore):
    """Call ``inspect_cluster`` first."""

    _directory: DirectoryRecord  # the bucket's own

    def __init__(self, job: RestoreJob, root: Root) -> None:
        super().__init__(job, root)
        self._mark = f"{job.contents.info.name} {root.top}"
        self._configuration = Configuration()
        self._files = 0
        self._size = 0
        self._longest_history = 0
        self._taken = set[str]()  # the paths of the backup's current files at which another client has written

    # Before the first write

    async def inspect_cluster(self) -> bool:
        """Return False unless the root is a bucket of the backup, and its target a bucket that is missing or that this
        restore has begun. Raises Conflict if the cluster would publish or delete what is restored."""
        top, target = self._root
        if not (buckets.is_bucket_path(top) and buckets.is_bucket_path(target)):
            return False
        tree = await current_tree(self._client)
        present = await tree.entry(target)
        if present is not None and (present.type != "directory" or UNFINISHED_KEY not in present.metadata):
            return False
        line = await run_in_thread(next, self._entries(), None)
        if not isinstance(line, DirectoryLine):
            return False
        self._directory = line.record()
        if present is not None:
            self._require_own_mark(present.metadata[UNFINISHED_KEY])
            self._is_unfinished = True
        if mark := line.metadata.get(UNFINISHED_KEY):
            self._job.notes.append(
                f"{top} may be incomplete in this backup, because it was an unfinished restore: for all of it, restore "
                f"it with --backup {mark.partition(' ')[0]}"
            )
        if self._job.object_lock is None and top != target and await tree.entry(top) is not None:
            self._with_locks = False  # a copy next to the original must not become undeletable by default

        cluster = await read_configuration(self._client, Omissions(), bucket_configuration.SURROUNDING_SECTIONS)
        original = replace(line, path=top)
        wanted = bucket_configuration.bucket_configuration(
            self._contents, original, self._root, cluster, self._omissions
        )
        self._configuration = self._without_unwanted_locks(wanted)
        obstacles = bucket_configuration.describe_due_rules(target, await run_in_thread(self._measure), cluster)
        obstacles += describe_exposure(target, self._configuration, cluster)
        if not self._is_unfinished:
            obstacles += bucket_configuration.describe_replaced_policies(self._configuration, cluster)
        if obstacles:
            raise Conflict(f"{'; '.join(obstacles)}. Nothing was written", outcome="not_applied")
        return True

    def _require_own_mark(self, mark: str) -> None:
        """A newer backup may have been made since, and contain the unfinished bucket."""
        if mark != self._mark:
            name, _, top = mark.partition(" ")
            raise Conflict(
                f"{self._root.target} is an unfinished restore of {top} from the backup {name}: finish it with "
                f"--backup {name}, or remove its metadata key {UNFINISHED_KEY} to keep it. Nothing was written",
                outcome="not_applied",
            )

    def _measure(self) -> int:
        """Count the files and versions, and return the time of the oldest. Blocks."""
        oldest_ms = int(time.time() * 1000)
        for line in self._entries():
            if isinstance(line, FileLine):
                self._files += 1
                self._size += line.size
                oldest_ms = min(oldest_ms, line.modified_ms)
        for history in self._histories():
            self._longest_history = max(self._longest_history, len(history))
            oldest_ms = min(oldest_ms, *(line.record.modified_ms for line in history))
        return oldest_ms

    # Writing

    async def _write_tree(self) -> None:
        await self._create_bucket()
        self._is_unfinished = True
        self._job.written += await self._write_directories()
        await self._prepare_for_data()
        await self._restore_current_files(Tally(self._job.report, self._size, self._files))
        self._job.size += self._size

    async def _create_bucket(self) -> None:
        if await self._client.revision() < self._contents.info.revision:
            # Another cluster has derived ETags, and the version IDs of older gateways, from these revisions.
            await skip_counters(self._client, self._contents.counters)
        tx = Transaction()
        tx.mkdir(self._root.target, exist_ok=self._is_unfinished)
        tx.set_metadata(self._root.target, {UNFINISHED_KEY: self._mark})
        # Old versions go beneath the current files. They must also be above those of a deleted bucket with this name,
        # or a history policy would count these as the newer ones.
        tx.revision_floor = StoreRevision(await self._client.revision() + self._longest_history)
        await self._client._commit(tx)
        # With its creation time, the bucket owns the versions that it left at this name if it was renamed.
        async with VersionWriter(self._client) as writer:
            await writer.add_directory(replace(self._directory, metadata={UNFINISHED_KEY: self._mark}))

    async def _prepare_for_data(self) -> None:
        """Notifications come last, because their receivers have seen these versions before."""
        wanted = self._configuration
        silent = [one.model_copy(update={"notifications": None}) for one in wanted.buckets or ()]
        early = wanted.model_copy(update={"buckets": silent})
        rejected = Omissions()
        await prepare_for_data(self._client, early, rejected, replace=True)
        if rejected:  # versions might not last
            raise Conflict(
                f"the cluster has rejected {'; '.join(rejected.lines())}. Once that is resolved, repeat the restore"
            )

    async def _restore_current_files(self, tally: Tally) -> None:
        chunks = self._contents.chunks
        has_old_versions = await self._has_old_versions()
        current: CurrentFiles = "replace" if self._job.existing == "replace" else "add"
        async with BackupWriter(
            self._job, current=current, on_failure=self._note_failure_of_file, tally=tally
        ) as writer:
            for line in self._entries():
                if not isinstance(line, FileLine):
                    continue
                # To make an old version current again, the writer replaces it. That must not destroy an intact copy.
                if has_old_versions and (fault := await run_in_thread(chunks.find_fault, line.chunks)):
                    self._failed.add(line.path, fault)
                else:
                    await writer.add_lines(line.path, [line.as_version()])
        self._job.written += writer.totals.written + writer.totals.updated
        self._job.same += writer.totals.same

    async def _has_old_versions(self) -> bool:
        async with aclosing(export_versions(self._client, self._root.target)) as histories:
            return await anext(histories, None) is not None

    def _histories_to_add(self) -> Iterator[list[VersionLine]]:
        """The backup's version of a skipped file becomes an old version, so that its ID can still be read."""
        skipped = set() if self._has_unresolved_conflicts else set(self._taken)
        for history in self._histories():
            path = history[0].path
            if path in skipped:
                skipped.remove(path)
                yield [_as_noncurrent(line) for line in history]
            elif path not in self._taken:
                yield history
        for line in self._entries() if skipped else ():
            if isinstance(line, FileLine) and line.path in skipped and line.version_id is not None:
                yield [_as_noncurrent(line.as_version())]

    async def _count_versions(self) -> int:
        surplus = await super()._count_versions()
        if surplus > len(self._taken):
            self._job.notes.append(
                f"{self._root.target} also has old versions or delete markers that the backup lacks, because the "
                "cluster has kept them under that name"
            )
        return surplus

    async def _write_configuration(self) -> None:
        await write_configuration(self._client, self._configuration, self._omissions, replace=True)

    async def _finish(self) -> None:
        """Give the bucket's directory its own metadata in place of the mark."""
        if not self._has_unresolved_conflicts:
            async with VersionWriter(self._client) as writer:
                await writer.add_directory(self._directory)
            self._job.written += 1
            self._job.skipped += len(self._taken)

    # Failures

    def _note_failure(self, failure: WriteFailure) -> None:
        # A key has only one version with the ID null. ``_count_versions`` reports the backup's.
        is_null = failure.record is not None and failure.record.version_id == buckets.NULL_ID
        if not (is_null and isinstance(failure.error, AlreadyExists) and self._job.existing != "refuse"):
            super()._note_failure(failure)

    def _note_failure_of_file(self, failure: WriteFailure) -> None:
        if isinstance(failure.error, Conflict):
            self._taken.add(failure.path)
        else:
            super()._note_failure(failure)

    def _note_difference(self, pair: BackupClusterPair) -> None:
        if isinstance(pair.in_backup, FileLine):
            self._taken.add(pair.path)

    @property
    def _has_unresolved_conflicts(self) -> bool:
        return bool(self._taken) and self._job.existing != "skip"

    @property
    def _advice_after_failure(self) -> str:
        return (
            f"The rest of {self._root.target} was restored. Repeat the restore once that is resolved, or restore these "
            "paths from another backup"
        )

    def raise_if_anything_failed(self) -> None:
        super().raise_if_anything_failed()
        if self._has_unresolved_conflicts:
            conflicts = Mismatches()
            for path in sorted(self._taken, key=paths.tree_order_key):
                conflicts.add(path)
            raise Conflict(
                f"another client has changed these files during the restore: {conflicts}. The rest of "
                f"{self._root.target} was restored. Repeat the restore with --skip to keep them, or with --replace"
            )


def _as_noncurrent(line: VersionLine) -> VersionLine:
    return replace(line, record=replace(line.record, is_current=False))
