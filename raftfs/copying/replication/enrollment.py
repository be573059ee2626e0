"""Attaches a standby to a source: creates its marker, verifies it before each run, and changes the paths or source.
Nothing here deletes a file unless a snapshot preserves it."""

import logging
from collections.abc import Sequence
from contextlib import aclosing
from functools import partial

from raftfs.client import AsyncClient
from raftfs.client.format_check import require_served_format
from raftfs.common import buckets, paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication import advice
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.extras import ExtrasRequest
from raftfs.copying.replication.failback.record import with_record
from raftfs.copying.replication.failures import SkippedFileList
from raftfs.copying.replication.files.step import undo_unpublished_changes
from raftfs.copying.replication.source_check import (
    OriginCheck,
    is_empty_or_from_source,
    is_marker_source,
    verify_source,
)
from raftfs.copying.replication.target import Standby, read_status
from raftfs.models.replication import Copied, FollowStatus, Marker

log = logging.getLogger(__name__)


def make_file_origin_check(target: Standby) -> OriginCheck | None:
    """Return a function that checks whether the standby's files came from a given source. Return None while the
    standby's own files are not yet replaced by the source's."""
    marker = target.marker
    is_own = marker.is_returning or (marker.revision is None and target.status.is_hidden)
    return None if is_own else partial(is_empty_or_from_source, target.newest_tree, marker.paths)


def _loses_bucket_settings(root: str, old_roots: Sequence[str]) -> bool:
    bucket = buckets.bucket_of(root)
    return bucket is not None and is_replicated(bucket, old_roots)


class StandbyReplicationSetup:
    def __init__(self, source: AsyncClient, target: Standby, roots: Sequence[str]) -> None:
        self._source, self._target, self._roots = source, target, [*roots]
        self.request = advice.FollowArgs.from_clients(source, target.client, roots)

    async def create_or_verify_marker(self, extras: ExtrasRequest, *, accepts_loss: bool = False) -> None:
        """Create the marker of a new standby, or complete one from an older release. Raises Conflict if the standby
        must not be changed, and the errors of ``verify_source``."""
        target = self._target
        source = await self._validated_source_status()
        if target.status.marker is None:
            if (path := await self._find_conflicting_path(self._roots)) is not None:
                was_source = source.marker is not None and not source.is_read_only
                raise advice.target_not_empty_error(self.request, path, was_source=was_source)
            marker = self._initial_marker(source)
            copied = Copied(extras=extras.for_new_standby())
            await target.commit(marker, copied=copied, progress=target.with_own_versions(marker))
            await target.reload()
            await self._warn_of_missing_roots()
        marker = await self.verify(accepts_loss=accepts_loss)
        if marker != target.marker:
            await target.commit(marker)

    async def verify(self, *, accepts_loss: bool = False, any_paths: bool = False) -> Marker:
        """Verify the existing marker without writing anything, and return it with missing fields filled in."""
        target = self._target
        marker = await verify_source(
            self._source, target.marker, self.request, make_file_origin_check(target), accepts_loss=accepts_loss
        )
        if marker.paths != self._roots and not any_paths:
            raise advice.paths_mismatch_error(self.request, marker)
        return marker

    async def can_reinitialize_standby(self) -> bool:
        """Return True if a promoted standby is now given other paths or another source, and has no files to lose."""
        marker = self._target.marker
        if (
            self._target.status.is_hidden
            or await self._find_conflicting_path([*marker.paths, *self._roots]) is not None
        ):
            return False
        source = await read_status(self._source)
        is_other = (marker.source, marker.paths) != (source.cluster_id, self._roots)
        return is_other and not is_marker_source(source.marker, self._target.status)

    async def change_replicated_paths(self) -> None:
        """Replicate ``roots`` from now on. Files at dropped paths remain and become writable. Added paths get an
        initial copy at the revision that the other paths have reached."""
        target = self._target
        if target.status.marker is None or target.marker.paths == self._roots:
            return
        await self._validated_source_status()
        marker = await self.verify(any_paths=True)
        if marker.is_returning:
            raise advice.failback_unfinished_error(self.request)
        added = [root for root in self._roots if not is_replicated(root, marker.paths)]
        if (path := await self._find_conflicting_path(added, marker.paths)) is not None:
            raise advice.target_not_empty_error(self.request, path)
        if target.status.is_hidden:
            await undo_unpublished_changes(target, target.marker)
        # Where only a part of a bucket remains, the comparison removes its public flags.
        is_narrowed = any(_loses_bucket_settings(root, marker.paths) for root in self._roots)
        must_compare = bool(added) or is_narrowed
        goal = marker.goal if marker.revision is None else marker.revision if must_compare else None
        incomplete = {"revision": None, "time_ms": None, "version_cursor": None} if must_compare else {}
        failures = SkippedFileList(self._roots, target.status.failures).entries if target.status.failures else None
        await target.commit(
            marker.model_copy(update={"paths": self._roots, "goal": goal} | incomplete),
            failures=failures,
            progress=target.with_own_versions(marker) if added else None,
        )
        log.info("the target now replicates %s instead of %s", ", ".join(self._roots), ", ".join(marker.paths))
        await self._warn_of_missing_roots()

    async def reseed(self, extras: ExtrasRequest) -> None:
        """Restart replication from this source, whatever the standby contains or replicated before. Readers see the old
        files until the copy is complete, and a snapshot preserves them afterwards."""
        target = self._target
        source, old = await self._validated_source_status(), target.status.marker
        if old is not None and target.status.is_hidden:
            if is_marker_source(old, source) and (old.paths, old.revision, old.is_promoted) == (
                self._roots,
                None,
                False,
            ):
                return  # resume an interrupted reseed
            await undo_unpublished_changes(target, old)
        has_files, before = await self._find_conflicting_path(self._roots) is not None, target.status.newest
        if has_files:
            await self._snapshot_old_files(before)
        # Snapshots replicated from another source become the standby's own; otherwise they would be deleted.
        copied = None if is_marker_source(old, source) else target.status.copied.model_copy(update={"snapshots": {}})
        if old is None:
            copied = Copied(extras=extras.for_new_standby())
        marker = self._initial_marker(source)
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

    async def _validated_source_status(self) -> FollowStatus:
        """Return the source's status. Raises Conflict if that cluster cannot be the source of this standby."""
        await require_served_format(self._source)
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
        return source

    def _initial_marker(self, source: FollowStatus) -> Marker:
        theirs = source.marker
        turn = theirs.turn if theirs is not None and theirs.source == self._target.status.cluster_id else 0
        return Marker(source=source.cluster_id, source_identity=source.identity, paths=self._roots, turn=turn + 1)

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

    async def _warn_of_missing_roots(self) -> None:
        for root in self._roots:
            if not await self._source.exists(root):
                log.warning("%s does not exist at the source; if that is a typo, correct it with --change-paths", root)
