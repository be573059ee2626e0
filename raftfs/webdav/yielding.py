"""Keeps long loops from blocking the event loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterable
from typing import TypeVar

from raftfs.limits import TURN_S_MAX

T = TypeVar("T")


async def in_turns(items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items, letting other tasks run whenever the loop has used up its time slice."""
    began_s = time.monotonic()
    for item in items:
        yield item
        if time.monotonic() - began_s > TURN_S_MAX:
            await asyncio.sleep(0)
            began_s = time.monotonic()
