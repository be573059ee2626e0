"""Anonymous access through the only two supported ACLs, ``private`` and ``public-read``.

A public bucket is a directory that the store shares publicly, including all its objects. A public object is shared only
until it is overwritten, as in S3. The nodes enforce access; this module probes them with an anonymous client.
"""

from __future__ import annotations

from typing import Final

from raftfs import errors, paths
from raftfs.errors import RaftfsError
from raftfs.net.tokens import open_share_name
from raftfs.s3.call import PUBLIC, Call
from raftfs.s3.protocol.errors import S3Error, from_store, not_implemented

ENFORCED: Final = "BucketOwnerEnforced"
"""The object ownership setting that disables ACLs."""
PRIVATE: Final = "private"


async def is_open(call: Call, path: str) -> bool:
    """Return True if anonymous clients may read the path, whether or not it exists."""
    try:
        await call.everybody.stat(path)
    except (errors.NotFound, errors.NotADirectory):
        return True
    except (errors.Unauthorized, errors.Forbidden, errors.InvalidRequest):  # InvalidRequest: from an older release
        return False
    except RaftfsError as error:
        raise from_store(error) from None
    return True


def asked_acl(call: Call) -> str:
    """Return the ACL in the request headers: ``PUBLIC_READ``, ``PRIVATE``, or "" if there is none."""
    said = call.request.header("x-amz-acl")
    return said if said in ("", PUBLIC) else PRIVATE


async def prepare(call: Call) -> bool:
    """Validate a new object's ACL and apply it if private. Return True if it must be published after the write."""
    asked = asked_acl(call)
    if asked == PRIVATE and await is_open(call, call.path) and not await _belongs_to_other_key(call):
        await hide(call, call.path)
    if asked != PUBLIC:
        return False
    await require_acls(call)
    if call.is_folder:
        raise not_implemented(f"{PUBLIC} on a key that ends with / (set it on the bucket instead)")
    return True


async def _belongs_to_other_key(call: Call) -> bool:
    """Return True if the key is ``a`` but ``a/`` exists, or vice versa. The write will then fail, and must not change
    the other key's ACL."""
    try:
        return ((await call.store.stat(call.path)).type == "directory") != call.is_folder
    except (errors.NotFound, errors.NotADirectory):
        return False


async def publish(call: Call, path: str, revision: int | None = None) -> None:
    """Allow anonymous reads of a path. With ``revision``, allow them only while it has that revision's contents."""
    if revision is None and await is_open(call, path):
        return
    if revision is not None and await is_open(call, paths.split(path)[0]):
        return
    try:
        await call.store.share(path, public=True, revision=revision)
    except (errors.NotFound, errors.PreconditionFailed):
        pass  # another client has replaced or removed it
    except RaftfsError as error:
        raise from_store(error) from None


async def hide(call: Call, path: str) -> None:
    """Disallow anonymous reads of a path. Raise S3Error if a parent directory is public."""
    if not await is_open(call, path):
        return
    await forget(call, path)
    if await is_open(call, path):
        raise S3Error(
            "AccessControlListNotSupported",
            "The object cannot be made private because its bucket or a parent directory is public. Make that private "
            "first",
        )


async def forget(call: Call, path: str) -> None:
    """Remove the public share of exactly this path, if there is one."""
    try:
        await call.store.unshare(open_share_name(path))
    except (errors.NotFound, errors.Forbidden, errors.NoSuchRoute):
        pass
    except RaftfsError as error:
        raise from_store(error) from None


async def require_acls(call: Call) -> None:
    """Raise S3Error if the bucket's object ownership setting disables ACLs."""
    if (await call.settings_of(call.bucket_path)).ownership == ENFORCED:
        raise S3Error("AccessControlListNotSupported")
