"""Attaches a bucket to a source: creates its marker, verifies it before each run, and changes the paths or source."""

import logging
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from functools import partial

from raftfs.client import AsyncClient
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MTIME
from raftfs.copying.replication import advice
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.bucket.marker import MARKER_NAME, MarkerRecord, StoredStandbyMarker, load_record
from raftfs.copying.replication.bucket.object_headers import unverified_metadata_headers
from raftfs.copying.replication.bucket.objects import object_key_for_path, path_for_object_key
from raftfs.copying.replication.bucket.requests import Bucket
from raftfs.copying.replication.source_check import file_versions_at, verify_source
from raftfs.copying.replication.target import read_status
from raftfs.errors import Forbidden, InvalidRequest
from raftfs.models.replication import Marker

log = logging.getLogger(__name__)


async def verify_bucket(source: AsyncClient, bucket: Bucket, marker: Marker) -> Marker:
    """Verify a bucket's marker against the source, and return it with missing fields filled in. Raises Conflict if it
    names another cluster, and Diverged if the source has lost changes that the bucket has."""
    return await BucketReplicationSetup(source, bucket, marker.paths).verify(marker)


class BucketReplicationSetup:
    def __init__(self, source: AsyncClient, bucket: Bucket, roots: Sequence[str]) -> None:
        self._source, self._bucket, self._roots = source, bucket, [*roots]
        self.request = advice.FollowArgs.from_clients(source, bucket.url, roots)
        self._has_reseeded = False  # if True, objects from another source are expected

    async def load_or_create_marker_record(self, *, accepts_loss: bool = False) -> StoredStandbyMarker:
        """Return the bucket's marker record, creating it for a new target or upgrading one from an older release.
        Raises Conflict if the bucket must not be changed, and the errors of ``verify_source``."""
        stored = await load_record(self._bucket) or await self._create_marker_record()
        if stored.record.marker.is_promoted:
            old, name = stored.record.marker, (await read_status(self._source)).cluster_id
            if (old.source, old.paths) == (name, self._roots):
                return stored
            if await self._find_conflicting_key([*old.paths, *self._roots]) is not None:
                raise advice.target_promoted_error(self.request)
            await self._reset_marker_record(stored)
        if (marker := await self.verify(stored.record.marker, accepts_loss=accepts_loss)) != stored.record.marker:
            await stored.save(**dict(marker))
        marker_path = f"/{self._bucket.name}/{self._bucket.prefix}{MARKER_NAME}"
        if (
            marker.revision is None
            and is_replicated(marker_path, self._roots)
            and await self._source.isfile(marker_path)
        ):
            raise advice.bucket_inside_source_error(marker_path)
        return stored

    async def verify(self, marker: Marker, *, accepts_loss: bool = False, any_paths: bool = False) -> Marker:
        """Verify a marker without writing anything, and return it with missing fields filled in."""
        origin_check = None if self._has_reseeded else partial(self._is_empty_or_from_source, marker.paths)
        marker = await verify_source(self._source, marker, self.request, origin_check, accepts_loss=accepts_loss)
        if marker.paths != self._roots and not any_paths:
            raise advice.paths_mismatch_error(self.request, marker)
        return marker

    async def change_replicated_paths(self) -> None:
        """Replicate ``roots`` from now on. Objects at dropped paths remain."""
        if (stored := await load_record(self._bucket)) is None:
            return
        if stored.record.marker.is_promoted:
            raise advice.target_promoted_error(self.request)
        marker = await self.verify(stored.record.marker, any_paths=True)
        if added := [root for root in self._roots if not is_replicated(root, marker.paths)]:
            await self._require_no_conflicting_keys(added, marker.paths)
            goal = marker.goal if marker.revision is None else marker.revision
            marker = marker.model_copy(update={"revision": None, "time_ms": None, "goal": goal})
        stored.record.marker = marker.model_copy(update={"paths": self._roots})
        stored.record.set_failures(stored.record.failures())  # drops failures outside the new roots
        await stored.save()

    async def reseed(self) -> None:
        """Restart replication from this source, whatever the previous one was. Only replicated objects are replaced."""
        if (stored := await load_record(self._bucket)) is not None:
            await self._require_no_conflicting_keys(self._roots, stored.record.marker.paths)
            await self._reset_marker_record(stored)
            self._has_reseeded = True

    async def _create_marker_record(self) -> StoredStandbyMarker:
        await self._require_no_conflicting_keys(self._roots)
        stored = StoredStandbyMarker(self._bucket, MarkerRecord(marker=await self._initial_marker()), None)
        await stored.save()
        with suppress(Forbidden, InvalidRequest):
            if (await self._bucket.call("get_bucket_versioning")).get("Status") != "Enabled":
                log.warning(
                    "%s does not have versioning enabled, so replicated deletions cannot be undone there",
                    self._bucket.url,
                )
        return stored

    async def _reset_marker_record(self, stored: StoredStandbyMarker) -> None:
        stored.record = MarkerRecord(marker=await self._initial_marker(), uploads=stored.record.uploads)
        await stored.save()

    async def _initial_marker(self) -> Marker:
        source = await read_status(self._source)
        return Marker(source=source.cluster_id, source_identity=source.identity, paths=self._roots)

    async def _require_no_conflicting_keys(self, roots: Sequence[str], replicated: Sequence[str] = ()) -> None:
        if (key := await self._find_conflicting_key(roots, replicated)) is not None:
            raise advice.bucket_not_empty_error(self.request, key)

    async def _find_conflicting_key(self, roots: Sequence[str], replicated: Sequence[str] = ()) -> str | None:
        """Return an existing key that adding ``roots`` to the already ``replicated`` paths would overwrite, if any."""
        async with aclosing(self._list_keys([root for root in roots if not is_replicated(root, replicated)])) as keys:
            async for key in keys:
                if not is_replicated(path_for_object_key(self._bucket, key), replicated):
                    return key
        return None

    async def _list_keys(self, roots: Sequence[str]) -> AsyncGenerator[str]:
        """Yield the keys at and below ``roots``, except the marker and the directory objects of the roots."""
        for root in roots:
            key = object_key_for_path(self._bucket, root)
            if root != paths.ROOT and await self._bucket.head(key) is not None:
                yield key
            below = key if root == paths.ROOT else f"{key}/"
            async for page in self._bucket.list_key_pages(below):
                for found in page:
                    if found not in (below, self._bucket.prefix + MARKER_NAME):
                        yield found

    async def _is_empty_or_from_source(self, roots: Sequence[str], source: Sequence[RemoteTree]) -> bool:
        """Return True if the bucket appears to be a replica of ``source``: an object has exactly the modification time
        of its file, or there are no objects."""
        is_empty = True
        async with aclosing(self._list_keys(roots)) as keys:
            async for key in keys:
                if key.endswith("/"):
                    continue
                is_empty = False
                versions = await file_versions_at(source, path_for_object_key(self._bucket, key))
                if versions and (head := await self._bucket.head(key)) is not None:
                    times = {unverified_metadata_headers(one)["Metadata"].get(MTIME) for one in versions} - {None}
                    if head["Metadata"].get(MTIME) in times:
                        return True
        return is_empty
