"""Settings of buckets that AWS has and this endpoint does not support. Many programs read all of them before they do
their work, so reads are answered as on AWS for a bucket without the setting. To set one is refused."""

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
"""Query parameter → code of the error for a bucket without this setting."""
_EMPTY: Final[Mapping[str, tuple[str, Value]]] = {
    "accelerate": ("AccelerateConfiguration", None),
    "logging": ("BucketLoggingStatus", None),
    "requestPayment": ("RequestPaymentConfiguration", {"Payer": "BucketOwner"}),
}
"""Query parameter → root and content of the document for a bucket with the default setting."""
_DELETED: Final = ("encryption", "lifecycle", "policy", "publicAccessBlock", "replication", "website")


def _missing(code: str) -> Callable[[Call], Awaitable[Response]]:
    """Return an operation that answers with the error ``code``."""

    async def refuse(call: Call) -> Response:
        await call.require_bucket()
        raise S3Error(code, BucketName=call.bucket)

    return refuse


def _empty(root: str, content: Value) -> Callable[[Call], Awaitable[Response]]:
    """Return an operation that answers with this document."""

    async def show(call: Call) -> Response:
        await call.require_bucket()
        return answer(root, content)

    return show


def accept_default(part: str) -> Callable[[Call], Awaitable[Response]]:
    """Return an operation that accepts the default value of a setting, and refuses all others: programs may copy the
    settings of one bucket to another."""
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
"""(method, query parameter) → the function that answers."""
