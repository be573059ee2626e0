"""Attaches a bucket to a source: creates its marker, verifies it before each run, and changes the paths or source."""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from functools import partial

from raftfs import paths
from raftfs.client import AsyncClient
from raftfs.disk.file_attributes import MTIME
from raftfs.errors import Forbidden, InvalidRequest
from raftfs.follow import advice
from raftfs.follow.batch import is_followed
from raftfs.follow.bucket.marker import NAME, Record, StoredRecord, load
from raftfs.follow.bucket.object_headers import legacy_form
from raftfs.follow.bucket.objects import key_of, path_of
from raftfs.follow.bucket.requests import Bucket
from raftfs.follow.source_check import verify_source, versions_at
from raftfs.follow.target import read_status
from raftfs.follow.tree_comparison import Side
from raftfs.models.replication import Marker

log = logging.getLogger(__name__)


async def verify_bucket(source: AsyncClient, bucket: Bucket, marker: Marker) -> Marker:
    """Verify a bucket's marker against the source, and return it with missing fields filled in. Raises Conflict if it
    names another cluster, and Diverged if the source has lost changes that the bucket has."""
    return await BucketEnrollment(source, bucket, marker.paths).verify(marker)


class BucketEnrollment:
    """Sets up and verifies the replication of the paths ``roots`` from ``source`` to ``bucket``."""

    def __init__(self, source: AsyncClient, bucket: Bucket, tops: Sequence[str]) -> None:
        self._source, self._bucket, self._tops = source, bucket, [*tops]
        self.request = advice.Request.of(source, bucket.url, tops)
        self._has_reseeded = False  # if True, objects from another source are expected

    async def check(self, *, accepts_loss: bool = False) -> StoredRecord:
        """Return the bucket's record; create it for a new target, or complete one from an older release. Raises
        Conflict if the bucket must not be changed, and the errors of ``verify_source``."""
        stored = await load(self._bucket) or await self._create()
        if stored.record.marker.is_promoted:
            old, name = stored.record.marker, (await read_status(self._source)).cluster_id
            if (old.source, old.paths) == (name, self._tops):
                return stored
            if await self._find_own([*old.paths, *self._tops]) is not None:
                raise advice.promoted(self.request)
            await self._start_over(stored)
        if (marker := await self.verify(stored.record.marker, accepts_loss=accepts_loss)) != stored.record.marker:
            await stored.save(**dict(marker))
        own = f"/{self._bucket.name}/{self._bucket.prefix}{NAME}"
        if marker.revision is None and is_followed(own, self._tops) and await self._source.isfile(own):
            raise advice.bucket_inside_source(own)
        return stored

    async def verify(self, marker: Marker, *, accepts_loss: bool = False, any_paths: bool = False) -> Marker:
        """Verify a marker without writing anything, and return it with missing fields filled in."""
        evidence = None if self._has_reseeded else partial(self._shares_a_file, marker.paths)
        marker = await verify_source(self._source, marker, self.request, evidence, accepts_loss=accepts_loss)
        if marker.paths != self._tops and not any_paths:
            raise advice.other_paths(self.request, marker)
        return marker

    async def change_paths(self) -> None:
        """Replicate ``roots`` from now on. Objects at dropped paths remain."""
        if (stored := await load(self._bucket)) is None:
            return
        if stored.record.marker.is_promoted:
            raise advice.promoted(self.request)
        marker = await self.verify(stored.record.marker, any_paths=True)
        if added := [top for top in self._tops if not is_followed(top, marker.paths)]:
            await self._require_empty(added, marker.paths)
            goal = marker.goal if marker.revision is None else marker.revision
            marker = marker.model_copy(update={"revision": None, "time_ms": None, "goal": goal})
        stored.record.marker = marker.model_copy(update={"paths": self._tops})
        stored.record.set_failures(stored.record.failures())  # drops failures outside the new roots
        await stored.save()

    async def reseed(self) -> None:
        """Restart replication from this source, whatever the previous one was. Only replicated objects are replaced."""
        if (stored := await load(self._bucket)) is not None:
            await self._require_empty(self._tops, stored.record.marker.paths)
            await self._start_over(stored)
            self._has_reseeded = True

    async def _create(self) -> StoredRecord:
        await self._require_empty(self._tops)
        stored = StoredRecord(self._bucket, Record(marker=await self._first_marker()), None)
        await stored.save()
        with suppress(Forbidden, InvalidRequest):
            if (await self._bucket.call("get_bucket_versioning")).get("Status") != "Enabled":
                log.warning(
                    "%s does not have versioning enabled, so replicated deletions cannot be undone there",
                    self._bucket.url,
                )
        return stored

    async def _start_over(self, stored: StoredRecord) -> None:
        stored.record = Record(marker=await self._first_marker(), uploads=stored.record.uploads)
        await stored.save()

    async def _first_marker(self) -> Marker:
        source = await read_status(self._source)
        return Marker(source=source.cluster_id, source_identity=source.identity, paths=self._tops)

    async def _require_empty(self, tops: Sequence[str], followed: Sequence[str] = ()) -> None:
        if (key := await self._find_own(tops, followed)) is not None:
            raise advice.bucket_not_empty(self.request, key)

    async def _find_own(self, tops: Sequence[str], followed: Sequence[str] = ()) -> str | None:
        """Return a key inside ``roots`` but outside ``replicated``, which replication would overwrite."""
        async with aclosing(self._keys([top for top in tops if not is_followed(top, followed)])) as keys:
            async for key in keys:
                if not is_followed(path_of(self._bucket, key), followed):
                    return key
        return None

    async def _keys(self, tops: Sequence[str]) -> AsyncGenerator[str, None]:
        """Yield the keys at and below ``roots``, except the marker and the directory objects of the roots."""
        for top in tops:
            key = key_of(self._bucket, top)
            if top != paths.ROOT and await self._bucket.head(key) is not None:
                yield key
            below = key if top == paths.ROOT else f"{key}/"
            async for page in self._bucket.keys(below):
                for found in page:
                    if found not in (below, self._bucket.prefix + NAME):
                        yield found

    async def _shares_a_file(self, tops: Sequence[str], source: Sequence[Side]) -> bool:
        """An ``OriginCheck``: True if the bucket is empty, or an object has its file's exact modification time."""
        is_empty = True
        async with aclosing(self._keys(tops)) as keys:
            async for key in keys:
                if key.endswith("/"):
                    continue
                is_empty = False
                versions = await versions_at(source, path_of(self._bucket, key))
                if versions and (head := await self._bucket.head(key)) is not None:
                    times = {legacy_form(one)["Metadata"].get(MTIME) for one in versions} - {None}
                    if head["Metadata"].get(MTIME) in times:
                        return True
        return is_empty
