"""S3 events, and their records in the formats of AWS and MinIO."""

from typing import Any, Literal, NamedTuple
from urllib.parse import quote_plus

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.notify import rules
from raftfs.interfaces.s3.notify.changes import ChangedPath, ObjectChange
from raftfs.interfaces.s3.protocol import attributes, minio_metadata, xml
from raftfs.interfaces.s3.protocol.attributes import OWNER_ID
from raftfs.models import Author, Entry, WatchEvent

RecordFormat = Literal["aws", "minio"]
"""A setting of the receiver, not of the rule's ARN: earlier releases sent AWS's format for MinIO's ARNs too."""


class S3Event(NamedTuple):
    """What the watch event ``source`` did to an object, or to a bucket if ``key`` is empty. ``name`` lacks the prefix
    ``s3:``. ``size`` is None unless an object was created. ``entry`` is that object, if it is still in the history."""

    name: str
    bucket: str
    key: str
    source: WatchEvent
    author: Author | None
    size: int | None = None
    version_id: str | None = None
    entry: Entry | None = None


async def describe_change(
    store: AsyncClient,
    settings: BucketSettings,
    before: StoreRevision,
    source: WatchEvent,
    changed: ChangedPath,
    change: ObjectChange,
) -> S3Event | None:
    """Return the event for a change after the revision ``before``, or None if S3 clients cannot observe the change."""
    bucket, _, key = change.path[1:].partition("/")
    event = S3Event(rules.DELETE_EVENT, bucket, key, source, changed.author)
    if not change.is_removed:
        version_id = None
        if change.entry is not None and settings.is_versioned:
            version_id = settings.version_id_of(change.entry)
        # A watch does not show which S3 operation has created an object.
        return event._replace(name=rules.PUT_EVENT, size=change.size, version_id=version_id, entry=change.entry)
    marker_id = await _delete_marker_id(store, change.path, settings, before, source.revision)
    if marker_id is not None:
        return event._replace(name=rules.DELETE_MARKER_EVENT, version_id=marker_id)
    return None if changed.kind == "fleeting" else event


async def _delete_marker_id(
    store: AsyncClient, path: str, settings: BucketSettings, before: StoreRevision, after: StoreRevision
) -> str | None:
    """Return the id of the delete marker left by a removal between two revisions, if any."""
    if not settings.is_versioned or path.endswith("/"):
        return None
    try:
        removals = (await store.history.list(path, limit=2, before=after + 1)).removals
    except errors.InvalidPath:  # renaming an ancestor has made the path too long to query
        return None
    for removal in removals:  # newest first
        if before < removal.revision <= after:
            return settings.versioning.marker_id(removal.version_id or "", removal.revision) or None
    return None


def webhook_document(event: S3Event, record_format: RecordFormat, region: str, rule_id: str) -> dict[str, Any]:
    if record_format == "aws":
        return {"Records": [_aws_record(event, region, rule_id)]}
    record = minio_record(event, region, rule_id, with_metadata=True)
    record["s3"]["object"]["key"] = quote_plus(event.key)
    return {"EventName": record["eventName"], "Key": f"{event.bucket}/{event.key}", "Records": [record]}


def minio_record(event: S3Event, region: str, rule_id: str, *, with_metadata: bool) -> dict[str, Any]:
    """Return a record as MinIO sends it to listeners, with a key that is not URL-encoded."""
    record = _aws_record(event, region, rule_id)
    record["eventVersion"] = "2.0"
    record["eventSource"] = "minio:s3"
    record["eventName"] = f"s3:{event.name}"
    record["requestParameters"] |= {"principalId": record["userIdentity"]["principalId"], "region": region}
    record["source"] = {"host": "", "port": "", "userAgent": ""}
    fields = record["s3"]["object"]
    fields["key"] = event.key
    if event.entry is not None and with_metadata:
        metadata = minio_metadata.user_metadata(event.entry)
        fields["contentType"] = metadata.get("content-type", attributes.DEFAULT_CONTENT_TYPE)
        fields["userMetadata"] = metadata
    return record


def _aws_record(event: S3Event, region: str, rule_id: str) -> dict[str, Any]:
    sequencer = f"{event.source.revision:016X}"
    fields: dict[str, str | int] = {"key": quote_plus(event.key, safe="/")}
    if event.size is not None:
        fields["size"] = event.size
        # Parsers require an ETag, so it is empty if the version is gone.
        fields["eTag"] = "" if event.entry is None else attributes.stored_checksums(event.entry).etag
    if event.version_id is not None:
        fields["versionId"] = event.version_id
    fields["sequencer"] = sequencer
    bucket = {"name": event.bucket, "ownerIdentity": {"principalId": OWNER_ID}, "arn": f"arn:aws:s3:::{event.bucket}"}
    return {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": region,
        "eventTime": xml.format_time_ms(event.source.time_ms),
        "eventName": event.name,
        "userIdentity": {"principalId": OWNER_ID if event.author is None else event.author.id},
        # A watch does not know the request behind a change, but parsers require these fields.
        "requestParameters": {"sourceIPAddress": "0.0.0.0"},
        "responseElements": {"x-amz-request-id": sequencer, "x-amz-id-2": OWNER_ID},
        "s3": {"s3SchemaVersion": "1.0", "configurationId": rule_id, "bucket": bucket, "object": fields},
    }
