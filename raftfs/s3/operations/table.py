"""The routing table: selects an operation by a request's method and query, and by whether it names a bucket or key."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from raftfs.http import Response
from raftfs.s3.call import Call
from raftfs.s3.operations import (
    acl,
    buckets,
    copying,
    deleting,
    listing,
    multipart,
    objects,
    unsupported_settings,
    version_listing,
)
from raftfs.s3.protocol import parameters
from raftfs.s3.protocol.errors import S3Error, not_implemented
from raftfs.s3.protocol.request import Request


class Operation(NamedTuple):
    """An S3 operation: its name in the AWS API reference, and the function that handles it."""

    name: str
    answer: Callable[[Call], Awaitable[Response]]


_SERVICE: Final[dict[tuple[str, str], Operation]] = {("GET", ""): Operation("ListBuckets", buckets.list_buckets)}
_BUCKET: Final[dict[tuple[str, str], Operation]] = {
    ("GET", ""): Operation("ListObjects", listing.list_objects),
    ("GET", "list-type"): Operation("ListObjectsV2", listing.list_objects_v2),
    ("GET", "versions"): Operation("ListObjectVersions", version_listing.list_versions),
    ("GET", "uploads"): Operation("ListMultipartUploads", multipart.list_uploads),
    ("GET", "location"): Operation("GetBucketLocation", buckets.get_location),
    ("GET", "versioning"): Operation("GetBucketVersioning", buckets.get_versioning),
    ("GET", "cors"): Operation("GetBucketCors", buckets.get_cors),
    ("GET", "notification"): Operation("GetBucketNotificationConfiguration", buckets.get_notification),
    ("GET", "tagging"): Operation("GetBucketTagging", buckets.get_tagging),
    ("GET", "acl"): Operation("GetBucketAcl", acl.get_acl),
    ("GET", "ownershipControls"): Operation("GetBucketOwnershipControls", buckets.get_ownership),
    ("HEAD", ""): Operation("HeadBucket", buckets.head_bucket),
    ("PUT", ""): Operation("CreateBucket", buckets.create_bucket),
    ("PUT", "acl"): Operation("PutBucketAcl", acl.put_acl),
    ("PUT", "ownershipControls"): Operation("PutBucketOwnershipControls", buckets.put_ownership),
    ("PUT", "accelerate"): Operation(
        "PutBucketAccelerateConfiguration", unsupported_settings.accept_default("accelerate")
    ),
    ("PUT", "logging"): Operation("PutBucketLogging", unsupported_settings.accept_default("logging")),
    ("PUT", "notification"): Operation("PutBucketNotificationConfiguration", buckets.put_notification),
    ("PUT", "requestPayment"): Operation(
        "PutBucketRequestPayment", unsupported_settings.accept_default("requestPayment")
    ),
    ("PUT", "versioning"): Operation("PutBucketVersioning", buckets.put_versioning),
    ("PUT", "cors"): Operation("PutBucketCors", buckets.put_cors),
    ("PUT", "tagging"): Operation("PutBucketTagging", buckets.put_tagging),
    ("POST", "delete"): Operation("DeleteObjects", deleting.delete_objects),
    ("DELETE", ""): Operation("DeleteBucket", buckets.delete_bucket),
    ("DELETE", "cors"): Operation("DeleteBucketCors", buckets.delete_cors),
    ("DELETE", "tagging"): Operation("DeleteBucketTagging", buckets.delete_tagging),
    **{key: Operation(" ?".join(key), answer) for key, answer in unsupported_settings.OPERATIONS.items()},
}
_OBJECT: Final[dict[tuple[str, str], Operation]] = {
    ("GET", ""): Operation("GetObject", objects.get_object),
    ("GET", "uploadId"): Operation("ListParts", multipart.list_parts),
    ("GET", "tagging"): Operation("GetObjectTagging", objects.get_tagging),
    ("GET", "attributes"): Operation("GetObjectAttributes", objects.get_attributes),
    ("GET", "acl"): Operation("GetObjectAcl", acl.get_acl),
    ("HEAD", ""): Operation("HeadObject", objects.head_object),
    ("PUT", ""): Operation("PutObject", objects.put_object),
    ("PUT", "copy"): Operation("CopyObject", copying.copy_object),
    ("PUT", "uploadId"): Operation("UploadPart", multipart.upload_part),
    ("PUT", "uploadId copy"): Operation("UploadPartCopy", multipart.copy_part),
    ("PUT", "acl"): Operation("PutObjectAcl", acl.put_acl),
    ("PUT", "tagging"): Operation("PutObjectTagging", objects.put_tagging),
    ("POST", "uploads"): Operation("CreateMultipartUpload", multipart.create),
    ("POST", "uploadId"): Operation("CompleteMultipartUpload", multipart.complete),
    ("DELETE", ""): Operation("DeleteObject", deleting.delete_object),
    ("DELETE", "uploadId"): Operation("AbortMultipartUpload", multipart.abort),
    ("DELETE", "tagging"): Operation("DeleteObjectTagging", objects.delete_tagging),
}


def find(request: Request) -> Operation:
    """Return a request's operation. Raise S3Error if there is none, or if it does not support the parameters."""
    table = _OBJECT if request.key else _BUCKET if request.bucket else _SERVICE
    subresource = next((name for name in request.query if name in parameters.SUBRESOURCES), "")
    if table is _BUCKET and request.method == "GET" and request.query.get("list-type") not in (None, "1"):
        subresource = subresource or "list-type"
    is_copy = table is _OBJECT and request.method == "PUT" and "x-amz-copy-source" in request.headers
    is_copy = is_copy and subresource in ("", "uploadId")
    found = table.get((request.method, f"{subresource} copy".strip() if is_copy else subresource))
    if found is not None:
        parameters.check(request, found.name, subresource)
        return found
    if subresource and request.method in ("GET", "HEAD", "PUT", "POST", "DELETE"):
        raise not_implemented(f"{request.method} ?{subresource}")
    raise S3Error("MethodNotAllowed", Method=request.method)
