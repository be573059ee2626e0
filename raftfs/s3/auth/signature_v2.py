"""AWS Signature Version 2, for presigned URLs and forms only: boto3 still uses it for these by default."""

from __future__ import annotations

import hmac
from base64 import b64encode
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

from raftfs.s3.auth.signature_v4 import UNSIGNED_PAYLOAD, SecretLookup, Signer
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import S3Request
from raftfs.s3.protocol.xml import format_time

_SIGNED_PARAMETERS: Final = frozenset({
    "accelerate", "acl", "analytics", "cors", "delete", "inventory", "lifecycle", "location", "logging", "metrics",
    "notification", "object-lock", "partNumber", "policy", "replication", "requestPayment", "response-cache-control",
    "response-content-disposition", "response-content-encoding", "response-content-language", "response-content-type",
    "response-expires", "restore", "select", "select-type", "storageClass", "tagging", "torrent", "uploadId", "uploads",
    "versionId", "versioning", "versions", "website",
    "legal-hold", "retention",  # botocore leaves them unsigned, but then a URL for an upload could also change locks
})  # fmt: skip


def is_presigned_with_v2(request: S3Request) -> bool:
    return request.query.get("AWSAccessKeyId") is not None and request.query.get("Signature") is not None


async def authenticate(request: S3Request, get_secret: SecretLookup, now: datetime) -> tuple[Signer, str]:
    """Verify a presigned URL. Return the signer and the payload hash, like ``signature_v4.authenticate``."""
    query = request.query
    expires = query.get_text("Expires")
    if not (expires.isascii() and expires.isdigit() and len(expires) < 12):
        raise S3Error("AccessDenied", "Query-string authentication requires the Signature, Expires and AWSAccessKeyId")
    if now.timestamp() > int(expires):
        expiry = datetime.fromtimestamp(int(expires), UTC)
        raise S3Error("AccessDenied", "Request has expired", Expires=format_time(expiry), ServerTime=format_time(now))
    signer = await _look_up_signer(query.get_text("AWSAccessKeyId"), get_secret)
    _verify_signature(
        signer, _string_to_sign(request, expires), query.get_text("Signature"), _string_to_sign(request, expires, "/")
    )
    return signer, UNSIGNED_PAYLOAD


def _string_to_sign(request: S3Request, expires: str, suffix: str = "") -> str:
    """Return the string that the client must have signed. Headers may have been moved into the presigned URL's query.
    ``suffix`` is appended to a bucket's path, because a client that requests ``/bucket`` may sign ``/bucket/``."""
    values = {name.lower(): value for name, value in request.query.pairs}
    values |= {name.lower(): ",".join(map(str.strip, request.headers.getall(name))) for name in request.headers}
    custom = "".join(f"{name}:{values[name]}\n" for name in sorted(values) if name.startswith("x-amz-"))
    resource = request.raw_path if request.is_path_style else f"/{request.bucket}{request.raw_path}"
    parts = sorted(
        name if not value and name not in request.query.names_with_value else f"{name}={value}"
        for name, value in request.query.pairs if name in _SIGNED_PARAMETERS
    )  # fmt: skip
    if request.is_path_style and resource == f"/{request.bucket}":
        resource += suffix
    query = f"?{'&'.join(parts)}" if parts else ""
    standard = (request.method, values.get("content-md5", ""), values.get("content-type", ""), expires)
    return "\n".join((*standard, f"{custom}{resource}{query}"))


async def authenticate_form(fields: Mapping[str, str], get_secret: SecretLookup) -> Signer:
    """Verify the signature of a POST form's policy and return its signer."""
    for name in ("policy", "signature"):
        if not fields.get(name):
            raise S3Error("InvalidArgument", f"Bucket POST must contain a field named '{name}'.")
    signer = await _look_up_signer(fields["awsaccesskeyid"], get_secret)
    _verify_signature(signer, fields["policy"], fields["signature"])
    return signer


async def _look_up_signer(access_key: str, get_secret: SecretLookup) -> Signer:
    secret = await get_secret(access_key)
    if secret is None:
        raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=access_key)
    return Signer(access_key, secret, b"", "", "", "")


def _verify_signature(signer: Signer, text: str, signature: str, *others: str) -> None:
    """Raise S3Error unless ``signature`` is valid for ``text`` or for one of ``others``."""
    given = signature.encode("utf-8", "surrogateescape")
    digests = [
        hmac.digest(signer.secret.encode(), one.encode("utf-8", "surrogateescape"), "sha1") for one in (text, *others)
    ]
    if not any(hmac.compare_digest(b64encode(digest), given) for digest in digests):
        raise S3Error(
            "SignatureDoesNotMatch", AWSAccessKeyId=signer.access_key, SignatureProvided=signature, StringToSign=text
        )
