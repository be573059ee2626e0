"""The names of recently listed directories, so that a repeated listing needs only a validation."""

import asyncio
from typing import Final, NamedTuple

from cachetools import FIFOCache

from raftfs import limits
from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.models import Entry

MOUNT_LISTED_NAMES_MAX: Final = 50_000  # in all cached directory listings

_AGE_S_MAX: Final = limits.MOUNT_KERNEL_CACHE_S / 2
"""A listing from the store also renews the kernel's attributes, which is cheaper than one lookup for each file."""


class Dirent(NamedTuple):
    """A directory entry for the kernel. ``entry`` is the store's entry, unless only the name is known."""

    name: bytes
    kind: int
    st_ino: int
    entry: Entry | None = None


class CachedListing(NamedTuple):
    """All names that a directory had at ``revision``."""

    dirents: list[Dirent]
    revision: StoreRevision
    fetched_s: float


class ListingCache:
    def __init__(self) -> None:
        self._listings = FIFOCache[int, CachedListing](MOUNT_LISTED_NAMES_MAX, _count_names)  # by node ID

    def get(self, directory: Inode) -> CachedListing | None:
        """Return a recent listing, unless the directory is known to have changed since."""
        listing = self._listings.get(directory.node_id)
        if listing is None or asyncio.get_running_loop().time() > listing.fetched_s + _AGE_S_MAX:
            return None
        if listing.revision < max(directory.names_revision, directory.children_revision):
            return None
        return listing

    def put(self, directory: Inode, dirents: list[Dirent], revision: StoreRevision) -> None:
        self._listings.pop(directory.node_id, None)
        if len(dirents) >= MOUNT_LISTED_NAMES_MAX:
            return
        names = [Dirent(one.name, one.kind, one.st_ino) for one in dirents]
        self._listings[directory.node_id] = CachedListing(names, revision, asyncio.get_running_loop().time())


def _count_names(listing: CachedListing) -> int:
    return len(listing.dirents) + 1  # and the directory's own
