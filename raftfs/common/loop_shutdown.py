"""Runs a coroutine when an event loop that belongs to the host program shuts down."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress


class ShutdownHook:
    """Awaits ``callback`` when the running loop shuts down, or when this object is garbage collected before that.

    asyncio has no such hook, but ``asyncio.run`` closes all unfinished async generators after it has cancelled the
    tasks. A task would not do: programs wait for ``all_tasks``. A bare ``loop.close()`` runs nothing.
    """

    def __init__(self, callback: Callable[[], Awaitable[object]]) -> None:
        self._generator: AsyncGenerator[None] | None = None
        if getattr(asyncio.get_running_loop(), "_asyncgens_shutdown_called", False):  # too late, and it would warn
            return
        self._generator = _call_when_closed(callback)
        with suppress(StopIteration):
            self._generator.asend(None).send(None)

    async def cancel(self) -> None:
        if self._generator is None:
            return
        with suppress(RuntimeError):  # the callback is running
            await anext(self._generator, None)


async def _call_when_closed(callback: Callable[[], Awaitable[object]]) -> AsyncGenerator[None]:
    try:
        yield
    except GeneratorExit:
        await callback()
