"""The table of S3 operations, with all that the gateway knows about each one besides its handler's code.

No field has a default, so a new operation does not import until each is decided. ``routing`` selects an operation and
checks the request's names, and ``authorization`` checks its key.
"""

from collections.abc import Awaitable, Callable
from dataclasses import KW_ONLY, dataclass
from typing import Final, Literal

from raftfs.common.http import Response
from raftfs.interfaces.s3.bucket_settings import ENCRYPTION_HEADER
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.operations import (
    buckets,
    copying,
    deleting,
    listening,
    listing,
    multipart,
    objects,
    policies,
    snowball,
    version_listing,
)
from raftfs.interfaces.s3.operations.settings import (
    acl,
    encryption,
    lifecycle,
    object_lock,
    public_access_block,
    unsupported_settings,
)
from raftfs.interfaces.s3.protocol import lock_headers
from raftfs.interfaces.s3.protocol.request import FORCE_DELETE, SNOWBALL_EXTRACT, TAGGING_DIRECTIVE


@dataclass(frozen=True, slots=True, eq=False)  # hashed by identity, because each request uses one as a cache key
class S3Operation:
    name: str
    """As in the AWS API reference. The audit log shows it."""
    route: str
    """The method, the target, and the subresource. "copy" stands for the header ``x-amz-copy-source``."""
    handler: Callable[[S3Call], Awaitable[Response]]
    _: KW_ONLY
    actions: str
    """What a restricted key needs. ``authorization`` adds the actions that depend on a request's parameters."""
    on: Literal["path", "prefix", "probe", "items"]
    """Where the key needs them.

    - path: on the object, the bucket or the root that the request names.
    - prefix: on the directory of the parameter ``prefix``.
    - probe: on the bucket, but only if an access policy decides. Many clients send these before anything else.
    - items: the handler or the nodes check each item, and ``S3Call.for_lookups`` keeps the key's own token.
    """
    check: Literal["first", "digest", "nodes"]
    """When the key's current grants are checked, if those of its last request allow the operation.

    - first: before the handler runs. Required if the result depends on the grants, or if the response never ends.
    - digest: by the digest that travels with the handler's own requests. A write must have no body, because it runs
      again if the grants have changed, and it must fail if the leader rejects its change.
    - nodes: only after an error. The handler must be unable to succeed without a write that needs the same actions.
    """
    unsigned: Literal["never", "public", "bucket policy"]
    """When it needs no signature: on publicly readable paths, or if the bucket policy gives everyone its action."""
    accepts: str
    """Its own headers and query parameters (with ``?``). ``x-amz-checksum`` stands for all checksum headers, and
    ``x-amz-meta-`` for all headers with that prefix."""
    rejects: str
    """Prefixes of the other headers that ask for a guarantee, including those that AWS may add. The rest is ignored."""

    def __post_init__(self) -> None:
        assert self.on != "items" or self.check != "digest", f"{self.name} has no path to check with earlier grants"


async def _never_routed(call: S3Call) -> Response:
    raise AssertionError("a form contains its own signature, so the gateway reads it and calls ``post_forms``")


_ACL_HEADERS: Final = "x-amz-acl x-amz-grant-full-control"
CHECKSUMS: Final = "x-amz-checksum"
_NEW_OBJECT: Final = (
    f"{_ACL_HEADERS} x-amz-meta- x-amz-storage-class x-amz-tagging x-amz-website-redirect-location if-match "
    f"if-none-match {ENCRYPTION_HEADER} {' '.join(lock_headers.NAMES)}"
)
_BYPASS: Final = "x-amz-bypass-governance-retention"
_LISTING: Final = "?delimiter ?encoding-type ?prefix"
_OBJECT_READ: Final = (
    "?versionId ?partNumber ?response-cache-control ?response-content-disposition ?response-content-encoding "
    "?response-content-language ?response-content-type ?response-expires x-amz-checksum-mode"
)
_COPY_SOURCE: Final = (
    "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-modified-since x-amz-copy-source-if-none-match "
    "x-amz-copy-source-if-unmodified-since x-amz-source-expected-bucket-owner"
)

_SSE_PREFIX: Final = f"{ENCRYPTION_HEADER}-"  # the options of KMS and of customer keys
_SSE_C_PREFIX: Final = f"{_SSE_PREFIX}customer-"
_COPY_SOURCE_PREFIX: Final = "x-amz-copy-source-"
_GRANT_PREFIX: Final = "x-amz-grant-"
_PROTECTION_PREFIXES: Final = f"{_SSE_PREFIX} {_GRANT_PREFIX} x-amz-object-lock-"
_SPECIAL_WRITE_HEADERS: Final = "content-range x-amz-write-offset-bytes x-amz-rename-source"

OPERATIONS: Final = (
    # Service
    S3Operation("ListBuckets", "GET /", buckets.list_buckets,
        actions="list-buckets", on="items", check="first", unsigned="never",
        accepts="?bucket-region ?continuation-token ?max-buckets ?prefix", rejects=""),
    S3Operation("ListenNotification", "GET /?events", listening.listen,
        actions="list,listen", on="path", check="first", unsigned="never", accepts="?ping ?prefix ?suffix", rejects=""),

    # Objects
    S3Operation("GetObject", "GET /bucket/key", objects.get_object,
        actions="get", on="path", check="digest", unsigned="public",
        accepts=f"{_OBJECT_READ} {TAGGING_DIRECTIVE}", rejects=_SSE_C_PREFIX),
    S3Operation("GetObjectTagging", "GET /bucket/key?tagging", objects.get_tagging,
        actions="get-tags", on="path", check="digest", unsigned="never", accepts="?versionId", rejects=""),
    S3Operation("GetObjectAttributes", "GET /bucket/key?attributes", objects.get_object_attributes,
        actions="get,get-attributes", on="path", check="digest", unsigned="never",
        accepts="?versionId x-amz-max-parts x-amz-object-attributes x-amz-part-number-marker", rejects=_SSE_C_PREFIX),
    S3Operation("GetObjectAcl", "GET /bucket/key?acl", acl.get_acl,
        actions="get-policy", on="path", check="digest", unsigned="never", accepts="?versionId", rejects=""),
    S3Operation("GetObjectRetention", "GET /bucket/key?retention", object_lock.get_retention,
        actions="get-retention", on="path", check="digest", unsigned="never", accepts="?versionId", rejects=""),
    S3Operation("GetObjectLegalHold", "GET /bucket/key?legal-hold", object_lock.get_legal_hold,
        actions="get-retention", on="path", check="digest", unsigned="never", accepts="?versionId", rejects=""),
    S3Operation("HeadObject", "HEAD /bucket/key", objects.head_object,
        actions="get", on="path", check="digest", unsigned="public",
        accepts=f"{_OBJECT_READ} {TAGGING_DIRECTIVE}", rejects=_SSE_C_PREFIX),
    S3Operation("PutObject", "PUT /bucket/key", snowball.put_object_or_archive,
        actions="put", on="path", check="nodes", unsigned="bucket policy",
        accepts=f"{_NEW_OBJECT} {CHECKSUMS} x-amz-checksum-algorithm x-amz-checksum-type",
        rejects=f"{_PROTECTION_PREFIXES} {_SPECIAL_WRITE_HEADERS}"),
    S3Operation("CopyObject", "PUT /bucket/key copy", copying.copy_object,
        actions="put", on="path", check="digest", unsigned="bucket policy",
        accepts=f"{_NEW_OBJECT} {_COPY_SOURCE} x-amz-checksum-algorithm x-amz-metadata-directive {TAGGING_DIRECTIVE}",
        rejects=f"{_PROTECTION_PREFIXES} {_SPECIAL_WRITE_HEADERS} {_COPY_SOURCE_PREFIX}"),
    S3Operation("PutObjectAcl", "PUT /bucket/key?acl", acl.put_acl,
        actions="publish", on="path", check="first", unsigned="never",
        accepts=f"?versionId {_ACL_HEADERS} {CHECKSUMS}", rejects=_GRANT_PREFIX),
    S3Operation("PutObjectTagging", "PUT /bucket/key?tagging", objects.put_tagging,
        actions="tag", on="path", check="first", unsigned="never", accepts=f"?versionId {CHECKSUMS}", rejects=""),
    S3Operation("PutObjectRetention", "PUT /bucket/key?retention", object_lock.put_retention,
        actions="set-retention", on="path", check="first", unsigned="never",
        accepts=f"?versionId {CHECKSUMS} {_BYPASS}", rejects=""),
    S3Operation("PutObjectLegalHold", "PUT /bucket/key?legal-hold", object_lock.put_legal_hold,
        actions="set-legal-hold", on="path", check="first", unsigned="never",
        accepts=f"?versionId {CHECKSUMS}", rejects=""),
    S3Operation("DeleteObject", "DELETE /bucket/key", deleting.delete_object,
        actions="delete", on="path", check="digest", unsigned="bucket policy",
        accepts=f"?versionId if-match x-amz-if-match-last-modified-time x-amz-if-match-size {_BYPASS} {FORCE_DELETE}",
        rejects=""),
    S3Operation("DeleteObjectTagging", "DELETE /bucket/key?tagging", objects.delete_tagging,
        actions="tag,delete-tags", on="path", check="first", unsigned="never", accepts="?versionId", rejects=""),
    S3Operation("DeleteObjects", "POST /bucket?delete", deleting.delete_objects,
        actions="delete", on="items", check="nodes", unsigned="bucket policy",
        accepts=f"{CHECKSUMS} {_BYPASS}", rejects=""),
    S3Operation("PostObject", "POST /bucket form", _never_routed,
        actions="put", on="path", check="first", unsigned="never",
        accepts=f"{_NEW_OBJECT} {CHECKSUMS} x-amz-checksum-algorithm x-amz-algorithm x-amz-credential x-amz-signature",
        rejects=f"{_PROTECTION_PREFIXES} {_SPECIAL_WRITE_HEADERS} {SNOWBALL_EXTRACT}"),

    # Multipart uploads
    S3Operation("ListParts", "GET /bucket/key?uploadId", multipart.list_parts,
        actions="list-parts", on="path", check="digest", unsigned="bucket policy",
        accepts="?encoding-type ?max-parts ?part-number-marker", rejects=_SSE_C_PREFIX),
    S3Operation("UploadPart", "PUT /bucket/key?uploadId", multipart.upload_part,
        actions="put", on="path", check="nodes", unsigned="bucket policy",
        accepts=f"?partNumber {CHECKSUMS} x-amz-checksum-algorithm {ENCRYPTION_HEADER}",
        rejects=f"{_SSE_PREFIX} content-range"),
    S3Operation("UploadPartCopy", "PUT /bucket/key?uploadId copy", multipart.upload_part_copy,
        actions="put", on="path", check="digest", unsigned="bucket policy",
        accepts=f"?partNumber {_COPY_SOURCE} x-amz-copy-source-range {ENCRYPTION_HEADER}",
        rejects=f"{_SSE_PREFIX} {_COPY_SOURCE_PREFIX}"),
    # This and PostObject would store a Snowball archive instead of its members.
    S3Operation("CreateMultipartUpload", "POST /bucket/key?uploads", multipart.create_upload,
        actions="put", on="path", check="digest", unsigned="bucket policy",
        accepts=f"{_NEW_OBJECT} x-amz-checksum-algorithm x-amz-checksum-type",
        rejects=f"{_PROTECTION_PREFIXES} {SNOWBALL_EXTRACT}"),
    S3Operation("CompleteMultipartUpload", "POST /bucket/key?uploadId", multipart.complete_upload,
        actions="put", on="path", check="first", unsigned="bucket policy",
        accepts=f"{CHECKSUMS} x-amz-checksum-type x-amz-mp-object-size if-match if-none-match {ENCRYPTION_HEADER}",
        rejects=_SSE_PREFIX),
    S3Operation("AbortMultipartUpload", "DELETE /bucket/key?uploadId", multipart.abort_upload,
        actions="abort-uploads", on="path", check="first", unsigned="bucket policy",
        accepts="x-amz-if-match-initiated-time", rejects=""),
    S3Operation("ListMultipartUploads", "GET /bucket?uploads", multipart.list_uploads,
        actions="list-uploads", on="prefix", check="digest", unsigned="bucket policy",
        accepts=f"{_LISTING} ?key-marker ?max-uploads ?upload-id-marker", rejects=""),

    # Listings
    S3Operation("ListObjects", "GET /bucket", listing.list_objects,
        actions="list", on="prefix", check="digest", unsigned="public",
        accepts=f"{_LISTING} ?marker ?max-keys", rejects=""),
    S3Operation("ListObjectsV2", "GET /bucket?list-type", listing.list_objects_v2,
        actions="list", on="prefix", check="digest", unsigned="public",
        accepts=f"{_LISTING} ?continuation-token ?fetch-owner ?max-keys ?start-after ?metadata", rejects=""),
    S3Operation("ListObjectVersions", "GET /bucket?versions", version_listing.list_versions,
        actions="list-versions", on="prefix", check="digest", unsigned="never",
        accepts=f"{_LISTING} ?key-marker ?max-keys ?version-id-marker ?metadata", rejects=""),
    S3Operation("ListenBucketNotification", "GET /bucket?events", listening.listen,
        actions="list,listen", on="prefix", check="first", unsigned="never",
        accepts="?ping ?prefix ?suffix", rejects=""),

    # Buckets
    S3Operation("GetBucketLocation", "GET /bucket?location", buckets.get_bucket_location,
        actions="get-location", on="probe", check="digest", unsigned="public", accepts="", rejects=""),
    S3Operation("HeadBucket", "HEAD /bucket", buckets.head_bucket,
        actions="list", on="probe", check="digest", unsigned="public", accepts="", rejects=""),
    S3Operation("CreateBucket", "PUT /bucket", buckets.create_bucket,
        actions="create-bucket", on="path", check="first", unsigned="never",
        accepts=f"{_ACL_HEADERS} {CHECKSUMS} x-amz-object-ownership x-amz-bucket-object-lock-enabled",
        rejects=f"{_GRANT_PREFIX} x-amz-bucket-namespace"),
    S3Operation("DeleteBucket", "DELETE /bucket", buckets.delete_bucket,
        actions="delete-bucket", on="path", check="first", unsigned="never", accepts=FORCE_DELETE, rejects=""),

    # Bucket settings
    S3Operation("GetBucketAcl", "GET /bucket?acl", acl.get_acl,
        actions="get-policy", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketAcl", "PUT /bucket?acl", acl.put_acl,
        actions="publish", on="path", check="first", unsigned="never",
        accepts=f"{_ACL_HEADERS} {CHECKSUMS}", rejects=_GRANT_PREFIX),
    S3Operation("GetBucketCors", "GET /bucket?cors", buckets.get_cors,
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketCors", "PUT /bucket?cors", buckets.put_cors,
        actions="configure", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("DeleteBucketCors", "DELETE /bucket?cors", buckets.delete_cors,
        actions="configure", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("GetBucketLifecycleConfiguration", "GET /bucket?lifecycle", lifecycle.get_lifecycle,
        actions="get-lifecycle", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketLifecycleConfiguration", "PUT /bucket?lifecycle", lifecycle.put_lifecycle,
        actions="set-lifecycle", on="path", check="first", unsigned="never",
        accepts=f"{CHECKSUMS} x-amz-transition-default-minimum-object-size", rejects=""),
    S3Operation("DeleteBucketLifecycle", "DELETE /bucket?lifecycle", lifecycle.delete_lifecycle,
        actions="set-lifecycle", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("GetBucketNotificationConfiguration", "GET /bucket?notification", buckets.get_notification_config,
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketNotificationConfiguration", "PUT /bucket?notification", buckets.put_notification_config,
        actions="set-notifications", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("GetObjectLockConfiguration", "GET /bucket?object-lock", object_lock.get_configuration,
        actions="get-object-lock", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutObjectLockConfiguration", "PUT /bucket?object-lock", object_lock.put_configuration,
        actions="admin", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("GetBucketOwnershipControls", "GET /bucket?ownershipControls", buckets.get_ownership_controls,
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketOwnershipControls", "PUT /bucket?ownershipControls", buckets.put_ownership_controls,
        actions="publish", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("DeleteBucketOwnershipControls", "DELETE /bucket?ownershipControls", buckets.delete_ownership_controls,
        actions="publish", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("GetBucketPolicy", "GET /bucket?policy", policies.get_policy,
        actions="get-policy", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    # No bucket policy can remove access, so the confirmation asks for nothing.
    S3Operation("PutBucketPolicy", "PUT /bucket?policy", policies.put_policy,
        actions="publish", on="path", check="first", unsigned="never",
        accepts=f"{CHECKSUMS} x-amz-confirm-remove-self-bucket-access", rejects=""),
    S3Operation("DeleteBucketPolicy", "DELETE /bucket?policy", policies.delete_policy,
        actions="publish", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("GetBucketPolicyStatus", "GET /bucket?policyStatus", policies.get_policy_status,
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("GetPublicAccessBlock", "GET /bucket?publicAccessBlock", public_access_block.get_block,
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutPublicAccessBlock", "PUT /bucket?publicAccessBlock", public_access_block.put_block,
        actions="publish", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("DeletePublicAccessBlock", "DELETE /bucket?publicAccessBlock", public_access_block.delete_block,
        actions="publish", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("GetBucketTagging", "GET /bucket?tagging", buckets.get_tagging,
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketTagging", "PUT /bucket?tagging", buckets.put_tagging,
        actions="configure", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("DeleteBucketTagging", "DELETE /bucket?tagging", buckets.delete_tagging,
        actions="configure", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("GetBucketVersioning", "GET /bucket?versioning", buckets.get_versioning,
        actions="get-versioning", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketVersioning", "PUT /bucket?versioning", buckets.put_versioning,
        actions="set-versioning", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),

    # Settings that raftfs does not have. Where MinIO has no action for reading one, it requires get-policy.
    S3Operation("PutBucketAccelerateConfiguration", "PUT /bucket?accelerate",
        unsupported_settings.default_value_only_handler("accelerate"),
        actions="configure", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("GET ?accelerate", "GET /bucket?accelerate", unsupported_settings.default_value_handler("accelerate"),
        actions="get-policy", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketEncryption", "PUT /bucket?encryption", encryption.put_configuration,
        actions="configure", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("GET ?encryption", "GET /bucket?encryption", encryption.get_configuration,
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("DELETE ?encryption", "DELETE /bucket?encryption", unsupported_settings.delete_nothing,
        actions="configure", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketLogging", "PUT /bucket?logging", unsupported_settings.default_value_only_handler("logging"),
        actions="configure", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("GET ?logging", "GET /bucket?logging", unsupported_settings.default_value_handler("logging"),
        actions="get-policy", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("GET ?replication", "GET /bucket?replication",
        unsupported_settings.not_configured_handler("replication"),
        actions="get-settings", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("DELETE ?replication", "DELETE /bucket?replication", unsupported_settings.delete_nothing,
        actions="configure", on="path", check="first", unsigned="never", accepts="", rejects=""),
    S3Operation("PutBucketRequestPayment", "PUT /bucket?requestPayment",
        unsupported_settings.default_value_only_handler("requestPayment"),
        actions="configure", on="path", check="first", unsigned="never", accepts=CHECKSUMS, rejects=""),
    S3Operation("GET ?requestPayment", "GET /bucket?requestPayment",
        unsupported_settings.default_value_handler("requestPayment"),
        actions="get-policy", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("GET ?website", "GET /bucket?website", unsupported_settings.not_configured_handler("website"),
        actions="get-policy", on="path", check="digest", unsigned="never", accepts="", rejects=""),
    S3Operation("DELETE ?website", "DELETE /bucket?website", unsupported_settings.delete_nothing,
        actions="configure", on="path", check="first", unsigned="never", accepts="", rejects=""),
)  # fmt: skip
BY_NAME: Final = {operation.name: operation for operation in OPERATIONS}
