"""Repeats a transfer whose deadline passed while the process was stopped or its event loop was blocked."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from raftfs.client.http.request import Request
from raftfs.errors import DeadlineExceeded, RaftfsError, Unavailable, UnknownOutcome

_TICK_S: Final = 0.25


class _RunningTime:
    """Counts only the time during which the event loop runs its timers."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self._tick()

    def _tick(self) -> None:
        self.seconds += _TICK_S
        self.timer = asyncio.get_running_loop().call_later(_TICK_S, self._tick)


async def retry_after_pause[T](
    request: Request, send: Callable[[], Awaitable[T]], deadline_s: float, *, applies_once: bool = False
) -> T:
    """Call ``send`` again if it fails after the program was paused for much of ``deadline_s``. The caller's own timeout
    is final, and so is an unknown outcome, unless the request ``applies_once`` however late it is repeated."""
    loop = asyncio.get_running_loop()
    unknown: UnknownOutcome | None = None
    while True:
        started_s = loop.time()
        running = _RunningTime()
        try:
            return await send()
        except RaftfsError as error:
            paused_s = loop.time() - started_s - running.seconds
            if applies_once and isinstance(error, UnknownOutcome):
                unknown = error
            is_transient = isinstance(error, Unavailable | DeadlineExceeded) and error.outcome == "not_applied"
            if (is_transient or error is unknown) and request.timeout_s is None and paused_s > deadline_s / 2:
                continue
            if unknown is not None and error is not unknown:
                raise unknown from error
            raise
        finally:
            running.timer.cancel()
