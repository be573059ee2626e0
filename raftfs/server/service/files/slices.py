"""Slices: references to byte ranges of stored files, and the checks that each selects the intended version."""

import msgspec

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import Conflict, NotFound, Pruned
from raftfs.models.transactions import wrong_version_error
from raftfs.server.state import Reader
from raftfs.server.state.commands import FileVersion
from raftfs.server.state.queries.moved_versions import find_moved_version
from raftfs.server.state.reads.entries import open_version, stat_path


class Slice(msgspec.Struct, frozen=True):
    """A byte range of the file at a normalized path. ``length``: None for the rest of the file. ``revision``: None for
    the version that is current when the new file is committed. ``version``: the revision that the file must have. It
    is unset rather than None, so that the fingerprint of a request without it is the same in all releases."""

    path: str
    offset: int = 0
    length: int | None = None
    revision: StoreRevision | None = None
    version: FileRevision | msgspec.UnsetType = msgspec.UNSET


def open_slice(reader: Reader, part: Slice) -> FileVersion:
    """Return the version that a slice selects. Raises NotFound, IsADirectory, Pruned, and Conflict if the slice names
    another version."""
    try:
        found = reader.run_query(open_version, part.path, part.revision)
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


def require_unambiguous(reader: Reader, part: Slice, found: FileVersion) -> None:
    """Raise Conflict if the slice, which selects ``found``, may be meant for a file that has since replaced it.

    Clients before 0.2.1 send a file's own revision as ``revision``, always with a length. The same request can be a
    correct read of the history, so neither version may be served.
    """
    if part.revision is None or part.length is None or part.version is not msgspec.UNSET:
        return
    if found.stat.revision == FileRevision(part.revision):
        return
    moved = reader.run_query(find_moved_version, part.path, part.revision)
    if moved is None or moved.content == found.content or moved.size < part.offset + part.length:
        return
    raise Conflict(
        f"revision {part.revision} of {part.path} is ambiguous: a file with that revision was later moved to this "
        "path, which held another file at that time. Upgrade the client or S3 gateway, or add `version` to the part",
        outcome="not_applied",
    )
