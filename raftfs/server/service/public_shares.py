"""Decides what visitors without a token may read: through a share, a bucket's ACL or a public version, unless a bucket
policy denies it. All paths are normalized."""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from raftfs.common import buckets, paths
from raftfs.models.bucket_policy import DeniedReads, denied_reads, matches
from raftfs.server.state import Reader
from raftfs.server.state.commands import BucketPolicy, Share, Stat
from raftfs.server.state.reads.access import (
    is_share_valid,
    read_public_shares,
    read_public_shares_below,
    read_public_shares_of,
)
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.suspensions import read_flag_suspension, read_share_suspension

_NOT_STORED: Final = 0  # no stored share has this id
_BUCKET_ACL: Final = -1  # nor this one
_ONLY_LISTING: Final = BucketPolicy("", readable=[], listable=["*"])

type Denials = Mapping[str, DeniedReads]
"""The reads that policies deny, by the path of their bucket."""


class Scope(Enum):
    """What may allow a public read. S3 gateways narrow it to find out which ACL applies to a path."""

    EVERYTHING = auto()
    ACLS = auto()  # unrestricted shares and public versions
    ACL_SHARES = auto()  # only unrestricted shares


class PublicRead(NamedTuple):
    """A request that a public share may allow. ``listing_prefix`` is None if it reads a single entry, which may turn
    out to be a file or a directory. ``is_archive``: it reads the contents of all that it lists."""

    path: str
    listing_prefix: str | None
    scope: Scope = Scope.EVERYTHING
    is_archive: bool = False

    @property
    def lists_root(self) -> bool:
        """Checking such a read examines every entry of the root, to find the buckets that block public access."""
        return self.path == paths.ROOT and self.listing_prefix is not None


class Admission(NamedTuple):
    """The share that allows a read, and the denials that hide the metadata of entries in its listing."""

    share: Share
    denials: Denials


def allows_reading(share: Share, path: str) -> bool:
    if share.policy is None:
        return True
    return path != share.path and matches(share.policy.readable, path[len(share.path) + 1 :])


def allows_listing(share: Share, path: str, prefix: str = "") -> bool:
    """Return True if visitors may list the directory's names that start with ``prefix``."""
    if share.policy is None:
        return share.lists
    return matches(share.policy.listable, f"{path}/{prefix}"[len(share.path) + 1 :])


def is_unrestricted(share: Share) -> bool:
    """Return True if visitors may read and list everything. S3 shows such a public share as the ACL ``public-read``."""
    return share.policy is None and share.lists


def choose_share(shares: Sequence[Share], read: PublicRead) -> Share | None:
    """Return the share that allows the most of the read, if any does."""
    path, listing_prefix = read.path, read.listing_prefix
    if read.scope is not Scope.EVERYTHING:
        return next(filter(is_unrestricted, shares), None)
    if listing_prefix is not None:
        return next((one for one in shares if allows_listing(one, path, listing_prefix)), None)
    usable = [one for one in shares if allows_reading(one, path) or allows_listing(one, path)]
    return max(usable, key=lambda one: (allows_reading(one, path), allows_listing(one, path)), default=None)


def stands_for_version(share: Share) -> bool:
    """Return True if the share is not stored, but describes the access that a public version gives."""
    return share.id == _NOT_STORED


def stands_for_bucket_acl(share: Share) -> bool:
    """Return True if the share is not stored, but describes the access that a bucket's ACL gives."""
    return share.id == _BUCKET_ACL


def find_public_access(reader: Reader, read: PublicRead, now_ms: int) -> Admission | None:
    """Return what allows the most of the read, or None if nothing does or a policy denies it."""
    with reader.transaction():
        share = _find_share(reader, read, now_ms)
        if share is None:
            return None
        denials = find_denials(reader, read, now_ms)
        return None if is_denied(reader, denials, read) else Admission(share, denials)


def _find_share(reader: Reader, read: PublicRead, now_ms: int) -> Share | None:
    covering = reader.run_query(read_public_shares, read.path, now_ms)
    share = choose_share([one for one in covering if not is_suspended(reader, one, read)], read)
    if share is not None and is_unrestricted(share):
        return share
    if share is None and (acl := _find_listing_acl(reader, read)) is not None:
        return acl
    version = _find_public_version(reader, read)
    if version is None:
        return share
    allows = allows_listing if version.is_directory else allows_reading
    if share is not None and allows(share, read.path):
        return share  # it also covers a version that replaces this one before the read
    return Share(_NOT_STORED, "", read.path, None, None, "", 0, None, None, lists=not version.is_directory)


def is_still_public(reader: Reader, share: Share, denials: Denials, read: PublicRead, now_ms: int) -> bool:
    """Return True if the share from ``find_public_access`` holds in the state of ``reader``, which has these denials.
    Call this in the read's own transaction, so that both see the same version."""
    with reader.transaction():
        if is_denied(reader, denials, read):
            return False
        if stands_for_bucket_acl(share):
            return _find_listing_acl(reader, read) is not None
        is_valid = not stands_for_version(share) and reader.run_query(is_share_valid, share, now_ms)
        if is_valid and not is_suspended(reader, share, read):
            return True
        version = _find_public_version(reader, read)
    if version is None:
        return False
    if version.is_directory:  # any other share might let the visitor list it
        return stands_for_version(share) and not share.lists
    return True


def is_suspended(reader: Reader, share: Share, read: PublicRead) -> bool:
    if stands_for_bucket_acl(share):
        return reader.run_query(read_flag_suspension, share.path)
    return reader.run_query(read_share_suspension, share, read.path, read.listing_prefix is not None)


def find_denials(reader: Reader, read: PublicRead, now_ms: int) -> Denials:
    """Return the denials of the buckets that the read concerns. A public access block does not suspend them."""
    if read.lists_root:
        return denials_of(reader.run_query(read_public_shares_below, paths.ROOT, now_ms))
    return denials_of(reader.run_query(read_public_shares_of, _top_of(read.path), now_ms))


def denials_of(shares: Iterable[Share]) -> Denials:
    denials = {}
    for share in shares:
        if share.policy is not None and (denied := denied_reads(share.policy.document, share.path[1:])):
            denials[share.path] = denied
    return denials


def is_denied(reader: Reader, denials: Denials, read: PublicRead) -> bool:
    if read.lists_root:
        return any(_denies_listing(denied, "", read) for denied in denials.values())
    denied = denials.get(_top_of(read.path))
    if denied is None:
        return False
    key = key_of(read.path)
    if read.listing_prefix is not None:
        if read.is_archive and key and denied.denies_key(key):  # the archive of a single file
            return True
        return _denies_listing(denied, key_of(f"{read.path}/{read.listing_prefix}"), read)
    if not key:  # as in S3, looking up a bucket counts as listing it
        return denied.denies_all_listings("")
    if denied.denies_key(key):
        return True
    if not denied.denies_key(f"{key}/"):
        return False
    found = reader.run_query(stat_path, read.path)
    return found is not None and found.is_directory


def _denies_listing(denied: DeniedReads, prefix: str, read: PublicRead) -> bool:
    return denied.denies_listing(prefix) or (read.is_archive and denied.may_deny_keys(prefix))


def is_key_denied(denials: Denials, path: str) -> bool:
    """Return True if the key of a file or of a directory at this path is denied."""
    denied = denials.get(_top_of(path)) if denials else None
    return denied is not None and denied.denies_entry(key_of(path))


def key_of(path: str) -> str:
    """Return the part of a path after its bucket."""
    return path[1:].partition("/")[2]


def _top_of(path: str) -> str:
    return buckets.bucket_of(path) or path


def find_bucket_acl(reader: Reader, path: str) -> Share | None:
    """Return a share that stands for the ACL of the bucket that is or contains the path, even a suspended one."""
    bucket = reader.run_query(stat_path, _top_of(path))
    if bucket is None or not bucket.is_directory:
        return None
    if not buckets.has_listing_acl(bucket.path, bucket.is_public, bucket.metadata):
        return None
    return Share(_BUCKET_ACL, "", bucket.path, None, None, "", 0, None, None, policy=_ONLY_LISTING)


def _find_listing_acl(reader: Reader, read: PublicRead) -> Share | None:
    """Return the bucket's ACL, if it allows the read."""
    if read.listing_prefix is None or read.is_archive or read.scope is not Scope.EVERYTHING:
        return None
    acl = find_bucket_acl(reader, read.path)
    return None if acl is None or is_suspended(reader, acl, read) else acl


def _find_public_version(reader: Reader, read: PublicRead) -> Stat | None:
    """Return the current version at the read's path, if its public flag allows the read."""
    if read.scope is Scope.ACL_SHARES:
        return None
    found = reader.run_query(stat_path, read.path)
    if found is None or not found.is_public:
        return None
    if found.is_directory and read.listing_prefix is not None:
        return None
    return None if reader.run_query(read_flag_suspension, read.path) else found
