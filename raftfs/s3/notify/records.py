"""Construction of S3 event documents for the changes that match a bucket's notification rules."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import AsyncIterator
from typing import NamedTuple
from urllib.parse import quote_plus

import msgspec

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.models import WatchEvent
from raftfs.s3 import bucket_settings
from raftfs.s3.bucket_settings import BucketSettings
from raftfs.s3.call import OWNER, is_bucket
from raftfs.s3.notify import rules
from raftfs.s3.notify.changes import ObjectChange, Place, changes_at, order, places_of
from raftfs.s3.notify.position import Position
from raftfs.s3.notify.rules import Rule
from raftfs.s3.protocol import attributes, xml

log = logging.getLogger(__name__)


class Message(NamedTuple):
    """A document to post. ``id`` is stable across retries and gateways."""

    id: str
    body: bytes


class _Bucket(NamedTuple):
    """A bucket's settings at one revision, and its notification rules for one receiver."""

    settings: BucketSettings
    rules: list[Rule]


class Records:
    """Builds the messages for the receiver ``name``. It must see every event of a watch on the root, in order."""

    def __init__(self, store: AsyncClient, name: str, region: str) -> None:
        self._store, self._name, self._region = store, name, region
        self._known: dict[str, _Bucket] = {}  # as of the last event

    async def messages(self, position: Position, event: WatchEvent) -> AsyncIterator[tuple[str, list[Message]]]:
        """Yield the path and messages of each object in ``event`` that matches a rule and comes after ``position``."""
        places = places_of(event)
        # An event that changes a bucket's own directory may change its rules. Removals use the earlier rules.
        earlier = dict[str, _Bucket]()
        for place in places:
            bucket, slash, key = place.path[1:].partition("/")
            if not slash or not is_bucket(bucket):
                continue
            if not key:
                earlier[bucket] = await self._bucket(bucket, position.revision)
                del self._known[bucket]
            now = await self._bucket(bucket, event.revision)
            then = earlier.get(bucket, now)
            fits = Rule.may_fit_below if place.what == "tree" else Rule.fits
            if (not key and place.what != "tree") or not any(fits(rule, key) for rule in (*then.rules, *now.rules)):
                continue
            try:
                async for change in changes_at(self._store, place, position.revision, event.revision):
                    if order(change.path) > order(position.after) and change.path != f"/{bucket}/":
                        found = await self._messages(position, event, place, change, then if change.is_removed else now)
                        if found:
                            yield change.path, found
            except errors.Pruned as error:
                log.error(
                    "NOTIFICATIONS ARE LOST: webhook %s will not be notified of some or all of the changes that "
                    "revision %d made to the objects in %s: %s",
                    self._name,
                    event.revision,
                    place.path,
                    error.detail,
                )

    async def _bucket(self, name: str, revision: int) -> _Bucket:
        if name not in self._known:
            if len(self._known) >= limits.S3_NOTIFY_BUCKETS_MAX:
                self._known.clear()
            self._known[name] = await self._read(name, revision)
        return self._known[name]

    async def _read(self, name: str, revision: int) -> _Bucket:
        """Return a bucket's configuration at a revision, or its current one if that revision has been pruned."""
        try:
            try:
                entry = await self._store.stat(f"/{name}", revision=revision)
            except errors.Pruned:
                log.warning(
                    "the notification rules of bucket %s at revision %d are no longer in the history; "
                    "using its current rules",
                    name,
                    revision,
                )
                entry = await self._store.stat(f"/{name}")
        except errors.NotFound:
            return _Bucket(BucketSettings(), [])
        try:
            found = rules.load(entry.metadata.get(bucket_settings.NOTIFICATION, ""))
            return _Bucket(
                bucket_settings.settings_of(entry.metadata), [one for one in found if one.receiver == self._name]
            )
        except ValueError as error:
            log.error("no notifications are sent for bucket %s, because its settings cannot be read: %s", name, error)
            return _Bucket(BucketSettings(), [])

    async def _messages(
        self, position: Position, event: WatchEvent, place: Place, change: ObjectChange, bucket: _Bucket
    ) -> list[Message]:
        name, _, key = change.path[1:].partition("/")
        if not (fitting := [rule for rule in bucket.rules if rule.fits(key)]):
            return []
        if not change.is_removed:
            kind, about = rules.PUT, _made(change, bucket.settings)
        elif (
            marker := await self._marker(change.path, bucket.settings, position.revision, event.revision)
        ) is not None:
            kind, about = rules.MARKER, {"versionId": marker}
        elif place.what == "fleeting":
            return []
        else:
            kind, about = rules.DELETE, {}
        about = {"key": quote_plus(key, safe="/"), **about, "sequencer": f"{event.revision:016X}"}
        return [
            Message(self._id(position.cluster, event, change, rule), self._document(event, kind, rule, name, about))
            for rule in fitting if rule.wants(kind)
        ]  # fmt: skip

    async def _marker(self, path: str, settings: BucketSettings, before: int, after: int) -> str | None:
        """Return the id of the delete marker left by a removal between two revisions, if any."""
        if not settings.versioning or path.endswith("/"):
            return None
        try:
            removals = (await self._store.history(path, limit=2, before=after + 1)).removals
        except errors.InvalidPath:  # renaming an ancestor has made the path too long to query
            return None
        revision = max((one.revision for one in removals if before < one.revision <= after), default=None)
        return None if revision is None else settings.id_of(revision)

    def _id(self, cluster: str, event: WatchEvent, change: ObjectChange, rule: Rule) -> str:
        digest = hashlib.sha256(msgspec.json.encode((self._name, rule.id, change.path))).hexdigest()
        return f"{cluster}-r{event.revision}-{digest[:32]}"

    def _document(self, event: WatchEvent, kind: str, rule: Rule, bucket: str, about: dict[str, str | int]) -> bytes:
        record = {
            "eventVersion": "2.1", "eventSource": "aws:s3", "awsRegion": self._region,
            "eventTime": xml.format_time(xml.from_ms(event.time_ms)), "eventName": kind,
            # A watch does not know the request behind a change, but parsers require these fields.
            "userIdentity": {"principalId": OWNER}, "requestParameters": {"sourceIPAddress": "0.0.0.0"},
            "responseElements": {"x-amz-request-id": f"{event.revision:016X}", "x-amz-id-2": OWNER},
            "s3": {
                "s3SchemaVersion": "1.0", "configurationId": rule.id,
                "bucket": {"name": bucket, "ownerIdentity": {"principalId": OWNER}, "arn": f"arn:aws:s3:::{bucket}"},
                "object": about,
            },
        }  # fmt: skip
        return msgspec.json.encode({"Records": [record]})


def _made(change: ObjectChange, settings: BucketSettings) -> dict[str, str | int]:
    """Return the record fields for a new object. Parsers require an ETag, so it is empty if the version is gone."""
    found: dict[str, str | int] = {"size": change.size, "eTag": ""}
    if (entry := change.entry) is not None:
        found["eTag"] = attributes.sums(entry).etag
        if settings.versioning:
            found["versionId"] = settings.id_of_object(entry)
    return found
