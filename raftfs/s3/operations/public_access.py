"""Access for everybody: the canned ACLs ``private`` and ``public-read``, which are the only ones.

A bucket with ``public-read`` is a directory that the store shares with everybody, with all objects in it. An object
with it is shared only while it has these contents: a client that writes the key anew decides anew, as in S3. The nodes
decide which clients may read; here, a client without a token asks them.
"""

from __future__ import annotations

from typing import Final

from raftfs import errors, paths
from raftfs.errors import RaftfsError
from raftfs.net.tokens import open_share_name
from raftfs.s3.call import PUBLIC, Call
from raftfs.s3.protocol.errors import S3Error, from_store, not_implemented

ENFORCED: Final = "BucketOwnerEnforced"
"""The ownership of objects with which a bucket has no ACLs."""
PRIVATE: Final = "private"


async def is_open(call: Call, path: str) -> bool:
    """Return True if everybody may read the path, whether something is there or not. Raises S3Error."""
    try:
        await call.everybody.stat(path)
    except (errors.NotFound, errors.NotADirectory):
        return True
    except (errors.Unauthorized, errors.Forbidden, errors.InvalidRequest):  # the last one: a node of an older release
        return False
    except RaftfsError as error:
        raise from_store(error) from None
    return True


def asked_acl(call: Call) -> str:
    """Return the ACL that the request's headers name: PUBLIC, PRIVATE, or an empty text without one."""
    said = call.request.header("x-amz-acl")
    return said if said in ("", PUBLIC) else PRIVATE


async def prepare(call: Call) -> bool:
    """Check the ACL that a new object is to have, before it is written. Return True if it has to be published
    afterwards. Raises S3Error."""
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
    """Return True if the key is ``a`` and its path holds ``a/``, or the other way round. The write will then fail, and
    must leave the ACL of the other key alone."""
    try:
        return ((await call.store.stat(call.path)).type == "directory") != call.is_folder
    except (errors.NotFound, errors.NotADirectory):
        return False


async def publish(call: Call, path: str, revision: int | None = None) -> None:
    """Let everybody read a path. ``revision``: only as long as it has the contents of this revision. Raises S3Error."""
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
    """Let only those read a path who have a right to it. Raises S3Error if everybody may read a directory above it."""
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
    """End the permission for everybody to read this path, if there is one. Raises S3Error."""
    try:
        await call.store.unshare(open_share_name(path))
    except (errors.NotFound, errors.Forbidden, errors.NoSuchRoute):
        pass
    except RaftfsError as error:
        raise from_store(error) from None


async def require_acls(call: Call) -> None:
    """Raises S3Error if the bucket has no ACLs, as its ownership of objects says."""
    if (await call.settings_of(call.bucket_path)).ownership == ENFORCED:
        raise S3Error("AccessControlListNotSupported")
