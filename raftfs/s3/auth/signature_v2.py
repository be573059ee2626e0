"""AWS Signature Version 2, for presigned URLs and forms only: boto3 still uses it for these by default."""

from __future__ import annotations

import hmac
from base64 import b64encode
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

from raftfs.s3.auth.signature_v4 import UNSIGNED, SecretOf, Signer
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import Request
from raftfs.s3.protocol.xml import format_time

_SIGNED: Final = frozenset({
    "accelerate", "acl", "analytics", "cors", "delete", "inventory", "lifecycle", "location", "logging", "metrics",
    "notification", "object-lock", "partNumber", "policy", "replication", "requestPayment", "response-cache-control",
    "response-content-disposition", "response-content-encoding", "response-content-language", "response-content-type",
    "response-expires", "restore", "select", "select-type", "storageClass", "tagging", "torrent", "uploadId", "uploads",
    "versionId", "versioning", "versions", "website",
})  # fmt: skip


def is_presigned(request: Request) -> bool:
    return request.query.get("AWSAccessKeyId") is not None and request.query.get("Signature") is not None


async def authenticate(request: Request, secret_of: SecretOf, now: datetime) -> tuple[Signer, str]:
    """Verify a presigned URL. Return the signer and the payload hash, like ``signature_v4.authenticate``."""
    query = request.query
    expires = query.text("Expires")
    if not (expires.isascii() and expires.isdigit() and len(expires) < 12):
        raise S3Error("AccessDenied", "Query-string authentication requires the Signature, Expires and AWSAccessKeyId")
    if now.timestamp() > int(expires):
        ends = datetime.fromtimestamp(int(expires), UTC)
        raise S3Error("AccessDenied", "Request has expired", Expires=format_time(ends), ServerTime=format_time(now))
    signer = await _signer(query.text("AWSAccessKeyId"), secret_of)
    _check(signer, _canonical(request, expires), query.text("Signature"), _canonical(request, expires, "/"))
    return signer, UNSIGNED


def _canonical(request: Request, expires: str, end: str = "") -> str:
    """Return the string that the client must have signed. Headers may have been moved into the presigned URL's query.
    ``suffix`` is appended to a bucket's path, because a client that requests ``/bucket`` may sign ``/bucket/``."""
    said = {name.lower(): value for name, value in request.query.pairs}
    said |= {name.lower(): ",".join(map(str.strip, request.headers.getall(name))) for name in request.headers}
    custom = "".join(f"{name}:{said[name]}\n" for name in sorted(said) if name.startswith("x-amz-"))
    resource = request.raw_path if request.in_path else f"/{request.bucket}{request.raw_path}"
    parts = sorted(
        name if not value and name not in request.query.valued else f"{name}={value}"
        for name, value in request.query.pairs if name in _SIGNED
    )  # fmt: skip
    if request.in_path and resource == f"/{request.bucket}":
        resource += end
    named = f"?{'&'.join(parts)}" if parts else ""
    standard = (request.method, said.get("content-md5", ""), said.get("content-type", ""), expires)
    return "\n".join((*standard, f"{custom}{resource}{named}"))


async def authenticate_form(fields: Mapping[str, str], secret_of: SecretOf) -> Signer:
    """Verify the signature of a POST form's policy and return its signer."""
    for name in ("policy", "signature"):
        if not fields.get(name):
            raise S3Error("InvalidArgument", f"Bucket POST must contain a field named '{name}'.")
    signer = await _signer(fields["awsaccesskeyid"], secret_of)
    _check(signer, fields["policy"], fields["signature"])
    return signer


async def _signer(access_key: str, secret_of: SecretOf) -> Signer:
    secret = await secret_of(access_key)
    if secret is None:
        raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=access_key)
    return Signer(access_key, secret, b"", "", "", "")


def _check(signer: Signer, text: str, signature: str, *others: str) -> None:
    """Raise S3Error unless ``signature`` is valid for ``text`` or for one of ``others``."""
    given = signature.encode("utf-8", "surrogateescape")
    digests = [
        hmac.digest(signer.secret.encode(), one.encode("utf-8", "surrogateescape"), "sha1") for one in (text, *others)
    ]
    if not any(hmac.compare_digest(b64encode(digest), given) for digest in digests):
        raise S3Error(
            "SignatureDoesNotMatch", AWSAccessKeyId=signer.access_key, SignatureProvided=signature, StringToSign=text
        )
