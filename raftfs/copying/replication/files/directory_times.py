"""Copies the times of directories. The standby would otherwise show when entries arrived in a directory, and when it
created the parents of a file."""

from collections.abc import Collection
from contextlib import aclosing, suppress
from typing import Final

from raftfs.client.api.transfer import for_each
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.target import Standby
from raftfs.errors import NotADirectory, NotFound
from raftfs.models import Entry
from raftfs.models.replication import DirectoryTimes

_DIRECTORIES_MAX: Final = 100  # per transaction, so that even the longest paths fit


async def copy_all_directory_times(source: RemoteTree, target: Standby) -> None:
    found = list[DirectoryTimes]()
    for root in target.marker.paths:
        async with aclosing(source.entries(root)) as entries:
            async for entry in entries:
                is_pruned = entry.revision == 0 and any(one.path == entry.path for one in source.pruned or ())
                if entry.type == "directory" and not is_pruned and not path_too_long_message(entry.path):
                    found.append(_times_of(entry))
                if len(found) == _DIRECTORIES_MAX:
                    await _store(target, found)
                    found.clear()
    await _store(target, found)


async def copy_directory_times(
    reader: SourceReader, target: Standby, directories: Collection[str], reached: StoreRevision
) -> None:
    """Skip the directories that have changed after the source revision ``reached``: their events are yet to come."""
    found = list[DirectoryTimes]()

    async def look_up(path: str) -> None:
        with suppress(NotFound, NotADirectory):
            entry = await reader.source.stat(path)
            if entry.type == "directory" and entry.revision <= reached:
                found.append(_times_of(entry))

    await for_each([path for path in directories if not path_too_long_message(path)], look_up, reader.jobs)
    await _store(target, found)


def _times_of(entry: Entry | TreeEntry) -> DirectoryTimes:
    return DirectoryTimes(
        path=entry.path,
        created_ms=entry.created_ms,
        modified_ms=entry.modified_ms,
        names_changed_ms=entry.names_changed_ms,
    )


async def _store(target: Standby, times: list[DirectoryTimes]) -> None:
    for start in range(0, len(times), _DIRECTORIES_MAX):
        await target.commit(target.marker, directories=times[start : start + _DIRECTORIES_MAX])
