"""A bucket's replication marker: an object next to the files that is only replaced conditionally, by its ETag."""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from typing import Final

from pydantic import BaseModel, Field, ValidationError

from raftfs import limits
from raftfs.errors import BadAnswer, NotFound, PreconditionFailed
from raftfs.follow.bucket.requests import Bucket, ProviderError
from raftfs.follow.failures import FailureList
from raftfs.models.replication import FailedPath, Marker

NAME: Final = ".raftfs-follow.json"
_LEGACY_LEFT_OUT_MAX: Final = 100  # earlier releases recorded no more skipped files than this


class Record(BaseModel):
    """The JSON content of the marker object. ``left_out``: path of skipped files → reason. ``left_out_files``: path →
    number of skipped files, if more than one; None in records of earlier releases. ``must_verify``: a comparison
    skipped files, so retries must verify the bytes of existing objects. ``uploads``: hash of a large file's version →
    the key and the ID of its unfinished multipart upload."""

    marker: Marker
    left_out: dict[str, str] = Field(default_factory=dict)
    left_out_files: dict[str, int] | None = None
    must_verify: bool = False
    uploads: dict[str, tuple[str, str]] = Field(default_factory=dict)

    def failures(self) -> FailureList:
        counts, tops = self.left_out_files or {}, self.marker.paths
        entries = [
            FailedPath(path=path, reason=why[: limits.FAILURE_REASON_CHARACTERS_MAX], files=counts.get(path, 1))
            for path, why in self.left_out.items()
        ]
        if self.left_out_files is None and len(entries) >= _LEGACY_LEFT_OUT_MAX:
            entries += [FailedPath(path=top, reason="more files may have been skipped") for top in tops]
        return FailureList(tops, entries)

    def set_failures(self, failures: FailureList) -> None:
        self.left_out = {entry.path: entry.reason for entry in failures.entries}
        self.left_out_files = {entry.path: entry.files for entry in failures.entries if entry.files > 1}


class StoredRecord:
    """A marker record together with the ETag of its object, which is None until the object exists."""

    def __init__(self, bucket: Bucket, record: Record, etag: str | None) -> None:
        self._bucket, self.record, self._etag = bucket, record, etag
        self._saving, self._checking, self._saved_s = asyncio.Lock(), asyncio.Lock(), -math.inf

    async def save(self, **changes: object) -> None:
        """Save the record with ``changes`` to its marker. Raises PreconditionFailed after a concurrent write."""
        async with self._saving:
            record = self.record.model_copy(update={"marker": self.record.marker.model_copy(update=changes)})
            condition = {"IfNoneMatch": "*"} if self._etag is None else {"IfMatch": self._etag}
            body, begun_s = record.model_dump_json().encode() + b"\n", time.monotonic()
            try:
                if self._etag is not None:  # a provider that ignores the condition would undo a promotion
                    await self.require_unchanged()
                answer = await self._bucket.call(
                    "put_object", Key=self._bucket.prefix + NAME, Body=body, ContentType="application/json", **condition
                )
            except ProviderError as error:
                raise error.kind(error.detail) from None  # the error concerns the whole bucket, not one file
            self.record.marker, self._etag, self._saved_s = record.marker, answer["ETag"], begun_s

    async def check_provider(self, age_s: float = 0.0) -> None:
        """Raise the provider's error unless it accepts a write now, or did within ``age_s``. This distinguishes an
        outage, revoked credentials or a missing bucket from the failure of a single key."""
        since_s = time.monotonic() - age_s
        async with self._checking:
            if self._saved_s < since_s:
                await self.save()

    async def require_unchanged(self) -> None:
        """Raise PreconditionFailed if another process has changed the marker object, for example by a promotion."""
        found = await self._bucket.head(self._bucket.prefix + NAME)
        if found is None or found["ETag"] != self._etag:
            raise PreconditionFailed(f"the replication marker of {self._bucket.url} was changed by another client")


async def load(bucket: Bucket) -> StoredRecord | None:
    """Read the marker object. Return None if the bucket has never been a replication target."""
    try:
        answer = await bucket.call("get_object", Key=bucket.prefix + NAME)
        return StoredRecord(bucket, Record.model_validate_json(answer["Body"]), answer["ETag"])
    except NotFound:
        return None
    except ValidationError:
        raise BadAnswer(
            f"{bucket.url}/{NAME} is not a valid replication marker: restore its previous version"
        ) from None


async def _require(bucket: Bucket) -> StoredRecord:
    if (stored := await load(bucket)) is None:
        raise NotFound(f"{bucket.url} is not a replication target: it has no {NAME}")
    return stored


async def read_record(bucket: Bucket) -> Record:
    """Return the bucket's replication state. Raises NotFound if it has never been a replication target."""
    return (await _require(bucket)).record


async def promote_bucket(bucket: Bucket) -> Record:
    """End replication and return the record. A running replicator may finish its current batch. Raises NotFound."""
    while not (stored := await _require(bucket)).record.marker.is_promoted:
        with suppress(PreconditionFailed):  # a replicator saved the marker first
            await stored.save(is_promoted=True)
    return stored.record
