"""Selects a request's operation in ``table``, and checks its headers and query parameters against it.

A request for a guarantee or an operation that raftfs does not provide is rejected with an error that names it, because
the client would rely on it after a success. Unknown or inapplicable names are ignored, as on AWS.
"""

from functools import cache, lru_cache
from typing import Final, Literal

from raftfs.common.http.interned_headers import MutableHeaders
from raftfs.interfaces.s3.operations.table import CHECKSUMS, OPERATIONS, S3Operation
from raftfs.interfaces.s3.protocol import checksums
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error
from raftfs.interfaces.s3.protocol.ignored_names import log_ignored
from raftfs.interfaces.s3.protocol.request import (
    DEFAULT_HEADER_VALUES,
    SESSION_TOKEN,
    SIGV4_PARAMETERS,
    SUBRESOURCES,
    S3Request,
)

Verdict = Literal["accept", "ignore", "reject"]

_COMMON_HEADERS: Final = frozenset(
    {
        "x-amz-content-sha256",
        "x-amz-date",
        "x-amz-decoded-content-length",
        "x-amz-expected-bucket-owner",
        "x-amz-sdk-checksum-algorithm",
        "x-amz-trailer",
        SESSION_TOKEN,
    }
)
CONDITION_HEADERS: Final = ("if-match", "if-none-match", "if-modified-since", "if-unmodified-since")
_SIGV2_PARAMETERS: Final = frozenset({"AWSAccessKeyId", "Signature", "Expires"})

_MINIO_PREFIXES: Final = (
    "x-minio-check-replication-",
    "x-minio-extract",
    "x-minio-fanout-",
    "x-minio-force-",
    "x-minio-internal-",
    "x-minio-replication-",
    "x-minio-source-",
)
"""Prefixes of MinIO's request headers, which every operation rejects unless it accepts them by name."""

_TARGET_PARAMETERS: Final = frozenset({*map(str.lower, SUBRESOURCES), "annotationname", "partnumber", "versionid"})
"""Lower-case query parameters that address something other than the current object or the bucket itself."""
_NON_SUBRESOURCES: Final = frozenset(
    name[1:] for operation in OPERATIONS for name in operation.accepts.split() if name[0] == "?"
) - {"metadata", "ping", "suffix"}  # only MinIO has these, so AWS may give their names to subresources


def _route_key(route: str) -> tuple[str, str, str, str]:
    """Return the method, the target, the subresource, and "copy", "form" or ""."""
    method, url, *variant = route.split()
    target, _, subresource = url.partition("?")
    return method, target, subresource, "".join(variant)


_BY_ROUTE: Final = {_route_key(operation.route): operation for operation in OPERATIONS}
assert len(_BY_ROUTE) == len(OPERATIONS), "two operations have the same route"


def find_operation(request: S3Request) -> S3Operation:
    """Return a request's operation. Raise S3Error if there is none, or if it does not support the parameters."""
    subresource = next((name for name in request.query if name in SUBRESOURCES), "")
    variant = ""
    if request.key:
        target = "/bucket/key"
        if request.method == "PUT" and "x-amz-copy-source" in request.headers and subresource in ("", "uploadId"):
            variant = "copy"
    elif request.bucket:
        target = "/bucket"
        if request.method == "GET" and request.query.get("list-type") not in (None, "1"):
            subresource = subresource or "list-type"
    else:
        target = "/"
    found = _BY_ROUTE.get((request.method, target, subresource, variant))
    if found is not None:
        request.operation = found.name
        check_and_filter_request(request, found, subresource)
        return found
    if subresource and request.method in ("GET", "HEAD", "PUT", "POST", "DELETE"):
        raise not_implemented_error(f"{request.method} ?{subresource}")
    raise S3Error("MethodNotAllowed", Method=request.method)


@cache
def _accepted_names(operation: S3Operation) -> frozenset[str]:
    return _COMMON_HEADERS.union(operation.accepts.split())


@lru_cache(4096)
def classify_header(operation: S3Operation, header: str, is_read: bool) -> Verdict:
    """Return whether an operation accepts, ignores or rejects a header. ``is_read`` is True for GET and HEAD."""
    name = header.lower()
    supported = _accepted_names(operation)
    rejected = operation.rejects.split()
    if name in rejected:  # even if it looks like metadata
        return "reject"
    if name in supported or (name.startswith("x-amz-meta-") and "x-amz-meta-" in supported):
        return "accept"
    if name.startswith((*rejected, *_MINIO_PREFIXES)):
        return "reject"
    if not is_read and (name in CONDITION_HEADERS or name.startswith("x-amz-if-")):
        return "reject"
    if CHECKSUMS in supported and checksums.is_checksum_header(name):
        return "accept" if name.removeprefix(checksums.HEADER_PREFIX) in checksums.ALGORITHMS else "reject"
    return "ignore" if name.startswith(("x-amz-", "x-minio-")) else "accept"


@lru_cache(4096)
def _classify_parameter(operation: S3Operation, name: str, subresource: str, is_read: bool, has_value: bool) -> Verdict:
    lower = name.lower()
    if (
        name == subresource
        or f"?{name}" in _accepted_names(operation)
        or name in _SIGV2_PARAMETERS
        or lower in SIGV4_PARAMETERS
    ):
        return "accept"
    if lower.startswith(("x-amz-", "content-")):  # ``copy_headers_from_query`` has made the relevant ones headers
        return "accept"
    if name in SUBRESOURCES or lower.startswith(_MINIO_PREFIXES):
        return "reject"
    if is_read:
        return "ignore"
    if lower in CONDITION_HEADERS or (lower == "versionid" and "?versionId" in _accepted_names(operation)):
        return "reject"
    # Without a subresource, the request replaces or deletes the object or bucket itself. Subresources have no value,
    # so an unknown name without one may be a subresource that is newer than this code.
    may_be_subresource = not has_value and name not in _NON_SUBRESOURCES and not lower.startswith("x-")
    return "reject" if not subresource and (lower in _TARGET_PARAMETERS or may_be_subresource) else "ignore"


def check_and_filter_request(request: S3Request, operation: S3Operation, subresource: str = "") -> None:
    """Raise S3Error if the request needs something that the operation does not provide. Log ignored names and remove
    ignored headers from the request. ``subresource`` is the query parameter that selected the operation."""
    is_read = request.method in ("GET", "HEAD")
    for name, value in request.query.pairs:
        verdict = _classify_parameter(operation, name, subresource, is_read, bool(value))
        if verdict == "reject":
            raise not_implemented_error(f"{operation.name} with the subresource or parameter ?{name}")
        if verdict == "ignore":
            log_ignored("query parameter", name, operation.name)
        elif value != request.query.get(name) and name != "events":
            raise S3Error("InvalidArgument", f"The query has conflicting values for {name}", ArgumentName=name)
    if unaccepted := _unaccepted_headers(operation, tuple(request.headers), is_read):
        headers = MutableHeaders(request.headers)
        for name, verdict in unaccepted:
            for value in headers.popall(name, ()):
                if verdict == "reject" and not _is_default_header_value(name.lower(), value.strip().lower()):
                    raise not_implemented_error(f"the header {name} with {operation.name}")
            log_ignored("header", name.lower(), operation.name)
        request.headers = headers


@lru_cache(256)
def _unaccepted_headers(
    operation: S3Operation, names: tuple[str, ...], is_read: bool
) -> tuple[tuple[str, Verdict], ...]:
    verdicts = ((name, classify_header(operation, name, is_read)) for name in names)
    return tuple((name, verdict) for name, verdict in verdicts if verdict != "accept")


def _is_default_header_value(name: str, value: str) -> bool:
    return value in DEFAULT_HEADER_VALUES or (name, value) == ("x-amz-bucket-namespace", "global")
