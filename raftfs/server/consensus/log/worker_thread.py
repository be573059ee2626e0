"""A thread that calls one function after the other for an event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread
from typing import Any, TypeAlias, TypeVar

T = TypeVar("T")

_Call: TypeAlias = "tuple[asyncio.Future[Any], Callable[..., Any], tuple[Any, ...]]"


class Worker:
    """The thread. Each entry of the log passes two of them on each node, so a call has to cost little: a third of that
    of a ThreadPoolExecutor, which makes a future of its own for threads and one for the loop."""

    def __init__(self, name: str) -> None:
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        self._thread = Thread(target=self._work, name=name, daemon=True)  # the first call starts it

    def call(self, function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        """Call a function in the thread, after all earlier calls. If the caller is cancelled, the function still runs
        to its end."""
        if self._thread.ident is None:
            self._thread.start()
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._calls.put((result, function, arguments))
        return result

    def close(self) -> None:
        """Wait for all calls, and end the thread."""
        if self._thread.ident is not None:
            self._calls.put(None)
            self._thread.join()

    def _work(self) -> None:
        while (call := self._calls.get()) is not None:
            result, function, arguments = call
            try:
                found, error = function(*arguments), None
            except BaseException as raised:
                found, error = None, raised
            with suppress(RuntimeError):  # the loop has ended meanwhile
                result.get_loop().call_soon_threadsafe(_finish, result, found, error)
            del call, result, function, arguments, found, error  # nothing of them is kept while the thread waits


def _finish(result: asyncio.Future[Any], found: Any, error: BaseException | None) -> None:
    if result.done():
        return
    if error is None:
        result.set_result(found)
    else:
        result.set_exception(error)
