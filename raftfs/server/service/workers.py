"""Concurrency helpers: thread pools, database reader threads, background tasks and a throttle."""

import asyncio
import contextvars
import functools
import logging
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Concatenate, Final, cast

from raftfs import limits
from raftfs.common.disk.cached_reads import CachedReads, NotCached, if_cached
from raftfs.common.limit_waits import LimitWaits
from raftfs.common.thread_pool import ThreadPool, to_thread
from raftfs.server.consensus.log.worker_thread import WorkerThread
from raftfs.server.service.caller import NODE, context_of
from raftfs.server.state import Reader
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.storage.cancellation import CANCEL_EVENT

_log = logging.getLogger(__name__)

_UNCACHED_LIST_THREADS: Final = 4  # each has a cache of STATE_READER_CACHE_BYTES


class WorkerPool:
    """A thread pool for hashing, writing and reading chunks. A ThreadPoolExecutor would cost each call a second
    future, and use its threads in turn, each with a cold cache."""

    def __init__(self, threads: int, name: str, *, waits: LimitWaits | None = None) -> None:
        self.threads = threads
        self._waits = waits
        self._name = name
        self._pool: ThreadPool | None = None  # needs a running loop
        self._brief_thread = WorkerThread(f"{name}-brief")
        self._is_brief_thread_busy = self._is_closed = False

    async def run[**P, T](self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a blocking function in a thread. Once started, it runs to completion even if the caller is cancelled."""
        call = functools.partial(function, *args, **kwargs)
        loop = asyncio.get_running_loop()
        if getattr(loop, "simulates_threads", False):
            return await loop.run_in_executor(cast("Executor", self), call)
        if self._is_closed:
            raise RuntimeError(f"the thread pool {self._name} is closed")
        if self._pool is None:
            self._pool = ThreadPool(self._name, self.threads, waits=self._waits)
        return await self._pool.start(call)

    async def run_brief[T](self, function: Callable[[], T]) -> T:
        """Like ``run``, for a function that rarely blocks. It runs in a dedicated thread,
        unless that is still busy with an earlier call."""
        if self._is_brief_thread_busy or self._is_closed:
            return await self.run(function)
        self._is_brief_thread_busy = True
        return await self._brief_thread.call(self._call_in_brief_thread, function)

    def _call_in_brief_thread[T](self, function: Callable[[], T]) -> T:
        try:
            return function()
        finally:
            self._is_brief_thread_busy = False

    async def close(self) -> None:
        """Wait for the running calls, and drop the queued ones."""
        self._is_closed = True
        if self._pool is not None:
            await self._pool.close()
        await to_thread(self._brief_thread.close)


class DatabaseReaderThread:
    """A database reader in a dedicated thread, for reads that would block the event loop for too long."""

    def __init__(self, open_reader: Callable[[], Reader], name: str) -> None:
        self._open = open_reader
        self._pool = ThreadPoolExecutor(1, thread_name_prefix=name)
        self._reader: Reader | None = None
        self.pending_calls = 0

    async def call[T](self, function: Callable[[Reader], T]) -> T:
        """Call ``function`` with the reader, in the caller's context. If the caller is cancelled, a queued call is
        dropped, and a running call stops at its next ``raise_if_read_cancelled``."""
        context, cancelled = contextvars.copy_context(), threading.Event()
        context.run(CANCEL_EVENT.set, cancelled)
        self.pending_calls += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(
                self._pool, context.run, self._call_in_thread, function
            )
        finally:
            self.pending_calls -= 1
            cancelled.set()

    async def run_query[**P, T](
        self, query: Callable[Concatenate[ReadConnection, P], T], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Call ``Reader.run_query`` in the thread."""
        return await self.call(lambda reader: reader.run_query(query, *args, **kwargs))

    def _call_in_thread[T](self, function: Callable[[Reader], T]) -> T:
        if self._reader is None:
            self._reader = self._open()
        return function(self._reader)

    def _close_reader(self) -> None:
        if self._reader is not None:
            self._reader.close()

    async def close(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._pool, self._close_reader)
        await to_thread(self._pool.shutdown)


class DatabaseReaderPool:
    """Several reader threads, for reads that mostly wait for the disk. Each is started when it is first needed."""

    def __init__(self, open_reader: Callable[[], Reader], name: str, threads: int) -> None:
        self._threads = [DatabaseReaderThread(open_reader, name) for _ in range(threads)]
        self._idle_threads = asyncio.Semaphore(threads)

    async def call[T](self, function: Callable[[Reader], T]) -> T:
        async with self._idle_threads:
            return await min(self._threads, key=lambda thread: thread.pending_calls).call(function)

    async def close(self) -> None:
        for thread in self._threads:
            await thread.close()


class ListThread(DatabaseReaderThread):
    """Runs the long queries of requests one at a time, because they compete for the GIL. A query that meets an uncached
    page starts again in another thread, so that it does not delay those for cached data."""

    def __init__(self, open_reader: Callable[[], Reader]) -> None:
        super().__init__(self._open_reader, "raftfs-lists")
        self._open_ordinary_reader = open_reader
        self._reads: CachedReads | None = None
        self._uncached: DatabaseReaderPool | None = None

    def avoid_disk_waits(self, reads: CachedReads) -> None:
        """Call this before the first query."""
        self._reads = reads
        self._uncached = DatabaseReaderPool(self._open_ordinary_reader, "raftfs-uncached-lists", _UNCACHED_LIST_THREADS)

    def _open_reader(self) -> Reader:
        reader = self._open_ordinary_reader()
        if self._reads is not None:
            reader.avoid_disk_waits(self._reads)
        return reader

    async def call_repeatable[T](self, function: Callable[[Reader], T]) -> T:
        """Like ``call``, for a function that changes nothing before its last read."""
        with suppress(NotCached):
            return await self.call(lambda reader: if_cached(function, reader))
        assert self._uncached is not None
        return await self._uncached.call(function)

    async def close(self) -> None:
        await super().close()
        if self._uncached is not None:
            await self._uncached.close()


class BackgroundTasks:
    """Tasks that outlive the call that started them, and end with the service. They run as the node, so that they
    can finish regardless of the original caller's permissions."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def spawn[T](self, work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        task = asyncio.create_task(work, name=name, context=context_of(NODE))
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.debug("%s ended: %s", task.get_name(), error)

    async def close(self) -> None:
        """Cancel the running tasks and wait for them."""
        while self._tasks:
            running = list(self._tasks)
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)
            # Their callbacks may not have run yet: ``gather`` does not yield to the loop for finished tasks.
            self._tasks.difference_update(running)


class Throttle:
    """Limits the average bandwidth, in event loop time. Callers are served in FIFO order."""

    def __init__(self, bytes_per_s: float) -> None:
        self.bytes_per_s = bytes_per_s
        self._next_free_s = 0.0

    async def acquire(self, amount: float) -> None:
        """Wait until ``amount`` bytes may be transferred."""
        now_s = asyncio.get_running_loop().time()
        start_s = max(self._next_free_s, now_s)
        self._next_free_s = start_s + amount / self.bytes_per_s
        await asyncio.sleep(start_s - now_s)

    def refund(self, amount: int) -> None:
        """Give back bytes that were acquired but not transferred."""
        self._next_free_s -= amount / self.bytes_per_s


async def paced[T](now_s: Callable[[], float], work: Awaitable[T]) -> T:
    """Await ``work``, then pause so that requests get most of the time."""
    started_s = now_s()
    result = await work
    await asyncio.sleep(limits.PRUNE_REST_TIMES * (now_s() - started_s))
    return result
