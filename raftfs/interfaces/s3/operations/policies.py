"""The operations on bucket policies. The nodes store and enforce a policy; see ``models.bucket_policy``."""

from __future__ import annotations

from contextlib import suppress

from raftfs import errors, limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.common.http import Response
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.operations import covering_shares, legacy_format_5, public_access
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied
from raftfs.models import ShareEntry
from raftfs.models.bucket_policy import (
    AnonymousAccess,
    MalformedPolicy,
    UnsupportedPolicy,
    parse_policy,
    supported_access,
)
from raftfs.models.share_statements import COVERING_SHARE_SID, add_covering_statements


async def get_policy(call: S3Call) -> Response:
    await call.require_bucket()
    document = await call.store.buckets.show_policy(call.bucket)
    if call.request.is_from_minio_client:
        document = await _with_covering_shares(call, document, await covering_shares.find_all(call))
    if document is None:
        raise S3Error("NoSuchBucketPolicy", BucketName=call.bucket)
    return Response(document.encode(), content_type="application/json")


async def _with_covering_shares(call: S3Call, document: str | None, shares: list[ShareEntry]) -> str | None:
    for share in await covering_shares.select_effective(call, shares):
        if not supported_access(document, call.bucket).covers_bucket(with_listing=share.listing):
            document = add_covering_statements(document, call.bucket, lists=share.listing)
    return document


async def get_policy_status(call: S3Call) -> Response:
    """Report whether the bucket is public, as ``raftfs bucket show`` does."""
    await call.require_bucket()
    document = await call.store.buckets.show_policy(call.bucket)  # the nodes authorize this
    bucket = await covering_shares.describe_bucket(call)
    if bucket is not None:
        is_public = bucket.is_public
    else:
        is_public = await legacy_format_5.is_bucket_public(call, document)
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
    is_minio = call.request.is_from_minio_client
    try:
        access = parse_policy(document := data.decode(), call.bucket)
    except (MalformedPolicy, UnicodeDecodeError) as error:
        raise S3Error("MalformedPolicy", f"Invalid policy: {error}") from None
    except UnsupportedPolicy as error:
        advice = f". {_way_to_end_shares(call)}" if is_minio else ""  # mc may have kept a share's statement
        raise S3Error("NotImplemented", f"Unsupported policy: {error}{advice}") from None
    covering = await covering_shares.find_all(call) if is_minio else []
    if is_minio:
        try:
            await _reject_ineffective_edit(call, document, access, covering)
            _reject_copy_that_outlasts_share(call, document, access, covering)
        except S3Error:
            await call.store.buckets.show_policy(call.bucket)  # authorizes the key: the error reveals the policy
            raise
    try:
        await call.store.buckets.set_policy(call.bucket, document)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    await covering_shares.end(call, [one for one in covering if not access.covers_bucket(with_listing=one.listing)])
    return Response(status=204)


async def _reject_ineffective_edit(
    call: S3Call, document: str, access: AnonymousAccess, covering: list[ShareEntry]
) -> None:
    """``mc anonymous set none`` removes the statements for exactly its prefix, and writes the others back. Raise
    S3Error if it has removed nothing from a policy that shows public shares, which would all stay in effect."""
    stored = await call.gateway_store.buckets.show_policy(call.bucket)
    shown = await _with_covering_shares(call, stored, covering)
    if shown is None or supported_access(shown, call.bucket) != access:
        return
    if shown != stored:
        is_ineffective = COVERING_SHARE_SID in document  # ``set download`` writes statements of its own
    else:
        shares = await call.gateway_store.shares.list()
        is_ineffective = not any(one.policy and one.path == call.bucket_path for one in shares)
    if is_ineffective:
        raise S3Error(
            "InvalidBucketState",
            f"This changes nothing: the bucket's public shares stay in effect. {_way_to_end_shares(call)}",
        )


def _reject_copy_that_outlasts_share(
    call: S3Call, document: str, access: AnonymousAccess, covering: list[ShareEntry]
) -> None:
    """Raise S3Error if the client writes back the statements that show a share which expires or belongs to the root.
    As a policy, they would keep the bucket public after that share has ended."""
    if COVERING_SHARE_SID not in document or not access.covers_bucket(with_listing=False):
        return
    for share in covering:
        if share.path != call.bucket_path or share.expires_ms is not None:
            raise S3Error(
                "InvalidBucketState",
                f"The whole bucket is public through the share of {share.path}, which this policy would outlast. End "
                f"that first with `raftfs share delete {share.name}`",
            )


def _way_to_end_shares(call: S3Call) -> str:
    return f"`raftfs share list` shows what is public, and `raftfs bucket set {call.bucket} --private` ends it"


async def delete_policy(call: S3Call) -> Response:
    """As on AWS, the ACL outlasts a policy. Without a policy, the request can only be meant to end public access."""
    await call.require_bucket()
    ends_all = call.request.is_from_minio_client or await call.gateway_store.buckets.show_policy(call.bucket) is None
    await call.store.buckets.set_policy(call.bucket, None)
    if ends_all:
        with already_applied("The policy was deleted"):
            covering = await covering_shares.find_all(call)
        await covering_shares.end(call, covering)
    return Response(status=204)


async def remove_public_access(call: S3Call) -> None:
    """Remove the ACL and the policy of a bucket's name, so that a new bucket does not inherit them."""
    with suppress(errors.Forbidden, errors.UpgradeUnfinished):
        await call.store.buckets.set_policy(call.bucket, None)
    await public_access.remove_public_share(call, call.bucket_path)


async def reveals_location(gateway_store: GatewayClient, call: S3Call) -> bool:
    """Return True if the bucket's policy allows anonymous GetBucketLocation requests."""
    try:
        document = await gateway_store.buckets.show_policy(call.bucket)
        is_allowed = document is not None and parse_policy(document, call.bucket).reveals_location
        return is_allowed and not await _is_policy_suspended(call)
    except (errors.Forbidden, errors.UpgradeUnfinished, ValueError):
        return False
