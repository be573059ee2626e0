"""Keeps the queries on the event loop from waiting for the disk (docs/design/requests.md)."""

import asyncio
import time
from collections.abc import Callable
from typing import Final

from raftfs.common.disk.cached_reads import CachedReads
from raftfs.errors import Unavailable
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.workers import DatabaseReaderThread, WorkerPool
from raftfs.server.state import Reader

DISK_READ_THREADS: Final = 16  # load pages for the event loop; more would queue in front of the log's fsync
DISK_READ_S_MAX: Final = 30.0  # for one such page, including the wait for a thread

_REST_TIMES: Final = 200  # the scans take at most this fraction of a core


class LoopReads:
    """Owns the threads that load missing pages, and follows the resident tables as they grow."""

    def __init__(self, context: ServiceContext, open_reader: Callable[[], Reader]) -> None:
        self._context = context
        self._loaders = WorkerPool(DISK_READ_THREADS, "raftfs-pages")
        self._scanner = DatabaseReaderThread(open_reader, "raftfs-resident")
        self._scanned_index = -1
        self._next_scan_s = 0.0

    def enable(self) -> CachedReads:
        reads = CachedReads(self._run_loader, self._context.clock.monotonic)
        self._context.reader.avoid_disk_waits(reads)
        self._context.buckets.avoid_disk_waits(reads)
        return reads

    async def _run_loader[T](self, load: Callable[[], T]) -> T:
        try:
            async with asyncio.timeout(DISK_READ_S_MAX):
                return await self._loaders.run(load)
        except TimeoutError:
            detail = f"this node's disk did not complete a read within {DISK_READ_S_MAX:g} s"
            raise Unavailable(detail, outcome="unknown", retry_after_s=1.0) from None  # a write may have preceded it

    async def scan_if_changed(self) -> None:
        index = self._context.consensus.applied_index
        if index == self._scanned_index or self._context.clock.monotonic() < self._next_scan_s:
            return
        cpu_s = await self._scanner.call(_scan)
        self._scanned_index = index
        self._next_scan_s = self._context.clock.monotonic() + _REST_TIMES * cpu_s

    async def close(self) -> None:
        await self._loaders.close()
        await self._scanner.close()


def _scan(reader: Reader) -> float:
    """Return the CPU time that the scan took."""
    started_s = time.thread_time()
    reader.refresh_resident_pages()
    return time.thread_time() - started_s
