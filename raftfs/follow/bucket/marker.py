"""The marker of a bucket: an object beside the files, which is replaced only under the condition of its last ETag."""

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
_LEGACY_LEFT_OUT_MAX: Final = 100  # earlier releases did not record further files


class Record(BaseModel):
    """The content of the marker's object. ``left_out``: path at which files were skipped → why.
    ``left_out_files``: those of these paths that stand for several files → how many; None in records of earlier
    releases. ``must_verify``: a comparison has skipped files, so their retries check the bytes of existing objects.
    ``uploads``: name of a version of a large file → the key and the id of its unfinished upload."""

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
    """A record, and the ETag that its object has (None: there is none yet)."""

    def __init__(self, bucket: Bucket, record: Record, etag: str | None) -> None:
        self._bucket, self.record, self._etag = bucket, record, etag
        self._saving, self._checking, self._saved_s = asyncio.Lock(), asyncio.Lock(), -math.inf

    async def save(self, **changes: object) -> None:
        """Write the record, with these changes of its marker. Raises PreconditionFailed if another process has."""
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
                raise error.kind(error.detail) from None  # it concerns the whole bucket, not one file
            self.record.marker, self._etag, self._saved_s = record.marker, answer["ETag"], begun_s

    async def check_provider(self, age_s: float = 0.0) -> None:
        """Raise the provider's error unless it accepts writes, or did ``age_s`` ago. This tells an outage, revoked
        credentials or a missing bucket from the failure of one key."""
        since_s = time.monotonic() - age_s
        async with self._checking:
            if self._saved_s < since_s:
                await self.save()

    async def require_unchanged(self) -> None:
        """Raise PreconditionFailed if another process has changed the object, as a promotion does."""
        found = await self._bucket.head(self._bucket.prefix + NAME)
        if found is None or found["ETag"] != self._etag:
            raise PreconditionFailed(f"the replication marker of {self._bucket.url} was changed by another client")


async def load(bucket: Bucket) -> StoredRecord | None:
    """Return None if the bucket has never been a target."""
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
    """Return what a bucket has of its source. Raises NotFound if it has never followed one."""
    return (await _require(bucket)).record


async def promote_bucket(bucket: Bucket) -> Record:
    """End the following, and return what the bucket has. A replicator that runs may finish the batch that it has
    begun. Raises NotFound."""
    while not (stored := await _require(bucket)).record.marker.is_promoted:
        with suppress(PreconditionFailed):  # a replicator was quicker
            await stored.save(is_promoted=True)
    return stored.record
