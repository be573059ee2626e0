"""Bandwidth limits for replication, which may depend on the time of day."""

import asyncio
import datetime
from collections.abc import Sequence
from typing import NamedTuple


class ScheduledRateLimit(NamedTuple):
    """A bandwidth limit for a daily period in local time. The period may span midnight; equal times mean all day."""

    bytes_per_s: int
    start_time: datetime.time = datetime.time()
    end_time: datetime.time = datetime.time()

    def applies_at(self, now: datetime.time) -> bool:
        if self.start_time < self.end_time:
            return self.start_time <= now < self.end_time
        return now >= self.start_time or now < self.end_time


class BandwidthLimiter:
    """Delays transfers so that they stay within the lowest limit that currently applies."""

    def __init__(self, rates: Sequence[ScheduledRateLimit]) -> None:
        self._rates, self._next_start_s = rates, 0.0

    async def wait(self, size: int) -> None:
        now = datetime.datetime.now().astimezone().time()
        if rates := [rate.bytes_per_s for rate in self._rates if rate.applies_at(now)]:
            now_s = asyncio.get_running_loop().time()
            start_s = max(now_s, self._next_start_s)
            self._next_start_s = start_s + size / min(rates)
            await asyncio.sleep(start_s - now_s)
