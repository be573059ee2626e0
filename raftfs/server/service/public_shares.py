"""Decides whether a share lets visitors read a file or list a directory, given a normalized path that it covers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from raftfs.models.bucket_policy import matches
from raftfs.server.state import Share


class PublicRead(NamedTuple):
    """A request that a public share may allow. ``listing_prefix`` is None if it reads a single entry, which may turn
    out to be a file or a directory. ``acl_only``: consider only unrestricted shares."""

    path: str
    listing_prefix: str | None
    acl_only: bool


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
    path, listing_prefix, acl_only = read
    if acl_only:
        return next(filter(is_unrestricted, shares), None)
    if listing_prefix is not None:
        return next((one for one in shares if allows_listing(one, path, listing_prefix)), None)
    usable = [one for one in shares if allows_reading(one, path) or allows_listing(one, path)]
    return max(usable, key=lambda one: (allows_reading(one, path), allows_listing(one, path)), default=None)
