"""Anonymous access through the only two supported ACLs, ``private`` and ``public-read``.

Both are the store's public flag. That of an object belongs to its version, so an overwrite is private again, as in S3.
That of a bucket lets anyone list it (``buckets.has_listing_acl``). A public share of the path is shown as the ACL too.
The nodes enforce all of them, and the public access block. An ACL only adds access: an object that is uploaded as
``private`` is readable if a share or its bucket's policy says so.
"""

from contextlib import suppress
from typing import Final

from raftfs import errors
from raftfs.client.api.transactions import Transaction
from raftfs.common import buckets, permissions
from raftfs.common.buckets import MalformedSetting, PublicAccessBlock
from raftfs.common.net.tokens import public_share_name
from raftfs.common.protocol.write_frames import Acl
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.call import PUBLIC_READ, S3Call
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.models.public_access import PublicSource

OWNER_ENFORCED: Final = "BucketOwnerEnforced"
"""The object ownership setting that disables ACLs."""
PRIVATE: Final = "private"


async def is_public_path(call: S3Call, path: str) -> bool:
    """Return True if a share that counts as an ACL lets anonymous clients read the path, whether or not it exists."""
    return await call.probe.has_public_acl(path)


async def has_own_acl(call: S3Call, path: str) -> bool:
    """Return True if this very bucket or object has the ACL ``public-read``. Clients copy what they read, so access
    through a directory above it does not count. Nor does a suspended ACL, as on AWS."""
    sources = await _find_own_sources(call, path)
    return any(source.type == "acl" and source.is_acl_of_object == bool(call.key) for source in sources)


async def has_own_share(call: S3Call, path: str) -> bool:
    """Return True if the path has a public share that the ACL ``private`` ends."""
    shares = [source for source in await _find_own_sources(call, path) if source.name == public_share_name(path)]
    return any(share.listing or share.type == "acl" for share in shares)


async def _find_own_sources(call: S3Call, path: str) -> list[PublicSource]:
    """Return what was set on the path itself and is not suspended. A policy's ``Deny`` does not change an ACL."""
    access = await call.gateway_store.shares._explain(path)
    return [one for one in access.sources if one.path == path and (one.is_denied or not one.is_suspended)]


def requested_acl(call: S3Call) -> Acl:
    """Return the ACL in the request headers: ``PUBLIC_READ``, ``PRIVATE``, or "" if there is none."""
    acl = call.request.header("x-amz-acl")
    if not acl:
        return ""
    return PUBLIC_READ if acl == PUBLIC_READ else PRIVATE


async def prepare_acl_before_write(call: S3Call) -> None:
    """Validate a new object's ACL. ``private`` ends the path's public share, which would expose the new object."""
    acl = requested_acl(call)
    if acl == PUBLIC_READ:
        await prepare_public_write(call)
    elif acl == PRIVATE and await has_own_share(call, call.path) and not await _has_file_directory_conflict(call):
        await withdraw_share(call, call.path)


async def prepare_public_write(call: S3Call) -> None:
    """Make the request's write public."""
    await require_acls_enabled(call)  # the nodes would reject the write, but only after the whole transfer
    call.writes_public = not call.is_directory_key or await keeps_public_acl(call)


async def keeps_public_acl(call: S3Call) -> bool:
    """Return True if the key may publish the object, and False if ``public-read`` is to be dropped, because it has no
    effect. Otherwise, raise AccessDenied.

    The nodes decide this for each write of a file (``service.ignored_acls``). This is for the ACL of a directory,
    and for that of a multipart upload, which another key may complete.
    """
    if call.grants is None:  # every role that can write includes the action
        return True
    if permissions.allows(await call.fetch_grants(), "publish", call.path, is_directory=call.is_directory_key):
        return True
    _, block = await load_restrictions(call)
    if block.ignore_public_acls or (await call.bucket_cache.cluster_settings()).ignore_public_acls:
        return False
    denial = S3Error("AccessDenied", f"permission denied: this request requires put,publish:{call.path}")
    denial.denied_path = call.path
    raise denial


async def _has_file_directory_conflict(call: S3Call) -> bool:
    """Return True if the key is ``a`` but ``a/`` exists, or vice versa. The write will then fail, and must not change
    the other key's ACL."""
    try:
        return ((await call.for_lookups().store.stat(call.path)).type == "directory") != call.is_directory_key
    except errors.NotFound, errors.NotADirectory:
        return False


async def set_bucket_acl(call: S3Call) -> None:
    """Allow anonymous clients to list the bucket. A client that writes back the ACL of a share changes nothing."""
    if await has_own_acl(call, call.bucket_path):
        return
    changes = Transaction()
    add_bucket_acl(changes, call.bucket_path)
    try:
        await call.store._commit(changes)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None


def add_bucket_acl(changes: Transaction, path: str) -> None:
    changes.set_metadata(path, buckets.LISTING_MARK)
    changes.set_public(path)


async def remove_bucket_acl(call: S3Call) -> None:
    with suppress(errors.NotFound):  # another client has deleted the bucket
        if (await call.gateway_store.stat(call.bucket_path)).public:
            await call.store.shares._remove_acl(call.bucket_path)


async def withdraw_share(call: S3Call, path: str) -> None:
    """Remove the path's public share, even a suspended one. Raise S3Error if it stays in effect."""
    await remove_public_share(call, path)
    if await has_own_share(call, path):
        raise S3Error(
            "AccessControlListNotSupported",
            f"{path} has a public share that this key cannot revoke. `raftfs stat` names it, and `raftfs share delete` "
            "ends it",
        )


async def make_bucket_private(call: S3Call) -> None:
    await remove_bucket_acl(call)
    await withdraw_share(call, call.bucket_path)
    if await is_public_path(call, call.bucket_path):
        raise S3Error(
            "AccessControlListNotSupported",
            "The bucket is still public, because the root directory is. End that with `raftfs share delete /`",
        )


async def remove_public_share(call: S3Call, path: str) -> None:
    """Remove the public share of exactly this path, if there is one. This does nothing for a client that may not write
    to the path, so callers must check the result, or also make a change that requires that permission."""
    try:
        await call.store.shares.delete(public_share_name(path))
    except errors.NotFound, errors.Forbidden:
        pass  # without writer:/, revoking a share that does not exist is forbidden
    except RaftfsError as error:
        raise to_s3_error(error) from None


async def require_acls_enabled(call: S3Call) -> None:
    """Raise S3Error if the bucket's object ownership or its public access block forbids new public ACLs."""
    ownership, block = await load_restrictions(call)
    if ownership == OWNER_ENFORCED:
        raise S3Error("AccessControlListNotSupported")
    if block.block_public_acls:
        raise S3Error("AccessDenied", "The bucket's public access block has BlockPublicAcls enabled")


async def explain_denial(call: S3Call, denial: S3Error) -> None:
    """Raise a more specific error if the bucket's settings are why the nodes have denied a public write."""
    try:
        await require_acls_enabled(call)
    except S3Error as more_specific:
        more_specific.is_from_node = denial.is_from_node
        raise


async def load_restrictions(call: S3Call) -> tuple[str | None, PublicAccessBlock]:
    """Return the bucket's current object ownership and public access block, which the client may be unable to read."""
    try:
        metadata = (await call.gateway_store.stat(call.bucket_path)).metadata
        ownership = buckets.decode_setting(metadata, "ownership")
        block = buckets.decode_setting(metadata, "public_access_block")
    except errors.NotFound:
        return None, PublicAccessBlock()
    except (errors.Unauthorized, errors.Forbidden) as error:  # the client's own key is not at fault
        message = f"The gateway cannot read the bucket's settings; check its token: {error.detail}"
        raise S3Error("ServiceUnavailable", message) from None
    except MalformedSetting as error:
        raise S3Error("InternalError", str(error)) from None
    return ownership, block or PublicAccessBlock()
