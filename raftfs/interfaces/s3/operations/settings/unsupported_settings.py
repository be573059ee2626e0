"""Bucket settings that AWS supports and this gateway does not. Many programs read all of them at startup, so reads get
the response that AWS gives for a bucket without the setting. Attempts to change one are rejected."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftfs.common.http import Response
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error
from raftfs.interfaces.s3.protocol.xml import Value

_NOT_CONFIGURED_ERRORS: Final[Mapping[str, str]] = {
    "replication": "ReplicationConfigurationNotFoundError",
    "website": "NoSuchWebsiteConfiguration",
}
"""Subresource → error code for a bucket without this setting."""
_DEFAULT_DOCUMENTS: Final[Mapping[str, tuple[str, Value]]] = {
    "accelerate": ("AccelerateConfiguration", None),
    "logging": ("BucketLoggingStatus", None),
    "requestPayment": ("RequestPaymentConfiguration", {"Payer": "BucketOwner"}),
}
"""Subresource → root element and content of the setting's default document."""


def not_configured_handler(subresource: str) -> Callable[[S3Call], Awaitable[Response]]:
    code = _NOT_CONFIGURED_ERRORS[subresource]

    async def reject(call: S3Call) -> Response:
        await call.require_bucket()
        raise S3Error(code, BucketName=call.bucket)

    return reject


def default_value_handler(subresource: str) -> Callable[[S3Call], Awaitable[Response]]:
    root, content = _DEFAULT_DOCUMENTS[subresource]

    async def respond(call: S3Call) -> Response:
        await call.require_bucket()
        return xml_response(root, content)

    return respond


def default_value_only_handler(subresource: str) -> Callable[[S3Call], Awaitable[Response]]:
    """Return a handler that accepts only a setting's default value, because programs copy settings between buckets."""
    root, content = _DEFAULT_DOCUMENTS[subresource]

    async def check(call: S3Call) -> Response:
        values = {child.name: child.content.strip() for child in (await call.read_xml_body(root)).children}
        if values != (content or {}):
            raise not_implemented_error(f"{root} with {values}")
        await call.require_bucket()
        return Response()

    return check


async def delete_nothing(call: S3Call) -> Response:
    await call.require_bucket()
    return Response(status=204)
