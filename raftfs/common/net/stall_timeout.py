"""A timeout that counts only the time without progress."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager


@asynccontextmanager
async def stall_timeout(timeout_s: float, progress_s: Callable[[], float]) -> AsyncIterator[None]:
    """Like ``asyncio.timeout``, but counted from the last progress, which ``progress_s`` returns in event loop time."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check(planned_s: float) -> None:
        nonlocal timer
        deadline_s = progress_s() + timeout_s
        if deadline_s > planned_s:
            timer = loop.call_at(deadline_s, check, deadline_s)  # noqa: F821 - the timer is cancelled first
        else:
            timeout.reschedule(loop.time())

    async with asyncio.timeout(None) as timeout:
        first_s = loop.time() + timeout_s
        timer = loop.call_at(first_s, check, first_s)
        try:
            yield
        finally:
            timer.cancel()
            del check  # its reference cycle would retain the chunks that ``progress_s`` refers to
