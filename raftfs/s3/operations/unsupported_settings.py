"""Bucket settings that AWS supports and this gateway does not. Many programs read all of them at startup, so reads get
the response that AWS gives for a bucket without the setting. Attempts to change one are rejected."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftfs.http import Response
from raftfs.s3.call import Call, answer
from raftfs.s3.protocol.errors import S3Error, not_implemented
from raftfs.s3.protocol.xml import Value

_MISSING: Final[Mapping[str, str]] = {
    "encryption": "ServerSideEncryptionConfigurationNotFoundError",
    "lifecycle": "NoSuchLifecycleConfiguration",
    "object-lock": "ObjectLockConfigurationNotFoundError",
    "policy": "NoSuchBucketPolicy",
    "policyStatus": "NoSuchBucketPolicy",
    "publicAccessBlock": "NoSuchPublicAccessBlockConfiguration",
    "replication": "ReplicationConfigurationNotFoundError",
    "website": "NoSuchWebsiteConfiguration",
}
"""Subresource → error code for a bucket without this setting."""
_EMPTY: Final[Mapping[str, tuple[str, Value]]] = {
    "accelerate": ("AccelerateConfiguration", None),
    "logging": ("BucketLoggingStatus", None),
    "requestPayment": ("RequestPaymentConfiguration", {"Payer": "BucketOwner"}),
}
"""Subresource → root element and content of the setting's default document."""
_DELETED: Final = ("encryption", "lifecycle", "policy", "publicAccessBlock", "replication", "website")


def _missing(code: str) -> Callable[[Call], Awaitable[Response]]:
    async def refuse(call: Call) -> Response:
        await call.require_bucket()
        raise S3Error(code, BucketName=call.bucket)

    return refuse


def _empty(root: str, content: Value) -> Callable[[Call], Awaitable[Response]]:
    async def show(call: Call) -> Response:
        await call.require_bucket()
        return answer(root, content)

    return show


def accept_default(part: str) -> Callable[[Call], Awaitable[Response]]:
    """Return a handler that accepts only a setting's default value, because programs copy settings between buckets."""
    root, content = _EMPTY[part]

    async def check(call: Call) -> Response:
        said = {child.name: child.content.strip() for child in (await call.document(root)).children}
        if said != (content or {}):
            raise not_implemented(f"{root} with {said}")
        await call.require_bucket()
        return Response()

    return check


async def _delete(call: Call) -> Response:
    await call.require_bucket()
    return Response(status=204)


OPERATIONS: Final = {
    **{("GET", part): _missing(code) for part, code in _MISSING.items()},
    **{("GET", part): _empty(*document) for part, document in _EMPTY.items()},
    **{("DELETE", part): _delete for part in _DELETED},
}
"""(method, subresource) → handler."""
