"""Reads the versions and delete markers of a cluster. Requires data format 6 and permission to read the paths."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Sequence

from raftfs.client import AsyncClient
from raftfs.client.http.body import SeekableBody
from raftfs.portable.versions import KeyHistory, StoredVersion
from raftfs.revisions import StoreRevision


async def export_versions(
    client: AsyncClient,
    path: str = "/",
    *,
    revision: StoreRevision | None = None,
    all_files: bool = False,
    chunks: bool = False,
    data_since: int | None = None,
) -> AsyncGenerator[KeyHistory, None]:
    """Yield the histories at and below ``path``, which need not exist, in the byte order of their paths (S3's order).

    A history has the current file, and the noncurrent versions and markers that S3 lists or that are kept or locked.

    - ``revision``: omit what came later, and treat the files of that revision as current. The caller must keep it from
      being pruned. Tags and locks are the latest, and what was permanently deleted since is missing.
    - ``all_files``: also yield the paths that have only a current file without a lock, which an export of the tree
      describes completely.
    - ``chunks``: fill in ``VersionRecord.chunks``.
    - ``data_since``: with ``chunks``, include the data of small versions whose revision is above this one.

    Raises UpgradeUnfinished if the cluster has an older data format or release, and Pruned.
    """
    raise NotImplementedError
    yield


async def read_histories(
    client: AsyncClient,
    paths: Sequence[str],
    *,
    revision: StoreRevision | None = None,
    chunks: bool = False,
    data_since: int | None = None,
) -> dict[str, KeyHistory]:
    """Return the history of each of these paths, with few requests. It is empty if the path has neither a file nor
    versions. The arguments and errors are as for ``export_versions``."""
    raise NotImplementedError


async def pair_histories(
    left: AsyncIterator[KeyHistory], right: AsyncIterator[KeyHistory]
) -> AsyncGenerator[tuple[KeyHistory, KeyHistory], None]:
    """Join two exports by path. The side that lacks a path gets an empty history."""
    one = await anext(left, None)
    other = await anext(right, None)
    while one is not None or other is not None:
        path = min(each.path for each in (one, other) if each is not None)
        first = second = KeyHistory(path, [])
        if one is not None and one.path == path:
            first = one
            one = await anext(left, None)
        if other is not None and other.path == path:
            second = other
            other = await anext(right, None)
        yield first, second


async def read_version(client: AsyncClient, version: StoredVersion) -> bytes | SeekableBody:
    """Return the data of an exported version, or a body that reads it on demand. Either raises NotFound if the version
    has been deleted since."""
    raise NotImplementedError
