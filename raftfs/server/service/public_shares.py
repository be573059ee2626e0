"""Decides what visitors without a token may read: through a share, or because a version is public. All paths are
normalized."""

from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from raftfs.common import paths
from raftfs.models.bucket_policy import matches
from raftfs.server.state import Reader
from raftfs.server.state.commands import Share, Stat
from raftfs.server.state.reads.access import is_share_valid, read_public_shares
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.suspensions import read_flag_suspension, read_share_suspension

_NOT_STORED: Final = 0  # no stored share has this id


class Scope(Enum):
    """What may allow a public read. S3 gateways narrow it to find out which ACL applies to a path."""

    EVERYTHING = auto()
    ACLS = auto()  # unrestricted shares and public versions
    ACL_SHARES = auto()  # only unrestricted shares


class PublicRead(NamedTuple):
    """A request that a public share may allow. ``listing_prefix`` is None if it reads a single entry, which may turn
    out to be a file or a directory."""

    path: str
    listing_prefix: str | None
    scope: Scope = Scope.EVERYTHING

    @property
    def lists_root(self) -> bool:
        """Checking such a read examines every entry of the root, to find the buckets that block public access."""
        return self.path == paths.ROOT and self.listing_prefix is not None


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
    path, listing_prefix, scope = read
    if scope is not Scope.EVERYTHING:
        return next(filter(is_unrestricted, shares), None)
    if listing_prefix is not None:
        return next((one for one in shares if allows_listing(one, path, listing_prefix)), None)
    usable = [one for one in shares if allows_reading(one, path) or allows_listing(one, path)]
    return max(usable, key=lambda one: (allows_reading(one, path), allows_listing(one, path)), default=None)


def stands_for_version(share: Share) -> bool:
    """Return True if the share is not stored, but describes the access that a public version gives."""
    return share.id == _NOT_STORED


def find_public_access(reader: Reader, read: PublicRead, now_ms: int) -> Share | None:
    """Return the share that allows the most of the read, or one that stands for the public version at its path."""
    with reader.transaction():
        shares = [
            one
            for one in reader.run_query(read_public_shares, read.path, now_ms)
            if not is_suspended(reader, one, read)
        ]
        share = choose_share(shares, read)
        if share is not None and is_unrestricted(share):
            return share
        version = _find_public_version(reader, read)
    if version is None:
        return share
    allows = allows_listing if version.is_directory else allows_reading
    if share is not None and allows(share, read.path):
        return share  # it also covers a version that replaces this one before the read
    return Share(_NOT_STORED, "", read.path, None, None, "", 0, None, None, lists=not version.is_directory)


def is_still_public(reader: Reader, share: Share, read: PublicRead, now_ms: int) -> bool:
    """Return True if the result of ``find_public_access`` holds in the state of ``reader``. Call this in the read's own
    transaction, so that both see the same version."""
    with reader.transaction():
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
    return reader.run_query(read_share_suspension, share, read.path, read.listing_prefix is not None)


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
