"""Work that must not be left half done."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any


async def finish_despite_cancellation[T](
    work: Coroutine[Any, Any, T], on_cancel: Callable[[], None] = lambda: None
) -> T:
    """Run ``work`` in its own task, and postpone the caller's cancellation until that has ended. Unlike
    ``asyncio.shield``, this withstands a scope of anyio, which cancels again at every suspension point."""
    task = asyncio.create_task(work)
    cancellation = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancellation = error
            on_cancel()
    if cancellation is None:
        return task.result()
    failure = None if task.cancelled() else task.exception()
    raise cancellation from failure
