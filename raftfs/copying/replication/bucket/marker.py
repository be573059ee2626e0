"""A bucket's replication marker: an object next to the files that is only replaced conditionally, by its ETag."""

import asyncio
import math
import time
from contextlib import suppress
from typing import Final

from pydantic import BaseModel, Field, ValidationError

from raftfs import limits
from raftfs.copying.replication.bucket.requests import Bucket, ProviderError
from raftfs.copying.replication.failures import SkippedFileList
from raftfs.errors import BadAnswer, NotFound, PreconditionFailed
from raftfs.models.replication import FailedPath, Marker

MARKER_NAME: Final = ".raftfs-follow.json"
_UNCOUNTED_SKIPPED_MAX: Final = 100  # earlier releases recorded no more skipped files than this


class MarkerRecord(BaseModel):
    """The JSON content of the marker object. ``left_out`` maps each skipped path to the reason, and ``left_out_files``
    to its number of skipped files, if more than one (None in records of earlier releases). ``must_verify``: a
    comparison skipped files, so retries must verify the bytes of existing objects. ``uploads`` maps the hash of a large
    file's version to the key and ID of its unfinished multipart upload."""

    marker: Marker
    left_out: dict[str, str] = Field(default_factory=dict)
    left_out_files: dict[str, int] | None = None
    must_verify: bool = False
    uploads: dict[str, tuple[str, str]] = Field(default_factory=dict)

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

    async def save(self, **changes: object) -> None:
        """Apply ``changes`` to the marker's fields and save. Raises PreconditionFailed after a concurrent write."""
        async with self._save_lock:
            record = self.record.model_copy(update={"marker": self.record.marker.model_copy(update=changes)})
            condition = {"IfNoneMatch": "*"} if self._etag is None else {"IfMatch": self._etag}
            body, start_s = record.model_dump_json().encode() + b"\n", time.monotonic()
            try:
                if self._etag is not None:  # a provider that ignores the condition would undo a promotion
                    await self.require_unchanged()
                key = self._bucket.prefix + MARKER_NAME
                response = await self._bucket.call(
                    "put_object", Key=key, Body=body, ContentType="application/json", **condition
                )
            except ProviderError as error:
                raise error.kind(error.detail) from None  # the error concerns the whole bucket, not one file
            self.record.marker, self._etag, self._saved_s = record.marker, response["ETag"], start_s

    async def require_bucket_writable(self, age_s: float = 0.0) -> None:
        """Raise the S3 provider's error unless a write succeeds now, or succeeded in the last ``age_s`` seconds. This
        distinguishes an outage, revoked credentials or a missing bucket from the failure of a single key."""
        since_s = time.monotonic() - age_s
        async with self._check_lock:
            if self._saved_s < since_s:
                await self.save()

    async def require_unchanged(self) -> None:
        """Raise PreconditionFailed if another process has changed the marker object, for example by a promotion."""
        found = await self._bucket.head(self._bucket.prefix + MARKER_NAME)
        if found is None or found["ETag"] != self._etag:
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
    while not (stored := await _require_marker_record(bucket)).record.marker.is_promoted:
        with suppress(PreconditionFailed):  # a replicator saved the marker first
            await stored.save(is_promoted=True)
    return stored.record
