"""Object deletion. In a versioned bucket, a delete creates a delete marker. Deleting a specific version or delete
marker is permanent; if it was the newest, the previous version becomes current."""

from collections import defaultdict
from collections.abc import Iterable

from raftfs import limits
from raftfs.client.http.pending_write import PendingWrite
from raftfs.common.buckets import NULL_ID
from raftfs.common.http import Response
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.conditions import DeleteCondition
from raftfs.interfaces.s3.operations import forced_deletion, writing
from raftfs.interfaces.s3.operations.delete_items import Deleted, DeleteItem, Outcome
from raftfs.interfaces.s3.operations.key_deletion import delete_items
from raftfs.interfaces.s3.operations.object_versions import (
    delete_marker_headers,
    reject_if_malformed,
)
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied
from raftfs.interfaces.s3.protocol.xml import Element, Value


async def delete_object(call: S3Call) -> Response:
    if forced_deletion.is_forced(call.request):
        return await forced_deletion.delete_key_and_prefix(call)
    version = call.request.query.get("versionId")
    (outcome,) = await delete_items(call, [DeleteItem(call.key, version, _condition_from_headers(call))])
    if isinstance(outcome, S3Error):
        raise outcome
    if outcome.is_marker or version is None:
        return deletion_response(outcome.version_id)
    if not outcome.version_id:
        reject_if_malformed(version)
        if version == NULL_ID and not await _has_versioning(call):
            return deletion_response(None)
    return Response(status=204, headers={"x-amz-version-id": version})


async def _has_versioning(call: S3Call) -> bool:
    with already_applied("The object was deleted"):
        return (await call.bucket_settings_for(call.bucket_path)).is_versioned


async def finish_pending_delete(call: S3Call, pending: PendingWrite) -> Response:
    """Complete a DeleteObject that the fast path has sent to the leader."""
    async with writing.translate_key_write_errors(call, if_absent=False):
        deleted = await call.store.delete_key(call.path, pending)
    return deletion_response(deleted.version_id)


def deletion_response(marker_id: str | None) -> Response:
    return Response(status=204, headers=delete_marker_headers(marker_id) if marker_id else {})


def _condition_from_headers(call: S3Call) -> DeleteCondition:
    headers = call.request.headers
    size, modified = headers.get("x-amz-if-match-size"), headers.get("x-amz-if-match-last-modified-time")
    return DeleteCondition.parse(headers.get("If-Match"), size, modified)


async def delete_objects(call: S3Call) -> Response:
    document = await call.read_xml_body("Delete")
    objects = document.find_all("Object")
    quiet = (document.stripped_text("Quiet") or "").lower() in ("true", "1")
    if not 1 <= len(objects) <= limits.S3_OBJECTS_DELETED_MAX:
        raise S3Error("MalformedXML")
    items = _parse_items(objects)
    deleted: list[Value] = []
    failed: list[Value] = []
    for item, outcome in zip(items, await delete_items(call, items), strict=True):
        result = _unless_id_is_malformed(item, outcome)
        named: dict[str, Value] = {"Key": item.key, "VersionId": item.version}
        if isinstance(result, S3Error):
            result.denied_path = f"{call.bucket_path}/{item.key}"
            call.request.reported_errors.append(result)
            failed.append({**named, "Code": result.code, "Message": result.message})
        elif result.is_marker:
            deleted.append({**named, "DeleteMarker": True, "DeleteMarkerVersionId": result.version_id})
        else:
            deleted.append(named)
    return xml_response("DeleteResult", {"Deleted": [] if quiet else deleted, "Error": failed})


def _parse_items(objects: Iterable[Element]) -> list[DeleteItem]:
    """Return the items of each key together, with its versions last. ``/a`` and ``a`` are the same key."""
    by_key = defaultdict[str, list[DeleteItem]](list)
    for one in objects:
        condition = DeleteCondition.parse(
            one.stripped_text("ETag"), one.stripped_text("Size"), one.stripped_text("LastModifiedTime")
        )
        key = one.required_text("Key")
        version = one.stripped_text("VersionId") or None  # minio-js sends an empty one for a listed object
        by_key[key.removeprefix("/")].append(DeleteItem(key, version, condition))
    return [item for items in by_key.values() for item in sorted(items, key=lambda one: one.version is not None)]


def _unless_id_is_malformed(item: DeleteItem, outcome: Outcome) -> Outcome:
    if item.version is not None and outcome == Deleted():
        try:
            reject_if_malformed(item.version)
        except S3Error:
            return S3Error("NoSuchVersion")
    return outcome
