"""``raftfs cp`` from the store of one connection to that of another. The data passes through this machine."""

from collections.abc import AsyncIterator

from raftfs import limits
from raftfs.client.api.exact_ranges import read_exactly
from raftfs.errors import InvalidRequest
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import Entry


async def copy_between_clusters(
    origin: AsyncClient, destination: AsyncClient, plan: list[tuple[str, str]], *, replace: bool
) -> AsyncIterator[Entry]:
    """Copy each (source, target) pair as of one revision, with content types and metadata. Yield the targets."""
    revision = await origin.revision()
    entries = [await origin.stat(source, at=revision) for source, _ in plan]
    for entry in entries:
        if entry.type == "directory" and not replace:
            raise InvalidRequest("-n is not supported for copying a directory to another cluster")

    async def read(file: Entry) -> AsyncIterator[bytes]:
        for start in range(0, file.size, limits.CHUNK_BYTES):
            stop = min(start + limits.CHUNK_BYTES, file.size)
            yield await read_exactly(origin, file.path, start, stop, revision)

    with origin._new_holds() as holds:
        holds.add_all([entry.path for entry in entries], revision)
        for entry, (_, target) in zip(entries, plan, strict=True):
            if entry.type == "directory":
                await origin.sync.copy(entry.path, target, to=destination, revision=revision)
                yield await destination.stat(target)
            else:
                yield await destination.write(
                    target,
                    read(entry),
                    content_type=entry.content_type,
                    metadata=entry.metadata,
                    if_absent=not replace,
                    parents=True,
                )
