"""An event loop on which computing takes no time, so that a paced client has its exact rate on a busy machine too."""

import asyncio
import selectors
import time
from collections.abc import AsyncIterator, Coroutine
from typing import Any


class _IdleClockSelector(selectors.DefaultSelector):
    def __init__(self, speed: float) -> None:
        super().__init__()
        self.now_s = time.monotonic()
        self.thread_jobs: set[asyncio.Future[Any]] = set()
        self._speed = speed

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if not timeout:
            return super().select(timeout)
        events = super().select(timeout / self._speed)
        if not events and not self.thread_jobs:
            self.now_s += timeout
        return events


class _IdleTimeLoop(asyncio.SelectorEventLoop):
    def __init__(self, speed: float) -> None:
        self._idle_clock = _IdleClockSelector(speed)
        super().__init__(self._idle_clock)

    def time(self) -> float:
        return self._idle_clock.now_s

    def run_in_executor(self, *arguments: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        job = super().run_in_executor(*arguments)
        self._idle_clock.thread_jobs.add(job)
        job.add_done_callback(self._idle_clock.thread_jobs.discard)
        return job


def run_in_idle_time(main: Coroutine[Any, Any, None], *, speed: float) -> None:
    """Run ``main`` with real sockets and threads. The loop's clock advances only while none of them has work, and then
    at ``speed`` times real time."""
    with asyncio.Runner(loop_factory=lambda: _IdleTimeLoop(speed)) as runner:
        runner.run(main)


async def paced(data: bytes, bytes_per_s: float, piece_bytes: int) -> AsyncIterator[bytes]:
    """Yield the data in bursts, each after a pause. The stream never catches up after it was held back."""
    for start in range(0, len(data), piece_bytes):
        await asyncio.sleep(piece_bytes / bytes_per_s)
        yield data[start : start + piece_bytes]
