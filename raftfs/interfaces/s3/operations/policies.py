"""The operations on bucket policies. The nodes store and enforce a policy; see ``models.bucket_policy``."""

from contextlib import suppress
from typing import Final

from raftfs import errors, limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.common import paths
from raftfs.common.http import Response
from raftfs.common.net.tokens import policy_share_name
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.operations import public_access, shown_shares
from raftfs.interfaces.s3.operations.shown_shares import WrittenPolicy
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied
from raftfs.models.bucket_policy import (
    AnonymousAccess,
    MalformedPolicy,
    UnsupportedPolicy,
    find_overlap,
    matches,
    parse_new_policy,
    parse_policy,
    supported_access,
)
from raftfs.models.public_access import PublicSource, in_effect

_EMPTY_POLICY: Final = '{"Statement": []}'


async def get_policy(call: S3Call) -> Response:
    await call.require_bucket()
    document = await call.store.buckets.show_policy(call.bucket)
    if call.request.is_from_minio_client:
        document = shown_shares.show_shares(document, call.bucket, in_effect(await _find_shares(call)))
    if document is None:
        raise S3Error("NoSuchBucketPolicy", BucketName=call.bucket)
    return Response(document.encode(), content_type="application/json")


async def _find_shares(call: S3Call) -> list[PublicSource]:
    """Return the public shares in or above the bucket, even suspended ones. This uses the gateway's token, so authorize
    the request before revealing them."""
    access = await call.gateway_store.shares._explain(call.bucket_path)
    named = [source for source in access.sources if source.name is not None]
    return [source for source in named if source.type != "policy" and not source.is_acl_of_object]


async def get_policy_status(call: S3Call) -> Response:
    """Report whether the bucket is public. As on AWS, the ACLs of single objects do not count."""
    await call.require_bucket()
    await call.store.buckets.show_policy(call.bucket)  # authorizes the key: the next lookup uses the gateway's token
    try:
        is_public = (await call.gateway_store.buckets.show(call.bucket)).is_public
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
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
        text = data.decode()
        written = shown_shares.split_written(text) if is_minio else WrittenPolicy(text, [], False)
        access = parse_new_policy(_EMPTY_POLICY if written.document is None else written.document, call.bucket)
    except (MalformedPolicy, UnicodeDecodeError) as error:
        raise S3Error("MalformedPolicy", f"Invalid policy: {error}") from None
    except UnsupportedPolicy as error:
        raise S3Error("NotImplemented", f"Unsupported policy: {error}") from None
    if is_minio:
        await _apply_minio_policy(call, written, access)
    else:
        await _store_policy(call, text)
    return Response(status=204)


async def _store_policy(call: S3Call, document: str) -> None:
    try:
        await call.store.buckets.set_policy(call.bucket, document)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None


async def _apply_minio_policy(call: S3Call, written: WrittenPolicy, access: AnonymousAccess) -> None:
    """Store the policy's own statements, and end the shares whose statements the client has removed. Raise S3Error if
    the client has tried to end access that a remaining share gives."""
    stored = await call.gateway_store.buckets.show_policy(call.bucket)
    before = supported_access(stored, call.bucket)
    shares = await _find_shares(call)
    ended = [share for share in shares if _is_ended(share, call.bucket, written, access)]
    kept = [share for share in in_effect(shares) if share not in ended]

    if written.document is not None:
        await _store_policy(call, written.document)
    else:
        await call.store.buckets.show_policy(call.bucket)  # authorizes the key: an error below reveals the shares
        if stored is not None:  # ``set_policy`` would end the shares too
            with suppress(errors.NotFound):
                await call.store.shares.delete(policy_share_name(call.bucket_path))
    await _end_shares(call, ended)

    # ``mc anonymous set none`` removes the statements for exactly its prefix, and ``set download`` appends its own.
    is_unchanged = written.ends_with_shown and access == before and not in_effect(ended)
    withdrawn = [pattern for pattern in before.readable if not matches(access.readable, pattern)]
    for share in in_effect(ended):
        withdrawn += shown_shares.object_patterns(share, call.bucket)
    for share in kept:
        if is_unchanged:
            raise _still_public_error(call, "This changes nothing", share)
        if written.shown and find_overlap(shown_shares.object_patterns(share, call.bucket), withdrawn):
            raise _still_public_error(call, "The policy was changed", share)


def _is_ended(share: PublicSource, bucket: str, written: WrittenPolicy, access: AnonymousAccess) -> bool:
    if written.keeps(share, bucket):
        return False
    if shown_shares.covers_bucket(share, bucket):
        return not access.covers_bucket(with_listing=share.listing)
    return not share.is_suspended  # the client has not seen a suspended one


async def _end_shares(call: S3Call, shares: list[PublicSource]) -> None:
    """Revoke the shares. Raise S3Error if that of the root is among them, because other buckets depend on it."""
    for share in shares:
        if share.path != paths.ROOT and share.name is not None:
            with already_applied("The policy was changed"), suppress(errors.NotFound):
                await call.store.shares.delete(share.name)
    for share in in_effect(shares):
        if share.path == paths.ROOT:
            raise _still_public_error(call, "The policy was changed", share)


def _still_public_error(call: S3Call, outcome: str, share: PublicSource) -> S3Error:
    if share.path == paths.ROOT:
        advice = "`raftfs share delete /`"
    else:
        advice = f"`raftfs share delete {share.name}`, or all of it with `raftfs bucket set {call.bucket} --private`"
    message = f"{outcome}: objects are still public through {share.describe()}. End that with {advice}"
    return S3Error("InvalidBucketState", message)


async def delete_policy(call: S3Call) -> Response:
    """As on AWS, the ACL outlasts a policy. Without a policy, the request can only be meant to end public access."""
    await call.require_bucket()
    ends_all = call.request.is_from_minio_client or await call.gateway_store.buckets.show_policy(call.bucket) is None
    await call.store.buckets.set_policy(call.bucket, None)
    if ends_all:
        with already_applied("The policy was deleted"):
            await public_access.remove_bucket_acl(call)
            shares = await _find_shares(call)
        await _end_shares(call, shares)
    return Response(status=204)


async def reveals_location(gateway_store: GatewayClient, call: S3Call) -> bool:
    """Return True if the bucket's policy allows anonymous GetBucketLocation requests."""
    try:
        document = await gateway_store.buckets.show_policy(call.bucket)
        is_allowed = document is not None and parse_policy(document, call.bucket).reveals_location
        return is_allowed and not await _is_policy_suspended(call)
    except errors.Forbidden, ValueError:
        return False
