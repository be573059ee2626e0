"""Finds the versions and snapshots that the old source deleted without replicating it, and that a failback copies back.

They are reported rather than deleted. The deletions may be the very accident that caused the failover, and a promoted
cluster cannot withhold anything, so repeating them would destroy the last copy.
"""

from collections.abc import AsyncIterator
from typing import Final

from raftfs.client import AsyncClient
from raftfs.copying.portable.version_export import read_histories
from raftfs.copying.portable.version_plan import match_versions
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.failback.report import FailbackReport
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.history.version_cursor import VersionCursor
from raftfs.copying.replication.history.versions import read_changes
from raftfs.errors import Pruned
from raftfs.models.replication import FollowStatus

_GROUP_PATHS_MAX: Final = 250  # whose histories are in memory together
_VERSION: Final = (
    "{} deleted it permanently, but now gets it back: to delete it on both clusters, run `raftfs history delete PATH "
    "--revision REVISION` on the other one"
)
_UNKNOWN: Final = (
    "versions that {} deleted permanently come back, unless that was replicated: repeat such deletions on the other "
    "cluster"
)
_SNAPSHOT: Final = "{} deleted it, but may now get it back: delete it on the other cluster too"


async def report_deleted_versions(
    old_source: AsyncClient, promoted: AsyncClient, status: FollowStatus, report: FailbackReport
) -> None:
    """``status`` is that of the ``promoted`` cluster."""
    marker = status.marker
    if marker is None or status.progress is None or (cursor := VersionCursor.of(marker)) is None:
        return
    for path in status.progress.uncompared:
        report.add("version history", _UNKNOWN.format(report.name), path)
    seen = set[str]()
    try:
        async for changed in _iter_changed_paths(old_source, cursor.position):
            paths = [one for one in changed if is_replicated(one, marker.paths) and not path_too_long_message(one)]
            paths = sorted({*paths} - seen)
            seen.update(paths)
            originals = await read_histories(old_source, paths)
            for path, copy in (await read_histories(promoted, paths)).items():
                replicated = [one for one in copy.versions if one.contents_revision <= status.shown]
                matches = match_versions([one.record for one in replicated], originals[path].versions)
                for version, match in zip(replicated, matches, strict=True):
                    if match is None and not version.record.is_marker:
                        report.add("version", _VERSION.format(report.name), f"{path} at revision {version.revision}")
    except Pruned:
        for path in marker.paths:
            report.add("version history", _UNKNOWN.format(report.name), path)


async def _iter_changed_paths(client: AsyncClient, position: str) -> AsyncIterator[list[str]]:
    while True:
        feed = await read_changes(client, after=position)
        for start in range(0, len(feed.paths), _GROUP_PATHS_MAX):
            yield feed.paths[start : start + _GROUP_PATHS_MAX]
        if not feed.has_more:
            return
        position = feed.cursor


async def report_deleted_snapshots(
    old_source: AsyncClient, promoted: AsyncClient, status: FollowStatus, report: FailbackReport
) -> None:
    remaining = {one.name for one in await old_source.snapshots.list()}
    for snapshot in await promoted.snapshots.list():
        if snapshot.name in status.copied.snapshots and snapshot.name not in remaining:
            report.add("snapshot", _SNAPSHOT.format(report.name), snapshot.name)
