"""Verification of AWS Signature Version 4 in the Authorization header, a presigned URL or a POST form.

The signature covers a hash of the payload, which ``body`` verifies while the body is read.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from functools import lru_cache, partial
from typing import Final, NamedTuple
from urllib.parse import quote

from raftfs.http.proxies import Headers
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import Query, Request
from raftfs.s3.protocol.xml import format_time

ALGORITHM: Final = "AWS4-HMAC-SHA256"
UNSIGNED: Final = "UNSIGNED-PAYLOAD"
EMPTY: Final = hashlib.sha256(b"").hexdigest()
SKEW_MAX: Final = timedelta(minutes=15)
_EXPIRES_S_MAX: Final = 7 * 24 * 3600
_TIME: Final = "%Y%m%dT%H%M%SZ"
_DAY: Final = "%Y%m%d"
_HEADER: Final = re.compile(
    rf"{ALGORITHM}\s+Credential=([^,\s]+)\s*,\s*SignedHeaders=([^,\s]+)\s*,\s*Signature=([0-9a-f]+)\s*,?\s*"
)
_SAFE: Final = "-_.~"
_encode: Final = lru_cache(1024)(partial(quote, safe=_SAFE))  # names and credentials recur in most queries
_PAYLOAD: Final = "x-amz-content-sha256"
_IN_QUERY: Final = tuple(
    f"X-Amz-{name}" for name in ("Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature")
)

SecretOf = Callable[[str], Awaitable[str | None]]
"""A function that returns the secret of an access key, or None for an unknown key."""


class Signer(NamedTuple):
    """The access key that signed a request, with the state needed to verify the signed chunks of its body. Chunk
    signatures form a chain that starts at ``seed_signature``, the signature of the request."""

    access_key: str
    secret: str
    key: bytes
    scope: str
    time: str
    seed: str

    def sign(self, kind: str, *lines: str) -> str:
        """Sign a chunk (``kind`` "PAYLOAD") or the "TRAILER". ``lines`` are the previous signature and the digests."""
        return _hmac(self.key, "\n".join((f"{ALGORITHM}-{kind}", self.time, self.scope, *lines))).hex()


NOBODY: Final = Signer("", "", b"", "", "", "")


class _Credential(NamedTuple):
    access_key: str
    date: str
    region: str
    service: str

    @property
    def scope(self) -> str:
        return f"{self.date}/{self.region}/{self.service}/aws4_request"


def _hmac(key: bytes, text: str) -> bytes:
    return hmac.digest(key, text.encode("utf-8", "surrogateescape"), "sha256")


@lru_cache(256)
def _signing_key(secret: str, date: str, region: str, service: str) -> bytes:
    key = f"AWS4{secret}".encode()
    for part in (date, region, service, "aws4_request"):
        key = _hmac(key, part)
    return key


@lru_cache(1024)
def _credential(text: str, code: str) -> _Credential:
    """Parse ``KEY/20260131/REGION/s3/aws4_request``, in which the key may contain slashes."""
    parts = text.rsplit("/", 4)
    if len(parts) != 5 or parts[-1] != "aws4_request" or parts[-2] != "s3":
        raise S3Error(code, f"the credential {text!r} does not have the form KEY/YYYYMMDD/REGION/s3/aws4_request")
    return _Credential(*parts[:4])


class Claim(NamedTuple):
    """A request's parsed but unverified signature. ``signed_headers`` is a semicolon-separated list of names.
    ``payload`` is the declared payload hash, which the signature of a presigned URL need not cover."""

    credential: _Credential
    time: str
    seed: str
    signed: str
    payload: str
    begins: datetime
    ends: datetime
    in_url: bool = False

    def verify(self, request: Request, secret: str | None) -> Signer:
        """Return the signer if the signature is correct. ``secret`` is None if the access key is unknown."""
        signer = _signer(self.credential, self.time, self.seed, secret)
        _check(request, signer, self)
        return signer


def _signer(credential: _Credential, time: str, seed: str, secret: str | None) -> Signer:
    if secret is None:
        raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=credential.access_key)
    key = _signing_key(secret, credential.date, credential.region, credential.service)
    return Signer(credential.access_key, secret, key, credential.scope, time, seed)


async def authenticate(request: Request, secret_of: SecretOf, now: datetime) -> tuple[Signer, str]:
    """Verify a request's signature at the time ``now``. Return the signer and the declared payload hash: a hexadecimal
    SHA-256 digest, or an S3 constant such as UNSIGNED-PAYLOAD."""
    claim = read_claim(request, now)
    return claim.verify(request, await secret_of(claim.credential.access_key)), claim.payload


def read_claim(request: Request, now: datetime) -> Claim:
    """Parse a request's signature without verifying it. Raise S3Error if it is missing or not valid at ``now``."""
    if request.header("Authorization"):
        return _in_header(request, now)
    if request.query.get("X-Amz-Algorithm") is not None:
        return _in_query(request, now)
    raise S3Error("AccessDenied", "This request must be signed.")


def is_alone(query: Query) -> bool:
    return len(query.pairs) == len(_IN_QUERY) and all(map(query.__contains__, _IN_QUERY))


def _old_version() -> S3Error:
    return S3Error(
        "InvalidRequest", f"The authorization mechanism you have provided is not supported. Please use {ALGORITHM}."
    )


def _in_header(request: Request, now: datetime) -> Claim:
    text = request.headers["Authorization"]
    if not text.startswith(ALGORITHM):
        raise _old_version()
    if (match := _HEADER.fullmatch(text)) is None:
        raise S3Error("AuthorizationHeaderMalformed")
    credential = _credential(match[1], "AuthorizationHeaderMalformed")
    time = _signed_at(request.headers)
    if abs(now - time) > SKEW_MAX:
        raise S3Error(
            "RequestTimeTooSkewed", RequestTime=f"{time:{_TIME}}", ServerTime=format_time(now),
            MaxAllowedSkewMilliseconds=str(SKEW_MAX // timedelta(milliseconds=1)),
        )  # fmt: skip
    if _written(time, _DAY) != credential.date:
        raise S3Error(
            "AuthorizationHeaderMalformed", "the date in the credential does not match the date of the request"
        )
    payload = request.headers.get(_PAYLOAD)
    if payload is None:
        raise S3Error("InvalidRequest", f"Missing required header for this request: {_PAYLOAD}")
    return Claim(credential, _written(time, _TIME), match[3], match[2], payload, time - SKEW_MAX, time + SKEW_MAX)


@lru_cache(256)
def _moment(text: str) -> datetime:
    return datetime.strptime(text, _TIME).replace(tzinfo=UTC)


@lru_cache(256)
def _written(time: datetime, form: str) -> str:
    """Format a time, which must be in UTC because equal times in different zones share a cache entry."""
    return f"{time:{form}}"


def _signed_at(headers: Mapping[str, str]) -> datetime:
    try:
        if (text := headers.get("X-Amz-Date")) is not None:
            return _moment(text)
        date = parsedate_to_datetime(headers.get("Date", ""))
        return date.replace(tzinfo=UTC) if date.tzinfo is None else date.astimezone(UTC)
    except (ValueError, TypeError, IndexError, OverflowError):
        raise S3Error("AccessDenied", "AWS authentication requires a valid Date or x-amz-date header") from None


def _in_query(request: Request, now: datetime) -> Claim:
    said = [value for name in _IN_QUERY if (value := request.query.get(name)) is not None]
    code = "AuthorizationQueryParametersError"
    if len(said) != len(_IN_QUERY):
        raise S3Error(code, f"a presigned URL requires the query parameters {', '.join(_IN_QUERY)}")
    algorithm, signing, date, expires, signed, seed = said
    if algorithm != ALGORITHM:
        raise S3Error(code, f'X-Amz-Algorithm only supports "{ALGORITHM}"')
    credential = _credential(signing, code)
    try:
        time = _moment(date)
        lasts_s = int(expires)
    except ValueError:
        raise S3Error(code, "X-Amz-Date must be in the ISO8601 format \"yyyyMMdd'T'HHmmss'Z'\"") from None
    if not 0 <= lasts_s <= _EXPIRES_S_MAX:
        raise S3Error(code, f"X-Amz-Expires must be from 0 to {_EXPIRES_S_MAX} seconds")
    if _written(time, _DAY) != credential.date:
        raise S3Error(code, "the date in the credential does not match the date of the request")
    if time - now > SKEW_MAX:
        raise S3Error("AccessDenied", "Request is not valid yet", ServerTime=format_time(now))
    ends = time + timedelta(seconds=lasts_s)
    if now > ends:
        raise S3Error("AccessDenied", "Request has expired", Expires=format_time(ends), ServerTime=format_time(now))
    payload = request.headers.get(_PAYLOAD) or request.query.get("X-Amz-Content-Sha256") or UNSIGNED
    return Claim(credential, date, seed, signed, payload, time - SKEW_MAX, ends, in_url=True)


def _check(request: Request, signer: Signer, claim: Claim) -> None:
    """Raise S3Error unless the request's signature is correct and covers all required headers."""
    if bare := _bare(tuple(request.headers), claim.signed, in_url=claim.in_url):
        raise S3Error(
            "AccessDenied", "There were headers present in the request which were not signed", HeadersNotSigned=bare
        )
    lines = _lines(request.headers, claim.signed)
    asked = _Signed(request.method, request.raw_path, request.path, request.query, lines, claim.signed)
    # Only presigned URLs are cached: their signatures recur, those in headers do not.
    if (_has_signed_url if claim.in_url else _has_signed)(signer, asked, claim.payload):
        return
    canonical = asked.canonical(asked.raw_path, claim.payload)
    raise S3Error(
        "SignatureDoesNotMatch", AWSAccessKeyId=signer.access_key, SignatureProvided=signer.seed,
        StringToSign=_text_to_sign(signer, canonical), CanonicalRequest=canonical,
    )  # fmt: skip


@lru_cache(1024)
def _bare(headers: tuple[str, ...], signed: str, *, in_url: bool) -> str:
    """Return the comma-separated names of the headers that must be signed but are not listed in ``signed``."""
    included = set(signed.split(";"))
    if in_url:
        included.add(_PAYLOAD)
    bare = {name for name in map(str.lower, headers) if name.startswith("x-amz-") and name not in included}
    return ", ".join(sorted(bare or {"host"} - included))


def _lines(headers: Headers, signed: str) -> str:
    lines = ""
    for name in signed.split(";"):
        first, *others = headers.getall(name, ("",))
        value = " ".join(first.split())
        lines += f"{name}:{','.join([value, *(' '.join(one.split()) for one in others)]) if others else value}\n"
    return lines


class _Signed(NamedTuple):
    """The parts of a request that its signature covers, except for the payload hash."""

    method: str
    raw_path: str
    path: str
    query: Query
    lines: str
    names: str

    def paths(self) -> Iterator[str]:
        """Yield the paths that the client may have signed: as sent, or encoded as the API reference prescribes."""
        yield self.raw_path
        if (path := quote(self.path, safe=f"/{_SAFE}")) != self.raw_path:
            yield path

    def canonical(self, path: str, payload: str) -> str:
        query = _canonical_query(self.query.pairs) if self.query.pairs else ""
        return f"{self.method}\n{path}\n{query}\n{self.lines}\n{self.names}\n{payload}"


def _has_signed(signer: Signer, asked: _Signed, *payloads: str) -> bool:
    """Return True if the signer's seed signature is correct for the request with any of these payload hashes."""
    for path in asked.paths():
        for payload in payloads:
            text = _text_to_sign(signer, asked.canonical(path, payload))
            if hmac.compare_digest(_hmac(signer.key, text).hex(), signer.seed):
                return True
    return False


@lru_cache(256)
def _has_signed_url(signer: Signer, asked: _Signed, payload: str) -> bool:
    """Return True if a presigned URL's signature is correct, whether or not it covers the payload hash."""
    return _has_signed(signer, asked, *dict.fromkeys((payload, UNSIGNED)))


def _text_to_sign(signer: Signer, canonical: str) -> str:
    digest = hashlib.sha256(canonical.encode("utf-8", "surrogateescape")).hexdigest()
    return f"{ALGORITHM}\n{signer.time}\n{signer.scope}\n{digest}"


def _canonical_query(pairs: Iterable[tuple[str, str]]) -> str:
    encoded = [(_encode(name), _encode(value)) for name, value in pairs if name != "X-Amz-Signature"]
    return "&".join([f"{name}={value}" for name, value in sorted(encoded)])


async def authenticate_form(fields: Mapping[str, str], secret_of: SecretOf) -> Signer:
    """Verify the signature of a POST form's policy and return its signer. Field names must be in lower case."""
    for name in ("policy", "x-amz-signature"):
        if not fields.get(name):
            raise S3Error("InvalidArgument", f"Bucket POST must contain a field named '{name}'.")
    if fields.get("x-amz-algorithm") != ALGORITHM:
        raise _old_version()
    credential = _credential(fields.get("x-amz-credential", ""), "InvalidArgument")
    secret = await secret_of(credential.access_key)
    signer = _signer(credential, fields.get("x-amz-date", ""), fields["x-amz-signature"], secret)
    if not hmac.compare_digest(_hmac(signer.key, fields["policy"]).hex(), signer.seed):
        raise S3Error("SignatureDoesNotMatch", AWSAccessKeyId=signer.access_key, SignatureProvided=signer.seed)
    return signer
