"""An asyncio event loop with virtual time, and the simulated processes that run on it.

When no callback is ready, time jumps to the next timer. A context variable assigns each callback to the process that
created it, so several nodes can share one loop and still crash, pause and have their own clocks: callbacks of a dead
process never run, and those of a paused process wait. Thread work also runs on the loop, after a delay drawn from the
process's random number generator.
"""

import asyncio
import contextvars
import heapq
import random
import warnings
from collections import Counter, deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Final, NoReturn

from raftfs.common.contexts import PROCESS_CONTEXT
from raftfs.server.consensus.log.worker_thread import WorkerThread

_JOB_BLOCKED_S_MAX: Final = 5.0  # or a job that began on a slow disk could outlast the time allowed for recovery

_current_process: contextvars.ContextVar[SimProcess | None] = contextvars.ContextVar("process", default=None)


class ProcessEnded(BaseException):
    """Unwinds the code that a process was running when it died. Node code must never catch this exception."""


class SimulationDeadlock(Exception):
    """No callbacks or timers remain, so the simulation can make no further progress."""


def current_process() -> SimProcess:
    process = _current_process.get()
    assert process is not None, "only a simulated process may come here"
    return process


class SimulatedThreadJob:
    def __init__(self, work: Callable[[], Any], future: asyncio.Future[Any], executor: Any, thread: int) -> None:
        self.work, self.future = work, future
        self.executor = executor
        self.thread = thread


class SimProcess:
    """One run of a node's process. Its monotonic clock starts at ``started_s`` and runs at the speed ``rate``."""

    def __init__(self, loop: SimLoop, name: str, rng: random.Random, *, started_s: float, rate: float) -> None:
        self.loop, self.name, self.rng = loop, name, rng
        self.alive = True
        self.slowness = 1.0
        self.disk: Any = None
        self.on_step: Callable[[], None] = lambda: None
        self.on_death: Callable[[], None] = lambda: None
        self._clock_origin = (loop.now_s, started_s)
        self.clock_rate = rate
        self._deferred_callbacks: list[asyncio.Handle] = []  # run when the paused process resumes
        self._paused = False
        self._tasks: list[asyncio.Task[Any]] = []
        self._thread_idle_at: dict[Any, list[float]] = {}  # by executor: when each thread finishes its jobs
        self._blocked_until_s: dict[tuple[Any, int], float] = {}  # by executor and thread, in loop time
        self._job_blocked_s: float | None = None  # for how long the running job has blocked; None outside of jobs
        self.jobs: dict[int, SimulatedThreadJob] = {}
        self._job_number = 0
        self.context = contextvars.Context()
        self.context.run(_current_process.set, self)
        self.context.run(PROCESS_CONTEXT.set, self.context)

    def __repr__(self) -> str:
        state = "dead" if not self.alive else "paused" if self._paused else "alive"
        return f"<SimProcess {self.name}, {state}>"

    def clock(self) -> float:
        world, own = self._clock_origin
        now_s = self.loop.now_s + (self._job_blocked_s or 0.0)
        return own + (now_s - world) * self.clock_rate

    def to_loop_time(self, own_s: float) -> float:
        """Convert ``own_s``, a time on this process's monotonic clock, to the global simulation time."""
        world, own = self._clock_origin
        return world + (own_s - own) / self.clock_rate

    def set_clock_rate(self, rate: float) -> None:
        self._clock_origin, self.clock_rate = (self.loop.now_s, self.clock()), rate

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        return self.loop.create_task(work, context=self.context.copy())

    @property
    def paused(self) -> bool:
        return self._paused

    def pause(self) -> None:
        """Suspend the process, like SIGSTOP."""
        self._paused = True

    def resume(self) -> None:
        self._paused = False
        self.loop.enqueue_ready_callbacks(self._deferred_callbacks)
        self._deferred_callbacks = []

    def die_and_unwind(self) -> NoReturn:
        """Kill the process from within its own running code."""
        self.die()
        raise ProcessEnded(self.name)

    def die(self) -> None:
        """Kill the process. None of its callbacks will run again."""
        if self.alive:
            self.alive = False
            self._deferred_callbacks = []
            self.on_death()

    def close_coroutines(self) -> None:
        """Close a dead process's coroutines now; otherwise Python would close them at an unpredictable time."""
        self.loop.is_closing_coroutines = True
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", RuntimeWarning)  # their cleanup code may try to start new tasks
                self.context.copy().run(self._close_tasks)  # such tasks then belong to this process, and never run
        finally:
            self.loop.is_closing_coroutines = False

    def _close_tasks(self) -> None:
        for task in self._tasks:
            if task.done():
                _ = task.cancelled() or task.exception()  # mark the exception as retrieved
            else:
                awaited = task._fut_waiter  # type: ignore[attr-defined]
                if awaited is not None and awaited.done():
                    _ = awaited.cancelled() or awaited.exception()  # likewise for the awaited future
                task._log_destroy_pending = False  # type: ignore[attr-defined]
                if (coroutine := task.get_coro()) is not None:
                    with suppress(RuntimeError, ProcessEnded):
                        coroutine.close()
        self._tasks = []

    def register_task(self, task: asyncio.Task[Any]) -> None:
        self._tasks.append(task)

    def run_or_defer_callback(self, handle: asyncio.Handle) -> None:
        if not self.alive:
            return
        if self._paused:
            self._deferred_callbacks.append(handle)
            return
        handle._run()
        if self.alive:
            self.on_step()

    def submit_thread_job(self, executor: Any, work: Callable[[], Any]) -> asyncio.Future[Any]:
        """Run ``work`` after a simulated delay. Jobs on the same simulated thread run sequentially."""
        future: asyncio.Future[Any] = self.loop.create_future()
        free_at = self._thread_idle_at.setdefault(executor, [0.0] * getattr(executor, "threads", 1))
        thread = free_at.index(min(free_at))
        starts_s = max(self.clock(), free_at[thread])
        ends_s = starts_s + self._random_job_duration_s(may_hang=isinstance(executor, WorkerThread))
        free_at[thread] = ends_s
        self._job_number += 1
        number = self._job_number
        self.jobs[number] = SimulatedThreadJob(work, future, executor, thread)
        self.loop.call_at(ends_s, self._complete_thread_job, number, context=self.context)
        return future

    def _random_job_duration_s(self, *, may_hang: bool) -> float:
        rng = self.rng
        stall = 0.0
        if rng.random() < self.loop.stall_probability:
            self.loop.event_counts["disk: hung"] += 1
            stall = rng.uniform(0.05, 0.4)
            if stall > 0.37 and may_hang:
                stall *= 20  # longer than a leader waits for its disk
        return rng.uniform(0.0001, 0.002) * self.slowness + stall

    def block_thread(self, seconds: float) -> None:
        """Let the running job wait for the disk. The clock advances for that job alone, and its result and the later
        jobs of its thread are delayed. The event loop itself cannot block."""
        if self._job_blocked_s is not None:
            self._job_blocked_s = min(self._job_blocked_s + seconds, _JOB_BLOCKED_S_MAX)

    def _complete_thread_job(self, number: int) -> None:
        job = self.jobs[number]
        blocked_until_s = self._blocked_until_s.get((job.executor, job.thread), 0.0)
        if blocked_until_s > self.loop.now_s:
            self.loop.call_at_loop_time(blocked_until_s, self._complete_thread_job, number, context=self.context)
            return

        del self.jobs[number]
        self._job_blocked_s = 0.0
        try:
            resolve = partial(job.future.set_result, job.work())
        except ProcessEnded:
            return
        except BaseException as error:
            resolve = partial(job.future.set_exception, error)
        finally:
            blocked_s = self._job_blocked_s
            self._job_blocked_s = None

        def finish() -> None:
            if not job.future.done():
                resolve()

        if not blocked_s:
            finish()
            return
        ends_s = self.loop.now_s + blocked_s
        self._blocked_until_s[job.executor, job.thread] = ends_s
        idle_at = self._thread_idle_at[job.executor]
        idle_at[job.thread] = max(idle_at[job.thread], self.clock() + blocked_s)
        self.loop.call_at_loop_time(ends_s, finish, context=self.context)


class SimLoop(asyncio.BaseEventLoop):
    """An event loop in virtual time. ``now_s`` is the global time, and ``time()`` is the calling process's time."""

    simulates_threads = True  # ``to_thread`` then calls ``run_in_executor``
    _ready: deque[asyncio.Handle]

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 1000.0
        self.steps = 0
        self.stall_probability = 0.005
        self.event_counts: Counter[str] = Counter()
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        """A heap of (time, sequence number, timer). Timers with the same time run in creation order."""
        self._timer_number = 0
        self.failure: BaseException | None = None
        self.is_closing_coroutines = False
        self.set_task_factory(self._create_tracked_task)
        self.set_exception_handler(self._on_unhandled_error)

    def time(self) -> float:
        process = _current_process.get()
        return self.now_s if process is None else process.clock()

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        process = _current_process.get()
        when_s = self.now_s + max(delay, 0.0) / (1.0 if process is None else process.clock_rate)
        return self.call_at_loop_time(when_s, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        process = _current_process.get()
        world = when if process is None else process.to_loop_time(when)
        return self.call_at_loop_time(max(world, self.now_s), callback, *args, context=context)

    def call_at_loop_time(
        self, when_s: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        """Schedule ``callback`` at a global simulation time, regardless of any process's clock."""
        timer = asyncio.TimerHandle(when_s, callback, args, self, context)
        self._timer_number += 1
        heapq.heappush(self._timers, (when_s, self._timer_number, timer))
        return timer

    def enqueue_ready_callbacks(self, handles: list[asyncio.Handle]) -> None:
        self._ready.extend(handles)

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        return current_process().submit_thread_job(executor, lambda: func(*args))

    def _create_tracked_task(self, loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.Task(work, loop=loop, **options)
        context = options.get("context")
        process = _current_process.get() if context is None else context.get(_current_process)
        if process is not None:
            process.register_task(task)
        return task

    def _on_unhandled_error(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """End the simulation when a task or callback raises an unhandled exception."""
        error = context.get("exception")
        if not isinstance(error, ProcessEnded) and self.failure is None:
            self.failure = error or RuntimeError(context["message"])

    def _asyncgen_finalizer_hook(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Finalize an abandoned async generator as asyncio does, unless its process is dead."""
        if not self.is_closing_coroutines:
            super()._asyncgen_finalizer_hook(generator)  # type: ignore[misc]

    def _run_once(self) -> None:
        if not self._ready:
            self._advance_to_next_timer()
        ready = self._ready
        for _ in range(len(ready)):
            handle = ready.popleft()
            if handle.cancelled():
                continue
            self.steps += 1
            process = handle.get_context().get(_current_process)
            if process is None:
                handle._run()
            else:
                process.run_or_defer_callback(handle)
            if self.failure is not None:
                self.stop()
                return

    def _advance_to_next_timer(self) -> None:
        while self._timers:
            when_s, _, timer = heapq.heappop(self._timers)
            if not timer.cancelled():
                if when_s > self.now_s:
                    self.now_s = when_s
                self._ready.append(timer)
                return
        raise SimulationDeadlock("no timer is left")

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing: cancelled timers are skipped when they are due."""

    def _process_events(self, event_list: Any) -> None:
        """Do nothing: there are no sockets."""

    def _write_to_self(self) -> None:
        """Do nothing: there are no threads that could wake the loop."""


class SimWorker(WorkerThread):
    """A replacement for ``WorkerThread`` whose calls run on the loop and take simulated time."""

    def __init__(self, name: str) -> None:
        self._calls_queued = 0
        self._calls_finished = 0

    def call[T](self, function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        def run() -> T:
            try:
                return function(*arguments)
            finally:
                self._calls_finished += 1

        self._calls_queued += 1
        return current_process().submit_thread_job(self, run)

    def close(self) -> None:
        pass
