"""Verification of AWS Signature Version 2 in the Authorization header, a presigned URL or a POST form.

The string to sign joins names and values without escaping them. A URL's holder could therefore regroup its parts
into another request with the same signature, so requests whose string can be read in two ways are rejected.
"""

import hmac
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence, Set
from datetime import UTC, datetime
from typing import Final, NamedTuple

from raftfs.interfaces.s3.auth.signature_v4 import (
    UNSIGNED_PAYLOAD,
    SecretLookup,
    Signer,
    check_clock_skew,
    parse_http_date,
    unsigned_headers_error,
)
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import FORCE_DELETE, PAYLOAD_HASH, SUBRESOURCES, S3Request, is_s3_header
from raftfs.interfaces.s3.protocol.xml import format_time

_SCHEME: Final = "AWS "
_SIGNED_PARAMETERS: Final = SUBRESOURCES | {
    "partNumber",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "select-type",
    "storageClass",
    "versionId",
}
"""Every parameter that selects an operation is signed, or the holder of a URL could turn it into another operation."""
_UNSIGNED_BY_BOTOCORE: Final = {"attributes", "encryption", "ownershipControls", "policyStatus", "publicAccessBlock"}
"""Reading these reveals no data."""
_UNSIGNED_BY_MINIO_GO: Final = {"events", "object-lock"}
_EMBEDDED_PARAMETER: Final = re.compile(rf"&(?:{'|'.join(sorted(_SIGNED_PARAMETERS))})(?:[=&]|$)")


class _UnverifiedSignature(NamedTuple):
    """``dates`` are the texts that the client may have signed in the place of the Date header."""

    access_key: str
    signature: str
    dates: Sequence[str]


def is_signed_with_v2(request: S3Request) -> bool:
    return _is_presigned(request) or request.header("Authorization").startswith(_SCHEME)


def _is_presigned(request: S3Request) -> bool:
    return "AWSAccessKeyId" in request.query and "Signature" in request.query


async def authenticate(request: S3Request, get_secret: SecretLookup, now: datetime) -> tuple[Signer, str]:
    """Verify a request's signature. Return the signer and the payload hash, like ``signature_v4.authenticate``."""
    parse = _parse_query_signature if _is_presigned(request) else _parse_header_signature
    claim = parse(request, now)
    signer = await _look_up_signer(claim.access_key, get_secret)
    headers = _signed_headers(request)
    resources = _canonical_resources(request, headers)
    texts = [_string_to_sign(request.method, headers, date, each) for date in claim.dates for each in resources]
    _verify_signature(signer, claim.signature, texts)
    return signer, headers.get(PAYLOAD_HASH, UNSIGNED_PAYLOAD)


def _parse_query_signature(request: S3Request, now: datetime) -> _UnverifiedSignature:
    query = request.query
    expires = query.get_text("Expires")
    if not (expires.isascii() and expires.isdigit() and len(expires) < 12):
        raise S3Error("AccessDenied", "Query-string authentication requires the Signature, Expires and AWSAccessKeyId")
    if now.timestamp() > int(expires):
        expiry = datetime.fromtimestamp(int(expires), UTC)
        raise S3Error("AccessDenied", "Request has expired", Expires=format_time(expiry), ServerTime=format_time(now))
    if FORCE_DELETE in request.headers:
        raise unsigned_headers_error([FORCE_DELETE])
    return _UnverifiedSignature(query.get_text("AWSAccessKeyId"), query.get_text("Signature"), [expires])


def _parse_header_signature(request: S3Request, now: datetime) -> _UnverifiedSignature:
    access_key, _, signature = request.header("Authorization").removeprefix(_SCHEME).rpartition(":")
    if not access_key or not signature:
        raise S3Error("InvalidArgument", "The Authorization header must have the form AWS KEY:SIGNATURE")
    date = request.header("Date")
    time_text = request.headers.get("x-amz-date", date)
    time = parse_http_date(time_text)
    if time.timestamp() < 0:
        raise S3Error("AccessDenied", "The date of the request is before 1970")
    check_clock_skew(time, time_text, now)
    if "x-amz-date" not in request.headers:
        return _UnverifiedSignature(access_key, signature, [date])
    dates = [""]
    if not date.isdigit():  # botocore signs both dates. A number is the expiry of a presigned URL, which must apply.
        dates.append(date)
    return _UnverifiedSignature(access_key, signature, dates)


def _signed_headers(request: S3Request) -> dict[str, str]:
    """Return the headers that the signature covers, including those in the query, by lower-case name."""
    found = request.headers_in_query()
    for name, value in found.items():
        if ":" in name or "\n" in name + value:
            raise S3Error("InvalidArgument", f"The query parameter {name!r} is not a valid header")
    for name in filter(is_s3_header, map(str.lower, request.headers)):
        value = ",".join(map(str.strip, request.headers.getall(name)))
        if found.setdefault(name, value) != value:
            raise S3Error("SignatureDoesNotMatch", f"The header {name} differs from its value in the URL")
    return found


def _canonical_resources(request: S3Request, headers: Mapping[str, str]) -> list[str]:
    """Return the forms of the path and the query that the client may have signed."""
    paths = [request.raw_path]
    if not request.is_path_style:
        paths = [f"/{request.bucket}{request.raw_path}"]
    elif request.raw_path == f"/{request.bucket}":
        paths.append(f"{request.raw_path}/")
    queries = [
        _canonical_query(request, names, with_equals_sign)
        for names in _acceptable_signed_names(request, headers)
        # Some clients sign "?acl=" as they send it. Go's SDKs send "?acl=", but sign "?acl".
        for with_equals_sign in (request.query.names_with_value, set[str]())
    ]
    return [path + query for path in paths for query in dict.fromkeys(queries)]


def _acceptable_signed_names(request: S3Request, headers: Mapping[str, str]) -> Iterator[Set[str]]:
    """Yield each set of parameters that the signature may cover. Clients omit subresources that they do not know."""
    yield _SIGNED_PARAMETERS
    if request.method == "GET":
        yield _SIGNED_PARAMETERS - _UNSIGNED_BY_BOTOCORE
    if _is_presigned(request):  # its holder could add an omitted subresource
        return
    # A signed Content-MD5 ties a write to its document, so a replayed CreateBucket cannot enable object lock.
    if request.method == "GET" or (request.method == "PUT" and headers.get("content-md5")):
        yield _SIGNED_PARAMETERS - _UNSIGNED_BY_MINIO_GO


def _canonical_query(request: S3Request, signed_names: Set[str], with_equals_sign: Set[str]) -> str:
    """``with_equals_sign``: the names that are followed by ``=`` even if their value is empty."""
    parts = list[str]()
    for name, value in request.query.pairs:
        if name not in signed_names:
            continue
        if _EMBEDDED_PARAMETER.search(value):
            raise S3Error("InvalidArgument", f"The value of {name} is ambiguous. Use Signature Version 4")
        parts.append(f"{name}={value}" if value or name in with_equals_sign else name)
    return f"?{'&'.join(sorted(parts))}" if parts else ""


def _string_to_sign(method: str, headers: Mapping[str, str], date: str, resource: str) -> str:
    standard = [method, headers.get("content-md5", ""), headers.get("content-type", ""), date]
    custom = [f"{name}:{headers[name]}" for name in sorted(headers) if name.startswith("x-amz-")]
    return "\n".join([*standard, *custom, resource])


async def authenticate_form(fields: Mapping[str, str], get_secret: SecretLookup) -> Signer:
    """Verify the signature of a POST form's policy and return its signer."""
    for name in ("policy", "signature"):
        if not fields.get(name):
            raise S3Error("InvalidArgument", f"Bucket POST must contain a field named '{name}'.")
    signer = await _look_up_signer(fields["awsaccesskeyid"], get_secret)
    _verify_signature(signer, fields["signature"], [fields["policy"]])
    return signer


async def _look_up_signer(access_key: str, get_secret: SecretLookup) -> Signer:
    secret = await get_secret(access_key)
    if secret is None:
        raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=access_key)
    return Signer(access_key, secret, b"", "", "", "")


def _verify_signature(signer: Signer, signature: str, texts: Sequence[str]) -> None:
    """Raise S3Error unless ``signature`` is valid for one of ``texts``."""
    given = signature.encode("utf-8", "surrogateescape")
    for text in texts:
        digest = hmac.digest(signer.secret.encode(), text.encode("utf-8", "surrogateescape"), "sha1")
        if hmac.compare_digest(b64encode(digest), given):
            return
    raise S3Error(
        "SignatureDoesNotMatch", AWSAccessKeyId=signer.access_key, SignatureProvided=signature, StringToSign=texts[0]
    )
