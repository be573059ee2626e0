"""Waits for a condition inside the test's own process."""

import asyncio
import time
from collections.abc import Callable


async def until(condition: Callable[[], bool], timeout_s: float = 20) -> None:
    async with asyncio.timeout(timeout_s):
        while not condition():  # noqa: ASYNC110  # the observed objects set no event
            await asyncio.sleep(0.01)


def wait_for(predicate: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + 30
    while not predicate():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)
