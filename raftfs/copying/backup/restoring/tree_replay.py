"""Puts the trees of a backup into a cluster one after the other: each snapshot's, oldest first, then the current one.

A cluster can take a snapshot only of a tree that it has had. Only paths that the backup's snapshots have are ever
removed, and only while ``UNFINISHED_SNAPSHOTS`` shows that this restore has written them.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from raftfs import limits
from raftfs.client import Transaction
from raftfs.client.progress import Tally
from raftfs.common import buckets
from raftfs.copying.backup.archive.format_1 import build_bucket_record
from raftfs.copying.backup.archive.manifest import AbsentLine, Difference, DirectoryLine, EntryLine, FileLine
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.backup.restoring.public_access import select_denials
from raftfs.copying.backup.restoring.version_restore import BackupWriter
from raftfs.copying.portable.configuration_writer import prepare_for_data, write_configuration, write_snapshot
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_plan import CurrentFiles
from raftfs.copying.portable.version_writer import WriteFailure
from raftfs.errors import NotADirectory, NotFound
from raftfs.models.configuration import Configuration, SnapshotRecord

_REMOVALS_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 4


class TreeReplay:
    """``on_failure`` receives the files of the current tree that cannot be written."""

    def __init__(self, job: RestoreJob, on_failure: Callable[[WriteFailure], None]) -> None:
        self._job = job
        self._client = job.client
        self._contents = job.contents
        self._omissions = job.omissions
        self._on_failure = on_failure
        self._failed: dict[str, WriteFailure] = {}  # the paths at which the cluster differs from the last tree

    async def restore_snapshots(self, missing: Sequence[SnapshotRecord], *, is_empty: bool) -> None:
        """Create these snapshots, which are sorted by revision, without their locks. Then remove what the current tree
        lacks. Unless the cluster ``is_empty``, it can hold any mixture of the backup's trees."""
        previous = None
        for revision, snapshots in groupby(missing, key=lambda one: one.revision):
            if previous is not None or not is_empty:
                await self._remove_outdated_entries(previous, revision)
            await self._write(partial(self._snapshot_entries, previous, revision), "replace", self._note_failure)
            await self._take_snapshots(list(snapshots))
            previous = revision
        if previous is not None or not is_empty:
            await self._remove_outdated_entries(previous, self._contents.header.revision)

    async def restore_current_tree(self, tally: Tally) -> None:
        # Without snapshots, whatever the cluster has instead of a file was written by another client.
        current: CurrentFiles = "replace" if self._contents.snapshots.bases else "advance"
        await self._write(self._contents.entries, current, self._on_failure, tally)

    def _note_failure(self, failure: WriteFailure) -> None:
        self._failed[failure.path] = failure

    def _snapshot_entries(self, older: int | None, newer: int) -> Iterator[EntryLine]:
        """Yield the entries of the tree ``newer`` that differ from those of ``older``, or all of them."""
        lines: Iterable[Difference]
        if older is None:
            lines = self._contents.entries(newer)
        else:
            lines = (new for _, new in self._contents.snapshots.transitions(older, newer))
        for line in lines:
            if not isinstance(line, AbsentLine):
                # Clients can read this tree while it is the current one, but its flags may have been revoked since.
                yield replace(line, public=False)

    async def _take_snapshots(self, snapshots: list[SnapshotRecord]) -> None:
        revision = await self._client.revision()
        for snapshot in snapshots:
            if self._failed:  # a snapshot with other contents than the original is worse than none
                failure = next(iter(self._failed.values()))
                self._on_failure(failure._replace(path=f"{failure.path} in the snapshot {snapshot.name}"))
            else:
                unlocked = snapshot.model_copy(update={"locked": False})
                await write_snapshot(self._client, unlocked, revision, self._omissions)

    async def _write(
        self,
        read: Callable[[], Iterable[EntryLine]],
        current: CurrentFiles,
        on_failure: Callable[[WriteFailure], None],
        tally: Tally | None = None,
    ) -> None:
        """Write the directories, then the configuration of buckets, on which version IDs depend, then the files."""
        bucket_lines = []
        async with BackupWriter(self._job, on_failure=on_failure) as writer:
            for line in read():
                if isinstance(line, DirectoryLine):
                    # Its bucket has no public access block yet. The flag comes with the directory's final times.
                    await writer.add_directory(replace(line.record(), public=False))
                    if buckets.is_bucket_path(line.path):
                        bucket_lines.append(line)
        await self._configure_buckets(bucket_lines)
        async with BackupWriter(self._job, current=current, on_failure=on_failure, tally=tally) as writer:
            for line in bucket_lines:  # configuring them has changed their times and authors
                await writer.add_directory(line.record())
            for line in read():
                if isinstance(line, FileLine):
                    await writer.add_lines(line.path, [line.as_version()])

    async def _configure_buckets(self, lines: list[DirectoryLine]) -> None:
        """Give the buckets the settings in these lines, except for their final versioning, which cannot be removed
        again. What is rejected is reported later, when the whole configuration is written."""
        versioning = {one.path: one.versioning for one in self._contents.configuration.buckets or ()}
        records = []
        for line in lines:
            record = build_bucket_record(line, Omissions())
            records.append(record.model_copy(update={"versioning": versioning.get(line.path)}))
        await prepare_for_data(self._client, Configuration(buckets=records), Omissions(), replace=True)
        denials = select_denials(self._contents.configuration, {line.path for line in lines})
        await write_configuration(self._client, denials, Omissions(), replace=False)

    async def _remove_outdated_entries(self, older: int | None, newer: int) -> None:
        """Remove the entries that the tree ``newer`` lacks, or has with another type."""
        directories = []
        async with BackupWriter(self._job, current="replace") as writer:
            for old, new in self._contents.snapshots.transitions(older, newer):
                self._failed.pop(new.path, None)
                if not isinstance(new, FileLine) and any(isinstance(line, FileLine) for line in old):
                    await writer.add_lines(new.path, [])
                if not isinstance(new, DirectoryLine) and any(isinstance(line, DirectoryLine) for line in old):
                    directories.append(new.path)
        directories.reverse()  # children first
        for start in range(0, len(directories), _REMOVALS_MAX):
            await self._remove_empty_directories(directories[start : start + _REMOVALS_MAX])

    async def _remove_empty_directories(self, directories: list[str]) -> None:
        tx = Transaction()
        for path in directories:
            tx.rmdir(path)
        try:
            await self._client._commit(tx)
        except NotADirectory, NotFound:  # an interrupted restore has not created it, or has already removed it
            for path in directories:
                with suppress(NotADirectory, NotFound):
                    await self._client.rmdir(path)
