"""The operations on bucket policies. The nodes store and enforce a policy; see ``models.bucket_policy``."""

from __future__ import annotations

from contextlib import suppress

from raftfs import errors, limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.http import Response
from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy, allowed_writes, parse_policy
from raftfs.s3.call import S3Call, xml_response
from raftfs.s3.operations import public_access
from raftfs.s3.protocol.errors import S3Error


async def get_policy(call: S3Call) -> Response:
    await call.require_bucket()
    if (document := await call.store.bucket_policy(call.bucket)) is None:
        raise S3Error("NoSuchBucketPolicy", BucketName=call.bucket)
    return Response(document.encode(), content_type="application/json")


async def get_policy_status(call: S3Call) -> Response:
    """Report whether the policy or the bucket's ACL allows anonymous clients to read or write. A public access
    block that suspends them is taken into account."""
    await call.require_bucket()
    document = await call.store.bucket_policy(call.bucket)
    try:
        is_public = document is not None and bool(parse_policy(document, call.bucket).readable)
    except ValueError:  # the document describes a share that no policy could create, such as one that expires
        is_public = True
    if not is_public and allowed_writes(document, call.bucket):
        is_public = bool((await call.gateway_store.cluster_settings()).allow_anonymous_writes)
    if await _is_policy_suspended(call):
        is_public = False
    is_public = is_public or await public_access.is_public_path(call, call.bucket_path)
    return xml_response("PolicyStatus", {"IsPublic": "true" if is_public else "false"})


async def _is_policy_suspended(call: S3Call) -> bool:
    _, block = await public_access.load_restrictions(call)
    return block.restrict_public_buckets


async def put_policy(call: S3Call) -> Response:
    content = call.open_body()
    if content.size is None:
        raise S3Error("MissingContentLength")
    if content.size > limits.POLICY_BYTES_MAX:
        raise S3Error("MalformedPolicy", f"The policy exceeds the limit of {limits.POLICY_BYTES_MAX} bytes")
    data = await content.read()
    await call.require_bucket()
    try:
        parse_policy(document := data.decode(), call.bucket)
    except (MalformedPolicy, UnicodeDecodeError) as error:
        raise S3Error("MalformedPolicy", f"Invalid policy: {error}") from None
    except UnsupportedPolicy as error:
        raise S3Error("NotImplemented", f"Unsupported policy: {error}") from None
    try:
        await call.store.set_bucket_policy(call.bucket, document)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    return Response(status=204)


async def delete_policy(call: S3Call) -> Response:
    await call.require_bucket()
    await call.store.set_bucket_policy(call.bucket, None)
    return Response(status=204)


async def remove_public_access(call: S3Call) -> None:
    """Remove the ACL and the policy of a bucket's name, so that a new bucket does not inherit them."""
    with suppress(errors.Forbidden, errors.UpgradeUnfinished):
        await call.store.set_bucket_policy(call.bucket, None)
    await public_access.remove_public_share(call, call.bucket_path)


async def reveals_location(gateway_store: GatewayClient, call: S3Call) -> bool:
    """Return True if the bucket's policy allows anonymous GetBucketLocation requests."""
    try:
        document = await gateway_store.bucket_policy(call.bucket)
        is_allowed = document is not None and parse_policy(document, call.bucket).reveals_location
        return is_allowed and not await _is_policy_suspended(call)
    except (errors.Forbidden, errors.UpgradeUnfinished, ValueError):
        return False
