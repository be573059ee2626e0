"""The scope of a whole backup, which needs an empty cluster. Only it has snapshots, credentials and cluster settings.

Credentials come last, so that no application can use an unfinished restore.
"""

import time
from contextlib import aclosing, suppress
from typing import Final

from raftfs import limits
from raftfs.client.progress import Tally
from raftfs.client.synchronization.methods import Snapshots
from raftfs.client.threads import run_in_thread
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.manifest import AbsentLine, DirectoryLine, FileLine
from raftfs.copying.backup.gaps import CREATED_LATER, WITHOUT_HISTORY, WITHOUT_LOCK
from raftfs.copying.backup.progress_snapshots import UNFINISHED_RESTORE, UNFINISHED_SNAPSHOTS
from raftfs.copying.backup.restoring.complete_restore import CompleteRestore
from raftfs.copying.backup.restoring.configuration_restore import restore_configuration
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.backup.restoring.public_access import describe_exposure
from raftfs.copying.backup.restoring.tree_replay import TreeReplay
from raftfs.copying.backup.tree_comparison import (
    BackupClusterPair,
    Mismatches,
    Root,
    current_tree,
    describe_conflict,
)
from raftfs.copying.portable.configuration import SECTIONS, select_sections
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import (
    HAS_EXPIRED,
    prepare_for_data,
    skip_counters,
    write_configuration,
    write_snapshot,
)
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_export import export_versions
from raftfs.copying.portable.version_writer import Content, VersionWriter, WriteFailure, match_versions
from raftfs.copying.portable.versions import KeyHistory, VersionRecord
from raftfs.errors import Conflict, NotFound, SnapshotNotFound
from raftfs.models import SnapshotEntry
from raftfs.models.configuration import ADMIN_SECTIONS, Configuration, SnapshotRecord

_EARLY_SETTINGS: Final = ("history_age_s", "history_versions", "ignore_public_acls")
"""The settings that apply to versions as they are written. The snapshot schedule must not see an unfinished restore."""


class ClusterScope(CompleteRestore):
    """Call ``inspect_cluster`` first. ``secrets``: the backup's, if they were decrypted."""

    def __init__(self, job: RestoreJob, secrets: Configuration | None) -> None:
        super().__init__(job, Root(paths.ROOT, paths.ROOT))
        contents = job.contents
        self._secrets = secrets
        self._replay = TreeReplay(job, self._note_failure)
        self._configuration = Configuration()
        self._is_empty = False  # the cluster has no files, and no versions where the backup has any
        self._was_untouched = False  # it is empty, and no earlier run has written directories
        self._may_replay_snapshots = False
        configured = (*(contents.configuration.buckets or ()), *(contents.configuration.locks or ()))
        self._absent_directories = {one.path for one in configured}  # ``inspect_cluster`` removes those of the tree

    # Before the first write

    async def inspect_cluster(self) -> None:
        """Raise Conflict unless the cluster is empty, or has only what a restore of this backup has written."""
        names = {one.name for one in await Snapshots(self._client).list()}
        self._is_unfinished = UNFINISHED_RESTORE in names
        await run_in_thread(self._index_current_entries)
        top_level = set()
        has_files = False
        has_other_times = False
        conflicts = Mismatches()
        cluster = await current_tree(self._client)
        locked = {one.path for one in await self._client.admin.retention.show_all()}
        async with aclosing(self._iter_pairs(cluster)) as pairs:
            async for pair in pairs:
                item, entry = pair.in_backup, pair.in_cluster
                if item is not None and len(paths.components(pair.path)) == 1:
                    top_level.add(pair.path)
                if isinstance(item, DirectoryLine):
                    self._absent_directories.discard(item.path)
                if entry is None:
                    continue
                has_files |= entry.type == "file"
                if (fault := await describe_conflict(self._client, pair, cluster.revision)) is None:
                    self._job.same += 1
                    has_other_times |= isinstance(item, FileLine) and item.modified_ms != entry.modified_ms
                elif isinstance(item, DirectoryLine) and entry.type == "directory" and pair.path in locked:
                    continue  # enabling object lock has changed its metadata
                elif not (self._is_unfinished and await self._is_from_snapshot(pair, cluster.revision)):
                    conflicts.add(f"{pair.path} {fault}")
        if conflicts.count:
            raise Conflict(f"the cluster is not empty: {conflicts}. Nothing was written", outcome="not_applied")
        self._is_empty = not has_files and not await self._has_versions_in(top_level)
        if self._is_empty:
            await self._require_no_other_shares()
        self._may_replay_snapshots = self._is_empty or (self._is_unfinished and UNFINISHED_SNAPSHOTS in names)
        info = self._contents.info
        self._job.written = info.files + info.directories - self._job.same
        self._job.size = info.size
        is_complete = not self._job.written and not has_other_times
        if not (self._is_empty or self._is_unfinished or is_complete):
            raise Conflict(
                "the cluster is not empty: it has files or versions that no complete restore has written. Use a new "
                "cluster, or restore only the current files with `--path /`, or only the secrets with --only-secrets. "
                "Nothing was written",
                outcome="not_applied",
            )

    async def _require_no_other_shares(self) -> None:
        cluster = await read_configuration(self._client, Omissions(), ("settings", "public_shares"))
        if obstacles := describe_exposure(paths.ROOT, self._contents.configuration, cluster):
            raise Conflict(f"{'; '.join(obstacles)}. Nothing was written", outcome="not_applied")

    def _index_current_entries(self) -> None:
        if self._contents.snapshots.bases:
            self._contents.snapshots.add_current_entries(self._contents.entries())

    async def _is_from_snapshot(self, pair: BackupClusterPair, revision: StoreRevision | None) -> bool:
        for line in self._contents.snapshots.all_entries_at(pair.path):
            if not isinstance(line, AbsentLine):
                earlier = BackupClusterPair(pair.path, line, pair.in_cluster)
                if await describe_conflict(self._client, earlier, revision) is None:
                    return True
        return False

    async def _has_versions_in(self, top_level: set[str]) -> bool:
        async with aclosing(export_versions(self._client)) as histories:
            async for history in histories:
                if paths.ROOT + paths.components(history.path)[0] in top_level:
                    return True
        return False

    # Writing

    async def _write_tree(self) -> None:
        info = self._contents.info
        await self._mark_as_unfinished()
        self._configuration = self._wanted_configuration()
        await skip_counters(self._client, self._contents.counters)
        if self._is_unfinished:
            await self._write_early_settings(self._configuration)
            await self._restore_snapshot_trees()
            await self._replay.restore_current_tree(Tally(self._job.report, info.size, info.files))
        # What is rejected here is reported when the whole configuration is written.
        await prepare_for_data(self._client, self._configuration, Omissions(), replace=self._is_unfinished)
        await self._delete_snapshot_versions()

    async def _mark_as_unfinished(self) -> None:
        if not self._is_empty:
            return
        names = {one.name for one in await Snapshots(self._client).list()}
        for name in (UNFINISHED_RESTORE, UNFINISHED_SNAPSHOTS):
            if name not in names:
                await Snapshots(self._client).create(name)
        self._was_untouched = not self._is_unfinished
        self._is_unfinished = True

    async def _delete_snapshot(self, name: str) -> None:
        with suppress(SnapshotNotFound):
            await Snapshots(self._client).delete(name)

    def _wanted_configuration(self) -> Configuration:
        """The configuration was read a moment after the tree. Writing a bucket or a lock that was created in between
        would add a directory that the tree lacks."""
        whole = self._contents.configuration
        buckets = [one for one in whole.buckets or () if one.path not in self._absent_directories]
        locks = [one for one in whole.locks or () if one.path not in self._absent_directories]
        for path in sorted(self._absent_directories):
            self._omissions.add("directory", CREATED_LATER, path)
        return self._without_unwanted_locks(whole.model_copy(update={"buckets": buckets, "locks": locks}))

    async def _write_early_settings(self, configuration: Configuration) -> None:
        settings = {name: value for name, value in (configuration.settings or {}).items() if name in _EARLY_SETTINGS}
        if configuration.settings:  # locks can be longer than the backup's limit, if that was lowered after them
            settings["retention_days_max"] = limits.RETENTION_DAYS_MAX
        # A later policy would adopt the versions of the snapshots in the background, too late to compare them.
        early = Configuration(settings=settings, history_policies=configuration.history_policies)
        await write_configuration(self._client, early, Omissions(), replace=True)

    async def _restore_snapshot_trees(self) -> None:
        if self._may_replay_snapshots:
            present = await Snapshots(self._client).list()
            wanted = self._contents.snapshot_records() if self._job.history else []
            missing = [one for one in wanted if _find_copy(one, present) is None and not _has_expired(one)]
            await self._replay.restore_snapshots(missing, is_empty=self._was_untouched)
        await self._delete_snapshot(UNFINISHED_SNAPSHOTS)

    async def _delete_snapshot_versions(self) -> None:
        """Delete the noncurrent versions that were written for a snapshot, and that the backed-up cluster no longer
        listed. Their snapshots keep them readable. This comes first, because they may hold the ID "null"."""
        if not (self._is_unfinished and self._contents.snapshots.bases):
            return
        async with (
            VersionWriter(self._client, current="keep", deletes_others=True, on_failure=self._note_failure) as writer,
            aclosing(self._iter_history_pairs()) as pairs,
        ):
            async for wanted, present in pairs:
                if surplus := self._find_snapshot_versions(wanted, present):
                    kept = [one.record for one in present.versions if one.position not in surplus]
                    await writer.add(present.path, kept, _read_nothing, present=present)

    def _find_snapshot_versions(self, wanted: KeyHistory, present: KeyHistory) -> set[int]:
        """Return their positions. They are recognized by their data, because a null version can get another ID."""
        copies = {copy.position for copy in match_versions(wanted.records, present.versions) if copy is not None}
        others = [one for one in present.versions if one.position not in copies and not one.record.is_current]
        if not others:
            return set()
        lines = self._contents.snapshots.all_entries_at(present.path)
        written = {(line.modified_ms, line.size) for line in lines if isinstance(line, FileLine)}
        return {one.position for one in others if (one.record.modified_ms, one.record.size) in written}

    async def _finish_snapshots(self) -> None:
        """Lock the snapshots that were locked, and report those that are missing."""
        present = await Snapshots(self._client).list()
        reported = any(one.what == "snapshot" for one in self._omissions) or bool(self._failed.errors)
        for snapshot in self._contents.snapshot_records():
            if (copy := _find_copy(snapshot, present)) is not None:
                self._job.snapshots += 1
                if snapshot.locked and self._job.object_lock:
                    await write_snapshot(self._client, snapshot, copy.revision, self._omissions)
                elif snapshot.locked:
                    self._omissions.add("snapshot lock", WITHOUT_LOCK, snapshot.name)
            elif _has_expired(snapshot):
                self._omissions.add("snapshot", HAS_EXPIRED, snapshot.name)
            elif not self._job.history:
                self._omissions.add("snapshot", WITHOUT_HISTORY, snapshot.name)
            elif not (self._may_replay_snapshots and reported):
                self._omissions.add("snapshot", "the current files were restored without it", snapshot.name)

    async def _write_configuration(self) -> None:
        await self._finish_snapshots()
        configuration = self._configuration
        access = self._secrets or select_sections(configuration, ADMIN_SECTIONS)
        # These come first, because quotas and shares refer to the tokens that own them.
        await restore_configuration(self._job, access)
        rest = select_sections(configuration, [one for one in SECTIONS if one not in ADMIN_SECTIONS])
        await restore_configuration(self._job, rest, replace=self._is_unfinished)

    async def _finish(self) -> None:
        await self._delete_snapshot(UNFINISHED_RESTORE)

    # Failures

    def _note_failure(self, failure: WriteFailure) -> None:
        if isinstance(failure.error, Conflict):
            raise Conflict(
                f"{failure.path} was changed by another client during the restore: {failure.error.detail}",
                outcome="not_applied",
            )
        super()._note_failure(failure)

    def _note_difference(self, pair: BackupClusterPair) -> None:
        raise Conflict(f"{pair.path} differs from the backup after the restore, so another client is writing to it")

    @property
    def _advice_after_failure(self) -> str:
        return (
            "Everything else was restored. Repeat the restore with an intact copy of this backup, or restore these "
            f"paths from another backup and delete the snapshot {UNFINISHED_RESTORE}"
        )


def _find_copy(snapshot: SnapshotRecord, present: list[SnapshotEntry]) -> SnapshotEntry | None:
    return next((one for one in present if (one.name, one.created_ms) == (snapshot.name, snapshot.created_ms)), None)


def _has_expired(snapshot: SnapshotRecord) -> bool:
    return snapshot.expires_ms is not None and snapshot.expires_ms <= time.time() * 1000


async def _read_nothing(record: VersionRecord) -> Content:
    raise NotFound(f"a version of {record.path} was deleted during the restore")
