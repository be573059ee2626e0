"""The parameters that each operation supports: headers, query parameters, and elements of XML documents.

A request with any other parameter on which S3 might act is refused, and the answer names it: a client whose request
succeeds relies on its parameters. The names are those of the API reference of AWS.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache, lru_cache
from typing import Final

from raftfs.s3 import checksums
from raftfs.s3.errors import S3Error, not_implemented
from raftfs.s3.request import Request
from raftfs.s3.xml import Elements

IGNORED: Final[Mapping[str, str]] = {
    "x-amz-bypass-governance-retention": "no object is locked",
    "x-amz-cf-id": "a CDN's number of the request",
    "x-amz-content-sha256": "belongs to the signature, which is verified before",
    "x-amz-date": "belongs to the signature, which is verified before",
    "x-amz-decoded-content-length": "belongs to the encoding of the body, which is decoded where it is read",
    "x-amz-mfa": "no bucket asks for a second factor",
    "x-amz-optional-object-attributes": "asks how objects come back from an archive, and none is in one",
    "x-amz-request-payer": "no request costs anything",
    "x-amz-security-token": "keys are no temporary ones, and the signature is made with the secret alone",
    "x-amz-te": "offers to take a checksum behind the answer, which says so if there is one",
    "x-amz-trailer": "belongs to the encoding of the body, which is decoded where it is read",
    "x-amz-user-agent": "names the program",
}
"""Header → why it can be ignored. Also ignored are headers that begin with ``x-amz-sdk-``, which describe the client
program, and query parameters that begin with ``x-``, which S3 only writes into its access log."""
_OFF: Final = ("", "false", "off")
"""Values that mean the same as no header."""
VALUES: Final[Mapping[str, tuple[str, ...]]] = {
    "?fetch-owner": ("true", "false"), "?list-type": ("2",), "x-amz-checksum-mode": ("enabled",),
    "x-amz-optional-object-attributes": ("restorestatus",), "x-amz-request-payer": ("requester",),
}  # fmt: skip
"""Parameter → all its valid values in lower case, for those that have only a few."""
_CONDITIONS: Final = frozenset({"if-match", "if-none-match", "if-modified-since", "if-unmodified-since"})
_OWNER: Final = "x-amz-expected-bucket-owner"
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
    "PostObject": f"{_NEW} {_BODY} x-amz-algorithm x-amz-credential x-amz-signature",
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
"""Operation → its headers, and its query parameters with a ``?`` before them. Operations that are not listed have none.
``x-amz-checksum`` stands for the checksum headers of all algorithms, ``x-amz-meta-`` for all headers that begin with
it. All operations support ``x-amz-expected-bucket-owner``."""

_TEXT: Final[Elements] = {}
_TAGS: Final[Elements] = {"Tag*": {"Key": _TEXT, "Value": _TEXT}}
_PERSON: Final[Elements] = {"ID": _TEXT, "DisplayName": _TEXT}
_NOTIFIED: Final[Elements] = {
    "Id": _TEXT, "Event*": _TEXT, "Filter": {"S3Key": {"FilterRule*": {"Name": _TEXT, "Value": _TEXT}}},
}  # fmt: skip
DOCUMENTS: Final[Elements] = {
    "AccelerateConfiguration": {},
    "AccessControlPolicy": {
        "Owner": _PERSON, "AccessControlList": {"Grant*": {
            "Grantee": {**_PERSON, "EmailAddress": _TEXT, "URI": _TEXT}, "Permission": _TEXT,
        }},
    },
    "BucketLoggingStatus": {},
    "CORSConfiguration": {"CORSRule*": {
        "ID": _TEXT, "AllowedHeader*": _TEXT, "AllowedMethod*": _TEXT, "AllowedOrigin*": _TEXT, "ExposeHeader*": _TEXT,
        "MaxAgeSeconds": _TEXT,
    }},
    "CompleteMultipartUpload": {"Part*": {
        "ETag": _TEXT, "PartNumber": _TEXT, **{checksums.element(name): _TEXT for name in checksums.ALGORITHMS},
    }},
    "CreateBucketConfiguration": {"LocationConstraint": _TEXT, "Tags": _TAGS},
    "Delete": {"Quiet": _TEXT, "Object*": {
        "ETag": _TEXT, "Key": _TEXT, "LastModifiedTime": _TEXT, "Size": _TEXT, "VersionId": _TEXT,
    }},
    "NotificationConfiguration": {
        "QueueConfiguration*": {**_NOTIFIED, "Queue": _TEXT}, "TopicConfiguration*": {**_NOTIFIED, "Topic": _TEXT},
    },
    "OwnershipControls": {"Rule": {"ObjectOwnership": _TEXT}},
    "RequestPaymentConfiguration": {"Payer": _TEXT},
    "Tagging": {"TagSet": _TAGS},
    "VersioningConfiguration": {"MfaDelete": _TEXT, "Status": _TEXT},
}  # fmt: skip
"""Root element of a request's document → the elements that it may contain."""


@cache
def _understood(operation: str) -> frozenset[str]:
    return frozenset(OPERATIONS.get(operation, "").split())


@lru_cache(4096)
def _understands(operation: str, header: str, reads: bool) -> bool:
    """Return True if an operation supports a header, or may ignore it. ``reads``: its method is GET or HEAD; conditions
    have no effect on most of those. Raises S3Error."""
    known, lower = _understood(operation), header.lower()
    if lower.startswith("x-amz-meta-"):
        return "x-amz-meta-" in known
    if lower.startswith("x-amz-"):
        is_known = lower in known or lower in IGNORED or lower.startswith("x-amz-sdk-")
        return is_known or lower == _OWNER or (_BODY in known and checksums.algorithm_of(lower) is not None)
    return lower != "content-range" and (reads or lower not in _CONDITIONS or lower in known)


@lru_cache(4096)
def _takes_all(operation: str, header: str, reads: bool) -> bool:
    """Return True if an operation supports a header with any value. Raises S3Error."""
    return _understands(operation, header, reads) and header.lower() not in VALUES


@lru_cache(4096)
def _knows(operation: str, name: str, part: str, is_signed_url: bool) -> bool:
    """Return True if an operation supports a query parameter, or may ignore it. ``part``: as for ``check``;
    ``is_signed_url``: the query also has headers, which are checked by themselves."""
    lower = name.lower()
    if name == part or f"?{name}" in _understood(operation) or (lower.startswith("x-") and lower[:6] != "x-amz-"):
        return True
    return is_signed_url and (lower.startswith(("x-amz-", "content-")) or name in _OLD_SIGNATURE)


def check(request: Request, operation: str, part: str = "") -> None:
    """Raises S3Error for a parameter that the operation does not support. ``part``: the query parameter that has chosen
    the operation."""
    reads = request.method in ("GET", "HEAD")
    for name, value in request.headers.items():
        if _takes_all(operation, name, reads):
            continue
        if not _understands(operation, name, reads) and value.strip().lower() not in _OFF:
            raise not_implemented(f"the header {name} with {operation}")
        _check_value(name.lower(), value)
    is_signed_url = "Authorization" not in request.headers
    seen = set[str]()
    for name, value in request.query.pairs:
        if name in seen:
            raise S3Error("InvalidArgument", f"The query has {name} several times", ArgumentName=name)
        seen.add(name)
        _check_value(f"?{name}", value)
        if not _knows(operation, name, part, is_signed_url):
            raise S3Error("InvalidArgument", f"{operation} does not know the parameter {name}", ArgumentName=name)


def _check_value(name: str, value: str) -> None:
    """Raises S3Error if a parameter cannot have this value."""
    if name in VALUES and value.strip().lower() not in (*VALUES[name], ""):
        raise S3Error("InvalidArgument", f"{name.removeprefix('?')} cannot be {value}", ArgumentValue=value)
