"""A worker thread that runs functions sequentially on behalf of an event loop."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread
from typing import Any, TypeAlias

_Call: TypeAlias = "tuple[asyncio.Future[Any], Callable[..., Any], tuple[Any, ...]]"


class WorkerThread:
    """A minimal single-thread executor. Every log entry passes through two of these on each node, so calls must be
    cheap. A call costs a third as much as with a ThreadPoolExecutor, which creates two futures for it."""

    def __init__(self, name: str) -> None:
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        self._thread = Thread(target=self._run_calls, name=name, daemon=True)  # the first call starts it
        self._calls_queued = 0  # written only by the loop
        self._calls_finished = 0  # written only by the thread

    @property
    def is_idle(self) -> bool:
        """Whether all calls have returned, even those whose callers were cancelled. Stays so until the next call."""
        return self._calls_finished == self._calls_queued

    def call[T](self, function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        """Run ``function`` in the thread after all earlier calls. It completes even if the caller is cancelled."""
        if self._thread.ident is None:
            self._thread.start()
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._calls_queued += 1
        self._calls.put((result, function, arguments))
        return result

    def close(self) -> None:
        if self._thread.ident is not None:
            self._calls.put(None)
            self._thread.join()

    def _run_calls(self) -> None:
        while (call := self._calls.get()) is not None:
            result, function, arguments = call
            try:
                value, error = function(*arguments), None
            except BaseException as raised:
                value, error = None, raised
            self._calls_finished += 1
            with suppress(RuntimeError):  # the loop has been closed meanwhile
                result.get_loop().call_soon_threadsafe(_resolve_future, result, value, error)
            del call, result, function, arguments, value, error  # hold no references while the thread waits


def _resolve_future(result: asyncio.Future[Any], value: Any, error: BaseException | None) -> None:
    if result.done():
        return
    if error is None:
        result.set_result(value)
    else:
        result.set_exception(error)
