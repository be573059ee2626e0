"""Construction of the webhook messages for the changes that match a bucket's notification rules."""

import hashlib
import logging
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

import msgspec
from cachetools import FIFOCache

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.common.buckets import NotificationRule
from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.s3 import bucket_settings
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.notify import rules
from raftfs.interfaces.s3.notify.changes import ChangedPath, ObjectChange, changed_paths, object_changes, sort_key
from raftfs.interfaces.s3.notify.events import RecordFormat, describe_change, webhook_document
from raftfs.interfaces.s3.notify.position import DeliveryPosition
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import is_bucket_name
from raftfs.models import WatchEvent

log = logging.getLogger(__name__)

S3_NOTIFY_BUCKETS_MAX: Final = 10_000  # buckets whose notification rules are cached for one receiver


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

    def __init__(self, store: AsyncClient, name: str, region: str, record_format: RecordFormat) -> None:
        self._store, self._name, self._region = store, name, region
        self._record_format = record_format
        self._bucket_cache = FIFOCache[str, _BucketConfig](S3_NOTIFY_BUCKETS_MAX)  # as of the last event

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
            if not any(rules.may_match(rule, changed, key) for rule in (*old.rules, *new.rules)):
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
            self._bucket_cache[name] = await self._read_bucket_config(name, revision)
        return self._bucket_cache[name]

    async def _read_bucket_config(self, name: str, revision: StoreRevision) -> _BucketConfig:
        """Return a bucket's configuration at a revision, or its current one if that revision has been pruned."""
        try:
            try:
                entry = await self._store.stat(f"/{name}", at=revision)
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
        key = change.path[1:].partition("/")[2]
        if not (matching := [rule for rule in bucket.rules if rules.matches_key(rule, key)]):
            return []
        found = await describe_change(self._store, bucket.settings, position.revision, event, changed, change)
        if found is None:
            return []
        matching = [rule for rule in matching if rules.matches_event(rule, found.name)]
        if self._record_format == "minio":  # MinIO notifies a receiver once, however many of its rules match
            matching = matching[:1]
        messages = []
        for rule in matching:
            body = msgspec.json.encode(webhook_document(found, self._record_format, self._region, rule.id))
            messages.append(WebhookMessage(self._message_id(position.cluster, event, change, rule), body))
        return messages

    def _message_id(self, cluster: str, event: WatchEvent, change: ObjectChange, rule: NotificationRule) -> str:
        digest = hashlib.sha256(msgspec.json.encode((self._name, rule.id, change.path))).hexdigest()
        return f"{cluster}-r{event.revision}-{digest[:32]}"
