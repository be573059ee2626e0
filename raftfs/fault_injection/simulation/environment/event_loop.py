"""An asyncio event loop with virtual time, and the simulated processes that run on it.

When no callback is ready, time jumps to the next timer. A context variable assigns each callback to the process that
created it, so several nodes can share one loop and still crash, pause and have their own clocks: callbacks of a dead
process never run, and those of a paused process wait. Thread work also runs on the loop, after a delay drawn from the
process's random number generator.
"""

from __future__ import annotations

import asyncio
import contextvars
import heapq
import random
import warnings
from collections import Counter, deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import suppress
from typing import Any, NoReturn, TypeVar

from raftfs.server.consensus.log.worker_thread import Worker

T = TypeVar("T")

_current: contextvars.ContextVar[Process | None] = contextvars.ContextVar("process", default=None)


class ProcessEnded(BaseException):
    """Unwinds the code that a process was running when it died. Node code must never catch this exception."""


class Stuck(Exception):
    """No callbacks or timers remain, so the simulation can make no further progress."""


def current_process() -> Process:
    process = _current.get()
    assert process is not None, "only a simulated process may come here"
    return process


class Job:
    def __init__(self, work: Callable[[], Any], future: asyncio.Future[Any]) -> None:
        self.work, self.future = work, future


class Process:
    """One run of a node's process. Its monotonic clock starts at ``started_s`` and runs at the speed ``rate``."""

    def __init__(self, loop: VirtualLoop, name: str, rng: random.Random, *, started_s: float, rate: float) -> None:
        self.loop, self.name, self.rng = loop, name, rng
        self.alive = True
        self.slowness = 1.0
        self.disk: Any = None
        self.ran: Callable[[], None] = lambda: None
        self.died: Callable[[], None] = lambda: None
        self._base = (loop.now_s, started_s)
        self.rate = rate
        self._held: list[asyncio.Handle] = []  # run when the paused process resumes
        self._paused = False
        self._tasks: list[asyncio.Task[Any]] = []
        self._free_at: dict[Any, list[float]] = {}  # by executor: when each thread finishes its jobs
        self.jobs: dict[int, Job] = {}
        self._job_number = 0
        self.context = contextvars.copy_context()
        self.context.run(_current.set, self)

    def __repr__(self) -> str:
        state = "dead" if not self.alive else "paused" if self._paused else "alive"
        return f"<Process {self.name}, {state}>"

    def clock(self) -> float:
        world, own = self._base
        return own + (self.loop.now_s - world) * self.rate

    def to_world(self, own_s: float) -> float:
        """Return the loop time at which the process's clock will show ``own_s``."""
        world, own = self._base
        return world + (own_s - own) / self.rate

    def set_rate(self, rate: float) -> None:
        self._base, self.rate = (self.loop.now_s, self.clock()), rate

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        return self.loop.create_task(work, context=self.context)

    @property
    def paused(self) -> bool:
        return self._paused

    def pause(self) -> None:
        """Suspend the process, like SIGSTOP."""
        self._paused = True

    def resume(self) -> None:
        self._paused = False
        self.loop.make_ready(self._held)
        self._held = []

    def end(self) -> NoReturn:
        """Kill the process from within its own running code."""
        self.die()
        raise ProcessEnded(self.name)

    def die(self) -> None:
        """Kill the process. None of its callbacks will run again."""
        if self.alive:
            self.alive = False
            self._held = []
            self.died()

    def bury(self) -> None:
        """Close a dead process's coroutines now; otherwise Python would close them at an unpredictable time."""
        self.loop.burying = True
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", RuntimeWarning)  # their cleanup code may try to start new tasks
                self._end_coroutines()
        finally:
            self.loop.burying = False

    def _end_coroutines(self) -> None:
        for task in self._tasks:
            if task.done():
                _ = task.cancelled() or task.exception()  # mark the exception as retrieved
            else:
                waits_for = task._fut_waiter  # type: ignore[attr-defined]
                if waits_for is not None and waits_for.done():
                    _ = waits_for.cancelled() or waits_for.exception()  # likewise for the awaited future
                task._log_destroy_pending = False  # type: ignore[attr-defined]
                with suppress(RuntimeError, ProcessEnded):
                    task.get_coro().close()
        self._tasks = []

    def made(self, task: asyncio.Task[Any]) -> None:
        self._tasks.append(task)

    def run(self, handle: asyncio.Handle) -> None:
        if not self.alive:
            return
        if self._paused:
            self._held.append(handle)
            return
        handle._run()
        if self.alive:
            self.ran()

    def work_in_thread(self, executor: Any, work: Callable[[], Any]) -> asyncio.Future[Any]:
        """Run ``work`` after a simulated delay. Jobs on the same simulated thread run sequentially."""
        future: asyncio.Future[Any] = self.loop.create_future()
        free_at = self._free_at.setdefault(executor, [0.0] * getattr(executor, "_max_workers", 1))
        thread = free_at.index(min(free_at))
        begins = max(self.clock(), free_at[thread])
        ends = begins + self._job_s(may_hang=isinstance(executor, Worker))
        free_at[thread] = ends
        self._job_number += 1
        number = self._job_number
        self.jobs[number] = Job(work, future)
        self.loop.call_at(ends, self._end_job, number, context=self.context)
        return future

    def _job_s(self, *, may_hang: bool) -> float:
        rng = self.rng
        stall = 0.0
        if rng.random() < self.loop.stalls:
            self.loop.seen["disk: hung"] += 1
            stall = rng.uniform(0.05, 0.4)
            if stall > 0.37 and may_hang:
                stall *= 20  # longer than a leader waits for its disk
        return rng.uniform(0.0001, 0.002) * self.slowness + stall

    def _end_job(self, number: int) -> None:
        job = self.jobs.pop(number)
        try:
            result = job.work()
        except ProcessEnded:
            return
        except BaseException as error:
            if not job.future.done():
                job.future.set_exception(error)
        else:
            if not job.future.done():
                job.future.set_result(result)


class VirtualLoop(asyncio.BaseEventLoop):
    """An event loop in virtual time. ``now_s`` is the global time, and ``time()`` is the calling process's time."""

    _ready: deque[asyncio.Handle]

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 1000.0
        self.steps = 0
        self.stalls = 0.005
        self.seen: Counter[str] = Counter()
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        """A heap of (time, sequence number, timer). Timers with the same time run in creation order."""
        self._timer_number = 0
        self.failure: BaseException | None = None
        self.burying = False
        self.set_task_factory(self._make_task)
        self.set_exception_handler(self._failed)

    def time(self) -> float:
        process = _current.get()
        return self.now_s if process is None else process.clock()

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        process = _current.get()
        when_s = self.now_s + max(delay, 0.0) / (1.0 if process is None else process.rate)
        return self.call_at_world(when_s, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        process = _current.get()
        world = when if process is None else process.to_world(when)
        return self.call_at_world(max(world, self.now_s), callback, *args, context=context)

    def call_at_world(
        self, when_s: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        """Schedule ``callback`` at a global simulation time, regardless of any process's clock."""
        timer = asyncio.TimerHandle(when_s, callback, args, self, context)
        self._timer_number += 1
        heapq.heappush(self._timers, (when_s, self._timer_number, timer))
        return timer

    def make_ready(self, handles: list[asyncio.Handle]) -> None:
        self._ready.extend(handles)

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        return current_process().work_in_thread(executor, lambda: func(*args))

    def _make_task(self, loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.Task(work, loop=loop, **options)
        context = options.get("context")
        process = _current.get() if context is None else context.get(_current)
        if process is not None:
            process.made(task)
        return task

    def _failed(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """End the simulation when a task or callback raises an unhandled exception."""
        error = context.get("exception")
        if not isinstance(error, ProcessEnded) and self.failure is None:
            self.failure = error or RuntimeError(context["message"])

    def _asyncgen_finalizer_hook(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Finalize an abandoned async generator as asyncio does, unless its process is dead."""
        if not self.burying:
            super()._asyncgen_finalizer_hook(generator)  # type: ignore[misc]

    def _run_once(self) -> None:
        if not self._ready:
            self._let_time_pass()
        ready = self._ready
        for _ in range(len(ready)):
            handle = ready.popleft()
            if handle._cancelled:
                continue
            self.steps += 1
            process = handle._context.get(_current)  # type: ignore[attr-defined]
            if process is None:
                handle._run()
            else:
                process.run(handle)
            if self.failure is not None:
                self._stopping = True
                return

    def _let_time_pass(self) -> None:
        while self._timers:
            when_s, _, timer = heapq.heappop(self._timers)
            if not timer._cancelled:
                if when_s > self.now_s:
                    self.now_s = when_s
                self._ready.append(timer)
                return
        raise Stuck("no timer is left")

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing: cancelled timers are skipped when they are due."""

    def _process_events(self, event_list: Any) -> None:
        """Do nothing: there are no sockets."""

    def _write_to_self(self) -> None:
        """Do nothing: there are no threads that could wake the loop."""


class SimulatedWorker(Worker):
    """A replacement for ``WorkerThread`` whose calls run on the loop and take simulated time."""

    def __init__(self, name: str) -> None:
        pass

    def call(self, function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        return current_process().work_in_thread(self, lambda: function(*arguments))

    def close(self) -> None:
        pass
