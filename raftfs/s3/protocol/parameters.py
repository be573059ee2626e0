"""The headers and query parameters that each operation supports, rejects or ignores.

A request for a guarantee or an operation that raftfs does not provide is rejected with an error that names it, because
the client would rely on it after a success. Unknown or inapplicable names are ignored, as on AWS.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache, lru_cache
from typing import Final, Literal

from multidict import CIMultiDict

from raftfs.s3.protocol import checksums
from raftfs.s3.protocol.errors import S3Error, not_implemented
from raftfs.s3.protocol.ignored_names import log_ignored
from raftfs.s3.protocol.request import SIGNING, Request

Verdict = Literal["accept", "ignore", "reject"]

_COMMON: Final = frozenset({
    "x-amz-content-sha256", "x-amz-date", "x-amz-decoded-content-length", "x-amz-expected-bucket-owner",
    "x-amz-sdk-checksum-algorithm", "x-amz-trailer",
})  # fmt: skip
_DEFAULTS: Final = ("", "false", "off")
"""Header values that are equivalent to omitting the header."""
CONDITIONS: Final = ("if-match", "if-none-match", "if-modified-since", "if-unmodified-since")
_OLD_SIGNATURE: Final = frozenset({"AWSAccessKeyId", "Signature", "Expires"})

_ACL: Final = "x-amz-acl x-amz-grant-full-control"
_BODY: Final = "x-amz-checksum"
_NEW: Final = (
    f"{_ACL} x-amz-meta- x-amz-storage-class x-amz-tagging x-amz-website-redirect-location if-match if-none-match"
)
_PAGE: Final = "?delimiter ?encoding-type ?prefix"
_READ: Final = (
    "?versionId ?partNumber ?response-cache-control ?response-content-disposition ?response-content-encoding "
    "?response-content-language ?response-content-type ?response-expires x-amz-checksum-mode"
)
_SOURCE: Final = (
    "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-modified-since x-amz-copy-source-if-none-match "
    "x-amz-copy-source-if-unmodified-since x-amz-source-expected-bucket-owner"
)
OPERATIONS: Final[Mapping[str, str]] = {
    "AbortMultipartUpload": "x-amz-if-match-initiated-time",
    "CompleteMultipartUpload": f"{_BODY} x-amz-checksum-type x-amz-mp-object-size if-match if-none-match",
    "CopyObject": f"{_NEW} {_SOURCE} x-amz-checksum-algorithm x-amz-metadata-directive x-amz-tagging-directive",
    "CreateBucket": f"{_ACL} {_BODY} x-amz-object-ownership",
    "CreateMultipartUpload": f"{_NEW} x-amz-checksum-algorithm x-amz-checksum-type",
    "DeleteObject": "?versionId if-match x-amz-if-match-last-modified-time x-amz-if-match-size",
    "DeleteObjectTagging": "?versionId",
    "DeleteObjects": _BODY,
    "GetObject": _READ,
    "GetObjectAcl": "?versionId",
    "GetObjectAttributes": "?versionId x-amz-max-parts x-amz-object-attributes x-amz-part-number-marker",
    "GetObjectTagging": "?versionId",
    "HeadObject": _READ,
    "ListBuckets": "?bucket-region ?continuation-token ?max-buckets ?prefix",
    "ListMultipartUploads": f"{_PAGE} ?key-marker ?max-uploads ?upload-id-marker",
    "ListObjectVersions": f"{_PAGE} ?key-marker ?max-keys ?version-id-marker",
    "ListObjects": f"{_PAGE} ?marker ?max-keys",
    "ListObjectsV2": f"{_PAGE} ?continuation-token ?fetch-owner ?max-keys ?start-after",
    "ListParts": "?encoding-type ?max-parts ?part-number-marker",
    "PostObject": f"{_NEW} {_BODY} x-amz-checksum-algorithm x-amz-algorithm x-amz-credential x-amz-signature",
    "PutBucketAccelerateConfiguration": _BODY,
    "PutBucketAcl": f"{_ACL} {_BODY}",
    "PutBucketCors": _BODY,
    "PutBucketLogging": _BODY,
    "PutBucketNotificationConfiguration": _BODY,
    "PutBucketOwnershipControls": _BODY,
    "PutBucketRequestPayment": _BODY,
    "PutBucketTagging": _BODY,
    "PutBucketVersioning": _BODY,
    "PutObject": f"{_NEW} {_BODY} x-amz-checksum-algorithm x-amz-checksum-type",
    "PutObjectAcl": f"?versionId {_ACL} {_BODY}",
    "PutObjectTagging": f"?versionId {_BODY}",
    "UploadPart": f"?partNumber {_BODY} x-amz-checksum-algorithm",
    "UploadPartCopy": f"?partNumber {_SOURCE} x-amz-copy-source-range",
}
"""Operation → its supported headers and query parameters (prefixed with ``?``). Unlisted operations have none.
``x-amz-checksum`` stands for all checksum headers, and ``x-amz-meta-`` for all headers with that prefix."""

_ENCRYPTION: Final = "x-amz-server-side-encryption"
_CUSTOMER_KEY: Final = f"{_ENCRYPTION}-customer-"
_SOURCE_GUARANTEES: Final = "x-amz-copy-source-"
_GRANTS: Final = "x-amz-grant-"
_PROTECTION: Final = f"{_ENCRYPTION} {_GRANTS} x-amz-object-lock-"
_OTHER_WRITES: Final = "content-range x-amz-write-offset-bytes x-amz-rename-source"
_UNSUPPORTED: Final[Mapping[str, str]] = {
    "CompleteMultipartUpload": _ENCRYPTION,
    "CopyObject": f"{_PROTECTION} {_OTHER_WRITES} {_SOURCE_GUARANTEES}",
    "CreateBucket": f"{_GRANTS} x-amz-bucket-object-lock-enabled x-amz-bucket-namespace",
    "CreateMultipartUpload": _PROTECTION,
    "GetObject": _CUSTOMER_KEY,
    "GetObjectAttributes": _CUSTOMER_KEY,
    "HeadObject": _CUSTOMER_KEY,
    "ListParts": _CUSTOMER_KEY,
    "PostObject": f"{_PROTECTION} {_OTHER_WRITES}",
    "PutBucketAcl": _GRANTS,
    "PutObject": f"{_PROTECTION} {_OTHER_WRITES}",
    "PutObjectAcl": _GRANTS,
    "UploadPart": f"{_ENCRYPTION} content-range",
    "UploadPartCopy": f"{_ENCRYPTION} {_SOURCE_GUARANTEES}",
}
"""Operation → prefixes of the headers that it rejects unless ``SUPPORTED_NAMES`` lists them. Prefixes also cover
headers that AWS may add later. Every write also rejects conditions and checksums that it cannot verify."""

SUBRESOURCES: Final = frozenset({
    "abac", "accelerate", "acl", "analytics", "annotation", "attributes", "cors", "default-storage-class", "delete",
    "encryption", "intelligent-tiering", "inventory", "legal-hold", "lifecycle", "location", "logging",
    "metadataAnnotationTable", "metadataConfiguration", "metadataInventoryTable", "metadataJournalTable",
    "metadataTable", "metrics", "notification", "object-lock", "ownershipControls", "part", "policy", "policyStatus",
    "publicAccessBlock", "renameObject", "replication", "requestPayment", "restore", "retention", "select", "session",
    "tagging", "torrent", "uploadId", "uploads", "versioning", "versions", "website",
})  # fmt: skip
"""Query parameters that select an operation."""
_SELECTORS: Final = frozenset({*map(str.lower, SUBRESOURCES), "annotationname", "partnumber", "versionid"})
"""Lower-case query parameters that address something other than the current object or the bucket itself."""
_ORDINARY: Final = frozenset(name[1:] for names in OPERATIONS.values() for name in names.split() if name[0] == "?")


@cache
def _supported(operation: str) -> frozenset[str]:
    return _COMMON.union(OPERATIONS.get(operation, "").split())


@lru_cache(4096)
def judge_header(operation: str, header: str, reads: bool) -> Verdict:
    """Return whether an operation accepts, ignores or rejects a header. ``is_read`` is True for GET and HEAD."""
    supported, name = _supported(operation), header.lower()
    if name in supported or (name.startswith("x-amz-meta-") and "x-amz-meta-" in supported):
        return "accept"
    if name.startswith(tuple(_UNSUPPORTED.get(operation, "").split())):
        return "reject"
    if not reads and (name in CONDITIONS or name.startswith("x-amz-if-")):
        return "reject"
    if _BODY in supported and checksums.is_checksum(name):
        return "accept" if name.removeprefix(checksums.HEADER) in checksums.ALGORITHMS else "reject"
    return "ignore" if name.startswith(("x-amz-", "x-minio-")) else "accept"


@lru_cache(4096)
def _judge_parameter(operation: str, name: str, subresource: str, reads: bool, has_value: bool) -> Verdict:
    lower = name.lower()
    if name == subresource or f"?{name}" in _supported(operation) or name in _OLD_SIGNATURE or lower in SIGNING:
        return "accept"
    if lower.startswith(("x-amz-", "content-")):  # ``S3Request.restore_headers`` has made the relevant ones headers
        return "accept"
    if name in SUBRESOURCES:
        return "reject"
    if reads:
        return "ignore"
    if lower in CONDITIONS or (lower == "versionid" and "?versionId" in _supported(operation)):
        return "reject"
    # Without a subresource, the request replaces or deletes the object or bucket itself. Subresources have no value,
    # so an unknown name without one may be a subresource that is newer than this code.
    may_be_subresource = not has_value and name not in _ORDINARY and not lower.startswith("x-")
    return "reject" if not subresource and (lower in _SELECTORS or may_be_subresource) else "ignore"


def check(request: Request, operation: str, subresource: str = "") -> None:
    """Raise S3Error if the request needs something that the operation does not provide. Log ignored names and remove
    ignored headers from the request. ``subresource`` is the query parameter that selected the operation."""
    reads = request.method in ("GET", "HEAD")
    for name, value in request.query.pairs:
        verdict = _judge_parameter(operation, name, subresource, reads, bool(value))
        if verdict == "reject":
            raise not_implemented(f"{operation} with the subresource or parameter ?{name}")
        if verdict == "ignore":
            log_ignored("query parameter", name, operation)
        elif value != request.query.get(name):
            raise S3Error("InvalidArgument", f"The query has conflicting values for {name}", ArgumentName=name)
    ignored = set[str]()
    for name, value in request.headers.items():
        verdict = judge_header(operation, name, reads)
        if verdict == "reject" and not _is_default(name.lower(), value.strip().lower()):
            raise not_implemented(f"the header {name} with {operation}")
        if verdict != "accept":
            ignored.add(name)
            log_ignored("header", name.lower(), operation)
    if ignored:
        request.headers = CIMultiDict((name, value) for name, value in request.headers.items() if name not in ignored)


def _is_default(name: str, value: str) -> bool:
    return value in _DEFAULTS or (name, value) == ("x-amz-bucket-namespace", "global")
