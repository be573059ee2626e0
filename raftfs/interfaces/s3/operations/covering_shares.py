"""The public shares that cover a whole bucket without being part of its policy: its ACL, and a share of the root.

AWS's clients see them as the ACL. MinIO has no ACLs, so its clients take the policy for all anonymous access. For them,
these shares are shown in the policy, and a new policy must end whatever it does not grant.
"""

from __future__ import annotations

from contextlib import suppress

from raftfs import errors
from raftfs.client.api import legacy
from raftfs.common import paths
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.operations import public_access
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied
from raftfs.models import ShareEntry
from raftfs.models.buckets import Bucket


async def describe_bucket(call: S3Call) -> Bucket | None:
    """Return the bucket as the other interfaces show it, or None if the nodes are too old for that. This uses the
    gateway's token, so authorize the request first."""
    try:
        return await call.gateway_store.buckets.show(call.bucket)
    except legacy.NO_BUCKET_ROUTES:
        return None
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None


async def find_all(call: S3Call) -> list[ShareEntry]:
    """Return the covering shares, even suspended ones. This uses the gateway's token."""
    bucket = await describe_bucket(call)
    if bucket is not None and not (bucket.public or bucket.is_public):  # the list of shares can be long
        return []
    found = []
    for share in await call.gateway_store.shares.list():
        is_acl = share.path == call.bucket_path and share.listing and not share.policy
        if share.type == "public" and (is_acl or share.path == paths.ROOT):
            found.append(share)
    return found


async def select_effective(call: S3Call, shares: list[ShareEntry]) -> list[ShareEntry]:
    """Return those of the covering shares that no public access block suspends."""
    effective = []
    for share in shares:
        if share.listing:
            is_effective = await public_access.is_public_path(call, call.bucket_path)
        else:
            _, block = await public_access.load_restrictions(call)
            is_effective = not block.restrict_public_buckets
        if is_effective:
            effective.append(share)
    return effective


async def end(call: S3Call, shares: list[ShareEntry]) -> None:
    """Revoke the bucket's ACL. Raise S3Error if the share of the root remains, which other buckets depend on."""
    for share in shares:
        if share.path != paths.ROOT:
            with already_applied("The policy was changed"), suppress(errors.NotFound):
                await call.store.shares.delete(share.name)
    if await select_effective(call, [share for share in shares if share.path == paths.ROOT]):
        raise S3Error(
            "InvalidBucketState",
            "The policy was changed, but the whole bucket is still public, because the root directory is. End that "
            "with `raftfs share delete /`",
        )
