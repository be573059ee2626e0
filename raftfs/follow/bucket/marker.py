"""The marker of a bucket: an object beside the files, which is replaced only under the condition of its last ETag."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pydantic import BaseModel, Field, ValidationError

from raftfs.errors import BadAnswer, NotFound, PreconditionFailed
from raftfs.follow.bucket.requests import Bucket
from raftfs.markers import Marker

NAME: Final = ".raftfs-follow.json"


class Record(BaseModel):
    """The content of the marker's object. ``left_out``: paths of files that S3 cannot hold → why; the first of them.
    ``uploads``: name of a version of a large file → the key and the id of its unfinished upload."""

    marker: Marker
    left_out: dict[str, str] = Field(default_factory=dict)
    uploads: dict[str, tuple[str, str]] = Field(default_factory=dict)


class StoredRecord:
    """A record, and the ETag that its object has (None: there is none yet)."""

    def __init__(self, bucket: Bucket, record: Record, etag: str | None) -> None:
        self._bucket, self.record, self._etag = bucket, record, etag
        self._saving = asyncio.Lock()

    async def save(self, **changes: object) -> None:
        """Write the record, with these changes of its marker. Raises PreconditionFailed if another process has."""
        async with self._saving:
            record = self.record.model_copy(update={"marker": self.record.marker.model_copy(update=changes)})
            condition = {"IfNoneMatch": "*"} if self._etag is None else {"IfMatch": self._etag}
            answer = await self._bucket.call(
                "put_object", Key=self._bucket.prefix + NAME, Body=record.model_dump_json().encode() + b"\n",
                ContentType="application/json", **condition,
            )  # fmt: skip
            self.record.marker, self._etag = record.marker, answer["ETag"]

    async def require_unchanged(self) -> None:
        """Raise PreconditionFailed if another process has changed the object, as a promotion does."""
        found = await self._bucket.head(self._bucket.prefix + NAME)
        if found is None or found["ETag"] != self._etag:
            raise PreconditionFailed(f"the marker of {self._bucket.url} was changed")


async def load(bucket: Bucket) -> StoredRecord | None:
    """Return None if the bucket has never been a target."""
    try:
        answer = await bucket.call("get_object", Key=bucket.prefix + NAME)
        return StoredRecord(bucket, Record.model_validate_json(answer["Body"]), answer["ETag"])
    except NotFound:
        return None
    except ValidationError:
        raise BadAnswer(f"{bucket.url}/{NAME} is no marker: bring back its last version") from None


async def _require(bucket: Bucket) -> StoredRecord:
    if (stored := await load(bucket)) is None:
        raise NotFound(f"{bucket.url} follows no cluster: it has no {NAME}")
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
