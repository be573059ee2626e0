"""The versions that a standby hides, but still stores, because its source has permanently deleted them."""

from collections.abc import Sequence
from typing import Final, Literal

from raftfs.client import AsyncClient
from raftfs.client.http.request import json_request
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.copying.replication.target import Standby
from raftfs.models.replication import Processed, ReleaseRequest, WithholdRequest

_VERSIONS_MAX: Final = 100  # per request, so that even the longest paths fit


async def withhold(source: AsyncClient, target: Standby, versions: Sequence[tuple[str, int]]) -> None:
    """Hide the standby's versions and delete markers with these paths and revisions, which the source lacks. It ignores
    those that are current or locked."""
    if versions:
        await source.history.bookmark(target.marker.bookmark)  # it has not lost them in a rollback
    for start in range(0, len(versions), _VERSIONS_MAX):
        revisions = dict[str, list[int]]()
        for path, revision in versions[start : start + _VERSIONS_MAX]:
            revisions.setdefault(path, []).append(revision)
        while revisions:
            # The condition rejects the request if the standby was promoted, or another replicator has advanced it.
            body = WithholdRequest(if_match=target.status.version, revisions=revisions)
            done = await target.client._fetch_json(json_request("POST", "/v1/follow/withhold", body, None), Processed)
            revisions = dict(sorted(revisions.items())[done.count :])


async def purge_withheld(target: AsyncClient, path: StorePath = "/") -> int:
    """Erase the withheld versions and delete markers at and below a path now, and return their number."""
    total = 0
    while count := await release_once(target, paths.normalize(path), "purge"):
        total += count
    return total


async def release_once(target: AsyncClient, path: str, action: Literal["restore", "purge"]) -> int:
    """Release some entries of a path or, if it has none, some below it. Return their number."""
    request = json_request("POST", "/v1/follow/release", ReleaseRequest(path=path, action=action), None)
    return (await target._fetch_json(request, Processed)).count
