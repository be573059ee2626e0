"""The enrollment of a standby cluster. Nothing here deletes a file unless a snapshot preserves it."""

import logging
from collections.abc import Sequence
from contextlib import aclosing

from raftfs.client import AsyncClient
from raftfs.common import buckets, paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication import advice
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.enrollment import Enrollment
from raftfs.copying.replication.extras import ExtrasRequest
from raftfs.copying.replication.failback.record import with_record
from raftfs.copying.replication.failures import SkippedFileList
from raftfs.copying.replication.files.step import undo_unpublished_changes
from raftfs.copying.replication.left_out import add_omissions
from raftfs.copying.replication.retry_loop import REPLICATOR_LEASE
from raftfs.copying.replication.source_check import OriginCheck, is_marker_source, make_file_origin_check
from raftfs.copying.replication.target import Standby, read_status
from raftfs.models.replication import Copied, Lag, Marker

log = logging.getLogger(__name__)


def _loses_bucket_settings(root: str, old_roots: Sequence[str]) -> bool:
    bucket = buckets.bucket_of(root)
    return bucket is not None and is_replicated(bucket, old_roots)


class StandbyEnrollment(Enrollment):
    def __init__(self, source: AsyncClient, target: Standby, roots: Sequence[str], extras: ExtrasRequest) -> None:
        super().__init__(source, target.client, target.status.cluster_id, roots)
        self._target = target
        self._extras = extras

    @property
    def marker(self) -> Marker | None:
        return self._target.status.marker

    @property
    def identity(self) -> str | None:
        return self._target.status.identity

    @property
    def lease(self) -> tuple[AsyncClient, str]:
        return self._target.client, REPLICATOR_LEASE

    @property
    def has_changed_since_promotion(self) -> bool:
        return self._target.status.newest != self._target.status.shown

    async def reload(self) -> None:
        await self._target.reload()

    def add_omissions(self, lag: Lag) -> None:
        add_omissions(lag, self._target.status)

    async def _create_marker(self) -> None:
        target = self._target
        if (path := await self._find_conflicting_path(self._roots)) is not None:
            source = await read_status(self._source)
            was_source = source.marker is not None and not source.is_read_only
            raise advice.target_not_empty_error(self.request, path, was_source=was_source)
        marker = await self._initial_marker()
        copied = Copied(extras=self._extras.for_new_standby())
        await target.commit(marker, copied=copied, progress=target.with_own_versions(marker))
        await target.reload()

    async def _save_marker(self, marker: Marker) -> None:
        await self._target.commit(marker)

    def _origin_check(self, marker: Marker) -> OriginCheck | None:
        return make_file_origin_check(self._target)

    async def may_start_again(self) -> bool:
        marker = self._target.marker
        if (
            self._target.status.is_hidden
            or await self._find_conflicting_path([*marker.paths, *self._roots]) is not None
        ):
            return False
        source = await read_status(self._source)
        is_other = (marker.source, marker.paths) != (source.cluster_id, self._roots)
        return is_other and not is_marker_source(source.marker, self._target.status)

    async def _change_paths(self, marker: Marker, added: list[str]) -> None:
        target = self._target
        if marker.is_returning:
            raise advice.failback_unfinished_error(self.request)
        if (path := await self._find_conflicting_path(added, marker.paths)) is not None:
            raise advice.target_not_empty_error(self.request, path)
        if target.status.is_hidden:
            await undo_unpublished_changes(target, target.marker)
        # Where only a part of a bucket remains, the comparison removes its public flags.
        is_narrowed = any(_loses_bucket_settings(root, marker.paths) for root in self._roots)
        if marker.revision is not None:
            marker.goal = None  # its step is undone
        changed = self._with_new_paths(marker, must_compare=bool(added) or is_narrowed)
        failures = SkippedFileList(self._roots, target.status.failures).entries if target.status.failures else None
        await target.commit(changed, failures=failures, progress=target.with_own_versions(marker) if added else None)

    async def reseed(self) -> None:
        """Readers see the old files until the copy is complete, and a snapshot preserves them afterwards."""
        target = self._target
        await self._validate_source()
        source = await read_status(self._source)
        old = target.status.marker
        if old is not None and target.status.is_hidden:
            is_same = is_marker_source(old, source) and old.paths == self._roots
            if is_same and old.revision is None and not old.is_promoted:
                return  # resume an interrupted reseed
            await undo_unpublished_changes(target, old)
        has_files, before = await self._find_conflicting_path(self._roots) is not None, target.status.newest
        if has_files:
            await self._snapshot_old_files(before)
        # Snapshots replicated from another source become the standby's own; otherwise they would be deleted.
        copied = None if is_marker_source(old, source) else target.status.copied.model_copy(update={"snapshots": {}})
        if old is None:
            copied = Copied(extras=self._extras.for_new_standby())
        marker = await self._initial_marker()
        progress = with_record(target.with_own_versions(marker), None)
        await target.commit(marker, is_hidden=has_files, copied=copied, progress=progress)
        await target.reload_and_verify_marker()
        if target.status.shown != before:  # a client has written in the meantime
            await self._snapshot_old_files(target.status.shown)
        await self._warn_of_missing_roots()

    async def _snapshot_old_files(self, revision: StoreRevision) -> None:
        snapshot = await self._target.client.snapshots.create(f"replaced-at-r{revision}", revision=revision)
        log.warning(
            "replacing the target's files; its snapshot %s keeps the old files until you delete it", snapshot.name
        )

    async def _validate_source(self) -> None:
        source, own = await read_status(self._source), self._target.status
        if source.cluster_id == own.cluster_id:
            raise advice.same_cluster_id_error(source.cluster_id)
        if source.marker is not None and is_marker_source(source.marker, own) and source.is_read_only:
            if own.marker is not None and own.marker.is_returning:
                raise advice.switchover_unfinished_error(self.request, source)
            if not source.marker.is_returning and own.is_read_only and is_marker_source(own.marker, source):
                raise advice.both_are_standbys_error(self.request, source.marker)
            if not source.marker.is_returning or not own.is_read_only:
                raise advice.wrong_direction_error(self.request, source, source.marker)

    async def _find_conflicting_path(self, roots: Sequence[str], replicated: Sequence[str] = ()) -> str | None:
        """Return an existing path that adding ``roots`` to the already ``replicated`` paths would overwrite, if any."""
        above = {parent for path in replicated for parent in paths.ancestors(path)}
        for root in roots:
            async with aclosing(self._target.newest_tree.entries(root)) as entries:
                async for entry in entries:
                    is_ancestor = entry.type == "directory" and (entry.path == root or entry.path in above)
                    if not is_ancestor and not is_replicated(entry.path, replicated):
                        return entry.path
        return None
