"""Restores a bucket that a running cluster lacks, with its versions, locks and configuration.

The steps and the writers are those of ``cluster_restore``, and each can be repeated. Unlike there, the cluster has
other data and other writers, and it can still have old versions under the bucket's name. They all stay.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import aclosing, closing
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftfs.client import AsyncClient, Transaction
from raftfs.client.api.omissions import Omissions as UnreadableFiles
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.client.threads import run_in_thread
from raftfs.common import buckets, paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine, FileLine, VersionLine
from raftfs.copying.backup.restoring import bucket_configuration
from raftfs.copying.backup.restoring.configuration_restore import describe_paused_rules
from raftfs.copying.backup.restoring.file_restore import Existing
from raftfs.copying.backup.restoring.public_access import describe_exposure
from raftfs.copying.backup.restoring.version_restore import (
    NOT_KEPT,
    WITHOUT_HISTORY,
    add_history,
    as_version,
    describe_missing_locks,
    lock_in_force,
    pair_with_cluster_histories,
    report_lost_etags,
    warn_of_compliance_mode,
)
from raftfs.copying.backup.tree_comparison import Mismatches, Root, current_tree, matches_backup, pair_with_cluster
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import prepare_for_data, skip_counters, write_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_export import export_versions
from raftfs.copying.portable.version_writer import VersionWriter, WriteFailure, match_versions
from raftfs.copying.portable.versions import VersionRecord
from raftfs.errors import AlreadyExists, Conflict, RaftfsError
from raftfs.models.configuration import Configuration

UNFINISHED_KEY: Final = "unfinished-restore"
"""In the metadata of the bucket's directory from its creation until the last write. The value names the backup and its
bucket. It proves that this restore has created the bucket, so that a repeated one may overwrite the configuration."""


class BucketOptions(NamedTuple):
    """``object_lock`` is None if the user has not chosen."""

    existing: Existing
    object_lock: bool | None
    history: bool
    concurrency: int


class BucketRestore:
    """Requires ``admin:/``. Call ``inspect_cluster``, ``run`` and ``raise_if_anything_failed``."""

    def __init__(
        self, client: AsyncClient, contents: BackupContents, root: Root, omissions: Omissions, options: BucketOptions
    ) -> None:
        self._client = client
        self._contents = contents
        self._root = root
        self._omissions = omissions
        self._options = options
        self._mark = f"{contents.info.name} {root.top}"
        self._is_resumed = False
        self._with_locks = options.object_lock is not False
        self._configuration = Configuration()
        self._files = 0
        self._longest_history = 0
        self._failed = UnreadableFiles()
        self._taken = set[str]()  # the paths of the backup's current files at which another client has written
        self.revision = StoreRevision(0)  # at which the files were verified
        self.size = 0
        self.written = 0
        self.same = 0
        self.versions = 0
        self.notes: list[str] = []

    @property
    def skipped(self) -> int:
        return len(self._taken)

    # The bucket in the backup, with the paths of the target

    def _entries(self) -> Iterator[EntryLine]:
        """Yield the bucket's directory, and then all that it contains."""
        is_inside = False
        with closing(self._contents.entries()) as lines:
            for line in lines:
                if (path := self._root.relocate(line.path)) is not None:
                    is_inside = True
                    yield replace(line, path=path, public=False)
                elif is_inside:
                    return

    def _all_histories(self) -> Iterator[list[VersionLine]]:
        for history in self._contents.histories():
            path = self._root.relocate(history[0].path)
            if path is not None and path != self._root.target:  # a file may once have had the bucket's name
                yield [self._relocate_version(line, path) for line in history]

    def _relocate_version(self, line: VersionLine, path: str) -> VersionLine:
        return replace(line, record=replace(line.record, path=path, public=False))

    def _histories(self) -> Iterator[list[VersionLine]]:
        for history in self._all_histories():
            if self._options.history:
                yield history
            elif history[-1].record.is_current:
                yield history[-1:]

    def _first_entry(self) -> EntryLine | None:
        return next(self._entries(), None)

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
        line = await run_in_thread(self._first_entry)
        if not isinstance(line, DirectoryLine):
            return False
        if present is not None:
            self._require_own_mark(present.metadata[UNFINISHED_KEY])
            self._is_resumed = True
        if mark := line.metadata.get(UNFINISHED_KEY):
            self.notes.append(
                f"{top} may be incomplete in this backup, because it was an unfinished restore: for all of it, restore "
                f"it with --backup {mark.partition(' ')[0]}"
            )
        if self._options.object_lock is None and top != target and await tree.entry(top) is not None:
            self._with_locks = False  # a copy next to the original must not become undeletable by default

        cluster = await read_configuration(self._client, Omissions(), bucket_configuration.SURROUNDING_SECTIONS)
        self._choose_configuration(replace(line, path=top), cluster)
        obstacles = bucket_configuration.describe_due_rules(target, await run_in_thread(self._measure), cluster)
        obstacles += describe_exposure(target, self._configuration, cluster)
        if not self._is_resumed:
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

    def _choose_configuration(self, line: DirectoryLine, cluster: Configuration) -> None:
        wanted = bucket_configuration.bucket_configuration(self._contents, line, self._root, cluster, self._omissions)
        if not self._with_locks:
            for lock in wanted.locks or ():
                self._omissions.add("object lock configuration", self._why_no_locks, lock.path)
            wanted = wanted.model_copy(update={"locks": []})
        self._configuration = wanted

    @property
    def _why_no_locks(self) -> str:
        return describe_missing_locks(self._options.object_lock)

    def _measure(self) -> int:
        """Count the files and versions, and return the time of the oldest. Blocks."""
        oldest_ms = int(time.time() * 1000)
        for line in self._entries():
            if isinstance(line, FileLine):
                self._files += 1
                self.size += line.size
                oldest_ms = min(oldest_ms, line.modified_ms)
        for history in self._histories():
            self._longest_history = max(self._longest_history, len(history))
            oldest_ms = min(oldest_ms, *(line.record.modified_ms for line in history))
        return oldest_ms

    # Writing

    async def run(self, report: ProgressCallback | None) -> None:
        if self._with_locks:
            await run_in_thread(warn_of_compliance_mode, (line for history in self._histories() for line in history))
        await self._create_bucket()
        await self._restore_directories()
        await self._prepare_for_data(self._configuration)
        await self._restore_current_files(Tally(report, self.size, self._files))
        await self._restore_histories()
        await self._count_versions()
        await self._verify_tree()
        await write_configuration(self._client, self._configuration, self._omissions, replace=True, pause_rules=True)
        self.notes += await describe_paused_rules(self._client, self._root.target)
        self.written += await self._restore_directories()  # again, because adding entries has changed their times
        if not (self._failed.errors or self._has_unresolved_conflicts):
            await self._finish()

    async def _create_bucket(self) -> None:
        if await self._client.revision() < self._contents.info.revision:
            # Another cluster has derived ETags, and the version IDs of older gateways, from these revisions.
            await skip_counters(self._client, self._contents.counters, self._omissions)
        tx = Transaction()
        tx.mkdir(self._root.target, exist_ok=self._is_resumed)
        tx.set_metadata(self._root.target, {UNFINISHED_KEY: self._mark})
        # Old versions go beneath the current files. They must also be above those of a deleted bucket with this name,
        # or a history policy would count these as the newer ones.
        tx.revision_floor = StoreRevision(await self._client.revision() + self._longest_history)
        await self._client._commit(tx)
        # With its creation time, the bucket owns the versions that it left at this name if it was renamed.
        line = await run_in_thread(self._first_entry)
        assert isinstance(line, DirectoryLine), "``inspect_cluster`` has checked it"
        async with VersionWriter(self._client) as writer:
            await writer.add_directory(replace(line.record(), metadata={UNFINISHED_KEY: self._mark}))

    async def _restore_directories(self) -> int:
        """Write the directories in the bucket, and return their number."""
        async with VersionWriter(self._client, on_failure=self._note_failure) as writer:
            for line in self._entries():
                if isinstance(line, DirectoryLine) and line.path != self._root.target:
                    await writer.add_directory(line.record())
        return writer.totals.directories

    async def _prepare_for_data(self, wanted: Configuration) -> None:
        """Notifications come last, because their receivers have seen these versions before."""
        silent = [one.model_copy(update={"notifications": None}) for one in wanted.buckets or ()]
        early = wanted.model_copy(update={"buckets": silent})
        rejected = Omissions()
        await prepare_for_data(self._client, early, rejected, replace=True)
        if rejected:  # versions might not last
            raise Conflict(
                f"the cluster has rejected {'; '.join(rejected.lines())}. Once that is resolved, repeat the restore"
            )

    async def _restore_current_files(self, tally: Tally) -> None:
        def count(path: str, records: Sequence[VersionRecord]) -> None:
            tally.add(path, sum(record.size for record in records), len(records))

        chunks = self._contents.chunks
        has_old_versions = await self._has_old_versions()
        async with VersionWriter(
            self._client,
            current="replace" if self._options.existing == "replace" else "add",
            on_failure=self._note_failure_of_file,
            on_done=count,
            concurrency=self._options.concurrency,
        ) as writer:
            for line in self._entries():
                if not isinstance(line, FileLine):
                    continue
                # To make an old version current again, the writer replaces it. That must not destroy an intact copy.
                if has_old_versions and (fault := await run_in_thread(chunks.find_fault, line.chunks)):
                    self._failed.add(line.path, fault)
                else:
                    await add_history(writer, chunks, line.path, [as_version(line)])
        self.written += writer.totals.written + writer.totals.updated
        self.same += writer.totals.same
        report_lost_etags(writer, self._omissions)

    async def _has_old_versions(self) -> bool:
        async with aclosing(export_versions(self._client, self._root.target)) as histories:
            return await anext(histories, None) is not None

    async def _restore_histories(self) -> None:
        """Add the noncurrent versions and the markers beneath the current files, and lock all versions."""
        async with VersionWriter(
            self._client,
            current="keep",
            locks=self._with_locks,
            on_failure=self._note_failure_of_version,
            concurrency=self._options.concurrency,
        ) as writer:
            for history in self._histories_to_add():
                await add_history(writer, self._contents.chunks, history[0].path, history)
        report_lost_etags(writer, self._omissions)
        await run_in_thread(self._report_omitted_parts)

    def _histories_to_add(self) -> Iterator[list[VersionLine]]:
        """The backup's version of a skipped file becomes an old version, so that its ID can still be read."""
        skipped = set() if self._has_unresolved_conflicts else set(self._taken)
        for history in self._histories():
            path = history[0].path
            if path in skipped:
                skipped.remove(path)
                yield [_as_noncurrent(line) for line in history]
            elif path not in self._taken and path not in self._failed.errors:
                yield history
        for line in self._entries() if skipped else ():
            if isinstance(line, FileLine) and line.path in skipped and line.version_id is not None:
                yield [_as_noncurrent(as_version(line))]

    def _report_omitted_parts(self) -> None:
        if self._options.history and self._with_locks:
            return
        for history in self._all_histories():
            path = history[0].path
            if not self._options.history:
                count = sum(not line.record.is_current for line in history)
                self._omissions.add("old version", WITHOUT_HISTORY, path, count=count)
            if not self._with_locks:
                count = sum(lock_in_force(line.record) is not None for line in history)
                self._omissions.add("lock", self._why_no_locks, path, count=count)

    async def _finish(self) -> None:
        """Give the bucket's directory its own metadata in place of the mark."""
        line = await run_in_thread(self._first_entry)
        assert isinstance(line, DirectoryLine), "``inspect_cluster`` has checked it"
        async with VersionWriter(self._client) as writer:
            await writer.add_directory(line.record())
        self.written += 1

    # Failures and verification

    def _note_failure(self, failure: WriteFailure) -> None:
        self._failed.add(failure.path, failure.error)

    def _note_failure_of_file(self, failure: WriteFailure) -> None:
        if isinstance(failure.error, Conflict):
            self._taken.add(failure.path)
        else:
            self._note_failure(failure)

    def _note_failure_of_version(self, failure: WriteFailure) -> None:
        is_null = failure.record is not None and failure.record.version_id == buckets.NULL_ID
        if is_null and isinstance(failure.error, AlreadyExists) and self._options.existing != "refuse":
            return  # a key has only one version with that ID; ``_count_versions`` reports the backup's
        self._note_failure(failure)

    @property
    def _has_unresolved_conflicts(self) -> bool:
        return bool(self._taken) and self._options.existing != "skip"

    async def _count_versions(self) -> None:
        """Count the backup's noncurrent versions that the cluster has. Report the others, and those of the cluster."""
        if self._contents.header.format == 1:
            return
        others = 0
        pairs = pair_with_cluster_histories(self._client, self._histories(), self._root.target)
        async with aclosing(pairs):
            async for wanted, present in pairs:
                copies = match_versions(wanted.records, present.versions)
                found = [copy for record, copy in zip(wanted.records, copies, strict=True) if not record.is_current]
                restored = len(found) - found.count(None)
                self.versions += restored
                others += sum(not record.is_current for record in present.records) - restored
                if wanted.path not in self._failed.errors:
                    self._omissions.add("old version", NOT_KEPT, wanted.path, count=found.count(None))
        if others > self.skipped:
            self.notes.append(
                f"{self._root.target} also has old versions or delete markers that the backup lacks, because the "
                "cluster has kept them under that name"
            )

    async def _verify_tree(self) -> None:
        cluster = await current_tree(self._client)
        target = self._root.target
        async with aclosing(pair_with_cluster(self._entries(), Root(target, target), cluster)) as pairs:
            async for pair in pairs:
                if not isinstance(pair.in_backup, FileLine) or pair.path in self._failed.errors:
                    continue
                if not await matches_backup(self._client, pair, cluster.revision):
                    self._taken.add(pair.path)
        self.revision = cluster.revision

    def raise_if_anything_failed(self) -> None:
        try:
            self._failed.raise_if_any()
        except RaftfsError as error:
            error.detail += (
                f". The rest of {self._root.target} was restored. Repeat the restore once that is resolved, or restore "
                "these paths from another backup"
            )
            raise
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
