"""S3 error codes with their HTTP statuses, and the translation of store errors into them."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from raftfs import errors
from raftfs.errors import RaftfsError

_ERROR_CODES: Final[Mapping[str, tuple[int, str]]] = {
    "AccessControlListNotSupported": (400, "The bucket does not allow ACLs"),
    "AccessDenied": (403, "Access Denied"),
    "AccessForbidden": (403, "Access Forbidden"),
    "AuthorizationHeaderMalformed": (400, "The authorization header is malformed."),
    "AuthorizationQueryParametersError": (400, "The query parameters that sign the request are malformed."),
    "BadDigest": (400, "The Content-MD5 or checksum value that you specified did not match what we received."),
    "BucketAlreadyExists": (409, "A bucket with this name already exists."),
    "BucketAlreadyOwnedByYou": (409, "You already own a bucket with this name."),
    "BucketNotEmpty": (409, "The bucket you tried to delete is not empty."),
    "EntityTooLarge": (400, "Your proposed upload exceeds the maximum allowed object size."),
    "EntityTooSmall": (400, "Your proposed upload is smaller than the minimum allowed size."),
    "ExpiredToken": (400, "The temporary credentials have expired."),
    "IncompleteBody": (400, "You did not provide the number of bytes specified by the Content-Length HTTP header."),
    "InternalError": (500, "We encountered an internal error. Please try again."),
    "InvalidAccessKeyId": (403, "The access key ID that you provided does not exist in our records."),
    "InvalidArgument": (400, "Invalid Argument"),
    "InvalidBucketAclWithObjectOwnership": (
        400,
        "A bucket cannot have ACLs when its object ownership is BucketOwnerEnforced",
    ),
    "InvalidBucketName": (400, "The specified bucket is not valid."),
    "InvalidBucketState": (409, "The request is not valid in the current state of the bucket."),
    "InvalidDigest": (400, "The Content-MD5 or checksum value that you specified is not valid."),
    "InvalidPart": (
        400,
        "One or more of the specified parts could not be found. The part may not have been uploaded, or the "
        "specified entity tag may not match the part's entity tag.",
    ),
    "InvalidPartNumber": (416, "The requested partnumber is not satisfiable"),
    "InvalidPartOrder": (400, "The list of parts was not in ascending order. Parts must be ordered by part number."),
    "InvalidPolicyDocument": (400, "The content of the form does not meet the conditions of the policy document."),
    "InvalidRange": (416, "The requested range is not satisfiable"),
    "InvalidRequest": (400, "Invalid Request"),
    "InvalidRetentionPeriod": (400, "The default retention period is not valid."),
    "InvalidStorageClass": (400, "The storage class you specified is not valid"),
    "InvalidTag": (400, "The tag provided was not a valid tag."),
    "InvalidURI": (400, "Couldn't parse the specified URI."),
    "KeyTooLongError": (400, "Your key is too long"),
    "MalformedPOSTRequest": (400, "The body of your POST request is not well-formed multipart/form-data."),
    "MalformedPolicy": (400, "The policy is not valid."),
    "MalformedXML": (400, "The XML you provided was not well-formed or did not validate against our published schema"),
    "MetadataTooLarge": (400, "Your metadata headers exceed the maximum allowed metadata size"),
    "MethodNotAllowed": (405, "The specified method is not allowed against this resource."),
    "MissingContentLength": (411, "You must provide the Content-Length HTTP header."),
    "MissingRequestBodyError": (400, "Request body is empty"),
    "NoSuchBucket": (404, "The specified bucket does not exist"),
    "NoSuchBucketPolicy": (404, "The bucket policy does not exist"),
    "NoSuchCORSConfiguration": (404, "The CORS configuration does not exist"),
    "NoSuchKey": (404, "The specified key does not exist."),
    "NoSuchLifecycleConfiguration": (404, "The lifecycle configuration does not exist"),
    "NoSuchObjectLockConfiguration": (404, "The specified object has no retention."),
    "NoSuchPublicAccessBlockConfiguration": (404, "The public access block configuration was not found"),
    "NoSuchTagSet": (404, "The TagSet does not exist"),
    "NoSuchUpload": (
        404,
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or "
        "completed.",
    ),
    "NoSuchVersion": (404, "The specified version does not exist."),
    "NoSuchWebsiteConfiguration": (404, "The specified bucket does not have a website configuration"),
    "NotImplemented": (501, "A header you provided implies functionality that is not implemented"),
    "NotModified": (304, ""),
    "ObjectLockConfigurationNotFoundError": (404, "Object Lock configuration does not exist for this bucket"),
    "OperationAborted": (
        409,
        "A conflicting conditional operation is currently in progress against this resource. Please try again.",
    ),
    "PreconditionFailed": (412, "At least one of the pre-conditions you specified did not hold"),
    "QuotaExceeded": (403, "The request would exceed a directory quota."),
    "ReplicationConfigurationNotFoundError": (404, "The replication configuration was not found"),
    "RequestTimeout": (400, "Your socket connection to the server was not read from or written to in time."),
    "RequestTimeTooSkewed": (403, "The difference between the request time and the current time is too large."),
    "ServerSideEncryptionConfigurationNotFoundError": (404, "The server side encryption configuration was not found"),
    "ServiceUnavailable": (503, "Service is unable to handle request."),
    "SignatureDoesNotMatch": (
        403,
        "The request signature we calculated does not match the signature you provided. Check your key and signing "
        "method.",
    ),
    "SlowDown": (503, "Please reduce your request rate."),
    "StorageFull": (507, "The cluster has run out of disk space."),
    "XAmzContentSHA256Mismatch": (400, "The provided 'x-amz-content-sha256' header does not match what was computed."),
}
"""Error code → HTTP status and default message."""

_STORE_ERROR_CODES: Final[tuple[tuple[type[RaftfsError], str], ...]] = (
    (errors.Forbidden, "AccessDenied"),
    (errors.ObjectLocked, "AccessDenied"),
    (errors.Unauthorized, "InvalidAccessKeyId"),
    (errors.UploadNotFound, "NoSuchUpload"),
    (errors.Pruned, "NoSuchVersion"),
    (errors.NotFound, "NoSuchKey"),
    (errors.PreconditionFailed, "PreconditionFailed"),
    (errors.RangeNotSatisfiable, "InvalidRange"),
    (errors.QuotaExceeded, "QuotaExceeded"),
    (errors.HeadersTooLarge, "MetadataTooLarge"),
    (errors.TooLarge, "EntityTooLarge"),
    (errors.IncompleteBody, "IncompleteBody"),
    (errors.IsADirectory, "InvalidRequest"),
    (errors.NotADirectory, "InvalidRequest"),
    (errors.InvalidPath, "InvalidArgument"),
    (errors.InvalidRequest, "InvalidRequest"),
    (errors.StorageFull, "StorageFull"),
    (errors.TooManyRequests, "SlowDown"),
    (errors.Overloaded, "SlowDown"),
    (errors.Unavailable, "ServiceUnavailable"),
    (errors.UpgradeUnfinished, "NotImplemented"),
    (errors.NoSuchRoute, "NotImplemented"),  # from a node that has not been upgraded yet
)
"""Store error → S3 error code; the first matching class wins. Any other error, and that of a write that may be applied,
becomes InternalError, which clients retry."""


class S3Error(Exception):
    """An S3 error response. ``fields`` are additional XML elements such as ``Key``; ``headers`` are extra headers."""

    def __init__(self, code: str, message: str = "", **fields: str) -> None:
        self.status, default = _ERROR_CODES[code]
        self.code, self.message, self.fields = code, message or default, fields
        self.headers: dict[str, str] = {}
        self.is_from_node = False  # a node has rejected the request, and has written the audit record
        self.denied_path = ""  # for the audit record, if it may differ from the request's path
        super().__init__(f"{code}: {self.message}")


def to_s3_error(error: RaftfsError) -> S3Error:
    if error.outcome in ("unknown", "applied"):
        return S3Error("InternalError", error.detail)
    code = next((code for kind, code in _STORE_ERROR_CODES if isinstance(error, kind)), "InternalError")
    return node_error(code, error.detail)


@contextmanager
def already_applied(change: str) -> Iterator[None]:
    """Wrap the steps that follow a write, so that their failure does not look like a rejection of that write."""
    try:
        yield
    except (S3Error, RaftfsError) as error:
        raise S3Error("InternalError", f"{change}, but the request then failed: {error}") from None


def node_error(code: str, message: str = "") -> S3Error:
    """Return the S3 error for a request that a node has rejected."""
    error = S3Error(code, message)
    error.is_from_node = True
    return error


def invalid_range_error(size: int, requested: str = "") -> S3Error:
    """Return the error for a range that starts beyond the end of an object of ``size`` bytes."""
    error = S3Error("InvalidRange", ActualObjectSize=str(size), RangeRequested=requested)
    error.headers["Content-Range"] = f"bytes */{size}"
    return error


def directory_lock_error() -> S3Error:
    return not_implemented_error("locking a key that ends with / (it is a directory, which has no versions)")


def not_implemented_error(what: str) -> S3Error:
    return S3Error("NotImplemented", f"{what} is not supported")
