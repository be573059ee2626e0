"""Computes the free space in a directory from its quotas and the cluster's capacity."""

import asyncio
import time
from typing import Final, NamedTuple

from raftfs.client import AsyncClient
from raftfs.common import paths
from raftfs.errors import Forbidden, NotFound
from raftfs.models import Quota

_CACHE_TTL_S: Final = 10.0  # file managers poll often, and each query goes to all members


class SpaceUsage(NamedTuple):
    """The used and free bytes of a directory tree. A value is None if it is unknown or the caller may not see it."""

    used: int | None
    free: int | None


class SpaceMeter:
    """Measures used and free space. The cluster's free disk space is cached for a few seconds."""

    def __init__(self) -> None:
        self._queried_s = float("-inf")
        self._cached_free_bytes: int | None = None
        self._query_lock = asyncio.Lock()

    async def measure(self, store: AsyncClient, directory: str) -> SpaceUsage:
        names = paths.components(directory)
        upwards = ["/" + "/".join(names[:length]) for length in range(len(names), -1, -1)]
        free = await self._cluster_free_bytes(store)
        quotas = await asyncio.gather(*(_read_quota(store, path) for path in upwards))
        left = [quota.bytes_max - quota.bytes for quota in quotas if quota and quota.bytes_max is not None]
        known = [*left, *([] if free is None else [free])]
        return SpaceUsage(quotas[0].bytes if quotas[0] else None, max(0, min(known)) if known else None)

    async def _cluster_free_bytes(self, store: AsyncClient) -> int | None:
        """Return how many more bytes of files the cluster can store, or None if too few members respond."""
        async with self._query_lock:
            if time.monotonic() - self._queried_s >= _CACHE_TTL_S:
                self._queried_s = time.monotonic()  # before the query, so that waiters do not each repeat a failure
                self._cached_free_bytes = (await store.admin.cluster.status()).free_bytes
        return self._cached_free_bytes


async def _read_quota(store: AsyncClient, path: str) -> Quota | None:
    """Return the quota of a directory, or None if the caller may not see it."""
    try:
        return await store.admin.quotas.show(path)
    except Forbidden, NotFound:
        return None
