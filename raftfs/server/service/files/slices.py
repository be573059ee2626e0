"""Slices: references to byte ranges of stored files, and the check that each selects the intended version."""

from typing import Literal

import msgspec

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import NotFound, Pruned
from raftfs.models.transactions import wrong_version_error
from raftfs.server.state import Reader
from raftfs.server.state.commands import FileVersion
from raftfs.server.state.reads.entries import open_version, require_unambiguous, stat_path


class Slice(msgspec.Struct, frozen=True):
    """A byte range of the file at a normalized path. ``length``: None for the rest of the file. ``revision``: None for
    the version that is current when the new file is committed. ``version``: the revision that the file must have. It
    is unset rather than None, so that the fingerprint of a request without it is the same in all releases."""

    path: str
    offset: int = 0
    length: int | None = None
    revision: StoreRevision | None = None
    version: FileRevision | msgspec.UnsetType = msgspec.UNSET
    unambiguous: Literal[True] | msgspec.UnsetType = msgspec.UNSET  # see ``require_unambiguous``


def open_slice(reader: Reader, part: Slice) -> FileVersion:
    """Return the version that a slice selects. Raises NotFound, IsADirectory, Pruned, and Conflict if the slice names
    another version or its revision is ambiguous."""
    try:
        found = reader.run_query(open_version, part.path, part.revision)
        if part.unambiguous is True and part.revision is not None:
            reader.run_query(require_unambiguous, part.path, part.revision)
    except Pruned:
        # A multipart copy can outlast the history. That does no harm while the path still has the named version.
        current = reader.run_query(stat_path, part.path)
        if current is None or current.revision != part.version:
            raise
        found = reader.run_query(open_version, part.path)
    if found is None:
        raise NotFound(f"{part.path} does not exist", outcome="not_applied")
    if part.version is not msgspec.UNSET and found.stat.revision != part.version:
        raise wrong_version_error(part.path, found.stat.revision, part.version)
    return found
