"""Runs a disk cache without a mount."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from raftfs.interfaces.mount.disk_cache.cache import CacheTimeouts, DiskCache
from tests.support.host_resources import MIB

PATIENT = CacheTimeouts(read_s=60, lock_s=60, listing_s=60)  # a busy machine must not cause misses


@asynccontextmanager
async def running_cache(directory: Path, timeouts: CacheTimeouts = PATIENT) -> AsyncIterator[DiskCache]:
    cache = DiskCache(directory, 128 * MIB, timeouts)
    try:
        await cache.start()
        yield cache
    finally:
        await cache.close()
