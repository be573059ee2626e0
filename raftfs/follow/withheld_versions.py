"""The versions that a standby hides, but still stores, because its source has permanently deleted them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal

from raftfs import paths
from raftfs.client import AsyncClient
from raftfs.client.http.request import json_request
from raftfs.errors import InvalidRequest
from raftfs.follow.target import Standby, read_status
from raftfs.models.replication import Processed, ReleaseRequest, WithholdRequest
from raftfs.paths import StorePath
from raftfs.portable.versions import StoredVersion

_VERSIONS_MAX: Final = 100  # per request, so that even the longest paths fit


async def withhold(target: Standby, versions: Sequence[StoredVersion]) -> None:
    """Hide versions and delete markers of the standby. It ignores those that are current or locked."""
    for start in range(0, len(versions), _VERSIONS_MAX):
        revisions = dict[str, list[int]]()
        for one in versions[start : start + _VERSIONS_MAX]:
            revisions.setdefault(one.record.path, []).append(one.revision)
        while revisions:
            body = WithholdRequest(if_match=target.status.version, revisions=revisions)
            done = await target.client._fetch_json(json_request("POST", "/v1/follow/withhold", body, None), Processed)
            revisions = dict(sorted(revisions.items())[done.count :])


async def restore_withheld(target: AsyncClient, path: StorePath = "/") -> int:
    """Make the withheld versions and delete markers at and below a path visible again, and return their number.
    Raises InvalidRequest if the path is still replicated, because the replicator would withhold them again."""
    marker = (await read_status(target)).marker
    top = paths.normalize(path)
    roots = [] if marker is None or marker.is_promoted else marker.paths
    if any(paths.is_inside(top, root) or paths.is_inside(root, top) for root in roots):
        raise InvalidRequest(f"{top} is still replicated, so its versions would be withheld again: promote the standby")
    return await _release(target, path, "restore")


async def purge_withheld(target: AsyncClient, path: StorePath = "/") -> int:
    """Erase the withheld versions and delete markers at and below a path now, and return their number."""
    return await _release(target, path, "purge")


async def _release(target: AsyncClient, path: StorePath, action: Literal["restore", "purge"]) -> int:
    body = ReleaseRequest(path=paths.normalize(path), action=action)
    total = 0
    while True:
        done = await target._fetch_json(json_request("POST", "/v1/follow/release", body, None), Processed)
        if not done.count:
            return total
        total += done.count
