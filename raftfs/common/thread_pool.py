"""Runs blocking functions for an event loop, without its default executor, which belongs to the host program.

A ``ThreadPoolExecutor`` rejects all work once the main thread has ended, keeps idle threads forever, and has only
greenlets under gevent.
"""

import asyncio
import contextvars
import os
from _queue import Empty, SimpleQueue  # gevent replaces the one in ``queue``
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from raftfs.common.limit_waits import LimitWaits
from raftfs.common.loop_shutdown import ShutdownHook
from raftfs.common.native_threads import CannotStartThread, NativeThread, native_lock

_IDLE_S_MAX: Final = 5.0  # a thread ends after this time without a job
_SHUTDOWN_POLL_S: Final = 0.005
_SERVER_THREADS_MAX: Final = min(32, (os.cpu_count() or 1) + 4)  # more would take the GIL from the event loop


class _Job:
    def __init__(self, call: Callable[[], object], future: asyncio.Future[Any]) -> None:
        self._call: Callable[[], object] | None = call
        self._future = future
        self._result: object = None
        self._error: BaseException | None = None

    def run(self) -> None:
        try:
            if self._call is not None and not self._future.cancelled():
                self._result = self._call()
        except StopIteration as error:  # a future rejects it, and would never complete
            self._error = RuntimeError("a function in a worker thread raised StopIteration")
            self._error.__cause__ = error
        except BaseException as error:
            self._error = error
        self._call = None

    def cancel(self) -> None:
        self._future.cancel()

    def report(self) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._future.get_loop().call_soon_threadsafe(self._resolve_future)

    def _resolve_future(self) -> None:
        if not self._future.done():
            if self._error is None:
                self._future.set_result(self._result)
            else:
                self._future.set_exception(self._error)
        del self._future, self._result, self._error  # the error's traceback refers to this object


class _Worker:
    thread: NativeThread

    def __init__(self) -> None:
        self.inbox = SimpleQueue[_Job | None]()  # None ends the thread


class ThreadPool:
    """The worker threads of the running event loop. They start on demand, and end when they are idle or the loop shuts
    down. Only the loop's thread may call the public methods. With ``waits``, the time in the backlog is measured."""

    def __init__(self, name: str, threads_max: int, *, waits: LimitWaits | None = None) -> None:
        self._name = name
        self._threads_max = threads_max
        self._waits = waits
        self._lock = native_lock()  # guards the next three
        self.busy_threads = 0
        self._idle: list[_Worker] = []
        self._backlog = deque[_Job]()  # empty unless a thread is busy, which takes these jobs next
        self._shutdown_hook = ShutdownHook(self._finish)

    def start[T](self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Call a function in a thread, unless the future is cancelled before one is free."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._submit(_Job(call, future))
        return future

    async def close(self) -> None:
        """Cancel the queued jobs, and wait for the running ones."""
        with self._lock:
            self._add_waiters(-len(self._backlog))
            while self._backlog:
                self._backlog.pop().cancel()
        await self._finish()
        await self._shutdown_hook.cancel()

    def _submit(self, job: _Job) -> None:
        with self._lock:
            if self.busy_threads >= self._threads_max:
                self._backlog.append(job)
                self._add_waiters(1)
                return
            worker = self._idle.pop() if self._idle else None
        worker = worker or self._start_worker()
        with self._lock:
            if worker is not None:
                self.busy_threads += 1
                worker.inbox.put(job)
                return
        # No thread can start. Blocking the loop is better than losing the last write of a program.
        job.run()
        job.report()

    def _add_waiters(self, count: int) -> None:
        if self._waits is not None:
            self._waits.add_waiters(count)

    def _start_worker(self) -> _Worker | None:
        worker = _Worker()
        try:
            worker.thread = NativeThread(partial(self._run_jobs, worker), self._name)
        except CannotStartThread:
            return None
        return worker

    def _run_jobs(self, worker: _Worker) -> None:
        while (job := self._wait_for_job(worker)) is not None:
            job.run()
            with self._lock:
                if self._backlog:
                    worker.inbox.put(self._backlog.popleft())
                    self._add_waiters(-1)
                else:
                    self.busy_threads -= 1
                    self._idle.append(worker)
            job.report()  # only now, so that the caller's next job finds this thread idle
            del job

    def _wait_for_job(self, worker: _Worker) -> _Job | None:
        try:
            return worker.inbox.get(timeout=_IDLE_S_MAX)
        except Empty:
            with self._lock:
                if worker in self._idle:
                    self._idle.remove(worker)
                    return None
        return worker.inbox.get()  # the loop has just chosen this thread

    def stop_idle_threads(self) -> None:
        with self._lock:
            workers = self._idle
            self._idle = []
        for worker in workers:
            worker.inbox.put(None)
        for worker in workers:
            worker.thread.join()

    async def _finish(self) -> None:
        """Wait for the jobs of cancelled callers, which the end of the program would cut short."""
        while self.busy_threads:  # noqa: ASYNC110
            await asyncio.sleep(_SHUTDOWN_POLL_S)
        self.stop_idle_threads()


class ThreadPools:
    """Gives each event loop a ``ThreadPool`` of its own."""

    def __init__(self, name: str, threads_max: int) -> None:
        self._create_pool = partial(ThreadPool, name, threads_max)
        self._pools: dict[tuple[int, asyncio.AbstractEventLoop], ThreadPool] = {}  # by process ID and loop

    def current(self) -> ThreadPool | None:
        """Return the pool of the running loop, if it has ever needed one."""
        return self._pools.get((os.getpid(), asyncio.get_running_loop()))

    def start[**P, T](self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> asyncio.Future[T]:
        """Like ``run``, but submit the function at once and return a future."""
        loop = asyncio.get_running_loop()
        in_context = partial(contextvars.copy_context().run, partial(call, *args, **kwargs))
        if getattr(loop, "simulates_threads", False):
            return loop.run_in_executor(None, in_context)
        pool = self.current() or self._add_pool(loop)
        return pool.start(in_context)

    async def run[**P, T](self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Like ``asyncio.to_thread``. A function that has started keeps running if its caller is cancelled."""
        return await self.start(call, *args, **kwargs)

    def _add_pool(self, loop: asyncio.AbstractEventLoop) -> ThreadPool:
        for pid, other in self._pools.copy():  # weak keys would not expire: a pool's hook refers to its loop
            if other.is_closed():
                self._pools.pop((pid, other), None)
        pool = self._pools[os.getpid(), loop] = self._create_pool()
        return pool


SERVER_THREADS: Final = ThreadPools("raftfs-worker", _SERVER_THREADS_MAX)
"""For everything but the client library, which has ``raftfs.client.threads``."""
to_thread: Final = SERVER_THREADS.run
start_in_thread: Final = SERVER_THREADS.start
