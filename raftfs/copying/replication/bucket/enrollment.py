"""The enrollment of a bucket. It has no leases, so its replicator holds one on the source."""

import logging
import secrets
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from functools import partial

from blake3 import blake3

from raftfs.client import AsyncClient
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MTIME
from raftfs.copying.replication import advice
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.bucket.marker import MARKER_NAME, MarkerRecord, StoredStandbyMarker, load_record
from raftfs.copying.replication.bucket.object_headers import timestamp_of
from raftfs.copying.replication.bucket.objects import object_key_for_path, path_for_object_key
from raftfs.copying.replication.bucket.requests import Bucket
from raftfs.copying.replication.enrollment import Enrollment
from raftfs.copying.replication.failures import SkippedFileList, count_skipped_files
from raftfs.copying.replication.lag import LagMeter, report_lag, report_name
from raftfs.copying.replication.retry_loop import REPLICATOR_LEASE
from raftfs.copying.replication.source_check import OriginCheck, file_versions_at
from raftfs.copying.replication.target import read_status
from raftfs.errors import Forbidden, InvalidRequest
from raftfs.models.replication import Lag, Marker

log = logging.getLogger(__name__)


async def measure_bucket_lag(source: AsyncClient, bucket: Bucket, record: MarkerRecord) -> Lag:
    """Return the lag of a bucket with this record. Raises like ``measure_lag``."""
    enrollment = BucketEnrollment(source, bucket, record.marker.paths)
    enrollment.stored = StoredStandbyMarker(bucket, record, None)
    lag = await LagMeter(source).measure(await enrollment.verify())
    enrollment.add_omissions(lag)
    return lag


class BucketEnrollment(Enrollment):
    """``stored``: the marker object, if there is one."""

    def __init__(self, source: AsyncClient, bucket: Bucket, roots: Sequence[str]) -> None:
        super().__init__(source, None, bucket.url, roots)
        self._bucket = bucket
        self.stored: StoredStandbyMarker | None = None
        self._has_claimed = False  # two replicators with different endpoints must not renew the identity in turns

    @property
    def record(self) -> MarkerRecord:
        assert self.stored is not None
        return self.stored.record

    @property
    def marker(self) -> Marker | None:
        return None if self.stored is None else self.record.marker

    @property
    def identity(self) -> str | None:
        return None if self.stored is None else self.record.identity

    @property
    def lease(self) -> tuple[AsyncClient, str]:
        """Without an identity, it is the lease that earlier releases hold."""
        name = self._bucket.url + (self.identity or "")
        return self._source, f"{REPLICATOR_LEASE}/{blake3(name.encode()).hexdigest(16)}"

    @property
    def needs_identity(self) -> bool:
        """A marker from another endpoint may have been copied along with the objects, and its original be in use."""
        if self.identity is None:
            return True
        return self.record.endpoint != self._bucket.endpoint and not self._has_claimed

    async def reload(self) -> None:
        await self._bucket.wait_for_abandoned_requests()
        self.stored = await load_record(self._bucket)

    def add_omissions(self, lag: Lag) -> None:
        lag.failed_files = count_skipped_files(self.record.failures().entries)
        if not self.record.has_native_headers:
            lag.revisions = max(lag.revisions, 1)

    async def create_or_verify_marker(self, *, accepts_loss: bool = False) -> None:
        await super().create_or_verify_marker(accepts_loss=accepts_loss)
        marker_path = f"/{self._bucket.name}/{self._bucket.prefix}{MARKER_NAME}"
        is_initial = self.record.marker.revision is None
        if is_initial and is_replicated(marker_path, self._roots) and await self._source.isfile(marker_path):
            raise advice.bucket_inside_source_error(marker_path)
        if self.needs_identity:
            await report_lag(self._source, self.record.marker.source, report_name(self.name, self.identity), None)
            self.record.identity = secrets.token_hex(16)
            self.record.endpoint = self._bucket.endpoint
            await self._save_marker(self.record.marker)
        self._has_claimed = True

    async def may_start_again(self) -> bool:
        old = self.record.marker
        if (old.source, old.paths) == ((await read_status(self._source)).cluster_id, self._roots):
            return False
        if await self._find_conflicting_key([*old.paths, *self._roots]) is not None:
            raise advice.target_promoted_error(self.request)
        return True

    async def reseed(self) -> None:
        """Only replicated objects are replaced."""
        if self.stored is not None:
            await self._require_no_conflicting_keys(self._roots, self.record.marker.paths)
            self.record.set_failures(SkippedFileList(self._roots))
            await self._save_marker(await self._initial_marker())

    async def _create_marker(self) -> None:
        await self._require_no_conflicting_keys(self._roots)
        marker = await self._initial_marker()
        record = MarkerRecord(marker=marker, identity=secrets.token_hex(16), endpoint=self._bucket.endpoint)
        stored = StoredStandbyMarker(self._bucket, record, None)
        await stored.save()
        self.stored = stored
        with suppress(Forbidden, InvalidRequest):
            if (await self._bucket.call("get_bucket_versioning")).get("Status") != "Enabled":
                log.warning("%s does not have versioning enabled, so replicated deletions cannot be undone", self.name)

    async def _save_marker(self, marker: Marker) -> None:
        assert self.stored is not None
        await self.stored.save(**dict(marker))

    async def _change_paths(self, marker: Marker, added: list[str]) -> None:
        await self._require_no_conflicting_keys(added, marker.paths)
        self.record.set_failures(SkippedFileList(self._roots, self.record.failures().entries))
        await self._save_marker(self._with_new_paths(marker, must_compare=bool(added)))

    async def _validate_source(self) -> None:
        pass

    def _origin_check(self, marker: Marker) -> OriginCheck | None:
        return partial(self._is_empty_or_from_source, marker.paths)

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
                head = await self._bucket.head(key) if versions else None
                if head is not None and head["Metadata"].get(MTIME) in map(timestamp_of, versions):
                    return True
        return is_empty
