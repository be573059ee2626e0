"""Verification of AWS Signature Version 4 in the Authorization header, a presigned URL or a POST form.

The signature covers a hash of the payload, which ``body`` verifies while the body is read. ``sign_request`` is the
client's side, for reading from another S3 store.
"""

import hashlib
import hmac
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from functools import lru_cache, partial
from itertools import product
from operator import itemgetter
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from raftfs.common.http.proxies import Headers
from raftfs.common.redaction import Redacted, redact
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import FORCE_DELETE, PAYLOAD_HASH, S3Query, S3Request
from raftfs.interfaces.s3.protocol.xml import format_time

ALGORITHM: Final = "AWS4-HMAC-SHA256"
UNSIGNED_PAYLOAD: Final = "UNSIGNED-PAYLOAD"
EMPTY_SHA256: Final = hashlib.sha256(b"").hexdigest()
CLOCK_SKEW_MAX: Final = timedelta(minutes=15)
_EXPIRES_S_MAX: Final = 7 * 24 * 3600
_TIME_FORMAT: Final = "%Y%m%dT%H%M%SZ"
_DATE_FORMAT: Final = "%Y%m%d"
_AUTHORIZATION_PATTERN: Final = re.compile(
    rf"{ALGORITHM}\s+Credential=([^,\s]+)\s*,\s*SignedHeaders=([^,\s]+)\s*,\s*Signature=([0-9a-f]+)\s*,?\s*"
)
_UNRESERVED_CHARS: Final = "-_.~"
_uri_encode: Final = lru_cache(1024)(partial(quote, safe=_UNRESERVED_CHARS))  # names and credentials recur
_INFORMATIONAL_HEADERS: Final = ("x-amz-cf-id", "x-amz-user-agent")
"""Headers that CloudFront and some SDKs add after signing. They have no effect."""
_PRESIGN_PARAMETERS: Final = tuple(
    f"X-Amz-{name}" for name in ("Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature")
)

SecretLookup = Callable[[str], Awaitable[str | None]]
"""A function that returns the secret of an access key, or None for an unknown key."""


class Signer(Redacted, msgspec.Struct, frozen=True, gc=False):
    """The access key that signed a request, with the state needed to verify the signed chunks of its body. Chunk
    signatures form a chain that starts at ``seed_signature``, the signature of the request."""

    access_key: str
    secret: str
    signing_key: bytes
    scope: str
    time: str
    seed_signature: str

    def sign_chunk_or_trailer(self, kind: str, *lines: str) -> str:
        """Return the signature of a chunk (``kind`` "PAYLOAD") or "TRAILER". ``lines``: prior signature, digests."""
        return _sign(self.signing_key, "\n".join((f"{ALGORITHM}-{kind}", self.time, self.scope, *lines)))


ANONYMOUS_SIGNER: Final = Signer("", "", b"", "", "", "")


class _ParsedCredential(NamedTuple):
    access_key: str
    date: str
    scope: str  # DATE/REGION/s3/aws4_request


class _SigningTime(NamedTuple):
    """A time in UTC, also formatted as in a string to sign (``text``) and as in a scope (``date``)."""

    time: datetime
    text: str
    date: str

    @classmethod
    def of(cls, time: datetime) -> _SigningTime:
        return cls(time, f"{time:{_TIME_FORMAT}}", f"{time:{_DATE_FORMAT}}")


@lru_cache(2048)
def _keyed_hmac(key: bytes) -> hmac.HMAC:
    """Return an HMAC to copy. Setting one up takes longer than hashing a short text."""
    return hmac.new(key, digestmod="sha256")


def _sign(key: bytes, text: str) -> str:
    mac = _keyed_hmac(key).copy()
    mac.update(text.encode("utf-8", "surrogateescape"))
    return mac.hexdigest()


@lru_cache(2048)
def _derive_signing_key(secret: str, scope: str) -> bytes:
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode("utf-8", "surrogateescape"), "sha256")
    return redact(key)


@lru_cache(1024)
def _parse_credential(text: str, error_code: str, service: str = "s3") -> _ParsedCredential:
    """Parse ``KEY/20260131/REGION/s3/aws4_request``, in which the key may contain slashes."""
    parts = text.rsplit("/", 4)
    if len(parts) != 5 or parts[-1] != "aws4_request" or parts[-2] != service:
        form = f"KEY/YYYYMMDD/REGION/{service}/aws4_request"
        raise S3Error(error_code, f"the credential {text!r} does not have the form {form}")
    return _ParsedCredential(parts[0], parts[1], "/".join(parts[1:]))


class UnverifiedSignature(msgspec.Struct, frozen=True, gc=False):
    """A request's parsed but unverified signature. ``signed_headers`` is a semicolon-separated list of names.
    ``payload`` is the declared payload hash, which the signature of a presigned URL need not cover."""

    credential: _ParsedCredential
    time: str
    signature: str
    signed_headers: str
    payload: str
    is_presigned: bool = False

    def verify(self, request: S3Request, secret: str | None) -> Signer:
        """Return the signer if the signature is correct. ``secret`` is None if the access key is unknown."""
        signer = _make_signer(self.credential, self.time, self.signature, secret)
        _verify_signature(request, signer, self)
        return signer


def _make_signer(credential: _ParsedCredential, time: str, seed: str, secret: str | None) -> Signer:
    if secret is None:
        raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=credential.access_key)
    key = _derive_signing_key(secret, credential.scope)
    return Signer(credential.access_key, secret, key, credential.scope, time, seed)


async def authenticate(request: S3Request, get_secret: SecretLookup, now: datetime) -> tuple[Signer, str]:
    """Verify a request's signature at the time ``now``. Return the signer and the declared payload hash: a hexadecimal
    SHA-256 digest, or an S3 constant such as UNSIGNED-PAYLOAD."""
    claim = parse_signature(request, now)
    return claim.verify(request, await get_secret(claim.credential.access_key)), claim.payload


async def authenticate_sts(request: S3Request, body: bytes, get_secret: SecretLookup, now: datetime) -> Signer:
    """Like ``authenticate``, for a request to STS. Its signature is in a header, and always covers the ``body``."""
    if not (text := request.headers.get("Authorization")):
        raise S3Error("AccessDenied", "This request must be signed in the Authorization header.")
    claim = _parse_header_signature(request, text, now, "sts", hashlib.sha256(body).hexdigest())
    return claim.verify(request, await get_secret(claim.credential.access_key))


def parse_signature(request: S3Request, now: datetime) -> UnverifiedSignature:
    """Parse a request's signature without verifying it. Raise S3Error if it is missing or not valid at ``now``."""
    if text := request.headers.get("Authorization"):
        return _parse_header_signature(request, text, now, "s3", request.headers.get(PAYLOAD_HASH))
    if request.query.get("X-Amz-Algorithm") is not None:
        return _parse_query_signature(request, now)
    raise S3Error("AccessDenied", "This request must be signed.")


def has_only_presign_parameters(query: S3Query) -> bool:
    count = len(_PRESIGN_PARAMETERS) + ("X-Amz-Security-Token" in query)
    return len(query.pairs) == count and all(map(query.__contains__, _PRESIGN_PARAMETERS))


def _unsupported_scheme_error() -> S3Error:
    return S3Error(
        "InvalidRequest", f"The authorization mechanism you have provided is not supported. Please use {ALGORITHM}."
    )


def _parse_header_signature(
    request: S3Request, text: str, now: datetime, service: str, payload: str | None
) -> UnverifiedSignature:
    if (match := _AUTHORIZATION_PATTERN.fullmatch(text)) is None:
        raise S3Error("AuthorizationHeaderMalformed") if text.startswith(ALGORITHM) else _unsupported_scheme_error()
    credential = _parse_credential(match[1], "AuthorizationHeaderMalformed", service)
    time, time_text, day = _signing_time(request.headers)
    check_clock_skew(time, time_text, now)
    if day != credential.date:
        raise S3Error(
            "AuthorizationHeaderMalformed", "the date in the credential does not match the date of the request"
        )
    if payload is None:
        raise S3Error("InvalidRequest", f"Missing required header for this request: {PAYLOAD_HASH}")
    return UnverifiedSignature(credential, time_text, match[3], match[2], payload)


def check_clock_skew(time: datetime, time_text: str, now: datetime) -> None:
    if abs(now - time) > CLOCK_SKEW_MAX:
        raise S3Error(
            "RequestTimeTooSkewed",
            RequestTime=time_text,
            ServerTime=format_time(now),
            MaxAllowedSkewMilliseconds=str(CLOCK_SKEW_MAX // timedelta(milliseconds=1)),
        )


def parse_http_date(text: str) -> datetime:
    """Parse the time of a request in the format of the Date header, and return it in UTC."""
    try:
        date = parsedate_to_datetime(text)
        return date.replace(tzinfo=UTC) if date.tzinfo is None else date.astimezone(UTC)
    except ValueError, TypeError, IndexError, OverflowError:
        raise _invalid_date_error() from None


def _invalid_date_error() -> S3Error:
    return S3Error("AccessDenied", "AWS authentication requires a valid Date or x-amz-date header")


@lru_cache(256)
def _parse_time(text: str) -> _SigningTime:
    return _SigningTime.of(datetime.strptime(text, _TIME_FORMAT).replace(tzinfo=UTC))


def _signing_time(headers: Mapping[str, str]) -> _SigningTime:
    text = headers.get("X-Amz-Date")
    if text is None:
        return _SigningTime.of(parse_http_date(headers.get("Date", "")))
    try:
        return _parse_time(text)
    except ValueError:
        raise _invalid_date_error() from None


def _parse_query_signature(request: S3Request, now: datetime) -> UnverifiedSignature:
    values = [value for name in _PRESIGN_PARAMETERS if (value := request.query.get(name)) is not None]
    code = "AuthorizationQueryParametersError"
    if len(values) != len(_PRESIGN_PARAMETERS):
        raise S3Error(code, f"a presigned URL requires the query parameters {', '.join(_PRESIGN_PARAMETERS)}")
    algorithm, signing, date, expires, signed, seed = values
    if algorithm != ALGORITHM:
        raise S3Error(code, f'X-Amz-Algorithm only supports "{ALGORITHM}"')
    credential = _parse_credential(signing, code)
    try:
        time, _, day = _parse_time(date)
        lifetime_s = int(expires)
    except ValueError:
        raise S3Error(code, "X-Amz-Date must be in the ISO8601 format \"yyyyMMdd'T'HHmmss'Z'\"") from None
    if not 0 <= lifetime_s <= _EXPIRES_S_MAX:
        raise S3Error(code, f"X-Amz-Expires must be from 0 to {_EXPIRES_S_MAX} seconds")
    if day != credential.date:
        raise S3Error(code, "the date in the credential does not match the date of the request")
    if time - now > CLOCK_SKEW_MAX:
        raise S3Error("AccessDenied", "Request is not valid yet", ServerTime=format_time(now))
    expiry = time + timedelta(seconds=lifetime_s)
    if now > expiry:
        raise S3Error("AccessDenied", "Request has expired", Expires=format_time(expiry), ServerTime=format_time(now))
    payload = request.query.get("X-Amz-Content-Sha256") or UNSIGNED_PAYLOAD
    if payload == UNSIGNED_PAYLOAD:  # the header need not be signed, so it must not replace a hash in the URL
        payload = request.header(PAYLOAD_HASH) or UNSIGNED_PAYLOAD
    return UnverifiedSignature(credential, date, seed, signed, payload, is_presigned=True)


def _verify_signature(request: S3Request, signer: Signer, claim: UnverifiedSignature) -> None:
    """Raise S3Error unless the request's signature is correct and covers all required headers."""
    if unsigned := _headers_lacking_signature(tuple(request.headers), claim.signed_headers, claim.is_presigned):
        in_query = request.headers_in_query()  # a header may repeat a parameter, which is signed
        if unsigned := tuple(name for name in unsigned if in_query.get(name) != request.header(name)):
            raise unsigned_headers_error(unsigned)
    canonical = _canonical_request(request, request.raw_path, claim.signed_headers, claim.payload)
    if _is_signed_by(signer, canonical):
        return
    # The client may have signed the path in the encoding that the API reference prescribes, and not as it sent it.
    paths = {request.raw_path, quote(request.path, safe=f"/{_UNRESERVED_CHARS}")}
    payloads = {claim.payload, UNSIGNED_PAYLOAD} if claim.is_presigned else {claim.payload}
    # minio-go signs the values of a repeated parameter in the order in which it sends them.
    for path, payload, sorts_values in product(paths, payloads, (True, False)):
        other = _canonical_request(request, path, claim.signed_headers, payload, sorts_values=sorts_values)
        if other != canonical and _is_signed_by(signer, other):
            return
    raise S3Error(
        "SignatureDoesNotMatch",
        AWSAccessKeyId=signer.access_key,
        SignatureProvided=signer.seed_signature,
        StringToSign=_string_to_sign(signer, canonical),
        CanonicalRequest=canonical,
    )


def unsigned_headers_error(names: Iterable[str]) -> S3Error:
    message = "There were headers present in the request which were not signed"
    return S3Error("AccessDenied", message, HeadersNotSigned=", ".join(names))


@lru_cache(1024)
def _headers_lacking_signature(headers: tuple[str, ...], signed: str, in_url: bool) -> tuple[str, ...]:
    """Return the lower-case names of the headers that must be signed but are not listed in ``signed``."""
    required = {name for name in map(str.lower, headers) if name.startswith("x-amz-") or name == FORCE_DELETE}
    required.add("host")
    required.difference_update(_INFORMATIONAL_HEADERS, signed.split(";"))
    if in_url:
        required.discard(PAYLOAD_HASH)
    return tuple(sorted(required))


def _canonical_headers(headers: Headers, signed: str) -> str:
    lines = ""
    for name in signed.split(";"):
        values = headers.getall(name, ()) or _removed_by_proxy(headers, name)
        value = " ".join(values[0].split()) if len(values) == 1 else ",".join(map(" ".join, map(str.split, values)))
        lines += f"{name}:{value}\n"
    return lines


def _removed_by_proxy(headers: Headers, name: str) -> list[str]:
    """Return the values of a signed header that did not arrive. Without Transfer-Encoding there is no body, so a signed
    length still limits an upload."""
    if name == "expect":
        return ["100-continue"]
    if name == "content-length" and "Transfer-Encoding" not in headers:
        return ["0"]
    return []


def _canonical_request(request: S3Request, path: str, signed: str, payload: str, *, sorts_values: bool = True) -> str:
    query = _canonical_query(request.query.pairs, sorts_values=sorts_values) if request.query.pairs else ""
    return f"{request.method}\n{path}\n{query}\n{_canonical_headers(request.headers, signed)}\n{signed}\n{payload}"


def _is_signed_by(signer: Signer, canonical: str) -> bool:
    return _is_signature_of(signer, _string_to_sign(signer, canonical))


def _is_signature_of(signer: Signer, text: str) -> bool:
    given = signer.seed_signature  # ``compare_digest`` raises TypeError unless it is ASCII
    return given.isascii() and hmac.compare_digest(_sign(signer.signing_key, text), given)


def _string_to_sign(signer: Signer, canonical: str) -> str:
    digest = hashlib.sha256(canonical.encode("utf-8", "surrogateescape")).hexdigest()
    return f"{ALGORITHM}\n{signer.time}\n{signer.scope}\n{digest}"


def _canonical_query(pairs: Iterable[tuple[str, str]], *, sorts_values: bool = True) -> str:
    encoded = [(_uri_encode(name), _uri_encode(value)) for name, value in pairs if name != "X-Amz-Signature"]
    encoded.sort(key=None if sorts_values else itemgetter(0))
    return "&".join([f"{name}={value}" for name, value in encoded])


def sign_request(
    method: str, path: str, query: Mapping[str, str], headers: dict[str, str], access_key: str, secret: str, region: str
) -> str:
    """Add a signature to the ``headers`` of a request without a body, and return the path and query to send. ``path``
    is not encoded. The header names must be in lower case, and include ``host``."""
    secret = redact(secret)
    now = _SigningTime.of(datetime.now(UTC))
    headers["x-amz-date"] = now.text
    headers[PAYLOAD_HASH] = EMPTY_SHA256
    names = sorted(headers)
    signed = ";".join(names)
    encoded_path = quote(path, safe=f"/{_UNRESERVED_CHARS}")
    encoded_query = _canonical_query(query.items())
    lines = "".join(f"{name}:{headers[name]}\n" for name in names)
    canonical = f"{method}\n{encoded_path}\n{encoded_query}\n{lines}\n{signed}\n{EMPTY_SHA256}"
    scope = f"{now.date}/{region}/s3/aws4_request"
    signer = _make_signer(_ParsedCredential(access_key, now.date, scope), now.text, "", secret)
    signature = _sign(signer.signing_key, _string_to_sign(signer, canonical))
    credential = f"{access_key}/{scope}"
    headers["authorization"] = f"{ALGORITHM} Credential={credential}, SignedHeaders={signed}, Signature={signature}"
    return f"{encoded_path}?{encoded_query}" if query else encoded_path


async def authenticate_form(fields: Mapping[str, str], get_secret: SecretLookup) -> Signer:
    """Verify the signature of a POST form's policy and return its signer. Field names must be in lower case."""
    for name in ("policy", "x-amz-signature"):
        if not fields.get(name):
            raise S3Error("InvalidArgument", f"Bucket POST must contain a field named '{name}'.")
    if fields.get("x-amz-algorithm") != ALGORITHM:
        raise _unsupported_scheme_error()
    credential = _parse_credential(fields.get("x-amz-credential", ""), "InvalidArgument")
    secret = await get_secret(credential.access_key)
    signer = _make_signer(credential, fields.get("x-amz-date", ""), fields["x-amz-signature"], secret)
    if not _is_signature_of(signer, fields["policy"]):
        raise S3Error(
            "SignatureDoesNotMatch", AWSAccessKeyId=signer.access_key, SignatureProvided=signer.seed_signature
        )
    return signer
