"""The operations on a bucket's public access block. The nodes enforce it."""

from typing import Final

from raftfs import errors
from raftfs.client.api.transactions import Transaction
from raftfs.common import buckets
from raftfs.common.buckets import MalformedSetting, PublicAccessBlock
from raftfs.common.http import Response
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.operations.buckets import stat_bucket
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.xml import Element, Value

_DOCUMENT: Final = "PublicAccessBlockConfiguration"
_SETTING: Final = "public_access_block"
_FIELDS: Final = {
    "BlockPublicAcls": "block_public_acls",
    "IgnorePublicAcls": "ignore_public_acls",
    "BlockPublicPolicy": "block_public_policy",
    "RestrictPublicBuckets": "restrict_public_buckets",
}
"""XML element → field of ``PublicAccessBlock``."""


async def get_block(call: S3Call) -> Response:
    """Return the bucket's own block. As with an AWS account's block, the cluster's setting is not part of it."""
    try:
        block = buckets.decode_setting((await stat_bucket(call)).metadata, _SETTING)
    except MalformedSetting as error:
        raise S3Error("InternalError", str(error)) from None
    if block is None:
        raise S3Error("NoSuchPublicAccessBlockConfiguration", BucketName=call.bucket)
    content: dict[str, Value] = {element: getattr(block, field) for element, field in _FIELDS.items()}
    return xml_response(_DOCUMENT, content)


async def put_block(call: S3Call) -> Response:
    await _store_block(call, parse_block(await call.read_xml_body(_DOCUMENT)))
    return Response()


def parse_block(document: Element) -> PublicAccessBlock:
    flags = dict[str, bool]()
    for element in document.children:
        text = element.content.strip().lower()
        if text not in ("true", "false"):
            raise S3Error("MalformedXML", f"{element.name} must be true or false")
        flags[_FIELDS[element.name]] = text == "true"
    return PublicAccessBlock(**flags)


async def delete_block(call: S3Call) -> Response:
    await _store_block(call, None)
    return Response(status=204)


async def _store_block(call: S3Call, block: PublicAccessBlock | None) -> None:
    await stat_bucket(call)
    changes = Transaction()
    changes.configure_bucket(call.bucket, public_access_block=block)
    try:
        await call.store._commit(changes)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
