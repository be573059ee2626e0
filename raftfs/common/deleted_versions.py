"""Selects the versions that emptying the trash deletes permanently."""

from collections.abc import Iterable
from typing import NamedTuple


class ListedVersion(NamedTuple):
    """An entry of a path's history. ``until`` is None if it is current."""

    revision: int
    until: int | None
    inode: int | None
    is_directory: bool


def select_deleted_revisions(newest_first: Iterable[ListedVersion], deleted_at: int) -> list[int]:
    """Return the revisions of a deleted file's versions, oldest first, or none if it was restored or its path is in
    use again. The versions of a later file that has moved on to another path are left out."""
    revisions: set[int] = set()
    later_inodes: set[int | None] = set()
    for version in newest_first:
        if version.until is None:
            return []
        if version.until > deleted_at:
            later_inodes.add(version.inode)
        elif version.inode in later_inodes:
            return []
        elif not version.is_directory:
            revisions.add(version.revision)
    return sorted(revisions)
