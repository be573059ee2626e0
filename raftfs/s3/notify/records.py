"""Construction of S3 event documents for the changes that match a bucket's notification rules."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import AsyncIterator
from typing import NamedTuple
from urllib.parse import quote_plus

import msgspec

from raftfs import errors, limits
from raftfs.buckets import NotificationRule
from raftfs.client import AsyncClient
from raftfs.models import WatchEvent
from raftfs.revisions import StoreRevision
from raftfs.s3 import bucket_settings
from raftfs.s3.bucket_settings import BucketSettings
from raftfs.s3.notify import rules
from raftfs.s3.notify.changes import ChangedPath, ObjectChange, changed_paths, object_changes, sort_key
from raftfs.s3.notify.position import DeliveryPosition
from raftfs.s3.protocol import attributes, xml
from raftfs.s3.protocol.attributes import OWNER_ID
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import is_bucket_name

log = logging.getLogger(__name__)


class WebhookMessage(NamedTuple):
    """A document to post. ``id`` is stable across retries and gateways."""

    id: str
    body: bytes


class _BucketConfig(NamedTuple):
    """A bucket's settings at one revision, and its notification rules for one receiver."""

    settings: BucketSettings
    rules: list[NotificationRule]


class WebhookMessageBuilder:
    """Builds the messages for the receiver ``name``. It must see every event of a watch on the root, in order."""

    def __init__(self, store: AsyncClient, name: str, region: str) -> None:
        self._store, self._name, self._region = store, name, region
        self._bucket_cache: dict[str, _BucketConfig] = {}  # as of the last event

    async def messages_for_event(
        self, position: DeliveryPosition, event: WatchEvent
    ) -> AsyncIterator[tuple[str, list[WebhookMessage]]]:
        """Yield the path and messages of each object in ``event`` that matches a rule and comes after ``position``."""
        changes = changed_paths(event)
        # An event that changes a bucket's own directory may change its rules. Removals use the earlier rules.
        earlier = dict[str, _BucketConfig]()
        for changed in changes:
            bucket, slash, key = changed.path[1:].partition("/")
            if not slash or not is_bucket_name(bucket):
                continue
            if not key:
                earlier[bucket] = await self._cached_bucket_config(bucket, position.revision)
                del self._bucket_cache[bucket]
            new = await self._cached_bucket_config(bucket, event.revision)
            old = earlier.get(bucket, new)
            matches = rules.may_match_in_directory if changed.kind == "tree" else rules.matches_key
            if (not key and changed.kind != "tree") or not any(matches(rule, key) for rule in (*old.rules, *new.rules)):
                continue
            try:
                async for change in object_changes(self._store, changed, position.revision, event.revision):
                    if sort_key(change.path) > sort_key(position.after) and change.path != f"/{bucket}/":
                        found = await self._messages_for_change(
                            position, event, changed, change, old if change.is_removed else new
                        )
                        if found:
                            yield change.path, found
            except errors.Pruned as error:
                log.error(
                    "NOTIFICATIONS ARE LOST: webhook %s will not be notified of some or all of the changes that "
                    "revision %d made to the objects in %s: %s",
                    self._name,
                    event.revision,
                    changed.path,
                    error.detail,
                )

    async def _cached_bucket_config(self, name: str, revision: StoreRevision) -> _BucketConfig:
        if name not in self._bucket_cache:
            if len(self._bucket_cache) >= limits.S3_NOTIFY_BUCKETS_MAX:
                self._bucket_cache.clear()
            self._bucket_cache[name] = await self._read_bucket_config(name, revision)
        return self._bucket_cache[name]

    async def _read_bucket_config(self, name: str, revision: StoreRevision) -> _BucketConfig:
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
            return _BucketConfig(BucketSettings(), [])
        try:
            found = bucket_settings.read_setting(entry.metadata, "notifications") or []
            return _BucketConfig(
                bucket_settings.settings_from_metadata(entry.metadata),
                [one for one in found if rules.receiver_of(one) == self._name],
            )
        except S3Error as error:
            log.error("no notifications are sent for bucket %s, because its settings cannot be read: %s", name, error)
            return _BucketConfig(BucketSettings(), [])

    async def _messages_for_change(
        self,
        position: DeliveryPosition,
        event: WatchEvent,
        changed: ChangedPath,
        change: ObjectChange,
        bucket: _BucketConfig,
    ) -> list[WebhookMessage]:
        name, _, key = change.path[1:].partition("/")
        if not (matching := [rule for rule in bucket.rules if rules.matches_key(rule, key)]):
            return []
        if not change.is_removed:
            kind, fields = rules.PUT_EVENT, _created_object_fields(change, bucket.settings)
        elif (
            marker := await self._delete_marker_id(change.path, bucket.settings, position.revision, event.revision)
        ) is not None:
            kind, fields = rules.DELETE_MARKER_EVENT, {"versionId": marker}
        elif changed.kind == "fleeting":
            return []
        else:
            kind, fields = rules.DELETE_EVENT, {}
        fields = {"key": quote_plus(key, safe="/"), **fields, "sequencer": f"{event.revision:016X}"}
        principal = OWNER_ID if changed.author is None else changed.author.id
        return [
            WebhookMessage(self._message_id(position.cluster, event, change, rule),
                self._encode_s3_event_json(event, kind, rule, name, fields, principal))
            for rule in matching if rules.matches_event(rule, kind)
        ]  # fmt: skip

    async def _delete_marker_id(
        self, path: str, settings: BucketSettings, before: StoreRevision, after: StoreRevision
    ) -> str | None:
        """Return the id of the delete marker left by a removal between two revisions, if any."""
        if not settings.is_versioned or path.endswith("/"):
            return None
        try:
            removals = (await self._store.history(path, limit=2, before=after + 1)).removals
        except errors.InvalidPath:  # renaming an ancestor has made the path too long to query
            return None
        for removal in removals:  # newest first
            if before < removal.revision <= after:
                return settings.versioning.marker_id(removal.version_id or "", removal.revision) or None
        return None

    def _message_id(self, cluster: str, event: WatchEvent, change: ObjectChange, rule: NotificationRule) -> str:
        digest = hashlib.sha256(msgspec.json.encode((self._name, rule.id, change.path))).hexdigest()
        return f"{cluster}-r{event.revision}-{digest[:32]}"

    def _encode_s3_event_json(
        self, event: WatchEvent, kind: str, rule: NotificationRule, bucket: str, fields: dict[str, str | int],
        principal: str,
    ) -> bytes:  # fmt: skip
        record = {
            "eventVersion": "2.1", "eventSource": "aws:s3", "awsRegion": self._region,
            "eventTime": xml.format_time(xml.time_from_ms(event.time_ms)), "eventName": kind,
            "userIdentity": {"principalId": principal},
            # A watch does not know the request behind a change, but parsers require these fields.
            "requestParameters": {"sourceIPAddress": "0.0.0.0"},
            "responseElements": {"x-amz-request-id": f"{event.revision:016X}", "x-amz-id-2": OWNER_ID},
            "s3": {
                "s3SchemaVersion": "1.0", "configurationId": rule.id,
                "bucket": {"name": bucket, "ownerIdentity": {"principalId": OWNER_ID}, "arn": f"arn:aws:s3:::{bucket}"},
                "object": fields,
            },
        }  # fmt: skip
        return msgspec.json.encode({"Records": [record]})


def _created_object_fields(change: ObjectChange, settings: BucketSettings) -> dict[str, str | int]:
    """Return the record fields for a new object. Parsers require an ETag, so it is empty if the version is gone."""
    found: dict[str, str | int] = {"size": change.size, "eTag": ""}
    if (entry := change.entry) is not None:
        found["eTag"] = attributes.stored_checksums(entry).etag
        if settings.is_versioned:
            found["versionId"] = settings.version_id_of(entry)
    return found
