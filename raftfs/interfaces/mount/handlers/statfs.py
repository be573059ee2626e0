"""Handles STATFS with the quota of the mounted directory, or with the cluster's capacity where there is none."""

import asyncio
import time
from contextlib import suppress
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.errors import DeadlineExceeded, Forbidden, NotADirectory, NotFound, Unavailable
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest
from raftfs.interfaces.mount.kernel.channel import Reply
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.models import Quota

_QUOTA_TTL_S: Final = 1.0  # a lookup on one member
_CAPACITY_TTL_S: Final = 5.0  # involves all members
_TIMEOUT_S: Final = 2.0  # after this long without a response, the last values are used
_BLOCK_BYTES: Final = 4096


class _Capacity(NamedTuple):
    total_blocks: int
    free_blocks: int


class StatfsHandler:
    """``path`` is the mounted directory."""

    def __init__(self, store: MountClient, path: str) -> None:
        self._store = store
        self._path = path
        self._quota: Quota | None = None
        self._capacity: _Capacity | None = None
        # When each was fetched (``time.monotonic``). The locks let concurrent calls share one request.
        self._quota_fetched_s = float("-inf")
        self._capacity_fetched_s = float("-inf")
        self._quota_lock = asyncio.Lock()
        self._capacity_lock = asyncio.Lock()

    async def handle(self, request: FuseRequest) -> Reply:
        """After a short timeout, use the last values: `umount` sends this request, and must work without a cluster."""
        with suppress(TimeoutError, DeadlineExceeded, Unavailable):  # the latter two on a soft mount
            async with asyncio.timeout(_TIMEOUT_S):
                await self._refresh_quota()
                await self._refresh_capacity()
        return self.cached_reply()

    def cached_reply(self) -> bytes:
        total, free = self._capacity or (0, 0)
        available = free
        files_max = 0
        files_free = 0
        quota = self._quota
        if quota is not None and quota.bytes_max is not None:
            total = _blocks_for(quota.bytes_max)
            free = max(total - _blocks_for(quota.counted_bytes), 0)
            # `df` shows total - free as used. A quota reserves no space, so less than the rest may be available.
            available = free if self._capacity is None else min(free, self._capacity.free_blocks)
        if quota is not None and quota.files_max is not None:
            files_max = quota.files_max
            files_free = max(files_max - quota.counted_files, 0)
        return abi.STATFS_OUT.pack(
            total, free, available, files_max, files_free, _BLOCK_BYTES, limits.COMPONENT_BYTES_MAX, _BLOCK_BYTES, 0
        )

    async def _refresh_quota(self) -> None:
        if self._store.pinned_revision is not None:  # today's usage says nothing about a past state
            return
        async with self._quota_lock:
            if time.monotonic() < self._quota_fetched_s + _QUOTA_TTL_S:
                return
            try:
                self._quota = await self._store.admin.quotas.show(self._path)
            except Forbidden, NotFound, NotADirectory:  # no quota that this mount can know of
                self._quota = None
            self._quota_fetched_s = time.monotonic()

    async def _refresh_capacity(self) -> None:
        async with self._capacity_lock:
            if time.monotonic() < self._capacity_fetched_s + _CAPACITY_TTL_S:
                return
            status = await self._store.admin.cluster.status()
            total = status.total_bytes or 0
            free = status.free_bytes or 0
            self._capacity = _Capacity(total // _BLOCK_BYTES, min(free, total) // _BLOCK_BYTES)
            self._capacity_fetched_s = time.monotonic()


def _blocks_for(size_bytes: int) -> int:
    return -(-size_bytes // _BLOCK_BYTES)
