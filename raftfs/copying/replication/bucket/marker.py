"""A bucket's replication marker: an object next to the files that is only replaced conditionally, by its ETag."""

import asyncio
import logging
import math
import time
from typing import Final

from pydantic import BaseModel, Field, ValidationError

from raftfs import limits
from raftfs.client.api.transfer import for_each
from raftfs.copying.replication.bucket.requests import Bucket, ProviderError
from raftfs.copying.replication.failures import SkippedFileList
from raftfs.copying.replication.retry_loop import retry
from raftfs.errors import BadAnswer, NotFound, PreconditionFailed, Unavailable
from raftfs.models.replication import FailedPath, Marker

log = logging.getLogger(__name__)

MARKER_NAME: Final = ".raftfs-follow.json"
_DELETED_VERSIONS_MAX: Final = 100  # per save, so that those of earlier releases do not delay replication
_UNCOUNTED_SKIPPED_MAX: Final = 100  # earlier releases recorded no more skipped files than this


class MarkerRecord(BaseModel):
    """The JSON content of the marker object. ``left_out`` maps each skipped path to the reason, and ``left_out_files``
    to its number of skipped files, if more than one (None in records of earlier releases). ``must_verify``: a
    comparison skipped files, so retries must verify the bytes of existing objects. ``uploads`` maps the hash of a large
    file's version to the key and ID of its unfinished multipart upload. ``identity``: a random value, which was
    chosen at this ``endpoint``. ``has_native_headers``: false until all objects are known to have their headers and
    tags in S3's own form, which earlier releases did not use."""

    marker: Marker
    left_out: dict[str, str] = Field(default_factory=dict)
    left_out_files: dict[str, int] | None = None
    must_verify: bool = False
    uploads: dict[str, tuple[str, str]] = Field(default_factory=dict)
    identity: str | None = None
    endpoint: str | None = None
    has_native_headers: bool = False

    def failures(self) -> SkippedFileList:
        counts, roots = self.left_out_files or {}, self.marker.paths
        entries = [
            FailedPath(path=path, reason=reason[: limits.FAILURE_REASON_CHARACTERS_MAX], files=counts.get(path, 1))
            for path, reason in self.left_out.items()
        ]
        if self.left_out_files is None and len(entries) >= _UNCOUNTED_SKIPPED_MAX:
            entries += [FailedPath(path=root, reason="more files may have been skipped") for root in roots]
        return SkippedFileList(roots, entries)

    def set_failures(self, failures: SkippedFileList) -> None:
        self.left_out = {entry.path: entry.reason for entry in failures.entries}
        self.left_out_files = {entry.path: entry.files for entry in failures.entries if entry.files > 1}


class StoredStandbyMarker:
    """A marker record together with the ETag of its object, which is None until the object exists."""

    def __init__(self, bucket: Bucket, record: MarkerRecord, etag: str | None) -> None:
        self._bucket, self.record, self._etag = bucket, record, etag
        self._save_lock, self._check_lock, self._saved_s = asyncio.Lock(), asyncio.Lock(), -math.inf
        self._key = bucket.prefix + MARKER_NAME
        self._may_delete_versions = True

    async def save(self, **changes: object) -> None:
        """Apply ``changes`` to the marker's fields and save. Raises PreconditionFailed after a concurrent write."""
        async with self._save_lock:
            record = self.record.model_copy(update={"marker": self.record.marker.model_copy(update=changes)})
            start_s = time.monotonic()
            try:
                if self._etag is not None:  # a provider that ignores the condition would undo a promotion
                    await self._delete_old_versions()
                    await self.require_unchanged()
                try:
                    await self._put(record)
                except PreconditionFailed:
                    await self.require_unchanged()
                    self._bucket.stop_sending_conditions("put_object")  # it has rejected one that holds
                    await self._put(record)
            except ProviderError as error:
                raise error.kind(error.detail) from None  # the error concerns the whole bucket, not one file
            self.record.marker = record.marker
            self._saved_s = start_s

    async def _put(self, record: MarkerRecord) -> None:
        condition = {"IfNoneMatch": "*"} if self._etag is None else {"IfMatch": self._etag}
        body = record.model_dump_json().encode() + b"\n"
        response = await self._bucket.call(
            "put_object", Key=self._key, Body=body, ContentType="application/json", **condition
        )
        self._etag = response["ETag"]

    async def _delete_old_versions(self) -> None:
        """Some providers limit the versions of a key. This precedes a write, which they would reject at the limit."""
        bucket = self._bucket

        async def delete(version_id: str) -> None:
            await bucket.call("delete_object", Key=self._key, VersionId=version_id)

        if not self._may_delete_versions:
            return
        try:
            page = await bucket.call("list_object_versions", Prefix=self._key, MaxKeys=_DELETED_VERSIONS_MAX)
            versions = [one for one in page.get("Versions", ()) if one["Key"] == self._key]
            old = [one["VersionId"] for one in versions if one.get("IsLatest") is False]
            await for_each(old, delete, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
        except ProviderError as error:
            self._may_delete_versions = isinstance(error, Unavailable)
            log.warning("any old versions of %s stay until a lifecycle rule deletes them: %s", self._key, error)

    async def require_bucket_writable(self, age_s: float = 0.0) -> None:
        """Raise the S3 provider's error unless a write succeeds now, or succeeded in the last ``age_s`` seconds. This
        distinguishes an outage, revoked credentials or a missing bucket from the failure of a single key."""
        since_s = time.monotonic() - age_s
        async with self._check_lock:
            if self._saved_s < since_s:
                await self.save()

    async def require_unchanged(self) -> None:
        """Raise PreconditionFailed if another process has changed the marker object, for example by a promotion."""
        found = await self._bucket.head(self._key)
        if (found and found["ETag"]) != self._etag:
            raise PreconditionFailed(f"the replication marker of {self._bucket.url} was changed by another client")


async def load_record(bucket: Bucket) -> StoredStandbyMarker | None:
    """Read the marker object. Return None if the bucket has never been a replication target."""
    try:
        response = await bucket.call("get_object", Key=bucket.prefix + MARKER_NAME)
        return StoredStandbyMarker(bucket, MarkerRecord.model_validate_json(response["Body"]), response["ETag"])
    except NotFound:
        return None
    except ValidationError:
        raise BadAnswer(
            f"{bucket.url}/{MARKER_NAME} is not a valid replication marker: restore its previous version"
        ) from None


async def _require_marker_record(bucket: Bucket) -> StoredStandbyMarker:
    if (stored := await load_record(bucket)) is None:
        raise NotFound(f"{bucket.url} is not a replication target: it has no {MARKER_NAME}")
    return stored


async def read_record(bucket: Bucket) -> MarkerRecord:
    """Return the bucket's replication state. Raises NotFound if it has never been a replication target."""
    return (await _require_marker_record(bucket)).record


async def promote_bucket(bucket: Bucket) -> MarkerRecord:
    """Mark the bucket as promoted; a running replicator may still finish its current batch. Raises NotFound."""

    async def attempt() -> MarkerRecord:
        stored = await _require_marker_record(bucket)
        if not stored.record.marker.is_promoted:
            await stored.save(is_promoted=True)
        return stored.record

    return await retry(attempt, is_limited=True)
