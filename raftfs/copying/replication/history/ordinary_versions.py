"""Withholds the permanently deleted versions of the ordinary history, which the export of versions does not list.

The source reports only the path of a deletion. So the standby withholds every old version of that path that the source
lacks, even one that was only pruned there. A withheld version lasts at least as long as the history would have.
"""

from collections.abc import Sequence
from contextlib import aclosing, suppress
from itertools import batched
from typing import Final

from raftfs.client import AsyncClient
from raftfs.client.api.transfer import for_each
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.copying.portable.version_export import export_versions, read_histories
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.history.withheld_versions import withhold
from raftfs.copying.replication.target import Standby
from raftfs.errors import NotADirectory, NotFound
from raftfs.models import Version

_DELETIONS_PER_REQUEST: Final = 100


class OrdinaryVersions:
    """``versioned``: the directories in which ``VersionComparison`` handles all versions that S3 lists."""

    def __init__(self, reader: SourceReader, target: Standby, versioned: Sequence[str]) -> None:
        self._reader = reader
        self._target = target
        self._versioned = versioned

    async def withhold_deleted(self, changed: Sequence[str]) -> None:
        """Compare the paths at which the source may have deleted versions."""
        roots = self._target.marker.paths
        changed = [path for path in changed if is_replicated(path, roots) and not path_too_long_message(path)]
        histories = await read_histories(self._target.client, changed, positions=True)
        await for_each([path for path in changed if histories[path].hidden], self._compare, self._reader.jobs)

    async def withhold_all_deleted(self) -> None:
        """Compare all paths, because the source no longer knows which have changed."""
        client = self._target.client
        for root in self._target.marker.paths:
            async with aclosing(export_versions(client, root, all_files=True, positions=True)) as histories:
                async for history in histories:
                    if history.hidden:
                        await self._compare(history.path, keeps_own=True)

    async def _compare(self, path: str, *, keeps_own: bool = False) -> None:
        target = self._target
        copies = await list_file_versions(target.client, path)
        ended = [one for one in copies if one.until is not None]
        is_versioned = is_replicated(path, self._versioned)
        if is_versioned:
            ended = [one for one in ended if one.is_hidden]
        if is_versioned or keeps_own:
            ended = [one for one in ended if one.revision > target.progress.own_until]
        if not ended:
            return
        originals = await list_file_versions(self._reader.source, path)
        deleted = [one for one in ended if not await self._has_original(one, copies, originals)]
        if not deleted:
            return
        await withhold(self._reader.source, target, [(path, one.revision) for one in deleted])
        # Reads by revision and the file's former paths would still find them. The withheld entries keep the data.
        withheld = {one.revision for one in deleted}
        withheld -= {one.revision for one in await list_file_versions(target.client, path)}  # such as locked ones
        for revisions in batched(sorted(withheld), _DELETIONS_PER_REQUEST, strict=False):
            await target.client.history.delete(path, revisions, as_replicator=True)

    async def _has_original(self, copy: Version, copies: list[Version], originals: list[Version]) -> bool:
        """A version is known by its time and size, or by its chunks if another one has the same."""
        candidates = _with_same_time_and_size(originals, copy)
        if len({one.contents_revision for one in _with_same_time_and_size(copies, copy)}) == 1:
            return bool(candidates)
        chunks = await _read_chunks(self._target.client, copy)
        return chunks in [await _read_chunks(self._reader.source, one) for one in candidates]


async def list_file_versions(client: AsyncClient, path: str) -> list[Version]:
    with suppress(NotFound, NotADirectory):
        return [one async for one in await client.history.list(path) if one.type == "file"]
    return []


def _with_same_time_and_size(versions: list[Version], other: Version) -> list[Version]:
    return [one for one in versions if (one.modified_ms, one.size) == (other.modified_ms, other.size)]


async def _read_chunks(client: AsyncClient, version: Version) -> object:
    entry = await RemoteTree(client, version.at).entry(version.path)
    return None if entry is None else entry.chunks
