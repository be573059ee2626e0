"""Runs the callbacks of a blocking call on the calling thread, so that they may be slow or use the client.

The event loop only queues a callback. The call then pauses at its next ``wait_for_callbacks``, so a callback that
raises stops the call before it sends more data or another request.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple, cast

from raftfs.client.threads import call_soon_unless_closed, to_thread
from raftfs.common.native_threads import Mailbox


class QueuedCallback(NamedTuple):
    run: Callable[[], object]
    returned: asyncio.Future[object]  # never completes if the callback raises

    def run_and_report(self) -> None:
        result = self.run()
        call_soon_unless_closed(self.returned.get_loop(), self.returned.set_result, result)


class _CallbackResult(NamedTuple):
    """Hides a future from direct waiters, whose cancellation would cancel it for all others."""

    future: asyncio.Future[object]


class CallbackRelay:
    """The callbacks of one call. The calling thread takes them from ``queue``, until it gets None."""

    def __init__(self) -> None:
        self.queue = Mailbox[QueuedCallback | None]()
        self._last: QueuedCallback | None = None
        self._is_stopped = False

    def wrap(self, callback: Callable[..., object]) -> Callable[..., object]:
        """Return the function that the call invokes instead of ``callback``. ``call_for_result`` gets its result."""

        def relay(*arguments: object) -> object:
            if asyncio._get_running_loop() is None:  # a worker thread, which does not hold up the loop
                return callback(*arguments)
            if self._is_stopped:
                return None
            self._last = QueuedCallback(partial(callback, *arguments), asyncio.Future())
            self.queue.put(self._last)
            return _CallbackResult(self._last.returned)

        return relay

    async def run[T](self, call: Coroutine[Any, Any, T]) -> T:
        _current_relay.set(self)
        try:
            return await call
        finally:
            self._is_stopped = True  # background tasks may have inherited this relay

    def stop(self) -> None:
        """Drop all further callbacks, because the calling thread no longer runs them."""
        self._is_stopped = True

    async def wait(self) -> None:
        if not self._is_stopped and self._last is not None and not self._last.returned.done():
            await asyncio.shield(self._last.returned)


_current_relay: ContextVar[CallbackRelay | None] = ContextVar("current_relay", default=None)


async def call_for_result[T](callback: Callable[..., T | Awaitable[T]], *arguments: object) -> T:
    """Call a function, a coroutine function or a relayed callback, and return its result."""
    result: object = callback(*arguments)
    if isinstance(result, _CallbackResult):
        result = await asyncio.shield(result.future)
    elif inspect.isawaitable(result):
        result = await result
    return cast("T", result)


async def wait_for_callbacks() -> None:
    """Wait until the callbacks that this call has queued have returned. Only calls of ``Client`` queue any."""
    relay = _current_relay.get()
    if relay is not None:
        await relay.wait()


async def run_callers_code[T](call: Callable[..., T], *arguments: object) -> T:
    """Run a blocking function that uses the caller's file or iterable: on the calling thread of ``Client``, whose
    database connections and context it may need, and for ``AsyncClient`` on a worker thread."""
    relay = _current_relay.get()
    if relay is None:
        return await to_thread(call, *arguments)
    if relay._is_stopped:  # the relay would drop the call, and so lose data
        raise asyncio.CancelledError
    return cast("T", await call_for_result(relay.wrap(call), *arguments))
