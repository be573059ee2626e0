"""An asyncio event loop with virtual time, and simulated processes on it.

Time only passes when there is nothing left to do at the present moment. Then it jumps to the next timer. Each callback
belongs to the process that created it, which a context variable tells. So several nodes can share one loop, and still
crash, pause, and have clocks of their own: callbacks of a dead process never run, those of a paused process wait, and
each process sees its own time. Work for threads runs on the loop, too, after a time drawn by the process's random
number generator.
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
    """Unwinds the code that a process was running when it died. No code of a node may catch it."""


class Stuck(Exception):
    """There is no callback and no timer left, so nothing can ever happen again."""


def current_process() -> Process:
    """Return the process whose code is running."""
    process = _current.get()
    assert process is not None, "only a simulated process may come here"
    return process


class Job:
    """Work for a thread that has not been done yet."""

    def __init__(self, work: Callable[[], Any], future: asyncio.Future[Any]) -> None:
        self.work, self.future = work, future


class Process:
    """One process of a node, from its start to its end. ``started_s`` is its monotonic clock at the start, and ``rate``
    the speed of that clock."""

    def __init__(self, loop: VirtualLoop, name: str, rng: random.Random, *, started_s: float, rate: float) -> None:
        self.loop, self.name, self.rng = loop, name, rng
        self.alive = True
        self.slowness = 1.0
        self.disk: Any = None
        self.ran: Callable[[], None] = lambda: None
        """Called after each of its steps."""
        self.died: Callable[[], None] = lambda: None
        self._base = (loop.now_s, started_s)
        self.rate = rate
        self._held: list[asyncio.Handle] = []  # callbacks that wait until a paused process continues
        self._paused = False
        self._tasks: list[asyncio.Task[Any]] = []
        self._free_at: dict[Any, list[float]] = {}  # executor to the times at which its threads have done their jobs
        self.jobs: dict[int, Job] = {}
        self._job_number = 0
        self.context = contextvars.copy_context()
        self.context.run(_current.set, self)

    def __repr__(self) -> str:
        state = "dead" if not self.alive else "paused" if self._paused else "alive"
        return f"<Process {self.name}, {state}>"

    # --- its clock -----------------------------------------------------------------------------------------------

    def clock(self) -> float:
        """Return the monotonic clock of the process in seconds."""
        world, own = self._base
        return own + (self.loop.now_s - world) * self.rate

    def to_world(self, own_s: float) -> float:
        """Return the loop's time at which the clock of the process shows ``own_s``."""
        world, own = self._base
        return world + (own_s - own) / self.rate

    def set_rate(self, rate: float) -> None:
        self._base, self.rate = (self.loop.now_s, self.clock()), rate

    # --- start, pause and end ------------------------------------------------------------------------------------

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Start a task in this process."""
        return self.loop.create_task(work, context=self.context)

    @property
    def paused(self) -> bool:
        return self._paused

    def pause(self) -> None:
        """Stop the process, as SIGSTOP does."""
        self._paused = True

    def resume(self) -> None:
        self._paused = False
        self.loop.make_ready(self._held)
        self._held = []

    def end(self) -> NoReturn:
        """End the process within the code that is running."""
        self.die()
        raise ProcessEnded(self.name)

    def die(self) -> None:
        """End the process. None of its callbacks runs any more."""
        if self.alive:
            self.alive = False
            self._held = []
            self.died()

    def bury(self) -> None:
        """Close the coroutines of a dead process now. Otherwise Python would do it at an unpredictable time."""
        self.loop.burying = True
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", RuntimeWarning)  # their last steps may want to begin new tasks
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
                    _ = (
                        waits_for.cancelled() or waits_for.exception()
                    )  # the same for the future that it was waiting for
                task._log_destroy_pending = False  # type: ignore[attr-defined]
                with suppress(RuntimeError, ProcessEnded):
                    task.get_coro().close()
        self._tasks = []

    # --- called by the loop --------------------------------------------------------------------------------------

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
        """Do ``work`` after some time. The jobs of one thread run one after the other."""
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
    """The event loop of a simulation, in virtual time. ``now_s`` is the time of the simulation, and ``time()`` that of
    the process that calls it."""

    _ready: deque[asyncio.Handle]

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 1000.0
        self.steps = 0
        self.stalls = 0.005
        """The share of jobs in threads that hang for a while."""
        self.seen: Counter[str] = Counter()
        """How often each kind of event has happened."""
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        """(time, number, timer). Timers for the same time run in the order of their numbers, in which they were
        created."""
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
        """Call ``callback`` at a time of the simulation, not of a process."""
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
        """End the simulation if a task or callback fails and no code handles the error."""
        error = context.get("exception")
        if not isinstance(error, ProcessEnded) and self.failure is None:
            self.failure = error or RuntimeError(context["message"])

    def _asyncgen_finalizer_hook(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Finish an abandoned generator as asyncio does, unless its process is dead."""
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
        """Do nothing: cancelled timers are skipped at their time."""

    def _process_events(self, event_list: Any) -> None:
        """Do nothing, as there are no sockets."""

    def _write_to_self(self) -> None:
        """Do nothing, as there are no threads to wake the loop."""


class SimulatedWorker(Worker):
    """A worker without a thread: its calls take simulated time."""

    def __init__(self, name: str) -> None:
        pass

    def call(self, function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        return current_process().work_in_thread(self, lambda: function(*arguments))

    def close(self) -> None:
        pass
