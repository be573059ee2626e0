"""Helpers for blocking and background work: threads, a thread for each database reader, background tasks, and byte
budgets."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import logging
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from typing import Any, ParamSpec, TypeVar

from raftfs.server.state import Reader
from raftfs.server.state.storage.cancellation import CANCELLED

_log = logging.getLogger(__name__)
P = ParamSpec("P")
T = TypeVar("T")


class Workers:
    """Threads for hashing, writing and reading chunks."""

    def __init__(self, threads: int, name: str) -> None:
        self._pool = ThreadPoolExecutor(threads, thread_name_prefix=name)

    async def run(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a blocking function in a thread. If the caller is cancelled, a call that has begun still runs to its
        end."""
        call = functools.partial(function, *args, **kwargs)
        return await asyncio.get_running_loop().run_in_executor(self._pool, call)

    async def close(self) -> None:
        """Wait for the calls that have begun, and drop the others."""
        await asyncio.to_thread(self._pool.shutdown, wait=True, cancel_futures=True)


class ReaderThread:
    """A database reader in a thread of its own, for reads that would block the loop too long."""

    def __init__(self, open_reader: Callable[[], Reader], name: str) -> None:
        self._open = open_reader
        self._pool = ThreadPoolExecutor(1, thread_name_prefix=name)
        self._reader: Reader | None = None

    async def call(self, function: Callable[[Reader], T]) -> T:
        """Call ``function`` with the reader, in the caller's context. If the caller is cancelled, a queued call is
        dropped, and a running one ends at its next ``check_cancelled``."""
        context, cancelled = contextvars.copy_context(), threading.Event()
        context.run(CANCELLED.set, cancelled)
        try:
            return await asyncio.get_running_loop().run_in_executor(self._pool, context.run, self._call, function)
        finally:
            cancelled.set()

    def _call(self, function: Callable[[Reader], T]) -> T:
        if self._reader is None:
            self._reader = self._open()
        return function(self._reader)

    def _end(self) -> None:
        if self._reader is not None:
            self._reader.close()

    async def close(self) -> None:
        """Wait for the running call, then close the reader."""
        await asyncio.get_running_loop().run_in_executor(self._pool, self._end)
        await asyncio.to_thread(self._pool.shutdown)


class Background:
    """Tasks that outlive the call that started them, and end with the service. They do the node's own work: their
    context is the one in which this object was made, without a caller, so that they can finish whatever the caller may
    do by then."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()
        self._context = contextvars.copy_context()

    def spawn(self, work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        task = asyncio.create_task(work, name=name, context=self._context.copy())
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[Any]) -> None:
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
            # Their callbacks may not have run yet: ``gather`` does not yield to the loop for tasks that have ended.
            self._tasks.difference_update(running)


class Throttle:
    """A limit of bytes per second on average, by the loop's clock; first come, first served."""

    def __init__(self, bytes_per_s: float) -> None:
        self.bytes_per_s = bytes_per_s
        self._free_s = 0.0

    async def take(self, amount: int) -> None:
        """Wait until so many bytes may be moved."""
        now_s = asyncio.get_running_loop().time()
        turn_s = max(self._free_s, now_s)
        self._free_s = turn_s + amount / self.bytes_per_s
        await asyncio.sleep(turn_s - now_s)


class WeightedSemaphore:
    """A budget of bytes (or anything countable): at most ``limit`` are taken at once; first come, first served.

    A request for more than the limit gets the whole limit, so that it does not wait for ever.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()
        self.used = 0  # taken now, at most ``limit``
        self.most = 0  # the highest value of ``used`` so far

    @asynccontextmanager
    async def take(self, amount: int) -> AsyncIterator[None]:
        await self.acquire(amount)
        try:
            yield
        finally:
            self.release(amount)

    async def acquire(self, amount: int) -> None:
        if self.try_acquire(amount):
            return
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((amount, turn))
        try:
            await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                self.release(amount)  # it was granted while the caller was cancelled
            else:
                with suppress(ValueError):  # a release after the cancellation has removed it already
                    self._waiting.remove((amount, turn))
                self._wake()
            raise

    def try_acquire(self, amount: int) -> bool:
        """Take the amount now if there is enough, and no request is waiting. Returns True if it was taken."""
        amount = min(amount, self._limit)
        if self._waiting or self.used + amount > self._limit:
            return False
        self._add(amount)
        return True

    def release(self, amount: int) -> None:
        self.used -= min(amount, self._limit)
        self._wake()

    def _add(self, amount: int) -> None:
        self.used += amount
        self.most = max(self.most, self.used)

    def _wake(self) -> None:
        while self._waiting:
            amount, turn = self._waiting[0]
            amount = min(amount, self._limit)
            if self.used + amount > self._limit:
                return
            self._waiting.popleft()
            if not turn.done():
                self._add(amount)
                turn.set_result(None)
