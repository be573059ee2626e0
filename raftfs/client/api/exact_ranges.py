"""Reads the ranges from which a copy of a file is assembled."""

from raftfs.client.api.files import FileOperationsMixin
from raftfs.common.revisions import StoreRevision
from raftfs.errors import RangeNotSatisfiable


async def read_exactly(
    client: FileOperationsMixin, path: str, start: int, stop: int, revision: StoreRevision | None
) -> bytes:
    """Read a range of a version whose size is known. Once that version is permanently deleted, a read at its revision
    can find a shorter one, which must not pass for its end."""
    data = await client.read(path, start=start, stop=stop, at=revision)
    if len(data) != stop - start:
        raise RangeNotSatisfiable(f"{path} ends at byte {start + len(data)}, but at least {stop} bytes were expected")
    return data
