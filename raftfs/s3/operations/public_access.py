"""Anonymous access through the only two supported ACLs, ``private`` and ``public-read``.

A public bucket is a directory that the store shares publicly, including all its objects. A public object is shared only
until it is overwritten, as in S3. The nodes enforce access; this module probes them with an anonymous client. As
on AWS, ACLs are independent of the bucket's policy: a ``private`` object is readable if the policy says so.
"""

from __future__ import annotations

from typing import Final

from raftfs import errors, paths
from raftfs.errors import RaftfsError
from raftfs.net.tokens import public_share_name
from raftfs.revisions import FileRevision
from raftfs.s3.call import PUBLIC_READ, S3Call
from raftfs.s3.protocol.errors import S3Error, not_implemented_error, to_s3_error

OWNER_ENFORCED: Final = "BucketOwnerEnforced"
"""The object ownership setting that disables ACLs."""
PRIVATE: Final = "private"


async def is_public_path(call: S3Call, path: str) -> bool:
    """Return True if an ACL lets anonymous clients read the path, whether or not it exists."""
    try:
        await call.acl_probe.stat(path)
    except (errors.NotFound, errors.NotADirectory):
        return True
    except (errors.Unauthorized, errors.Forbidden, errors.InvalidRequest):  # InvalidRequest: from an older release
        return False
    except RaftfsError as error:
        raise to_s3_error(error) from None
    return True


def requested_acl(call: S3Call) -> str:
    """Return the ACL in the request headers: ``PUBLIC_READ``, ``PRIVATE``, or "" if there is none."""
    acl = call.request.header("x-amz-acl")
    return acl if acl in ("", PUBLIC_READ) else PRIVATE


async def prepare_acl_before_write(call: S3Call) -> bool:
    """Validate a new object's ACL and apply it if private. Return True if it must be published after the write."""
    acl = requested_acl(call)
    if acl == PRIVATE and await is_public_path(call, call.path) and not await _has_file_directory_conflict(call):
        await make_private(call, call.path)
    if acl != PUBLIC_READ:
        return False
    await require_acls_enabled(call)
    if call.is_directory_key:
        raise not_implemented_error(f"{PUBLIC_READ} on a key that ends with / (set it on the bucket instead)")
    return True


async def _has_file_directory_conflict(call: S3Call) -> bool:
    """Return True if the key is ``a`` but ``a/`` exists, or vice versa. The write will then fail, and must not change
    the other key's ACL."""
    try:
        return ((await call.store.stat(call.path)).type == "directory") != call.is_directory_key
    except (errors.NotFound, errors.NotADirectory):
        return False


async def make_public(call: S3Call, path: str, revision: FileRevision | None = None) -> None:
    """Allow anonymous reads of a path. With ``revision``, only until the contents at that revision are replaced."""
    if revision is None and await is_public_path(call, path):
        return
    if revision is not None and await is_public_path(call, paths.split(path)[0]):
        return
    try:
        await call.store.share(path, public=True, revision=revision)
    except (errors.NotFound, errors.PreconditionFailed):
        pass  # another client has replaced or removed it
    except errors.AlreadyExists as error:
        raise S3Error("InvalidRequest", f"{error.detail}, for example by deleting the bucket policy") from None
    except RaftfsError as error:
        raise to_s3_error(error) from None


async def make_private(call: S3Call, path: str) -> None:
    """Disallow anonymous reads of a path. Raise S3Error if a parent directory is public."""
    if not await is_public_path(call, path):
        return
    await remove_public_share(call, path)
    if await is_public_path(call, path):
        raise S3Error(
            "AccessControlListNotSupported",
            "The object cannot be made private because its bucket or a parent directory is public. Make that private "
            "first",
        )


async def remove_public_share(call: S3Call, path: str) -> None:
    """Remove the public share of exactly this path, if there is one. This does nothing for a client that may not write
    to the path, so callers must check the result, or also make a change that requires that permission."""
    try:
        await call.store.unshare(public_share_name(path))
    except (errors.NotFound, errors.Forbidden, errors.NoSuchRoute):
        pass  # without writer:/, revoking a share that does not exist is forbidden
    except RaftfsError as error:
        raise to_s3_error(error) from None


async def require_acls_enabled(call: S3Call) -> None:
    """Raise S3Error if the bucket's object ownership setting disables ACLs."""
    if (await call.current_bucket_settings_for(call.bucket_path)).ownership == OWNER_ENFORCED:
        raise S3Error("AccessControlListNotSupported")
