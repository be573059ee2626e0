"""Cancels an operation at a chosen suspension point of its task, or of any task that it starts."""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any

_current: contextvars.ContextVar[Cancellation | None] = contextvars.ContextVar("cancellation", default=None)


class Cancellation:
    """One run of an operation. Each ``await`` that suspends has two points: when it starts to wait, and when its result
    is ready. The operation is cancelled at number ``point``, counting from 1, unless it ends earlier."""

    def __init__(self, point: int) -> None:
        self.point = point
        self.has_cancelled = False
        self._points_seen = 0
        self._task: asyncio.Task[Any] | None = None

    async def run(self, operation: Callable[[], Awaitable[Any]]) -> None:
        """Raises the operation's errors, and AssertionError if it does not pass the cancellation on."""

        async def call() -> None:
            await operation()

        asyncio.get_running_loop().set_task_factory(_create_task)
        before = _current.set(self)
        task = self._task = asyncio.create_task(call())
        _current.reset(before)
        await asyncio.wait([task], timeout=120)
        self._task = None
        assert task.done(), "the operation hangs"
        if not self.has_cancelled:
            task.result()
            return
        try:
            task.result()
        except asyncio.CancelledError:
            return
        raise AssertionError("the operation has ignored its cancellation")

    def pass_point(self) -> bool:
        """Return True if the current task was cancelled at this point."""
        self._points_seen += 1
        if self._points_seen != self.point or self._task is None:
            return False
        self.has_cancelled = self._task.cancel()
        return self._task is asyncio.current_task()


class _CountingCoroutine(Coroutine[Any, Any, Any]):
    def __init__(self, inner: Coroutine[Any, Any, Any], cancellation: Cancellation) -> None:
        self._inner = inner
        self._cancellation = cancellation
        self._has_started = False

    def __repr__(self) -> str:
        return repr(self._inner)

    def send(self, value: None) -> Any:
        if self._has_started and self._cancellation.pass_point():
            return None  # the task throws CancelledError in its next step, instead of delivering the result
        self._has_started = True
        awaited = self._inner.send(value)
        self._cancellation.pass_point()
        return awaited

    def throw(self, *error: Any) -> Any:
        try:
            return self._inner.throw(*error)
        finally:
            del error  # its traceback refers to this frame, and the cycle would delay finalizers

    def close(self) -> None:
        self._inner.close()

    def __await__(self) -> Generator[Any, None, Any]:
        raise TypeError("only a task runs this coroutine")


def _create_task(loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> asyncio.Task[Any]:
    context = options.get("context")
    cancellation = _current.get() if context is None else context.get(_current)
    return asyncio.Task(work if cancellation is None else _CountingCoroutine(work, cancellation), loop=loop, **options)
