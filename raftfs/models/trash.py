"""The JSON objects of the internal route that empties the trash. The rules of ``raftfs.models`` apply to them, too."""

from typing import Literal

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
