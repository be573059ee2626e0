"""Emptying the trash: the JSON objects of its internal route, and the selection of the versions that it deletes."""

from collections.abc import Iterable
from typing import Literal, NamedTuple

from pydantic import Field

from raftfs.limits import EMPTIED_FILES_MAX
from raftfs.models.base import _Request, _Response, _StoreRevision


class TrashedFile(_Request):
    """The file at ``path``, which was deleted at the revision ``deleted_at``."""

    path: str
    deleted_at: _StoreRevision


class EmptyTrashRequest(_Request):
    """The body of ``POST /v1/forget/trash``."""

    files: list[TrashedFile] = Field(min_length=1, max_length=EMPTIED_FILES_MAX)


class EmptiedFile(_Response):
    """The result for one file. It is ``skipped`` if it is no longer in the trash, and ``left`` if its history is long
    or its deletion was rejected: use ``POST /v1/forget`` for it. ``detail`` is as in the response of that route.
    """

    result: Literal["deleted", "skipped", "left"]
    detail: str = ""


class EmptiedFiles(_Response):
    """The result for each file of the request, in order."""

    results: list[EmptiedFile]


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
