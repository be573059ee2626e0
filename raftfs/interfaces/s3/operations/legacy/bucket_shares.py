"""Up to release 0.6.0, nodes do not say what makes a bucket public, and its shares outlast it."""

from contextlib import suppress

from raftfs import errors
from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.operations import public_access
from raftfs.models.bucket_policy import parse_policy
from raftfs.models.public_access import PublicSource


async def find_covering_shares(call: S3Call) -> list[PublicSource]:
    """Return the bucket's ACL and the share of the root. These nodes show all other shares in the bucket's policy."""
    found = []
    for share in await call.gateway_store.shares.list():
        is_acl = share.path == call.bucket_path and share.listing and not share.policy
        if share.type != "public" or not (is_acl or share.path == paths.ROOT):
            continue
        if share.listing:
            is_suspended = not await public_access.is_public_path(call, call.bucket_path)
        else:
            _, block = await public_access.load_restrictions(call)
            is_suspended = block.restrict_public_buckets
        source = PublicSource(
            type="acl" if is_acl else "share",
            path=share.path,
            name=share.name,
            listing=share.listing,
            is_suspended=is_suspended,
        )
        found.append(source)
    return found


async def is_bucket_public(call: S3Call, document: str | None) -> bool:
    """For nodes up to release 0.2.1, which cannot describe a bucket. ``document`` is its policy."""
    try:
        if document is not None and parse_policy(document, call.bucket).readable:
            return True
    except ValueError:  # the document describes a share that no policy could create, such as one that expires
        return True
    return bool(await find_covering_shares(call))


async def end_public_access_if_missing(call: S3Call) -> None:
    """Remove the ACL and the policy of a name without a bucket, so that a new one does not inherit them."""
    if call.gateway_store.data_format >= Since.ENDING_PUBLIC_ACCESS or await call.store.exists(call.bucket_path):
        return
    with suppress(errors.Forbidden, errors.UpgradeUnfinished):
        await call.store.buckets.set_policy(call.bucket, None)
    await public_access.remove_public_share(call, call.bucket_path)
